//! The observations that are the same for many groups of a family, which concurrent moves request once. None
//! of them is made during a pause, because a shared query may wait for the previous one.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use towpath_linker_base::cluster::GroupSettings;
use towpath_linker_base::cluster::coalesced::Coalesced;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_groups::positions::bounds;
use towpath_plans::topics::identity::TopicChanges;
use towpath_plans::transition::{MoveKind, PartitionBounds};
use towpath_wire::client::{ClientError, TopicPartition};

use super::clock::{self, Ahead};
use super::{Logs, OFFSETS_TOPIC, Observer};
use crate::link::linked_topics::BOTH_SIDES;
use crate::link::rights::SharedPermissions;
use crate::moves::batching::FamilyGroups;

#[derive(Default)]
pub struct SharedObservations {
    logs: Coalesced<LogsQuery, Logs>,
    source_bounds: Coalesced<Vec<TopicPartition>, Vec<PartitionBounds>>,
    evidence_probe: Coalesced<(), ()>,
    group_settings: Coalesced<(), GroupSettings>,
    offsets_partition_count: Coalesced<(), i32>,
    clocks: Coalesced<Side, Option<Ahead>>,
    topic_changes: Coalesced<BTreeSet<String>, TopicChanges>,
    pub(super) permissions: Arc<SharedPermissions>,
}

#[derive(PartialEq)]
struct LogsQuery {
    verb: MoveKind,
    topics: Vec<String>,
    partitions: Vec<TopicPartition>,
}

impl Observer<'_> {
    pub(super) fn shared_logs<'a>(
        &'a self,
        verb: MoveKind,
        topics: &'a [String],
        partitions: &'a [TopicPartition],
    ) -> BoxFuture<'a, Result<Logs, LinkerError>> {
        let key = LogsQuery { verb, topics: topics.to_vec(), partitions: partitions.to_vec() };
        self.family.observations.logs.get(key, self.logs(verb, topics, partitions).boxed())
    }
}

impl FamilyGroups {
    /// Which of these topics either cluster has deleted or re-created.
    pub(in crate::moves) fn topic_changes<'a>(
        &'a self,
        topics: &'a BTreeSet<String>,
    ) -> BoxFuture<'a, Result<TopicChanges, LinkerError>> {
        let query = self.topics.observe_changes(topics, BOTH_SIDES);
        self.observations.topic_changes.get(topics.clone(), query.boxed())
    }

    pub(in crate::moves) fn source_bounds<'a>(
        &'a self,
        partitions: &'a [TopicPartition],
    ) -> BoxFuture<'a, Result<Vec<PartitionBounds>, LinkerError>> {
        let query = bounds(&self.link.source.client, Side::Source, partitions);
        self.observations.source_bounds.get(partitions.to_vec(), query.boxed())
    }

    pub(in crate::moves) async fn group_settings(&self) -> GroupSettings {
        let query = async {
            let settings = self.link.source.group_settings().await;
            if settings.failure.is_none() { Ok(settings) } else { Err(settings) }
        };
        let (Ok(settings) | Err(settings)) = self.observations.group_settings.get((), query.boxed()).await;
        settings
    }

    pub(super) fn is_evidence_writable(&self) -> BoxFuture<'_, Result<(), String>> {
        self.observations.evidence_probe.get((), self.link.ledger.writable().boxed())
    }

    /// The number of partitions of the source's `__consumer_offsets`; 0 if the source does not list the topic.
    pub(super) fn offsets_partition_count(&self) -> BoxFuture<'_, Result<i32, ClientError>> {
        let query = async move {
            let metadata = self.link.source.client.metadata(&[OFFSETS_TOPIC]).await?;
            let count = metadata.topics.get(OFFSETS_TOPIC).map_or(0, |topic| topic.partitions.len() as i32);
            Ok::<i32, ClientError>(count)
        };
        self.observations.offsets_partition_count.get((), query.boxed())
    }

    /// See [`clock::cluster_ahead`].
    pub(super) async fn cluster_ahead(&self, side: Side) -> Option<Ahead> {
        let query = async {
            let ahead = clock::cluster_ahead(self.link.mirror.client(side), &self.link.env).await;
            Ok::<_, Infallible>(ahead)
        };
        let Ok(ahead) = self.observations.clocks.get(side, query.boxed()).await;
        ahead
    }
}
