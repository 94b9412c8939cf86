//! The alarms of halted partitions, with the fix that works in the family's current phase.
//!
//! `cancel` is rejected until every client is on the source. A halt blocks both moves of the producers, so only
//! `complete` ends a link whose producers have moved. A deleted or re-created topic does not end its link.

use std::collections::BTreeMap;

use towpath_api::Halt;
use towpath_linker_base::state::Recorded;
use towpath_linker_base::text::named;
use towpath_linker_mirror::partition::halts::HaltedPartition;
use towpath_linker_mirror::partition::replicator::{HaltKind, Replicator};
use towpath_plans::Side;
use towpath_plans::alarms::{Alarm, AlarmKind, Fix, FixAction};
use towpath_plans::changes::{Change, alarm_kind};
use towpath_plans::gates::Risk;
use towpath_plans::topics::identity::{TopicChange, TopicState};
use towpath_plans::transition::Route;

use super::Link;
use super::alarms::with_other_partitions;
use super::retention::purges::relink_steps;

/// Which clients of the family's topics have moved.
enum Phase {
    AllOnSource,
    /// The producers are on the source, but these clients are not.
    ClientsMoved {
        clients: Vec<String>,
        has_own_group: bool,
    },
    ProducersMoved {
        groups_on_source: Vec<String>,
    },
}

impl Link {
    /// The partition's halt as people see it; `None` unless the partition is halted.
    pub(crate) fn halt_of(&self, replicator: &Replicator) -> Option<Halt> {
        let kind = replicator.halt_kind()?;
        let halt = replicator.halted()?;
        let topic = &replicator.id.topic;
        if !kind.is_permanent() && !self.topic_sync.linked.changes().contains(topic) {
            return Some(halt);
        }
        let fix = self.fix_of_permanent_halt(topic, kind);
        Some(Halt { fix: fix.text, command: fix.command, ..halt })
    }

    pub(crate) fn fix_of_permanent_halt(&self, topic: &str, kind: HaltKind) -> Fix {
        let mut change = self.topic_sync.linked.changes().of(topic);
        // The mirror, or the check for starvation, may notice a new topic before the next comparison does.
        if change.is_unchanged() && matches!(kind, HaltKind::TopicDeleted | HaltKind::TopicRecreated) {
            change =
                TopicChange { source: TopicState::Recreated { partitions: 0 }, target: TopicState::Same };
        }
        if change.is_unchanged() {
            // A source that has truncated its log lacks records too.
            let has_only_copy =
                kind != HaltKind::CopyDamaged || self.topic_sync.retention.has_only_copy(topic);
            fix_that_ends_link(self.family(), topic, kind, &self.phase(), relink_steps(has_only_copy))
        } else {
            self.topic_sync.fix_of_change(topic, change)
        }
    }

    /// One alarm for the partitions of a topic that have halted for the same kind of reason.
    pub(super) fn halted_partition_alarms(&self) -> Vec<Alarm> {
        let mut by_reason: BTreeMap<(String, HaltKind), Vec<HaltedPartition>> = BTreeMap::new();
        let changes = self.topic_sync.linked.changes();
        for halted in self.mirror.halted_partitions() {
            if !changes.contains(&halted.id.topic) {
                by_reason.entry((halted.id.topic.clone(), halted.kind)).or_default().push(halted);
            }
        }
        let mut alarms = Vec::new();
        // After a new start of the family, such a topic has no partitions in the mirror.
        for (topic, change) in changes.iter() {
            let mut cause = self.topic_sync.linked.reason(topic, *change);
            if let Some(failure) = self.topic_sync.restart_failure(topic) {
                cause.push_str(&format!(", and the link could not continue with it: {failure}"));
            }
            // A topic that exists again was deleted first.
            let side = if change.source == TopicState::Same { Side::Target } else { Side::Source };
            let kind = alarm_kind(Change::TopicDeleted, side, self.topic_sync.context.phase());
            let alarm = Alarm::new(kind, cause, self.topic_sync.fix_of_change(topic, *change));
            alarms.push(alarm.of_topic(topic).named(name_of(HaltKind::TopicDeleted)));
        }
        for ((topic, kind), halted) in by_reason {
            let Some((first, others)) = halted.split_first() else { continue };
            let ids = Vec::from_iter(halted.iter().map(|one| one.id.clone()));
            let fix = match kind {
                HaltKind::TopicDeleted
                | HaltKind::TopicRecreated
                | HaltKind::Truncated
                | HaltKind::CopyDamaged => self.fix_of_permanent_halt(&topic, kind),
                HaltKind::Expired => self.mirror.fix_of_expiry(&ids),
                HaltKind::Mismatch => self.mirror.fix_of_mismatch(&ids),
                HaltKind::Resumable | HaltKind::Other => {
                    Fix { text: first.halt.fix.clone(), command: first.halt.command.clone() }
                }
            };
            let since_ms = others.iter().map(|one| one.halt.since_ms).fold(first.halt.since_ms, i64::min);
            let cause = with_other_partitions(&first.halt.reason, others.len());
            let alarm = Alarm::new(AlarmKind::MirrorHalted, cause, fix);
            alarms.push(alarm.of_topic(topic).named(name_of(kind)).since(since_ms));
        }
        alarms
    }

    fn phase(&self) -> Phase {
        let origin = self.mirror.origin();
        self.journal.with(|recorded| {
            if origin == Side::Target {
                return Phase::ProducersMoved { groups_on_source: self.groups_on_source(recorded) };
            }
            let clients = recorded.away(self.family());
            if clients.is_empty() {
                return Phase::AllOnSource;
            }
            let record = recorded.families.get(self.family());
            let has_own_group = record
                .is_some_and(|record| record.groups.values().any(|group| group.route() != Route::Source));
            Phase::ClientsMoved { clients, has_own_group }
        })
    }

    /// The groups that block the completion. They include the groups of families that use this link's topics.
    fn groups_on_source(&self, recorded: &Recorded) -> Vec<String> {
        let mut names = Vec::new();
        for record in recorded.possible_readers(&self.plan) {
            let plan = &record.linked.plan;
            let is_reader =
                plan.family == self.family() || plan.uses.iter().any(|topic| self.plan.mirrors(topic));
            if !is_reader || record.is_over() {
                continue;
            }
            for group in &plan.groups {
                if record.groups.get(&group.name).is_none_or(|moved| moved.route() != Route::Target) {
                    names.push(group.name.clone());
                }
            }
        }
        names
    }
}

/// A deleted topic that is created again keeps its alarm.
fn name_of(kind: HaltKind) -> &'static str {
    match kind {
        HaltKind::TopicDeleted | HaltKind::TopicRecreated => "topic_deleted",
        HaltKind::Truncated => "truncated",
        HaltKind::CopyDamaged => "copy_damaged",
        HaltKind::Expired => "expired",
        HaltKind::Mismatch => "mismatch",
        HaltKind::Resumable => "resumable",
        HaltKind::Other => "other",
    }
}

fn fix_that_ends_link(family: &str, topic: &str, kind: HaltKind, phase: &Phase, relink: &str) -> Fix {
    let then_cancel = format!("then cancel the link, {relink}");
    match phase {
        Phase::AllOnSource => Fix::with(FixAction::Cancel.of(family), |command| {
            let steps = format!(
                "stop the consumers that are held on the target, run {command}, {relink}"
            );
            if kind == HaltKind::CopyDamaged {
                steps
            } else {
                format!(
                    "check the groups' committed offsets of {topic} on the source with kafka-consumer-groups.sh, and reset \
                     those that refer to the former records, because they would skip the new ones; copy the records that \
                     only the target still has, if you need them; then {steps}"
                )
            }
        }),
        Phase::ClientsMoved { has_own_group: true, .. } if kind == HaltKind::CopyDamaged => {
            Fix::with(FixAction::Rollback.of(family), |command| {
                format!(
                    "start the groups' consumers on the source, and roll back the family's groups with {command}; {then_cancel}"
                )
            })
        }
        Phase::ClientsMoved { clients, .. } if kind == HaltKind::CopyDamaged => {
            format!("roll back {}; {then_cancel}", listed(clients)).into()
        }
        // The source assigns the committed offsets to other records now. A running consumer that returned with
        // those offsets would skip these records, so the fix offers no command.
        Phase::ClientsMoved { clients, .. } => {
            format!(
                "stop the consumers of {topic} on both clusters, because their committed offsets would skip records on the \
                 source; only then roll back {}, reset those offsets on the source with kafka-consumer-groups.sh, and \
                 start the consumers there; {then_cancel}",
                listed(clients)
            )
            .into()
        }
        Phase::ProducersMoved { groups_on_source } if groups_on_source.is_empty() => {
            Fix::with(FixAction::Complete.of(family).accepting(Risk::Diff), |command| {
                format!("a rollback is no longer possible: end the migration with {command}")
            })
        }
        Phase::ProducersMoved { groups_on_source } => format!(
            "a rollback is no longer possible, and the halt blocks the cutover of a group that consumes {topic}: remove such \
             groups from their plans, and redeploy them on the target; cut over the others (on the source: {}); then complete \
             the migration",
            listed(groups_on_source)
        )
        .into(),
    }
}

fn listed(names: &[String]) -> String {
    named(&Vec::from_iter(names.iter().map(String::as_str)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rollback_is_offered_only_while_the_source_has_the_records_of_the_committed_offsets() {
        let moved = Phase::ClientsMoved { clients: vec!["ranker".into()], has_own_group: true };
        let command = |kind| fix_that_ends_link("views", "views", kind, &moved, "").command;
        assert_eq!(command(HaltKind::CopyDamaged), Some(FixAction::Rollback.of("views")));
        assert_eq!(command(HaltKind::Truncated), None);
    }

    #[test]
    fn the_fix_still_resets_the_offsets_after_the_groups_have_returned() {
        let fix = fix_that_ends_link("views", "views", HaltKind::Truncated, &Phase::AllOnSource, "");
        assert!(fix.text.contains("kafka-consumer-groups.sh, and reset"), "{fix}");
    }

    #[test]
    fn the_completion_is_offered_only_when_every_group_has_moved() {
        let command = |groups_on_source| {
            let phase = Phase::ProducersMoved { groups_on_source };
            fix_that_ends_link("views", "views", HaltKind::CopyDamaged, &phase, "").command
        };
        assert_eq!(command(Vec::new()).unwrap().to_string(), "towpath complete views --accept diff");
        assert_eq!(command(vec!["ranker".into()]), None);
    }
}
