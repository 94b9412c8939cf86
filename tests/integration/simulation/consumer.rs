//! A group member that commits periodically and before it gives up a partition. It notices a rebalance or its
//! removal only from a heartbeat or a commit, and consumes until then.

use std::collections::BTreeMap;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, HeartbeatRequest, JoinGroupRequest, LeaveGroupRequest,
    OffsetCommitRequest, SyncGroupRequest, TxnOffsetCommitRequest,
};
use kafka_protocol::protocol::StrBytes;
use tokio_util::sync::CancellationToken;
use towpath_plans::Side;
use uuid::Uuid;

use crate::client::{Client, Fetched, Offsets, Result, check, text};
use crate::estate::{Group, Kind, OUTPUT, Protocol};
use crate::history::note;
use crate::ledger::{Fate, Fetch, LEDGER, RecordId, TenureId};
use crate::producer::Producer;
use crate::seed::noise;
use crate::world::{now, sleep};
use crate::{assignor, crash_loops, slow_members, topics};

const HEARTBEAT_MS: u64 = 1_000;
const COMMIT_MS: u64 = 2_000;
const SESSION_MS: i32 = 20_000;
const REBALANCE_MS: i32 = 30_000;
const RESTART_MS: u64 = 10_000;

pub struct Consumer {
    group: &'static Group,
    client: Client,
    /// Only an exactly-once member, or one with an output, uses it.
    producer: Producer,
    stop: CancellationToken,
    member_id: StrBytes,
    /// The member epoch with KIP-848.
    generation: i32,
    must_join: bool,
    /// The coordinator has confirmed that the member has left the group.
    has_left: bool,
    topic_id: Uuid,
    /// The partition count of the topic when the member last checked it.
    partition_count: i32,
    assigned: Vec<i32>,
    /// The assigned partitions whose committed offsets have been fetched.
    positions: BTreeMap<i32, Position>,
    heartbeat_at: u64,
    commit_at: u64,
}

struct Position {
    tenure: TenureId,
    next: i64,
    committed: i64,
}

impl Consumer {
    pub fn new(group: &'static Group, side: Side, slot: usize, stop: CancellationToken) -> Consumer {
        let name = format!("{}-{slot}", group.name);
        let mut consumer = Consumer {
            group,
            client: Client::new(side, &format!("{name}-{side}")),
            producer: Producer::new(side, &name, group.output.is_none()),
            stop,
            member_id: StrBytes::default(),
            generation: 0,
            must_join: true,
            has_left: false,
            topic_id: Uuid::nil(),
            partition_count: topics::partitions(group.topic),
            assigned: Vec::new(),
            positions: BTreeMap::new(),
            heartbeat_at: 0,
            commit_at: 0,
        };
        if group.protocol == Protocol::Kip848 {
            consumer.member_id = text(&consumer.client.env.uuid().to_string());
        }
        LEDGER.lock().add_member(group.name, side);
        consumer
    }

    pub async fn run(mut self) {
        while !self.stop.is_cancelled() {
            if let Err(error) = self.poll().await {
                self.handle(error).await;
            }
        }
        if self.commit().await.is_ok() {
            self.positions.clear();
        }
        self.leave().await;
    }

    async fn leave(&mut self) {
        if self.group.protocol == Protocol::Kip848 {
            let request = self.heartbeat_request().with_member_epoch(-1);
            self.has_left = self.client.send(1, &request).await.is_ok_and(|it| it.error_code == 0);
        } else {
            let request = LeaveGroupRequest::default()
                .with_group_id(text(self.group.name))
                .with_member_id(self.member_id.clone());
            self.has_left = self.client.send(2, &request).await.is_ok_and(|it| it.error_code == 0);
        }
    }

    async fn poll(&mut self) -> Result<()> {
        let partition_count = topics::partitions(self.group.topic);
        if partition_count != self.partition_count {
            self.partition_count = partition_count;
            self.must_join = true;
        }
        if self.group.protocol == Protocol::Kip848 {
            if now() >= self.heartbeat_at {
                return self.reconcile().await;
            }
        } else if self.must_join {
            return self.stop.clone().run_until_cancelled(self.join()).await.unwrap_or(Ok(()));
        } else if now() >= self.heartbeat_at {
            let request = HeartbeatRequest::default()
                .with_group_id(text(self.group.name))
                .with_member_id(self.member_id.clone())
                .with_generation_id(self.generation);
            check(self.client.send(3, &request).await?.error_code)?;
            self.heartbeat_at = now() + HEARTBEAT_MS;
        }
        if crash_loops::crashes_on(self.client.side) && !self.assigned.is_empty() {
            return self.crash().await;
        }
        if now() >= self.commit_at {
            self.commit_at = now() + COMMIT_MS;
            self.commit().await?;
        }
        if !crate::lasting_causes::do_consumers_hang() {
            self.consume().await?;
        }
        if slow_members::remaining_work_ms() > 0 && !self.positions.is_empty() {
            sleep(slow_members::remaining_work_ms()).await;
        }
        sleep((300 + noise(900)).min(self.heartbeat_at.saturating_sub(now()))).await;
        Ok(())
    }

    /// The process ends without a commit and without leaving the group, and its supervisor starts it again.
    async fn crash(&mut self) -> Result<()> {
        self.excuse();
        LEDGER.lock().lose_member(self.group.name, self.client.side);
        self.lose_membership(ResponseError::UnknownMemberId);
        sleep(RESTART_MS).await;
        Ok(())
    }

    async fn handle(&mut self, error: ResponseError) {
        use ResponseError::*;
        tracing::debug!(self.client.name, ?error);
        match error {
            RebalanceInProgress | MemberIdRequired => self.must_join = true,
            StaleMemberEpoch => self.heartbeat_at = 0,
            UnknownMemberId | IllegalGeneration | FencedMemberEpoch => self.lose_membership(error),
            // These errors are fatal, and a supervisor restarts the application.
            InconsistentGroupProtocol | GroupIdNotFound if self.group.kind == Kind::Fenced => {
                self.lose_membership(UnknownMemberId);
                sleep(2_000).await;
            }
            NetworkException | NotCoordinator | CoordinatorNotAvailable | CoordinatorLoadInProgress => {
                self.excuse();
                if self.generation > 0 || error == NetworkException {
                    LEDGER.lock().lose_member(self.group.name, self.client.side);
                }
                sleep(400).await;
            }
            // The application fails, and resumes at its committed offsets after a restart.
            OffsetOutOfRange if topics::was_recreated() => {
                note(format_args!("{} is out of range at {:?}", self.client.name, self.offsets()));
                self.excuse();
                self.positions.clear();
                sleep(2_000).await;
            }
            _ if error.is_retriable() => sleep(200).await,
            _ => panic!("the consumer {} failed with {error:?}", self.client.name),
        }
    }

    fn excuse(&self) {
        self.positions.values().for_each(|it| LEDGER.lock().tenures[it.tenure].has_own_fault = true);
    }

    fn lose_membership(&mut self, error: ResponseError) {
        if !self.assigned.is_empty() {
            note(format_args!("{} loses {:?}: {error:?}", self.client.name, self.assigned));
        }
        self.assign(Vec::new());
        (self.generation, self.must_join, self.heartbeat_at) = (0, true, 0);
        if self.group.protocol != Protocol::Kip848 && error == ResponseError::UnknownMemberId {
            self.member_id = StrBytes::default();
        }
    }

    fn assign(&mut self, partitions: Vec<i32>) {
        tracing::debug!(self.client.name, self.generation, ?partitions, "assigned");
        self.positions.retain(|partition, _| partitions.contains(partition));
        self.assigned = partitions;
    }

    async fn join(&mut self) -> Result<()> {
        let protocol = self.group.protocol;
        match self.commit().await {
            Ok(()) | Err(ResponseError::RebalanceInProgress) => {}
            Err(error) => return Err(error),
        }
        if protocol == Protocol::Eager {
            self.assign(Vec::new());
        }
        let request = JoinGroupRequest::default()
            .with_group_id(text(self.group.name))
            .with_member_id(self.member_id.clone())
            .with_session_timeout_ms(SESSION_MS)
            .with_rebalance_timeout_ms(REBALANCE_MS)
            .with_protocol_type(text("consumer"))
            .with_protocols(vec![assignor::subscription(self.group, self.assigned.clone(), self.generation)]);
        let joined = self.client.send(5, &request).await?;
        if matches!(check(joined.error_code), Ok(()) | Err(ResponseError::MemberIdRequired)) {
            self.member_id = joined.member_id;
        }
        check(joined.error_code)?;
        self.generation = joined.generation_id;
        let mut request = SyncGroupRequest::default()
            .with_group_id(text(self.group.name))
            .with_member_id(self.member_id.clone())
            .with_generation_id(self.generation);
        if joined.leader == self.member_id {
            request.assignments = assignor::assign(self.group, joined.members);
        }
        let synced = self.client.send(3, &request).await?;
        check(synced.error_code)?;
        let partitions = assignor::partitions(synced.assignment);
        self.must_join = self.assigned.iter().any(|partition| !partitions.contains(partition));
        self.commit().await?;
        self.assign(partitions);
        self.heartbeat_at = now() + HEARTBEAT_MS;
        Ok(())
    }

    fn heartbeat_request(&self) -> ConsumerGroupHeartbeatRequest {
        ConsumerGroupHeartbeatRequest::default()
            .with_group_id(text(self.group.name))
            .with_member_id(self.member_id.clone())
    }

    /// Sends a full KIP-848 heartbeat, whose response has the member's assignment.
    async fn reconcile(&mut self) -> Result<()> {
        let owned =
            TopicPartitions::default().with_topic_id(self.topic_id).with_partitions(self.assigned.clone());
        let request = self
            .heartbeat_request()
            .with_member_epoch(self.generation)
            .with_rebalance_timeout_ms(REBALANCE_MS)
            .with_subscribed_topic_names(Some(vec![text(self.group.topic)]))
            .with_topic_partitions(Some(if self.assigned.is_empty() { Vec::new() } else { vec![owned] }));
        let response = self.client.send(1, &request).await?;
        check(response.error_code)?;
        self.generation = response.member_epoch;
        if let Some(mut assignment) = response.assignment {
            let mut topic = assignment.topic_partitions.pop().unwrap_or_default();
            topic.partitions.sort_unstable();
            // The partitions of a re-created topic are other partitions.
            if topics::was_recreated() && !topic.partitions.is_empty() && topic.topic_id != self.topic_id {
                self.excuse();
                self.assign(Vec::new());
            }
            if topic.partitions != self.assigned {
                self.commit().await?;
                self.topic_id = topic.topic_id;
                self.assign(topic.partitions);
                // The next heartbeat acknowledges the assignment at once.
                return Ok(());
            }
        }
        self.heartbeat_at = now() + response.heartbeat_interval_ms as u64;
        Ok(())
    }

    async fn consume(&mut self) -> Result<()> {
        let new: Vec<i32> =
            self.assigned.iter().copied().filter(|it| !self.positions.contains_key(it)).collect();
        if !new.is_empty() {
            let offsets = self.client.committed(self.group.name, new).await?;
            note(format_args!("{} resumes at {offsets:?}", self.client.name));
            for (partition, offset) in offsets {
                let tenure = LEDGER.lock().begin_tenure(self.group.name, partition, self.client.side);
                self.positions.insert(partition, Position { tenure, next: offset, committed: offset });
            }
        }
        if self.positions.is_empty() {
            return Ok(());
        }
        let sent_at = now();
        let fetched = self.client.fetch(self.group.topic, &self.offsets()).await?;
        for Fetched { partition, records, next_offset } in &fetched {
            let position = self.positions.get_mut(partition).unwrap();
            let fetch = Fetch { side: self.client.side, sent_at, was_empty: position.next == *next_offset };
            LEDGER.lock().add_fetch(self.group.name, *partition, fetch);
            position.next = *next_offset;
            records.iter().for_each(|(_, id)| LEDGER.lock().deliver(position.tenure, *id));
        }
        if let Some(output) = self.group.output {
            self.write_output(output, &fetched).await;
        }
        if self.group.kind == Kind::ExactlyOnce
            && fetched.iter().any(|it| !it.records.is_empty())
            && let Err(error) = self.transform(&fetched).await
        {
            note(format_args!("{} aborts its transaction: {error:?}", self.client.name));
            // The output shows whether a record was processed twice.
            self.excuse();
            self.positions.clear();
            self.heartbeat_at = 0;
            self.producer.initialize().await?;
        }
        Ok(())
    }

    /// Writes one record for each partition that had records, before the next commit.
    async fn write_output(&mut self, output: &'static str, fetched: &[Fetched]) {
        let began_at = now();
        for input in fetched {
            // Only some records fail, so a dead-letter topic has long silences.
            let has_output = |(_, id): &(i64, RecordId)| !output.ends_with(".DLT") || id.is_multiple_of(5);
            if !input.records.iter().any(has_output) {
                continue;
            }
            let partition = input.partition % topics::partitions(output);
            let stream = self.positions[&input.partition].tenure;
            let id = LEDGER.lock().add(output, partition, stream);
            let written = self.producer.write(output, partition, &[id]).await;
            assert_eq!(written, Ok(()), "{} loses its output {id}", self.client.name);
            LEDGER.lock().settle(id, Fate::Acknowledged);
        }
        // The member sends no heartbeat meanwhile, so its coordinator may remove it.
        if now() > began_at + COMMIT_MS {
            self.excuse();
            LEDGER.lock().lose_member(self.group.name, self.client.side);
        }
    }

    async fn transform(&mut self, fetched: &[Fetched]) -> Result<()> {
        for Fetched { partition, records, .. } in fetched.iter().filter(|it| !it.records.is_empty()) {
            let ids: Vec<_> = records.iter().map(|(_, id)| *id).collect();
            self.producer.write(OUTPUT, *partition, &ids).await?;
        }
        let member = TxnOffsetCommitRequest::default()
            .with_group_id(text(self.group.name))
            .with_member_id(self.member_id.clone())
            .with_generation_id(self.generation);
        let sent_at = now();
        self.producer.send_offsets(member, &self.offsets()).await?;
        self.producer.end_transaction(true).await?;
        self.mark_committed(sent_at);
        Ok(())
    }

    fn offsets(&self) -> Offsets {
        self.positions.iter().map(|(partition, position)| (*partition, position.next)).collect()
    }

    async fn commit(&mut self) -> Result<()> {
        if self.group.kind == Kind::ExactlyOnce || self.positions.values().all(|it| it.next == it.committed) {
            return Ok(());
        }
        let partitions = self.offsets().into_iter().map(|(partition, offset)| {
            OffsetCommitRequestPartition::default()
                .with_partition_index(partition)
                .with_committed_offset(offset)
        });
        let topic = OffsetCommitRequestTopic::default()
            .with_name(text(self.group.topic))
            .with_partitions(partitions.collect());
        let request = OffsetCommitRequest::default()
            .with_group_id(text(self.group.name))
            .with_member_id(self.member_id.clone())
            .with_generation_id_or_member_epoch(self.generation)
            .with_topics(vec![topic]);
        let sent_at = now();
        let response = self.client.send(9, &request).await?;
        response.topics[0].partitions.iter().try_for_each(|it| check(it.error_code))?;
        self.mark_committed(sent_at);
        Ok(())
    }

    fn mark_committed(&mut self, sent_at: u64) {
        tracing::debug!(self.client.name, offsets = ?self.offsets(), "committed");
        for position in self.positions.values_mut() {
            position.committed = position.next;
            LEDGER.lock().commit(position.tenure, sent_at);
        }
    }
}

impl Drop for Consumer {
    /// The member was killed, or has closed without a commit.
    fn drop(&mut self) {
        self.excuse();
        let mut ledger = LEDGER.lock();
        ledger.remove_member(self.group.name, self.client.side);
        if !self.has_left {
            ledger.lose_member(self.group.name, self.client.side);
        }
    }
}
