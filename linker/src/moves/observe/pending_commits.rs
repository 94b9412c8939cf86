//! Finds out whether an open transaction has committed offsets of a group (KIP-447).

use std::collections::BTreeSet;
use std::time::Duration;

use kafka_protocol::ResponseError;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_groups::positions::stable;
use towpath_plans::gates::TransactionObserved;
use towpath_wire::client::admin::{list_open_transactions, prepare_stable_fetch, unstable_partitions};
use towpath_wire::client::{Capability, Client, ClientError};

use super::transactions::LISTING;
use super::{OFFSETS_TOPIC, Observer};

/// A commit of the group's offsets counts as pending if its transaction stays open for this long.
const STABLE_WITHIN: Duration = Duration::from_secs(1);
const PENDING_POLL: Duration = Duration::from_millis(10);
/// The gaps between the plain commits of a busy consumer are short.
const SAMPLE_EVERY: Duration = Duration::from_millis(1);
/// With a slow coordinator, the few samples of one second could all coincide with plain commits.
const SAMPLES_MIN: u32 = 300;
const SAMPLE_FOR_MAX: Duration = Duration::from_secs(5);

impl Observer<'_> {
    /// The transaction that keeps the group's offsets unstable, found without reading `__consumer_offsets`.
    pub(super) async fn pending_commit(
        &self,
        side: Side,
    ) -> Result<Option<TransactionObserved>, LinkerError> {
        let client = self.link.mirror.client(side);
        if !client.offers(Capability::StableOffsets) || !self.has_pending_commit(side).await? {
            return Ok(None);
        }
        // If the commit is not that of the application's producer, the move cannot read stable offsets and is
        // undone.
        let candidates: Vec<String> = match list_open_transactions(client).await {
            Ok(open) => open.into_iter().map(|one| one.transactional_id).collect(),
            Err(error) if error.is_unsupported() => self.group.transactional_ids.clone(),
            Err(error) => return Err(LinkerError::cluster(side, LISTING)(error)),
        };
        Ok(Some(TransactionObserved {
            is_on_target: side == Side::Target,
            topic: OFFSETS_TOPIC.to_owned(),
            partition: -1,
            first_offset: -1,
            producer_id: -1,
            transactional_id: candidates.into_iter().find(|id| self.group.owns_transactional_id(id)),
            open_ms: STABLE_WITHIN.as_millis() as u64,
        }))
    }

    pub(super) async fn has_pending_commit(&self, side: Side) -> Result<bool, LinkerError> {
        let (client, env, group) = (self.link.mirror.client(side), &self.link.env, &self.group.name);
        // The bundled broker parks an OffsetFetch request for partitions that have not moved.
        if side == Side::Target && self.link.mirror.features.routes_groups {
            let until = env.elapsed() + STABLE_WITHIN;
            while self.target.describe().await?.has_pending_offsets {
                if env.elapsed() >= until {
                    return Ok(true);
                }
                env.sleep(PENDING_POLL).await;
            }
            return Ok(false);
        }
        let read = if client.offers(Capability::StableOffsets) {
            Box::pin(self.stays_unstable(client)).await
        } else {
            Box::pin(self.is_pending_in_log(client)).await
        };
        match read {
            Err(error) if error.code() == Some(ResponseError::GroupIdNotFound) => Ok(false),
            read => {
                read.map_err(LinkerError::cluster(side, format!("read committed offsets of group {group}")))
            }
        }
    }

    /// Each partition is evaluated separately: in a group that commits often, they are never all stable at
    /// once.
    async fn stays_unstable(&self, client: &Client) -> Result<bool, ClientError> {
        let (env, group) = (&self.link.env, &self.group.name);
        let mut unstable = BTreeSet::from_iter(unstable_partitions(client, group, None).await?);
        // The request for all partitions omits those whose first commit is pending.
        unstable.extend(unstable_partitions(client, group, Some(&self.topics.may_commit_in())).await?);
        let (mut unstable, began) = (Vec::from_iter(unstable), env.elapsed());
        let mut samples = 0;
        while !unstable.is_empty() {
            let limit = if samples < SAMPLES_MIN { SAMPLE_FOR_MAX } else { STABLE_WITHIN };
            if env.elapsed() >= began + limit {
                return Ok(true);
            }
            env.sleep(SAMPLE_EVERY).await;
            unstable = unstable_partitions(client, group, Some(&unstable)).await?;
            samples += 1;
        }
        Ok(false)
    }

    /// For a coordinator without `require_stable`.
    async fn is_pending_in_log(&self, client: &Client) -> Result<bool, ClientError> {
        prepare_stable_fetch(client, &self.group.name).await?;
        let may_commit_in = self.topics.may_commit_in();
        let read = tokio::select! {
            read = stable(client, &self.group.name, &may_commit_in) => read,
            () = self.link.env.sleep(STABLE_WITHIN) => return Ok(true),
        };
        match read {
            Err(error) if error.code() == Some(ResponseError::UnstableOffsetCommit) => Ok(true),
            read => read.map(|_| false),
        }
    }
}
