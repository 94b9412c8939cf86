//! The model's responses to the requests of the linking service.

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::consumer_group_describe_response as described;
use kafka_protocol::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use kafka_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use kafka_protocol::messages::*;
use kafka_protocol::protocol::Decodable;
use towpath_wire::client::TopicPartition;
use towpath_wire::consumer::Subscription;

use super::super::coordinator::text;
use super::super::network::encoded;
use super::coordinator::{ConsumerGroup, HEARTBEAT, Member, Partitions};

impl ConsumerGroup {
    /// `None`: the connection closes.
    pub fn respond(&mut self, api: ApiKey, version: i16, body: &mut Bytes) -> Option<Bytes> {
        self.expire();
        match api {
            ApiKey::JoinGroup => {
                encoded::<JoinGroupRequest>(version, &self.join(&Decodable::decode(body, version).ok()?)?)
            }
            ApiKey::ConsumerGroupHeartbeat => encoded::<ConsumerGroupHeartbeatRequest>(
                version,
                &self.vote(&Decodable::decode(body, version).ok()?),
            ),
            ApiKey::Heartbeat => {
                let request = HeartbeatRequest::decode(body, version).ok()?;
                let result = self.check(&request.member_id, request.generation_id);
                let code = code(result.map(|()| self.keep_alive(&request.member_id)));
                encoded::<HeartbeatRequest>(version, &HeartbeatResponse::default().with_error_code(code))
            }
            ApiKey::LeaveGroup => {
                let request = LeaveGroupRequest::decode(body, version).ok()?;
                self.remove(
                    &request.members.iter().map(|member| member.member_id.to_string()).collect::<Vec<_>>(),
                );
                encoded::<LeaveGroupRequest>(version, &LeaveGroupResponse::default())
            }
            ApiKey::OffsetCommit => {
                encoded::<OffsetCommitRequest>(version, &self.commit(&Decodable::decode(body, version).ok()?))
            }
            ApiKey::DescribeGroups => {
                let id = DescribeGroupsRequest::decode(body, version).ok()?.groups.pop()?;
                let groups = vec![self.describe_classic().with_group_id(id)];
                encoded::<DescribeGroupsRequest>(
                    version,
                    &DescribeGroupsResponse::default().with_groups(groups),
                )
            }
            ApiKey::ConsumerGroupDescribe => {
                let id = ConsumerGroupDescribeRequest::decode(body, version).ok()?.group_ids.pop()?;
                let response = ConsumerGroupDescribeResponse::default()
                    .with_groups(vec![self.describe().with_group_id(id)]);
                encoded::<ConsumerGroupDescribeRequest>(version, &response)
            }
            api => panic!("no response to {api:?}"),
        }
    }

    /// `None` where Kafka would wait for a classic rebalance.
    fn join(&mut self, request: &JoinGroupRequest) -> Option<JoinGroupResponse> {
        if self.is_classic() || self.members.is_empty() {
            return None;
        }
        let id = match request.member_id.as_str() {
            "" => self.new_member_id(),
            id if self.members.contains_key(id) => id.to_owned(),
            _ => {
                return Some(
                    JoinGroupResponse::default().with_error_code(ResponseError::UnknownMemberId.code()),
                );
            }
        };
        let Subscription { topics, owned } = Subscription::read(&request.protocols[0].metadata).unwrap();
        let member = Member {
            instance_id: request.group_instance_id.as_ref().map(ToString::to_string),
            topics: topics.into_iter().collect(),
            classic_session: Some(Duration::from_millis(request.session_timeout_ms as u64)),
            ..Member::default()
        };
        let epoch = self.update(&id, member, &owned.into_iter().collect()).epoch;
        Some(JoinGroupResponse::default().with_member_id(text(&id)).with_generation_id(epoch))
    }

    fn vote(&mut self, request: &ConsumerGroupHeartbeatRequest) -> ConsumerGroupHeartbeatResponse {
        let (id, response) = (request.member_id.as_str(), ConsumerGroupHeartbeatResponse::default());
        let is_new = request.member_epoch == 0 && !self.members.contains_key(id);
        if !is_new && let Err(error) = self.check(id, request.member_epoch) {
            return response.with_error_code(error.code());
        }
        let member = Member {
            assignor: request.server_assignor.as_ref().map(ToString::to_string),
            ..Member::default()
        };
        let epoch = self.update(id, member, &Partitions::new()).epoch;
        response.with_member_epoch(epoch).with_heartbeat_interval_ms(HEARTBEAT.as_millis() as i32)
    }

    fn commit(&mut self, request: &OffsetCommitRequest) -> OffsetCommitResponse {
        let result = self.check(&request.member_id, request.generation_id_or_member_epoch);
        let mut response = OffsetCommitResponse::default();
        for topic in &request.topics {
            let mut results = OffsetCommitResponseTopic::default().with_name(topic.name.clone());
            for at in &topic.partitions {
                if result.is_ok() {
                    self.offsets.insert(
                        TopicPartition::new(topic.name.as_str(), at.partition_index),
                        at.committed_offset,
                    );
                }
                let partition =
                    OffsetCommitResponsePartition::default().with_partition_index(at.partition_index);
                results.partitions.push(partition.with_error_code(code(result)));
            }
            response.topics.push(results);
        }
        response
    }

    fn describe_classic(&self) -> DescribedGroup {
        if !self.is_classic() {
            return DescribedGroup::default().with_group_state(text("Dead"));
        }
        let members = self.members.iter().map(|(id, member)| {
            let instance_id = member.instance_id.as_deref().map(text);
            DescribedGroupMember::default().with_member_id(text(id)).with_group_instance_id(instance_id)
        });
        DescribedGroup::default().with_group_state(text("PreparingRebalance")).with_members(members.collect())
    }

    fn describe(&self) -> described::DescribedGroup {
        let group = described::DescribedGroup::default();
        if self.is_classic() {
            return group.with_error_code(ResponseError::GroupIdNotFound.code());
        }
        let members = self.members.iter().map(|(id, member)| {
            described::Member::default()
                .with_member_id(text(id))
                .with_instance_id(member.instance_id.as_deref().map(text))
                .with_member_epoch(member.epoch)
                .with_subscribed_topic_names(
                    member.topics.iter().map(|topic| TopicName(text(topic))).collect(),
                )
                .with_assignment(assignment(&member.assigned))
                .with_target_assignment(assignment(&member.target))
        });
        group
            .with_group_epoch(self.epoch)
            .with_assignment_epoch(self.assignment_epoch)
            .with_assignor_name(text(self.assignor()))
            .with_members(members.collect())
    }
}

fn assignment(partitions: &Partitions) -> described::Assignment {
    let each = partitions.iter().map(|id| {
        described::TopicPartitions::default()
            .with_topic_name(TopicName(text(&id.topic)))
            .with_partitions(vec![id.partition])
    });
    described::Assignment::default().with_topic_partitions(each.collect())
}

fn code(result: Result<(), ResponseError>) -> i16 {
    result.err().map_or(0, |error| error.code())
}
