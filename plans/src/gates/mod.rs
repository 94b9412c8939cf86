//! Gates: conditions with a number, a limit, an age and a fix. Pure: the linker observes, this module
//! evaluates.
//!
//! [`evaluate`] turns [`Observations`] into a [`GateReport`]. What was not observed, or too long ago, is
//! `inconclusive`, never a pass. The report's verdict is the worst of its gates; a gate that a person
//! accepted ([`Risk`]) keeps its verdict and does not count.

mod access;
mod application;
mod capacity;
mod consumers;
mod dirty_reads;
mod durability;
mod evaluate;
mod exactly_once;
mod mirror;
mod observe;
mod orderly_stop;
mod permissions;
mod positions;
mod producers;
mod quiet_period;
mod readiness;
mod risk;
mod rolling;
mod schemas;
mod seats;
mod settings;
mod shell;
mod soak;
mod streams;
mod topics;
mod watches;

pub use application::{ApplicationObserved, HeldProducers, StreamsObserved, TwoWayInputs};
pub use capacity::{CapacityForecast, CapacityObserved, KAFKAJS_FIX, ProducerLoad, TargetWal};
pub use consumers::UnsupportedGroup;
pub use dirty_reads::DirtyReadObserved;
pub use durability::{Durability, DurabilityObserved, LocalDisk, Replication, TopicDurability};
pub use evaluate::{DEFAULT_REBALANCE_DELAY_MS, GateContext, evaluate};
pub use observe::{
    AccessObserved, ClockSkewObserved, DiffObserved, LagObserved, MemberlessObserved, MembersObserved,
    Observations, Observed, OpenFilesObserved, OutputObserved, OutsideObserved, Permission,
    PositionsObserved, RollbackWindowObserved, TransactionObserved, UncommittedObserved, Unobservable,
};
pub use orderly_stop::{StopObserved, evaluate_rebalancing, evaluate_stop, evaluate_waiting};
pub use permissions::{
    Condition, Resource, Right, SCRATCH_PREFIX, Stage, consumer_rights, forwarding_rights, grant_all,
    padding_id_prefix, padding_right, producer_rights, quoted, readiness_rights, restart_rights, rights,
    rolling_rights, seat_rights, transactional_producer_rights, worker_rights,
};
pub use producers::{
    DIRECT_WRITES_MS, DirectWrites, OLD_FORMAT_FIX, ProducersObserved, ShortDeleteRetention,
    evaluate_permissions, evaluate_producers,
};
pub use quiet_period::{
    ATTRIBUTED_MS, ProducerSpan, QUIET_MS_MIN, Sequences, TopicQuietPeriod, WriteHistory, is_attributed,
};
pub use readiness::evaluate_readiness;
pub use risk::{Acceptance, GatedCommand, RISKS, Risk, RiskSpec};
pub use rolling::{HeldReturnObserved, ReturnObserved, evaluate_held_return, evaluate_return};
pub use schemas::{SchemasObserved, TopicSchemas, evaluate_schemas};
pub use seats::{Obstacle, SeatsObserved};
pub use shell::{shell_option, shell_word};
pub use soak::{MovedObserved, evaluate_soak};
pub use streams::{
    internal_topics_pattern, is_changelog_topic, is_internal_topic, is_repartition_topic,
    is_thread_transactional_id,
};
pub use topics::{NeededState, NeededTopic, TopicsObserved, evaluate_topics, mirror_fix};
pub use watches::{OTHER_CHECKS, Watch};

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::evidence::GateRecord;

/// The verdict of a gate, or of all of them. Ordered from good to bad.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[derive(strum::Display)]
#[strum(serialize_all = "snake_case")]
pub enum Verdict {
    /// The limit is met.
    Pass,
    /// Not known: nothing observed, too old, or nothing to compare. CLI exit code 4.
    Inconclusive,
    /// The limit is not met. CLI exit code 3.
    Fail,
}

/// The name of a gate.
///
/// Each variant's comment is published in `docs/reference/gates.md`. It says what the gate measures, and has
/// the items `Applies to`, `Limit` and `Fix`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
#[derive(strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum GateName {
    /// Measures how far the mirror is behind in the partitions that the move concerns, in time and in
    /// offsets. The gate also fails if one of the partitions is halted or the family is paused.
    ///
    /// - Applies to: cutover, soak, producer cutover and producer rollback; a group's rollback if the family
    ///   is paused after a producer cutover.
    /// - Limit: `gates.lag_max` and `gates.lag_messages_max`, for each partition.
    /// - Fix: Wait for the mirror to catch up, or raise the limit that the status names. If a partition is
    ///   halted, fix the cause that `towpath status FAMILY` shows. If it is halted or the family is paused,
    ///   run `towpath resume FAMILY`.
    MirrorLag,
    /// Checks that the diff has compared every topic that the group consumes, and has found no differences.
    /// The gate is inconclusive until each of those topics has been compared.
    /// A producer cutover lists the gate only if the diff has found a difference.
    ///
    /// - Applies to: cutover, producer cutover, soak.
    /// - Limit: no differences.
    /// - Fix: Run `towpath diff FAMILY`, which finishes the comparison and lists the records that differ. Do
    ///   not move a group to a mirror that differs from its source.
    ///   `--accept diff` overrides the gate for the producers, but not for a group.
    Diff,
    /// Measures how far the diff is behind the source. A cutover compares the remaining records while the
    /// group is paused, so a long tail lengthens the pause.
    ///
    /// - Applies to: cutover.
    /// - Limit: `gates.uncompared_records_max` and `gates.uncompared_max`, for each partition.
    /// - Fix: Wait for the diff to catch up, or raise the limit that the status names.
    DiffTail,
    /// Checks the source for hanging transactions in the mirrored partitions, and for open transactions that
    /// may commit the group's offsets. Before a producer cutover to the bundled broker, it checks that no
    /// transactional producer writes directly to the source, and before a producer rollback, that the broker
    /// can forward each one. Before a cutover to a Kafka cluster, it checks that the group has not read into
    /// a transaction that is too long for its pause. A group's rollback checks both clusters.
    ///
    /// - Applies to: cutover, rollback, producer moves with the bundled broker.
    /// - Limit: `gates.open_transaction_max`. A transaction in the group's partition of `__consumer_offsets`
    ///   is allowed only if `groups[].transactional_ids` lists its producer.
    /// - Fix: Abort a hanging transaction with `kafka-transactions.sh abort`. Stop a producer that commits
    ///   offsets, or add it to `transactional_ids`. For a producer cutover, point the transactional producers
    ///   at the target and wait one minute. For its rollback, stop them and pass
    ///   `--accept stranded-transactions`. If the group has read into a long transaction, set
    ///   `isolation.level=read_committed` or raise `groups[].pause_max`.
    OpenTransactions,
    /// Checks that the group's consumers can be stopped, and that every topic they consume is mirrored. The
    /// gate fails for streams groups (KIP-1071), share groups (KIP-932), and consumers that commit offsets
    /// without joining the group (`assign()`). It is inconclusive if a subscription cannot be parsed, or if
    /// the group has neither members nor committed offsets.
    ///
    /// - Applies to: cutover; a rollback while a consumer commits on the target without joining the group.
    /// - Limit: all consumed topics are mirrored, and the source's `group.max.size` leaves room for the two
    ///   members that Towpath adds to hold the group.
    /// - Fix: Add the missing topics to `topics`, or to `uses` if another plan mirrors them. Raise
    ///   `group.max.size` if the group is full. Stop an `assign()` consumer after a final commit, and start
    ///   it on the target after the cutover; `--accept memberless` confirms that it has stopped, so that the
    ///   gate does not wait.
    Members,
    /// Compares the number of members that are held on the target with the number that are active on the
    /// source. Without held members, the group consumes nothing after the switch.
    ///
    /// - Applies to: cutover, rollback.
    /// - Limit: at least as many held members as active members; with `--partitions`, at least one. With
    ///   `redeploy: rolling`, at least half of the instances must connect through the target. Each topic that the
    ///   active members subscribe to needs such a member. `gates.members_ready: false` disables the limit. The
    ///   rollback of a running group needs one member on the source. That of a rolling group needs instances that
    ///   can be forwarded or replaced.
    /// - Fix: Start consumers with the destination's `bootstrap.servers`, or let `--when-ready` wait for them. Or
    ///   accept the outage with `--accept members-ready`.
    MembersReady,
    /// Checks that every member can be made to give up its partitions and commit. Otherwise the move would
    /// remove members while they consume, and their uncommitted records would be redelivered. The gate also
    /// says how a group with a custom assignor is held. It blocks the move of running Faust workers with
    /// tables, which would apply their uncommitted records twice.
    ///
    /// - Applies to: cutover and rollback of a classic group with `stop: in_order`. The gate is listed only
    ///   if it has a finding.
    /// - Limit: no member is removed while it consumes.
    /// - Fix: Remove the cause that the gate names, or stop the consumers before the move.
    ///   `--accept orderly-stop` overrides this gate.
    OrderlyStop,
    /// Checks that the linking service's principals have every ACL that the command needs.
    ///
    /// - Applies to: cutover, rollback, producer cutover and producer rollback.
    /// - Limit: no permission is missing.
    /// - Fix: Run the `kafka-acls.sh` commands that the gate prints. `towpath plan permissions` prints the
    ///   commands for all stages.
    Permissions,
    /// Measures the largest difference between the clocks of the linking service, the source and the target.
    /// Lag and pause are calculated from these clocks. A clock that cannot be measured is reported as unknown
    /// and does not block the move.
    ///
    /// - Applies to: cutover, rollback.
    /// - Limit: `gates.clock_skew_max`.
    /// - Fix: Synchronize the clocks with NTP, or raise the limit.
    ClockSkew,
    /// Checks that the linking service can write evidence to the object store.
    ///
    /// - Applies to: cutover, rollback, producer cutover and producer rollback.
    /// - Limit: the write succeeds.
    /// - Fix: Restore access to the object store in the service configuration's `store`.
    EvidenceWritable,
    /// Measures the rollback window: the time until retention on the source deletes a record that the group
    /// has not consumed. For `retention.bytes`, the time is estimated from the partition's growth.
    ///
    /// - Applies to: cutover.
    /// - Limit: at least `gates.way_back_min`.
    /// - Fix: Raise the retention of the topic that the gate names on the source, or lower the limit.
    WayBack,
    /// Checks that the groups that must move before this group are on the target.
    ///
    /// - Applies to: cutover.
    /// - Limit: all groups in `groups[].after`.
    /// - Fix: Cut over those groups first.
    After,
    /// Checks that the group's application can produce to its output topics on the destination cluster. It
    /// also fails if the application is seen to produce to a topic that `groups[].writes` does not list. For
    /// Kafka Streams and transactional applications, it is inconclusive if the application may write to
    /// another topic that the service cannot check.
    ///
    /// - Applies to: cutover; rollback of a group that produces to a mirrored topic.
    /// - Limit: the destination cluster accepts writes to each mirrored topic in `groups[].writes`.
    /// - Fix: Move the group together with the producers (`--producers`), or add the source to `sources` in
    ///   the broker configuration so that the broker forwards the writes. An application that writes to a
    ///   mirrored topic in transactions needs `--producers`. `groups[].no_other_outputs` confirms that the
    ///   list is complete.
    Writes,
    /// Checks that a Kafka Streams application moves with its changelog, repartition and output topics.
    ///
    /// - Applies to: cutover of a Kafka Streams application, running or stopped.
    /// - Limit: each internal and output topic is mirrored and listed in `groups[].writes`, and a running
    ///   application with state is not evicted.
    /// - Fix: Name the application with `groups[].streams`, and add every sink topic to `topics` and
    ///   `groups[].writes`. Set `groups[].no_outputs` if the topology has no sink.
    Streams,
    /// Checks that an application that uses transactions can run on the destination cluster, and processes no
    /// record twice.
    ///
    /// - Applies to: cutover and rollback of a group whose application uses transactions.
    /// - Limit: the application moves with the producers of its mirrored output, and its final offsets
    ///   translate exactly. No held instance has a producer that an earlier move has fenced.
    /// - Fix: Move the application with `--producers`. Stop it first if its members cannot be held. Restart
    ///   the instances of fenced producers, or pass `--accept fenced-producers`. `--accept exactly-once`
    ///   overrides this gate.
    ExactlyOnce,
    /// Checks that each committed offset of the group has an exact counterpart on the destination cluster.
    /// Before a cutover, it also checks that the plan says where to start in partitions that have records but
    /// no committed offset.
    ///
    /// - Applies to: cutover, rollback.
    /// - Limit: every committed offset can be translated, and no direct writes are waiting to be copied.
    ///   Before a cutover, the target has every record that the group could consume on the source: none is
    ///   deleted, and none precedes the plan's `start`. No topic of the group has been deleted or re-created.
    /// - Fix: Wait for the mirror to catch up. Set `groups[].uncommitted` and link the plan again, or let the
    ///   group commit in those partitions. Copy direct writes with `towpath strays copy FAMILY`. Let the
    ///   group consume the records that only the source has. Continue with a re-created topic with
    ///   `towpath resume FAMILY --accept recreated=TOPIC`.
    Positions,
    /// Checks that the source's `group.initial.rebalance.delay.ms` fits into the group's pause. The delay
    /// applies when the fence joins an empty group, so it does not affect a group whose members are held.
    /// If the source never reports the config, the gate assumes Kafka's default of 3 s. If the request fails,
    /// the gate is inconclusive.
    ///
    /// - Applies to: cutover.
    /// - Limit: the delay, plus `groups[].overlap_wait` if members are evicted, is less than
    ///   `groups[].pause_max`. If the plan neither sets that key nor fences the group, the limit of an empty
    ///   group grows by the delay.
    /// - Fix: Set `group.initial.rebalance.delay.ms=0` on the source brokers, or raise `pause_max` well above
    ///   the delay.
    Pause,
    /// Reports the topic configs that differ between the clusters. Before a producer cutover, it checks that
    /// the source will keep the timestamps of the records that are mirrored back to it.
    ///
    /// - Applies to: cutover, producer cutover.
    /// - Limit: none for a group's cutover. For a producer cutover, no topic on the source uses
    ///   `LogAppendTime` or a message format before 0.11. A compacted topic with transactions has a
    ///   `delete.retention.ms` of at least the source's `producer.id.expiration.ms`.
    /// - Fix: Set `message.timestamp.type=CreateTime` or `message.format.version=0.11.0` for those topics on
    ///   the source. Raise `delete.retention.ms` with the command that the gate prints.
    Settings,
    /// Checks that the linking service has enough free file descriptors for the connections that the move
    /// opens.
    ///
    /// - Applies to: cutover, rollback.
    /// - Limit: at least 32 are free.
    /// - Fix: Raise the hard limit (`LimitNOFILE=` in the systemd unit, or `ulimit -Hn`) and restart the
    ///   linking service.
    OpenFiles,
    /// Checks that each principal that may consume on the current cluster can authenticate, read and commit
    /// on the destination cluster. The gate evaluates ACLs and SCRAM credentials. It reports principals that
    /// authenticate in other ways, and does not block the move for them.
    ///
    /// - Applies to: cutover and rollback, if the plan has `security: copy`.
    /// - Limit: no such principal lacks an ACL or a password.
    /// - Fix: Run the `kafka-acls.sh` commands that the gate prints. Add missing passwords to
    ///   `clusters.NAME.users` in the service configuration, or set them with `kafka-configs.sh`. For a
    ///   rollback, `--accept access` overrides the gate.
    Access,
    /// Checks that the schema IDs in the topics' records resolve to the same schemas in the registry of the
    /// destination cluster. The gate reads a sample of each partition and reports its size. Unless it has
    /// read every record, it also checks every version of the topics' subjects.
    ///
    /// - Applies to: cutover and rollback of groups, producers and sink connectors, if both clusters have a
    ///   `schema_registry`. A group's rollback omits the gate if a registry is unavailable.
    /// - Limit: no ID is missing or has another schema.
    /// - Fix: Set `schemas: copy` in the plan. If an ID has another schema, use another registry or context
    ///   for the target. `--accept schemas` overrides this gate.
    Schemas,
    /// Checks that a group from an earlier wave is still on the target.
    ///
    /// - Applies to: soak.
    /// - Limit: the group has not been rolled back.
    /// - Fix: Run `towpath cutover FAMILY` again when the group is ready to move.
    OnTarget,
    /// Counts the alarms of a group from an earlier wave.
    ///
    /// - Applies to: soak.
    /// - Limit: no alarm that stops a migration.
    /// - Fix: Resolve the alarms that `towpath status FAMILY` lists.
    Alarms,
    /// Checks that a group from an earlier wave is consuming on the target.
    ///
    /// - Applies to: soak.
    /// - Limit: the group has members, if it had members before or is the canary, and so has each of its topics.
    ///   In each partition where records wait, the committed offset advances within `groups[].freshness_max`.
    /// - Fix: Start the consumers on the target and check their logs. Raise `freshness_max` if they commit
    ///   less often.
    Reading,
    /// Checks that the bundled broker can forward produce requests to the source. Producers that connect to
    /// the target depend on forwarding before a producer cutover and after a producer rollback.
    ///
    /// - Applies to: producer cutover and producer rollback, if the target is the bundled broker.
    /// - Limit: all of the family's topics are forwarded.
    /// - Fix: Add the source to `sources` in the broker configuration, and restart the broker.
    Forwarding,
    /// Looks for records on the source that the bundled broker did not forward, which indicate a producer
    /// that still connects to the source.
    ///
    /// - Applies to: producer cutover to the bundled broker.
    /// - Limit: no such record for one minute. If a rarer producer writes after the cutover, the link copies its
    ///   records, and raises an alarm.
    /// - Fix: Give all producers the target's `bootstrap.servers`. Alternatively, `--deny-direct` blocks the remaining
    ///   producers with ACLs, and `--accept direct-writers` leaves their records for `towpath strays copy`.
    DirectWriters,
    /// Checks the domains of the scorecard that the plan requires. If a person has attested every required
    /// domain that is unknown, the gate is inconclusive and does not block the command.
    /// The same applies to `freshness` if no group has a freshness budget and the burst drill has passed.
    ///
    /// - Applies to: producer cutover, and completion of a family.
    /// - Limit: each domain in `readiness.require` passes.
    /// - Fix: Run the commands that `towpath scorecard FAMILY` prints. `--accept readiness` overrides this
    ///   gate.
    Readiness,
    /// Checks the topics that the group's application uses without committing offsets for them, such as
    /// global tables and dead letter topics. The evidence is its requests to the bundled broker, topics that
    /// appear on a Kafka target, the names that frameworks use, and the ACLs of its principal.
    ///
    /// - Applies to: cutover.
    /// - Limit: each such topic is mirrored within `gates.lag_max`, and the application's writes to it are
    ///   not lost.
    /// - Fix: Link the topic's family, or add the topic to `topics`. Add an output to `groups[].writes`. List
    ///   a topic whose records the application does not need under `ignored_topics`.
    Topics,
    /// Compares the rate at which each producer writes to a partition with the rate that it can sustain on
    /// the target. The gate also reports the acknowledgement times of both clusters. It is listed once a
    /// producer has written through the target. The rate is that of the busiest ten seconds in the last 10 to
    /// 20 minutes.
    ///
    /// - Applies to: producer cutover to a bundled broker with the object WAL.
    /// - Limit: five batches for each write of the WAL. A batch has the producer's largest observed size, and
    ///   at least 16 KiB for the Java client or 1 MB for other clients. A Kafka Connect task has one batch in
    ///   flight. The reserve of a put budget does not count. A warning names the producers that need more
    ///   than their largest observed batch in flight.
    /// - Fix: Set `storage.wal_batching_delay_ms` or `wal_store` on the brokers, or raise the producer's
    ///   `batch.size` to the value that the gate names. `--accept capacity` overrides this gate.
    Capacity,
    /// Names the KafkaJS producers that write through the target. KafkaJS can lose records without an error
    /// when a broker fails. An idempotent producer is recognized only by the default client ID.
    ///
    /// - Applies to: producer cutover to a cluster of bundled brokers. The gate is listed only if it has a
    ///   finding.
    /// - Limit: no such producer in the last ten minutes.
    /// - Fix: Without `idempotent`, set `retry: { retries: 0 }`; or await each call, and send it to one
    ///   partition. Then pass `--accept kafkajs`.
    Kafkajs,
    /// Checks that each topic is as durable on the target as on the source. The gate is inconclusive if the
    /// target does not report a config that the comparison needs.
    ///
    /// - Applies to: producer cutover. `complete` checks the replication again.
    /// - Limit: the replicas, the in-sync replicas, `min.insync.replicas`, `max.message.bytes` and the
    ///   retention, also of tombstones and before compaction, are at least the source's. The target adds no
    ///   cleanup policy and no unclean leader elections. A tiered topic without compaction is also tiered on
    ///   the target. A bundled broker whose store or write-ahead log is on a local disk counts as one replica.
    /// - Fix: Add replicas with `kafka-reassign-partitions.sh`, enable tiered storage, or run the
    ///   `kafka-configs.sh` commands that the gate prints. Give the bundled broker a bucket, with `wal: object`.
    ///   `--accept durability` overrides this gate.
    Durability,
}

impl GateName {
    /// Its name in files, evidence and output.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// One gate, evaluated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Gate {
    /// The name of the gate.
    pub name: GateName,
    /// The limit, with its unit.
    pub limit: String,
    /// What was observed, with its unit; `None` when nothing was.
    #[schema(required)]
    pub observed: Option<String>,
    /// How old the observation is, ms.
    #[schema(required)]
    pub age_ms: Option<u64>,
    /// The verdict.
    pub verdict: Verdict,
    /// The reason for the verdict.
    pub reason: String,
    /// What to do; empty when it passes.
    pub fix: String,
    /// The values of `--accept` that the fix offers; absent if it offers none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<String>)]
    pub overrides: Vec<Acceptance>,
    /// Whether a person accepted it whatever the verdict.
    pub accepted: bool,
    /// Whether it fails only because something still catches up.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub catching_up: bool,
}

/// Every gate of a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GateReport {
    /// The worst verdict of those that were not accepted.
    pub verdict: Verdict,
    /// Each gate.
    pub gates: Vec<Gate>,
}

impl GateReport {
    /// The verdict as a step of an operation.
    pub fn sentence(&self) -> &'static str {
        match self.verdict {
            Verdict::Pass => "the gates allow the move",
            Verdict::Inconclusive | Verdict::Fail => "the gates block the move",
        }
    }

    /// Whether this gate applies to the move.
    pub fn has(&self, name: GateName) -> bool {
        self.gates.iter().any(|gate| gate.name == name)
    }

    pub fn new(gates: Vec<Gate>) -> Self {
        let counted = gates.iter().filter(|gate| !gate.accepted).map(|gate| gate.verdict);
        Self { verdict: counted.max().unwrap_or(Verdict::Inconclusive), gates }
    }

    /// The same report with one more gate.
    pub fn with(mut self, gate: Gate) -> Self {
        self.gates.push(gate);
        self.gates.sort_by_key(|gate| gate.name);
        Self::new(self.gates)
    }

    /// The same report after a person has accepted the verdict of one gate.
    pub fn accepting(mut self, name: GateName) -> Self {
        for gate in self.gates.iter_mut().filter(|gate| gate.name == name) {
            gate.accepted |= gate.verdict != Verdict::Pass;
        }
        Self::new(self.gates)
    }

    /// The same report without the gates that these risks override as a whole.
    pub fn accepting_all(self, risks: &[Risk]) -> Self {
        risks.iter().filter_map(|risk| risk.spec().gate).fold(self, Self::accepting)
    }

    /// The gates that block the command, worst first.
    pub fn refusing(&self) -> Vec<&Gate> {
        let mut refusing: Vec<&Gate> =
            self.gates.iter().filter(|gate| !gate.accepted && gate.verdict != Verdict::Pass).collect();
        refusing.sort_by_key(|gate| std::cmp::Reverse(gate.verdict));
        refusing
    }

    /// The overrides that the blocking gates offer.
    pub fn overrides(&self) -> Vec<Acceptance> {
        self.refusing().into_iter().flat_map(|gate| gate.overrides.clone()).collect()
    }

    /// Whether every blocking gate may pass soon, because it is inconclusive or still catching up.
    pub fn may_pass_soon(&self) -> bool {
        let refusing = self.refusing();
        !refusing.is_empty()
            && refusing.iter().all(|gate| gate.verdict == Verdict::Inconclusive || gate.catching_up)
    }

    /// The gates in the form that the evidence records.
    pub fn records(&self) -> Vec<GateRecord> {
        self.gates
            .iter()
            .map(|gate| GateRecord {
                gate: gate.name.as_str().into(),
                limit: gate.limit.clone(),
                observed: gate.observed.clone(),
                age_ms: gate.age_ms,
                verdict: gate.verdict,
                accepted: gate.accepted,
                reason: gate.reason.clone(),
            })
            .collect()
    }
}

#[cfg(test)]
mod tests;
