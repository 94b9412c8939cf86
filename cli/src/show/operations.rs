//! Operations as tables: the service's list, and the operations in progress in the overview.

use std::collections::BTreeMap;

use towpath_api::{ArmedSeen, GroupStatus, OperationState, ServiceStatus, UnderWay};
use towpath_linker_base::outage;
use towpath_plans::OperationKind;
use towpath_plans::evidence::Actor;
use towpath_plans::transition::GroupMove;

use super::{NOTHING, at_most, counted, date, outcome, table, trimmed};
use crate::received::ReceivedOperation;

/// Every operation in a line, and how to follow one. `all`: those that have ended are among them.
pub fn table_of(operations: &[ReceivedOperation], all: bool, colours: bool) -> String {
    let running: Vec<&ReceivedOperation> =
        operations.iter().filter(|view| view.state == OperationState::Running).collect();
    let verdict = match running.len() {
        0 => "no operation is in progress".to_owned(),
        count => format!("{} in progress", counted(count as u64, "operation")),
    };
    let next = match running.as_slice() {
        [] if all => "towpath status".to_owned(),
        [] => "towpath operations --all".to_owned(),
        [_] => "towpath watch".to_owned(),
        [.., last] => format!("towpath watch {}", last.id),
    };
    if operations.is_empty() {
        return format!("{verdict}\n\n{next}");
    }
    let mut lines = table(&["operation", "family", "since", "by", "now"], colours);
    for view in operations {
        let now = match view.state {
            OperationState::Running => view.doing(),
            OperationState::Ended if view.request.dry_run => {
                format!("{} (dry run)", outcome::ended(&view.verb, view.exit_code))
            }
            OperationState::Ended if view.had_nothing_to_do => "nothing to do".to_owned(),
            OperationState::Ended => outcome::ended(&view.verb, view.exit_code).to_owned(),
        };
        // Without tokens, the service marks each name as unauthenticated.
        let name = view.request.actor.name.as_str();
        let claimed = name.strip_prefix("unauthenticated (").and_then(|rest| rest.strip_suffix(')'));
        let by = claimed.unwrap_or(name).to_owned();
        lines.add_row([&view.id, &view.family, &date(view.started_ms), &by, &now]);
    }
    at_most(&mut lines, 1, 25);
    at_most(&mut lines, 3, 20);
    trimmed(&format!("{verdict}\n\n{lines}\n\n{next}"))
}

/// What is under way in all families: operations, and moves that the service took up again when it started,
/// which have none.
pub fn under_way(status: &ServiceStatus, colours: bool) -> Option<String> {
    let moving = status.families.iter().flat_map(|family| &family.groups).map(|group| &group.record);
    let without_operation = moving.filter(|record| {
        let is_told = |one: &UnderWay| {
            one.family == record.family
                && record
                    .verb
                    .is_some_and(|verb| one.verb == verb.into() || one.verb == OperationKind::Migrate)
        };
        !record.state.is_at_rest() && !status.under_way.iter().any(is_told)
    });
    let rows: Vec<UnderWay> =
        status.under_way.iter().cloned().chain(without_operation.map(taken_up)).collect();
    if rows.is_empty() {
        return None;
    }
    let mut lines = table(&["in progress", "family", "since", "now"], colours);
    for row in &rows {
        // The waits of a migration are listed above this table.
        let next = status
            .families
            .iter()
            .find(|it| row.verb == OperationKind::Migrate && it.family == row.family)
            .and_then(|it| it.next.as_ref());
        let doing = next.map_or(&row.doing, |next| &next.action);
        lines.add_row([&row.operation, &row.family, &date(row.started_ms), &doing.to_owned()]);
    }
    at_most(&mut lines, 1, 30);
    Some(lines.to_string())
}

fn taken_up(record: &GroupMove) -> UnderWay {
    let verb = record.verb.map_or_else(|| NOTHING.to_owned(), |verb| verb.to_string());
    UnderWay {
        verb: verb.as_str().into(),
        operation: verb,
        family: record.family.clone(),
        started_ms: record.since_ms,
        doing: format!("{}: {}", record.group, record.state),
    }
}

/// A line for each armed move, with the groups that it waits for.
pub fn armed(groups: &[GroupStatus]) -> Option<String> {
    let mut moves: BTreeMap<&str, (&ArmedSeen, Vec<&str>)> = BTreeMap::new();
    for group in groups {
        if let Some(armed) = &group.armed {
            moves.entry(&armed.operation).or_insert((armed, Vec::new())).1.push(&group.record.group);
        }
    }
    let line = |(ArmedSeen { operation, actor, expires_ms, .. }, groups): (&ArmedSeen, Vec<&str>)| {
        format!(
            "{operation} is armed by {} until {}, for {}",
            Actor::display_name(actor),
            date(*expires_ms),
            outage::named(&groups)
        )
    };
    (!moves.is_empty()).then(|| moves.into_values().map(line).collect::<Vec<_>>().join("\n"))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use towpath_plans::transition::{GroupState, MoveKind};

    use super::*;

    fn view(id: &str, state: &str, exit_code: Option<u8>, steps: Value) -> ReceivedOperation {
        let actor =
            json!({ "name": "unauthenticated (ann)", "authenticated": false, "role": "unauthenticated" });
        let view = json!({
            "id": id, "verb": id.split('-').next(), "family": "product-views", "request": { "actor": actor },
            "started_ms": 1_795_438_800_000_i64, "ended_ms": null, "state": state, "steps": steps,
            "progress": null, "exit_code": exit_code, "problem": null, "outcome": null,
        });
        serde_json::from_value(view).unwrap()
    }

    #[test]
    fn operations_are_shown_with_what_they_do_now_and_how_to_follow_one() {
        let step =
            json!([{ "at_ms": 1, "group": "ranker", "text": "waits until 3 members have left the source" }]);
        let ended = view("diff-0123456789ab", "ended", Some(5), json!([]));
        let running = view("cutover-0123456789ab", "running", None, step);
        let text = table_of(&[ended, running], true, false);
        assert!(
            text.lines().all(|line| line.chars().count() <= usize::from(super::super::COLUMNS_MAX)),
            "{text}"
        );
        insta::assert_snapshot!(text);
        assert_eq!(table_of(&[], false, false), "no operation is in progress\n\ntowpath operations --all");
    }

    #[test]
    fn a_move_that_a_service_took_up_again_is_under_way_without_an_operation() {
        let mut record = GroupMove::new("views", "ranker", 1_795_438_800_000);
        (record.state, record.verb) = (GroupState::Draining, Some(MoveKind::Cutover));
        let cluster = json!({ "name": "c", "id": "C" });
        let group = json!({
            "record": record, "source_members": 0, "target_members": 0, "held_members": 0, "positions": [],
            "way_back_until_ms": null, "way_back_limited_by": null, "alarms": [], "observed_ms": 1,
        });
        let family = json!({
            "family": "views", "plan_hash": "0", "source": cluster, "target": cluster, "topics": [], "groups": [group],
            "link": { "state": "mirroring", "reason": "", "since_ms": null }, "differences": [], "alarms": [],
            "diff": { "verdict": "pass", "records": 0, "differences": 0, "uncompared": 0 }, "observed_ms": 1,
        });
        let status =
            json!({ "service": "s", "version": "0", "families": [family], "starting": {}, "observed_ms": 1 });
        let mut status: ServiceStatus = serde_json::from_value(status).unwrap();
        let text = under_way(&status, false).unwrap();
        assert!(
            text.contains(" cutover      views   2026-11-23 13:00Z  ranker: fenced and draining"),
            "{text}"
        );
        // The operation that moves it says more.
        status.under_way = vec![UnderWay::from(&view("cutover-1", "running", None, json!([])))];
        status.under_way[0].family = "views".into();
        assert!(!under_way(&status, false).unwrap().contains("draining"));
        status.under_way.clear();
        status.families.clear();
        assert_eq!(under_way(&status, false), None);
    }
}
