//! The observations that are the same for all groups of a family, and that the client does not batch. None of
//! them is made during a pause, because a shared query may wait for the previous one.

use std::convert::Infallible;
use std::time::Duration;

use futures::FutureExt;
use towpath_linker_base::cluster::GroupSettings;
use towpath_linker_base::cluster::shared_query::{SharedQuery, Sharing};
use towpath_linker_base::error::Side;
use towpath_linker_mirror::maps::Both;
use towpath_wire::client::ClientError;

use super::OFFSETS_TOPIC;
use super::clock::{self, Ahead};
use crate::moves::batching::FamilyGroups;

/// A rollback must not wait for another move's query to a cluster or a store that hangs.
const SHARING: Sharing =
    Sharing { age_max: Duration::ZERO, linger: Duration::ZERO, wait_max: Some(Duration::from_secs(1)) };

#[derive(Default)]
pub struct SharedObservations {
    evidence_probe: SharedQuery<(), String>,
    group_settings: SharedQuery<GroupSettings, Infallible>,
    clocks: Both<SharedQuery<Option<Ahead>, Infallible>>,
}

impl FamilyGroups {
    pub(in crate::moves) async fn group_settings(&self) -> GroupSettings {
        let query = self.link.source.group_settings().map(Ok).boxed();
        let Ok(settings) = self.observations.group_settings.get(&self.link.env, SHARING, query).await;
        GroupSettings::clone(&settings)
    }

    pub(super) async fn is_evidence_writable(&self) -> Result<(), String> {
        let query = self.link.ledger.writable().boxed();
        self.observations.evidence_probe.get(&self.link.env, SHARING, query).await.map(drop)
    }

    /// The number of partitions of the source's `__consumer_offsets`; 0 if the source does not list the topic.
    pub(super) async fn offsets_partition_count(&self) -> Result<i32, ClientError> {
        let metadata = self.link.source.client.metadata(&[OFFSETS_TOPIC]).await?;
        Ok(metadata.topics.get(OFFSETS_TOPIC).map_or(0, |topic| topic.partitions.len() as i32))
    }

    /// See [`clock::cluster_ahead`].
    pub(super) async fn cluster_ahead(&self, side: Side) -> Option<Ahead> {
        let query = clock::cluster_ahead(self.link.mirror.client(side), &self.link.env).map(Ok).boxed();
        let Ok(ahead) = self.observations.clocks[side].get(&self.link.env, SHARING, query).await;
        *ahead
    }
}
