//! Finds a group's transactional offset commits on a managed service that hides `__consumer_offsets`.
//!
//! OffsetFetch with `require_stable` (KIP-447) shows that such a commit is pending, but not which producer
//! sent it. Before Kafka 4.0, a plain commit looks the same while it is replicated.

use std::time::Duration;

use towpath_wire::client::admin::unstable_partitions;
use towpath_wire::client::{Capability, ClientError, ManagedService};

use super::Observer;

/// A commit is pending from TxnOffsetCommit until its marker is written, which takes several requests.
const SAMPLE_EVERY: Duration = Duration::from_millis(2);
const SAMPLE_FOR: Duration = Duration::from_secs(2);

impl Observer<'_> {
    pub(super) fn is_offsets_topic_hidden(&self) -> bool {
        self.link.source.client.managed_service().is_some_and(ManagedService::hides_offsets_topic)
    }

    /// Whether a commit is pending at some moment. An application that does not commit meanwhile is not
    /// found.
    pub(super) async fn samples_pending_commit(&self) -> Result<bool, ClientError> {
        let (client, env, group) = (&self.link.source.client, &self.link.env, &self.group.name);
        if !client.offers(Capability::StableOffsets) {
            return Ok(false);
        }
        let until = env.elapsed() + SAMPLE_FOR;
        while env.elapsed() < until {
            if !unstable_partitions(client, group, None).await?.is_empty() {
                return Ok(true);
            }
            env.sleep(SAMPLE_EVERY).await;
        }
        Ok(false)
    }
}
