//! The gate `members-ready` for a group with `redeploy: rolling`, and for each rollback.

use super::evaluate::{Evaluator, Finding, first_names, lacking_topics};
use super::observe::Observations;
use super::{Gate, GateName, Obstacle, Risk, Verdict};
use crate::alarms::FixCommand;
use crate::model::format_count;

impl Evaluator<'_> {
    /// A cutover holds the instances that connect to the source directly. As in a held group, each needs a
    /// replacement on the target.
    pub(super) fn members_redeployed(&self, seen: &Observations) -> Gate {
        let limit = if self.limits.members_ready { "at least half of the instances" } else { "not required" };
        let mut gate = self.gate(GateName::MembersReady, limit.into(), seen.members.as_ref(), |members| {
            let direct = members.live.saturating_sub(members.forwarded);
            let redeployed = members.forwarded + members.held;
            let instances = format_count(redeployed + direct, "instance");
            let mut observed = format!("{redeployed} of {instances} connected through the target");
            if self.limits.members_ready && redeployed > 0 && !members.topics_without_member.is_empty() {
                return lacking_topics(observed, &members.topics_without_member);
            }
            if self.limits.members_ready && redeployed < direct {
                let reason = format!("the cutover would leave {direct} of {instances} without partitions");
                let fix = "redeploy the consumers with the target's bootstrap.servers, or cut over with --accept members-ready";
                return Finding::fail(observed, reason, fix).offering(Risk::MembersReady);
            }
            if members.forwarded > 0 && members.cannot_stay {
                let reason = "the members cannot be held, so the cutover would wait until the redeployed instances stop too";
                let fix = "apply the fix of the gate `members`, or pass --accept members-ready and stop all instances";
                return Finding::fail(observed, reason, fix).offering(Risk::MembersReady);
            }
            if direct > 0 {
                observed += &format!("; {direct} will be held until redeployed");
            }
            Finding::pass(observed)
        });
        gate.accepted = self.context.accepted.contains(&Risk::MembersReady) && gate.verdict != Verdict::Pass;
        gate
    }
}

/// The members of a running group that is not forwarded, before its rollback.
#[derive(Clone, Copy, Debug)]
pub struct HeldReturnObserved {
    pub on_source: usize,
    pub on_target: usize,
    /// A fence rejects the instances on the source, so they cannot be counted.
    pub is_fenced: bool,
}

/// `rollback` is the command that the gate blocks.
pub fn evaluate_held_return(seen: HeldReturnObserved, rollback: FixCommand) -> Gate {
    let observed = format!("{} on the target, {} held on the source", seen.on_target, seen.on_source);
    let armed = FixCommand { when_ready: true, ..rollback };
    let fix = format!(
        "run `{armed}`, which waits until the consumers are redeployed with the source's bootstrap.servers; or pass \
         --accept members-ready"
    );
    let finding = if seen.is_fenced {
        let reason =
            "the application stops unless it has an instance on the source, where the fence hides them";
        Finding::fail(observed, reason, fix).offering(Risk::MembersReady)
    } else if seen.on_source == 0 {
        // An instance that has just been started, or was removed by the cutover, joins within seconds.
        let reason = "the application would stop, because it has no instance on the source";
        Finding::catching_up(observed, reason, fix).offering(Risk::MembersReady)
    } else {
        Finding::pass(observed)
    };
    finding.gate(GateName::MembersReady, "a running group has a member on the source".into())
}

/// The instances of a rolling group before its rollback.
#[derive(Clone, Debug)]
pub struct ReturnObserved {
    pub on_source: usize,
    pub on_target: usize,
    /// The topics of the instances on the target to which none on the source is known to subscribe.
    pub topics_without_member: Vec<String>,
    /// Why the target could not forward its members to the source.
    pub obstacle: Option<Obstacle>,
}

/// A rolling group has no second deployment, so its rollback relies on forwarding.
pub fn evaluate_return(seen: &ReturnObserved) -> Gate {
    let observed = format!("{} on the target, {} held on the source", seen.on_target, seen.on_source);
    let stopping = if seen.on_source < seen.on_target {
        Some("the instances on the target would stop consuming".to_owned())
    } else if !seen.topics_without_member.is_empty() {
        Some(format!("the group would stop consuming {}", first_names(&seen.topics_without_member)))
    } else {
        None
    };
    let finding = match (stopping, &seen.obstacle) {
        (Some(stopping), Some(Obstacle { reason, fix })) => Finding::fail(
            observed,
            format!("{stopping}, because {reason}"),
            format!("{fix}; or pass --accept members-ready"),
        )
        .offering(Risk::MembersReady),
        (None, _) | (_, None) => Finding::pass(observed),
    };
    finding.gate(GateName::MembersReady, "each instance is forwarded or replaced".into())
}
