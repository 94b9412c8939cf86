//! Checks the transition function against its diagram, and the rules that the diagram cannot express.

use std::collections::BTreeSet;

use super::*;
use crate::PlanHash;

fn record(state: GroupState, verb: Option<MoveKind>) -> GroupMove {
    GroupMove { state, verb, attempt: 1, ..GroupMove::new("views", "ranker", 0) }
}

fn hold() -> FenceHold {
    FenceHold {
        member_id: "m".into(),
        instance_id: "towpath".into(),
        generation: 3,
        session_timeout_ms: None,
        since_ms: 1,
        assignors: Vec::new(),
    }
}

fn events() -> Vec<Event> {
    let begin = |verb| Event::Begin {
        verb,
        actor: "lead".into(),
        reason: "because".into(),
        plan_hash: PlanHash([7; 32]),
        share: None,
    };
    let text = || "because".to_string();
    vec![
        begin(MoveKind::Cutover),
        begin(MoveKind::Rollback),
        Event::GatesPassed { before: Vec::new() },
        Event::GatesRefused { reason: text() },
        Event::Fenced { hold: Some(hold()) },
        Event::Drained,
        Event::FinalsRead { finals: Vec::new() },
        Event::Switched,
        Event::PositionsCommitted,
        Event::Released,
        Event::Verified { alarms: Vec::new() },
        Event::StepFailed { reason: text() },
        Event::Abort { reason: text() },
        Event::Undone,
        Event::FenceAdopted { hold: hold() },
        Event::FenceLapsed { hold: hold(), moved: None },
        Event::FenceLapsed { hold: hold(), moved: Some(Vec::new()) },
        Event::TargetLost { actor: text(), reason: text(), repeated: Vec::new() },
        Event::Complete { actor: text(), reason: text() },
        Event::Cancel { actor: text(), reason: text() },
        Event::Forgotten,
    ]
}

/// Every transition that exists: from, verb, event, to.
fn all() -> Vec<(GroupState, Option<MoveKind>, &'static str, GroupState)> {
    let mut found = Vec::new();
    for &state in GroupState::ALL {
        let verbs =
            match state.is_at_rest() || matches!(state, GroupState::Completing | GroupState::Cancelling) {
                true => vec![None],
                false if matches!(state, GroupState::Committed | GroupState::SourceOnly) => {
                    vec![Some(MoveKind::Rollback)]
                }
                false => vec![Some(MoveKind::Cutover), Some(MoveKind::Rollback)],
            };
        for verb in verbs {
            for event in events() {
                if let Ok(next) = transition(&record(state, verb), &event, 5) {
                    found.push((state, verb, event.name(), next.record.state));
                }
            }
        }
    }
    found
}

/// Parses the diagram in `group.rs` into (direction, states, event, next state).
fn diagram() -> Vec<(Option<MoveKind>, Vec<String>, String, String)> {
    let text = include_str!("group.rs");
    let start = text.find("/// ```text").unwrap();
    let end = start + text[start..].find("/// ```\n").unwrap();
    let joined = text[start..end].replace("\n///              --", " --");
    let mut found = Vec::new();
    for line in joined.lines() {
        let mut rest = line.trim_start_matches("///").trim();
        let (mut verb, mut states) = (None, Vec::new());
        while let Some((left, right)) = rest.split_once("--") {
            let Some((event, after)) = right.split_once("-->") else { break };
            if !left.trim().is_empty() {
                let new: Vec<&str> = left.split(',').map(str::trim).filter(|part| !part.is_empty()).collect();
                let new = new.iter().map(|part| part.rsplit("  ").next().unwrap_or(part).to_string());
                states = new.collect();
            }
            if let Some((word, _)) = left.split_once(':')
                && states.len() == left.split(',').count()
                && !left.contains("OnTarget, ")
            {
                verb = match word.trim() {
                    "cutover" => Some(MoveKind::Cutover),
                    "rollback" => Some(MoveKind::Rollback),
                    _ => None,
                };
            }
            let to = after.split("--").next().unwrap_or(after);
            found.push((verb, states.clone(), event.to_string(), to.trim().to_string()));
            // If a line has two arrows, the states of the second follow a wide gap.
            rest = match after.find("--") {
                Some(_) => {
                    let wide = after.find("   ").unwrap_or(0);
                    &after[wide..]
                }
                None => "",
            };
        }
    }
    found
}

#[test]
fn the_diagram_names_every_transition_and_no_other() {
    let drawn = diagram();
    let names =
        |states: &[String], state: GroupState, verb: Option<MoveKind>, line_verb: Option<MoveKind>| {
            let mut scope = line_verb;
            states.iter().any(|name| {
                let bare = match name.split_once(": ") {
                    Some(("cutover", rest)) => {
                        scope = Some(MoveKind::Cutover);
                        rest
                    }
                    Some(("rollback", rest)) => {
                        scope = Some(MoveKind::Rollback);
                        rest
                    }
                    _ => name,
                };
                bare.trim() == format!("{state:?}") && (scope.is_none() || scope == verb)
            })
        };
    let mut used = BTreeSet::new();
    for (from, verb, event, to) in all() {
        let line = drawn.iter().enumerate().filter(|(_, (line_verb, states, name, where_to))| {
            let origin =
                verb.map(MoveKind::origin_state) == Some(to) && where_to.starts_with("where it began");
            let itself = from == to && where_to.starts_with("itself");
            let said = where_to.starts_with(&format!("{to:?}"))
                || (from == GroupState::Verifying
                    && where_to.contains(&format!("{to:?} ({}", verb.unwrap())));
            // "FenceLapsed" without "(moved)" stands for both where the diagram makes no difference.
            let event = name == event || (event == "FenceLapsed(moved)" && name == "FenceLapsed");
            event && names(states, from, verb, *line_verb) && (origin || itself || said)
        });
        let lines: Vec<usize> = line.map(|(index, _)| index).collect();
        assert!(!lines.is_empty(), "the diagram lacks {from:?} ({verb:?}) --{event}--> {to:?}\n{drawn:#?}");
        used.extend(lines);
    }
    for (index, line) in drawn.iter().enumerate() {
        assert!(used.contains(&index), "the diagram names what does not exist: {line:?}");
    }
}

#[test]
fn every_state_but_the_ends_can_be_left_and_reached() {
    let all = all();
    for &state in GroupState::ALL {
        let left = all.iter().any(|(from, _, _, to)| *from == state && *to != state);
        let over = matches!(state, GroupState::Completed | GroupState::Cancelled);
        assert_eq!(left, !over, "{state:?}");
        let reached = state == GroupState::OnSource
            || all.iter().any(|(from, _, _, to)| *to == state && *from != state);
        assert!(reached, "{state:?}");
    }
}

#[test]
fn a_verb_can_be_taken_back_until_the_record_step_and_not_after() {
    let abort = Event::Abort { reason: "no".into() };
    for verb in [MoveKind::Cutover, MoveKind::Rollback] {
        for &state in GroupState::ALL {
            let answer = transition(&record(state, Some(verb)), &abort, 0);
            assert_eq!(answer.is_ok(), state.is_before_record(), "{state:?}");
        }
        let refused = transition(&record(GroupState::Recorded, Some(verb)), &abort, 0).unwrap_err();
        assert!(refused.to_string().contains("then roll back"), "{refused}");
    }
}

#[test]
fn after_the_record_step_nothing_leads_back() {
    for verb in [MoveKind::Cutover, MoveKind::Rollback] {
        for state in [GroupState::Recorded, GroupState::Committed, GroupState::Verifying] {
            for event in events() {
                if let Ok(next) = transition(&record(state, Some(verb)), &event, 0) {
                    assert_ne!(next.record.state, verb.origin_state());
                    assert_ne!(next.record.state, GroupState::Undoing);
                }
            }
            let (way, _) = resume(&record(state, Some(verb)), 0);
            assert_eq!(way, Resumption::Forward);
        }
    }
}

#[test]
fn a_step_that_is_tried_again_keeps_saying_why_it_is_there_and_what_failed() {
    let failed = Event::StepFailed { reason: "ROUTE_CONFLICT".into() };
    let recorded = GroupMove {
        because: "final offsets are known".into(),
        ..record(GroupState::Recorded, Some(MoveKind::Cutover))
    };
    let again = transition(&recorded, &failed, 7).unwrap();
    assert_eq!(again.effects, [Effect::Switch]);
    assert_eq!(
        (again.record.trouble.as_deref(), again.record.because.as_str()),
        (Some("ROUTE_CONFLICT"), "final offsets are known")
    );
    assert_eq!(again.record.since_ms, recorded.since_ms);
    assert_eq!(transition(&again.record, &Event::Switched, 8).unwrap().record.trouble, None);
}

#[test]
fn each_attempt_has_its_own_number() {
    let begin = events().remove(0);
    let at_rest = record(GroupState::OnSource, None);
    assert_eq!(transition(&at_rest, &begin, 0).unwrap().record.attempt, at_rest.attempt + 1);
}

#[test]
fn the_fence_is_fed_from_the_moment_it_stands_until_it_leaves() {
    use GroupState as S;
    for state in [S::Draining, S::FinalOffsets, S::Recorded] {
        assert_eq!(fence_duty(state, Some(MoveKind::Cutover)), FenceDuty::Heartbeat, "{state:?}");
        assert_eq!(fence_duty(state, Some(MoveKind::Rollback)), FenceDuty::Heartbeat, "{state:?}");
    }
    assert_eq!(fence_duty(S::Verifying, Some(MoveKind::Cutover)), FenceDuty::CommitTargetPositions);
    assert_eq!(fence_duty(S::OnTarget, None), FenceDuty::CommitTargetPositions);
    for state in [S::Fencing, S::Undoing] {
        assert_eq!(fence_duty(state, Some(MoveKind::Rollback)), FenceDuty::Heartbeat, "{state:?}");
    }
    for state in [S::Committed, S::Verifying] {
        assert_eq!(fence_duty(state, Some(MoveKind::Rollback)), FenceDuty::None, "{state:?}");
    }
}

#[test]
fn a_group_that_moved_on_at_the_source_is_not_set_back_by_a_rollback() {
    let moved = Event::FenceLapsed { hold: hold(), moved: Some(Vec::new()) };
    let next = transition(&record(GroupState::Recorded, Some(MoveKind::Rollback)), &moved, 0).unwrap();
    assert_eq!(next.record.state, GroupState::Committed);
    assert!(!next.effects.contains(&Effect::CommitAtSource));
}

#[test]
fn a_cutover_whose_fence_lapsed_after_the_record_takes_up_the_positions_of_now() {
    let now = FinalPosition {
        topic: "views".into(),
        partition: 0,
        source_offset: 9,
        target_offset: 9,
        origin: Origin::Committed,
        metadata: None,
        repeated_offsets: None,
        metadata_only_on: None,
    };
    let moved = Event::FenceLapsed { hold: hold(), moved: Some(vec![now.clone()]) };
    let next = transition(&record(GroupState::Recorded, Some(MoveKind::Cutover)), &moved, 0).unwrap();
    assert_eq!((next.record.state, next.record.finals), (GroupState::Recorded, vec![now]));
    assert_eq!(next.effects, [Effect::AlarmLapse, Effect::Switch]);
    assert_eq!(next.record.fence, Some(hold()));
}

#[test]
fn what_a_cutover_gave_is_known_through_a_rollback_that_is_undone() {
    let at = |partition, origin| FinalPosition {
        topic: "views".into(),
        partition,
        source_offset: 0,
        target_offset: 7,
        origin,
        metadata: None,
        repeated_offsets: None,
        metadata_only_on: None,
    };
    let mut moved = record(GroupState::OnTarget, None);
    moved.finals = vec![at(0, Origin::Committed), at(1, Origin::Earliest), at(2, Origin::Latest)];
    let partitions =
        |record: &GroupMove| record.given().iter().map(|at| (at.partition, at.offset)).collect::<Vec<_>>();
    assert_eq!(partitions(&moved), [(1, 7), (2, 7)]);
    let step = |record: &GroupMove, event| transition(record, &event, 0).unwrap().record;
    let back = step(&moved, events().remove(1));
    let refused = step(&back, Event::GatesRefused { reason: String::new() });
    let again = step(&refused, events().remove(1));
    for record in [&back, &refused, &again] {
        assert_eq!(partitions(record), [(1, 7), (2, 7)], "{:?}", record.state);
    }
    let over = GroupMove { state: GroupState::OnSource, verb: None, ..again };
    assert!(partitions(&step(&over, events().remove(0))).is_empty(), "the next cutover begins anew");
}

fn begin(verb: MoveKind, share: Option<i32>) -> Event {
    let (actor, reason) = Default::default();
    Event::Begin { verb, actor, reason, plan_hash: PlanHash([7; 32]), share }
}

fn final_at(partition: i32) -> FinalPosition {
    FinalPosition {
        topic: "views".into(),
        partition,
        source_offset: 5,
        target_offset: 5,
        origin: Origin::Committed,
        metadata: None,
        repeated_offsets: None,
        metadata_only_on: None,
    }
}

/// A group with the partitions 0 to 2 on the target.
fn shared() -> GroupMove {
    let finals = (0..3).map(final_at).collect();
    GroupMove { share: Some(3), fence: Some(hold()), finals, ..record(GroupState::OnTarget, None) }
}

#[test]
fn a_share_grows_and_goes_back_as_a_whole() {
    let step = |record: &GroupMove, event| transition(record, &event, 0);
    let first = step(&record(GroupState::OnSource, None), begin(MoveKind::Cutover, Some(3))).unwrap().record;
    assert_eq!(
        (first.share, first.share_before, first.moves(2), first.moves(3)),
        (Some(3), None, true, false)
    );
    for share in [Some(4), None] {
        let next = step(&shared(), begin(MoveKind::Cutover, share)).unwrap().record;
        assert_eq!((next.share, next.share_before), (share, Some(3)));
        assert_eq!((next.moves(2), next.moves(3), next.moves(4)), (false, true, share.is_none()));
    }
    for share in [Some(2), Some(3)] {
        let refused = step(&shared(), begin(MoveKind::Cutover, share)).unwrap_err().to_string();
        assert!(refused.contains("more partitions than are already on the target"), "{refused}");
    }
    let back = step(&shared(), begin(MoveKind::Rollback, None)).unwrap().record;
    assert_eq!((back.share, back.moves(2), back.moves(3), back.finals.len()), (Some(3), true, false, 0));
    let over = GroupMove { state: GroupState::Verifying, ..back };
    let over = step(&over, Event::Verified { alarms: Vec::new() }).unwrap().record;
    assert_eq!((over.state, over.share), (GroupState::OnSource, None));
}

#[test]
fn a_cutover_that_adds_to_a_share_leaves_what_is_there_alone() {
    use GroupState as S;
    let step = |record: &GroupMove, event| transition(record, &event, 0).unwrap();
    let begun = step(&shared(), begin(MoveKind::Cutover, None)).record;
    let (fenced, mut at) = (Event::Fenced { hold: Some(hold()) }, begun.clone());
    let path = [Event::GatesPassed { before: Vec::new() }, fenced, Event::Drained];
    for event in path {
        let next = step(&at, event);
        assert!(!next.effects.iter().any(|effect| matches!(effect, Effect::SetRoute { .. })));
        at = next.record;
        assert_eq!((at.route(), at.is_of_target(2), at.is_of_target(3)), (Route::Target, true, false));
        assert!(at.may_read_at_target() && at.is_withheld(9), "{:?}", at.state);
    }
    let recorded = step(&at, Event::FinalsRead { finals: vec![final_at(3)] }).record;
    assert_eq!((recorded.state, recorded.finals.len()), (S::Recorded, 4));
    // An undo from any state restores the previous record.
    for state in [S::Preflight, S::Fencing, S::Draining, S::FinalOffsets] {
        let failed = step(&GroupMove { state, ..begun.clone() }, Event::StepFailed { reason: "x".into() });
        let crashed = resume(&GroupMove { state, ..begun.clone() }, 0).1;
        assert!(crashed.effects.contains(&Effect::AdoptFence), "{state:?}");
        for next in [failed, crashed] {
            let rested = match next.record.state {
                S::Undoing => {
                    assert!(next.effects.ends_with(&[Effect::RestoreSource, Effect::ShareSource]));
                    assert_eq!(next.record.left_at_source(), Some(3));
                    step(&next.record, Event::Undone).record
                }
                _ => next.record,
            };
            let GroupMove { since_ms, because, last, attempt, actor, plan_hash, .. } = rested.clone();
            let as_before = GroupMove { since_ms, because, last, attempt, actor, plan_hash, ..shared() };
            assert_eq!(rested, as_before, "{state:?}");
        }
    }
}

#[test]
fn the_way_back_of_a_share_is_given_up_only_when_all_is_on_the_target() {
    let complete = Event::Complete { actor: "ann".into(), reason: "done".into() };
    let refused = transition(&shared(), &complete, 0).unwrap_err().to_string();
    assert!(refused.contains("cut over the group's remaining partitions"), "{refused}");
    assert!(transition(&GroupMove { share: None, ..shared() }, &complete, 0).is_ok());
}

#[test]
fn a_group_leaves_a_lost_target_from_wherever_its_move_stands_and_not_from_the_source() {
    use GroupState as S;
    let lost = Event::TargetLost { actor: "ann".into(), reason: "fire".into(), repeated: Vec::new() };
    for verb in [MoveKind::Cutover, MoveKind::Rollback] {
        for &state in S::ALL {
            let stays = matches!(state, S::OnSource | S::SourceOnly | S::Cancelling) || state.is_over();
            let next = transition(&record(state, Some(verb)), &lost, 0);
            assert_eq!(next.is_err(), stays || state == S::Completing, "{state:?}");
            if let Ok(next) = next {
                assert_eq!(next.effects, [Effect::OpenSource, Effect::ReclaimRoute], "{state:?}");
                // Attempt 2 may be in the journal, although its write was not acknowledged.
                assert_eq!(next.record.attempt, 3);
            }
        }
    }
}

#[test]
fn a_group_that_leaves_a_lost_target_reads_on_where_it_is_known_to_stand_at_the_source() {
    let lost = Event::TargetLost { actor: "ann".into(), reason: "fire".into(), repeated: Vec::new() };
    let at = FinalPosition {
        topic: "views".into(),
        partition: 0,
        source_offset: 7,
        target_offset: 1_007,
        origin: Origin::Latest,
        metadata: None,
        repeated_offsets: None,
        metadata_only_on: None,
    };
    let after = |state, verb| {
        let before = GroupMove { finals: vec![at.clone()], ..record(state, verb) };
        transition(&before, &lost, 0).unwrap().record
    };
    // A rollback's final offsets are exact. A cutover's apply only where the source has no offset.
    assert_eq!(after(GroupState::Recorded, Some(MoveKind::Rollback)).finals, std::slice::from_ref(&at));
    for (state, verb) in [(GroupState::OnTarget, None), (GroupState::Recorded, Some(MoveKind::Cutover))] {
        let left = after(state, verb);
        assert_eq!((left.finals, left.before), (Vec::new(), vec![at.at_source()]), "{state:?}");
    }
}

#[test]
fn a_record_survives_its_journal() {
    let mut record = record(GroupState::Recorded, Some(MoveKind::Rollback));
    record.fence = Some(hold());
    record.plan_hash = Some(PlanHash([9; 32]));
    let json = serde_json::to_string(&record).unwrap();
    assert_eq!(serde_json::from_str::<GroupMove>(&json).unwrap(), record);
}

fn halt(partition: i32) -> Halt {
    Halt {
        topic: "views".into(),
        partition,
        reason: "the topic was created again".into(),
        fix: "plan it anew".into(),
        since_ms: 1,
    }
}

#[test]
fn a_link_remembers_its_halts_through_a_pause() {
    let step = |record: &LinkRecord, event: LinkEvent| link_transition(record, &event, 9).unwrap();
    let link = step(&LinkRecord::new("views"), LinkEvent::Started);
    assert_eq!(link.state, LinkState::Mirroring);
    let link = step(&step(&link, LinkEvent::Halted(halt(1))), LinkEvent::Halted(halt(0)));
    assert_eq!((link.state.clone(), link.halts.len()), (LinkState::Halted, 2));
    let link = step(&link, LinkEvent::Pause { reason: "maintenance".into() });
    assert_eq!(link.state, LinkState::Paused { reason: "maintenance".into(), since_ms: 9 });
    let link = step(&link, LinkEvent::Cleared { topic: "views".into(), partition: 1 });
    let link = step(&link, LinkEvent::Resume);
    assert_eq!((link.state.clone(), link.halts[0].partition), (LinkState::Halted, 0));
    let link = step(&link, LinkEvent::Cleared { topic: "views".into(), partition: 0 });
    assert_eq!(link.state, LinkState::Mirroring);
}

#[test]
fn a_link_is_not_cancelled_under_a_group_that_is_away() {
    let link = LinkRecord { state: LinkState::Mirroring, ..LinkRecord::new("views") };
    let away = LinkEvent::Cancel { groups_away: vec!["ranker".into()] };
    assert!(link_transition(&link, &away, 0).unwrap_err().to_string().contains("ranker"));
    let cancel = LinkEvent::Cancel { groups_away: Vec::new() };
    let over = link_transition(&link, &cancel, 0).unwrap();
    assert_eq!(over.state, LinkState::Cancelled);
    assert!(link_transition(&over, &LinkEvent::Started, 0).is_err());
}

#[test]
fn a_refusal_says_where_a_group_or_a_link_stands_in_words() {
    let words: BTreeSet<String> = GroupState::ALL.iter().map(GroupState::to_string).collect();
    assert_eq!(words.len(), GroupState::ALL.len());
    assert!(
        words.iter().all(|word| !word.contains(|c: char| c.is_uppercase() || "_{}".contains(c))),
        "{words:?}"
    );
    let paused = LinkState::Paused { reason: "maintenance".into(), since_ms: 9 };
    assert_eq!(format!("link views is {paused}"), "link views is paused");
    let over = LinkRecord { state: LinkState::Cancelled, ..LinkRecord::new("views") };
    let refused = link_transition(&over, &LinkEvent::Started, 0).unwrap_err().to_string();
    assert_eq!(refused, "link views is cancelled; fix: link the family again");
    assert_eq!(LinkEvent::Halted(halt(1)).to_string(), "views-1 halted: the topic was created again");
}

#[test]
fn the_kind_of_a_hold_follows_from_the_journaled_fields() {
    let read = |fields: &str| {
        let json = format!(r#"{{"member_id": "m", "generation": 3, "since_ms": 1, {fields}}}"#);
        serde_json::from_str::<FenceHold>(&json).unwrap()
    };
    let holder = read(r#""instance_id": "towpath-holder-views", "assignors": ["range"]"#);
    assert_eq!(read(r#""instance_id": "towpath-fence-views""#).kind(), HoldKind::Fence);
    assert_eq!(read(r#""instance_id": "!towpath-views", "assignors": ["range"]"#).kind(), HoldKind::Seats);
    assert_eq!(holder.kind(), HoldKind::Holder);
    assert_eq!(holder.to_watch(2).kind(), HoldKind::Watch);
    assert_eq!(FenceHold { generation: -1, ..holder }.kind(), HoldKind::Holder);
}

#[test]
fn after_blocked_rollbacks_a_lost_target_still_returns_the_group_to_its_source_offsets() {
    let left_at = FinalPosition {
        topic: "views".into(),
        partition: 0,
        source_offset: 10,
        target_offset: 90,
        metadata: None,
        repeated_offsets: None,
        metadata_only_on: None,
        origin: Origin::Earliest,
    };
    let text = || "because".to_string();
    let plan_hash = PlanHash([7; 32]);
    let begin =
        Event::Begin { verb: MoveKind::Rollback, actor: text(), reason: text(), plan_hash, share: None };
    let block = Event::GatesRefused { reason: text() };
    let lose = Event::TargetLost { actor: text(), reason: text(), repeated: Vec::new() };
    let mut group = GroupMove { finals: vec![left_at.clone()], ..record(GroupState::OnTarget, None) };
    for event in [&begin, &block, &begin, &block] {
        group = transition(&group, event, 5).unwrap().record;
        let lost = transition(&group, &lose, 6).unwrap().record;
        assert_eq!(lost.before, [left_at.at_source()]);
        assert_eq!(transition(&lost, &Event::Released, 7).unwrap().record.cutover_finals(), []);
    }
}
