//! The OffsetFetch request of a group that no link has declared; see [`crate::topic_use::UnknownGroups`].

use std::collections::BTreeSet;
use std::time::Duration;

use kafka_protocol::ResponseError;
use tokio::time::timeout;
use towpath_wire::private::FamilyOwner;

use crate::client::ClientContext;
use crate::cluster::PeerRequest;
use crate::group::FetchedTopic;
use crate::state::BrokerState;
use crate::topic_use::agreed_owners;

/// As [`crate::group::Groups::fetch`], but reports no offset as missing that the source may have.
pub(super) async fn fetch(
    broker: &BrokerState,
    client: &ClientContext,
    group: &str,
    topics: Vec<(String, Vec<i32>)>,
) -> Result<Vec<FetchedTopic>, ResponseError> {
    let deadline = broker.env.elapsed() + Duration::from_millis(broker.config.groups.fetch_park_max_ms);
    let mut results = broker.topic_uses.unknown_groups.results();
    loop {
        // Before the fetch, because the fetch of a group that is declared meanwhile was not held.
        let is_declared = broker.groups.route(group).is_some();
        let fetched = broker.groups.fetch(client, group, Some(topics.clone())).await?;
        if is_declared || may_start(broker, group, &fetched) {
            return Ok(fetched);
        }
        let remaining = deadline.saturating_sub(broker.env.elapsed());
        tokio::select! {
            biased;
            () = client.closed.cancelled() => return Err(ResponseError::CoordinatorNotAvailable),
            () = broker.stopping.cancelled() => return Err(ResponseError::CoordinatorNotAvailable),
            changed = timeout(remaining, results.changed()) => if changed.is_err() {
                learn_releases(broker).await;
                return Err(ResponseError::CoordinatorLoadInProgress);
            },
        }
    }
}

fn may_start(broker: &BrokerState, group: &str, fetched: &[FetchedTopic]) -> bool {
    let image = broker.metadata.image();
    let mut may_start = true;
    // Visits every topic, so that the service receives all queries at once.
    for (name, offsets) in fetched {
        let Some(topic) = image.topic(name) else { continue };
        let Some(mirror) = topic.mirror.as_ref().filter(|_| topic.active_link().is_some()) else { continue };
        let missing = offsets.iter().filter(|(_, offset)| offset.is_none()).map(|(index, _)| *index);
        let missing: BTreeSet<i32> =
            missing.filter(|index| (0..topic.partitions.len() as i32).contains(index)).collect();
        if missing.is_empty() {
            continue;
        }
        // A cancelled link leaves its mirror topics behind, and a restore copies those of another cluster's link.
        let has_link = match broker.topic_uses.claim_on(mirror) {
            Some(claim) => !claim.is_released,
            None => !image.backups.linked_at_restore.contains(&topic.id),
        };
        if has_link {
            may_start &= broker.topic_uses.unknown_groups.may_start(group, name, mirror, missing);
        }
    }
    may_start
}

/// A service releases a cancelled family only once, and this broker may have been down then.
async fn learn_releases(broker: &BrokerState) {
    let others = broker.call_others::<Vec<FamilyOwner>>(PeerRequest::FamilyClaims(Vec::new())).await;
    let claims = agreed_owners(others.into_values().flatten().collect()).into_iter().map(|owner| owner.claim);
    let released: Vec<_> = claims.filter(|claim| claim.is_released).collect();
    broker.topic_uses.learn_releases(&released);
}
