//! The gate `streams`: a Kafka Streams application moves only with its internal topics and its output topics.

use super::application::StreamsObserved;
use super::evaluate::{Evaluator, Finding};
use super::observe::{Observations, Observed};
use super::{Gate, GateName, Verdict};
use crate::model::{FenceMode, GroupPlan, StopMode, format_count};

const SUFFIXES: [&str; 4] =
    ["-changelog", "-repartition", "-subscription-registration-topic", "-subscription-response-topic"];
const UNNAMED_JOIN: &str = "KTABLE-FK-JOIN-SUBSCRIPTION-";

/// Whether Kafka Streams would give this name to a changelog topic of the application.
pub fn is_changelog_topic(application_id: &str, topic: &str) -> bool {
    own_part(application_id, topic).is_some_and(|name| name.ends_with("-changelog"))
}

/// Whether Kafka Streams would give this name to an internal topic of the application. Kafka's reset tool
/// infers the same topics.
pub fn is_internal_topic(application_id: &str, topic: &str) -> bool {
    own_part(application_id, topic).is_some_and(|name| {
        let is_of_unnamed_join = name.contains(UNNAMED_JOIN) && name.ends_with("-topic");
        is_of_unnamed_join || SUFFIXES.iter().any(|suffix| name.ends_with(suffix))
    })
}

/// Whether this is an internal topic whose records Kafka Streams deletes once it has processed them.
pub fn is_repartition_topic(application_id: &str, topic: &str) -> bool {
    is_internal_topic(application_id, topic) && !is_changelog_topic(application_id, topic)
}

/// The regular expression for [`is_internal_topic`].
pub fn internal_topics_pattern(application_id: &str) -> String {
    format!("{}-.*({}|{UNNAMED_JOIN}.*-topic)", application_id.replace('.', "\\."), SUFFIXES.join("|"))
}

/// Whether this is the ID of a stream thread with `exactly_once_v2`: `APPLICATION_ID-PROCESS_UUID-THREAD`.
pub fn is_thread_transactional_id(application_id: &str, id: &str) -> bool {
    let parts = own_part(application_id, id).and_then(|rest| rest.rsplit_once('-'));
    parts.is_some_and(|(process, thread)| {
        process.split('-').map(str::len).eq([8, 4, 4, 4, 12]) && thread.parse::<u32>().is_ok()
    })
}

fn own_part<'t>(application_id: &str, topic: &'t str) -> Option<&'t str> {
    topic.strip_prefix(application_id)?.strip_prefix('-')
}

impl Evaluator<'_> {
    /// `None` unless the group is a Kafka Streams application.
    pub(super) fn streams(&self, seen: &Observations) -> Option<Gate> {
        let application = seen.application.as_ref()?;
        let streams = Observed { value: application.value.streams.as_ref()?, at_ms: application.at_ms };
        let limit = "its internal topics, and the output topics under `writes:`, are mirrored".to_owned();
        Some(
            self.gate(GateName::Streams, limit, Some(&streams), |streams| {
                self.streams_finding(streams, seen)
            }),
        )
    }

    fn streams_finding(&self, streams: &StreamsObserved, seen: &Observations) -> Finding {
        let (plan, group) = (self.context.plan, self.context.group);
        let (name, internal) = (&group.name, &streams.internal_topics);
        let observed = format!(
            "a Kafka Streams application (recognised by {}) with {}",
            streams.recognised_by,
            format_count(internal.len(), "internal topic")
        );
        let outputs: Vec<&String> =
            group.writes.iter().filter(|topic| !is_internal_topic(name, topic)).collect();
        let required = internal.iter().chain(outputs.iter().copied());
        let (mut reasons, mut fixes) = (Vec::new(), Vec::new());
        if let Some(topics) = joined(required.filter(|topic| !seen.mirrored.contains_key(*topic))) {
            reasons.push(format!("no link mirrors {topics}"));
            fixes.push(format!("add {topics} to `topics:` (to `uses:` if another plan mirrors the topic)"));
        }
        if let Some(topics) = joined(internal.iter().filter(|topic| !group.is_writer_of(topic))) {
            reasons.push(format!("the plan does not declare that it writes {topics}"));
            fixes.push(format!("add {topics} to groups[{name}].writes"));
        }
        let is_foreign = |topic: &&String| {
            let is_planned = |other: &GroupPlan| other.name != *name && other.is_writer_of(topic);
            group.is_writer_of(topic)
                && !group.writes.contains(topic)
                && !internal.contains(topic)
                && !plan.groups.iter().any(is_planned)
        };
        if let Some(topics) = joined(seen.mirrored.keys().filter(is_foreign)) {
            reasons.push(format!("`streams:` also selects {topics}, which it does not own"));
            fixes.push(format!("replace `streams: {name}` with `name: {name}`, and list its internal topics under `topics:` and `writes:`"));
        }
        if outputs.is_empty() && !group.no_outputs {
            reasons.push("the plan lists none of its output topics".to_owned());
            fixes.push(format!(
                "add every sink topic of the topology to `topics:` and groups[{name}].writes, or set \
                 groups[{name}].no_outputs to true"
            ));
        }
        // An evicted instance has written changelog records for input that it can no longer commit. That also
        // holds in the rollback of an application that is stopped now.
        if (group.fence == FenceMode::Evict || group.stop == StopMode::AtOnce)
            && internal.iter().any(|topic| is_changelog_topic(name, topic))
        {
            reasons.push(
                "evicted instances cannot commit, so records would be applied to its state twice".to_owned(),
            );
            fixes.push(format!(
                "remove `fence` and `stop` from groups[{name}], or set groups[{name}].fence to wait"
            ));
        }
        if !reasons.is_empty() {
            let reason = format!("{name} is a Kafka Streams application: {}", reasons.join("; "));
            return Finding::fail(
                observed,
                reason,
                format!("{}; then link the plan again", fixes.join("; ")),
            );
        }
        if streams.may_have_hidden_topics {
            let reason = format!(
                "{name} is a Kafka Streams application, and the service may not describe all topics that begin with {name}-, \
                 so a changelog topic may be missing from the plan"
            );
            let fix = format!(
                "select the changelog topics with {{ pattern: '{}-.*-changelog' }} under `topics:`, grant what \
                 `towpath plan permissions` prints, then link the plan again",
                name.replace('.', "\\.")
            );
            return Finding::of(Verdict::Inconclusive, observed, reason, fix);
        }
        let reason = format!(
            "the limit is met; the instances at {} need their own state.dir, because checkpoints hold the offsets of one cluster; \
             the gate `topics` finds a global store (GlobalKTable) once an instance has started there",
            plan.target
        );
        let observed = format!(
            "{observed}; not checked: standby lag, global tables, and unlisted sinks that were idle for a day, \
             or that a super user or an untraced thread writes. Confirm `writes` with the owner"
        );
        Finding::of(Verdict::Pass, observed, reason, "")
    }
}

fn joined<'t>(topics: impl Iterator<Item = &'t String>) -> Option<String> {
    let topics: Vec<&str> = topics.map(String::as_str).collect();
    (!topics.is_empty()).then(|| topics.join(", "))
}
