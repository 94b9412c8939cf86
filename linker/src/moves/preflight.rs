//! The first step of a move, and all of a dry run: the gates judge what is observed now.

use std::time::Duration;

use towpath_plans::evidence::Body;
use towpath_plans::gates::{GateContext, GateReport, Verdict, evaluate};
use towpath_plans::transition::{Event, GroupMove, Verb};

use super::mover::{Memory, Mover};
use super::run::Run;
use crate::error::LinkerError;
use crate::groups::route::positions_of;

/// What is not known yet is looked at again for so long: a service that has just started catches up within seconds.
const KNOWN_MAX: Duration = Duration::from_secs(20);
const KNOWN_AGAIN: Duration = Duration::from_millis(250);

impl Mover {
    /// Evaluates the gates of the verb under way.
    pub(super) async fn preflight(
        &self,
        run: &mut Run<'_>,
        record: &GroupMove,
    ) -> Result<Event, LinkerError> {
        self.findings.forget();
        self.source.forget();
        *self.memory.lock() = Memory::default();
        let report = self.gates_once_known(run, record).await?;
        run.step(format!("gates: {}", report.verdict));
        if report.verdict != Verdict::Pass {
            let refusing: Vec<&str> = report.refusing().iter().map(|gate| gate.name.as_str()).collect();
            return Ok(Event::GatesRefused {
                reason: format!("{}: {}", report.verdict, refusing.join(", ")),
            });
        }
        let before = match record.verb {
            Some(Verb::Rollback) => positions_of(&self.target.describe().await?),
            _ => self.source.positions().await?,
        };
        Ok(Event::GatesPassed { before })
    }

    /// The gates, after those that may pass soon have had their time.
    pub(super) async fn gates_once_known(
        &self,
        run: &mut Run<'_>,
        record: &GroupMove,
    ) -> Result<GateReport, LinkerError> {
        let until = self.link.env.elapsed() + KNOWN_MAX;
        let mut told = false;
        loop {
            let report = self.evaluate_gates(run, record).await?;
            if !report.may_pass_soon() || self.link.env.elapsed() >= until {
                return Ok(report);
            }
            if !std::mem::replace(&mut told, true) {
                let unknown: Vec<&str> = report.refusing().iter().map(|gate| gate.name.as_str()).collect();
                run.step(format!(
                    "not yet: {}; looking again for {} s",
                    unknown.join(", "),
                    KNOWN_MAX.as_secs()
                ));
            }
            // Only the last look is evidence.
            run.bodies.pop();
            self.link.env.sleep(KNOWN_AGAIN).await;
        }
    }

    /// Observes, judges, and notes both as evidence.
    pub(super) async fn evaluate_gates(
        &self,
        run: &mut Run<'_>,
        record: &GroupMove,
    ) -> Result<GateReport, LinkerError> {
        let verb = record.verb.unwrap_or(Verb::Cutover);
        let seen = self.observer().observe(run, verb, record).await?;
        let topics = seen.members.as_ref().map(|members| members.value.topics.clone()).unwrap_or_default();
        run.topics = topics.into_iter().filter(|topic| seen.mirrored.contains_key(topic)).collect();
        let context = GateContext {
            plan: &self.link.plan,
            group: &self.group,
            verb,
            now_ms: self.link.env.now_ms(),
            accept_outage: run.accept_outage,
            is_share: verb == Verb::Cutover && record.share.is_some(),
        };
        let report = evaluate(&context, &seen);
        run.bodies.push(Body::GatesEvaluated {
            group: self.group.name.clone(),
            verb,
            verdict: report.verdict,
            gates: report.records(),
        });
        run.report = Some(report.clone());
        Ok(report)
    }
}
