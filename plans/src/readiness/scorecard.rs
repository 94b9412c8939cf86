//! Compares the latest measurements with the plan's budgets.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::capacity::{counts_while_unknown, over_budget};
use super::rerun::clearing_drill;
use super::{
    Check, Domain, FailureKind, Measurement, Measurements, Readiness, RecordedMeasurement, Shortfall,
    drill_weakness,
};
use crate::cost::format_amount;
use crate::gates::quoted;
use crate::model::{GroupPlan, format_duration, format_rounded};
use crate::{Plan, Side};

/// The budget of a check that can neither pass nor fail.
pub(super) const UNDECIDED: &str = "undecided";

/// The readiness of a family.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Scorecard {
    /// Family name.
    pub family: String,
    /// The worst result of any domain. An attestation does not change it.
    pub result: Readiness,
    /// All six domains.
    pub domains: Vec<DomainScore>,
    /// The time to which the ages refer, in milliseconds since the epoch.
    pub evaluated_ms: i64,
}

/// The readiness of a family in one domain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DomainScore {
    /// The domain.
    pub domain: Domain,
    /// The worst result of the checks that count.
    pub result: Readiness,
    /// Whether the plan requires the domain for the producer cutover and for completion.
    pub is_required: bool,
    /// A statement that stands in for the missing measurements; null unless the result is `unknown`.
    #[schema(required)]
    pub attestation: Option<Attestation>,
    /// Each check on each side.
    pub checks: Vec<CheckScore>,
}

/// A person's statement that a domain is ready. Towpath has not verified it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Attestation {
    /// Who made the statement.
    pub actor: String,
    /// The statement.
    pub statement: String,
    /// The time since it was made, in milliseconds.
    pub age_ms: u64,
    /// The sequence number of its evidence entry.
    pub entry: u64,
}

/// One check on one side.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CheckScore {
    /// What is measured.
    pub check: Check,
    /// The group, the kind of failure or the key's pseudonym; empty for other checks.
    pub subject: String,
    /// Null if the check concerns both sides.
    #[schema(required)]
    pub side: Option<Side>,
    /// The result.
    pub result: Readiness,
    /// Whether the result counts for the domain. Most results of the source are listed only for comparison.
    pub counts: bool,
    /// The measurement in a few words; null if there is none.
    #[schema(required)]
    pub observed: Option<String>,
    /// The figure that is compared with the budget, in the unit that `check` defines.
    #[schema(required)]
    pub value: Option<u64>,
    /// The plan's budget, or the condition for a pass.
    pub budget: String,
    /// The time since the measurement, in milliseconds.
    #[schema(required)]
    pub age_ms: Option<u64>,
    /// The sequence number of the measurement's evidence entry.
    #[schema(required)]
    pub entry: Option<u64>,
    /// Why the check does not pass; empty if it does.
    pub reason: String,
    /// The command or change that improves the result; empty for a pass.
    pub fix: String,
    /// Further figures, each with its unit in its name.
    pub figures: BTreeMap<String, u64>,
    /// Further findings.
    pub details: Vec<String>,
}

impl DomainScore {
    /// The check that decides the result: the first of the worst. Among passes, that of a weak drill comes first.
    pub fn deciding(&self) -> Option<&CheckScore> {
        let worst = self.checks.iter().filter(|check| check.counts && check.result == self.result);
        worst.min_by_key(|check| !check.is_weak_pass())
    }

    /// Whether the domain is unknown only because no group has a freshness budget. No measurement can change that.
    pub(crate) fn lacks_only_budgets(&self) -> bool {
        let mut open = self.checks.iter().filter(|check| check.counts && check.result != Readiness::Pass);
        self.domain == Domain::Freshness
            && self.result == Readiness::Unknown
            && open.all(|check| check.check == Check::Freshness && check.subject.is_empty())
    }

    /// The same check as `like`, on one side.
    pub fn on_side(&self, like: &CheckScore, side: Side) -> Option<&CheckScore> {
        let is_same = |check: &&CheckScore| (check.check, &check.subject) == (like.check, &like.subject);
        self.checks.iter().filter(is_same).find(|check| check.side == Some(side))
    }

    /// The result for people: `attested` where a statement stands in for measurements.
    pub fn word(&self) -> String {
        if self.attestation.is_some() { "attested".into() } else { self.result.to_string() }
    }
}

impl Scorecard {
    /// As in `4 pass, 1 attested, 1 fail`.
    pub fn summary(&self) -> String {
        let counted = ["pass", "attested", "unknown", "fail"].into_iter().filter_map(|word| {
            let count = self.domains.iter().filter(|domain| domain.word() == word).count();
            (count > 0).then(|| format!("{count} {word}"))
        });
        counted.collect::<Vec<_>>().join(", ")
    }
}

impl Measurements {
    /// Evaluates all domains as of `now_ms`.
    pub fn scorecard(&self, plan: &Plan, now_ms: i64) -> Scorecard {
        let scoring = Scoring { measurements: self, plan, now_ms };
        let domains: Vec<DomainScore> =
            Domain::NAMED.iter().map(|(_, domain)| scoring.domain(*domain)).collect();
        let result = domains.iter().map(|domain| domain.result).max().unwrap_or(Readiness::Unknown);
        Scorecard { family: plan.family.clone(), result, domains, evaluated_ms: now_ms }
    }
}

impl CheckScore {
    /// Evaluates a measurement that has just been taken.
    pub fn of(plan: &Plan, measurement: &Measurement) -> CheckScore {
        let Measurement { check, subject, side, observed, value, figures, details, .. } = measurement.clone();
        let mut budget = Budget::of(plan, check, &subject);
        // The default of `pause_max` depends on the group that the rollback drill has observed.
        let adapts = plan.group(&subject).is_some_and(|group| group.has_default_pause_max());
        if let (Some((limit, _)), Some(applied_ms)) =
            (&mut budget.limit, figures.get("default_pause_max_ms").filter(|_| adapts))
        {
            (*limit, budget.text) = (*applied_ms, format_rounded(*applied_ms));
        }
        let exceeded = value.and_then(|value| budget.exceeded_by(value, plan, measurement));
        let mut own = measurement.shortfall.clone();
        // Without a budget, a group can neither pass nor fail. What kept it from being measured still shows.
        if !subject.is_empty() && budget.undecided.is_some() {
            own = own.filter(|own| own.result == Readiness::Unknown);
        }
        if let Some(own) = &mut own
            && own.result == Readiness::Fail
            && let Some(drill) = clearing_drill(plan, measurement, "")
        {
            own.fix.push_str(&format!("; to clear the failure, run {drill}"));
        }
        let own = own.or(budget.undecided);
        let shortfall = match (own, exceeded) {
            (Some(own), Some(exceeded)) if exceeded.result > own.result => Some(exceeded),
            (own, exceeded) => own.or(exceeded),
        };
        let score = CheckScore {
            observed: Some(observed),
            value,
            age_ms: Some(0),
            figures,
            details,
            ..CheckScore::passing(check, subject, side, budget.text)
        };
        let mut score = shortfall.into_iter().fold(score, CheckScore::lacking);
        score.counts &=
            score.result != Readiness::Unknown || counts_while_unknown(plan, check, &score.subject);
        if score.is_weak_pass() {
            score.observed = Some(format!("{} (weak drill)", measurement.observed));
        }
        let weakness = drill_weakness(check, &score.figures);
        score.details.extend(weakness.map(|how| format!("weaker than the default drill: {how}")));
        score
    }

    fn is_weak_pass(&self) -> bool {
        self.result == Readiness::Pass && drill_weakness(self.check, &self.figures).is_some()
    }

    fn passing(check: Check, subject: String, side: Option<Side>, budget: String) -> CheckScore {
        CheckScore {
            check,
            subject,
            side,
            result: Readiness::Pass,
            counts: true,
            observed: None,
            value: None,
            budget,
            age_ms: None,
            entry: None,
            reason: String::new(),
            fix: String::new(),
            figures: BTreeMap::new(),
            details: Vec::new(),
        }
    }

    fn lacking(self, Shortfall { result, reason, fix }: Shortfall) -> CheckScore {
        CheckScore { result, reason, fix, ..self }
    }

    pub fn title(&self) -> String {
        self.check.title(&self.subject)
    }
}

/// What the plan allows one check.
struct Budget {
    text: String,
    /// The limit of the measurement's value, and the plan's key that sets it.
    limit: Option<(u64, String)>,
    /// Why the check cannot pass, if its limit depends on a budget that the plan leaves undecided.
    undecided: Option<Shortfall>,
}

impl Budget {
    fn of(plan: &Plan, check: Check, subject: &str) -> Budget {
        let options = &plan.readiness;
        let condition = |text: &str| Budget { text: text.into(), limit: None, undecided: None };
        let duration =
            |ms: u64, key: &str| Budget { limit: Some((ms, key.into())), ..condition(&format_rounded(ms)) };
        if let Some(group) = undecided_group(plan, check, subject) {
            let shortfall = Shortfall::unknown(
                format!("the budget of {} is undecided", group.name),
                group.how_to_decide(),
            );
            return Budget { undecided: Some(shortfall), ..condition(UNDECIDED) };
        }
        match (check, plan.group(subject)) {
            (Check::Freshness | Check::Burst, Some(group)) => {
                duration(group.freshness_budget_ms, &format!("groups[{subject}].freshness_budget"))
            }
            (Check::Rollback, Some(group)) => {
                duration(group.pause_max_ms, &format!("groups[{subject}].pause_max"))
            }
            (Check::Freshness | Check::Burst, _) => {
                duration(plan.burst_budget_ms(), "groups[].freshness_budget")
            }
            (Check::Rollback, None) => condition("pause_max"),
            (Check::Replay, _) => duration(options.replay_ms_max, "readiness.replay_max"),
            (Check::Recovery, _) => duration(options.recovery_ms_max, "readiness.recovery_max"),
            (Check::Retention, _) if options.retention_ms_max == 0 => condition("no limit"),
            (Check::Retention, _) => duration(options.retention_ms_max, "readiness.retention_max"),
            (Check::Cost, _) => {
                let hundredths = options.monthly_cost_max.saturating_mul(100);
                let text = if hundredths == 0 { "not set".into() } else { format_amount(hundredths) };
                Budget { limit: Some((hundredths, "readiness.monthly_cost_max".into())), ..condition(&text) }
            }
            (Check::Location, _) if plan.regions.is_empty() => condition("known"),
            (Check::Location, _) => condition(&plan.regions.join(", ")),
            (Check::Access, _) => condition("named users"),
            (Check::Tables, _) => condition("erased in time"),
            (Check::Diff, _) => condition("equal"),
            (Check::Capacity, _) => condition("no limit"),
            (Check::Erasure | Check::Unplanned | Check::Attestation, _) => condition("none"),
        }
    }

    fn exceeded_by(&self, value: u64, plan: &Plan, measurement: &Measurement) -> Option<Shortfall> {
        let (limit, key) = self.limit.as_ref()?;
        if (measurement.check, *limit) == (Check::Cost, 0) {
            return Some(Shortfall::unknown(
                "the plan has no budget",
                format!("set {key} in the plan, and link it again"),
            ));
        }
        if value <= *limit {
            return None;
        }
        if matches!(measurement.check, Check::Burst | Check::Replay) && !measurement.subject.is_empty() {
            return Some(over_budget(plan, measurement, *limit, key));
        }
        let reason = format!("{} exceeds {key} ({})", measurement.observed, self.text);
        let again = command(plan, measurement.check, &measurement.subject);
        if measurement.is_upper_bound {
            let reason = format!("{reason}, but the rate limit slowed the drill");
            return Some(Shortfall::unknown(reason, format!("{again} --rate BYTES, with a higher rate")));
        }
        let drill = clearing_drill(plan, measurement, "").unwrap_or_else(|| format!("`{again}`"));
        let remedy = match measurement.check {
            Check::Freshness => {
                format!("find the slow stage with `{again}` (`commit` includes auto.commit.interval.ms)")
            }
            Check::Burst => format!("add capacity to the cluster, then run {drill}"),
            Check::Replay => format!("shorten the retention or compact the topics, then run {drill}"),
            Check::Recovery => format!("add capacity to catch up, then run {drill}"),
            Check::Retention => "lower retention.ms of the topics".to_owned(),
            Check::Cost => format!("`{again}` shows the largest items"),
            _ => format!("lower the consumers' heartbeat.interval.ms, then run {drill}"),
        };
        Some(Shortfall::fail(reason, format!("{remedy}; or raise {key}")))
    }
}

/// The group whose undecided budget leaves a check without a limit.
fn undecided_group<'a>(plan: &'a Plan, check: Check, subject: &str) -> Option<&'a GroupPlan> {
    match check {
        Check::Freshness | Check::Burst if !subject.is_empty() => {
            plan.group(subject).filter(|group| group.is_budget_undecided)
        }
        Check::Burst if plan.groups.iter().all(|group| group.freshness_budget().is_none()) => {
            plan.groups.iter().find(|group| group.is_budget_undecided)
        }
        _ => None,
    }
}

/// The command that takes a measurement.
pub(super) fn command(plan: &Plan, check: Check, subject: &str) -> String {
    let family = &plan.family;
    match check {
        Check::Freshness => format!("towpath freshness {family}"),
        Check::Burst | Check::Capacity => format!("towpath drill burst {family}"),
        Check::Replay => format!("towpath drill replay {family}"),
        Check::Recovery => format!("towpath drill recovery {family} --failure {subject}"),
        Check::Rollback if subject.is_empty() => format!("towpath drill rollback {family} --group GROUP"),
        Check::Rollback => format!("towpath drill rollback {family} --group {}", quoted(subject)),
        Check::Cost => format!("towpath cost {family}"),
        Check::Erasure => format!("towpath erasure check {family} --key KEY"),
        Check::Diff => format!("towpath diff {family}"),
        Check::Location
        | Check::Access
        | Check::Retention
        | Check::Unplanned
        | Check::Attestation
        | Check::Tables => {
            format!("towpath scorecard {family}")
        }
    }
}

/// The burst drill measures only the broker, so it cannot make the domain pass alone.
fn freshness_without_budgets() -> CheckScore {
    let shortfall = Shortfall::unknown(
        "no group has a freshness budget, so no consumer's freshness is evaluated",
        "set a group's freshness_budget in the plan if its delay matters; this check blocks no command",
    );
    CheckScore::passing(Check::Freshness, String::new(), Some(Side::Target), "not set".into())
        .lacking(shortfall)
}

struct Scoring<'a> {
    measurements: &'a Measurements,
    plan: &'a Plan,
    now_ms: i64,
}

impl Scoring<'_> {
    fn domain(&self, domain: Domain) -> DomainScore {
        let checks = self.checks(domain);
        let counted = checks.iter().filter(|check| check.counts).map(|check| check.result);
        let result = counted.max().unwrap_or(Readiness::Unknown);
        let stated = self.measurements.get(Check::Attestation, &domain.to_string(), None);
        let stated = stated.filter(|stated| result == Readiness::Unknown && !self.is_stale(stated));
        let attestation = stated.map(|stated| Attestation {
            actor: stated.actor.as_ref().map(|actor| actor.name.clone()).unwrap_or_default(),
            statement: stated.measurement.observed.clone(),
            age_ms: self.age_ms(stated),
            entry: stated.entry,
        });
        let is_required = self.plan.readiness.require.contains(&domain);
        DomainScore { domain, result, is_required, attestation, checks }
    }

    fn checks(&self, domain: Domain) -> Vec<CheckScore> {
        let plan = self.plan;
        match domain {
            Domain::Freshness => {
                let groups = plan.groups.iter().filter(|group| group.freshness_budget_ms > 0);
                let groups = groups.flat_map(|group| self.both_sides(Check::Freshness, &group.name));
                let mut checks: Vec<_> = groups.chain(self.with_predictions(Check::Burst)).collect();
                if checks.iter().all(|check| check.check != Check::Freshness) {
                    // Last, so that a burst drill that is still due decides the domain's fix.
                    checks.push(freshness_without_budgets());
                }
                checks
            }
            Domain::Replay => self.with_predictions(Check::Replay),
            Domain::Recovery => {
                let mut kinds: BTreeSet<String> =
                    plan.failures().iter().map(FailureKind::to_string).collect();
                let required = kinds.clone();
                kinds.extend(self.measurements.subjects(Check::Recovery).map(str::to_owned));
                let mut checks: Vec<_> =
                    kinds.iter().flat_map(|kind| self.both_sides(Check::Recovery, kind)).collect();
                checks.retain(|check| required.contains(&check.subject) || check.entry.is_some());
                for check in checks.iter_mut().filter(|check| !required.contains(&check.subject)) {
                    check.counts &= check.result == Readiness::Fail;
                }
                checks
            }
            Domain::Governance => {
                let of_sides = [Check::Location, Check::Access, Check::Retention];
                let mut checks: Vec<_> =
                    of_sides.into_iter().flat_map(|check| self.both_sides(check, "")).collect();
                checks.extend(
                    self.measurements.subjects(Check::Tables).map(|all| self.score(Check::Tables, all, None)),
                );
                // One key's erasure says nothing about the family.
                let erased = self.measurements.subjects(Check::Erasure).take(1);
                let erased = erased.flat_map(|key| {
                    self.both_sides(Check::Erasure, key).into_iter().chain([self.score(
                        Check::Erasure,
                        key,
                        None,
                    )])
                });
                let erased = erased.filter(|check| check.entry.is_some());
                checks.extend(erased.map(|check| CheckScore { counts: false, ..check }));
                checks
            }
            Domain::Cost => self.both_sides(Check::Cost, ""),
            Domain::Migration => {
                let mut drilled: Vec<&str> = self.measurements.subjects(Check::Rollback).collect();
                drilled.retain(|group| plan.group(group).is_some());
                let mut rollbacks: Vec<_> =
                    drilled.iter().map(|group| self.score(Check::Rollback, group, None)).collect();
                if rollbacks.is_empty() && !plan.groups.is_empty() {
                    rollbacks.push(self.score(Check::Rollback, "", None));
                }
                // One group that has moved there and back is enough, unless another has failed.
                if rollbacks.iter().any(|check| check.result == Readiness::Pass) {
                    rollbacks.iter_mut().for_each(|check| check.counts = check.result != Readiness::Unknown);
                }
                rollbacks.extend([Check::Diff, Check::Unplanned].map(|check| self.score(check, "", None)));
                rollbacks
            }
        }
    }

    /// A drill's result for the broker, and its prediction for each group. The drills of earlier versions
    /// have recorded no predictions.
    fn with_predictions(&self, check: Check) -> Vec<CheckScore> {
        let mut checks = self.both_sides(check, "");
        if self.measurements.subjects(check).any(|subject| !subject.is_empty()) {
            let groups = self.plan.groups.iter().filter(|group| group.freshness_budget_ms > 0);
            checks.extend(groups.flat_map(|group| self.both_sides(check, &group.name)));
        }
        checks
    }

    /// The target decides. The source is listed for comparison; it counts only if it fails where the family's
    /// groups run now, or if the drills on the target were too easy to replace its failure.
    fn both_sides(&self, check: Check, subject: &str) -> Vec<CheckScore> {
        let target = self.score(check, subject, Some(Side::Target));
        let mut source = self.score(check, subject, Some(Side::Source));
        let outlasts_target = self
            .measurements
            .get(check, subject, Some(Side::Target))
            .is_some_and(|later| self.measurements.source_failure_despite(&later.measurement).is_some());
        source.counts = matches!(check, Check::Freshness | Check::Recovery)
            && source.result == Readiness::Fail
            && (source.entry > target.entry || outlasts_target);
        [source].into_iter().filter(|source| source.entry.is_some()).chain([target]).collect()
    }

    fn score(&self, check: Check, subject: &str, side: Option<Side>) -> CheckScore {
        let Some(recorded) = self.measurements.get(check, subject, side) else {
            let budget = Budget::of(self.plan, check, subject);
            let shortfall = budget.undecided.unwrap_or_else(|| self.unmeasured(check, subject));
            return CheckScore::passing(check, subject.to_owned(), side, budget.text).lacking(shortfall);
        };
        let (age_ms, entry) = (Some(self.age_ms(recorded)), Some(recorded.entry));
        let score = CheckScore { age_ms, entry, ..CheckScore::of(self.plan, &recorded.measurement) };
        // A failure stays a failure until it is measured again.
        if score.result != Readiness::Pass {
            return score;
        }
        if let Some(outgrown) = self.measurements.outgrown(self.plan, check, side) {
            return score.lacking(outgrown);
        }
        if !self.is_stale(recorded) {
            return score;
        }
        let limit = format_duration(self.plan.readiness.age_ms_max);
        let reason = format!("the measurement is older than readiness.age_max ({limit})");
        score.lacking(Shortfall::unknown(reason, command(self.plan, check, subject)))
    }

    fn unmeasured(&self, check: Check, subject: &str) -> Shortfall {
        let (family, again) = (&self.plan.family, command(self.plan, check, subject));
        let on_source = self.measurements.get(check, subject, Some(Side::Source)).is_some();
        let has_moved = |group: &str| self.measurements.history().side_of(group) == Side::Target;
        let all_have_moved = self.plan.groups.iter().all(|group| has_moved(&group.name));
        match check {
            Check::Freshness | Check::Recovery if !self.plan.measures_freshness() => Shortfall::unknown(
                "the plan does not measure freshness",
                "add `freshness: { enabled: true }` to the plan, and link it again",
            ),
            Check::Freshness if on_source && !has_moved(subject) => Shortfall::unknown(
                "the group has too few samples on the target",
                format!("towpath cutover {family} --group {}", quoted(subject)),
            ),
            Check::Recovery if on_source && !all_have_moved => Shortfall::unknown(
                "measured only on the source",
                format!("after the groups' cutover: {again}"),
            ),
            // No command takes these measurements: the service does so by itself.
            Check::Freshness => Shortfall::unknown(
                "the group has been observed for too few records or too short a time",
                format!("keep its producers and consumers running; `{again}` says what is missing"),
            ),
            Check::Location | Check::Access | Check::Retention | Check::Unplanned => Shortfall::unknown(
                "not measured",
                format!("make both clusters reachable for the service; see `towpath status {family}`"),
            ),
            _ if on_source => Shortfall::unknown("measured only on the source", again),
            _ => Shortfall::unknown("not measured", again),
        }
    }

    fn age_ms(&self, recorded: &RecordedMeasurement) -> u64 {
        u64::try_from(self.now_ms - recorded.at_ms).unwrap_or(0)
    }

    /// The checks of the migration cannot be repeated after its end, and their results no longer change.
    fn is_stale(&self, recorded: &RecordedMeasurement) -> bool {
        let is_final = matches!(recorded.measurement.check, Check::Diff | Check::Rollback | Check::Unplanned);
        self.age_ms(recorded) > self.plan.readiness.age_ms_max
            && !(is_final && self.measurements.is_completed)
    }
}
