//! The part of the image that only a cluster has: the states of its brokers, and the owner of each partition.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::Format;
use super::entry::Rejection;
use super::image::{Image, PartitionImage, TopicImage, text_of_bytes};
use super::links::{LinkProgress, ProducerHold};

/// How many deleted topics are remembered.
const DELETED_MAX: usize = 1_000;

/// A topic ID and a partition index.
pub type PartitionId = (Uuid, i32);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterImage {
    /// Every broker that has ever joined, by node ID.
    pub members: BTreeMap<i32, Member>,
    /// The latest changes of owner, newest first.
    pub transfers: VecDeque<TransferRecord>,
    /// The number of partitions that were created in the cluster. It selects the owner of the next one.
    pub(super) created: u64,
    /// The names of the latest deleted topics, newest first, each with its highest leader epoch.
    #[serde(default)]
    deleted: VecDeque<(String, i32)>,
    /// By the name of the link.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) holds: BTreeMap<String, ProducerHold>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub state: MemberState,
    /// The advertised host and port of each listener, by name.
    pub listeners: BTreeMap<String, (String, u16)>,
    /// The `HOST:PORT` that other brokers connect to.
    pub peer_address: String,
    /// The index of a challenge to which the broker has not responded.
    pub challenge: Option<u64>,
    /// The broker shut down cleanly, even if its partitions needed a takeover afterwards.
    #[serde(default)]
    pub has_stopped: bool,
    /// The latest format that the broker can read. An older controller omits this from its checkpoints, so no
    /// entry's effect may depend on it.
    #[serde(default)]
    pub format: Format,
    /// See `cluster::same_store`. As with `format`, no entry's effect may depend on it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<Uuid>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MemberState {
    /// The broker is recovering its own WAL.
    Starting,
    /// The only state in which a broker receives partitions.
    Up,
    Draining,
    /// Another broker is recovering the WAL.
    Down {
        taker: Incarnation,
    },
    /// The takeover is complete.
    TakenOver,
    /// The broker has shut down. It still owns the partitions that no other broker could receive.
    Stopped,
}

impl MemberState {
    /// Whether a process runs under the broker's current epoch, as far as the metadata knows.
    pub fn is_live(self) -> bool {
        self == MemberState::Starting || self.is_serving()
    }

    pub fn is_serving(self) -> bool {
        matches!(self, MemberState::Up | MemberState::Draining)
    }
}

/// A broker under one of its epochs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Incarnation {
    pub node_id: i32,
    pub epoch: i64,
}

/// Which broker serves a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    pub owner: i32,
    /// Rises with each transfer and each restart of the owner, so that a partition that has left and returned
    /// is not mistaken for one that stayed.
    pub tenure: u64,
    /// The time of the last transfer (UTC ms); 0 if there was none.
    pub transferred_ms: i64,
    /// The replicas of the last reassignment. The first one that is up should be the owner.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pinned: Vec<i32>,
    /// The previous owner's snapshot of the partition. Empty once the owner's own snapshot includes the
    /// partition.
    #[serde(default, with = "text_of_bytes", skip_serializing_if = "Bytes::is_empty")]
    pub handed: Bytes,
    /// From the previous owner, for this tenure only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub link: Option<Box<LinkProgress>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransferRecord {
    pub time_ms: i64,
    pub from: i32,
    pub to: i32,
    pub partitions: u64,
    pub reason: String,
}

impl PartitionImage {
    /// A broker that is not in a cluster owns every partition.
    pub fn is_owned_by(&self, node_id: i32) -> bool {
        self.placement.as_ref().is_none_or(|placement| placement.owner == node_id)
    }

    pub fn tenure(&self) -> u64 {
        self.placement.as_ref().map_or(0, |placement| placement.tenure)
    }

    /// Java clients ignore a new leader unless the leader epoch rises.
    pub(super) fn begin_tenure(&mut self, owner: i32) -> &mut Placement {
        self.leader_epoch = self.leader_epoch.saturating_add(1);
        let placement = self.placement.get_or_insert_default();
        placement.owner = owner;
        placement.tenure += 1;
        placement.link = None;
        placement
    }
}

impl TopicImage {
    /// The indexes of the partitions that a broker owns.
    pub fn owned_by(&self, node_id: i32) -> impl Iterator<Item = i32> {
        (0..)
            .zip(&self.partitions)
            .filter(move |(_, partition)| partition.is_owned_by(node_id))
            .map(|(index, _)| index)
    }
}

impl Image {
    /// In the order of their node IDs; empty without a cluster.
    pub fn members(&self) -> impl Iterator<Item = (i32, &Member)> {
        self.cluster.iter().flat_map(|cluster| &cluster.members).map(|(node_id, member)| (*node_id, member))
    }

    pub fn member(&self, node_id: i32) -> Option<&Member> {
        self.cluster.as_ref()?.members.get(&node_id)
    }

    pub fn incarnation(&self, node_id: i32) -> Incarnation {
        Incarnation { node_id, epoch: self.broker_epoch(node_id) }
    }

    pub fn is_live(&self, broker: Incarnation) -> bool {
        self.incarnation(broker.node_id) == broker
            && self.member(broker.node_id).is_some_and(|member| member.state.is_live())
    }

    pub fn is_up(&self, node_id: i32) -> bool {
        self.member(node_id).is_some_and(|member| member.state == MemberState::Up)
    }

    pub fn is_serving(&self, node_id: i32) -> bool {
        self.member(node_id).is_some_and(|member| member.state.is_serving())
    }

    pub fn up_brokers(&self) -> impl Iterator<Item = i32> {
        self.members().filter(|(_, member)| member.state == MemberState::Up).map(|(node_id, _)| node_id)
    }

    /// The broker that balances, deletes objects and writes checkpoints. It has no state of its own, so two
    /// brokers that both consider themselves the controller only repeat work.
    pub fn controller(&self) -> Option<i32> {
        self.up_brokers().next()
    }

    /// A broker that is not in a cluster is its own controller.
    pub fn is_controller(&self, node_id: i32) -> bool {
        self.cluster.is_none() || self.controller() == Some(node_id)
    }

    pub fn placement(&self, (topic_id, index): PartitionId) -> Option<&Placement> {
        self.partition(topic_id, index)?.placement.as_ref()
    }

    /// In the order of topic names and indexes; empty without a cluster.
    pub fn placements(&self) -> impl Iterator<Item = (PartitionId, &Placement)> {
        self.stored_topics().flat_map(|topic| {
            let partitions = (0..).zip(&topic.partitions);
            partitions
                .filter_map(|(index, partition)| Some(((topic.id, index), partition.placement.as_ref()?)))
        })
    }

    pub fn owned_by(&self, node_id: i32) -> impl Iterator<Item = PartitionId> {
        self.placements().filter(move |(_, placement)| placement.owner == node_id).map(|(id, _)| id)
    }

    /// The broker on which a reassignment wants the partition now.
    pub fn pinned_owner(&self, placement: &Placement) -> Option<i32> {
        placement.pinned.iter().copied().find(|node_id| self.is_up(*node_id))
    }

    /// A deleted partition has no other owner.
    pub(super) fn check_owner(
        &self,
        node_id: i32,
        (topic_id, partition): PartitionId,
    ) -> Result<(), Rejection> {
        if self.partition(topic_id, partition).is_none_or(|found| found.is_owned_by(node_id)) {
            Ok(())
        } else {
            Err(Rejection::NotOwner { node_id, topic_id, partition })
        }
    }

    /// Does nothing if the partition does not exist.
    pub(super) fn change_partition(
        &mut self,
        (topic_id, index): PartitionId,
        change: impl FnOnce(&mut PartitionImage),
    ) {
        self.change_topic(topic_id, |topic| topic.partitions.get_mut(index as usize).map(change));
    }

    /// Clients ignore metadata with a lower leader epoch than they have seen or committed for a topic's name.
    /// Epochs rise with every transfer, so a topic that is created again must continue above them, or running
    /// consumers would never read it.
    pub(super) fn remember_deleted(&mut self, topic: &TopicImage) {
        let highest =
            topic.partitions.iter().map(|partition| partition.leader_epoch).max().filter(|epoch| *epoch > 0);
        if let Some((cluster, epoch)) = self.cluster.as_mut().zip(highest) {
            let deleted = &mut Arc::make_mut(cluster).deleted;
            deleted.push_front((topic.name.clone(), epoch));
            deleted.truncate(DELETED_MAX);
        }
    }

    /// Empty partitions, assigned round-robin so that no partition is ever without an owner. Every replay
    /// repeats this rule, so it must not change. The balancer corrects its result.
    pub(super) fn new_partitions(&mut self, topic: &str, count: usize) -> Vec<PartitionImage> {
        let mut partitions = vec![PartitionImage::default(); count];
        let mut owners: Vec<i32> = self.up_brokers().collect();
        if owners.is_empty() {
            owners.extend(self.members().map(|(node_id, _)| node_id));
        }
        if let Some(cluster) = self.cluster.as_mut().map(Arc::make_mut) {
            let previous = cluster.deleted.iter().find(|(name, _)| name == topic);
            let first_epoch = previous.map_or(0, |(_, epoch)| epoch.saturating_add(1));
            for partition in &mut partitions {
                partition.leader_epoch = first_epoch;
                // Not empty: a cluster begins with its first member, and members are never removed.
                let owner = owners[(cluster.created % owners.len() as u64) as usize];
                partition.placement = Some(Placement { owner, ..Placement::default() });
                cluster.created += 1;
            }
        }
        partitions
    }
}
