//! Every default of a plan, once, with its reason; and the listing that `plan show` prints.

use serde::{Deserialize, Serialize};

use super::plan::{FenceMode, Offsets, Plan, RecordContents, Schemas, Security, StopMode, Uncommitted};
use super::quantity::{format_bytes, format_duration};

pub(crate) const PAUSE_MAX_MS: u64 = 5_000;
/// Stopping Kafka Streams takes several rebalances, and the link changes direction during the pause.
pub(crate) const APPLICATION_PAUSE_MAX_MS: u64 = 15_000;
pub(crate) const FRESHNESS_MAX_MS: u64 = 10_000;
pub(crate) const OVERLAP_WAIT_MS: u64 = 0;
pub(crate) const FRESHNESS_BUDGET_MS: u64 = 10_000;
pub(crate) const FRESHNESS_INTERVAL_MS: u64 = 2_000;
pub(crate) const FRESHNESS_WINDOW_MS: u64 = 300_000;
pub(crate) const AFTER_COMPLETE_MS: u64 = 30 * 86_400_000;
pub(crate) const MEASUREMENT_AGE_MS_MAX: u64 = 7 * 86_400_000;
pub(crate) const REPLAY_MS_MAX: u64 = 4 * 3_600_000;
pub(crate) const RECOVERY_MS_MAX: u64 = 120_000;
pub(crate) const SOAK_MS: u64 = 0;
pub(crate) const PARALLEL: u64 = 1;
pub(crate) const LAG_MS_MAX: u64 = 2_000;
pub(crate) const LAG_MESSAGES_MAX: u64 = 10_000;
pub(crate) const UNCOMPARED_RECORDS_MAX: u64 = 100_000;
pub(crate) const UNCOMPARED_MS_MAX: u64 = 60_000;
pub(crate) const OPEN_TRANSACTION_MS_MAX: u64 = 900_000;
pub(crate) const MEMBERS_READY: bool = true;
pub(crate) const CLOCK_SKEW_MS_MAX: u64 = 500;
pub(crate) const WAY_BACK_MS_MIN: u64 = 86_400_000;
pub(crate) const OBSERVATION_AGE_MS_MAX: u64 = 30_000;
pub(crate) const BANDWIDTH_BYTES_PER_S_MAX: u64 = 50_000_000;
pub(crate) const BACKOFF_FETCH_MS: u64 = 500;
pub(crate) const FETCH_BYTES_MAX: u64 = 8_000_000;
pub(crate) const SYNC_INTERVAL_MS: u64 = 5_000;
pub(crate) const DIFF_BANDWIDTH_BYTES_PER_S_MAX: u64 = 25_000_000;
pub(crate) const DIFF_RANGE_OFFSETS: u64 = 4_096;
pub(crate) const DIFF_SAMPLES_MAX: u64 = 20;

/// One setting as `plan show` prints it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Setting {
    /// Where it stands in the file, as `gates.lag_max` or `groups[ranker].fence`.
    pub path: String,
    /// Its value, as the file would write it.
    pub value: String,
    /// Where the value comes from.
    pub from: SettingSource,
    /// Why the default is what it is.
    pub reason: String,
}

/// Whether a value is the plan's own or the default. Compared by value: a plan that writes the default says
/// the same thing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SettingSource {
    /// The plan says so, and the default is another.
    Plan,
    Default,
}

impl Plan {
    /// Every optional setting with its value and the reason for its default, in the file's order.
    pub fn explain(&self) -> Vec<Setting> {
        let mut list = Listing(Vec::new());
        for group in &self.groups {
            let at = |field: &str| format!("groups[{}].{field}", group.name);
            let redeploy = if group.is_rolling() { "rolling" } else { "held" };
            list.add(at("redeploy"), redeploy, "held", "works with every target and group");
            let stop = match group.held() {
                Some(StopMode::AtOnce) => "at_once",
                Some(_) => "in_order",
                None => "fence",
            };
            list.add(
                at("stop"),
                stop,
                "in_order",
                "consumers stay connected, see no error, and get no duplicates",
            );
            let fence = if group.fence == FenceMode::Wait { "wait" } else { "evict" };
            list.add(
                at("fence"),
                fence,
                "wait",
                "applies if members cannot be held; eviction must be requested",
            );
            let default = if group.pins_pause_max {
                String::new()
            } else {
                format_duration(group.default_pause_max_ms())
            };
            list.add(
                at("pause_max"),
                format_duration(group.pause_max_ms),
                &default,
                "one rebalance; 15s for Kafka Streams, transactions or KIP-848",
            );
            list.duration(
                at("freshness_max"),
                group.freshness_max_ms,
                FRESHNESS_MAX_MS,
                "twice the sync interval; a group that keeps up stays well below it",
            );
            list.names(at("after"), &group.after, "groups move in the order of the file");
            let uncommitted = match group.uncommitted {
                Uncommitted::Ask => "ask",
                Uncommitted::Earliest => "earliest",
                Uncommitted::Latest => "latest",
                Uncommitted::NoPosition => "none",
            };
            list.add(
                at("uncommitted"),
                uncommitted,
                "ask",
                "only the group's owner knows which records it needs",
            );
            list.add(
                at("streams"),
                group.streams.clone().unwrap_or_default(),
                "",
                "only the listed topics are mirrored",
            );
            list.add(at("writes"), group.writes.join(", "), "", "a group is assumed to only consume");
            list.add(at("no_outputs"), group.no_outputs.to_string(), "false", "most topologies have a sink");
            list.add(
                at("no_other_outputs"),
                group.no_other_outputs.to_string(),
                "false",
                "preflight searches for outputs",
            );
            list.names(
                at("transactional_ids"),
                &group.transactional_ids,
                "only producers listed in the plan are fenced",
            );
            list.add(
                at("keep_idle_producers"),
                group.keep_idle_producers.to_string(),
                "false",
                "brokers do not show how a client commits",
            );
            list.duration(
                at("overlap_wait"),
                group.overlap_wait_ms,
                OVERLAP_WAIT_MS,
                "an evicted consumer stops at its next heartbeat; waiting lengthens the pause",
            );
            let budget = format_duration(group.freshness_budget_ms);
            list.add(
                at("freshness_budget"),
                if group.is_budget_undecided { "undecided" } else { budget.as_str() },
                &format_duration(FRESHNESS_BUDGET_MS),
                "twice Kafka's auto.commit.interval.ms",
            );
            for (key, probe) in [("feature_store", &group.feature_store), ("ranker", &group.ranker)] {
                list.add(
                    at(key),
                    probe.as_deref().unwrap_or("none"),
                    "none",
                    "only named probes are queried",
                );
            }
        }
        let waves = &self.waves;
        list.add(
            "waves.canary",
            waves.canary.as_deref().unwrap_or("none"),
            "none",
            "only the owner knows which group is representative and low-risk",
        );
        list.duration(
            "waves.soak",
            waves.soak_ms,
            SOAK_MS,
            "the gates are always evaluated once between two waves",
        );
        list.number(
            "waves.parallel",
            waves.parallel,
            PARALLEL,
            "a failure affects only one group; empty groups do not count",
        );
        self.explain_gates(&mut list);
        self.explain_options(&mut list);
        self.explain_readiness(&mut list);
        list.0
    }

    fn explain_readiness(&self, list: &mut Listing) {
        fn words<T: ToString>(values: &[T]) -> Vec<String> {
            values.iter().map(T::to_string).collect()
        }
        let (freshness, readiness) = (&self.freshness, &self.readiness);
        list.names("regions", &self.regions, "any region is allowed");
        list.add(
            "freshness.enabled",
            freshness.enabled.to_string(),
            "false",
            "sampling sends extra requests",
        );
        list.add("freshness.event_time", &freshness.event_time, "timestamp", "every record has one");
        list.duration(
            "freshness.interval",
            freshness.interval_ms,
            FRESHNESS_INTERVAL_MS,
            "shorter if a probe needs it",
        );
        list.duration(
            "freshness.window",
            freshness.window_ms,
            FRESHNESS_WINDOW_MS,
            "a usual range for alerts",
        );
        list.duration(
            "freshness.after_complete",
            freshness.after_complete_ms,
            AFTER_COMPLETE_MS,
            "covers a monthly peak",
        );
        list.names("readiness.require", &words(&readiness.require), "the scorecard blocks only on request");
        list.duration(
            "readiness.age_max",
            readiness.age_ms_max,
            MEASUREMENT_AGE_MS_MAX,
            "drills are repeated weekly",
        );
        list.duration("readiness.replay_max", readiness.replay_ms_max, REPLAY_MS_MAX, "half a working day");
        list.duration(
            "readiness.recovery_max",
            readiness.recovery_ms_max,
            RECOVERY_MS_MAX,
            "a session timeout, a restart, and time to catch up",
        );
        list.names("readiness.failures", &words(&readiness.failures), "every kind of component in the plan");
        list.duration("readiness.retention_max", readiness.retention_ms_max, 0, "only you know your policy");
        list.number("readiness.monthly_cost_max", readiness.monthly_cost_max, 0, "only you know your budget");
    }

    fn explain_gates(&self, list: &mut Listing) {
        let gates = &self.gates;
        list.duration(
            "gates.lag_max",
            gates.lag_ms_max,
            LAG_MS_MAX,
            "the drain step of a move waits about this long",
        );
        list.number(
            "gates.lag_messages_max",
            gates.lag_messages_max,
            LAG_MESSAGES_MAX,
            "about two seconds of a busy partition; applies in addition to the time limit",
        );
        list.number(
            "gates.uncompared_records_max",
            gates.uncompared_records_max,
            UNCOMPARED_RECORDS_MAX,
            "the diff can compare this many records within the pause",
        );
        list.duration(
            "gates.uncompared_max",
            gates.uncompared_ms_max,
            UNCOMPARED_MS_MAX,
            "a verdict older than a minute is outdated",
        );
        list.duration(
            "gates.open_transaction_max",
            gates.open_transaction_ms_max,
            OPEN_TRANSACTION_MS_MAX,
            "Kafka's transaction.max.timeout.ms; an older transaction is hanging",
        );
        list.add(
            "gates.members_ready",
            gates.members_ready.to_string(),
            &MEMBERS_READY.to_string(),
            "without members held on the target, a cutover causes an outage",
        );
        list.duration(
            "gates.clock_skew_max",
            gates.clock_skew_ms_max,
            CLOCK_SKEW_MS_MAX,
            "lag and pause are measured with the clocks of different hosts",
        );
        list.duration(
            "gates.way_back_min",
            gates.way_back_ms_min,
            WAY_BACK_MS_MIN,
            "one day to detect a problem and roll back",
        );
        list.duration(
            "gates.observation_age_max",
            gates.observation_age_ms_max,
            OBSERVATION_AGE_MS_MAX,
            "six sync intervals; an older observation means that measuring has stopped",
        );
    }

    fn explain_options(&self, list: &mut Listing) {
        let (link, diff) = (&self.link, &self.diff);
        list.bytes(
            "link.bandwidth_max",
            link.bandwidth_bytes_per_s_max,
            BANDWIDTH_BYTES_PER_S_MAX,
            link.pins_bandwidth_max,
            "per source broker and second; under half of a 1 Gbit/s port, to protect clients",
        );
        list.duration(
            "link.backoff_fetch",
            link.backoff_fetch_ms,
            BACKOFF_FETCH_MS,
            "a broker with slower fetches is busy with its own clients",
        );
        list.bytes(
            "link.fetch_max",
            link.fetch_bytes_max,
            FETCH_BYTES_MAX,
            link.pins_fetch_max,
            "limits memory per source broker",
        );
        list.duration(
            "link.sync_interval",
            link.sync_interval_ms,
            SYNC_INTERVAL_MS,
            "the default of Kafka's auto.commit.interval.ms",
        );
        list.bytes(
            "diff.bandwidth_max",
            diff.bandwidth_bytes_per_s_max,
            DIFF_BANDWIDTH_BYTES_PER_S_MAX,
            diff.pins_bandwidth_max,
            "per cluster and second; rises to the link's limit",
        );
        list.number(
            "diff.range_offsets",
            diff.range_offsets,
            DIFF_RANGE_OFFSETS,
            "an unequal range can be read again in one or two fetches",
        );
        list.number("diff.samples_max", diff.samples_max, DIFF_SAMPLES_MAX, "enough for a person to review");
        let contents = if self.evidence.contents == RecordContents::Never { "never" } else { "samples" };
        list.add("evidence.contents", contents, "never", "personal data is included only on request");
        list.names("uses", &self.uses, "every topic is mirrored by this plan's own link");
        let security = if self.security == Security::Copy { "copy" } else { "own" };
        list.add("security", security, "own", "the target's ACLs are changed only on request");
        let offsets = if self.offsets == Offsets::Identical { "identical" } else { "translated" };
        list.add("offsets", offsets, "identical", "offsets stored outside Kafka stay valid");
        list.names("translate_offsets_of", &self.translate_offsets_of, "every topic keeps its offsets");
        list.add("start", self.start.to_string(), "earliest", "records are omitted only on request");
        list.names("omit_history_of", &self.omit_history_of, "unlimited retention is copied whole");
        let schemas = if self.schemas == Schemas::Copy { "copy" } else { "own" };
        list.add("schemas", schemas, "own", "a registry is changed only on request");
        list.names("ignored_topics", &self.ignored_topics, "all evidence of use counts");
        list.names("connectors", &self.connectors, "only listed connectors are moved");
    }
}

struct Listing(Vec<Setting>);

impl Listing {
    fn add(&mut self, path: impl Into<String>, value: impl Into<String>, default: &str, reason: &str) {
        let value = value.into();
        let from = if value == default { SettingSource::Default } else { SettingSource::Plan };
        self.0.push(Setting { path: path.into(), value, from, reason: reason.into() });
    }

    fn names(&mut self, path: impl Into<String>, names: &[String], reason: &str) {
        self.add(path, format!("[{}]", names.join(", ")), "[]", reason);
    }

    fn duration(&mut self, path: impl Into<String>, ms: u64, default_ms: u64, reason: &str) {
        self.add(path, format_duration(ms), &format_duration(default_ms), reason);
    }

    fn bytes(&mut self, path: &str, bytes: u64, default: u64, is_pinned: bool, reason: &str) {
        let default = if is_pinned { String::new() } else { format_bytes(default) };
        self.add(path, format_bytes(bytes), &default, reason);
    }

    fn number(&mut self, path: &str, value: u64, default: u64, reason: &str) {
        self.add(path, value.to_string(), &default.to_string(), reason);
    }
}
