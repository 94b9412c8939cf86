//! The plan as data. Durations are milliseconds and sizes are bytes in every field; the file writes `5s`, `100MB`.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::defaults;
use super::selector::TopicSelector;

/// One signal family: what moves together, in which order, under which conditions. Every default is filled in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    /// The family's name: letters, digits, `.`, `_`, `-`; names the link, the journal and the evidence.
    pub family: String,
    /// The source cluster's name in the service's file.
    pub source: String,
    /// The target cluster's name in the service's file.
    pub target: String,
    /// The topics this plan's link mirrors, by name or pattern.
    pub topics: Vec<TopicSelector>,
    /// Topics that this family's groups read and another plan's link mirrors.
    pub uses: Vec<String>,
    /// The consumer groups that move, in the file's order ([`Plan::move_order`] honours `after`).
    pub groups: Vec<GroupPlan>,
    /// Limits that a move must meet.
    pub gates: Gates,
    /// How the link treats the source cluster.
    pub link: LinkOptions,
    /// How both sides are compared.
    pub diff: DiffOptions,
    /// What may be written into evidence.
    pub evidence: EvidenceOptions,
    /// Whether the target gets the source's ACLs. Left out of the canonical form where the plan does not ask for it: plans
    /// that were written before this setting keep their hash.
    #[serde(default, skip_serializing_if = "Security::is_own")]
    pub security: Security,
    /// How the groups follow each other when the whole family moves. Left out of the canonical form where the plan does not
    /// ask for it, as `security` is.
    #[serde(default, skip_serializing_if = "Waves::is_default")]
    pub waves: Waves,
}

/// How the groups of a family follow each other. By default one after the other, in the plan's order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Waves {
    /// The group that moves first, alone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub canary: Option<String>,
    /// How long the gates must hold for what has moved before the next wave begins.
    pub soak_ms: u64,
    /// How many groups with members move at the same time.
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

/// One consumer group of a plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GroupPlan {
    /// The group's id.
    pub name: String,
    /// How its members are stopped; see [`GroupPlan::held`]. The default is left out of the canonical form: plans that were written
    /// before this setting keep their hash.
    #[serde(default, skip_serializing_if = "StopMode::is_in_order")]
    pub stop: StopMode,
    /// How members leave that cannot be held, or where the plan asks for the fence.
    pub fence: FenceMode,
    /// How long this group may go without deliveries during a move. A longer pause undoes the move where it still can.
    pub pause_max_ms: u64,
    /// How old a record may be when the group commits it, measured from the append at the source.
    pub freshness_max_ms: u64,
    /// Groups that must stand on the target before this one moves (of this plan or of another).
    pub after: Vec<String>,
    /// Which position a partition with records gets that the group never committed.
    pub uncommitted: Uncommitted,
    /// Topics that members of this group also produce to.
    pub writes: Vec<String>,
    /// Transactional ids whose pending commits the fence ends by raising their epoch (InitProducerId).
    pub transactional_ids: Vec<String>,
    /// Wait this long after an eviction, so that evicted processes notice before the target delivers: trades
    /// pause for fewer repeated records.
    pub overlap_wait_ms: u64,
}

impl GroupPlan {
    /// A group with every default.
    pub fn named(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            stop: StopMode::InOrder,
            fence: FenceMode::Wait,
            pause_max_ms: defaults::PAUSE_MAX_MS,
            freshness_max_ms: defaults::FRESHNESS_MAX_MS,
            after: Vec::new(),
            uncommitted: Uncommitted::Ask,
            writes: Vec::new(),
            transactional_ids: Vec::new(),
            overlap_wait_ms: defaults::OVERLAP_WAIT_MS,
        }
    }

    /// How long members may take to stop in order. The rest of `pause_max` is for the steps that follow.
    pub fn patience(&self) -> std::time::Duration {
        std::time::Duration::from_millis(self.pause_max_ms * 4 / 5)
    }

    /// How the members are stopped, if they are to stay and wait. `None`: the plan asks for the fence.
    pub fn held(&self) -> Option<StopMode> {
        let asks_for_fence = self.fence == FenceMode::Evict || self.stop == StopMode::Fence;
        (!asks_for_fence).then_some(self.stop)
    }
}

/// How the members of a group are stopped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StopMode {
    /// They finish what they have polled, commit, give up their partitions, and wait.
    #[default]
    InOrder,
    /// They lose their partitions now, and wait: what they have not committed comes again.
    AtOnce,
    /// They are put out, as [`GroupPlan::fence`] says.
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
    /// The plan does not say: preflight asks. The canonical form of such a plan has always had `earliest` here, and a
    /// plan keeps its hash.
    #[serde(rename = "earliest")]
    Ask,
    /// The log start offset: nothing can be missed.
    #[serde(rename = "log_start")]
    Earliest,
    /// The high watermark before the fence: nothing is read again.
    Latest,
    /// It stays without a position: each consumer's own `auto.offset.reset` decides.
    #[serde(rename = "none")]
    NoPosition,
}

/// The limits of the gates. An observation older than `observation_age_ms_max` makes its gate inconclusive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Gates {
    /// Mirror lag in milliseconds, per partition.
    pub lag_ms_max: u64,
    /// Mirror lag in messages, per partition.
    pub lag_messages_max: u64,
    /// Records of a partition that the diff has not compared yet.
    pub uncompared_records_max: u64,
    /// How long ago the diff last compared a partition through.
    pub uncompared_ms_max: u64,
    /// How long a transaction may have been open on a mirrored partition.
    pub open_transaction_ms_max: u64,
    /// Whether as many members must be held at the target as are live on the source before a cutover.
    pub members_ready: bool,
    /// Difference between the clocks of service, source and target.
    pub clock_skew_ms_max: u64,
    /// How far away the end of the way back must at least be.
    pub way_back_ms_min: u64,
    /// Oldest observation that still counts.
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

/// How the link behaves as a guest on the source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LinkOptions {
    /// Bytes per second that the link may fetch from one source broker.
    pub bandwidth_bytes_per_s_max: u64,
    /// Fetch latency of a source broker above which the link backs off, ms.
    pub backoff_fetch_ms: u64,
    /// Bytes of one fetch request.
    pub fetch_bytes_max: u64,
    /// How often committed offsets are synced, and for a moved group committed back to the source, ms.
    pub sync_interval_ms: u64,
}

impl Default for LinkOptions {
    fn default() -> Self {
        Self {
            bandwidth_bytes_per_s_max: defaults::BANDWIDTH_BYTES_PER_S_MAX,
            backoff_fetch_ms: defaults::BACKOFF_FETCH_MS,
            fetch_bytes_max: defaults::FETCH_BYTES_MAX,
            sync_interval_ms: defaults::SYNC_INTERVAL_MS,
        }
    }
}

/// How the diff reads and reports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DiffOptions {
    /// Bytes per second that the diff may read from each side.
    pub bandwidth_bytes_per_s_max: u64,
    /// Offsets per range digest.
    pub range_offsets: u64,
    /// Differences shown in full per partition; all are counted.
    pub samples_max: u64,
}

impl Default for DiffOptions {
    fn default() -> Self {
        Self {
            bandwidth_bytes_per_s_max: defaults::DIFF_BANDWIDTH_BYTES_PER_S_MAX,
            range_offsets: defaults::DIFF_RANGE_OFFSETS,
            samples_max: defaults::DIFF_SAMPLES_MAX,
        }
    }
}

/// What evidence may hold.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EvidenceOptions {
    /// Whether samples of differences may show what records contain.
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
    /// Whether the application of `group` writes one of the plan's own topics, and so moves with their producers.
    pub fn is_written_by(&self, group: &GroupPlan) -> bool {
        group.writes.iter().any(|topic| self.mirrors(topic))
    }

    /// A plan with every default, for tests and for `plan init`.
    pub fn new(family: impl Into<String>, source: impl Into<String>, target: impl Into<String>) -> Self {
        Self {
            family: family.into(),
            source: source.into(),
            target: target.into(),
            topics: Vec::new(),
            uses: Vec::new(),
            groups: Vec::new(),
            gates: Gates::default(),
            link: LinkOptions::default(),
            diff: DiffOptions::default(),
            evidence: EvidenceOptions::default(),
            security: Security::default(),
            waves: Waves::default(),
        }
    }

    /// Whether this plan's link mirrors the topic.
    pub fn mirrors(&self, topic: &str) -> bool {
        self.topics.iter().any(|selector| selector.matches(topic))
    }

    /// The group of this name, if the plan moves it.
    pub fn group(&self, name: &str) -> Option<&GroupPlan> {
        self.groups.iter().find(|group| group.name == name)
    }

    /// The groups in an order that honours `after` (groups of other plans are taken as done); otherwise the
    /// file's order. A plan that was read has no cycle.
    pub fn move_order(&self) -> Vec<&GroupPlan> {
        let mut done: BTreeSet<&str> = BTreeSet::new();
        let mut order = Vec::with_capacity(self.groups.len());
        while order.len() < self.groups.len() {
            let next = self.groups.iter().find(|group| {
                !done.contains(group.name.as_str())
                    && group.after.iter().all(|a| self.group(a).is_none() || done.contains(a.as_str()))
            });
            let Some(next) = next else { break };
            done.insert(&next.name);
            order.push(next);
        }
        order
    }
}
