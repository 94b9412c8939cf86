use super::Answer::{Done, Redeploy, Wait};
use super::*;
use crate::Side::{Source, Target};
use crate::transition::{GroupMove, GroupState, MoveKind};

const NOW_MS: i64 = 100_000_000;

/// A family with the topic `t` under `migrate`. Nothing delays it, and each group has two instances on its side.
struct Case {
    plan: Plan,
    records: Vec<GroupMove>,
}

impl Case {
    fn new(rest: &str) -> Case {
        let text = format!("family: f\nsource: old\ntarget: new\ntopics: [t]\n{rest}\n");
        let plan = Plan::from_yaml("plan.yaml", &text).unwrap();
        let records =
            plan.groups.iter().map(|group| GroupMove::new("f", &group.name, NOW_MS - 60_000)).collect();
        Case { plan, records }
    }

    fn with_first(mut self, state: GroupState) -> Case {
        self.records[0].state = state;
        self
    }

    fn answers(&self, edit: impl FnOnce(&mut Family)) -> Vec<OwnerAnswer> {
        let mut family = Family::new(&self.plan, Phase::Linked, NOW_MS);
        family.source_bootstrap = "old:9092".into();
        family.target_bootstrap = "new:9092".into();
        family.migration = Some(Migration { obstacle: None, follows_instances: true });
        family.topics.push(Topic { name: "t".into(), is_observed: true, ..Topic::default() });
        for (plan, record) in self.plan.groups.iter().zip(&self.records) {
            let instances = if record.may_read_at_target() { on(0, 2) } else { on(2, 0) };
            let together_with = self.plan.groups_moving_with(&plan.name);
            family.groups.push(Group {
                instances,
                gates: Gates::Pass,
                together_with,
                ..Group::new(plan, record)
            });
        }
        edit(&mut family);
        answers(&family)
    }

    fn first(&self, edit: impl FnOnce(&mut Family)) -> OwnerAnswer {
        self.answers(edit).remove(0)
    }
}

fn on(on_source: u32, on_target: u32) -> Option<Instances> {
    Some(Instances { on_source, on_target })
}

fn armed(kind: MoveKind) -> Option<ArmedMove> {
    Some(ArmedMove { kind, obeys_waves: true })
}

fn pause(family: &mut Family) {
    family.migration = Some(Migration { obstacle: Some("paused".into()), follows_instances: false });
}

#[track_caller]
fn assert_says(found: &OwnerAnswer, answer: Answer, side: Side, reason: &str) {
    assert!((found.answer, found.side) == (answer, side) && found.reason.contains(reason), "{found:#?}");
    assert_eq!(found.bootstrap, if side == Source { "old:9092" } else { "new:9092" });
}

type Edit = fn(&mut Family);

const DELAYS_OF_MOVES: [(Edit, &str); 4] = [
    (|family| family.migration = None, "`towpath migrate f`"),
    (pause, "paused"),
    (|family| family.groups[0].gates = Gates::NotEvaluated, "evaluated its gates"),
    (|family| family.groups[0].gates = Gates::Blocked("positions".into()), "positions"),
];
const DELAYS_OF_RECORDS: [(Edit, &str); 3] = [
    (|family| family.preparation = Some("not compared".into()), "not compared"),
    (|family| family.link_obstacle = Some("halted".into()), "halted"),
    (|family| family.target_obstacle = Some("no ACLs".into()), "no ACLs"),
];

#[test]
fn the_json_has_the_documented_shape() {
    let expected = serde_json::json!({
        "client": "group", "name": "a", "answer": "redeploy", "side": "target", "bootstrap": "new:9092",
        "reason": "2 of 2 instances still connect to the source", "together_with": [],
    });
    assert_eq!(serde_json::to_value(Case::new("groups: [a]").first(|_| {})).unwrap(), expected);
}

#[test]
fn a_held_group_waits_for_whatever_would_delay_its_move() {
    let case = Case::new("groups: [a]");
    for (edit, reason) in DELAYS_OF_MOVES.into_iter().chain(DELAYS_OF_RECORDS) {
        assert_says(&case.first(edit), Wait, Source, reason);
    }
}

#[test]
fn a_group_that_cannot_follow_its_instances_is_told_of_its_outage_and_how_to_end_it() {
    let case = Case::new("groups: [a]");
    for (edit, reason) in DELAYS_OF_MOVES.into_iter().chain(DELAYS_OF_RECORDS) {
        let answer = case.first(|family| {
            edit(family);
            family.groups[0].instances = on(0, 2);
            family.groups[0].outage = Some("the group has stopped".into());
        });
        assert_says(&answer, Wait, Source, reason);
        assert!(answer.reason.starts_with(
            "the group has stopped; to resume at once, start instances with bootstrap.servers=old:9092"
        ));
    }
    let before_the_alarm = case.first(|family| {
        pause(family);
        family.groups[0].instances = on(0, 2);
    });
    assert_says(&before_the_alarm, Wait, Source, "the group has stopped");
}

#[test]
fn a_cutover_that_a_person_has_armed_ignores_a_paused_migration() {
    let answer = Case::new("groups: [a]").first(|family| {
        pause(family);
        family.groups[0].armed = armed(MoveKind::Cutover);
    });
    assert_says(&answer, Redeploy, Target, "2 of 2");
}

#[test]
fn owners_are_asked_in_the_order_of_the_plan() {
    let answers = Case::new("groups: [a, b]\nwaves: { canary: b }").answers(|_| {});
    assert_says(&answers[0], Wait, Source, "the canary b moves first");
    assert_says(&answers[1], Redeploy, Target, "");
    assert_says(
        &Case::new("groups: [{ name: a, after: [b] }, b]").first(|_| {}),
        Wait,
        Source,
        "moves b first",
    );

    let soaking = Case::new("groups: [a, b, c]\nwaves: { soak: 10m }").with_first(GroupState::OnTarget);
    assert_says(&soaking.answers(|_| {})[1], Wait, Source, "soak for");
    let answers = soaking.answers(|family| {
        family.now_ms += 600_000;
        family.migration = None;
        family.groups.iter_mut().skip(1).for_each(|group| group.armed = armed(MoveKind::Cutover));
    });
    assert_says(&answers[1], Redeploy, Target, "");
    assert_says(&answers[2], Wait, Source, "b moves first");
}

#[test]
fn a_group_that_is_redeployed_before_its_turn_is_not_called_back() {
    let answer = Case::new("groups: [a, b]\nwaves: { canary: b }")
        .first(|family| family.groups[0].instances = on(0, 2));
    assert_says(&answer, Redeploy, Target, "follows them now");
}

#[test]
fn a_forwarded_group_waits_only_for_the_records() {
    let case = Case::new("groups: [{ name: a, redeploy: rolling }]");
    for (edit, _) in DELAYS_OF_MOVES {
        assert_says(&case.first(edit), Redeploy, Target, "2 of 2");
    }
    for (edit, reason) in DELAYS_OF_RECORDS {
        assert_says(&case.first(edit), Wait, Source, reason);
    }
    assert_says(
        &case.first(|family| family.groups[0].instances = on(0, 2)),
        Done,
        Target,
        "every running instance",
    );
    let starving = case.first(|family| {
        family.groups[0].instances = on(1, 1);
        family.link_obstacle = Some("paused".into());
    });
    assert_says(&starving, Wait, Source, "receive no new records: paused; to resume at once");
}

#[test]
fn a_job_is_stopped_before_its_cutover_and_is_done_only_after_a_commit() {
    let job: Edit = |family| (family.groups[0].is_memberless, family.groups[0].instances) = (true, on(0, 0));
    assert_says(&Case::new("groups: [a]").first(job), Wait, Source, "`towpath cutover f --group a`");
    let moved = Case::new("groups: [a]").with_first(GroupState::OnTarget);
    assert_says(&moved.first(job), Redeploy, Target, "no consumer has been seen");
    let committed = moved.first(|family| {
        job(family);
        family.groups[0].has_committed_on_target = true;
    });
    assert_says(&committed, Done, Target, "has committed");
}

#[test]
fn applications_that_move_together_are_told_so_before_anybody_redeploys() {
    let case = Case::new(
        "groups: [{ streams: a, writes: [t] }, { name: b, writes: [t], transactional_ids: [x] }, { name: c, writes: [t] }]",
    );
    assert_says(&case.first(pause), Wait, Source, "only together with b");
    let answers = case.answers(|_| {});
    assert_says(&answers[1], Redeploy, Target, "only together with a, so start a second deployment");
    assert_eq!(Vec::from_iter(answers.iter().map(|it| it.together_with.join(" "))), ["b", "a", "", ""]);
}

#[test]
fn a_moved_group_is_done_only_when_it_is_observed_on_the_target_alone() {
    let case = Case::new("groups: [a]").with_first(GroupState::OnTarget);
    for (instances, answer, reason) in [
        (on(0, 2), Done, "every running instance"),
        (on(1, 1), Redeploy, "the source still has 1 instance"),
        (on(2, 0), Redeploy, "the group has stopped"),
        (None, Redeploy, "not redeployed yet"),
    ] {
        assert_says(&case.first(|family| family.groups[0].instances = instances), answer, Target, reason);
    }
    assert_says(&case.first(|family| family.now_ms -= 55_000), Wait, Target, "has just moved");
    assert_says(
        &Case::new("groups: [a]").with_first(GroupState::Draining).first(|_| {}),
        Wait,
        Source,
        "moving",
    );
}

#[test]
fn a_rollback_leads_the_owner_to_the_source_until_the_cutover_is_armed_again() {
    let moved = Case::new("groups: [a]").with_first(GroupState::OnTarget);
    let arm: Edit = |family| family.groups[0].armed = armed(MoveKind::Rollback);
    assert_says(&moved.first(arm), Redeploy, Source, "a rollback is armed");
    let blocked = moved.first(|family| {
        arm(family);
        family.groups[0].gates = Gates::Blocked("deny ACLs".into());
    });
    assert_says(&blocked, Wait, Target, "deny ACLs");

    let case = Case::new("groups: [a]");
    for (instances, kind, answer, side, reason) in [
        (on(0, 2), None, Redeploy, Source, "the group has stopped"),
        (on(1, 1), None, Redeploy, Source, "1 of 2 instances still connects to the target"),
        (on(2, 0), None, Wait, Source, "rolled back"),
        (on(2, 0), Some(MoveKind::Cutover), Redeploy, Target, "2 of 2"),
    ] {
        let found = case.first(|family| {
            let group = &mut family.groups[0];
            (group.is_rolled_back, group.instances, group.armed) = (true, instances, kind.and_then(armed));
        });
        assert_says(&found, answer, side, reason);
    }
}

#[test]
fn producers_go_to_kafka_after_their_cutover_and_to_the_bundled_broker_before_it() {
    let case = Case::new("");
    let busy: Edit = |family| family.topics[0].last_source_write_ms = Some(NOW_MS - 500);
    assert_says(&case.first(busy), Wait, Source, "after the producer cutover");
    let bundled = |edit: Edit| {
        case.first(|family| {
            busy(family);
            family.forwards_producers = true;
            edit(family);
        })
    };
    assert_says(&bundled(pause), Redeploy, Target, "in the last minute");
    for (edit, reason) in DELAYS_OF_RECORDS {
        assert_says(&bundled(edit), Wait, Source, reason);
    }
    let rejected = bundled(|family| {
        family.topics[0].last_target_write_ms = Some(NOW_MS - 500);
        family.target_obstacle = Some("down".into());
    });
    assert_says(&rejected, Wait, Source, "down; to resume at once, use bootstrap.servers=old:9092");
}

#[test]
fn after_their_cutover_the_producers_of_a_topic_are_answered_from_its_writes() {
    let case = Case::new("");
    let cut_over = |source_s: Option<i64>, target_s: Option<i64>, edit: Edit| {
        case.first(|family| {
            family.producers.side = Target;
            family.topics[0].last_source_write_ms = source_s.map(|age| NOW_MS - age * 1_000);
            family.topics[0].last_target_write_ms = target_s.map(|age| NOW_MS - age * 1_000);
            edit(family);
        })
    };
    assert_says(&cut_over(Some(59), Some(0), |_| {}), Redeploy, Target, "in the last minute");
    assert_says(&cut_over(Some(3_000), None, |_| {}), Redeploy, Target, "none has been seen on new since");
    assert_says(&cut_over(Some(60), Some(0), |_| {}), Done, Target, "a producer writes to new");
    let idle = cut_over(None, None, |_| {});
    assert_says(&idle, Done, Target, "no producer has been seen");
    assert_eq!(idle.instruction(), "any instance needs bootstrap.servers=new:9092");
    assert_says(
        &cut_over(None, None, |family| family.topics[0].is_observed = false),
        Wait,
        Target,
        "not been observed",
    );
    assert_says(
        &cut_over(Some(1), None, |family| family.topics[0].is_filling = true),
        Wait,
        Target,
        "being filled",
    );
    assert_says(
        &cut_over(Some(1), None, |family| family.producers.armed = Some(MoveKind::Rollback)),
        Wait,
        Target,
        "rollback",
    );
    let pause_link: Edit = |family| family.link_obstacle = Some("paused".into());
    assert_says(&cut_over(Some(1), None, pause_link), Wait, Target, "paused");
    assert_says(
        &cut_over(None, None, |family| family.is_source_unreachable = true),
        Redeploy,
        Target,
        "has stopped",
    );
    let roll_back: Edit =
        |family| family.producers = Producers { is_rolled_back: true, ..Producers::on(Source) };
    assert_says(&cut_over(None, Some(1), roll_back), Redeploy, Source, "rolled back");
    assert_says(&cut_over(Some(1), Some(90), roll_back), Wait, Source, "rolled back");
}

#[test]
fn a_write_from_before_the_link_is_not_forgotten() {
    let earlier = |last_target_write_ms| {
        Case::new("").first(|family| {
            family.forwards_producers = true;
            family.topics[0].has_direct_writes = true;
            family.topics[0].last_target_write_ms = last_target_write_ms;
        })
    };
    assert_says(&earlier(None), Redeploy, Target, "wrote to old earlier");
    assert_says(&earlier(Some(NOW_MS)), Done, Target, "wrote to old earlier");
}

#[test]
fn a_group_that_only_an_early_write_blocks_is_not_called_back() {
    let answer = Case::new("groups: [a]").first(|family| {
        let group = &mut family.groups[0];
        group.instances = on(0, 2);
        group.gates = Gates::Blocked("positions".into());
        group.awaits_early_cutover = true;
    });
    assert_says(&answer, Wait, Source, "leave the instances where they are");
}

#[test]
fn a_completed_family_is_done_only_while_its_source_is_watched() {
    let case = Case::new("groups: [a]").with_first(GroupState::Completed);
    let completed = |is_source_watched, held, late_ms| {
        case.answers(|family| {
            family.phase = Phase::Completed { is_source_watched };
            family.producers.side = Target;
            family.groups[0].instances = on(held, 0);
            family.topics[0].last_source_write_ms = late_ms;
        })
    };
    completed(true, 0, None).iter().for_each(|answer| assert_says(answer, Done, Target, "old"));
    let late = completed(true, 1, Some(0));
    assert_says(&late[0], Redeploy, Target, "completed");
    assert_says(&late[1], Redeploy, Target, "a producer wrote to old");
    completed(false, 0, None).iter().for_each(|answer| assert_says(answer, Redeploy, Target, "not known"));
}
