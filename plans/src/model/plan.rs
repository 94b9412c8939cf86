//! The plan as data. Durations are milliseconds and sizes are bytes in every field; the file writes `5s`,
//! `100MB`.

use serde::{Deserialize, Serialize};

use super::defaults;
use super::selector::TopicSelector;
use crate::gates::{internal_topics_pattern, is_internal_topic, is_thread_transactional_id};
use crate::readiness::{Domain, FailureKind};
use crate::start::Start;
use crate::topics::is_state_topic;

/// A family's topics and consumer groups, the order in which the groups move, and the limits of the gates.
///
/// The first paragraph of each field's comment is published in `docs/reference/plan.md`. Where the file
/// spells a key or a value differently, `doc(alias)` has that spelling.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    /// The family's name, which identifies its link and its evidence: up to 249 letters, digits, `.`, `_` and
    /// `-`.
    pub family: String,
    /// The cluster that the family leaves: a name under `clusters` in the service configuration.
    pub source: String,
    /// The cluster that the family moves to: a name under `clusters` in the service configuration.
    pub target: String,
    /// The topics to mirror. An entry is a topic name, or `{ pattern: "REGEX" }`, which must match the whole
    /// name. A topic belongs to only one plan.
    pub topics: Vec<TopicSelector>,
    /// Topics that this family's applications read or write, and that another plan mirrors.
    pub uses: Vec<String>,
    /// Topics of the source whose records this family's applications do not need. The gate `topics` and its
    /// alarms ignore them, and clients may create topics with these names on the target.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ignored_topics: Vec<String>,
    /// The consumer groups to move, in order. An entry is a group ID, or a mapping with the keys of a group.
    /// A group belongs to only one of the plans that have a cluster in common.
    pub groups: Vec<GroupPlan>,
    /// The limits that a move must meet.
    pub gates: Gates,
    /// Limits and intervals of mirroring.
    pub link: LinkOptions,
    /// How the diff compares the records of the two clusters.
    pub diff: DiffOptions,
    /// What the evidence may contain.
    pub evidence: EvidenceOptions,
    /// `own`: the target has its own ACLs and users, and the link does not change them. `copy`: the link
    /// copies the ACLs of the family's topics and groups to the target, with the quotas of the users that
    /// these ACLs name, and creates the SCRAM users whose passwords are in the service configuration.
    ///
    /// The default is omitted from the canonical form, so that plans written before this key keep their hash.
    #[serde(default, skip_serializing_if = "Security::is_own")]
    pub security: Security,
    /// The order and pace of a cutover of the whole family. By default, groups move one at a time in the
    /// plan's order.
    ///
    /// The default is omitted from the canonical form, as for `security`.
    #[serde(default, skip_serializing_if = "Waves::is_default")]
    pub waves: Waves,
    /// `own`: the link does not change the target's schema registry. `copy`: the link imports the family's
    /// subjects into it, with their IDs. Both clusters need a `schema_registry` in the service configuration.
    ///
    /// The default is omitted from the canonical form, as for `security`.
    #[serde(default, skip_serializing_if = "Schemas::is_own")]
    pub schemas: Schemas,
    /// The connectors of Kafka Connect that `towpath connectors cutover` moves, in order. Both clusters need
    /// `connect` in the service configuration. A connector belongs to only one plan.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub connectors: Vec<String>,
    /// The regions in which the family's records may be stored and processed. The link is blocked if a
    /// cluster, a store or the linking service is in another region, or in an unknown one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub regions: Vec<String>,
    /// How the service samples the time from an event to each group's commit, feature store and ranker.
    #[serde(default, skip_serializing_if = "is_default")]
    pub freshness: FreshnessOptions,
    /// The budgets of the scorecard, and the domains that must pass before the family moves for good.
    #[serde(default, skip_serializing_if = "is_default")]
    pub readiness: ReadinessOptions,
    /// `identical`: each record gets the offset that it has on the source, so offsets that applications store
    /// outside Kafka stay valid. `translated`: a Kafka target assigns its own offsets, and the link translates
    /// only committed offsets. A plan without this key keeps the value of its active link. The bundled broker
    /// always has identical offsets.
    #[serde(default = "Offsets::when_omitted", skip_serializing_if = "Offsets::is_omitted")]
    pub offsets: Offsets,
    /// Topics that have translated offsets, while the plan's other topics keep theirs. List a topic only if no
    /// application stores its offsets outside Kafka.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub translate_offsets_of: Vec<String>,
    /// Where the link begins in each partition. `earliest`: at the first record. `needed`: an hour before the
    /// lowest committed offset of any group. An age such as `7d`, or a time such as `2026-01-31T00:00:00Z`:
    /// at the first record since then. Topics that hold state, such as compacted topics, changelogs and
    /// schema histories, are always copied whole. The value cannot change after `link`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub start: Start,
    /// Topics with unlimited retention whose old records `start` may omit. Other such topics are copied
    /// whole. If a link has already cut a topic that it would now copy whole, listing the topic accepts that.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub omit_history_of: Vec<String>,
}

/// Whether records keep their offsets on a Kafka target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Offsets {
    Translated,
    #[default]
    Identical,
}

/// The canonical form omits `translated`, and the hashes in the journal and the evidence depend on that.
impl Offsets {
    fn when_omitted() -> Offsets {
        Offsets::Translated
    }

    fn is_omitted(&self) -> bool {
        *self == Offsets::when_omitted()
    }
}

/// Keys that were added after a release are omitted from the canonical form at their default, so that plans
/// keep their hash.
fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// How freshness is sampled.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FreshnessOptions {
    /// Measures freshness. This is implied if a group has a probe or a `freshness_budget` other than the
    /// default, or if `readiness.require` lists `freshness` or `recovery`.
    pub enabled: bool,
    /// Where a record has its event time: `timestamp`, `header:NAME`, or a JSON pointer into the value. The
    /// time may be RFC 3339 text, or seconds, milliseconds, microseconds or nanoseconds since the epoch.
    pub event_time: String,
    /// The longest average time between two sampled records. A group with a probe or a custom `event_time` gets at
    /// least 600 samples in each window, because a pass needs 300 or more.
    #[doc(alias = "interval")]
    pub interval_ms: u64,
    /// The time over which the percentiles are computed.
    #[doc(alias = "window")]
    pub window_ms: u64,
    /// How long the service keeps measuring on the target after the family is completed.
    #[doc(alias = "after_complete")]
    pub after_complete_ms: u64,
}

impl FreshnessOptions {
    /// The interval for a group whose result comes from samples.
    pub fn interval_for_results_ms(&self) -> u64 {
        const SAMPLES_PER_WINDOW: u64 = 600;
        (self.window_ms / SAMPLES_PER_WINDOW).min(self.interval_ms)
    }
}

impl Default for FreshnessOptions {
    fn default() -> Self {
        Self {
            enabled: false,
            event_time: "timestamp".into(),
            interval_ms: defaults::FRESHNESS_INTERVAL_MS,
            window_ms: defaults::FRESHNESS_WINDOW_MS,
            after_complete_ms: defaults::AFTER_COMPLETE_MS,
        }
    }
}

/// The budgets of the scorecard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ReadinessOptions {
    /// The domains that must pass, or be attested, before `cutover --producers` and before `complete` of the
    /// family (gate `readiness`).
    pub require: Vec<Domain>,
    /// The maximum age of a measurement or an attestation. A check that would pass on an older one is
    /// unknown.
    #[doc(alias = "age_max")]
    pub age_ms_max: u64,
    /// The maximum time to replay the topics' full retention.
    #[doc(alias = "replay_max")]
    pub replay_ms_max: u64,
    /// The maximum time from a failure until freshness is within its budget again.
    #[doc(alias = "recovery_max")]
    pub recovery_ms_max: u64,
    /// The failures that need a recovery drill. If the list is empty, these are `broker` and `consumer`, with
    /// `connector` if the plan has connectors, and `processor` if a group has `writes`.
    pub failures: Vec<FailureKind>,
    /// The longest retention that a topic may have on the target; 0 sets no limit. A topic without a time
    /// limit, such as a compacted topic, exceeds any limit.
    #[doc(alias = "retention_max")]
    pub retention_ms_max: u64,
    /// The family's maximum cost per month on the target, in the currency of the price file. With 0, the
    /// domain `cost` is unknown.
    pub monthly_cost_max: u64,
}

impl Default for ReadinessOptions {
    fn default() -> Self {
        Self {
            require: Vec::new(),
            age_ms_max: defaults::MEASUREMENT_AGE_MS_MAX,
            replay_ms_max: defaults::REPLAY_MS_MAX,
            recovery_ms_max: defaults::RECOVERY_MS_MAX,
            failures: Vec::new(),
            retention_ms_max: 0,
            monthly_cost_max: 0,
        }
    }
}

/// How the groups of a family follow each other. By default one after the other, in the plan's order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Waves {
    /// The group that moves first, in a wave of its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub canary: Option<String>,
    /// How long the groups that have moved must pass the soak gates before the next wave starts.
    #[doc(alias = "soak")]
    pub soak_ms: u64,
    /// The maximum number of groups with members that move at the same time. Groups without members do not
    /// count.
    pub parallel: u64,
}

impl Waves {
    /// Whether the plan does not ask for waves.
    pub fn is_default(&self) -> bool {
        *self == Waves::default()
    }
}

impl Default for Waves {
    fn default() -> Self {
        Self { canary: None, soak_ms: defaults::SOAK_MS, parallel: defaults::PARALLEL }
    }
}

/// Whether a family takes its security along.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Security {
    /// The target has ACLs and users of its own; the link changes none.
    #[default]
    Own,
    /// The link gives the family's topics and groups at the target the ACLs that they have at the source.
    Copy,
}

impl Security {
    fn is_own(&self) -> bool {
        *self == Security::Own
    }
}

/// Whether a family takes its schemas along.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Schemas {
    /// The link only checks the target's registry.
    #[default]
    Own,
    /// The link imports the family's subjects into the target's registry.
    Copy,
}

impl Schemas {
    fn is_own(&self) -> bool {
        *self == Schemas::Own
    }
}

/// One consumer group of a plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GroupPlan {
    /// The consumer group ID.
    pub name: String,
    /// The `application.id` of a Kafka Streams application, in place of `name`. The link then also mirrors
    /// the application's changelog and repartition topics, and they count as listed under `writes`. The
    /// default of `pause_max` becomes 15s.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub streams: Option<String>,
    /// What happens to an instance that connects to the target before the cutover. `rolling`: the bundled
    /// broker forwards its group requests to the source, so it shares the partitions with the instances
    /// there. `held`: it waits without partitions. `rolling` needs the source under `sources:` in the broker
    /// configuration, and excludes `streams`, `transactional_ids`, `fence` and partial cutovers.
    #[serde(default, skip_serializing_if = "is_default")]
    pub redeploy: Redeploy,
    /// How a move stops the members. `in_order`: they process the records that they have polled, commit, and
    /// are then held without partitions. `at_once`: they lose their partitions immediately and are held;
    /// uncommitted records are redelivered. `fence`: they must leave the group, as the key `fence` specifies.
    ///
    /// See [`GroupPlan::held`]. The default is omitted from the canonical form, so that plans written before
    /// this key keep their hash.
    #[serde(default, skip_serializing_if = "StopMode::is_in_order")]
    pub stop: StopMode,
    /// How members leave the group if they are not held. `wait`: the move waits until their owners stop them.
    /// `evict`: the move removes them from the group, and uncommitted records are redelivered. Setting this
    /// key implies `stop: fence`.
    pub fence: FenceMode,
    /// The longest time that a move may keep the group from consuming. A move that exceeds the limit is
    /// reverted, unless it has already recorded the switch. If the key is omitted, a held group gets 15s once
    /// it is seen to use Kafka Streams, transactions or KIP-848, or three KIP-848 heartbeat intervals if that
    /// is longer. The default of every group also grows with the round-trip time to distant clusters.
    #[doc(alias = "pause_max")]
    pub pause_max_ms: u64,
    /// Not a key: the file sets `pause_max` to the value of its default. This is journaled, but is not part
    /// of the hash.
    #[doc(hidden)]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub pins_pause_max: bool,
    /// How long the group may stall after a move. The gate `reading` fails if its committed offsets do not
    /// advance for this long, and an alarm is raised if it has had no members for this long.
    #[doc(alias = "freshness_max")]
    pub freshness_max_ms: u64,
    /// Groups, of this plan or another plan, that must be on the target before this group moves.
    pub after: Vec<String>,
    /// Where the group starts in a partition that has records but no committed offset. `ask`: the gate
    /// `positions` blocks the cutover until you choose. `earliest`: at the log start offset, so records may
    /// be redelivered. `latest`: at the high watermark before the move, so older records are skipped. `none`:
    /// no offset is committed, and each consumer's `auto.offset.reset` applies.
    pub uncommitted: Uncommitted,
    /// Topics that the group's application also produces to. A move copies its earlier output first, so that
    /// the output stays in order. If the family mirrors one of them, `--producers` also moves the group.
    pub writes: Vec<String>,
    /// Confirms that the group's Kafka Streams application has no sink topic.
    // Left out of the canonical form unless it is set, so that existing plans keep their hash.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_outputs: bool,
    /// Confirms that `writes` lists every output topic, where the service cannot check that: it may not read
    /// the other topics that the application may write, or the application's producers are idle or not
    /// idempotent.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_other_outputs: bool,
    /// The `transactional.id` values with which the application commits the group's offsets. A move waits for
    /// their open transactions, and fences a producer (InitProducerId) if its transaction stays open or the
    /// group is not held.
    pub transactional_ids: Vec<String>,
    /// Confirms that a member cannot commit after it has lost its partitions: the application passes
    /// `groupMetadata()` to `sendOffsetsToTransaction`, and each KIP-848 consumer has a rebalance listener.
    /// Without this key, all `transactional_ids` are fenced when a KIP-848 group, or a group whose members
    /// were removed, leaves a Kafka cluster.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keep_idle_producers: bool,
    /// How long a move waits after it evicts members, so that they stop before the other cluster delivers
    /// records. A longer wait lengthens the pause and reduces duplicate processing. Must be less than
    /// `pause_max`.
    #[doc(alias = "overlap_wait")]
    pub overlap_wait_ms: u64,
    /// The limit for the 99th percentile of the time from an event to the group's last stage: its ranker, or
    /// else its feature store, or else its commit. 0 exempts the group, for example a batch job, which then also
    /// raises no alarm between its runs. With `undecided`, the group is measured, but it neither passes nor fails.
    #[doc(alias = "freshness_budget")]
    #[serde(default = "default_budget", skip_serializing_if = "is_default_budget")]
    pub freshness_budget_ms: u64,
    /// Not a key: the file says `freshness_budget: undecided`. `freshness_budget_ms` is then the default, and
    /// only limits how long the service waits for a record.
    #[doc(hidden)]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_budget_undecided: bool,
    /// The probe of the store that the group writes features to: a name under `probes` in the service
    /// configuration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub feature_store: Option<String>,
    /// The probe of the service that serves these features: the name of an HTTP probe in the service
    /// configuration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ranker: Option<String>,
}

fn default_budget() -> u64 {
    defaults::FRESHNESS_BUDGET_MS
}

fn is_default_budget(budget_ms: &u64) -> bool {
    *budget_ms == default_budget()
}

impl GroupPlan {
    /// A group with every default.
    pub fn named(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            streams: None,
            redeploy: Redeploy::Held,
            stop: StopMode::InOrder,
            fence: FenceMode::Wait,
            pause_max_ms: defaults::PAUSE_MAX_MS,
            pins_pause_max: false,
            freshness_max_ms: defaults::FRESHNESS_MAX_MS,
            after: Vec::new(),
            uncommitted: Uncommitted::Ask,
            writes: Vec::new(),
            no_outputs: false,
            no_other_outputs: false,
            keep_idle_producers: false,
            transactional_ids: Vec::new(),
            overlap_wait_ms: defaults::OVERLAP_WAIT_MS,
            freshness_budget_ms: default_budget(),
            is_budget_undecided: false,
            feature_store: None,
            ranker: None,
        }
    }

    /// The limit of the group's p99, in milliseconds; `None` if the group is exempt or its budget is undecided.
    pub fn freshness_budget(&self) -> Option<u64> {
        (self.freshness_budget_ms > 0 && !self.is_budget_undecided).then_some(self.freshness_budget_ms)
    }

    /// The fix for an undecided freshness budget.
    pub(crate) fn how_to_decide(&self) -> String {
        format!(
            "write the longest delay that {} tolerates into its group in the plan, as in `freshness_budget: 10s`, \
             and link the plan again",
            self.name
        )
    }

    /// Whether the target forwards the group's members to the source while the group's route is `source`.
    pub fn is_rolling(&self) -> bool {
        self.redeploy == Redeploy::Rolling
    }

    /// Why the group's other keys rule out `redeploy: rolling`.
    pub(crate) fn rolling_obstacle(&self) -> Option<&'static str> {
        if self.is_streams() {
            Some("a Kafka Streams application cannot run on both clusters at once")
        } else if !self.transactional_ids.is_empty() {
            Some("the broker does not forward the offset commits of transactions")
        } else if self.held().is_none() {
            Some("a fence would also reject the instances that connect through the target")
        } else {
            None
        }
    }

    /// Whether the plan describes a Kafka Streams application, with `streams` or with an internal topic under
    /// `writes`.
    pub fn is_streams(&self) -> bool {
        self.streams.is_some() || self.writes.iter().any(|topic| is_internal_topic(&self.name, topic))
    }

    /// The prefix of the transactional IDs of the stream threads, if this is a Kafka Streams application.
    pub fn thread_id_prefix(&self) -> Option<String> {
        self.is_streams().then(|| format!("{}-", self.name))
    }

    /// Whether the plan declares any output or transactions.
    pub fn has_output(&self) -> bool {
        self.streams.is_some() || !self.writes.is_empty() || !self.transactional_ids.is_empty()
    }

    /// Whether the plan declares that the application produces to this topic.
    pub fn is_writer_of(&self, topic: &str) -> bool {
        self.writes.iter().any(|written| written == topic)
            || (self.streams.is_some() && is_internal_topic(&self.name, topic))
    }

    /// Whether this transactional ID is listed, or is that of one of the application's stream threads.
    pub fn owns_transactional_id(&self, id: &str) -> bool {
        self.transactional_ids.iter().any(|listed| listed == id)
            || (self.is_streams() && is_thread_transactional_id(&self.name, id))
    }

    pub(crate) fn default_pause_max_ms(&self) -> u64 {
        if self.streams.is_some() { defaults::APPLICATION_PAUSE_MAX_MS } else { defaults::PAUSE_MAX_MS }
    }

    /// Whether the plan leaves `pause_max` to the kind of group that is observed.
    pub fn adapts_pause_max(&self) -> bool {
        self.held().is_some() && self.has_default_pause_max()
    }

    /// Whether the plan omits `pause_max`, which then grows with the round-trip time.
    pub fn has_default_pause_max(&self) -> bool {
        !self.pins_pause_max && self.pause_max_ms == self.default_pause_max_ms()
    }

    /// `pause_max` if the group uses Kafka Streams or transactions.
    pub fn application_pause_max_ms(&self) -> u64 {
        if self.adapts_pause_max() { defaults::APPLICATION_PAUSE_MAX_MS } else { self.pause_max_ms }
    }

    /// Whether the plan declares Kafka Streams or transactions.
    pub fn is_application(&self) -> bool {
        self.is_streams() || !self.transactional_ids.is_empty()
    }

    /// Whether the plan declares neither transactions nor state that is kept in topics.
    pub fn is_ordinary(&self) -> bool {
        !self.is_application() && !self.writes.iter().any(|topic| is_state_topic(&self.name, topic))
    }

    /// How the members are stopped, if they are to stay and wait. `None`: the plan asks for the fence.
    pub fn held(&self) -> Option<StopMode> {
        let asks_for_fence = self.fence == FenceMode::Evict || self.stop == StopMode::Fence;
        (!asks_for_fence).then_some(self.stop)
    }
}

/// What happens to members that connect to the target while the group's route is `source`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Redeploy {
    /// They wait without partitions. This is the default, so that an upgrade does not make a waiting
    /// deployment consume.
    #[default]
    Held,
    /// They join the group on the source through the bundled broker.
    Rolling,
}

/// How the members of a group are stopped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StopMode {
    /// The members process the records that they have polled, commit, revoke their partitions, and wait.
    #[default]
    InOrder,
    /// The members lose their partitions immediately, and wait. Uncommitted records are redelivered.
    AtOnce,
    /// The members leave the group, as [`GroupPlan::fence`] specifies.
    Fence,
}

impl StopMode {
    fn is_in_order(&self) -> bool {
        *self == StopMode::InOrder
    }
}

/// How the members of a group leave the side that is fenced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FenceMode {
    /// Wait until their owners have stopped them.
    Wait,
    /// Remove them from the group and take their place at once.
    Evict,
}

/// What becomes of a partition with records that the group never committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Uncommitted {
    /// The plan does not say: preflight asks. The canonical form of such a plan has always had `earliest`
    /// here, and a plan keeps its hash.
    #[serde(rename = "earliest")]
    Ask,
    /// The log start offset: nothing can be missed.
    #[serde(rename = "log_start")]
    Earliest,
    /// The high watermark before the fence: nothing is read again.
    Latest,
    /// No offset is committed: each consumer's `auto.offset.reset` applies.
    #[doc(alias = "none")]
    #[serde(rename = "none")]
    NoPosition,
}

/// The limits of the gates. An observation older than `observation_age_ms_max` makes its gate inconclusive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Gates {
    /// The maximum mirror lag of any partition, in time (gate `mirror-lag`).
    #[doc(alias = "lag_max")]
    pub lag_ms_max: u64,
    /// The maximum mirror lag of any partition, in offsets (gate `mirror-lag`).
    pub lag_messages_max: u64,
    /// The maximum number of records in any partition that the diff has not compared yet (gate `diff-tail`).
    pub uncompared_records_max: u64,
    /// The maximum time since the diff last reached the end of any partition (gate `diff-tail`).
    #[doc(alias = "uncompared_max")]
    pub uncompared_ms_max: u64,
    /// The maximum age of an open transaction in a mirrored partition (gate `open-transactions`).
    #[doc(alias = "open_transaction_max")]
    pub open_transaction_ms_max: u64,
    /// Whether a cutover requires as many members to be held on the target as are active on the source (gate
    /// `members-ready`).
    pub members_ready: bool,
    /// The maximum difference between the clocks of the linking service, the source and the target (gate
    /// `clock-skew`).
    #[doc(alias = "clock_skew_max")]
    pub clock_skew_ms_max: u64,
    /// The minimum length of the rollback window at the time of a cutover (gate `way-back`).
    #[doc(alias = "way_back_min")]
    pub way_back_ms_min: u64,
    /// The maximum age of a measurement. A gate that would pass on an older measurement is inconclusive.
    #[doc(alias = "observation_age_max")]
    pub observation_age_ms_max: u64,
}

impl Default for Gates {
    fn default() -> Self {
        Self {
            lag_ms_max: defaults::LAG_MS_MAX,
            lag_messages_max: defaults::LAG_MESSAGES_MAX,
            uncompared_records_max: defaults::UNCOMPARED_RECORDS_MAX,
            uncompared_ms_max: defaults::UNCOMPARED_MS_MAX,
            open_transaction_ms_max: defaults::OPEN_TRANSACTION_MS_MAX,
            members_ready: defaults::MEMBERS_READY,
            clock_skew_ms_max: defaults::CLOCK_SKEW_MS_MAX,
            way_back_ms_min: defaults::WAY_BACK_MS_MIN,
            observation_age_ms_max: defaults::OBSERVATION_AGE_MS_MAX,
        }
    }
}

/// Limits and intervals of mirroring.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LinkOptions {
    /// The maximum number of bytes per second that the link fetches from each source broker. The default
    /// limits only the backlog: the link reads as much more as producers write. A value in the plan limits
    /// the total.
    #[doc(alias = "bandwidth_max")]
    pub bandwidth_bytes_per_s_max: u64,
    /// The link backs off when a fetch takes longer than this, and four times as long as usual for that
    /// broker.
    #[doc(alias = "backoff_fetch")]
    pub backoff_fetch_ms: u64,
    /// The maximum size of one fetch from one broker. A value in the plan lowers `limits.fetch_bytes_max` of
    /// the service configuration for this link. Without this key, a fetch from a distant broker grows up to
    /// the service's limit.
    #[doc(alias = "fetch_max")]
    pub fetch_bytes_max: u64,
    /// How often a group's committed offsets are copied to the cluster that it does not consume from.
    #[doc(alias = "sync_interval")]
    pub sync_interval_ms: u64,
    /// Not a key: the file sets `bandwidth_max` to the value of its default. This is journaled, but is not
    /// part of the hash.
    #[doc(hidden)]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub pins_bandwidth_max: bool,
    /// Not a key: the file sets `fetch_max` to the value of its default. This is journaled, but is not part
    /// of the hash.
    #[doc(hidden)]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub pins_fetch_max: bool,
}

impl LinkOptions {
    /// Whether the plan has a limit of its own, which also applies to the records that producers are writing.
    pub fn limits_live_writes(&self) -> bool {
        self.pins_bandwidth_max || self.bandwidth_bytes_per_s_max != defaults::BANDWIDTH_BYTES_PER_S_MAX
    }

    /// The size of a fetch, where `of_service` is the service's own setting.
    pub fn fetch_bytes(&self, of_service: usize) -> usize {
        if !self.pins_fetch_max && self.fetch_bytes_max == defaults::FETCH_BYTES_MAX {
            of_service
        } else {
            of_service.min(self.fetch_bytes_max as usize)
        }
    }
}

impl Default for LinkOptions {
    fn default() -> Self {
        Self {
            bandwidth_bytes_per_s_max: defaults::BANDWIDTH_BYTES_PER_S_MAX,
            backoff_fetch_ms: defaults::BACKOFF_FETCH_MS,
            fetch_bytes_max: defaults::FETCH_BYTES_MAX,
            sync_interval_ms: defaults::SYNC_INTERVAL_MS,
            pins_bandwidth_max: false,
            pins_fetch_max: false,
        }
    }
}

/// How the diff reads and reports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DiffOptions {
    /// The maximum number of stored bytes per second that the diff reads from each cluster. The default
    /// limits only the backlog, and rises to twice `link.bandwidth_max` for each source broker unless the plan
    /// lowers that key. A value in the plan limits the total.
    #[doc(alias = "bandwidth_max")]
    pub bandwidth_bytes_per_s_max: u64,
    /// The number of offsets that one digest covers. A range whose digests differ is read again and compared
    /// record by record.
    pub range_offsets: u64,
    /// The maximum number of differences per partition that are reported in detail. All differences are
    /// counted.
    pub samples_max: u64,
    /// Not a key: the file sets `bandwidth_max` to the value of its default. This is journaled, but is not
    /// part of the hash.
    #[doc(hidden)]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub pins_bandwidth_max: bool,
}

impl DiffOptions {
    /// The limit for partitions on this many source brokers. A diff at the mirror's own rate would never catch up.
    pub fn bytes_per_s(&self, link: &LinkOptions, brokers: usize) -> u64 {
        if !self.follows_mirror(link) {
            return self.bandwidth_bytes_per_s_max;
        }
        link.bandwidth_bytes_per_s_max.saturating_mul(2 * brokers.max(1) as u64)
    }

    /// What the mirror and the diff may together read from one source broker.
    pub fn bytes_per_s_with_mirror(&self, link: &LinkOptions) -> u64 {
        let own = if self.follows_mirror(link) {
            link.bandwidth_bytes_per_s_max
        } else {
            self.bandwidth_bytes_per_s_max
        };
        link.bandwidth_bytes_per_s_max.saturating_add(own)
    }

    fn follows_mirror(&self, link: &LinkOptions) -> bool {
        !self.limits_live_writes() && link.bandwidth_bytes_per_s_max >= defaults::BANDWIDTH_BYTES_PER_S_MAX
    }

    /// Whether the plan has a limit of its own, which also applies to the records that producers are writing.
    pub fn limits_live_writes(&self) -> bool {
        self.pins_bandwidth_max || self.bandwidth_bytes_per_s_max != defaults::DIFF_BANDWIDTH_BYTES_PER_S_MAX
    }
}

impl Default for DiffOptions {
    fn default() -> Self {
        Self {
            bandwidth_bytes_per_s_max: defaults::DIFF_BANDWIDTH_BYTES_PER_S_MAX,
            range_offsets: defaults::DIFF_RANGE_OFFSETS,
            samples_max: defaults::DIFF_SAMPLES_MAX,
            pins_bandwidth_max: false,
        }
    }
}

/// What evidence may hold.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EvidenceOptions {
    /// What the evidence records about a difference. `never`: only offsets, field names, lengths and digests.
    /// `samples`: also the first 1,024 bytes of the sampled records' values. Keys appear only as pseudonyms.
    pub contents: RecordContents,
}

/// Whether what records contain may be written into evidence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RecordContents {
    /// Only offsets, field names, lengths and digests.
    #[default]
    Never,
    /// Keys and values of the sampled differences.
    Samples,
}

impl Plan {
    /// Whether the application of `group` writes one of the plan's own topics.
    pub fn is_written_by(&self, group: &GroupPlan) -> bool {
        group.streams.is_some() || group.writes.iter().any(|topic| self.mirrors(topic))
    }

    /// Whether `group` has state or transactions in the plan's own topics, and so moves with their producers.
    pub fn moves_with_producers(&self, group: &GroupPlan) -> bool {
        self.is_written_by(group) && !group.is_ordinary()
    }

    /// The other groups that move together with this one, because the producers of a family move as a whole.
    /// Empty for an ordinary application.
    pub fn groups_moving_with(&self, group: &str) -> Vec<String> {
        if !self.group(group).is_some_and(|it| self.moves_with_producers(it)) {
            return Vec::new();
        }
        let others = self.groups.iter().filter(|it| it.name != group && self.moves_with_producers(it));
        others.map(|it| it.name.clone()).collect()
    }

    /// A plan with every default, for tests and for `plan init`.
    pub fn new(family: impl Into<String>, source: impl Into<String>, target: impl Into<String>) -> Self {
        Self {
            family: family.into(),
            source: source.into(),
            target: target.into(),
            topics: Vec::new(),
            uses: Vec::new(),
            ignored_topics: Vec::new(),
            groups: Vec::new(),
            gates: Gates::default(),
            link: LinkOptions::default(),
            diff: DiffOptions::default(),
            evidence: EvidenceOptions::default(),
            security: Security::default(),
            offsets: Offsets::default(),
            translate_offsets_of: Vec::new(),
            start: Start::default(),
            omit_history_of: Vec::new(),
            waves: Waves::default(),
            schemas: Schemas::default(),
            connectors: Vec::new(),
            regions: Vec::new(),
            freshness: FreshnessOptions::default(),
            readiness: ReadinessOptions::default(),
        }
    }

    /// Whether the plan lets a Kafka target assign its own offsets in any topic.
    pub fn translates_offsets(&self) -> bool {
        self.offsets == Offsets::Translated || !self.translate_offsets_of.is_empty()
    }

    /// Whether the plan's author has chosen the scorecard. A plan of `discover` only measures freshness, without a budget.
    pub fn has_scorecard(&self) -> bool {
        let has_budget = self.groups.iter().any(|group| group.freshness_budget().is_some());
        self.readiness != ReadinessOptions::default() || (has_budget && self.measures_freshness())
    }

    /// Whether the service samples the family's freshness.
    pub fn measures_freshness(&self) -> bool {
        let asks = |group: &GroupPlan| {
            group.feature_store.is_some()
                || group.ranker.is_some()
                || group.is_budget_undecided
                || (group.freshness_budget_ms > 0 && !is_default_budget(&group.freshness_budget_ms))
        };
        self.freshness.enabled
            || self.groups.iter().any(asks)
            || self
                .readiness
                .require
                .iter()
                .any(|domain| matches!(domain, Domain::Freshness | Domain::Recovery))
    }

    /// The smallest freshness budget of any group: the cluster alone must not use it up in a burst.
    pub fn burst_budget_ms(&self) -> u64 {
        self.groups.iter().filter_map(GroupPlan::freshness_budget).min().unwrap_or(default_budget())
    }

    /// The failures that need a recovery drill.
    pub fn failures(&self) -> Vec<FailureKind> {
        if !self.readiness.failures.is_empty() {
            return self.readiness.failures.clone();
        }
        let applies = |kind: &FailureKind| match kind {
            FailureKind::Broker => true,
            FailureKind::Consumer => !self.groups.is_empty(),
            FailureKind::Connector => !self.connectors.is_empty(),
            FailureKind::Processor => {
                self.groups.iter().any(|group| !group.writes.is_empty() || group.is_streams())
            }
        };
        FailureKind::NAMED.into_iter().map(|(_, kind)| kind).filter(applies).collect()
    }

    /// Whether the selector stands for the internal topics of an application under `streams`.
    pub fn is_implied(&self, selector: &TopicSelector) -> bool {
        let mut applications = self.groups.iter().filter_map(|group| group.streams.as_deref());
        matches!(selector, TopicSelector::Pattern(pattern) if applications.any(|id| internal_topics_pattern(id) == pattern.as_str()))
    }

    /// Whether this plan's link mirrors the topic.
    pub fn mirrors(&self, topic: &str) -> bool {
        self.topics.iter().any(|selector| selector.matches(topic))
    }

    /// Whether this plan mirrors the topic, uses another plan's mirror of it, or ignores it on purpose.
    pub fn accounts_for(&self, topic: &str) -> bool {
        self.mirrors(topic) || self.uses.iter().chain(&self.ignored_topics).any(|listed| listed == topic)
    }

    /// Whether this plan's groups may consume topics that the link of `owner` mirrors.
    pub fn reads_from(&self, owner: &Plan) -> bool {
        let has_same_clusters = (&self.source, &self.target) == (&owner.source, &owner.target);
        self.family == owner.family
            || (has_same_clusters && self.uses.iter().any(|topic| owner.mirrors(topic)))
    }

    /// The consumer groups that Kafka Connect uses by default for the plan's connectors, if they are sinks.
    pub fn connector_groups(&self) -> impl Iterator<Item = String> {
        self.connectors.iter().map(|connector| format!("connect-{connector}"))
    }

    /// The group of this name, if the plan moves it.
    pub fn group(&self, name: &str) -> Option<&GroupPlan> {
        self.groups.iter().find(|group| group.name == name)
    }
}
