//! How an operation ended: the verdict, what it did or found, the next command.

mod complete;
mod diff;
mod failover;
mod lost;
mod moves;
mod producers;

use towpath_api::outcome::{GroupOutcome, LinkOutcome, MoveResult, TargetLostGroup};
use towpath_api::{LinkSeen, MigrationOutcome, Outcome, exit};
use towpath_plans::OperationKind;
use towpath_plans::gates::{Acceptance, shell_option};
use towpath_plans::migration::Until;
use towpath_plans::model::{format_count, format_duration};

pub use self::complete::AFTER_COMPLETION;
use crate::escape::escaped;
use crate::failure::Failure;
use crate::received::{ReceivedOperation, outcome_of};

/// The whole text. Fields that a newer service sends and this version does not know are left out; `--json`
/// prints them.
pub fn text(view: &ReceivedOperation, colours: bool) -> String {
    text_with_note(view, "", colours)
}

/// As [`text`], with `note` above the next command.
pub fn text_with_note(view: &ReceivedOperation, note: &str, colours: bool) -> String {
    // The next command needs the real names, and quotes them itself.
    let shown = &*escaped(view);
    let found = match outcome_of(shown) {
        Ok(Some(outcome)) => details(shown, outcome, colours),
        Ok(None) => vec![verdict(shown, "done")],
        Err(failure) => vec![verdict(shown, "done"), unparsed(shown, failure)],
    };
    let parts: Vec<String> =
        found.into_iter().chain([note.to_owned(), next(view)]).filter(|part| !part.is_empty()).collect();
    super::trimmed(&parts.join("\n\n"))
}

fn details(view: &ReceivedOperation, outcome: &Outcome, colours: bool) -> Vec<String> {
    let only = |done: &str| vec![verdict(view, done)];
    match outcome {
        Outcome::Link(linked) => link(view, linked),
        Outcome::Migration(outcome) => migration(view, outcome),
        Outcome::LinkState(changed) => only(&format!("the link is {}", LinkSeen::from(&changed.link).state)),
        Outcome::Diff(report) => diff::text(view, report, colours),
        Outcome::Moves(moved) => moves::text(view, moved, colours),
        Outcome::Producers(moved) => producers::text(view, moved, colours),
        Outcome::Failover(moved) => failover::text(view, moved, colours),
        Outcome::TargetLost(lost) => lost::text(view, lost, colours),
        Outcome::GroupsCompleted(completed) => complete::groups(view, completed, colours),
        Outcome::FamilyCompleted(_) => complete::family(view),
        Outcome::StraysCopy(strays) if strays.dry_run => {
            only(&format!("would copy {}", format_count(strays.found, "record")))
        }
        Outcome::StraysCopy(strays) => only(&format!("{} copied", format_count(strays.copied, "record"))),
        Outcome::Connectors(moved) => super::connectors::moves(view, moved, colours),
        Outcome::Measured(measured) => super::scorecard::measured(view, measured, colours),
        Outcome::Table(done) => super::tables::outcome(view, done, colours),
        Outcome::FenceRelease(released) => only(&released.would),
        Outcome::DryRun(_) if view.verb == OperationKind::Complete => only("done"),
        Outcome::DryRun(dry_run) => only(&dry_run.would),
    }
}

fn unparsed(view: &ReceivedOperation, failure: &Failure) -> String {
    let (cause, fix) = (&failure.problem.message, failure.problem.fixes.join("; "));
    format!("! {cause}\nfix: {fix}; `towpath watch {} --json` prints the result", view.id)
}

/// `VERB of FAMILY: how it ended`, with the problem and its fix.
pub(super) fn verdict(view: &ReceivedOperation, done: &str) -> String {
    let ReceivedOperation { verb, family, .. } = view;
    let dry = if view.request.dry_run { " (dry run: nothing was changed)" } else { "" };
    // A problem may name groups and clients, whose names anybody can choose.
    match view.problem.as_deref() {
        Some(problem) if view.request.dry_run && view.exit_code == Some(exit::FAILED) => {
            format!("{verb} of {family}: failed{dry}\n{problem}")
        }
        None => format!("{verb} of {family}: {done}{dry}"),
        Some(problem)
            if view.request.when_ready_ms.is_some()
                && *verb != OperationKind::Complete
                && !view.request.dry_run
                && view.exit_code != Some(exit::UNKNOWN) =>
        {
            format!("{verb} of {family}: no longer armed\n{problem}")
        }
        // Others have not moved; these have.
        Some(problem) if view.exit_code == Some(exit::FAILED) && has_moved(view) => {
            format!("{verb} of {family}: stopped partway\n{problem}")
        }
        Some(problem) => format!("{verb} of {family}: {}{dry}\n{problem}", ended(verb, view.exit_code)),
    }
}

fn has_moved(view: &ReceivedOperation) -> bool {
    let any_moved = |moves: &[Option<GroupOutcome>]| moves.iter().flatten().any(moves::has_moved);
    match outcome_of(view) {
        Ok(Some(Outcome::Moves(moved))) => any_moved(&moved.moves),
        Ok(Some(Outcome::Producers(moved))) => {
            moved.producers.as_ref().is_some_and(|report| report.result == MoveResult::Moved)
                || moved.moves.as_deref().is_some_and(any_moved)
        }
        Ok(Some(Outcome::TargetLost(lost))) => lost.moves.iter().any(TargetLostGroup::has_moved),
        _ => false,
    }
}

/// How a verb ended, by its exit code.
pub fn ended(verb: &OperationKind, exit_code: Option<u8>) -> &'static str {
    match exit_code {
        Some(exit::RUNNING) if *verb == OperationKind::Link => "active, but not running yet",
        Some(exit::DONE) => "done",
        Some(exit::FAILED) if verb.is_move() => "failed, nothing has moved",
        Some(exit::FAILED) if *verb == OperationKind::Migrate => "stopped",
        Some(exit::FAILED) if verb.is_drill() => "ended without a result",
        Some(exit::FAILED) if verb.is_of_table() => "failed",
        Some(exit::GATE_FAILED) if is_check(verb) => "fail",
        Some(exit::GATE_INCONCLUSIVE) if is_check(verb) => "unknown",
        Some(exit::FAILED) => "failed, nothing was changed",
        Some(exit::GATE_FAILED) => "blocked by a failed gate",
        Some(exit::GATE_INCONCLUSIVE) => "blocked by an inconclusive gate",
        Some(exit::DIFFERENCES) => "differences found",
        Some(exit::RUNNING) => "still running",
        _ => "the outcome is unknown",
    }
}

fn is_check(verb: &OperationKind) -> bool {
    verb.is_drill() || *verb == OperationKind::ErasureCheck
}

fn migration(view: &ReceivedOperation, outcome: &MigrationOutcome) -> Vec<String> {
    let done = match outcome.until {
        _ if view.request.dry_run => "would take these steps",
        Until::Linked => "linked and compared",
        Until::Consumers => "the groups that can move before the producers are on the target",
        Until::Producers if !outcome.warnings.is_empty() => {
            "everything is cut over, but clients may still use the source"
        }
        Until::Producers => "everything has moved, and can still be rolled back",
    };
    let stages = outcome.stages.iter().enumerate().map(|(index, stage)| format!("{:>3}. {stage}", index + 1));
    let lines: Vec<String> =
        stages.chain(outcome.warnings.iter().map(|warning| format!("! {warning}"))).collect();
    vec![verdict(view, done), lines.join("\n")]
}

fn link(view: &ReceivedOperation, linked: &LinkOutcome) -> Vec<String> {
    let LinkOutcome { source, target, .. } = linked;
    let mirrors = if linked.dry_run { "would mirror" } else { "mirrors" };
    let mut parts = vec![
        verdict(view, &format!("{mirrors} {}", format_count(linked.topics.len(), "topic"))),
        format!(
            "from {} (cluster ID {}) to {} (cluster ID {})",
            source.name, source.cluster_id, target.name, target.cluster_id
        ),
    ];
    parts.extend(linked.warnings.iter().map(|warning| format!("! {warning}")));
    parts
}

/// The command that executes the `cutover`, `rollback` or `complete` of a dry run.
fn for_real(view: &ReceivedOperation) -> String {
    let command = format!("towpath {} {}", view.verb, view.family);
    let armed = view.request.when_ready_ms.map(|ms| format!(" --when-ready={}", format_duration(ms)));
    let overrides = armed.unwrap_or_default() + &overrides(view);
    let groups: Vec<&str> = match outcome_of(view) {
        Ok(Some(Outcome::TargetLost(_))) => return format!("{command} --target-lost --target-is-stopped"),
        Ok(Some(Outcome::Failover(it))) if it.is_repeated || it.failover.cause.is_none() => {
            return format!("towpath status {}", view.family);
        }
        Ok(Some(Outcome::Producers(_))) => return format!("{command} --producers{overrides}"),
        Ok(Some(Outcome::Moves(moved))) => moved.moves.iter().flatten().map(GroupOutcome::group).collect(),
        Ok(Some(Outcome::GroupsCompleted(completed))) => {
            completed.groups.iter().flatten().map(|one| one.group.as_str()).collect()
        }
        Ok(Some(Outcome::FamilyCompleted(completed))) => {
            completed.groups.iter().map(|one| one.group.as_str()).collect()
        }
        // Without the result, the scope of the dry run is unknown, and a guess might move more than was
        // checked.
        Err(_) => return format!("towpath status {}", view.family),
        Ok(_) => Vec::new(),
    };
    match groups.as_slice() {
        [group] => {
            let share = view.request.partitions.map(|count| format!(" --partitions {count}"));
            format!("{command} {}{}{overrides}", shell_option("--group", group), share.unwrap_or_default())
        }
        _ => command + &overrides,
    }
}

/// The options without which a command would not pass the gates as its dry run has.
fn overrides(view: &ReceivedOperation) -> String {
    let request = &view.request;
    let mut options: Vec<String> = request.accept.iter().map(Acceptance::option).collect();
    // The statements of the other options end with their names.
    for statement in request.accepted() {
        let option = statement.rsplit_once(" (").and_then(|(_, option)| option.strip_suffix(')'));
        options.extend(option.filter(|it| it.starts_with("--") && !it.contains(' ')).map(str::to_owned));
    }
    options.iter().map(|option| format!(" {option}")).collect()
}

fn next(view: &ReceivedOperation) -> String {
    if let Ok(Some(Outcome::Connectors(moved))) = outcome_of(view) {
        return super::connectors::next(view, moved);
    }
    let ReceivedOperation { verb, family, .. } = view;
    let done = view.exit_code == Some(exit::DONE);
    use OperationKind as Kind;
    match (verb, done) {
        (Kind::Cutover | Kind::Rollback | Kind::Complete, true) if view.request.dry_run => for_real(view),
        (Kind::Migrate, true) => match outcome_of(view) {
            _ if view.request.dry_run => String::new(),
            Ok(Some(Outcome::Migration(outcome))) if outcome.until < Until::Producers => {
                format!("towpath migrate {family}")
            }
            _ => format!("towpath complete {family} --dry-run"),
        },
        (Kind::Link, true) if view.request.dry_run => {
            let file = match outcome_of(view) {
                Ok(Some(Outcome::Link(linked))) => linked.file.as_str(),
                _ => "FILE",
            };
            format!("towpath link {file}{}", overrides(view))
        }
        (Kind::Resume | Kind::Pause | Kind::Cancel, true) if view.request.dry_run => {
            format!("towpath {verb} {family}{}", overrides(view))
        }
        (Kind::Link | Kind::Cutover | Kind::Resume, true) => format!("towpath status {family} --watch"),
        _ if is_check(verb) || matches!(verb, Kind::Cost | Kind::Attest) => {
            format!("towpath scorecard {family}")
        }
        _ if verb.is_of_table() => format!("towpath table status {family}"),
        (Kind::Cancel, true) => "towpath status".to_owned(),
        _ => format!("towpath status {family}"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn view(verb: &str, exit_code: u8, problem: Option<&str>, outcome: Value) -> ReceivedOperation {
        let actor = json!({ "name": "lead", "authenticated": true, "role": "operator" });
        let view = json!({
            "id": format!("{verb}-1"), "verb": verb, "family": "product-views",
            "request": { "actor": actor, "dry_run": outcome["dry_run"] == json!(true) },
            "started_ms": 0, "ended_ms": 1, "state": "ended", "steps": [], "progress": null,
            "exit_code": exit_code, "problem": problem, "outcome": outcome,
        });
        serde_json::from_value(view).unwrap()
    }

    /// `base` with the fields of `changes`.
    fn with(mut base: Value, changes: Value) -> Value {
        base.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        base
    }

    fn of_family(fields: Value) -> Value {
        with(json!({ "family": "product-views", "dry_run": false }), fields)
    }

    fn executed(fields: Value) -> Value {
        let cluster = json!({ "name": "legacy", "id": "L" });
        let base = json!({
            "verb": "cutover", "attempt": 1, "state": "on_target", "because": "", "pause_max_ms": 5_000,
            "clusters": { "source": cluster, "target": cluster }, "evicted": [], "positions": [], "alarms": [],
        });
        with(base, fields)
    }

    fn linked(fields: Value) -> Value {
        let base = json!({
            "file": "plans/views.yaml", "plan_hash": "0".repeat(64), "warnings": [],
            "source": { "name": "legacy", "cluster_id": "S" }, "target": { "name": "towpath", "cluster_id": "T" },
        });
        with(of_family(base), fields)
    }

    fn gate(name: &str, verdict: &str, fix: &str) -> Value {
        json!({
            "name": name, "limit": "5s and 1000 messages", "observed": "12 ms and 3 messages", "age_ms": 40,
            "verdict": verdict, "reason": "0 members are held at the target, 3 are live on the source",
            "fix": fix, "accepted": false,
        })
    }

    fn fits(text: &str) {
        for line in text.lines() {
            assert!(line.chars().count() <= usize::from(super::super::COLUMNS_MAX), "{line}");
        }
    }

    #[test]
    fn a_move_shows_its_pause_and_not_its_recovery_sheet() {
        let member = json!({ "client_id": "ranker", "host": "/10.0.0.1", "side": "source" });
        let at = json!({ "topic": "views", "partition": 0, "source_offset": 7, "target_offset": 7, "origin": "committed" });
        let outcome = of_family(json!({ "moves": [executed(json!({
            "group": "session-ranker", "verb": "cutover", "result": "moved", "pause_ms": 312,
            "pause_delivered_ms": 1_480, "pause_max_ms": 5_000, "evicted": [member, member], "positions": [at, at, at],
            "alarms": ["first commits have not advanced yet"], "gates": { "verdict": "pass", "gates": [] },
            "recovery_sheet": "Group session-ranker runs on towpath since cutover.",
        }))] }));
        let text = text(&view("cutover", 0, None, outcome), false);
        fits(&text);
        insta::assert_snapshot!(text);
    }

    #[test]
    fn a_pause_whose_end_was_not_observed_is_shown_as_a_lower_bound() {
        let outcome = of_family(json!({ "moves": [executed(json!({
            "group": "counter", "verb": "cutover", "result": "moved", "pause_ms": 48_000,
            "pause_basis": { "from": "last_commit", "until": "not_observed", "blocked_ms": 3_900 },
        }))] }));
        let text = text(&view("cutover", 0, None, outcome), false);
        fits(&text);
        for part in ["> 48.0 s", "from the last observed commit and not ended when last observed"] {
            assert!(text.contains(part), "{text}");
        }
    }

    #[test]
    fn a_lost_target_leaves_what_comes_twice_at_most_by_partition() {
        let at = |partition: i32, from: i64, to: i64| json!({ "topic": "views", "partition": partition, "from": from, "to": to });
        let outcome = of_family(json!({ "target_lost": true, "moves": [
            { "group": "ranker", "result": "moved", "source_members": 0, "repeated_max": 1_015,
              "verb": "rollback", "state": "source_only", "attempt": 2, "repeated": [at(0, 978, 1_978), at(1, 1_009, 1_024)] },
            { "group": "store", "verb": "rollback", "result": "nothing_to_do" },
        ], "unwritten": { "known": true, "partitions": [{ "topic": "views", "partition": 1, "from": 1_024, "to": 1_030 }] } }));
        let text = text(&view("rollback", 0, None, outcome), false);
        fits(&text);
        insta::assert_snapshot!(text);
    }

    #[test]
    fn a_group_that_was_there_already_is_not_reported_as_moved() {
        let store = json!({
            "group": "store", "verb": "rollback", "attempt": 0, "result": "nothing_to_do", "state": "on_source",
        });
        let both =
            of_family(json!({ "moves": [store, executed(json!({ "group": "ranker", "result": "moved" }))] }));
        let shown = text(&view("rollback", 0, None, both), false);
        assert!(shown.starts_with("rollback of product-views: ranker moved\n"), "{shown}");
        assert!(shown.contains(" store   nothing to do "), "{shown}");
        let none = of_family(json!({ "moves": [store] }));
        let shown = text(&view("rollback", 0, None, none), false);
        assert!(shown.starts_with("rollback of product-views: nothing to do\n"), "{shown}");
    }

    #[test]
    fn a_refused_move_names_each_gate_with_its_fix() {
        let gates =
            [gate("mirror-lag", "pass", ""), gate("members-ready", "fail", "start them at the target")];
        let outcome = of_family(json!({ "moves": [executed(json!({
            "group": "session-ranker", "result": "refused", "gates": { "verdict": "fail", "gates": gates },
        }))] }));
        let problem = "group session-ranker: members-ready fails\nfix: start them at the target";
        let text = text(&view("cutover", 3, Some(problem), outcome), false);
        fits(&text);
        insta::assert_snapshot!(text);
    }

    #[test]
    fn a_dry_run_shows_the_steps_of_the_plan() {
        let plan = towpath_plans::Plan::from_yaml(
            "p.yaml",
            "family: product-views\nsource: legacy\ntarget: towpath\ntopics: [views]\ngroups: [session-ranker]\n",
        )
        .unwrap();
        let steps = towpath_plans::steps::cutover_steps(&plan, &plan.groups[0], None);
        let outcome = of_family(json!({ "dry_run": true, "moves": [{
            "group": "session-ranker", "verb": "cutover", "dry_run": true, "steps": steps,
            "gates": { "verdict": "pass", "gates": [gate("mirror-lag", "pass", "")] },
        }] }));
        let text = text(&view("cutover", 0, None, outcome), false);
        fits(&text);
        insta::assert_snapshot!(text);
    }

    #[test]
    fn a_dry_run_says_the_waves_and_a_soak_that_stopped_shows_its_gates() {
        let gates = json!({ "verdict": "pass", "gates": [] });
        let one = |group: &str| json!({ "group": group, "verb": "cutover", "dry_run": true, "steps": [], "gates": gates });
        let waves = json!({
            "dry_run": true, "moves": [one("a"), one("b")], "waves": [["a"], ["b", "c"]], "soak_ms": 600_000,
        });
        let shown = text(&view("cutover", 0, None, of_family(waves)), false);
        assert!(shown.contains("\nwave 1: a; then a soak of 10m\nwave 2: b, c\n"), "{shown}");
        let report = json!({ "verdict": "fail", "gates": [gate("reading", "fail", "start its consumers")] });
        let stopped = of_family(json!({
            "moves": [executed(json!({ "group": "a", "result": "moved" }))], "waves": [["a"], ["b", "c"]],
            "soak": { "before_wave": 2, "gates": { "a": report } },
        }));
        let shown = text(&view("cutover", 3, Some("the soak did not pass"), stopped.clone()), false);
        assert!(shown.contains("a: gates fail\n") && !shown.contains("wave 1"), "{shown}");
        let shown = text(&view("cutover", 1, Some("aborted"), stopped), false);
        assert!(shown.starts_with("cutover of product-views: stopped partway\n"), "{shown}");
    }

    #[test]
    fn differences_are_shown_with_their_samples() {
        let partition = |index: i32, missing: u64, samples: Value| {
            json!({
                "topic": "product-views", "partition": index, "from": 0, "through": 500_000, "records": 499_998,
                "counts": { "missing": missing, "extra": 0, "duplicated": 0, "reordered": 0, "altered": 0 },
                "samples": samples, "samples_max": 10, "expired": [], "at_ms": 1,
            })
        };
        let samples = json!([{ "offset": 77, "kind": "missing" }]);
        let outcome = json!({
            "verdict": "fail", "records": 999_996, "differences": 1,
            "partitions": [partition(0, 0, json!([])), partition(1, 1, samples)],
        });
        let problem = "1 difference\nfix: inspect the sample records below";
        let text = text(&view("diff", 5, Some(problem), outcome), false);
        fits(&text);
        insta::assert_snapshot!(text);
    }

    #[test]
    fn a_link_says_what_is_mirrored_between_which_clusters() {
        let outcome = linked(json!({ "topics": ["a", "b"] }));
        insta::assert_snapshot!(text(&view("link", 0, None, outcome), false));
    }

    #[test]
    fn a_dry_run_of_a_link_ends_in_the_command_with_its_file_and_warnings_stand_before_it() {
        let outcome = linked(json!({ "topics": ["a"], "dry_run": true, "warnings": ["legacy holds joins"] }));
        let shown = text(&view("link", 0, None, outcome), false);
        assert!(shown.starts_with("link of product-views: would mirror 1 topic (dry run"), "{shown}");
        assert!(shown.ends_with("\n\n! legacy holds joins\n\ntowpath link plans/views.yaml"), "{shown}");
    }

    #[test]
    fn that_nothing_was_changed_is_said_once() {
        let rejected = of_family(json!({ "dry_run": true, "moves": [null] }));
        let shown = text(&view("cutover", 1, Some("no\nfix: yes"), rejected), false);
        assert_eq!(shown.matches("nothing was changed").count(), 1, "{shown}");
        let shown = text(&view("link", 6, Some("the plan is in force\nfix: wait"), Value::Null), false);
        assert!(shown.starts_with("link of product-views: active, but not running yet\n"), "{shown}");
    }

    #[test]
    fn a_result_that_cannot_be_parsed_is_reported_after_the_verdict_with_cause_and_fix() {
        let unknown_result = executed(json!({ "group": "ranker", "result": "postponed" }));
        let text = text(&view("cutover", 0, None, of_family(json!({ "moves": [unknown_result] }))), false);
        assert!(text.starts_with("cutover of product-views: done\n"), "{text}");
        assert!(text.contains("unknown variant `postponed`"), "{text}");
        assert!(
            text.contains("\nfix: use the same version") && text.contains("watch cutover-1 --json"),
            "{text}"
        );
    }
}
