//! A group that Towpath watches instead of holding it, because its consumers use `assign()`.
//!
//! No member can stop such a consumer's fetches. A member only makes the coordinator reject the consumer's
//! commits, which are the only trace that it leaves. So the group stays empty, and Towpath commits without a
//! membership.

use kafka_protocol::ResponseError;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::transition::FenceHold;
use towpath_wire::client::Client;
use towpath_wire::client::admin::{CommitAs, offset_commit};

use crate::fence::Membership;
use crate::lost_marker::has_marker;
use crate::members::Members;
use crate::positions::Committed;

const JOINED: &str = "a consumer has joined the group, which had no holder";

/// The watch ends when a member joins, because that member must be held.
pub(crate) async fn check(
    client: &Client,
    group: &str,
    hold: &FenceHold,
    description: Members,
) -> Result<Membership, LinkerError> {
    Ok(if !description.live.is_empty() {
        Membership::Gone(JOINED.into())
    } else if has_marker(client, group, hold).await? {
        Membership::Gone("another service has released the group".into())
    } else {
        Membership::Present
    })
}

pub(crate) async fn commit(
    client: &Client,
    group: &str,
    offsets: &Committed,
) -> Result<Membership, LinkerError> {
    use ResponseError as E;
    if offsets.is_empty() {
        return Ok(Membership::Present);
    }
    let results = offset_commit(client, group, &CommitAs::NonMember, offsets).await;
    match results.and_then(|each| each.into_values().collect::<Result<(), _>>()) {
        Ok(()) => Ok(Membership::Present),
        Err(error)
            if matches!(
                error.code(),
                Some(E::UnknownMemberId | E::IllegalGeneration | E::RebalanceInProgress)
            ) =>
        {
            Ok(Membership::Gone(JOINED.into()))
        }
        Err(error) => {
            Err(LinkerError::cluster(Side::Source, format!("commit offsets of group {group}"))(error))
        }
    }
}
