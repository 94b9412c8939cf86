//! Where a client finds the brokers, and which of them leads a partition.
//!
//! A front is a broker that represents a partition's owner to the clients of another zone.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::BrokerId;
use kafka_protocol::protocol::StrBytes;

use super::replication_factor::{self, Listed};
use crate::client::{ClientContext, Library};
use crate::metadata::{Image, PartitionImage, TopicImage};
use crate::state::BrokerState;
use crate::zones::placement::{self, Fronts};

/// The brokers as the clients of one listener see them.
pub struct Routing<'a> {
    broker: &'a BrokerState,
    client: &'a ClientContext,
    image: &'a Image,
    /// The zone that the client's ID names.
    zone: Option<&'a str>,
    fronts: OnceLock<Fronts<'a>>,
}

#[derive(Clone, Debug)]
pub struct Node {
    pub id: BrokerId,
    pub host: StrBytes,
    pub port: i32,
    pub rack: Option<StrBytes>,
}

#[derive(Clone, Debug)]
pub struct Leader {
    pub node: Node,
    pub epoch: i32,
}

/// A partition in a Metadata response.
pub struct Replicas {
    pub error_code: i16,
    pub leader: BrokerId,
    pub all: Vec<BrokerId>,
    pub in_sync: Vec<BrokerId>,
    pub offline: Vec<BrokerId>,
}

impl<'a> Routing<'a> {
    pub fn new(broker: &'a BrokerState, client: &'a ClientContext, image: &'a Image) -> Routing<'a> {
        Routing {
            broker,
            client,
            image,
            zone: placement::client_zone(image, &client.client_id),
            fronts: OnceLock::new(),
        }
    }

    /// `None` unless the broker serves, and has a listener with the name of the client's.
    fn address(&self, node_id: i32) -> Option<&(String, u16)> {
        if node_id == self.broker.config.node_id {
            return Some(&self.client.endpoint.advertised);
        }
        self.image
            .member(node_id)
            .filter(|member| member.state.is_serving() && self.broker.shares_store(self.image, node_id))?
            .listeners
            .get(&self.client.endpoint.name)
    }

    pub fn node(&self, node_id: i32) -> Option<Node> {
        self.node_at(node_id, self.address(node_id)?)
    }

    /// As [`Routing::node`], but librdkafka still sees a broker that has just crashed.
    ///
    /// Its transactional producer looks for a new group coordinator only when a connection attempt ends. It
    /// stops those attempts when Metadata omits the broker, and then waits for ever (librdkafka#5511).
    pub fn listed_node(&self, node_id: i32) -> Option<Node> {
        self.node(node_id).or_else(|| {
            let cluster =
                self.broker.cluster.as_ref().filter(|_| self.client.library() == Library::Librdkafka)?;
            let member =
                self.image.member(node_id).filter(|_| cluster.has_just_crashed(self.image, node_id))?;
            self.node_at(node_id, member.listeners.get(&self.client.endpoint.name)?)
        })
    }

    fn node_at(&self, node_id: i32, (host, port): &(String, u16)) -> Option<Node> {
        let rack = self.image.brokers.get(&node_id)?.rack.clone().map(StrBytes::from_string);
        Some(Node {
            id: BrokerId(node_id),
            host: StrBytes::from_string(host.clone()),
            port: i32::from(*port),
            rack,
        })
    }

    pub fn nodes(&self) -> impl Iterator<Item = Node> {
        self.image.brokers.keys().filter_map(|node_id| self.listed_node(*node_id))
    }

    /// Every broker serves the requests that clients send to the controller.
    pub fn controller(&self) -> BrokerId {
        let controller = self.image.controller().filter(|node_id| self.address(*node_id).is_some());
        BrokerId(controller.unwrap_or(self.broker.config.node_id))
    }

    pub fn owner(&self, partition: &PartitionImage) -> i32 {
        partition.placement.as_ref().map_or(self.broker.config.node_id, |placement| placement.owner)
    }

    /// Whether the client can reach `front`, and `front` can reach `owner`.
    fn is_usable(&self, front: i32, owner: i32) -> bool {
        self.address(front).is_some()
            && self.broker.cluster.as_ref().is_some_and(|cluster| cluster.connects(front, owner))
    }

    fn fronts_of(&self, owner: i32) -> Option<&BTreeMap<&'a str, i32>> {
        self.fronts
            .get_or_init(|| placement::fronts(self.image, |front, owner| self.is_usable(front, owner)))
            .get(&owner)
    }

    /// The front in `rack` to which the client's fetches are redirected.
    pub fn read_replica(&self, topic: &TopicImage, index: i32, rack: &str) -> Option<i32> {
        let partition = topic.partitions.get(usize::try_from(index).ok()?)?;
        let listed = self.replicas_within(partition, replication_factor::for_redirect(topic, self.client));
        let mut replicas = listed.in_sync.into_iter().map(|node| node.0);
        replicas.find(|node_id| {
            placement::zone_of(self.image, *node_id) == Some(rack)
                && self.image.is_up(*node_id)
                && self.is_usable(*node_id, self.owner(partition))
        })
    }

    /// The replicas are the owner and its fronts. A pinned partition lists the replicas of its reassignment
    /// instead of the fronts, because Kafka's tool compares them. A client whose ID names its zone gets the
    /// front as the leader.
    pub fn replicas(&self, partition: &PartitionImage) -> Replicas {
        let owner = BrokerId(self.owner(partition));
        let pinned = partition.placement.iter().flat_map(|placement| &placement.pinned);
        let mut all: Vec<_> = pinned.copied().map(BrokerId).collect();
        let fronts = self.fronts_of(owner.0);
        let leader = self.zone.and_then(|zone| fronts?.get(zone)).map_or(owner, |front| BrokerId(*front));
        let listed_fronts = fronts.filter(|_| all.is_empty()).into_iter().flat_map(BTreeMap::values);
        for node in [owner, leader].into_iter().chain(listed_fronts.copied().map(BrokerId)) {
            if !all.contains(&node) {
                all.push(node);
            }
        }
        let (in_sync, offline): (Vec<_>, Vec<_>) =
            all.iter().copied().partition(|node| self.address(node.0).is_some());
        let (error_code, leader) = if in_sync.contains(&owner) {
            (0, leader)
        } else {
            (ResponseError::LeaderNotAvailable.code(), BrokerId(-1))
        };
        Replicas { error_code, leader, all, in_sync, offline }
    }

    /// As [`Routing::replicas`], without the fronts beyond an exact factor. The owner and the leader always stay.
    fn replicas_within(&self, partition: &PartitionImage, listed: Listed) -> Replicas {
        let mut replicas = self.replicas(partition);
        if let Listed::Exactly(factor) = listed
            && !is_pinned(partition)
        {
            let with_leader =
                replicas.all.iter().position(|node| *node == replicas.leader).map_or(1, |at| at + 1);
            replicas.all.truncate(factor.max(with_leader));
            replicas.in_sync.retain(|node| replicas.all.contains(node));
            replicas.offline.retain(|node| replicas.all.contains(node));
        }
        replicas
    }

    /// As [`Routing::replicas`], with the topic's number of replicas unless the partition is pinned. The additional
    /// ones are the brokers that follow the owner. A cluster with too few brokers repeats the leader.
    pub fn listed_replicas(&self, partition: &PartitionImage, listed: Listed) -> Replicas {
        let mut replicas = self.replicas_within(partition, listed);
        let (Listed::AtLeast(factor) | Listed::Exactly(factor)) = listed;
        if is_pinned(partition) || replicas.all.len() >= factor {
            return replicas;
        }
        let owner = self.owner(partition);
        let following = self.image.brokers.range(owner..).chain(self.image.brokers.range(..owner));
        let mut serving = following.map(|(id, _)| BrokerId(*id)).filter(|id| self.address(id.0).is_some());
        while replicas.all.len() < factor {
            let unlisted = serving.find(|id| !replicas.all.contains(id));
            let Some(node) = unlisted.or(replicas.in_sync.first().copied()) else { break };
            replicas.all.push(node);
            replicas.in_sync.push(node);
        }
        replicas
    }

    /// The leader that a response with this error names (KIP-951).
    pub fn redirect(&self, topic: &TopicImage, index: i32, error_code: i16) -> Option<Leader> {
        use ResponseError::{FencedLeaderEpoch, NotLeaderOrFollower};
        ResponseError::try_from_code(error_code)
            .filter(|error| matches!(error, NotLeaderOrFollower | FencedLeaderEpoch))?;
        let partition = topic.partitions.get(usize::try_from(index).ok()?)?;
        let node = self.node(self.replicas(partition).leader.0)?;
        // A frozen partition still has this broker as its leader, and a client that follows a hint does not
        // back off.
        let is_frozen = error_code == NotLeaderOrFollower.code() && node.id.0 == self.broker.config.node_id;
        (!is_frozen).then_some(Leader { node, epoch: partition.leader_epoch })
    }
}

fn is_pinned(partition: &PartitionImage) -> bool {
    partition.placement.as_ref().is_some_and(|placement| !placement.pinned.is_empty())
}
