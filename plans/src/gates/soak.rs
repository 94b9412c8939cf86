//! The gates of a soak: whether a moved group is healthy on the target.

use super::evaluate::{Evaluator, Finding, GateContext, first_names};
use super::observe::{Observations, Observed};
use super::{Gate, GateName, GateReport};
use crate::alarms::Alarm;
use crate::model::{format_count, format_duration};

/// The observations of a moved group during a soak.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MovedObserved {
    /// Whether the journal has it on the target.
    pub is_on_target: bool,
    pub alarms: Vec<Alarm>,
    /// Members that read on the target.
    pub members: u32,
    /// Whether the group should have members: it had members, has held members on the source, or is the
    /// canary, which proves nothing without members.
    pub expects_members: bool,
    /// The consumer lag, in offsets.
    pub unread: u64,
    /// The topics that the group still needs, and to which none of `members` subscribes.
    pub unconsumed_topics: Vec<String>,
    /// The partitions whose records have waited for a commit for longer than `freshness_max`.
    pub overdue_partitions: Vec<String>,
}

/// Evaluates the gates of a soak for one group. `seen` needs lag, diff, members and what is mirrored.
pub fn evaluate_soak(
    context: &GateContext<'_>,
    seen: &Observations,
    moved: Option<&Observed<MovedObserved>>,
) -> GateReport {
    let judge = Evaluator { context: *context, limits: &context.plan.gates };
    let mut gates = vec![judge.on_target(moved), judge.alarms(moved), judge.reading(moved)];
    // The other gates do not apply to a group that was rolled back.
    if moved.is_none_or(|moved| moved.value.is_on_target) {
        gates.extend([judge.mirror_lag(seen), judge.diff(seen)]);
    }
    gates.sort_by_key(|gate| gate.name);
    GateReport::new(gates)
}

impl Evaluator<'_> {
    fn on_target(&self, moved: Option<&Observed<MovedObserved>>) -> Gate {
        self.gate(GateName::OnTarget, "still on the target".into(), moved, |moved| {
            if moved.is_on_target {
                return Finding::pass("on the target");
            }
            let fix = format!(
                "run `towpath cutover {}` when the group is ready to move again",
                self.context.plan.family
            );
            Finding::fail("not on the target", "the group was rolled back", fix)
        })
    }

    fn alarms(&self, moved: Option<&Observed<MovedObserved>>) -> Gate {
        self.gate(GateName::Alarms, "none".into(), moved, |moved| {
            let stopping: Vec<&Alarm> = moved.alarms.iter().filter(|alarm| alarm.stops_migration()).collect();
            let Some(first) = stopping.first() else { return Finding::pass("none") };
            let fix = format!("resolve the alarms that `towpath status {}` lists", self.context.plan.family);
            // A request that failed once is an alarm until the next round.
            Finding::catching_up(format_count(stopping.len(), "alarm"), first.problem(), fix)
        })
    }

    fn reading(&self, moved: Option<&Observed<MovedObserved>>) -> Gate {
        let group = self.context.group;
        let limit_ms = group.freshness_max_ms;
        let limit =
            format!("has members, and committed offsets advance within {}", format_duration(limit_ms));
        self.gate(GateName::Reading, limit, moved, |moved| {
            let (members, unread) =
                (format_count(moved.members, "member"), format_count(moved.unread, "record"));
            let observed = format!("{members}, lag {unread}");
            if moved.members == 0 && moved.expects_members {
                let fix = format!("start the consumers of {} on {}", group.name, self.context.plan.target);
                return Finding::catching_up(observed, "the group has no consumers on the target", fix);
            }
            if !moved.unconsumed_topics.is_empty() {
                let topics = first_names(&moved.unconsumed_topics);
                let fix = format!("start the consumers of {topics} on {}", self.context.plan.target);
                return Finding::catching_up(observed, format!("no member subscribes to {topics}"), fix);
            }
            if moved.members > 0 && !moved.overdue_partitions.is_empty() {
                let reason = format!(
                    "no committed offset has advanced in {} for more than {}",
                    first_names(&moved.overdue_partitions),
                    format_duration(limit_ms)
                );
                let fix = format!(
                    "check the logs of its consumers, or raise groups[{}].freshness_max if the group commits less \
                     often",
                    group.name
                );
                return Finding::catching_up(observed, reason, fix);
            }
            Finding::pass(observed)
        })
    }
}
