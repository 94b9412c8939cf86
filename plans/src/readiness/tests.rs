//! The rules of the scorecard.

use super::*;
use crate::evidence::{Actor, Body, Chain};
use crate::gates::{Verdict, evaluate_readiness};
use crate::transition::{GroupState, LinkState};
use crate::{Plan, Side};

const DAY_MS: i64 = 86_400_000;
const TARGET: Option<Side> = Some(Side::Target);

fn plan(more: &str) -> Plan {
    let groups = "groups: [{ name: ranker, freshness_budget: 500ms }]";
    Plan::from_yaml(
        "plan",
        &format!("family: views\nsource: a\ntarget: b\ntopics: [views]\n{groups}\n{more}"),
    )
    .unwrap()
}

fn adopted(plan: &Plan) -> Body {
    Body::PlanAdopted { plan_hash: plan.hash(), plan: plan.canonical() }
}

fn measured(measurement: Measurement) -> Body {
    Body::Measured(Box::new(measurement))
}

fn valued(check: Check, subject: &str, side: Option<Side>, value: u64) -> Body {
    measured(Measurement::new(check, side, format!("{value}")).about(subject).with_value(value))
}

fn attested(domain: Domain) -> Body {
    measured(Measurement::new(Check::Attestation, None, "we tried it").about(domain))
}

/// All entries are written at time 0.
fn scorecard(plan: &Plan, bodies: &[Body], now_ms: i64) -> Scorecard {
    let (mut chain, mut measurements) = (Chain::new("views", "test"), Measurements::default());
    let actor = Actor { name: "ann".into(), authenticated: true, role: "approver".into() };
    for body in [adopted(plan)].iter().chain(bodies) {
        measurements.follow(&chain.append(0, Some(actor.clone()), body.clone()).entry().unwrap());
    }
    measurements.scorecard(plan, now_ms)
}

fn result(plan: &Plan, bodies: &[Body], now_ms: i64, domain: Domain) -> Readiness {
    scorecard(plan, bodies, now_ms).domains[domain as usize].result
}

#[test]
fn nothing_passes_without_a_measurement_and_each_domain_names_a_fix() {
    for domain in scorecard(&plan(""), &[], 0).domains {
        assert_eq!(domain.result, Readiness::Unknown);
        let fix = &domain.deciding().unwrap().fix;
        assert!(fix.contains("towpath ") && !fix.contains("towpath scorecard"), "{domain:?}");
    }
}

#[test]
fn a_failure_of_freshness_outlasts_other_topics_and_probes() {
    let first = plan("");
    let (mut other_topics, mut other_probe) = (first.clone(), first.clone());
    other_topics.topics.clear();
    other_probe.groups[0].feature_store = Some("store".into());
    for mut changed in [other_topics, other_probe] {
        let result_after = |changed: &Plan, measurements: &[(Side, u64)]| {
            let mut bodies = vec![adopted(&first)];
            for (side, p99_ms) in measurements {
                bodies.push(valued(Check::Freshness, "ranker", Some(*side), *p99_ms));
            }
            bodies.push(adopted(changed));
            let freshness = scorecard(changed, &bodies, 0).domains.remove(Domain::Freshness as usize);
            let checks = freshness.checks.iter().filter(|it| it.check == Check::Freshness && it.counts);
            checks.map(|check| check.result).max().unwrap()
        };
        assert_eq!(result_after(&changed, &[(Side::Target, 501)]), Readiness::Fail);
        assert_eq!(result_after(&changed, &[(Side::Source, 501)]), Readiness::Fail);
        assert_eq!(result_after(&changed, &[(Side::Source, 501), (Side::Target, 1)]), Readiness::Unknown);
        changed.groups[0].freshness_budget_ms = 1_000;
        assert_eq!(result_after(&changed, &[(Side::Target, 501)]), Readiness::Unknown);
    }
}

#[test]
fn a_failure_of_freshness_outlasts_a_cancellation_until_it_is_measured_again() {
    let plan = plan("");
    let cancelled =
        Body::LinkChanged { from: LinkState::Mirroring, to: LinkState::Cancelled, reason: String::new() };
    for side in [Side::Source, Side::Target] {
        let mut bodies = Vec::new();
        for (p99_ms, expected) in [(501, Readiness::Fail), (1, Readiness::Unknown)] {
            bodies.push(valued(Check::Freshness, "ranker", Some(side), p99_ms));
            for _ in 0..2 {
                bodies.extend([cancelled.clone(), adopted(&plan), valued(Check::Burst, "", TARGET, 1)]);
                assert_eq!(result(&plan, &bodies, 0, Domain::Freshness), expected);
            }
        }
    }
}

#[test]
fn a_weak_drill_replaces_no_failure_and_its_pass_is_marked() {
    let burst = |factor: u64, duration_ms: u64, p99_ms: u64| {
        let figures = [("factor", factor), ("duration_ms", duration_ms)];
        measured(Measurement::new(Check::Burst, TARGET, "p99").with_value(p99_ms).with_figures(figures))
    };
    let freshness = |mut bodies: Vec<Body>| {
        bodies.push(valued(Check::Freshness, "ranker", TARGET, 1));
        scorecard(&plan(""), &bodies, 0).domains.remove(Domain::Freshness as usize)
    };
    let unobserved = measured(Measurement::unobserved(Check::Burst, TARGET, Default::default()));
    for (later, expected) in [
        (vec![burst(2, 30_000, 1)], Readiness::Fail),
        (vec![burst(10, 1_000, 1)], Readiness::Fail),
        (vec![burst(2, 1_000, 60_000), burst(2, 1_000, 1)], Readiness::Fail),
        (vec![unobserved, burst(2, 1_000, 1)], Readiness::Fail),
        (vec![burst(5, 30_000, 1)], Readiness::Pass),
    ] {
        assert_eq!(freshness([vec![burst(5, 30_000, 60_000)], later].concat()).result, expected);
    }
    let weak = freshness(vec![burst(2, 30_000, 1)]);
    assert_eq!(weak.deciding().unwrap().observed.as_deref(), Some("p99 (weak drill)"));
    assert_eq!(weak.deciding().unwrap().details, ["weaker than the default drill: 2x instead of 5x"]);
}

fn drill(check: Check, subject: &str, figures: &[(&str, u64)]) -> Measurement {
    Measurement::new(check, TARGET, "a time")
        .about(subject)
        .with_value(1)
        .with_figures(figures.iter().copied())
}

fn outage(gap_ms: u64) -> Measurement {
    drill(Check::Recovery, "consumer", &[("gap_ms", gap_ms)])
}

/// The fix of the failure that counts after `failed` has exceeded its budget, and the `later` drills have run.
fn remaining_fix(failed: &Measurement, later: &[Measurement]) -> Option<String> {
    let mut bodies = vec![measured(failed.clone().with_value(u64::MAX))];
    bodies.extend(later.iter().cloned().map(measured));
    let domains = scorecard(&plan("readiness: { recovery_max: 1m }"), &bodies, 0).domains;
    let failing = domains.iter().find(|domain| domain.result == Readiness::Fail)?;
    Some(failing.deciding().unwrap().fix.clone())
}

/// No `easier` drill replaces the failure, whose fix contains `fix`. A pass of the same drill does.
#[track_caller]
fn assert_outlasts(failed: &Measurement, easier: &[Measurement], fix: &str) {
    let printed = remaining_fix(failed, easier).expect("an easier drill has replaced the failure");
    assert!(printed.contains(fix), "{printed}");
    assert_eq!(remaining_fix(failed, &[Measurement { shortfall: None, ..failed.clone() }]), None);
}

#[test]
fn a_shorter_outage_replaces_no_failure_to_recover() {
    let shorter = [outage(5_000).with_value(u64::MAX), outage(5_000), outage(39_000)];
    let fix = "`towpath drill recovery views --failure consumer` with an outage of at least 40s";
    assert_outlasts(&outage(39_200), &shorter, fix);
    assert_outlasts(&outage(39_200).lacking(Shortfall::fail("not recovered", "restore it")), &shorter, fix);
    assert_outlasts(&outage(90_000), &shorter, "a readiness.recovery_max above that outage");
    let watching = |groups| outage(39_200).with_figures([("groups", groups)]);
    assert_outlasts(&watching(1), &[watching(0)], fix);
    assert_eq!(remaining_fix(&watching(2), &[watching(1)]), None, "the plan has only one group left");
}

#[test]
fn only_the_same_configured_failure_shows_a_faster_restart() {
    let run = |name: &str, restore_after_ms, gap_ms| Measurement {
        configured_failure: Some(name.into()),
        ..outage(gap_ms).with_figures([("restore_after_ms", restore_after_ms)])
    };
    let failed = run("kill", 10_000, 90_000);
    let easier = [run("kill", 1_000, 90_000), run("stop", 10_000, 12_000), outage(12_000)];
    assert_outlasts(&failed, &easier, "--run kill` with a restore_after_ms of at least 10000;");
    assert_eq!(remaining_fix(&failed, &[run("kill", 10_000, 12_000)]), None);
}

#[test]
fn a_shorter_outage_on_the_target_hides_no_failure_of_an_application_on_the_source() {
    let failed = Measurement { side: Some(Side::Source), ..outage(40_000) };
    assert_outlasts(&failed, &[outage(5_000)], "at least 40s");
    assert_eq!(remaining_fix(&failed, &[outage(5_000), outage(40_000), outage(5_000)]), None);
    assert_eq!(remaining_fix(&failed.about("broker"), &[outage(5_000).about("broker")]), None);
}

#[test]
fn the_default_burst_or_one_in_a_quiet_hour_replaces_no_harder_failure() {
    for (subject, load) in [("", "bytes_per_s"), ("ranker", "records_per_min")] {
        let figures = [("factor", 10), ("duration_ms", 45_000), (load, 6_000), ("best_case_ms", 9_000)];
        let failed = drill(Check::Burst, subject, &figures);
        let with = |figure| failed.clone().with_figures([figure]);
        let easier = [("factor", 5), ("duration_ms", 30_000), (load, 3_000)].map(with);
        assert_outlasts(&failed, &easier, "`towpath drill burst views --factor 10 --duration 45s");
        assert_eq!(remaining_fix(&failed, &[with((load, 5_800))]), None);
    }
}

#[test]
fn a_shorter_or_throttled_replay_replaces_no_failure() {
    let failed = drill(Check::Replay, "", &[("read_bytes", 48_000_000_000), ("took_ms", 600_000)]);
    let easier = [("cut_off_ms", REPLAY_MS), ("capped_at_bytes_per_s", 50_000_000), ("range_percent", 60)];
    let easier = easier.map(|figure| drill(Check::Replay, "", &[figure]));
    assert_outlasts(&failed, &easier, "`towpath drill replay views --duration 10m --rate 80MB`");
}

#[test]
fn a_drill_that_has_delayed_a_group_is_replaced_only_while_the_group_is_fresh() {
    for check in [Check::Burst, Check::Replay] {
        let failed = drill(check, "", &[("live_delayed_groups", 1)]);
        assert!(remaining_fix(&failed, &[drill(check, "", &[("live_fresh_groups", 0)])]).is_some());
        assert_eq!(remaining_fix(&failed, &[drill(check, "", &[("live_fresh_groups", 1)])]), None);
    }
}

#[test]
fn an_inconclusive_rollback_or_cost_replaces_no_failure() {
    let rollback = Measurement { side: None, ..drill(Check::Rollback, "ranker", &[]) };
    let doubt = Shortfall::unknown("", "");
    let fix = "`towpath drill rollback views --group 'ranker'` with consumers on both sides";
    assert_outlasts(&rollback, &[rollback.clone().lacking(doubt.clone())], fix);
    let costs = [valued(Check::Cost, "", TARGET, 900), measured(drill(Check::Cost, "", &[]).lacking(doubt))];
    assert_eq!(result(&plan("readiness: { monthly_cost_max: 1 }"), &costs, 0, Domain::Cost), Readiness::Fail);
}

#[test]
fn freshness_without_a_budget_never_passes_and_its_gate_needs_only_the_burst() {
    let mut exempt = plan("readiness: { require: [freshness] }");
    exempt.groups[0].freshness_budget_ms = 0;
    let mut without_groups = exempt.clone();
    without_groups.groups.clear();
    for mut plan in [exempt, without_groups] {
        let gate = |plan: &Plan, bodies: &[Body]| evaluate_readiness(&scorecard(plan, bodies, 0)).unwrap();
        let passed = [valued(Check::Burst, "", TARGET, 1)];
        assert_eq!(result(&plan, &passed, 0, Domain::Freshness), Readiness::Unknown);
        let open = gate(&plan, &passed);
        assert_eq!((open.verdict, open.accepted), (Verdict::Inconclusive, true));
        assert!(open.reason.starts_with("no group has a freshness budget"), "{open:?}");
        for bodies in [vec![], vec![valued(Check::Burst, "", TARGET, u64::MAX)]] {
            let blocked = gate(&plan, &bodies);
            assert!(!blocked.accepted && blocked.fix.contains("towpath drill burst"), "{blocked:?}");
        }
        plan.readiness.require.push(Domain::Replay);
        assert!(!gate(&plan, &passed).accepted);
    }
}

#[test]
fn a_pass_expires_and_a_failure_does_not() {
    let plan = plan("readiness: { replay_max: 1s, age_max: 1d }");
    for (value, fresh, stale) in
        [(1_000, Readiness::Pass, Readiness::Unknown), (1_001, Readiness::Fail, Readiness::Fail)]
    {
        let bodies = [valued(Check::Replay, "", TARGET, value)];
        assert_eq!(result(&plan, &bodies, DAY_MS, Domain::Replay), fresh);
        assert_eq!(result(&plan, &bodies, DAY_MS + 1, Domain::Replay), stale);
    }
}

#[test]
fn a_replay_that_the_rate_limit_slowed_can_pass_but_not_fail() {
    for (value, expected) in [(1_000, Readiness::Pass), (1_001, Readiness::Unknown)] {
        let limited = Measurement {
            is_upper_bound: true,
            ..Measurement::new(Check::Replay, TARGET, "").with_value(value)
        };
        assert_eq!(
            result(&plan("readiness: { replay_max: 1s }"), &[measured(limited)], 0, Domain::Replay),
            expected
        );
    }
}

#[test]
fn the_source_never_passes_for_the_target_and_fails_only_while_the_group_is_there() {
    let fresh = |side, ms| valued(Check::Freshness, "ranker", Some(side), ms);
    let burst = valued(Check::Burst, "", TARGET, 10);
    for (bodies, expected) in [
        (vec![burst.clone(), fresh(Side::Source, 100)], Readiness::Unknown),
        (vec![burst.clone(), fresh(Side::Source, 900)], Readiness::Fail),
        (vec![burst.clone(), fresh(Side::Source, 900), fresh(Side::Target, 100)], Readiness::Pass),
        (vec![fresh(Side::Target, 100)], Readiness::Unknown),
    ] {
        assert_eq!(result(&plan(""), &bodies, 0, Domain::Freshness), expected, "{bodies:?}");
    }
}

#[test]
fn recovery_needs_every_kind_of_failure_that_the_family_can_have() {
    let drilled = ["broker", "consumer"].map(|kind| valued(Check::Recovery, kind, TARGET, 10));
    assert_eq!(result(&plan(""), &drilled, 0, Domain::Recovery), Readiness::Pass);
    assert_eq!(result(&plan(""), &drilled[..1], 0, Domain::Recovery), Readiness::Unknown);
    assert_eq!(result(&plan("connectors: [to-s3]"), &drilled, 0, Domain::Recovery), Readiness::Unknown);
}

#[test]
fn a_cost_without_a_budget_is_unknown() {
    let cost = [valued(Check::Cost, "", TARGET, 10_000)];
    for (budget, expected) in [(0, Readiness::Unknown), (99, Readiness::Fail), (100, Readiness::Pass)] {
        let plan = plan(&format!("readiness: {{ monthly_cost_max: {budget} }}"));
        assert_eq!(result(&plan, &cost, 0, Domain::Cost), expected);
    }
}

#[test]
fn an_undecided_budget_is_neither_a_pass_nor_a_failure_and_cannot_be_required() {
    let yaml = "family: views\nsource: a\ntarget: b\ntopics: [views]\n\
                groups: [{ name: ranker, freshness_budget: undecided }]\n";
    let plan = Plan::from_yaml("plan", yaml).unwrap();
    assert!(plan.measures_freshness());
    assert_eq!(serde_json::from_str::<Plan>(&plan.canonical()).unwrap(), plan);
    assert!(!self::plan("").canonical().contains("undecided"), "earlier plans must keep their hash");
    for ms in [1, 60_000] {
        let bodies = [
            valued(Check::Freshness, "ranker", Some(Side::Source), ms),
            valued(Check::Burst, "", TARGET, ms),
        ];
        let scorecard = scorecard(&plan, &bodies, 0);
        assert_eq!(evaluate_readiness(&scorecard), None);
        let checks = &scorecard.domains[Domain::Freshness as usize].checks;
        assert_eq!(checks[0].value, Some(ms));
        for check in checks {
            assert_eq!((check.result, check.budget.as_str()), (Readiness::Unknown, "undecided"));
            assert!(check.fix.contains("`freshness_budget: 10s`"), "{check:?}");
        }
    }
    let required = Plan::from_yaml("plan", &format!("{yaml}readiness: {{ require: [freshness] }}"));
    assert!(required.unwrap_err().to_string().contains("the budget of ranker is undecided"));
}

#[test]
fn measurements_of_other_topics_or_of_a_cancelled_link_do_not_count() {
    let (plan, replay) = (plan(""), valued(Check::Replay, "", TARGET, 10));
    let cancelled =
        Body::LinkChanged { from: LinkState::Mirroring, to: LinkState::Cancelled, reason: String::new() };
    for (later, expected) in [
        (vec![adopted(&self::plan("regions: [eu]"))], Readiness::Pass),
        (vec![adopted(&self::plan("uses: [carts]"))], Readiness::Unknown),
        (vec![cancelled, adopted(&plan)], Readiness::Unknown),
    ] {
        assert_eq!(result(&plan, &[vec![replay.clone()], later].concat(), 0, Domain::Replay), expected);
    }
}

#[test]
fn an_attestation_opens_the_gate_without_a_pass_and_never_hides_a_failure() {
    let plan = plan("readiness: { require: [replay], replay_max: 1s, age_max: 1d }");
    let gate = |bodies: &[Body], now_ms| {
        let gate = evaluate_readiness(&scorecard(&plan, bodies, now_ms)).unwrap();
        (gate.verdict, gate.accepted)
    };
    assert_eq!(gate(&[], 0), (Verdict::Inconclusive, false));
    assert_eq!(gate(&[attested(Domain::Replay)], 0), (Verdict::Inconclusive, true));
    assert_eq!(gate(&[attested(Domain::Replay)], 2 * DAY_MS), (Verdict::Inconclusive, false));
    assert_eq!(
        gate(&[valued(Check::Replay, "", TARGET, 5_000), attested(Domain::Replay)], 0),
        (Verdict::Fail, false)
    );
    assert_eq!(gate(&[valued(Check::Replay, "", TARGET, 500)], 0), (Verdict::Pass, false));
    assert_eq!(scorecard(&plan, &[attested(Domain::Replay)], 0).summary(), "1 attested, 5 unknown");
    assert_eq!(evaluate_readiness(&scorecard(&self::plan(""), &[], 0)), None);
}

#[test]
fn a_place_outside_the_regions_fails_and_an_undeclared_one_is_unknown() {
    let place = |region: Option<&str>| Place {
        name: "cluster a".into(),
        region: region.map(str::to_owned),
        is_reported: false,
        key: "clusters.a.region".into(),
    };
    let result = |places: &[Place]| region_shortfall(&["eu-west-1".into()], places).map(|found| found.result);
    assert_eq!(result(&[place(Some("EU-WEST-1"))]), None);
    assert_eq!(result(&[place(None)]), Some(Readiness::Unknown));
    assert_eq!(result(&[place(None), place(Some("us-east-1"))]), Some(Readiness::Fail));
}

#[test]
fn percentiles_are_nearest_rank() {
    let percentiles = Percentiles::of((1..=200).rev()).unwrap();
    assert_eq!((percentiles.p50_ms, percentiles.p95_ms, percentiles.p99_ms), (100, 190, 198));
    assert_eq!(Percentiles::of_weighted(vec![(900, 1), (5, 99)]).unwrap().p99_ms, 5);
    assert_eq!(Percentiles::of(std::iter::empty()), None);
}

#[test]
fn only_a_group_on_the_source_is_advised_to_cut_over() {
    for (state, advises_cutover) in [(GroupState::OnSource, true), (GroupState::OnTarget, false)] {
        let changed = Body::GroupChanged {
            group: "ranker".into(),
            attempt: 1,
            verb: None,
            from: GroupState::Verifying,
            to: state,
            because: String::new(),
            at_ms: 0,
        };
        let bodies = [valued(Check::Freshness, "ranker", Some(Side::Source), 1), changed];
        let checks = scorecard(&plan(""), &bodies, 0).domains.remove(Domain::Freshness as usize).checks;
        assert_eq!(checks.iter().any(|check| check.fix.contains("cutover")), advises_cutover, "{checks:?}");
    }
}

#[test]
fn a_drill_is_unknown_after_its_retention_or_its_traffic_has_grown() {
    let with = |check, subject: &str, figures: &[(&str, u64)]| {
        let measurement = Measurement::new(check, TARGET, "").about(subject).with_value(1);
        measured(measurement.with_figures(figures.iter().copied()))
    };
    let drilled = with(Check::Replay, "", &[("retention_ms_sum", 1_200_000), ("live_records_per_min", 600)]);
    let after = |later: Body| result(&plan(""), &[drilled.clone(), later], 0, Domain::Replay);
    let retention = |ms| with(Check::Retention, "", &[("retention_ms_sum", ms)]);
    let traffic = |records| with(Check::Freshness, "ranker", &[("records", records), ("covered_ms", 60_000)]);
    assert_eq!([after(retention(1_200_000)), after(traffic(1_000))], [Readiness::Pass; 2]);
    assert_eq!([after(retention(604_800_000)), after(traffic(2_000))], [Readiness::Unknown; 2]);
}
