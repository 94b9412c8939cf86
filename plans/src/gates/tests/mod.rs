//! Each gate: what passes, what fails with which fix, what is not known.

mod applications;
mod fixes;

use super::*;
use crate::model::{FenceMode, GroupPlan, Plan, Security, TopicSelector, Uncommitted};
use crate::transition::{MoveKind, Untranslated};

const NOW_MS: i64 = 1_700_000_000_000;

fn plan() -> Plan {
    let mut plan = Plan::new("views", "legacy", "towpath");
    plan.topics = vec![TopicSelector::Name("views".into())];
    plan.groups = vec![GroupPlan::named("ranker")];
    plan
}

fn now<T>(value: T) -> Option<Observed<T>> {
    Some(Observed { value, at_ms: NOW_MS - 1_000 })
}

fn lag() -> LagObserved {
    LagObserved { topic: "views".into(), partition: 0, lag_ms: 100, lag_messages: 7, halted: None }
}

fn compared() -> DiffObserved {
    DiffObserved {
        topic: "views".into(),
        partition: 0,
        verdict: Verdict::Pass,
        compared_records: 900,
        differences: 0,
        compared_through: 900,
        uncompared_records: 50,
        uncompared_ms: 2_000,
    }
}

/// All is well.
fn well() -> Observations {
    Observations {
        has_left: false,
        writers_wait: false,
        replaced_members: 0,
        target_hides_acls: false,
        outputs: Default::default(),
        memberless_commits: None,
        unsupported_group: None,
        application: now(ApplicationObserved { target_has_transactions: true, ..Default::default() }),
        dirty_read: None,
        unobservable: Vec::new(),
        paused: Vec::new(),
        lag: now(vec![lag()]),
        diff: now(vec![compared()]),
        transactions: now(Vec::new()),
        members: now(MembersObserved {
            live: 3,
            held: 3,
            forwarded: 0,
            topics: vec!["views".into()],
            unreadable: Vec::new(),
            cannot_stay: false,
            topics_without_member: Vec::new(),
        }),
        mirrored: [("views".to_string(), "views".to_string())].into(),
        permissions: now(vec![permission(true)]),
        clock_skew: now(skew(3)),
        evidence: now(Ok(())),
        way_back: now(RollbackWindowObserved {
            reaches_ms: Some(7 * 86_400_000),
            limited_by: Some("views-0".into()),
        }),
        positions: now(positions()),
        rebalance_delay_ms: Some(3_000),
        rebalance_delay_failure: None,
        extra_pause_ms: 0,
        group_size_max: Some(5),
        seats: None,
        target_seats: None,
        open_files: now(OpenFilesObserved { open: 300, limit: Some(1_024), needed: 32 }),
        access: None,
        settings: Vec::new(),
        moved: Default::default(),
    }
}

#[test]
fn a_gate_advises_no_retry_if_the_cluster_lacks_the_request() {
    let cause = super::Unobservable {
        gate: GateName::OpenTransactions,
        reason: "no such API".into(),
        fix: "upgrade".into(),
    };
    let gate = refusing(&plan(), &Observations { transactions: None, unobservable: vec![cause], ..well() });
    assert_eq!((gate.verdict, &*gate.reason, &*gate.fix), (Verdict::Inconclusive, "no such API", "upgrade"));
}

#[test]
fn enough_members_do_not_make_up_for_a_topic_without_one() {
    let mut seen = well();
    seen.members.as_mut().unwrap().value.topics_without_member = vec!["carts".into()];
    let mut rolling = plan();
    rolling.groups[0].redeploy = crate::model::Redeploy::Rolling;
    for plan in [plan(), rolling] {
        let gate = refusing(&plan, &seen);
        assert_eq!((gate.name, gate.verdict), (GateName::MembersReady, Verdict::Fail));
        assert!(gate.reason.ends_with("subscribe to carts") && gate.fix.contains("of carts"), "{gate:?}");
    }
}

/// Where most groups stand.
fn positions() -> PositionsObserved {
    PositionsObserved { committed: 3, ..PositionsObserved::default() }
}

fn skew(largest_ms: u64) -> ClockSkewObserved {
    ClockSkewObserved { largest_ms, unseen: Vec::new() }
}

fn permission(granted: bool) -> Permission {
    Permission {
        is_assumed: false,
        what: "READ on group ranker".into(),
        granted,
        grant: "kafka-acls.sh --add ...".into(),
    }
}

fn judge(verb: MoveKind, plan: &Plan, seen: &Observations) -> GateReport {
    let group = &plan.groups[0];
    let report =
        evaluate(&GateContext { plan, group, verb, now_ms: NOW_MS, accepted: &[], is_share: false }, seen);
    report.gates.iter().for_each(assert_fix_names_its_overrides);
    report
}

fn assert_fix_names_its_overrides(gate: &Gate) {
    for spec in RISKS {
        let is_named = gate.fix.contains(&format!("--accept {}", spec.name));
        let is_offered = gate.overrides.iter().any(|offered| offered.risk == spec.risk);
        assert_eq!(is_named, is_offered, "--accept {}: {gate:#?}", spec.name);
    }
}

/// The one gate that stands in the way of a cutover.
fn refusing(plan: &Plan, seen: &Observations) -> Gate {
    let report = judge(MoveKind::Cutover, plan, seen);
    let refusing = report.refusing();
    assert_eq!(refusing.len(), 1, "{refusing:#?}");
    assert_eq!(report.verdict, refusing[0].verdict);
    assert!(!refusing[0].fix.is_empty() && !refusing[0].reason.is_empty());
    refusing[0].clone()
}

#[test]
fn everything_passes_when_all_is_well() {
    let report = judge(MoveKind::Cutover, &plan(), &well());
    assert_eq!(report.verdict, Verdict::Pass, "{report:#?}");
    assert_eq!(report.gates.len(), 16);
    assert!(report.gates.iter().all(|gate| gate.observed.is_some()));
    assert_eq!(report.records().len(), 16);
}

#[test]
fn nothing_observed_is_inconclusive_and_never_a_pass() {
    let report = judge(MoveKind::Cutover, &plan(), &Observations::default());
    assert_eq!(report.verdict, Verdict::Inconclusive);
    let passed: Vec<GateName> =
        report.gates.iter().filter(|gate| gate.verdict == Verdict::Pass).map(|gate| gate.name).collect();
    assert_eq!(passed, [GateName::After, GateName::Writes, GateName::Pause, GateName::Settings]);
    assert_eq!(GateReport::new(Vec::new()).verdict, Verdict::Inconclusive);
}

#[test]
fn an_old_observation_is_inconclusive_and_an_old_failure_stays_one() {
    let mut seen = well();
    seen.clock_skew = Some(Observed { value: skew(3), at_ms: NOW_MS - 30_001 });
    let gate = refusing(&plan(), &seen);
    assert_eq!(
        (gate.name, gate.verdict, gate.age_ms),
        (GateName::ClockSkew, Verdict::Inconclusive, Some(30_001))
    );
    seen.clock_skew = Some(Observed { value: skew(900), at_ms: NOW_MS - 30_001 });
    assert_eq!(refusing(&plan(), &seen).verdict, Verdict::Fail);
    seen.clock_skew = Some(Observed { value: skew(3), at_ms: NOW_MS - 30_000 });
    assert_eq!(judge(MoveKind::Cutover, &plan(), &seen).verdict, Verdict::Pass);
    seen.clock_skew = Some(Observed { value: skew(3), at_ms: NOW_MS + 501 });
    assert!(refusing(&plan(), &seen).reason.contains("in the future"));
}

#[test]
fn lag_fails_by_time_by_messages_and_by_a_halt() {
    let with = |change: fn(&mut LagObserved)| {
        let mut seen = well();
        let mut other = LagObserved { partition: 1, ..lag() };
        change(&mut other);
        seen.lag = now(vec![lag(), other]);
        let gate = refusing(&plan(), &seen);
        assert_eq!((gate.name, gate.verdict), (GateName::MirrorLag, Verdict::Fail));
        gate
    };
    assert!(with(|lag| lag.lag_ms = 2_001).reason.contains("views-1"));
    with(|lag| lag.lag_messages = 10_001);
    assert!(
        with(|lag| lag.halted = Some("the topic was created again".into())).reason.contains("created again")
    );
    let mut seen = well();
    seen.lag = now(vec![LagObserved { lag_ms: 2_000, lag_messages: 10_000, ..lag() }]);
    assert_eq!(judge(MoveKind::Cutover, &plan(), &seen).verdict, Verdict::Pass);
    seen.lag = now(Vec::new());
    assert_eq!(refusing(&plan(), &seen).verdict, Verdict::Inconclusive);
}

#[test]
fn the_diff_fails_on_a_difference_and_is_inconclusive_without_a_comparison() {
    let with = |partitions: Vec<DiffObserved>| {
        let mut seen = well();
        seen.diff = now(partitions);
        let report = judge(MoveKind::Cutover, &plan(), &seen);
        report.gates.into_iter().find(|gate| gate.name == GateName::Diff).unwrap()
    };
    let differs = with(vec![DiffObserved { differences: 1, verdict: Verdict::Fail, ..compared() }]);
    assert_eq!(differs.verdict, Verdict::Fail);
    let nothing = with(vec![DiffObserved { compared_records: 0, ..compared() }]);
    assert!(nothing.verdict == Verdict::Inconclusive && nothing.reason.contains("no records were compared"));
    let half =
        with(vec![compared(), DiffObserved { partition: 1, verdict: Verdict::Inconclusive, ..compared() }]);
    assert_eq!(half.verdict, Verdict::Inconclusive);
    // A topic that the group reads is not in the comparison at all.
    let other = with(vec![DiffObserved { topic: "carts".into(), ..compared() }]);
    assert!(other.verdict == Verdict::Inconclusive && other.reason.contains("views"));
}

#[test]
fn the_uncompared_tail_is_limited_in_records_and_in_time() {
    for (records, ms) in [(100_001, 0), (0, 60_001)] {
        let mut seen = well();
        seen.diff = now(vec![DiffObserved { uncompared_records: records, uncompared_ms: ms, ..compared() }]);
        assert_eq!(refusing(&plan(), &seen).name, GateName::DiffTail);
    }
}

#[test]
fn what_is_behind_only_wants_time_and_a_halt_or_a_difference_does_not() {
    let mut seen = well();
    assert!(!judge(MoveKind::Cutover, &plan(), &seen).may_pass_soon(), "nothing stands in the way");
    seen.lag = now(vec![LagObserved { lag_ms: 2_001, ..lag() }]);
    seen.diff = now(vec![DiffObserved { uncompared_ms: 60_001, ..compared() }]);
    seen.clock_skew = None;
    assert!(judge(MoveKind::Cutover, &plan(), &seen).may_pass_soon());
    let differs = DiffObserved { differences: 1, verdict: Verdict::Fail, ..compared() };
    let different = Observations { diff: now(vec![differs]), ..seen.clone() };
    assert!(!judge(MoveKind::Cutover, &plan(), &different).may_pass_soon());
    seen.lag = now(vec![LagObserved { lag_ms: 2_001, halted: Some("told to".into()), ..lag() }]);
    assert!(!judge(MoveKind::Cutover, &plan(), &seen).may_pass_soon());
}

#[test]
fn a_move_either_way_is_refused_before_the_service_runs_out_of_files() {
    let with = |open, limit| {
        let mut seen = well();
        seen.open_files = now(OpenFilesObserved { open, limit, needed: 32 });
        seen
    };
    let short = refusing(&plan(), &with(993, Some(1_024)));
    assert_eq!((short.name, short.verdict), (GateName::OpenFiles, Verdict::Fail));
    assert!(short.fix.contains("LimitNOFILE"), "{}", short.fix);
    assert_eq!(judge(MoveKind::Rollback, &plan(), &with(993, Some(1_024))).verdict, Verdict::Fail);
    for enough in [with(992, Some(1_024)), with(1_000_000, None)] {
        assert_eq!(judge(MoveKind::Cutover, &plan(), &enough).verdict, Verdict::Pass);
    }
}

#[test]
fn topics_without_a_record_are_compared_when_nothing_is_left_to_compare() {
    let mut seen = well();
    let empty = DiffObserved { compared_records: 0, uncompared_records: 0, uncompared_ms: 0, ..compared() };
    seen.diff = now(vec![empty.clone(), DiffObserved { partition: 1, ..empty.clone() }]);
    assert_eq!(judge(MoveKind::Cutover, &plan(), &seen).verdict, Verdict::Pass);
    seen.diff = now(vec![empty.clone(), DiffObserved { partition: 1, uncompared_records: 1, ..empty }]);
    assert_eq!(refusing(&plan(), &seen).verdict, Verdict::Inconclusive);
}

#[test]
fn a_partition_without_a_position_is_asked_about_until_the_plan_says_what_it_gets() {
    let mut seen = well();
    let without = |partition, records| UncommittedObserved { topic: "views".into(), partition, records };
    let uncommitted = vec![without(2, 1_000), without(5, 7)];
    seen.positions = now(PositionsObserved { uncommitted, ..positions() });
    let asked = refusing(&plan(), &seen);
    assert_eq!((asked.name, asked.verdict), (GateName::Positions, Verdict::Fail));
    for part in ["views-2 (1000 records), views-5 (7 records)", "would deliver up to 1007 records", "latest"]
    {
        assert!(asked.reason.contains(part), "{part}: {}", asked.reason);
    }
    assert!(asked.fix.contains("`uncommitted: earliest`") && asked.fix.contains("groups[ranker]"));
    assert!(asked.catching_up, "a member that has just begun commits within seconds");
    seen.members.as_mut().unwrap().value.live = 0;
    assert!(!refusing(&plan(), &seen).catching_up, "no member is there that might commit");

    let mut said = plan();
    let cases = [
        (Uncommitted::Earliest, "earliest, 1007 records may be redelivered"),
        (Uncommitted::Latest, "latest, 1007 records skipped"),
        (Uncommitted::NoPosition, "auto.offset.reset decides"),
    ];
    for (rule, what) in cases {
        said.groups[0].uncommitted = rule;
        let report = judge(MoveKind::Cutover, &said, &seen);
        let gate = report.gates.iter().find(|gate| gate.name == GateName::Positions).unwrap();
        assert_eq!(report.verdict, Verdict::Pass);
        assert!(gate.observed.as_ref().unwrap().contains(what), "{gate:?}");
    }
    assert_eq!(judge(MoveKind::Rollback, &plan(), &seen).verdict, Verdict::Pass);
}

#[test]
fn what_was_lost_before_the_move_is_named_and_keeps_nobody_from_moving() {
    let mut seen = well();
    let at = |partition, offset| OutsideObserved {
        topic: "views".into(),
        partition,
        offset,
        log_start: 1_000,
        high_watermark: 2_000,
    };
    seen.positions = now(PositionsObserved { outside: vec![at(0, 500), at(1, 2_001)], ..positions() });
    for verb in [MoveKind::Cutover, MoveKind::Rollback] {
        let report = judge(verb, &plan(), &seen);
        let gate = report.gates.iter().find(|gate| gate.name == GateName::Positions).unwrap();
        assert_eq!(report.verdict, Verdict::Pass);
        let observed = gate.observed.as_deref().unwrap();
        assert!(observed.contains("views-0: offsets 500 to 999 were deleted before the move"), "{observed}");
        assert!(
            observed.contains("views-1: committed offset 2001 is past the end offset 2000"),
            "{observed}"
        );
    }
}

#[test]
fn a_position_that_the_other_side_cannot_take_yet_is_waited_for() {
    let mut seen = well();
    let (topic, reason) = ("views".to_string(), "past the end of the mirrored records".to_string());
    let untranslated = vec![Untranslated { topic, partition: 0, offset: 9, reason }];
    seen.positions = now(PositionsObserved { untranslated, ..positions() });
    let gate = refusing(&plan(), &seen);
    assert!(gate.catching_up && gate.reason.contains("views-0 at offset 9: past the end"), "{gate:?}");
    assert_eq!(judge(MoveKind::Rollback, &plan(), &seen).verdict, Verdict::Fail);
}

#[test]
fn a_join_that_the_source_holds_for_longer_than_the_pause_may_last_is_found_before_the_fence() {
    let mut seen = well();
    seen.rebalance_delay_ms = Some(5_000);
    assert_eq!(
        judge(MoveKind::Cutover, &plan(), &seen).verdict,
        Verdict::Pass,
        "the holder joins its members"
    );
    let members = seen.members.as_mut().unwrap();
    let live = std::mem::take(&mut members.value.live);
    let gate = refusing(&plan(), &seen);
    assert!(gate.name == GateName::Pause && gate.reason.contains("group.initial.rebalance.delay.ms"));
    let allowed = Observations { extra_pause_ms: 5_000, ..seen.clone() };
    assert_eq!(judge(MoveKind::Cutover, &plan(), &allowed).verdict, Verdict::Pass);
    seen.members.as_mut().unwrap().value.live = live;
    let mut overlapping = plan();
    overlapping.groups[0].overlap_wait_ms = 2_000;
    seen.rebalance_delay_ms = Some(3_000);
    assert_eq!(judge(MoveKind::Cutover, &overlapping, &seen).verdict, Verdict::Pass, "no member is evicted");
    overlapping.groups[0].fence = FenceMode::Evict;
    assert_eq!(refusing(&overlapping, &seen).name, GateName::Pause);
    seen.members.as_mut().unwrap().value.live = 0;
    let report = judge(MoveKind::Cutover, &overlapping, &seen);
    assert!(report.refusing().iter().all(|gate| gate.name != GateName::Pause), "{report:?}");
    for delay_ms in [None, Some(0), Some(4_999)] {
        seen.rebalance_delay_ms = delay_ms;
        assert_eq!(judge(MoveKind::Cutover, &plan(), &seen).verdict, Verdict::Pass);
    }
}

#[test]
fn a_failed_request_for_the_join_delay_blocks_only_a_group_that_the_delay_affects() {
    let rebalance_delay_failure = Some("timed out".to_owned());
    let mut seen = Observations { rebalance_delay_ms: None, rebalance_delay_failure, ..well() };
    assert_eq!(judge(MoveKind::Cutover, &plan(), &seen).verdict, Verdict::Pass);
    seen.members.as_mut().unwrap().value.live = 0;
    let gate = refusing(&plan(), &seen);
    assert_eq!((gate.name, gate.verdict), (GateName::Pause, Verdict::Inconclusive));
}

#[test]
fn a_source_that_never_reports_its_join_delay_is_evaluated_with_the_default_of_kafka() {
    let mut seen = Observations { rebalance_delay_ms: None, ..well() };
    seen.members.as_mut().unwrap().value.live = 0;
    let report = judge(MoveKind::Cutover, &plan(), &seen);
    assert_eq!(report.verdict, Verdict::Pass);
    let gate = report.gates.iter().find(|gate| gate.name == GateName::Pause).unwrap();
    assert!(gate.observed.as_ref().unwrap().contains("assuming Kafka's default"), "{gate:?}");
    let mut hurried = plan();
    hurried.groups[0].pause_max_ms = 3_000;
    let gate = refusing(&hurried, &seen);
    assert_eq!((gate.name, gate.verdict), (GateName::Pause, Verdict::Fail));
}

#[test]
fn a_soak_counts_only_the_alarms_that_stop_a_migration() {
    use crate::alarms::{Alarm, AlarmKind};
    let plan = plan();
    let verdict = |kind| {
        let moved = now(MovedObserved { alarms: vec![Alarm::new(kind, "", "")], ..MovedObserved::default() });
        let context = GateContext {
            plan: &plan,
            group: &plan.groups[0],
            verb: MoveKind::Cutover,
            now_ms: moved.as_ref().unwrap().at_ms,
            accepted: &[],
            is_share: false,
        };
        let report = evaluate_soak(&context, &well(), moved.as_ref());
        report.gates.iter().find(|gate| gate.name == GateName::Alarms).unwrap().verdict
    };
    assert_eq!(
        [AlarmKind::HoldExpired, AlarmKind::KeysReordered].map(verdict),
        [Verdict::Fail, Verdict::Pass]
    );
}

#[test]
fn a_group_that_is_to_be_held_needs_two_free_places() {
    let mut seen = Observations { group_size_max: Some(4), ..well() };
    let gate = refusing(&plan(), &seen);
    assert!(gate.name == GateName::Members && gate.fix.contains("to at least 5"), "{gate:?}");
    let mut fenced = plan();
    fenced.groups[0].fence = FenceMode::Evict;
    assert_eq!(judge(MoveKind::Cutover, &fenced, &seen).verdict, Verdict::Pass);
    seen.group_size_max = None;
    assert_eq!(judge(MoveKind::Cutover, &plan(), &seen).verdict, Verdict::Pass);
}

#[test]
fn a_pending_commit_of_offsets_fails_unless_the_plan_names_its_producer() {
    let open = |topic: &str, open_ms: u64| TransactionObserved {
        topic: topic.into(),
        partition: 4,
        first_offset: 0,
        producer_id: 12,
        is_on_target: false,
        transactional_id: Some("joiner-0".into()),
        open_ms,
    };
    let mut seen = well();
    seen.transactions = now(vec![open("__consumer_offsets", 5)]);
    assert!(refusing(&plan(), &seen).fix.contains("groups[ranker].transactional_ids"));
    let mut named = plan();
    named.groups[0].transactional_ids = vec!["joiner-0".into()];
    assert_eq!(judge(MoveKind::Cutover, &named, &seen).verdict, Verdict::Pass);
    // Of two that are open, either may be the one.
    let other = TransactionObserved { transactional_id: None, ..open("__consumer_offsets", 5) };
    seen.transactions = now(vec![other, open("__consumer_offsets", 5)]);
    let reason = refusing(&plan(), &seen).reason;
    assert!(reason.contains("an unknown transactional id") && reason.contains("joiner-0"), "{reason}");
    seen.transactions = now(vec![open("views", 900_000)]);
    assert_eq!(judge(MoveKind::Cutover, &plan(), &seen).verdict, Verdict::Pass);
    seen.transactions = now(vec![open("views", 900_001)]);
    assert!(
        refusing(&plan(), &seen)
            .reason
            .contains("joiner-0 (producer 12) has a hanging transaction on views-4")
    );
}

#[test]
fn a_group_that_reads_what_no_link_mirrors_fails_by_name() {
    let mut seen = well();
    let members = MembersObserved {
        live: 1,
        held: 1,
        forwarded: 0,
        topics: vec!["views".into(), "carts".into()],
        unreadable: Vec::new(),
        cannot_stay: false,
        topics_without_member: Vec::new(),
    };
    seen.members = now(members.clone());
    let report = judge(MoveKind::Cutover, &plan(), &seen);
    let gate = report.gates.iter().find(|gate| gate.name == GateName::Members).unwrap();
    assert!(gate.verdict == Verdict::Fail && gate.reason.contains("no link mirrors carts"));
    let unreadable = vec!["connect-1".to_string()];
    seen.members = now(MembersObserved { topics: vec!["views".into()], unreadable, ..members });
    assert_eq!(refusing(&plan(), &seen).verdict, Verdict::Inconclusive);
}

#[test]
fn a_group_that_cannot_be_held_is_told_before_it_moves() {
    let told = |cannot_stay: bool| {
        let mut seen = well();
        seen.members.as_mut().unwrap().value.cannot_stay = cannot_stay;
        let report = judge(MoveKind::Cutover, &plan(), &seen);
        assert_eq!(report.verdict, Verdict::Pass);
        let gate = report.gates.into_iter().find(|gate| gate.name == GateName::Members).unwrap();
        gate.observed.unwrap().contains("cannot be held")
    };
    assert_eq!((told(false), told(true)), (false, true));
}

#[test]
fn a_target_that_cannot_hold_kip_848_members_is_named_with_its_config() {
    let mut seen = well();
    seen.members.as_mut().unwrap().value.held = 0;
    let assignors = Some("uniform".into());
    seen.target_seats = Some(SeatsObserved { is_supported: true, assignors, ..SeatsObserved::default() });
    let gate = refusing(&plan(), &seen);
    assert_eq!(gate.name, GateName::MembersReady);
    assert!(gate.observed.unwrap().contains("group.consumer.assignors (uniform)"));
    assert!(gate.fix.starts_with("append `range`"), "{}", gate.fix);
}

#[test]
fn a_cutover_without_successors_is_refused_unless_the_outage_is_accepted() {
    let mut seen = well();
    seen.members = now(MembersObserved {
        live: 3,
        held: 2,
        forwarded: 0,
        topics: vec!["views".into()],
        unreadable: Vec::new(),
        cannot_stay: false,
        topics_without_member: Vec::new(),
    });
    let gate = refusing(&plan(), &seen);
    assert!(gate.name == GateName::MembersReady && gate.fix.contains("--accept members-ready"));
    let plan = plan();
    let context = GateContext {
        plan: &plan,
        group: &plan.groups[0],
        verb: MoveKind::Cutover,
        now_ms: NOW_MS,
        accepted: &[super::Risk::MembersReady],
        is_share: false,
    };
    let share = GateContext { accepted: &[], is_share: true, ..context };
    assert_eq!(evaluate(&share, &seen).verdict, Verdict::Pass, "one is enough to try a share");
    let report = evaluate(&context, &seen);
    assert_eq!(report.verdict, Verdict::Pass);
    let gate = report.gates.iter().find(|gate| gate.name == GateName::MembersReady).unwrap();
    assert!(gate.accepted && gate.verdict == Verdict::Fail, "the verdict is kept");
}

#[test]
fn permissions_evidence_skew_and_way_back_each_refuse_with_their_fix() {
    let mut seen = well();
    seen.permissions = now(vec![permission(true), permission(false)]);
    assert_eq!(refusing(&plan(), &seen).fix, "kafka-acls.sh --add ...");
    let mut seen = well();
    seen.evidence = now(Err("503 slow down".into()));
    assert_eq!(refusing(&plan(), &seen).reason, "503 slow down");
    let mut seen = well();
    seen.clock_skew = now(skew(501));
    assert_eq!(refusing(&plan(), &seen).name, GateName::ClockSkew);
    let unseen = vec!["source".to_string()];
    seen.clock_skew = now(ClockSkewObserved { largest_ms: 3, unseen: unseen.clone() });
    let report = judge(MoveKind::Cutover, &plan(), &seen);
    let gate = report.gates.iter().find(|gate| gate.name == GateName::ClockSkew).unwrap();
    assert_eq!(
        (gate.verdict, gate.observed.as_deref()),
        (Verdict::Pass, Some("3 ms; unknown: source")),
        "a cluster that does not report its clock blocks no move"
    );
    assert!(gate.reason.contains("the clock of the source is unknown"), "{}", gate.reason);
    seen.clock_skew = now(ClockSkewObserved { largest_ms: 501, unseen });
    assert_eq!(refusing(&plan(), &seen).name, GateName::ClockSkew);
    let mut seen = well();
    seen.way_back =
        now(RollbackWindowObserved { reaches_ms: Some(3_600_000), limited_by: Some("views-2".into()) });
    assert_eq!(refusing(&plan(), &seen).observed.unwrap(), "1 h, limited by views-2");
    seen.way_back = now(RollbackWindowObserved { reaches_ms: None, limited_by: None });
    assert_eq!(judge(MoveKind::Cutover, &plan(), &seen).verdict, Verdict::Pass);
}

#[test]
fn order_and_writing_groups_are_refused_by_name() {
    let mut plan = plan();
    plan.groups[0].after = vec!["archive".into()];
    let mut seen = well();
    assert!(refusing(&plan, &seen).fix.contains("cut over archive first"));
    let stopped = Observations { has_left: true, ..well() };
    assert_eq!(judge(MoveKind::Cutover, &plan, &stopped).verdict, Verdict::Pass);
    seen.moved.insert("archive".into(), true);
    assert_eq!(judge(MoveKind::Cutover, &plan, &seen).verdict, Verdict::Pass);
    plan.groups[0].writes = vec!["alerts".into()];
    assert_eq!(judge(MoveKind::Cutover, &plan, &seen).verdict, Verdict::Pass);
    plan.groups[0].writes = vec!["views".into()];
    assert_eq!(refusing(&plan, &seen).name, GateName::Writes);
    use OutputObserved as O;
    // Whether it may move: there, back, and there with transactions.
    for (output, expected) in [
        (O::NotForwarded, [false, true, false]),
        (O::Forwarded, [true, true, false]),
        (O::Promoted, [true, false, false]),
        (O::OneWay, [true, true, false]),
        (O::BothWays, [true, true, true]),
    ] {
        seen.outputs.insert("views".into(), output);
        let mut transactional = plan.clone();
        transactional.groups[0].transactional_ids = vec!["scorer-1".into()];
        let moves =
            [(MoveKind::Cutover, &plan), (MoveKind::Rollback, &plan), (MoveKind::Cutover, &transactional)];
        assert_eq!(
            moves.map(|(verb, plan)| judge(verb, plan, &seen).verdict == Verdict::Pass),
            expected,
            "{output:?}"
        );
    }
}

#[test]
fn a_rollback_asks_for_nothing_but_what_its_steps_need() {
    let mut seen = well();
    seen.members = now(MembersObserved {
        live: 3,
        held: 0,
        forwarded: 0,
        topics: Vec::new(),
        unreadable: Vec::new(),
        cannot_stay: false,
        topics_without_member: Vec::new(),
    });
    seen.diff = now(vec![DiffObserved { differences: 9, verdict: Verdict::Fail, ..compared() }]);
    seen.lag = None;
    seen.way_back = None;
    let report = judge(MoveKind::Rollback, &plan(), &seen);
    assert_eq!(report.verdict, Verdict::Pass, "{report:#?}");
    seen.permissions = now(vec![permission(false)]);
    assert_eq!(judge(MoveKind::Rollback, &plan(), &seen).verdict, Verdict::Fail);
}

#[test]
fn what_another_familys_link_carries_is_mended_there() {
    let mut plan = plan();
    plan.uses = vec!["prices".into()];
    let mut seen = well();
    seen.members.as_mut().unwrap().value.topics.push("prices".into());
    seen.mirrored.insert("prices".into(), "pricing".into());
    let mut prices = DiffObserved { topic: "prices".into(), ..compared() };
    seen.diff.as_mut().unwrap().value.push(prices.clone());
    seen.lag.as_mut().unwrap().value.push(LagObserved { topic: "prices".into(), ..lag() });
    assert_eq!(judge(MoveKind::Cutover, &plan, &seen).verdict, Verdict::Pass);

    seen.diff.as_mut().unwrap().value.pop();
    assert_eq!(refusing(&plan, &seen).fix, "run `towpath diff pricing` and wait for its verdict");
    prices.differences = 1;
    seen.diff.as_mut().unwrap().value.push(prices);
    assert!(refusing(&plan, &seen).fix.contains("`towpath diff pricing`"));
    seen.diff = well().diff;
    seen.members = well().members;
    seen.lag.as_mut().unwrap().value[1].halted = Some("re-created".into());
    assert!(refusing(&plan, &seen).fix.contains("`towpath resume pricing`"));
}

#[test]
fn settings_that_differ_are_told_and_keep_nobody_from_moving() {
    let mut seen = well();
    seen.settings = (1..=5).map(|number| format!("views: difference {number}")).collect();
    let report = judge(MoveKind::Cutover, &plan(), &seen);
    let gate = report.gates.iter().find(|gate| gate.name == GateName::Settings).unwrap();
    let observed = gate.observed.as_deref().unwrap();
    assert!(
        observed.contains("difference 3; and 2 more differences, see `towpath status views`"),
        "{observed}"
    );
    assert_eq!(report.verdict, Verdict::Pass);
}

#[test]
fn a_consumer_that_could_not_log_in_or_read_at_the_target_stops_the_move_where_security_is_copied() {
    let plan = Plan { security: Security::Copy, ..plan() };
    let with = |access: AccessObserved| Observations { access: now(access), ..well() };
    let names = |names: &[&str]| names.iter().map(|name| name.to_string()).collect::<Vec<_>>();
    let good = AccessObserved {
        leaving: names(&["User:ann"]),
        arriving: names(&["User:ann"]),
        ..AccessObserved::default()
    };
    assert_eq!(judge(MoveKind::Cutover, &plan, &with(good.clone())).verdict, Verdict::Pass);
    assert_eq!(refusing(&plan, &well()).verdict, Verdict::Inconclusive, "not observed");
    assert_eq!(judge(MoveKind::Rollback, &plan, &well()).verdict, Verdict::Pass);

    let gate = refusing(&plan, &with(AccessObserved { without_password: names(&["ann"]), ..good.clone() }));
    assert_eq!((gate.name, gate.verdict), (GateName::Access, Verdict::Fail));
    assert!(gate.reason.contains("ann has no password on the target"), "{}", gate.reason);
    assert!(gate.fix.contains("clusters.towpath.users"), "{}", gate.fix);

    let refused = AccessObserved { refused: vec![permission(false)], ..good.clone() };
    let gate = refusing(&plan, &with(refused));
    assert!(gate.reason.contains("READ on group ranker") && gate.fix.contains("kafka-acls.sh"), "{gate:?}");

    // Who retires the source denies its topics: a rollback would leave the group standing.
    let denied = with(AccessObserved { refused: vec![permission(false)], ..good.clone() });
    let report = judge(MoveKind::Rollback, &plan, &denied);
    assert_eq!(report.verdict, Verdict::Fail);
    assert!(report.refusing()[0].limit.contains("consumers of the target can authenticate"), "{report:?}");
    assert!(!report.refusing()[0].fix.contains("--accept"), "{report:?}");
    assert!(report.refusing()[0].overrides.is_empty(), "{report:?}");
    let without_acls = with(AccessObserved {
        refused: vec![permission(false)],
        is_denied_only_by_default: true,
        ..good.clone()
    });
    let report = judge(MoveKind::Rollback, &plan, &without_acls);
    assert!(report.refusing()[0].fix.contains("--accept access"), "{report:?}");
    assert_eq!(report.refusing()[0].overrides.len(), 1, "{report:?}");
    assert_eq!(refusing(&plan, &without_acls).overrides.len(), 1);
    let group = &plan.groups[0];
    let context = GateContext {
        plan: &plan,
        group,
        verb: MoveKind::Rollback,
        now_ms: NOW_MS,
        accepted: &[super::Risk::Access],
        is_share: false,
    };
    assert_eq!(evaluate(&context, &denied).verdict, Verdict::Pass);
    let context = GateContext { verb: MoveKind::Cutover, ..context };
    assert_eq!(
        [&denied, &without_acls].map(|seen| evaluate(&context, seen).verdict),
        [Verdict::Fail, Verdict::Pass]
    );

    // A certificate's owner has no password anywhere.
    let other = AccessObserved { other_logins: names(&["CN=ann"]), ..good.clone() };
    let report = judge(MoveKind::Cutover, &plan, &with(other));
    let gate = report.gates.iter().find(|gate| gate.name == GateName::Access).unwrap();
    assert!(gate.verdict == Verdict::Pass && gate.reason.contains("CN=ann"), "{gate:?}");
}

#[test]
fn a_group_that_no_acl_of_the_source_names_needs_one_at_the_target() {
    let plan = Plan { security: Security::Copy, ..plan() };
    let with = |access: AccessObserved| Observations { access: now(access), ..well() };
    let gate = refusing(&plan, &with(AccessObserved::default()));
    assert!(gate.verdict == Verdict::Fail && gate.reason.contains("super users"), "{gate:?}");
    let given = AccessObserved { arriving: vec!["User:ann".into()], ..AccessObserved::default() };
    assert_eq!(judge(MoveKind::Cutover, &plan, &with(given)).verdict, Verdict::Pass);
}

#[test]
fn a_paused_mirror_blocks_a_move_although_its_last_lag_is_small() {
    let seen = Observations { paused: vec!["prices".into()], ..well() };
    let gate = refusing(&plan(), &seen);
    assert_eq!((gate.name, gate.fix.as_str()), (GateName::MirrorLag, "towpath resume prices"));
    assert!(!judge(MoveKind::Cutover, &plan(), &seen).may_pass_soon());
    assert_eq!(judge(MoveKind::Rollback, &plan(), &seen).refusing(), [&gate]);
}

#[test]
fn commits_without_members_block_a_cutover_until_they_stop() {
    let commits = MemberlessObserved { last_ago_ms: 300, stopped_after_ms: 10_000, is_accepted: true };
    let seen = Observations { memberless_commits: Some(commits), ..well() };
    assert_eq!(judge(MoveKind::Cutover, &plan(), &seen).verdict, Verdict::Pass);
    let seen = Observations {
        memberless_commits: Some(MemberlessObserved { is_accepted: false, ..commits }),
        ..well()
    };
    let gate = refusing(&plan(), &seen);
    assert_eq!((gate.name, gate.verdict, gate.catching_up), (GateName::Members, Verdict::Fail, true));
    assert!(gate.reason.contains("assign()") && gate.fix.contains("stop the consumer on legacy"), "{gate:?}");
}

#[test]
fn streams_groups_and_share_groups_are_named_and_blocked() {
    for (group_type, name) in [("streams", "streams group (KIP-1071)"), ("share", "share group (KIP-932)")] {
        let seen = Observations { unsupported_group: UnsupportedGroup::of(group_type), ..well() };
        let gate = refusing(&plan(), &seen);
        assert_eq!((gate.name, gate.verdict, gate.catching_up), (GateName::Members, Verdict::Fail, false));
        assert!(gate.reason.contains(name), "{gate:?}");
    }
    assert_eq!(["classic", "consumer", ""].map(UnsupportedGroup::of), [None; 3]);
}

#[test]
fn a_rolling_group_is_ready_when_half_of_its_instances_connect_through_the_target() {
    let mut plan = plan();
    plan.groups[0].redeploy = crate::model::Redeploy::Rolling;
    for (live, forwarded, verdict) in [
        (3, 0, Verdict::Fail),
        (3, 1, Verdict::Fail),
        (2, 1, Verdict::Pass),
        (1, 1, Verdict::Pass),
        (0, 0, Verdict::Pass),
    ] {
        let mut seen = well();
        let members = &mut seen.members.as_mut().unwrap().value;
        (members.live, members.forwarded, members.held) = (live, forwarded, 0);
        assert_eq!(judge(MoveKind::Cutover, &plan, &seen).verdict, verdict, "{forwarded} of {live}");
    }
}
