//! What verification reports about a bundle, and what the report shows of its entries.

use towpath_dashboards::report::{ReportModel, Tone};
use towpath_plans::alarms::{Alarm, AlarmKind, Severity, Starvation};
use towpath_plans::diff::DifferenceCounts;
use towpath_plans::evidence::{
    Actor, Body, Chain, ClusterIdentity, DifferenceSample, GateRecord, Line, MemberTrace, PartitionCompared,
    PauseKind, PublicKey, RangeCompared, Signer, Translation, UncomparedRange, export, verify,
};
use towpath_plans::gates::Verdict;
use towpath_plans::transition::{GroupState, LinkState, MoveKind, Origin};
use towpath_plans::{PlanHash, Side};
use towpath_wording::report::report;

mod findings;

const BEGAN_MS: i64 = 1_795_438_897_123;

/// Writes a chain by hand; each entry is 1.3 s after the one before unless stated otherwise.
struct Pen {
    chain: Chain,
    key: Signer,
    lines: Vec<Line>,
    at_ms: i64,
}

impl Pen {
    fn new() -> Pen {
        let cluster =
            |side, name: &str, id: &str| ClusterIdentity { side, name: name.into(), cluster_id: id.into() };
        let key = Signer::from_seed([7; 32]);
        let mut chain = Chain::new("product-views", "towpath 0.1.0");
        let clusters = vec![
            cluster(Side::Source, "legacy", "rJ0eN8sTQm2cHk1vXw3yZA"),
            cluster(Side::Target, "towpath", "3f0c2e6a-7d41-4b19-9f57-0d8b8a5c1e22"),
        ];
        let lines = vec![chain.open(BEGAN_MS, &key, clusters)];
        Pen { chain, key, lines, at_ms: BEGAN_MS }
    }

    fn after(&mut self, ms: i64, body: Body) -> &mut Pen {
        self.at_ms += ms;
        let actor = matches!(body, Body::Requested { .. } | Body::Blocked { .. }).then(|| Actor {
            name: "mara".into(),
            authenticated: true,
            role: "operator".into(),
        });
        self.lines.push(self.chain.append(self.at_ms, actor, body));
        self
    }

    fn bundle(&mut self) -> String {
        self.lines.push(self.chain.checkpoint(self.at_ms + 20, &self.key));
        export("product-views", "towpath 0.1.0", self.at_ms + 1_000, &self.lines, Some(&self.key))
    }

    fn changed(&mut self, ms: i64, attempt: u64, verb: MoveKind, to: GroupState, because: &str) -> &mut Pen {
        let body = Body::GroupChanged {
            group: "session-ranker".into(),
            attempt,
            verb: Some(verb),
            from: to,
            to,
            because: because.into(),
            at_ms: self.at_ms + ms,
        };
        self.after(ms, body)
    }

    fn linked(&mut self) -> &mut Pen {
        let plan_hash = PlanHash([0x3c; 32]);
        self.after(40, Body::PlanAdopted { plan_hash, plan: "{}".into() });
        self.after(
            300,
            Body::TopicLinked {
                topic: "product-views".into(),
                source_topic_id: "8f14e45f-ceea-467f-a8d1-2f3b1a0c9d55".into(),
                target_topic_id: "c9f0f895-fb98-4b91-99f5-1fd0297e236d".into(),
                partitions: 6,
                config_differences: vec![
                    "min.insync.replicas: 2 on the source, 1 on the target: durability is the store's".into(),
                ],
            },
        );
        self.after(
            80,
            Body::LinkChanged { from: LinkState::Created, to: LinkState::Mirroring, reason: String::new() },
        )
    }

    fn compared(
        &mut self,
        ms: i64,
        verdict: Verdict,
        counts: DifferenceCounts,
        samples: Vec<DifferenceSample>,
    ) -> &mut Pen {
        self.at_ms += ms;
        let at_ms = self.at_ms;
        let partitions: Vec<_> = (0..6)
            .map(|partition| {
                let through = 201_334 + i64::from(partition) * 977;
                let (topic, records) = ("product-views".to_owned(), through as u64 - 12);
                PartitionCompared { topic, partition, from: 12, through, records, at_ms, offsets: None }
            })
            .collect();
        let ranges = partitions
            .iter()
            .map(|p| RangeCompared {
                topic: p.topic.clone(),
                partition: p.partition,
                from: p.from,
                to: p.through,
                source_records: p.records,
                target_records: p.records,
                source_digest: "5d41402a".into(),
                target_digest: if p.partition == 3 && !samples.is_empty() { "ffff" } else { "5d41402a" }
                    .into(),
                digest_kind: None,
            })
            .collect();
        self.after(0, Body::RangesCompared { ranges, workers: Vec::new() });
        self.after(5, Body::DiffVerdict { verdict, partitions, counts, samples, workers: Vec::new() })
    }

    fn requested(&mut self, ms: i64, verb: &str, reason: &str, dry_run: bool) -> &mut Pen {
        let (group, reason) = (Some("session-ranker".into()), reason.into());
        let plan_hash = Some(PlanHash([0x3c; 32]));
        self.after(
            ms,
            Body::Requested { verb: verb.into(), group, dry_run, reason, plan_hash, accepted: Vec::new() },
        )
    }

    fn gates(&mut self, verb: MoveKind, lag: Verdict) -> &mut Pen {
        let gate = |gate: &str, limit: &str, observed: &str, verdict, reason: &str| GateRecord {
            gate: gate.into(),
            limit: limit.into(),
            observed: Some(observed.into()),
            age_ms: Some(640),
            verdict,
            accepted: false,
            reason: reason.into(),
        };
        let gates = vec![
            gate("mirror-lag", "at most 2s", "84ms", lag, "product-views-3 is the slowest"),
            gate(
                "diff",
                "pass, at most 100000 records behind",
                "pass, 12 records behind",
                Verdict::Pass,
                "all partitions compared through",
            ),
            gate(
                "members-ready",
                "3 held at the target",
                "3 held",
                Verdict::Pass,
                "as many as live on the source",
            ),
            gate("way-back", "at least 1d", "6d 4h", Verdict::Pass, "limited by product-views-2"),
        ];
        let group = "session-ranker".into();
        self.after(35, Body::GatesEvaluated { group, verb, verdict: lag, gates, is_hold: false })
    }

    fn cutover(&mut self, attempt: u64) -> &mut Pen {
        let verb = MoveKind::Cutover;
        self.requested(60_000, "cutover", "rehearsed on Tuesday, window agreed with ranking", false);
        self.changed(12, attempt, verb, GroupState::Preflight, "");
        self.gates(MoveKind::Cutover, Verdict::Pass);
        self.changed(8, attempt, verb, GroupState::Fencing, "all gates pass");
        let member = |client: &str| MemberTrace {
            client_id: client.into(),
            host: "host:9f2b6a0d7c31e58844b6f1d2a7c09e13".into(),
            instance_id: None,
        };
        self.after(
            14,
            Body::Fenced {
                group: "session-ranker".into(),
                attempt,
                member_id: "towpath-fence-product-views-0b7c".into(),
                generation: 43,
                held: Vec::new(),
                evicted: vec![member("ranker-0"), member("ranker-1"), member("ranker-2")],
            },
        );
        self.changed(3, attempt, verb, GroupState::Draining, "the fence stands since generation 43");
        self.changed(
            96,
            attempt,
            verb,
            GroupState::FinalOffsets,
            "the mirror has reached the high watermark of the fence",
        );
        self.changed(41, attempt, verb, GroupState::Recorded, "6 final offsets");
        self.finals(attempt, MoveKind::Cutover);
        self.changed(22, attempt, verb, GroupState::Verifying, "the coordinator has switched");
        let (group, verdict) = ("session-ranker".to_owned(), Vec::new());
        self.after(
            310,
            Body::Resumed {
                group: group.clone(),
                attempt,
                side: Side::Target,
                alarms: verdict,
                redelivery: None,
            },
        );
        for (kind, pause_ms) in [(PauseKind::Delivered, 412), (PauseKind::Possible, 176)] {
            let group = group.clone();
            self.after(
                1,
                Body::PauseMeasured {
                    group,
                    attempt,
                    verb: MoveKind::Cutover,
                    kind,
                    pause_ms,
                    limit_ms: 5_000,
                    basis: None,
                },
            );
        }
        self.changed(9, attempt, verb, GroupState::OnTarget, "verified")
    }

    fn alarm(&mut self, alarm: &Alarm, until_ms: Option<i64>) -> &mut Pen {
        let (sentence, since_ms) = (alarm.to_string(), alarm.since_ms);
        self.after(1, Body::Alarm { sentence, since_ms, until_ms, alarm: Some(Box::new(alarm.clone())) })
    }

    fn restarted(&mut self) -> &mut Pen {
        self.after(1_000, Body::ClustersSeen { clusters: Vec::new() })
    }

    /// The report after a diff that passes `ms` later.
    fn report_after(&mut self, ms: i64) -> ReportModel {
        let bundle = self.compared(ms, Verdict::Pass, DifferenceCounts::default(), Vec::new()).bundle();
        towpath_wording::report::report_model(&bundle, &verify(&bundle, None).unwrap())
    }

    fn finals(&mut self, attempt: u64, verb: MoveKind) {
        let translations = (0..6)
            .map(|partition| Translation {
                topic: "product-views".into(),
                partition,
                source_offset: 201_334 + i64::from(partition) * 977,
                target_offset: 201_334 + i64::from(partition) * 977,
                origin: if partition == 5 { Origin::Earliest } else { Origin::Committed },
            })
            .collect();
        self.after(1, Body::FinalOffsets { group: "session-ranker".into(), attempt, verb, translations });
    }
}

fn good() -> String {
    let mut pen = Pen::new();
    pen.linked().compared(41_000, Verdict::Pass, DifferenceCounts::default(), Vec::new());
    pen.requested(4_000, "cutover", "", true).gates(MoveKind::Cutover, Verdict::Pass);
    pen.cutover(1);
    pen.compared(9, Verdict::Pass, DifferenceCounts::default(), Vec::new()).bundle()
}

fn bad() -> String {
    let mut pen = Pen::new();
    let sample = |offset: i64, sentence: &str| DifferenceSample {
        topic: "product-views".into(),
        partition: 3,
        offset,
        sentence: sentence.into(),
        key: Some("key:0c1d2e3f405162738495a6b7c8d9eaf0".into()),
        contents: None,
    };
    let samples = vec![
        sample(7_012, "offset 7012 is missing on the target"),
        sample(7_345, "offset 7345 is altered: value from byte 118"),
    ];
    let counts = DifferenceCounts { missing: 1, altered: 1, ..DifferenceCounts::default() };
    pen.linked().cutover(1);
    pen.compared(41_000, Verdict::Fail, counts, samples);
    let group = || "session-ranker".to_owned();
    pen.after(
        2_000,
        Body::FenceLapsed {
            group: group(),
            from_ms: BEGAN_MS,
            to_ms: BEGAN_MS + 187_000,
            moved: true,
            repeated_max: 1_240,
            is_on_target: false,
        },
    );
    pen.after(
        900,
        Body::Straggler {
            group: group(),
            topic: "product-views".into(),
            partition: 2,
            expected: 203_288,
            seen: 203_301,
            members: vec![MemberTrace {
                client_id: "ranker-old".into(),
                host: "host:77aa".into(),
                instance_id: None,
            }],
        },
    );
    pen.requested(5_000, "rollback", "<script>alert(1)</script> & friends", false);
    pen.changed(10, 2, MoveKind::Rollback, GroupState::Preflight, "");
    pen.gates(MoveKind::Rollback, Verdict::Fail);
    pen.changed(20, 2, MoveKind::Rollback, GroupState::OnTarget, "gate mirror-lag failed");
    pen.bundle()
}

fn page(bundle: &str, trust: Option<PublicKey>) -> String {
    report(bundle, &verify(bundle, trust).unwrap())
}

/// The text of the page's element that begins with `from`, up to `to`.
fn between<'a>(page: &'a str, from: &str, to: &str) -> &'a str {
    page.split_once(from).unwrap().1.split_once(to).unwrap().0
}

#[test]
fn a_family_in_order_is_reported_so_first() {
    let page = page(&good(), Some(Signer::from_seed([7; 32]).public()));
    let verdict = between(&page, "<section class=\"verdict ", "</section>");
    assert!(verdict.starts_with("good\""), "{verdict}");
    assert!(verdict.contains(
        "compared 1,222,587 records and found no difference. Every move transferred the exact committed offsets"
    ));
    assert!(!page.contains("Faults and alarms</h2>") && page.contains("verified: every entry is signed"));
    assert!(page.contains("<div class=\"value\">1,222,587</div>"), "records compared");
    // The dry run is no move, and the move has its pause, positions and actor.
    assert!(page.contains("gates would pass") && page.contains("<b>412 ms</b>"));
    assert!(page.contains("206,219") && page.contains("no committed offset; starts at the log start"));
    assert!(page.contains("Requested by mara (operator): <q>rehearsed on Tuesday"));
}

#[test]
fn a_move_with_an_offset_out_of_range_is_not_called_exact() {
    let mut pen = Pen::new();
    for line in good().lines().skip(1) {
        let body = Line::parse(line).unwrap().entry().unwrap().body;
        if let Body::Fenced { group, attempt, .. } = body.clone() {
            pen.after(0, Body::OffsetsOutOfRange { group, attempt, sentence: "in views-0".into() });
        }
        if !matches!(body, Body::Opened { .. } | Body::Checkpoint { .. }) {
            pen.after(1, body);
        }
    }
    let sentence = pen.report_after(0).verdict.sentence;
    assert!(sentence.contains("out of range") && !sentence.contains("exact"), "{sentence}");
}

#[test]
fn the_report_begins_with_four_figures_and_a_stale_comparison_is_not_green() {
    let top = |bundle: &str| {
        let model = towpath_wording::report::report_model(bundle, &verify(bundle, None).unwrap());
        let figures = model.tiles[..4].iter().map(|tile| tile.value.as_str());
        format!("{}: {}", model.verdict.tone, Vec::from_iter(figures).join("; "))
    };
    let mut pen = Pen::new();
    pen.linked().compared(9, Verdict::Pass, DifferenceCounts::default(), Vec::new());
    assert_eq!(top(&pen.bundle()), "good: 1,222,587; 0; 0; 0");
    pen.after(60_000, Body::Noted { sentence: "the producers kept writing".into() });
    assert_eq!(top(&pen.bundle()), "caution: 1,222,587; 0; 0; unknown");
    pen.after(
        1,
        Body::Lost {
            topic: "product-views".into(),
            partition: 0,
            from: 0,
            to: 12,
            reason: "retention".into(),
        },
    );
    assert_eq!(top(&pen.bundle()), "bad: 1,222,587; 12; 0; unknown");
    assert!(top(&bad()).starts_with("bad: 1,222,585; 2; 1,253 or more;"), "{}", top(&bad()));
}

#[test]
fn the_summary_names_the_last_successful_move_of_the_producers() {
    let mut pen = Pen::new();
    pen.linked();
    let mut summary_after = |verb, side, because: &str| {
        let (because, ends, gates) = (because.into(), Vec::new(), Vec::new());
        pen.after(
            60_000,
            Body::ProducersChanged { attempt: 1, verb, side, because, ends, pause_ms: None, gates },
        );
        let bundle = pen.bundle();
        towpath_wording::report::report_model(&bundle, &verify(&bundle, None).unwrap())
            .verdict
            .because
            .join(" ")
    };
    assert!(!summary_after(MoveKind::Cutover, Side::Source, "undone").contains("producers"));
    assert!(summary_after(MoveKind::Cutover, Side::Target, "").contains("producers was to the target"));
    assert!(summary_after(MoveKind::Rollback, Side::Source, "").contains("producers was to the source"));
}

#[test]
fn what_was_out_of_order_is_reported_first_and_in_red() {
    let page = page(&bad(), None);
    let verdict = between(&page, "<section class=\"verdict ", "</section>");
    assert!(verdict.starts_with("bad\"") && verdict.contains("Source and target differ: 2 differences."));
    assert!(verdict.contains("signer unknown"), "{verdict}");
    let alarms = between(&page, "Faults and alarms</h2>", "<h2>");
    assert_eq!(alarms.matches("alarm bad").count(), 2, "{alarms}");
    assert!(alarms.contains("offsets were committed meanwhile, at most 1,240 records redelivered"));
    assert!(alarms.contains("product-views-2 is at offset 203301 instead of 203288, by ranker-old"));
    assert!(page.contains("offset 7345 is altered: value from byte 118"));
    assert!(page.contains("blocked, nothing changed") && page.contains("Stays on the target"));
}

#[test]
fn the_verdict_states_what_was_not_compared_and_lists_outages() {
    let mut pen = Pen::new();
    pen.linked().compared(9, Verdict::Pass, DifferenceCounts::default(), Vec::new());
    let sentence = || "legacy is unreachable".to_owned();
    let outage = |until_ms| Body::Alarm { sentence: sentence(), since_ms: BEGAN_MS, until_ms, alarm: None };
    let open = page(&pen.after(1, outage(None)).bundle(), None);
    let verdict = between(&open, "<section class=\"verdict ", "</section>");
    assert!(verdict.starts_with("caution\"") && verdict.contains("1 without a recorded end"), "{verdict}");
    assert!(verdict.contains("Records after the offsets listed below were not compared"), "{verdict}");

    let (topic, reason) = ("product-views".into(), "not written back".into());
    let tail = UncomparedRange { topic, partition: 2, side: Side::Target, from: 500, to: 12_500, reason };
    pen.after(1, outage(Some(BEGAN_MS + 20_000)));
    pen.after(1, Body::ComparisonEnded { ends_ms: BEGAN_MS, uncompared: vec![tail] });
    let ended = page(&pen.bundle(), None);
    let verdict = between(&ended, "<section class=\"verdict ", "</section>");
    assert!(verdict.starts_with("caution\"") && verdict.contains("12,000 offsets"), "{verdict}");
    assert!(verdict.contains("Alarms and outages, listed below: 1."), "{verdict}");
    assert_eq!(ended.matches("legacy is unreachable").count(), 1);
    assert!(between(&ended, "<h2>Not compared</h2>", "</table>").contains("not written back"));
}

fn raised(kind: AlarmKind, cause: &str) -> Alarm {
    Alarm::new(kind, cause, "act").since(BEGAN_MS)
}

fn starving(alarm: Alarm) -> Alarm {
    let (groups, topics) = (vec!["ranker".into()], vec!["product-views".into()]);
    let starvation = Some(Starvation { groups, topics, records: 993, age_ms: 104_000 });
    Alarm { severity: Severity::Critical, starvation, ..alarm }
}

fn rows(report: &ReportModel) -> Vec<&str> {
    report.alarms.iter().map(|row| row.sentence.as_str()).collect()
}

#[test]
fn an_alarm_has_one_row_with_its_effect_and_limits_the_verdict_only_until_it_ends() {
    let acls = raised(AlarmKind::AccessNotCopied, "an ACL is missing");
    let transaction = raised(AlarmKind::OpenTransaction, "till is open");
    let starved = starving(raised(AlarmKind::OpenTransaction, "till is still open"));
    let mut pen = Pen::new();
    let open =
        pen.linked().alarm(&acls, None).alarm(&transaction, None).alarm(&starved, None).report_after(9);
    assert_eq!(open.verdict.tone, Tone::Bad);
    assert!(open.verdict.sentence.starts_with("A critical alarm has no recorded end. The diff"));

    let until_ms = Some(BEGAN_MS + 120_000);
    assert_eq!(pen.alarm(&starved, until_ms).report_after(9).verdict.tone, Tone::Caution);
    let ended = pen.alarm(&acls, until_ms).report_after(9);
    assert_eq!(ended.verdict.tone, Tone::Good);
    let expected = [
        "critical (open_transaction), ended after 2 min: till is still open; effect: group ranker cannot \
         receive up to 993 records, the oldest for at least 1 min 44 s",
        "warning (access_not_copied), ended after 2 min: an ACL is missing",
    ];
    assert_eq!(rows(&ended), expected);
}

#[test]
fn an_alarm_that_may_have_cost_records_is_a_fault_after_its_end() {
    let rejected = raised(AlarmKind::RejectedWrites, "the target rejected writes");
    let report = Pen::new().linked().alarm(&rejected, None).alarm(&rejected, Some(BEGAN_MS)).report_after(9);
    assert_eq!(report.verdict.tone, Tone::Bad);
    assert!(
        report.verdict.sentence.starts_with("Faults occurred, including rejected_writes. The diff"),
        "{report:?}"
    );
}

#[test]
fn an_event_with_its_own_entry_gets_no_second_row_from_its_alarm() {
    let (topic, group) = (String::from("product-views"), String::from("ranker"));
    let mut pen = Pen::new();
    pen.linked().alarm(&starving(raised(AlarmKind::MirrorHalted, "halted").of_topic(&topic)), None);
    pen.after(1, Body::PartitionHalted { topic, partition: 0, reason: "re-created".into(), fix: "f".into() });
    pen.after(
        1,
        Body::FenceLapsed { group, from_ms: 0, to_ms: 1, moved: false, repeated_max: 0, is_on_target: false },
    );
    for group in ["ranker", "audit"] {
        pen.alarm(&raised(AlarmKind::HoldExpired, "expired").of_group(group), None);
    }
    let report = pen.report_after(9);
    let [halt, _, without_entry] = rows(&report)[..] else { panic!("{:?}", report.alarms) };
    assert!(halt.contains("re-created") && halt.contains("cannot receive up to 993 records"), "{halt}");
    assert!(without_entry.contains("audit: expired"), "{without_entry}");
}

#[test]
fn an_alarm_that_is_raised_again_after_a_restart_keeps_its_row_and_can_end() {
    let before = raised(AlarmKind::ConnectorFailed, "to-s3 has failed");
    let after = before.clone().since(BEGAN_MS + 30_000);
    let mut pen = Pen::new();
    pen.linked().alarm(&before, None).restarted().alarm(&after, None);
    assert_eq!(pen.report_after(600_000).verdict.tone, Tone::Bad);
    let report = pen.alarm(&after, Some(BEGAN_MS + 660_000)).report_after(60_000);
    assert_eq!(rows(&report), ["critical (connector_failed), ended after 11 min: to-s3 has failed"]);
    assert_eq!(report.verdict.tone, Tone::Good);
}

#[test]
fn an_alarm_that_a_restarted_family_does_not_raise_is_over_without_an_observed_end() {
    let mut pen = Pen::new();
    pen.linked().alarm(&raised(AlarmKind::ClusterUnreachable, "legacy is unreachable"), None).restarted();
    assert_eq!(pen.report_after(9).verdict.tone, Tone::Bad);
    let report = pen.report_after(300_000);
    assert_eq!(report.verdict.tone, Tone::Good);
    assert!(rows(&report)[0].contains("end was not observed"), "{:?}", report.alarms);
}

#[test]
fn a_critical_alarm_that_outlasts_its_link_is_neither_a_pass_nor_a_fault() {
    let mut pen = Pen::new();
    pen.linked().alarm(&raised(AlarmKind::ConnectorFailed, "to-s3 has failed"), None);
    let (from, to) = (LinkState::Mirroring, LinkState::Completed);
    let report = pen.after(1, Body::LinkChanged { from, to, reason: String::new() }).report_after(9);
    assert_eq!(report.verdict.tone, Tone::Caution);
    assert!(rows(&report)[0].contains("still active when the link ended"), "{:?}", report.alarms);
}

#[test]
fn a_family_that_was_not_compared_is_not_called_the_same() {
    let mut pen = Pen::new();
    let page = page(&pen.linked().cutover(1).bundle(), None);
    let verdict = between(&page, "<section class=\"verdict ", "</section>");
    assert!(
        verdict.starts_with("caution\"") && verdict.contains("No records have been compared yet."),
        "{verdict}"
    );
}

#[test]
fn a_move_that_nobody_was_seen_to_resume_from_is_not_called_exact() {
    let mut pen = Pen::new();
    pen.linked().compared(9, Verdict::Pass, DifferenceCounts::default(), Vec::new());
    pen.changed(1, 1, MoveKind::Cutover, GroupState::Preflight, "");
    let bundle = pen.changed(1, 1, MoveKind::Cutover, GroupState::OnTarget, "").bundle();
    let page = page(&bundle, None);
    assert!(page.contains("found no difference.</strong>"), "{page}");
}

#[test]
fn a_later_verdict_on_one_topic_does_not_hide_what_another_differs_in() {
    let mut pen = Pen::new();
    let counts = DifferenceCounts { missing: 3, ..DifferenceCounts::default() };
    let partition = |topic: &str| PartitionCompared {
        topic: topic.into(),
        partition: 0,
        from: 0,
        through: 9,
        records: 9,
        at_ms: BEGAN_MS,
        offsets: None,
    };
    let word = |topics: &[&str], verdict, counts| Body::DiffVerdict {
        workers: Vec::new(),
        verdict,
        partitions: topics.iter().map(|topic| partition(topic)).collect(),
        counts,
        samples: Vec::new(),
    };
    pen.after(1, word(&["views", "carts"], Verdict::Fail, counts));
    pen.after(1, word(&["views"], Verdict::Pass, DifferenceCounts::default()));
    assert!(page(&pen.bundle(), None).contains("Source and target differ: 3 differences."));
    let mut pen = Pen::new();
    pen.after(1, word(&["views"], Verdict::Fail, counts));
    pen.after(1, word(&["views", "carts"], Verdict::Pass, DifferenceCounts::default()));
    assert!(page(&pen.bundle(), None).contains("found no difference."));
}

#[test]
fn what_people_wrote_stays_text_and_the_page_asks_for_nothing_from_elsewhere() {
    let page = page(&bad(), None);
    assert!(page.contains("&#60;script&#62;alert(1)&#60;/script&#62; &#38; friends"));
    for outside in ["<script", "src=", "href=", "url(", "@import", "http"] {
        assert!(!page.contains(outside), "{outside}");
    }
}

#[test]
fn what_a_person_accepted_stands_with_who_asked() {
    let mut pen = Pen::new();
    let accepted = vec!["no deny ACL stops consumers on the source (--accept-no-stop)".to_owned()];
    let (verb, group, reason) = ("complete".into(), Some("session-ranker".into()), String::new());
    let body = Body::Requested { verb, group, dry_run: false, reason, plan_hash: None, accepted };
    let request =
        "complete session-ranker, accepting: no deny ACL stops consumers on the source (--accept-no-stop)";
    assert_eq!(super::sentence::of(&body), format!("requested: {request}"));
    pen.after(1, body);
    assert!(page(&pen.bundle(), None).contains(request));
}

#[test]
fn every_kind_of_entry_has_a_sentence_of_its_own() {
    let key = Signer::from_seed([1; 32]).public();
    let more = [
        Body::KeyReplaced { key, reason: "lost".into() },
        Body::SecretDestroyed { secret: "ab".into(), reason: "asked".into() },
        Body::HeadPublished { to: "file".into(), sequence: 3, head: "00".into() },
        Body::Lost { topic: "t".into(), partition: 0, from: 1, to: 4, reason: "expired".into() },
        Body::FenceReleased { group: "g".into(), reason: String::new() },
        Body::Completed { group: "g".into(), stop: "a deny ACL".into() },
        Body::ClustersSeen { clusters: Vec::new() },
        Body::PartitionHalted { topic: "t".into(), partition: 0, reason: "r".into(), fix: "f".into() },
    ];
    let bundles = [good(), bad()];
    let lines = bundles.iter().flat_map(|bundle| bundle.lines().skip(1));
    let bodies = lines.map(|line| Line::parse(line).unwrap().entry().unwrap().body).chain(more);
    for body in bodies {
        let sentence = super::sentence::of(&body);
        assert!(sentence.contains(' '), "{body:?}: {sentence}");
    }
}

#[test]
fn a_bundle_that_holds_says_so_and_who_signed_it() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("views.evidence");
    std::fs::write(&file, good()).unwrap();
    let key = folder.path().join("key.pub.pem");
    std::fs::write(&key, Signer::from_seed([7; 32]).public().to_pem().unwrap()).unwrap();
    let unknown = verified(&file, None);
    assert_eq!((unknown.exit_code, &unknown.document["verdict"]), (0, &"consistent_signer_unknown".into()));
    assert!(unknown.text.starts_with("consistent, signer unknown: 25 entries of family product-views"));
    assert!(unknown.text.contains("--trust KEYFILE"), "{}", unknown.text);
    let trusted = verified(&file, Some(&key));
    assert_eq!((trusted.exit_code, &trusted.document["verdict"]), (0, &"verified".into()));
    std::fs::write(&key, Signer::from_seed([8; 32]).public().to_pem().unwrap()).unwrap();
    let refused = verified(&file, Some(&key));
    assert_eq!((refused.exit_code, &refused.document["holds"]), (1, &false.into()));
}

#[test]
fn a_bundle_that_does_not_hold_names_its_first_bad_entry_and_gets_no_report() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("views.evidence");
    let altered = good().replacen("\"records\":201322", "\"records\":201323", 1);
    std::fs::write(&file, altered).unwrap();
    let rendered = verified(&file, None);
    assert_eq!((rendered.exit_code, &rendered.document["first_bad_entry"]), (1, &5.into()));
    assert!(
        rendered.text.contains("broken at entry 5") && rendered.text.contains("Entries 0 to 4 are valid.")
    );
    let output = folder.path().join("report.html");
    assert_eq!(reported(&file, &output).exit_code, 1);
    assert!(!output.exists());
    std::fs::write(&file, good()).unwrap();
    assert_eq!(reported(&file, &output).exit_code, 0);
    assert!(std::fs::read_to_string(&output).unwrap().starts_with("<!doctype html>"));
}

#[test]
fn a_pinned_key_that_vouches_for_a_part_only_is_no_verification() {
    let (lost, new) = (Signer::from_seed([7; 32]), Signer::from_seed([8; 32]));
    let mut pen = Pen::new();
    pen.lines.push(pen.chain.checkpoint(BEGAN_MS, &lost));
    pen.lines.push(pen.chain.replace_key(BEGAN_MS, &new, "the folder is gone"));
    pen.key = new;
    let bundle = pen.linked().bundle();
    let folder = tempfile::tempdir().unwrap();
    let (file, key) = (folder.path().join("views.evidence"), folder.path().join("key"));
    std::fs::write(&file, &bundle).unwrap();
    std::fs::write(&key, lost.public().to_string()).unwrap();
    let rendered = verified(&file, Some(&key));
    assert_eq!((rendered.exit_code, &rendered.document["first_bad_entry"]), (1, &1.into()));
    assert!(
        rendered.text.contains("at entry 2 the signing key changed without a signature"),
        "{}",
        rendered.text
    );
    let page = page(&bundle, Some(lost.public()));
    assert!(page.contains("the pinned key covers only the first 1 of"), "{page}");
}

fn verified(file: &std::path::Path, trust: Option<&std::path::Path>) -> crate::rendered::Rendered {
    let mut words = vec!["verify", file.to_str().unwrap()];
    words.extend(trust.iter().flat_map(|key| ["--trust", key.to_str().unwrap()]));
    #[derive(clap::Parser)]
    struct Words {
        #[command(flatten)]
        arguments: super::verify::Arguments,
    }
    super::verify::run(&<Words as clap::Parser>::try_parse_from(words).unwrap().arguments).unwrap()
}

fn reported(file: &std::path::Path, output: &std::path::Path) -> crate::rendered::Rendered {
    super::verify::render(file, output, None).unwrap()
}

#[test]
fn a_bundle_of_another_signer_is_not_called_altered() {
    let folder = tempfile::tempdir().unwrap();
    let (file, key) = (folder.path().join("views.evidence"), folder.path().join("other.pem"));
    std::fs::write(&file, Pen::new().bundle()).unwrap();
    std::fs::write(&key, Signer::from_seed([8; 32]).public().to_string()).unwrap();
    let rendered = verified(&file, Some(&key));
    assert_eq!(rendered.exit_code, 1);
    assert!(rendered.text.contains("was not altered since it was signed"), "{}", rendered.text);
    let altered = std::fs::read_to_string(&file).unwrap().replace("legacy", "legacz");
    std::fs::write(&file, altered).unwrap();
    assert!(verified(&file, Some(&key)).text.contains("is invalid"));
}

#[test]
fn a_family_in_place_of_a_bundle_leads_to_the_export() {
    let Err(error) = super::verify::read(std::path::Path::new("views"), None, drop) else {
        panic!("no file has this name");
    };
    let fix = error.downcast_ref::<towpath_env::Problem>().unwrap().fixes.join("; ");
    assert!(fix.contains("towpath evidence export views --output views.evidence"), "{fix}");
}
