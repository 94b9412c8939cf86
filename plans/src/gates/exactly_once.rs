//! The gate `exactly-once`: a transactional application moves only if it can run on the other side, and
//! processes no record twice.

use super::application::{ApplicationObserved, HeldProducers, TwoWayInputs};
use super::evaluate::{Evaluator, Finding, GateContext};
use super::observe::Observations;
use super::{Gate, GateName, Risk, Verdict};
use crate::model::{StopMode, format_count};
use crate::transition::MoveKind;

const CHECKED_LATER: &str =
    "its final offsets are checked once it has stopped; the move is undone unless they translate exactly";

impl Evaluator<'_> {
    /// `None` if nothing shows transactions. The presence of this gate selects the steps for transactions.
    pub(super) fn exactly_once(&self, seen: &Observations) -> Option<Gate> {
        let limit = "the destination supports its transactions, and no record is redelivered".to_owned();
        let Some(application) = &seen.application else {
            let applies = self.context.verb == MoveKind::Cutover || self.context.group.has_output();
            return applies
                .then(|| self.gate::<()>(GateName::ExactlyOnce, limit, None, |()| Finding::pass("")));
        };
        let is_declared = !self.context.group.transactional_ids.is_empty();
        let declared = is_declared.then_some("the plan lists its transactional_ids");
        let shown_by = application.value.transactions.as_deref().or(declared)?;
        let evaluate =
            |application: &ApplicationObserved| self.exactly_once_finding(application, shown_by, seen);
        let gate = self.gate(GateName::ExactlyOnce, limit, Some(application), evaluate);
        Some(self.with_held_producers(gate, &application.value.held_producers))
    }

    /// Comes last, so that `--accept fenced-producers` overrides no other finding.
    fn with_held_producers(&self, mut gate: Gate, held: &HeldProducers) -> Gate {
        let HeldProducers { fenced, unknown } = held;
        if let Some(observed) = gate.observed.as_mut().filter(|_| !fenced.is_empty()) {
            *observed += &format!("; fenced, and in need of a restart: {}", fenced.join(", "));
        }
        if let Some(observed) = gate.observed.as_mut().filter(|_| !unknown.is_empty()) {
            *observed += &format!("; not checked for an earlier fence: {}", unknown.join(", "));
        }
        if gate.verdict != Verdict::Pass || fenced.is_empty() {
            return gate;
        }
        let side = self.context.verb.leaving().other();
        Gate {
            verdict: Verdict::Fail,
            reason: format!(
                "an earlier move has fenced {} on the {side}, so a held instance would fail at its first transaction",
                fenced.join(", ")
            ),
            fix: format!(
                "restart the instances on the {side}; pass --accept fenced-producers if they recover by themselves, or no longer use these IDs"
            ),
            overrides: vec![Risk::FencedProducers.into()],
            accepted: self.context.accepted.contains(&Risk::FencedProducers),
            ..gate
        }
    }

    /// Whether the source could accept a commit of a member after a cutover has taken its partitions.
    fn may_commit_late(&self, seen: &Observations) -> bool {
        let GateContext { group, verb, .. } = self.context;
        let is_held = seen.members.as_ref().is_some_and(|members| self.holds(&members.value));
        verb == MoveKind::Cutover
            && is_held
            && seen.live_members() > 0
            && (seen.seats.is_some() || group.stop == StopMode::AtOnce)
            && !(group.keep_idle_producers || group.is_streams())
    }

    fn exactly_once_finding(
        &self,
        application: &ApplicationObserved,
        shown_by: &str,
        seen: &Observations,
    ) -> Finding {
        let GateContext { plan, group, verb, .. } = self.context;
        let (name, mut observed) = (&group.name, format!("transactions: {shown_by}"));
        let (leaves, enters) = match verb {
            MoveKind::Cutover => (&plan.source, &plan.target),
            MoveKind::Rollback => (&plan.target, &plan.source),
        };
        if verb == MoveKind::Cutover && !application.target_has_transactions {
            let reason = format!(
                "{name} uses transactions ({shown_by}), and this release of the bundled broker has none: the application would \
                 fail at {enters}"
            );
            return Finding::fail(
                observed,
                reason,
                format!("upgrade the broker of {enters}, and restart the linking service"),
            );
        }
        let rejected = seen
            .outputs
            .iter()
            .filter(|(_, output)| output.rejects_transactions(application.target_has_linked_transactions));
        let rejected: Vec<&str> = rejected.map(|(topic, _)| topic.as_str()).collect();
        if verb == MoveKind::Cutover && !rejected.is_empty() {
            let reason = format!(
                "{name} uses transactions ({shown_by}), which the bundled broker rejects on mirror topics: the application could \
                 not write to {} at {enters}",
                rejected.join(", ")
            );
            let family = rejected.first().and_then(|topic| seen.mirrored.get(*topic)).unwrap_or(&plan.family);
            let fix = if application.target_has_linked_transactions {
                format!("move the application with its output: towpath cutover {family} --producers")
            } else {
                format!("upgrade the broker of {enters}, and restart the linking service")
            };
            return Finding::fail(observed, reason, fix);
        }
        if self.may_commit_late(seen) {
            if self.context.is_share || group.transactional_ids.is_empty() {
                let reason = format!(
                    "a member of {name} could commit a transaction after it has lost its partitions, and this move fences no producer"
                );
                let fix = format!(
                    "set groups[{name}].keep_idle_producers if the application commits with groupMetadata() and its KIP-848 consumers \
                     have a rebalance listener; or list its transactional_ids and move all partitions; or pass --accept exactly-once"
                );
                return Finding::fail(observed, reason, fix).offering(Risk::ExactlyOnce);
            }
            observed += "; without keep_idle_producers, its producers are fenced and need a restart";
        }
        let TwoWayInputs { topics, behind, redelivered } = &application.two_way_inputs;
        if !topics.is_empty() && seen.live_members() > 0 {
            if seen.members.as_ref().is_some_and(|members| self.holds(&members.value)) {
                return Finding::of(Verdict::Pass, observed, CHECKED_LATER, "");
            }
            let reason = format!(
                "{name} uses transactions and has {}; while the link mirrors {} in both directions, a running application may stop \
                 at an offset that has no exact translation, and would process records twice",
                format_count(seen.live_members(), "member"),
                topics.join(", ")
            );
            let fix = format!(
                "stop all instances at {leaves} cleanly, repeat this command when the group is empty, then start them at \
                 {enters}; producers of the input may keep running. Or pass --accept exactly-once"
            );
            return Finding::fail(observed, reason, fix).offering(Risk::ExactlyOnce);
        }
        if !behind.is_empty() {
            let reason =
                format!("{enters} lacks records that {name} has consumed from {}", behind.join(", "));
            let fix = "wait until the link has copied them, or pass --accept exactly-once";
            return Finding::catching_up(observed, reason, fix).offering(Risk::ExactlyOnce);
        }
        if !redelivered.is_empty() {
            let reason = format!(
                "{name} uses transactions, and has stopped among direct writes in {}: it would process some records again at {enters}",
                redelivered.join(", ")
            );
            let fix = format!(
                "pause the producers of its input, run the application at {leaves} until it has no lag, stop it, and repeat this \
                 command. Or pass --accept exactly-once"
            );
            return Finding::fail(observed, reason, fix).offering(Risk::ExactlyOnce);
        }
        Finding::pass(observed)
    }
}
