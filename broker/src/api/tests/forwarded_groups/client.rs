//! A consumer that calls a broker's API handlers, one request at a time.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use bytes::BufMut;
use kafka_protocol::messages::*;
use tokio_util::sync::CancellationToken;
use towpath_wire::client::TopicPartition;
use towpath_wire::consumer::{read_assignment, write_assignment};

use super::*;
use crate::api;
use crate::client::ClientContext;
use crate::state::BrokerState;

/// The leader epoch of every commit.
pub const EPOCH: i32 = 7;

pub struct Consumer {
    pub broker: Weak<BrokerState>,
    pub ctx: ClientContext,
    pub id: StrBytes,
    pub generation: i32,
    pub join_version: i16,
    pub joins_sent: usize,
    pub topic: &'static str,
    pub assignor: &'static str,
}

pub fn context(client_id: &str) -> ClientContext {
    static CONNECTIONS: AtomicU64 = AtomicU64::new(1);
    let id = CONNECTIONS.fetch_add(1, Ordering::Relaxed);
    ClientContext {
        client_id: client_id.into(),
        ..ClientContext::new(id, "127.0.0.7:5".parse().unwrap(), CancellationToken::new())
    }
}

fn group() -> GroupId {
    GroupId(GROUP.into())
}

fn check(code: i16) -> Result<(), E> {
    E::try_from_code(code).map_or(Ok(()), Err)
}

impl Consumer {
    pub fn new(broker: &Broker, client_id: &str) -> Consumer {
        let (broker, ctx) = (Arc::downgrade(&broker.shared), context(client_id));
        Consumer {
            broker,
            ctx,
            id: StrBytes::default(),
            generation: -1,
            join_version: 9,
            joins_sent: 0,
            topic: TOPIC,
            assignor: "range",
        }
    }

    fn broker(&self) -> Arc<BrokerState> {
        self.broker.upgrade().unwrap()
    }

    /// Returns whether the member leads. A held member never does.
    pub async fn join(&mut self) -> Result<bool, E> {
        let mut subscription = BytesMut::from(&[0, 0, 0, 0, 0, 1][..]);
        subscription.put_i16(self.topic.len() as i16);
        subscription.put_slice(self.topic.as_bytes());
        subscription.put_i32(-1);
        let protocol = join_group_request::JoinGroupRequestProtocol::default()
            .with_name(self.assignor.into())
            .with_metadata(subscription.freeze());
        loop {
            self.joins_sent += 1;
            let request = JoinGroupRequest::default()
                .with_group_id(group())
                .with_member_id(self.id.clone())
                .with_session_timeout_ms(300_000)
                .with_rebalance_timeout_ms(300_000)
                .with_protocol_type("consumer".into())
                .with_protocols(vec![protocol.clone()]);
            let response = timeout(
                PATIENCE,
                api::groups::join_group::handle(&self.broker(), &self.ctx, self.join_version, request),
            )
            .await
            .unwrap();
            (self.id, self.generation) = (response.member_id, response.generation_id);
            match check(response.error_code) {
                Err(E::MemberIdRequired) => {}
                Err(E::UnknownMemberId) => {
                    self.id = StrBytes::default();
                    return Err(E::UnknownMemberId);
                }
                result => return result.map(|()| response.leader == self.id),
            }
        }
    }

    /// A leader assigns these partitions to itself, and none to the others.
    pub async fn sync(&self, own: &[i32]) -> Result<Vec<i32>, E> {
        let own: Vec<_> = own.iter().map(|index| TopicPartition::new(self.topic, *index)).collect();
        let own = sync_group_request::SyncGroupRequestAssignment::default()
            .with_member_id(self.id.clone())
            .with_assignment(write_assignment(&own));
        let request = SyncGroupRequest::default()
            .with_group_id(group())
            .with_member_id(self.id.clone())
            .with_generation_id(self.generation)
            .with_assignments(vec![own]);
        let response = api::groups::sync_group::handle(&self.broker(), &self.ctx, 3, request).await;
        check(response.error_code)
            .map(|()| read_assignment(&response.assignment).iter().map(|at| at.partition).collect())
    }

    pub async fn heartbeat(&self) -> Result<(), E> {
        let request = HeartbeatRequest::default()
            .with_group_id(group())
            .with_member_id(self.id.clone())
            .with_generation_id(self.generation);
        check(api::groups::heartbeat::handle(&self.broker(), &self.ctx, 4, request).await.error_code)
    }

    pub async fn leave(&self) -> Result<(), E> {
        let request = LeaveGroupRequest::default().with_group_id(group()).with_member_id(self.id.clone());
        check(api::groups::leave_group::handle(&self.broker(), &self.ctx, 1, request).await.error_code)
    }

    /// Commits an offset of partition 0.
    pub async fn commit(&self, offset: i64) -> Result<(), E> {
        self.commit_with(offset, "").await
    }

    pub async fn commit_with(&self, offset: i64, metadata: &'static str) -> Result<(), E> {
        let partition = offset_commit_request::OffsetCommitRequestPartition::default()
            .with_committed_offset(offset)
            .with_committed_metadata(Some(StrBytes::from_static_str(metadata)))
            .with_committed_leader_epoch(EPOCH);
        let topic = offset_commit_request::OffsetCommitRequestTopic::default()
            .with_name(name(self.topic))
            .with_partitions(vec![partition]);
        let request = OffsetCommitRequest::default()
            .with_group_id(group())
            .with_member_id(self.id.clone())
            .with_generation_id_or_member_epoch(self.generation)
            .with_topics(vec![topic]);
        check(
            api::groups::offset_commit::handle(&self.broker(), &self.ctx, 9, request).await.topics[0]
                .partitions[0]
                .error_code,
        )
    }

    pub async fn commit_in_transaction(&self) -> Result<(), E> {
        let topic = txn_offset_commit_request::TxnOffsetCommitRequestTopic::default()
            .with_name(name(self.topic))
            .with_partitions(vec![Default::default()]);
        let request = TxnOffsetCommitRequest::default()
            .with_transactional_id(TransactionalId("loop".into()))
            .with_group_id(group())
            .with_topics(vec![topic]);
        let response =
            api::transactions::txn_offset_commit::handle(&self.broker(), &self.ctx, 3, request).await;
        check(response.ok().unwrap().topics[0].partitions[0].error_code)
    }

    /// The committed offset, with its leader epoch.
    pub async fn committed(&self, partition: i32) -> Result<(i64, i32), E> {
        self.fetch_offset(partition).await.map(|found| (found.committed_offset, found.committed_leader_epoch))
    }

    pub async fn committed_metadata(&self) -> String {
        self.fetch_offset(0).await.unwrap().metadata.unwrap_or_default().to_string()
    }

    async fn fetch_offset(
        &self,
        partition: i32,
    ) -> Result<offset_fetch_response::OffsetFetchResponsePartitions, E> {
        let topic = offset_fetch_request::OffsetFetchRequestTopics::default()
            .with_name(name(self.topic))
            .with_partition_indexes(vec![partition]);
        let asked = offset_fetch_request::OffsetFetchRequestGroup::default()
            .with_group_id(group())
            .with_member_id(Some(self.id.clone()))
            .with_member_epoch(self.generation)
            .with_topics(Some(vec![topic]));
        let response = api::groups::offset_fetch::handle(
            &self.broker(),
            &self.ctx,
            9,
            OffsetFetchRequest::default().with_groups(vec![asked]),
        )
        .await;
        check(response.groups[0].error_code)?;
        Ok(response.groups[0].topics[0].partitions[0].clone())
    }

    pub async fn list_offset(&self, timestamp: i64) -> i64 {
        let partition = list_offsets_request::ListOffsetsPartition::default().with_timestamp(timestamp);
        let topic = list_offsets_request::ListOffsetsTopic::default()
            .with_name(name(self.topic))
            .with_partitions(vec![partition]);
        let request = ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(vec![topic]);
        api::records::list_offsets::handle(&self.broker(), &self.ctx, 7, request).await.topics[0].partitions
            [0]
        .offset
    }

    /// A full ConsumerGroupHeartbeat request, which returns the assignment. The member joins if it has no
    /// epoch.
    pub async fn consumer_heartbeat(&mut self, owned: &[(Uuid, i32)]) -> Result<Vec<(Uuid, i32)>, E> {
        self.id = StrBytes::from_string(self.ctx.client_id.to_string());
        let owned = owned.iter().map(|(id, index)| {
            consumer_group_heartbeat_request::TopicPartitions::default()
                .with_topic_id(*id)
                .with_partitions(vec![*index])
        });
        let request = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(group())
            .with_member_id(self.id.clone())
            .with_member_epoch(self.generation.max(0))
            .with_rebalance_timeout_ms(300_000)
            .with_subscribed_topic_names(Some(vec![name(self.topic)]))
            .with_topic_partitions(Some(owned.collect()));
        let response =
            api::groups::consumer_group_heartbeat::handle(&self.broker(), &self.ctx, 1, request).await;
        self.generation = response.member_epoch;
        check(response.error_code)?;
        let topics = response.assignment.unwrap().topic_partitions;
        Ok(topics
            .iter()
            .flat_map(|topic| topic.partitions.iter().map(|index| (topic.topic_id, *index)))
            .collect())
    }
}
