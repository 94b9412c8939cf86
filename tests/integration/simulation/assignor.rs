//! The subscriptions and assignments of classic members, and what their leader computes.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::messages::consumer_protocol_assignment::TopicPartition as Assigned;
use kafka_protocol::messages::consumer_protocol_subscription::TopicPartition as Owned;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::join_group_response::JoinGroupResponseMember;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{ConsumerProtocolAssignment, ConsumerProtocolSubscription};
use kafka_protocol::protocol::{Decodable, Encodable};

use crate::client::text;
use crate::estate::{Group, Protocol};
use crate::topics;

const VERSION: i16 = 3;

pub fn subscription(group: &Group, owned: Vec<i32>, generation: i32) -> JoinGroupRequestProtocol {
    let mut subscription = ConsumerProtocolSubscription::default()
        .with_topics(vec![text(group.topic)])
        .with_generation_id(generation);
    if !owned.is_empty() {
        subscription
            .owned_partitions
            .push(Owned::default().with_topic(text(group.topic)).with_partitions(owned));
    }
    let name = if group.protocol == Protocol::Eager { "range" } else { "cooperative-sticky" };
    JoinGroupRequestProtocol::default().with_name(text(name)).with_metadata(encode(&subscription))
}

pub fn partitions(assignment: Bytes) -> Vec<i32> {
    let assignment: ConsumerProtocolAssignment = decode(assignment);
    assignment.assigned_partitions.into_iter().flat_map(|topic| topic.partitions).collect()
}

/// A cooperative member keeps its share, and a partition changes owners only after its revocation (KIP-429).
pub fn assign(group: &Group, mut members: Vec<JoinGroupResponseMember>) -> Vec<SyncGroupRequestAssignment> {
    members.sort_by_key(|it| (it.group_instance_id.is_none(), it.member_id.clone()));
    let subscriptions: Vec<ConsumerProtocolSubscription> =
        members.iter().map(|it| decode(it.metadata.clone())).collect();
    let subscribers: Vec<usize> =
        (0..members.len()).filter(|member| !subscriptions[*member].topics.is_empty()).collect();
    let partition_count = topics::partitions(group.topic);
    let share = (partition_count as usize).div_ceil(subscribers.len());
    let mut assigned = vec![Vec::new(); members.len()];
    let mut unowned = Vec::new();
    for partition in 0..partition_count {
        let claims = |member: &usize| {
            group.protocol == Protocol::Cooperative
                && subscriptions[*member].owned_partitions.iter().any(|it| it.partitions.contains(&partition))
        };
        match (0..members.len()).filter(claims).max_by_key(|member| subscriptions[*member].generation_id) {
            Some(owner) if subscribers.contains(&owner) && assigned[owner].len() < share => {
                assigned[owner].push(partition)
            }
            Some(_) => {}
            None => unowned.push(partition),
        }
    }
    for partition in unowned {
        let member = *subscribers.iter().min_by_key(|member| assigned[**member].len()).unwrap();
        assigned[member].push(partition);
    }
    let assignments = members.into_iter().zip(assigned).map(|(member, partitions)| {
        let mut assignment = ConsumerProtocolAssignment::default();
        if !partitions.is_empty() {
            assignment
                .assigned_partitions
                .push(Assigned::default().with_topic(text(group.topic)).with_partitions(partitions));
        }
        SyncGroupRequestAssignment::default()
            .with_member_id(member.member_id)
            .with_assignment(encode(&assignment))
    });
    assignments.collect()
}

fn encode(message: &impl Encodable) -> Bytes {
    let mut bytes = BytesMut::new();
    bytes.put_i16(VERSION);
    message.encode(&mut bytes, VERSION).unwrap();
    bytes.freeze()
}

fn decode<T: Decodable>(mut bytes: Bytes) -> T {
    let version = bytes.try_get_i16().expect("a consumer fails on an empty subscription or assignment");
    T::decode(&mut bytes, version.min(VERSION)).expect("a consumer fails on what it cannot decode")
}
