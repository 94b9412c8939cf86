//! The first page hides no failure and no decision, and the report accounts for every entry.

use towpath_dashboards::report::{FindingKind, ReportModel, Tone};
use towpath_plans::alarms::AlarmKind;
use towpath_plans::evidence::{Body, GateRecord, Line, verify};
use towpath_plans::gates::Verdict;
use towpath_plans::readiness::history::{self, Period, Periods};
use towpath_plans::readiness::{Check, DRILL_HOLD, Measurement, Shortfall};
use towpath_plans::transition::{GroupState, LinkState, MoveKind};
use towpath_plans::{Plan, Side};
use towpath_wording::report::report_model;

use super::{BEGAN_MS, Pen, bad, between, good, page, raised, rows};

fn adopted(budget: &str) -> Body {
    let yaml = format!(
        "family: product-views\nsource: a\ntarget: b\ntopics: [product-views]\n\
         groups: [{{ name: ranker, freshness_budget: {budget} }}]\nreadiness: {{ require: [freshness] }}"
    );
    let plan = Plan::from_yaml("plan", &yaml).unwrap();
    Body::PlanAdopted { plan_hash: plan.hash(), plan: plan.canonical() }
}

fn freshness(p99_ms: u64) -> Body {
    let measurement = Measurement::new(Check::Freshness, Some(Side::Target), format!("p99 {p99_ms} ms"));
    Body::Measured(Box::new(measurement.about("ranker").with_value(p99_ms)))
}

fn complete(reason: &str, accepted: &[&str]) -> Body {
    Body::Requested {
        verb: "complete".into(),
        group: None,
        dry_run: false,
        reason: reason.into(),
        plan_hash: None,
        accepted: accepted.iter().map(|risk| (*risk).to_owned()).collect(),
    }
}

fn model(bundle: &str) -> ReportModel {
    report_model(bundle, &verify(bundle, None).unwrap())
}

#[test]
fn the_first_page_has_failures_that_a_raised_budget_made_pass_and_who_completed() {
    let mut pen = Pen::new();
    pen.after(1, adopted("2s"));
    for p99_ms in [300, 7_100, 5_870] {
        pen.after(1_000, freshness(p99_ms));
    }
    let failing = pen.report_after(9).verdict;
    assert!(failing.tone == Tone::Bad && failing.sentence.contains("domain freshness fails"), "{failing:?}");

    // Earlier versions recorded only the request of a blocked command.
    pen.after(1, complete("", &[])).after(1, complete("", &[]));
    pen.after(1, Body::Blocked { verb: "complete".into(), group: None, checks: vec!["readiness".into()] });
    pen.after(1, adopted("20s")).after(1, freshness(5_870));
    let attested = Measurement::new(Check::Attestation, None, "report 1042").about("recovery");
    pen.after(1, Body::Measured(Box::new(attested)));
    pen.after(1, complete("ticket 7", &["no deny ACL (--accept no-stop)"]));
    let (from, to) = (LinkState::Mirroring, LinkState::Completed);
    let report = pen.after(1, Body::LinkChanged { from, to, reason: String::new() }).report_after(9);
    assert_eq!(report.verdict.tone, Tone::Caution);
    let counts = "1 failed check, 1 loosened limit, 1 override, 1 attestation, 2 blocked commands.";
    assert!(report.verdict.sentence.ends_with(counts), "{:?}", report.verdict);

    let page = page(&pen.bundle(), None);
    let first_page = between(&page, "<main>", "<div class=\"appendix\">");
    for text in [
        "freshness of ranker on the target: p99 7100 ms exceeds groups[ranker].freshness_budget (2.0 s); 2 failures",
        "; passed at ",
        "groups[ranker].freshness_budget changed from 2s to 20s",
        "mara (operator) accepted for complete: no deny ACL (--accept no-stop); reason: ticket 7",
        "attested recovery without a measurement: report 1042",
        "complete did not lead to a completion",
        "complete was blocked by readiness; requested by mara (operator)",
        "mara (operator) approved the completion of the family",
    ] {
        assert!(first_page.contains(text), "{text}: {first_page}");
    }
}

#[test]
fn a_measurement_that_fails_only_under_a_later_plan_is_listed() {
    let report = Pen::new()
        .after(1, adopted("20s"))
        .after(1, freshness(5_870))
        .after(1, adopted("2s"))
        .report_after(9);
    assert_eq!(Vec::from_iter(report.findings.iter().map(|it| it.kind)), [FindingKind::FailedCheck]);
}

#[test]
fn open_access_is_a_failed_check_only_if_the_target_is_more_open_than_the_source() {
    let open = |side| {
        let shortfall = Shortfall::fail("no authorizer", "enable one");
        Body::Measured(Box::new(
            Measurement::new(Check::Access, Some(side), "open to everyone").lacking(shortfall),
        ))
    };
    let mut pen = Pen::new();
    let findings = pen.after(1, adopted("2s")).after(1, open(Side::Target)).report_after(9).findings;
    assert!(findings[0].sentence.contains("on the target: no authorizer"), "{findings:?}");
    assert!(pen.after(1, open(Side::Source)).report_after(9).findings.is_empty());
}

#[test]
fn the_verdict_bounds_the_time_in_which_no_service_mirrored() {
    let mut pen = Pen::new();
    let mentions =
        |report: ReportModel, text: &str| report.verdict.because.iter().any(|it| it.contains(text));
    assert!(!mentions(pen.linked().report_after(9), "restart"));
    // The first report has added a checkpoint after 20 ms.
    for down_ms in [43_020, 2_000] {
        pen.after(down_ms, Body::ClustersSeen { clusters: Vec::new() });
    }
    assert!(mentions(pen.report_after(9), "1 restart, and may have been down for 45 s"));
}

#[test]
fn a_failed_diff_and_a_gate_that_blocked_a_move_are_failed_checks() {
    assert!(model(&good()).findings.is_empty());
    let findings = model(&bad()).findings;
    assert_eq!(findings.len(), 2, "{findings:#?}");
    assert!(findings[0].sentence.starts_with("comparison of product-views: 2 differences"));
    assert!(findings[1].sentence.starts_with("gate mirror-lag in the rollback of session-ranker"));
}

#[test]
fn the_counts_of_the_kinds_are_those_of_the_bundle() {
    let bundle = bad();
    let report = model(&bundle);
    assert_eq!(report.entry_kinds.iter().map(|kind| kind.count.0).sum::<i64>(), report.chain.entries.0);
    for kind in &report.entry_kinds {
        let bodies = bundle.lines().skip(1).map(|line| Line::parse(line).unwrap().entry().unwrap().body);
        let named = bodies.filter(|body| serde_json::to_value(body).unwrap().get(&kind.name).is_some());
        assert_eq!(named.count() as i64, kind.count.0, "{kind:?}");
    }
    assert!(report.entry_kinds.iter().any(|kind| kind.name == "checkpoint" && kind.is_omitted));
}

#[test]
fn an_auditor_gets_no_instructions_for_operators() {
    let mut pen = Pen::new();
    pen.linked().alarm(&raised(AlarmKind::ConnectorFailed, "to-s3 has failed"), None);
    let (topic, reason) = ("product-views".into(), "re-created".into());
    pen.after(1, Body::PartitionHalted { topic, partition: 0, reason, fix: "act".into() });
    let sentence = "legacy is unreachable; fix: start it".to_owned();
    let report = pen
        .after(1, Body::Alarm { sentence, since_ms: BEGAN_MS, until_ms: None, alarm: None })
        .report_after(9);
    assert_eq!(report.alarms.len(), 3);
    assert!(rows(&report).iter().all(|row| !row.contains("fix:")), "{:?}", report.alarms);
}

#[test]
fn time_over_the_budget_is_on_the_first_page_and_in_a_chart_after_the_link_is_cancelled() {
    let period = Period {
        from_ms: BEGAN_MS + 1,
        until_ms: BEGAN_MS + 60_001,
        side: Side::Source,
        budget_ms: Some(2_000),
        worst_p99_ms: Some(7_100),
        is_lower_bound: false,
        records: 600,
        measured_ms: 60_000,
        over_budget_ms: 60_000,
        drill_ms: 0,
        idle_ms: 0,
    };
    let recorded = history::entries(Periods::from([("<i>ranker".to_owned(), vec![period])])).remove(0);
    let mut pen = Pen::new();
    pen.after(1, adopted("2s")).after(60_000, Body::Measured(Box::new(recorded)));
    let (from, to) = (LinkState::Mirroring, LinkState::Cancelled);
    let page = page(&pen.after(1, Body::LinkChanged { from, to, reason: String::new() }).bundle(), None);
    let verdict = between(&page, "<section class=\"verdict ", "</section>");
    assert!(verdict.contains("ranker on the source for 1 min (worst p99 7.1 s)"), "{verdict}");
    assert!(page.contains(r#"<path class="f-late""#) && !page.contains("<i>ranker"), "{page}");
}

#[test]
fn a_drills_hold_is_no_undone_cutover() {
    let (mut pen, verb) = (Pen::new(), MoveKind::Cutover);
    pen.linked().requested(1, "cutover", "a rehearsal", true).requested(1, "drill-burst", "capacity", false);
    pen.changed(1, 1, verb, GroupState::Preflight, "").changed(1, 1, verb, GroupState::Draining, "");
    pen.changed(10_000, 1, verb, GroupState::Undoing, &format!("{DRILL_HOLD} of 10 s has ended"));
    let hold = pen.changed(1, 1, verb, GroupState::OnSource, "").report_after(9).moves.remove(0);
    assert_eq!((hold.title.as_str(), hold.tone), ("Hold of session-ranker by a drill", Tone::Plain));
    assert_eq!(hold.asked.unwrap().reason, "capacity");
}

#[test]
fn the_gates_of_a_hold_do_not_pass_those_of_a_cutover() {
    let (mut pen, verb) = (Pen::new(), MoveKind::Cutover);
    pen.linked();
    for (attempt, verdict, is_hold) in [(1, Verdict::Fail, false), (2, Verdict::Pass, true)] {
        let gates = vec![GateRecord {
            gate: "pause".into(),
            limit: "at most 2s".into(),
            observed: None,
            age_ms: None,
            verdict,
            accepted: false,
            reason: "an estimate".into(),
        }];
        pen.changed(1, attempt, verb, GroupState::Preflight, "");
        pen.after(1, Body::GatesEvaluated { group: "session-ranker".into(), verb, verdict, gates, is_hold });
        pen.changed(1, attempt, verb, GroupState::OnSource, "");
    }
    let report = pen.report_after(9);
    assert_eq!(report.moves[1].title, "Hold of session-ranker by a drill");
    let failed = report.findings.iter().find(|finding| finding.sentence.starts_with("gate pause")).unwrap();
    assert!(failed.sentence.ends_with("no later pass is recorded"), "{}", failed.sentence);
}
