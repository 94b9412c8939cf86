//! Collects what people have decided: loosened limits, overrides, attestations, blocked commands, and the
//! approval of the completion.

use std::collections::BTreeSet;

use towpath_dashboards::quantity::At;
use towpath_dashboards::report::{Finding, FindingKind, Tone};
use towpath_plans::evidence::{Actor, Body, Entry};
use towpath_plans::readiness::{Check, drill_weakness};
use towpath_plans::transition::{GroupState, LinkState};
use towpath_plans::{OperationKind, Plan, PlanHash, Side};

use super::sentence::{self, because, requester};

#[derive(Default)]
pub struct Decisions {
    rows: Vec<Finding>,
    /// The latest plan, also after its link was cancelled. It is `None` if this version cannot read it.
    plan: Option<(PlanHash, Option<Plan>)>,
    /// The requests for `complete` that have no outcome yet.
    completions: Vec<Completion>,
    completed_groups: BTreeSet<String>,
}

struct Completion {
    group: Option<String>,
    actor: Option<Actor>,
    reason: String,
    at: At,
    entry: u64,
}

impl Decisions {
    pub fn take(&mut self, entry: &Entry, at: At) {
        let who = || requester(entry.actor.as_ref());
        match &entry.body {
            Body::PlanAdopted { plan_hash, plan } | Body::PlanAmended { plan_hash, plan } => {
                for loosened in self.adopt(*plan_hash, plan) {
                    let sentence = format!("{loosened}, in a plan that {} linked", who());
                    self.add(FindingKind::LoosenedLimit, at, sentence, entry.sequence);
                }
            }
            Body::Requested { verb, group, dry_run: false, reason, accepted, .. } => {
                let command = sentence::request(verb, group.as_deref(), false, &[]);
                for risk in accepted {
                    let sentence = format!("{} accepted for {command}: {risk}{}", who(), stated(reason));
                    self.add(FindingKind::Override, at, sentence, entry.sequence);
                }
                let is_repeated = group.as_ref().is_some_and(|group| self.completed_groups.contains(group));
                if *verb == OperationKind::Complete && !is_repeated {
                    self.completions.push(Completion {
                        group: group.clone(),
                        actor: entry.actor.clone(),
                        reason: reason.clone(),
                        at,
                        entry: entry.sequence,
                    });
                }
            }
            Body::Measured(measurement) if measurement.check == Check::Attestation => {
                let (domain, statement) = (&measurement.subject, &measurement.observed);
                let sentence = format!("{} attested {domain} without a measurement: {statement}", who());
                self.add(FindingKind::Attestation, at, sentence, entry.sequence);
            }
            // The predictions for the groups belong to the same drill.
            Body::Measured(measurement)
                if measurement.subject.is_empty() && measurement.side == Some(Side::Target) =>
            {
                if let Some(how) = drill_weakness(measurement.check, &measurement.figures) {
                    let drill = measurement.check.title("");
                    let sentence = format!("{} ran a weaker {drill} than the default: {how}", who());
                    self.add(FindingKind::LoosenedLimit, at, sentence, entry.sequence);
                }
            }
            Body::Blocked { verb, group, .. } => {
                if *verb == OperationKind::Complete {
                    self.take_completion(group.as_deref(), entry);
                }
                let sentence = format!("{}; requested by {}", sentence::of(&entry.body), who());
                self.add(FindingKind::BlockedCommand, at, sentence, entry.sequence);
            }
            Body::GroupChanged { group, to: GroupState::Completed, .. } => {
                self.completed_groups.insert(group.clone());
                // Without a request of its own, the group is completed together with its family.
                if let Some(request) = self.take_completion(Some(group.as_str()), entry) {
                    self.add(FindingKind::Completion, at, request.approval(), entry.sequence);
                }
            }
            Body::LinkChanged { to: LinkState::Completed, .. } => {
                let sentence = match self.take_completion(None, entry) {
                    Some(request) => request.approval(),
                    None => format!("{} completed the family; the evidence has no request", who()),
                };
                self.add(FindingKind::Completion, at, sentence, entry.sequence);
                self.completed_groups.clear();
            }
            _ => {}
        }
    }

    /// Returns the limits that the plan loosens.
    fn adopt(&mut self, hash: PlanHash, canonical: &str) -> Vec<String> {
        let plan: Option<Plan> = serde_json::from_str(canonical).ok();
        let loosened = match (&self.plan, &plan) {
            (Some((earlier, _)), _) if *earlier == hash => Vec::new(),
            (Some((_, Some(earlier))), Some(plan)) => plan.loosened_since(earlier),
            (Some(_), _) => vec!["this version of Towpath cannot compare the limits".to_owned()],
            (None, _) => Vec::new(),
        };
        self.plan = Some((hash, plan));
        loosened
    }

    /// Removes the request that `outcome` ends. After a restart, the service finishes a completion without
    /// naming the requester.
    fn take_completion(&mut self, group: Option<&str>, outcome: &Entry) -> Option<Completion> {
        let has_scope = |request: &Completion| request.group.as_deref() == group;
        let of_actor = self.completions.iter().rposition(|it| has_scope(it) && it.actor == outcome.actor);
        let index = of_actor.or_else(|| self.completions.iter().rposition(has_scope))?;
        Some(self.completions.remove(index))
    }

    fn add(&mut self, kind: FindingKind, at: At, sentence: String, entry: u64) {
        let tone = if kind == FindingKind::Completion { Tone::Plain } else { Tone::Caution };
        self.rows.push(Finding { kind, tone, at, sentence, entry });
    }

    pub fn finish(mut self) -> Vec<Finding> {
        // Version 0.4 and earlier recorded only the request of a blocked command.
        for request in std::mem::take(&mut self.completions) {
            let command = sentence::request(&OperationKind::Complete, request.group.as_deref(), false, &[]);
            let who = requester(request.actor.as_ref());
            let sentence = format!("{command} did not lead to a completion; requested by {who}");
            self.add(FindingKind::BlockedCommand, request.at, sentence, request.entry);
        }
        self.rows
    }
}

impl Completion {
    fn approval(&self) -> String {
        let what = self.group.as_ref().map_or("the family".to_owned(), |group| format!("group {group}"));
        let who = requester(self.actor.as_ref());
        format!("{who} approved the completion of {what} in entry {}{}", self.entry, because(&self.reason))
    }
}

fn stated(reason: &str) -> String {
    if reason.is_empty() { String::new() } else { format!("; reason: {reason}") }
}
