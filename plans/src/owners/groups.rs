//! The answer for the owner of a consumer group.

use std::collections::BTreeSet;

use super::{Decision, Family, Phase};
use crate::Side;
use crate::gates::{shell_option, shell_word};
use crate::model::{GroupPlan, format_count, format_rounded};
use crate::transition::{GroupMove, GroupState, MoveKind};
use crate::waves::soaks_until_ms;

/// An instance that a cutover has removed from the group on the source is not listed there until it has joined again.
const REJOIN_MS: i64 = 10_000;

/// What the service has observed of a group.
#[derive(Clone, Debug)]
pub struct Group<'a> {
    pub plan: &'a GroupPlan,
    pub record: &'a GroupMove,
    /// `None` if the group has not been described since it came to its side.
    pub instances: Option<Instances>,
    /// Whether its consumers use `assign()`. No cluster holds such a consumer, and no armed move sees it.
    pub is_memberless: bool,
    /// Whether the only client is one that requests the group's offsets on the target.
    pub has_only_offset_requests: bool,
    /// Whether a committed offset has advanced on the target since the cutover.
    pub has_committed_on_target: bool,
    /// The cause of the alarm that the group has stopped, or runs where it is inactive.
    pub outage: Option<String>,
    /// The command that this alarm prints if all instances have returned to the source.
    pub rollback: Option<String>,
    /// Whether only early writes block its cutover, and the migration is about to cut the producers over.
    pub awaits_early_cutover: bool,
    /// Another alarm of this group that stops a migration.
    pub alarm: Option<String>,
    /// The topics of the source's members to which no redeployed member subscribes.
    pub topics_without_member: Option<String>,
    /// A move that a person has armed for this group, other than a migration.
    pub armed: Option<ArmedMove>,
    pub gates: Gates,
    pub is_rolled_back: bool,
    /// Whether its cutover is the producer cutover.
    pub moves_with_producers: bool,
    pub together_with: Vec<String>,
}

/// The members of a group by the cluster that they connect to, whether they have partitions or not.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Instances {
    pub on_source: u32,
    pub on_target: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ArmedMove {
    pub kind: MoveKind,
    /// Whether the plan's canary and soak apply.
    pub obeys_waves: bool,
}

/// The latest result of the gates of the move that waits for a group. The gates that only a redeploy satisfies do
/// not count.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Gates {
    /// No move waits for the group yet.
    NotEvaluated,
    Pass,
    Blocked(String),
}

/// The order that the plan imposes on the groups that have not moved.
pub(super) struct Turns<'a> {
    unmoved: BTreeSet<&'a str>,
    soak_remaining_ms: i64,
    /// Each move begins another soak. So if the plan has a soak, only this group is sure to move when it is redeployed.
    next_after_soak: Option<&'a str>,
}

impl<'a> Turns<'a> {
    pub(super) fn of(family: &Family<'a>) -> Turns<'a> {
        let pending = Vec::from_iter(family.groups.iter().filter(|group| !group.has_moved()));
        let unmoved = BTreeSet::from_iter(pending.iter().map(|group| group.plan.name.as_str()));
        let mut turns = Turns { unmoved, soak_remaining_ms: 0, next_after_soak: None };
        if family.plan.waves.soak_ms == 0 {
            return turns;
        }
        let until_ms = soaks_until_ms(family.plan, family.groups.iter().map(|group| group.record));
        turns.soak_remaining_ms = until_ms.map_or(0, |until_ms| until_ms - family.now_ms);
        let mut candidates = pending.into_iter().filter(|group| {
            group.gates == Gates::Pass
                && !group.plan.is_rolling()
                && !group.is_memberless
                && turns.predecessor(family, group, true).is_none()
        });
        // A group without members may not run again for days.
        let running = candidates.clone().find(|group| group.instances != Some(Instances::default()));
        let next = running.or_else(|| candidates.next()).map(|group| group.plan.name.as_str());
        turns.next_after_soak = next;
        turns
    }

    fn predecessor(&self, family: &Family, group: &Group, obeys_waves: bool) -> Option<String> {
        let is_ahead = |name: &&String| {
            self.unmoved.contains(name.as_str())
                && **name != group.plan.name
                && !group.together_with.contains(name)
        };
        if obeys_waves && let Some(canary) = family.plan.waves.canary.as_ref().filter(is_ahead) {
            return Some(format!("the canary {canary} moves first"));
        }
        group.plan.after.iter().find(is_ahead).map(|name| format!("the plan moves {name} first"))
    }

    fn obstacle(&self, family: &Family, group: &Group, obeys_waves: bool) -> Option<String> {
        let predecessor = self.predecessor(family, group, obeys_waves);
        if predecessor.is_some() || !obeys_waves {
            return predecessor;
        }
        if self.soak_remaining_ms > 0 {
            let remaining = format_rounded(self.soak_remaining_ms.unsigned_abs());
            return Some(format!("the groups that have moved soak for {remaining} more"));
        }
        // Under `migrate`, a group follows its instances even during a soak.
        let next = self.next_after_soak.filter(|_| group.armed.is_some())?;
        let is_own_turn = next == group.plan.name || group.together_with.iter().any(|name| name == next);
        (!is_own_turn).then(|| format!("{next} moves first, and a soak follows each move"))
    }
}

impl<'a> Group<'a> {
    /// A group of which only the journal's record is known.
    pub fn new(plan: &'a GroupPlan, record: &'a GroupMove) -> Group<'a> {
        Group {
            plan,
            record,
            instances: None,
            is_memberless: false,
            has_only_offset_requests: false,
            has_committed_on_target: false,
            outage: None,
            rollback: None,
            awaits_early_cutover: false,
            alarm: None,
            topics_without_member: None,
            armed: None,
            gates: Gates::NotEvaluated,
            is_rolled_back: false,
            moves_with_producers: false,
            together_with: Vec::new(),
        }
    }

    pub(super) fn side(&self) -> Side {
        if self.record.may_read_at_target() { Side::Target } else { Side::Source }
    }

    fn has_moved(&self) -> bool {
        self.side() == Side::Target && self.record.share.is_none()
    }

    fn is_armed(&self, kind: MoveKind) -> bool {
        self.armed.is_some_and(|armed| armed.kind == kind)
    }

    pub(super) fn decide(&self, family: &Family, turns: &Turns) -> Decision {
        let state = self.record.state;
        let is_settled =
            state.is_at_rest() || matches!(state, GroupState::Verifying | GroupState::Completing);
        if !is_settled {
            return Decision::wait(self.side(), "the group is moving right now")
                .noting(self.record.trouble.as_ref());
        }
        if state == GroupState::Cancelled {
            return Decision::wait(Side::Source, "the group is no longer linked");
        }
        let Some(instances) = self.instances else {
            if self.has_moved() && !self.is_armed(MoveKind::Rollback) && family.target_obstacle.is_none() {
                let reason = format!(
                    "the group has just moved to {}; this concerns only instances that were not redeployed yet",
                    family.plan.target
                );
                return Decision::redeploy(Side::Target, reason);
            }
            return Decision::wait(self.side(), "the group has not been observed yet")
                .noting(family.obstacle());
        };
        if self.side() == Side::Target && self.is_armed(MoveKind::Rollback) {
            self.before_rollback(family, instances)
        } else if self.has_moved() {
            self.after_cutover(family, instances)
        } else if self.is_rolled_back && self.side() == Side::Source && !self.is_armed(MoveKind::Cutover) {
            self.after_rollback(family, instances)
        } else if self.plan.is_rolling() && !self.is_memberless {
            self.while_forwarded(family, instances)
        } else {
            self.before_cutover(family, turns, instances)
        }
    }

    fn before_cutover(&self, family: &Family, turns: &Turns, instances: Instances) -> Decision {
        let target = &family.plan.target;
        if let Some(obstacle) = family.obstacle() {
            return self.wait_on(Side::Source, family, instances, obstacle);
        }
        let cutover = self.command(family, MoveKind::Cutover);
        if self.has_only_offset_requests {
            let reason = format!(
                "a client waits for the group's offsets on {target}, but it may be a lag monitor; if the application runs \
                 only on {target}, it has stopped until the migration lead runs `{cutover}`"
            );
            return Decision::wait(Side::Source, reason);
        }
        if let Some(why) = self.why_stopped_first(family) {
            let reason = format!(
                "{why}: stop the application, have the migration lead run `{cutover}`, and only then start it on {target}"
            );
            return Decision::wait(Side::Source, reason).noting(self.outage.as_ref());
        }
        if self.awaits_early_cutover {
            let reason = format!(
                "a producer already writes to {target}, so `migrate` cuts the producers over first; leave the \
                 instances where they are"
            );
            return Decision::wait(Side::Source, reason).noting(self.outage.as_ref());
        }
        let follows = instances.on_source == 0
            && instances.on_target > 0
            && family.migration.as_ref().is_some_and(|migration| migration.follows_instances)
            && self.outage.is_none()
            && !self.moves_with_producers
            && !matches!(self.gates, Gates::Blocked(_));
        if !follows && let Some(obstacle) = self.cutover_obstacle(family, turns) {
            return self.wait_on(Side::Source, family, instances, &obstacle).noting(self.partners());
        }
        let progress = match &self.topics_without_member {
            Some(topics) if instances.on_target > 0 => {
                format!("no instance on {target} is known to subscribe to {topics}")
            }
            _ if instances == Instances::default() => {
                "the group has no member on either cluster, and moves when one joins on the target".to_owned()
            }
            _ if instances.on_source == 0 => {
                format!("all instances wait on {target}, and the group follows them now")
            }
            _ => remaining(instances, Side::Source),
        };
        let reason = match &self.outage {
            Some(outage) => format!("{outage}; {progress}"),
            None => progress,
        };
        Decision::redeploy(Side::Target, reason).noting(self.overlap()).noting(family.caution.as_ref())
    }

    /// Why the group would not follow its instances to the target now.
    fn cutover_obstacle(&self, family: &Family, turns: &Turns) -> Option<String> {
        let obeys_waves = match (self.armed, &family.migration) {
            (Some(ArmedMove { kind: MoveKind::Cutover, obeys_waves }), _) => obeys_waves,
            (Some(ArmedMove { kind: MoveKind::Rollback, .. }), _) => {
                return Some("a rollback is armed".to_owned());
            }
            (None, Some(migration)) if migration.obstacle.is_some() => return migration.obstacle.clone(),
            (None, Some(_)) => true,
            (None, None) => {
                let name = shell_word(&family.plan.family);
                let caution =
                    family.caution.as_ref().map(|caution| format!("; {caution}")).unwrap_or_default();
                return Some(format!(
                    "no cutover is armed until the migration lead runs `towpath migrate {name}`{caution}"
                ));
            }
        };
        if let Some(obstacle) = turns.obstacle(family, self, obeys_waves) {
            return Some(obstacle);
        }
        match &self.gates {
            Gates::Pass => None,
            Gates::Blocked(why) => Some(why.clone()),
            Gates::NotEvaluated => {
                Some("the migration has not reached this group and evaluated its gates yet".to_owned())
            }
        }
    }

    /// Why the new instances cannot wait on the target.
    fn why_stopped_first(&self, family: &Family) -> Option<&'static str> {
        if self.is_memberless {
            return Some("consumers that use assign() cannot be held");
        }
        let has_transactions = !self.plan.transactional_ids.is_empty();
        (!family.forwards_producers && self.plan.held().is_none() && has_transactions)
            .then_some("a fenced application with transactions cannot run on both clusters")
    }

    /// Why the old instances must not be stopped before the move.
    fn overlap(&self) -> Option<String> {
        const KEEP: &str =
            "start a second deployment, and keep the old instances running until the group has moved";
        if let Some(partners) = self.partners() {
            return Some(format!("{partners}, so {KEEP}"));
        }
        (self.plan.is_application() && self.plan.held().is_some()).then(|| KEEP.to_owned())
    }

    fn partners(&self) -> Option<String> {
        (!self.together_with.is_empty())
            .then(|| format!("the group moves only together with {}", self.together_with.join(", ")))
    }

    /// Forwarded instances consume before the cutover, so nothing that delays moves concerns their owner.
    fn while_forwarded(&self, family: &Family, instances: Instances) -> Decision {
        let target = &family.plan.target;
        if instances.on_target > 0
            && let Some(obstacle) = family.target_obstacle.as_ref().or(family.link_obstacle.as_ref())
        {
            let reason = format!(
                "the instances on {target} receive no new records: {obstacle}; {}",
                resume_on(Side::Source, family)
            );
            return Decision::wait(Side::Source, reason);
        }
        if let Some(obstacle) = self.alarm.as_ref().or(family.obstacle()) {
            return Decision::wait(Side::Source, obstacle);
        }
        if let Some(outage) = &self.outage {
            return Decision::wait(Side::Source, format!("{outage}; {}", resume_on(Side::Source, family)));
        }
        let reason = match (instances.on_source, instances.on_target) {
            (0, 0) => "the group has no member on either cluster".to_owned(),
            (0, _) => {
                return Decision::done(Side::Target, format!("every running instance connects to {target}"));
            }
            _ => remaining(instances, Side::Source),
        };
        Decision::redeploy(Side::Target, reason).noting(family.caution.as_ref())
    }

    fn after_cutover(&self, family: &Family, instances: Instances) -> Decision {
        let (source, target) = (&family.plan.source, &family.plan.target);
        if let Some(obstacle) = &family.target_obstacle
            && instances.on_source == 0
        {
            return Decision::wait(
                Side::Target,
                format!("the group has moved, and may be unable to consume: {obstacle}"),
            );
        }
        // A redeploy at the time of that rollback would stop the group again.
        if let Some(rollback) = &self.rollback
            && instances.on_target == 0
        {
            let reason = format!(
                "the group has stopped: it has moved to {target}, but all its instances are on {source}; it resumes \
                 there when the migration lead runs `{rollback}`; if the old address is a mistake, tell the lead, \
                 and use bootstrap.servers={} instead",
                family.target_bootstrap
            );
            return Decision::wait(Side::Target, reason);
        }
        let left = format_count(instances.on_source, "instance");
        let reason = if instances.on_source > 0 && self.record.state == GroupState::Completed {
            format!("the migration is completed, and the source still has {left}, without partitions")
        } else if instances.on_source > 0 && instances.on_target == 0 {
            format!(
                "the group has stopped: it has moved to {target}, and the source still has {left}, without partitions"
            )
        } else if let Some(outage) = &self.outage {
            outage.clone()
        } else if instances.on_source > 0 {
            format!("the source still has {left}, without partitions")
        } else if instances.on_target > 0 && family.now_ms - self.record.since_ms < REJOIN_MS {
            return Decision::wait(
                Side::Target,
                format!("the group has just moved, and an instance on {source} may still rejoin"),
            );
        } else if instances.on_target > 0 {
            return Decision::done(Side::Target, format!("every running instance consumes from {target}"));
        } else if matches!(family.phase, Phase::Completed { .. }) {
            return Decision::done(Side::Target, format!("no consumer waits on {source}"));
        } else if self.has_committed_on_target {
            return Decision::done(
                Side::Target,
                format!("the group has committed offsets on {target}, and no consumer waits on {source}"),
            );
        } else {
            format!("the group has moved to {target}, and no consumer has been seen there")
        };
        Decision::redeploy(Side::Target, reason).noting(family.target_obstacle.as_ref())
    }

    fn before_rollback(&self, family: &Family, instances: Instances) -> Decision {
        if self.is_memberless {
            let reason = format!(
                "consumers that use assign() cannot be held: stop the application, have the migration lead run `{}`, and \
                 only then start it on {}",
                self.command(family, MoveKind::Rollback),
                family.plan.source
            );
            return Decision::wait(Side::Target, reason);
        }
        match &self.gates {
            Gates::Pass => {
                let reason = format!("a rollback is armed, and {}", remaining(instances, Side::Target));
                Decision::redeploy(Side::Source, reason).noting(self.outage.as_ref()).noting(self.overlap())
            }
            Gates::Blocked(why) => {
                self.wait_on(Side::Target, family, instances, &format!("a rollback is armed, but {why}"))
            }
            Gates::NotEvaluated => self.wait_on(
                Side::Target,
                family,
                instances,
                "the gates of the armed rollback have not been evaluated yet",
            ),
        }
    }

    fn after_rollback(&self, family: &Family, instances: Instances) -> Decision {
        let (source, target) = (&family.plan.source, &family.plan.target);
        let is_forwarded = self.plan.is_rolling() && family.target_obstacle.is_none();
        let reason = if instances.on_source == 0 && instances.on_target > 0 && !is_forwarded {
            format!(
                "the group has stopped: it was rolled back to {source}, and all its instances are on {target}"
            )
        } else if instances.on_target > 0 {
            format!("the group was rolled back, and {}", remaining(instances, Side::Target))
        } else if instances.on_source == 0 {
            format!("the group was rolled back, and has no member on {source}")
        } else {
            let reason = format!(
                "the group was rolled back, and stays on {source} until the migration lead arms its cutover again"
            );
            return Decision::wait(Side::Source, reason);
        };
        Decision::redeploy(Side::Source, reason)
    }

    /// The group stays on `side` because of `obstacle`. If its instances have left already, their owner must not simply
    /// revert: the obstacle may end at any moment, and the group would then move away from the returning instances.
    fn wait_on(&self, side: Side, family: &Family, instances: Instances, obstacle: &str) -> Decision {
        let (here, there, other) = match side {
            Side::Source => (instances.on_source, instances.on_target, &family.plan.target),
            Side::Target => (instances.on_target, instances.on_source, &family.plan.source),
        };
        let outage = match &self.outage {
            Some(outage) => outage.clone(),
            None if here == 0 && there > 0 => {
                format!("the group has stopped: all its instances wait on {other}")
            }
            None => return Decision::wait(side, obstacle),
        };
        Decision::wait(
            side,
            format!("{outage}; {}; it does not move now: {obstacle}", resume_on(side, family)),
        )
    }

    fn command(&self, family: &Family, kind: MoveKind) -> String {
        let scope = if self.moves_with_producers {
            "--producers".to_owned()
        } else {
            shell_option("--group", &self.plan.name)
        };
        format!("towpath {kind} {} {scope}", shell_word(&family.plan.family))
    }
}

fn resume_on(side: Side, family: &Family) -> String {
    format!(
        "to resume at once, start instances with bootstrap.servers={}, and leave the others running",
        family.bootstrap(side)
    )
}

/// For example `2 of 6 instances still connect to the source`.
fn remaining(instances: Instances, left: Side) -> String {
    let count = if left == Side::Source { instances.on_source } else { instances.on_target };
    let connect = if count == 1 { "connects" } else { "connect" };
    format!(
        "{count} of {} still {connect} to the {left}",
        format_count(instances.on_source + instances.on_target, "instance")
    )
}
