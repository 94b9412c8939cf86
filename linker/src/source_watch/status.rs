//! The status and the alarms of a watch. They read only the journal and the service's memory.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use towpath_api::{HeldGroup, LateWrites, SourceWatch, UnplannedGroup};
use towpath_plans::alarms::{Alarm, AlarmKind, StartTimes};
use towpath_plans::evidence::{Body, TopicLateWrites};
use towpath_plans::model::format_count;
use towpath_plans::source_watch::{
    COPYING_MS_MIN, SourceObserved, WatchFailure, is_given_up, is_quiet, quiet_until_ms, returned_alarm,
    source_verdict, unobserved_alarm,
};
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::GroupMember;

use super::{SourceWatches, Watch};

/// An older observation proves nothing, even if no poll has failed yet.
const OBSERVED_MS_MAX: i64 = 30_000;

/// What the last polls have found.
#[derive(Default)]
pub(super) struct Observed {
    /// When the last successful poll of the topics began.
    pub at_ms: Option<i64>,
    /// Why the last poll of the topics has failed.
    pub failure: Option<WatchFailure>,
    /// Whether the last successful poll has found a topic that was given up.
    pub has_given_up_topic: bool,
    /// The first offset of each partition that could not be counted yet.
    pub undecided: BTreeMap<TopicPartition, i64>,
    /// By topic.
    pub read_failures: BTreeMap<String, WatchFailure>,
    pub copy_failures: BTreeMap<String, WatchFailure>,
    /// By topic, the totals that the evidence has, and when they were recorded.
    pub recorded: BTreeMap<String, (TopicLateWrites, Duration)>,
    /// The entry that the last export has recorded.
    pub exported: Option<Body>,
    /// The groups that have been polled, each with the reason if its last poll has failed.
    pub groups: BTreeMap<String, Option<String>>,
    /// By group, the consumers that wait on the source.
    pub held: BTreeMap<String, Vec<GroupMember>>,
    /// By group, when a consumer's commit on the source was last found.
    pub committed_ms: BTreeMap<String, i64>,
    /// The groups outside every plan that consume the topics on the source. `None` before the first survey.
    pub unplanned: Option<Vec<UnplannedGroup>>,
    /// Why the last survey may have missed such groups.
    pub survey_gap: Option<WatchFailure>,
    /// By group, why the service can neither keep the group stopped nor describe it.
    pub denied: BTreeMap<String, WatchFailure>,
    /// When each current alarm began.
    pub alarm_starts: StartTimes,
}

impl Observed {
    pub fn forget_group(&mut self, group: &str) {
        self.groups.remove(group);
        self.held.remove(group);
        self.denied.remove(group);
        self.committed_ms.remove(group);
    }

    /// A commit is an event, so it is reported for a fixed time.
    fn committing_groups(&self, now_ms: i64) -> impl Iterator<Item = &String> {
        self.committed_ms
            .iter()
            .filter(move |(_, at_ms)| now_ms < **at_ms + COPYING_MS_MIN)
            .map(|(group, _)| group)
    }
}

impl SourceWatches {
    /// `None` unless the family is completed and its source is watched.
    pub fn status(self: &Arc<Self>, family: &str) -> Option<SourceWatch> {
        self.watch_of(family)?.status()
    }

    pub fn alarms(self: &Arc<Self>, family: &str) -> Vec<Alarm> {
        self.watch_of(family).map(|watch| watch.alarms()).unwrap_or_default()
    }

    /// The alarms of the groups that were completed in families that still run.
    pub fn alarms_of_running_families(&self) -> Vec<Alarm> {
        let watches = Vec::from_iter(self.watches.lock().values().cloned());
        let running =
            watches.iter().filter(|watch| watch.with_record(|record| !record.is_over()) == Some(true));
        running.flat_map(|watch| watch.alarms()).collect()
    }
}

impl Watch {
    fn status(&self) -> Option<SourceWatch> {
        let (topics, now_ms) = (self.topics()?, self.env.now_ms());
        let has_uncopied = topics.values().any(|topic| topic.uncopied() > 0);
        if !has_uncopied && self.clusters.is_unconfigured(&self.linked.source_cluster_id) {
            return None;
        }
        let stopped_groups = self.stopped_groups();
        let observed = self.observed.lock();
        let is_recent = observed.at_ms.is_some_and(|at_ms| now_ms - at_ms < OBSERVED_MS_MAX);
        let has_all_groups = stopped_groups.iter().all(|record| observed.groups.contains_key(&record.group));
        let failure = observed.failure.as_ref().map(|failure| failure.cause.as_str()).or(observed
            .groups
            .values()
            .flatten()
            .next()
            .map(String::as_str));
        let mut undecided_topics = Vec::from_iter(observed.undecided.keys().map(|id| id.topic.clone()));
        undecided_topics.dedup();
        let mut active_groups =
            Vec::from_iter(observed.held.keys().chain(observed.committing_groups(now_ms)).cloned());
        active_groups.extend(observed.unplanned.iter().flatten().map(|unplanned| unplanned.group.clone()));
        active_groups.sort();
        active_groups.dedup();
        let remaining_ms = quiet_until_ms(&topics) - now_ms;
        let seen = SourceObserved {
            unobserved: failure
                .or((!is_recent || !has_all_groups || (observed.unplanned.is_none() && remaining_ms <= 0))
                    .then_some("it has not responded yet")),
            undecided_topics: &undecided_topics,
            active_groups: &active_groups,
            hidden_groups: observed.denied.values().next().or(observed.survey_gap.as_ref()),
        };
        let verdict = source_verdict(&self.linked.plan, &topics, &seen, now_ms);
        let late_writes = topics.iter().filter_map(|(name, topic)| {
            let last_write_ms = topic.last_write_ms?;
            Some(LateWrites {
                topic: name.clone(),
                copied: topic.copied,
                uncopied: topic.uncopied(),
                last_write_ms,
            })
        });
        let held_groups = observed.held.iter().map(|(group, members)| HeldGroup {
            group: group.clone(),
            members: members
                .iter()
                .map(|member| format!("{} at {}", member.client_id, member.client_host))
                .collect(),
        });
        Some(SourceWatch {
            can_switch_off: verdict.can_switch_off,
            summary: verdict.summary,
            quiet_until_ms: quiet_until_ms(&topics),
            observed_ms: observed.at_ms.filter(|_| !is_given_up(&topics)),
            late_writes: late_writes.collect(),
            held_groups: held_groups.collect(),
        })
    }

    /// The evidence records these texts, so they name no hosts.
    fn alarms(&self) -> Vec<Alarm> {
        let (plan, topics, now_ms) =
            (&self.linked.plan, self.topics().unwrap_or_default(), self.env.now_ms());
        let (source, target) = (&plan.source, &plan.target);
        let mut observed = self.observed.lock();
        let mut alarms = Vec::new();
        for (name, topic) in &topics {
            let failure = observed
                .failure
                .as_ref()
                .or(observed.read_failures.get(name))
                .or(observed.copy_failures.get(name).filter(|_| topic.uncopied() > 0));
            alarms.extend(topic.alarm(name, plan, failure, now_ms));
        }
        if !is_quiet(&topics) && !self.clusters.is_unconfigured(&self.linked.source_cluster_id) {
            alarms.extend(observed.failure.as_ref().map(|failure| unobserved_alarm(plan, failure)));
        }
        if observed.has_given_up_topic && observed.failure.is_none() && is_given_up(&topics) {
            alarms.push(returned_alarm(plan));
        }
        let redeploy =
            format!("stop that application, or redeploy it with the bootstrap.servers of {target}");
        for (group, members) in &observed.held {
            let mut clients = Vec::from_iter(members.iter().map(|member| member.client_id.as_str()));
            clients.dedup();
            let cause = format!(
                "the completed group {group} has {} on {source}, without partitions: {}",
                format_count(members.len(), "consumer"),
                clients.join(", ")
            );
            alarms.push(Alarm::new(AlarmKind::LateConsumer, cause, redeploy.as_str()).of_group(group));
        }
        for group in observed.committing_groups(now_ms) {
            let cause = format!(
                "a consumer of the completed group {group} has committed on {source}, and may have processed records again"
            );
            alarms.push(
                Alarm::new(AlarmKind::LateConsumer, cause, redeploy.as_str())
                    .of_group(group)
                    .named("commits"),
            );
        }
        for unplanned in observed.unplanned.iter().flatten() {
            let cause = format!(
                "group {}, which is in no plan, consumes {} on {source}, where the target's records no longer arrive",
                unplanned.group,
                unplanned.topics.join(", ")
            );
            let fix = format!(
                "{redeploy}; it has no committed offsets there, so choose its start with kafka-consumer-groups.sh"
            );
            alarms.push(Alarm::new(AlarmKind::LateConsumer, cause, fix).of_group(&unplanned.group));
        }
        observed.alarm_starts.stamp(&mut alarms, now_ms);
        alarms
    }
}
