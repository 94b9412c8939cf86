use super::*;

const PHASES: [Phase; 4] = [Phase::Linked, Phase::GroupsMoved, Phase::BothWays, Phase::WritingBack];
const TO_TARGET: Action = Action::Copy { to: Side::Target };
const TO_SOURCE: Action = Action::Copy { to: Side::Source };

fn values(source: &str, target: &str) -> Values {
    Values { source: Some(source.into()), target: Some(target.into()) }
}

/// The action for each observation of a config after the producer cutover. The state is stored and read again
/// in between.
fn actions(observations: &[(&str, &str)], is_acknowledged: bool) -> Vec<Action> {
    let mut agreed = Agreed::on(values("a", "a"));
    let mut actions = Vec::new();
    for (source, target) in observations {
        actions.push(agreed.reconcile(&values(source, target), Phase::BothWays, |_| Change::ConfigChanged));
        if is_acknowledged {
            agreed.acknowledge_write();
        }
        agreed = serde_json::from_str(&serde_json::to_string(&agreed).unwrap()).unwrap();
    }
    actions
}

#[test]
fn the_side_that_has_not_changed_follows() {
    assert_eq!(actions(&[("b", "a"), ("b", "b"), ("b", "c")], true), [TO_TARGET, Action::Nothing, TO_SOURCE]);
}

#[test]
fn a_conflict_lasts_until_the_sides_agree_or_one_change_is_undone() {
    let conflict = Action::Conflict(AlarmKind::ChangeNotFollowed);
    assert_eq!(actions(&[("b", "c"), ("b", "c"), ("c", "c")], true), [conflict, conflict, Action::Nothing]);
    assert_eq!(actions(&[("b", "c"), ("a", "c")], true), [conflict, TO_SOURCE]);
}

#[test]
fn the_links_own_write_is_no_change_even_if_a_crash_lost_its_response() {
    for later in ["a", "c"] {
        assert_eq!(actions(&[("b", "a"), (later, "b")], false), [TO_TARGET; 2], "{later}");
    }
}

#[test]
fn a_write_that_is_not_described_yet_does_not_flow_back() {
    assert_eq!(actions(&[("b", "a"), ("b", "a")], true), [TO_TARGET; 2]);
}

#[test]
fn a_change_after_an_acknowledged_write_is_no_conflict() {
    let observations = [("b", "a"), ("b", "c")];
    assert_eq!(actions(&observations, true), [TO_TARGET, TO_SOURCE]);
    assert_eq!(actions(&observations, false), [TO_TARGET, Action::Conflict(AlarmKind::ChangeNotFollowed)]);
}

#[test]
fn a_declined_change_is_not_copied_in_a_later_phase_but_a_new_one_is() {
    let mut agreed = Agreed::on(values("a", "a"));
    let mut compare =
        |target, phase| agreed.reconcile(&values("a", target), phase, |_| Change::ConfigChanged);
    let alarm = Action::Alarm { kind: AlarmKind::ChangeNotFollowed, changed: Side::Target };
    assert_eq!(compare("b", Phase::Linked), alarm);
    assert_eq!(compare("b", Phase::BothWays), alarm);
    assert_eq!(compare("c", Phase::BothWays), TO_SOURCE);
}

#[test]
fn no_config_or_expiry_on_the_target_shortens_the_history_of_the_source() {
    for phase in PHASES {
        for change in [Change::RetentionShortened, Change::ConfigRemoved, Change::RecordsExpired] {
            assert_ne!(respond(change, Side::Target, phase), Response::Follow, "{change:?} {phase:?}");
        }
    }
}

/// [`Agreed::reconcile`] restores only the target, and offsets do not use it.
#[test]
fn only_offsets_are_restored_on_the_source() {
    for &change in Change::ALL {
        let is_of_offsets = matches!(change, Change::OffsetsAltered | Change::OffsetsDeleted);
        for phase in PHASES {
            let is_restored = matches!(respond(change, Side::Source, phase), Response::Restore(_));
            assert!(is_of_offsets || !is_restored, "{change:?} {phase:?}");
        }
    }
}

#[test]
fn every_change_has_a_cause() {
    for change in Change::ALL {
        assert!(REQUESTS.iter().chain(EXPIRIES).any(|(_, changes)| changes.contains(change)), "{change:?}");
    }
}

/// The responses on one side, as the manual has them.
fn cell(change: Change, side: Side) -> String {
    let [linked, groups_moved, both_ways, writing_back] =
        PHASES.map(|phase| match respond(change, side, phase) {
            Response::Follow => "copied".to_owned(),
            Response::Restore(kind) => format!("undone, `{}`", kind.spec().name),
            Response::Alarm(kind) => format!("`{}`", kind.spec().name),
            Response::Check => "checked".to_owned(),
            Response::Prevent => "refreshed".to_owned(),
            Response::Local => "local".to_owned(),
        });
    let mut cell = linked.clone();
    for (previous, response, when) in [
        (&linked, &groups_moved, "a group's cutover"),
        (&groups_moved, &both_ways, "the producer cutover"),
        (&both_ways, &writing_back, "the producer cutover to the bundled broker"),
    ] {
        if response != previous {
            cell.push_str(&format!("; after {when}: {response}"));
        }
    }
    cell
}

#[test]
fn the_manual_has_the_response_to_every_change() {
    let page = include_str!("../../../docs/guides/linking.md");
    let mut missing = Vec::new();
    for &change in Change::ALL {
        let row = format!(
            "| {} | {} | {} |",
            change.description(),
            cell(change, Side::Source),
            cell(change, Side::Target)
        );
        if !page.contains(&row) {
            missing.push(row);
        }
    }
    assert!(missing.is_empty(), "the manual lacks these rows:\n{}", missing.join("\n"));
}
