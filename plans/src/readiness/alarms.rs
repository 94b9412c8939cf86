//! The alarms that follow from a scorecard, and whether its drills are due.

use super::scorecard::UNDECIDED;
use super::{Check, CheckScore, Measurements, Readiness, Scorecard};
use crate::alarms::{Alarm, AlarmKind};
use crate::gates::shell_word;
use crate::{Plan, Side};

impl Measurements {
    /// One alarm for each group that exceeds its budget on the side where it consumes, and one for each required
    /// domain that fails for another reason. A check that can no longer be observed keeps its alarm.
    pub fn alarms(&self, plan: &Plan, now_ms: i64, side_of: impl Fn(&str) -> Side) -> Vec<Alarm> {
        let scorecard = self.scorecard(plan, now_ms);
        let family = shell_word(&scorecard.family);
        let mut alarms = Vec::new();
        for domain in scorecard.domains.iter().filter(|domain| domain.attestation.is_none()) {
            let mut of_domain = Vec::new();
            for check in &domain.checks {
                let recorded = self.get(check.check, &check.subject, check.side);
                let has_failed = match check.result {
                    Readiness::Pass => false,
                    // Without a budget, no later pass could end the alarm.
                    Readiness::Unknown => {
                        recorded.is_some_and(|it| it.follows_failure) && check.budget != UNDECIDED
                    }
                    Readiness::Fail => true,
                };
                if !has_failed {
                    continue;
                }
                if check.check == Check::Freshness && check.side == Some(side_of(&check.subject)) {
                    let alarm = Alarm::new(AlarmKind::FreshnessExceeded, cause(check), check.fix.as_str());
                    alarms.push(alarm.of_group(&check.subject));
                } else if domain.is_required && check.counts {
                    of_domain.push(check);
                }
            }
            let Some(check) = of_domain.first() else { continue };
            let cause = format!(
                "the required domain {} does not pass, which blocks the producer cutover and `complete`: {}",
                domain.domain,
                cause(check)
            );
            // A group's freshness is in this list only if the group has left that side.
            let fix = match (check.check, check.side) {
                (Check::Freshness, Some(Side::Source)) => {
                    "keep the group's producers and consumers running until it is measured on the target"
                        .to_owned()
                }
                (Check::Freshness, _) => {
                    format!("remove the cause, then cut group {} over again", check.subject)
                }
                _ => format!("{}; then check with `towpath scorecard {family}`", check.fix),
            };
            alarms.push(Alarm::new(AlarmKind::ReadinessFailed, cause, fix).named(domain.domain.to_string()));
        }
        alarms
    }
}

fn cause(check: &CheckScore) -> String {
    let side = check.side.map(|side| format!(" on the {side}")).unwrap_or_default();
    let since = if check.result == Readiness::Fail { "" } else { " has failed, and is now unknown" };
    format!("{}{side}{since}: {}", check.title(), check.reason)
}

impl Scorecard {
    /// Whether the burst drill or the replay drill has no recent result. An inconclusive result counts, because
    /// repeating the drill does not improve it.
    pub fn are_drills_due(&self, plan: &Plan) -> bool {
        let domains = self.domains.iter().filter(|domain| domain.attestation.is_none());
        domains.flat_map(|domain| &domain.checks).any(|check| {
            matches!(check.check, Check::Burst | Check::Replay)
                && check.side == Some(Side::Target)
                && check.age_ms.is_none_or(|age_ms| age_ms > plan.readiness.age_ms_max)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::evidence::{Body, Chain};
    use crate::readiness::{Measurement, Shortfall};

    fn plan(require: &str) -> Plan {
        let yaml = format!(
            "family: views\nsource: a\ntarget: b\ntopics: [views]\n\
             groups: [{{ name: ranker, freshness_budget: 2s }}]\nreadiness: {{ require: [{require}] }}"
        );
        Plan::from_yaml("plan", &yaml).unwrap()
    }

    fn adopted(plan: &Plan) -> Body {
        Body::PlanAdopted { plan_hash: plan.hash(), plan: plan.canonical() }
    }

    /// What a service knows after it has replayed the evidence.
    fn replayed(plan: &Plan, measured: &[Measurement]) -> Measurements {
        let (mut chain, mut measurements) = (Chain::new("views", "test"), Measurements::default());
        let measured = measured.iter().map(|measurement| Body::Measured(Box::new(measurement.clone())));
        for body in [adopted(plan)].into_iter().chain(measured) {
            measurements.follow(&chain.append(0, None, body).entry().unwrap());
        }
        measurements
    }

    fn scorecard(plan: &Plan, measured: &[Measurement], now_ms: i64) -> Scorecard {
        replayed(plan, measured).scorecard(plan, now_ms)
    }

    fn on_target(check: Check) -> Measurement {
        Measurement::new(check, Some(Side::Target), "a figure")
    }

    #[test]
    fn a_group_over_its_budget_has_an_alarm_until_it_passes_or_leaves_that_side() {
        let (plan, mut measured) = (plan(""), Vec::new());
        let freshness = || on_target(Check::Freshness).about("ranker");
        let mut raised = |measurement: Measurement, side: Side| {
            measured.push(measurement);
            let alarms = replayed(&plan, &measured).alarms(&plan, 0, |_| side);
            assert!(!alarms.iter().any(Alarm::stops_migration));
            Vec::from_iter(alarms.iter().map(|alarm| alarm.kind))
        };
        let unobserved = || freshness().lacking(Shortfall::unknown("the probe fails", "start it"));
        assert!(raised(unobserved(), Side::Target).is_empty());
        assert_eq!(raised(freshness().with_value(5_870), Side::Target), [AlarmKind::FreshnessExceeded]);
        assert_eq!(raised(unobserved(), Side::Target), [AlarmKind::FreshnessExceeded]);
        assert_eq!(raised(unobserved(), Side::Target), [AlarmKind::FreshnessExceeded]);
        assert!(raised(freshness().with_value(5_870), Side::Source).is_empty());
        assert!(raised(freshness().with_value(300), Side::Target).is_empty());
        assert!(raised(unobserved(), Side::Target).is_empty());
    }

    #[test]
    fn the_alarm_ends_when_the_budget_becomes_undecided() {
        let mut plan = plan("");
        let late = replayed(&plan, &[on_target(Check::Freshness).about("ranker").with_value(5_870)]);
        assert_eq!(late.alarms(&plan, 0, |_| Side::Target).len(), 1);
        plan.groups[0].is_budget_undecided = true;
        assert!(late.alarms(&plan, 0, |_| Side::Target).is_empty());
    }

    #[test]
    fn another_domain_has_an_alarm_only_if_it_is_required() {
        let slow = [on_target(Check::Replay).with_value(u64::MAX)];
        let raised =
            |require: &str| replayed(&plan(require), &slow).alarms(&plan(require), 0, |_| Side::Source);
        assert!(raised("cost").is_empty());
        let alarms = raised("replay");
        assert_eq!(alarms.len(), 1);
        assert_eq!(alarms[0].subject.name.as_deref(), Some("replay"));
        assert!(alarms[0].kind == AlarmKind::ReadinessFailed && !alarms[0].stops_migration());
    }

    #[test]
    fn drills_are_due_until_both_have_a_recent_result() {
        let plan = plan("");
        let drilled = [on_target(Check::Burst), on_target(Check::Replay)];
        assert!(scorecard(&plan, &drilled[..1], 0).are_drills_due(&plan));
        assert!(!scorecard(&plan, &drilled, 0).are_drills_due(&plan));
        assert!(scorecard(&plan, &drilled, 30 * 86_400_000).are_drills_due(&plan));
    }
}
