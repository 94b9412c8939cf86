//! How an operation ended: the verdict, what it did or found, the next command.

mod diff;
mod lost;
mod moves;
mod producers;

use serde_json::Value;
use towpath_linker::operation::{OperationView, exit};
use towpath_plans::model::format_count;
use towpath_plans::transition::LinkRecord;

use crate::rendered::sanitized;

/// The whole text. What a newer service says and this version does not know is left out; `--json` has it.
pub fn text(view: &OperationView, colours: bool) -> String {
    let found = match view.verb.as_str() {
        "diff" => diff::text(view, colours),
        "cutover" | "rollback" | "complete" => lost::text(view, colours)
            .or_else(|| producers::text(view, colours))
            .unwrap_or_else(|| moves::text(view, colours)),
        _ => plain(view),
    };
    let parts: Vec<String> = found.into_iter().chain([next(view)]).filter(|part| !part.is_empty()).collect();
    super::trimmed(&parts.join("\n\n"))
}

/// `VERB of FAMILY: how it ended`, with the problem and its fix.
pub(super) fn verdict(view: &OperationView, done: &str) -> String {
    let OperationView { verb, family, .. } = view;
    let dry = if view.request.dry_run { " (dry run: nothing was changed)" } else { "" };
    match &view.problem {
        Some(problem) if view.request.dry_run && view.exit_code == Some(exit::FAILED) => {
            format!("{verb} of {family}: failed{dry}\n{problem}")
        }
        None => format!("{verb} of {family}: {done}{dry}"),
        // Others have not moved; these have.
        Some(problem) if view.exit_code == Some(exit::FAILED) && has_moved(view) => {
            format!("{verb} of {family}: stopped on the way\n{problem}")
        }
        Some(problem) => format!("{verb} of {family}: {}{dry}\n{problem}", ended(verb, view.exit_code)),
    }
}

fn has_moved(view: &OperationView) -> bool {
    let moves = view.outcome.get("moves").and_then(Value::as_array);
    moves
        .into_iter()
        .flatten()
        .chain(view.outcome.get("producers"))
        .any(|one| one.get("result").is_some_and(|result| result == "moved"))
}

/// How a verb ended, by its exit code.
pub fn ended(verb: &str, exit_code: Option<u8>) -> &'static str {
    match exit_code {
        Some(exit::RUNNING) if verb == "link" => "in force, and not running yet",
        Some(exit::DONE) => "done",
        Some(exit::FAILED) if matches!(verb, "cutover" | "rollback") => "failed, nothing has moved",
        Some(exit::FAILED) => "failed, nothing was changed",
        Some(exit::GATE_FAILED) => "refused, a gate fails",
        Some(exit::GATE_INCONCLUSIVE) => "refused, a gate is inconclusive",
        Some(exit::DIFFERENCES) => "differences found",
        Some(exit::RUNNING) => "still running",
        _ => "the outcome is not known",
    }
}

fn plain(view: &OperationView) -> Vec<String> {
    let outcome = &view.outcome;
    let would = outcome.get("would").and_then(Value::as_str);
    let link = outcome.get("link").and_then(|link| serde_json::from_value::<LinkRecord>(link.clone()).ok());
    let topics = outcome.get("topics").and_then(Value::as_array);
    let copied = outcome.get("copied").and_then(Value::as_u64);
    let done = match (would, link, topics) {
        _ if copied.is_some() && view.request.dry_run => {
            format!("would bring over {}", format_count(outcome["found"].as_u64().unwrap_or(0), "record"))
        }
        _ if copied.is_some() => format!("{} brought over", format_count(copied.unwrap_or(0), "record")),
        (Some(would), ..) => would.to_owned(),
        (None, Some(link), _) => format!("it is {}", towpath_linker::status::LinkSeen::from(&link).state),
        (None, None, Some(topics)) if view.request.dry_run => {
            format!("would mirror {}", format_count(topics.len(), "topic"))
        }
        (None, None, Some(topics)) => format!("mirrors {}", format_count(topics.len(), "topic")),
        (None, None, None) => "done".to_owned(),
    };
    let mut parts = vec![verdict(view, &done)];
    let side = |side: &str| {
        let cluster = outcome.get(side)?;
        let name = cluster.get("name")?.as_str()?;
        Some(format!("{side} {name} ({})", cluster.get("cluster_id")?.as_str()?))
    };
    if let (Some(source), Some(target)) = (side("source"), side("target")) {
        parts.push(format!("{source}, {target}"));
    }
    let warnings = outcome.get("warnings").and_then(Value::as_array).into_iter().flatten();
    parts.extend(warnings.filter_map(|warning| Some(format!("! {}", warning.as_str()?))));
    parts
}

fn next(view: &OperationView) -> String {
    let OperationView { verb, family, .. } = view;
    let done = view.exit_code == Some(exit::DONE);
    match (verb.as_str(), done) {
        ("cutover" | "rollback" | "complete", true) if view.request.dry_run => moves::for_real(view),
        ("link", true) if view.request.dry_run => {
            let file = view.outcome.get("file").and_then(Value::as_str).unwrap_or("FILE");
            format!("towpath link {}", sanitized(file))
        }
        ("resume" | "pause" | "cancel", true) if view.request.dry_run => format!("towpath {verb} {family}"),
        ("link" | "cutover" | "resume", true) => format!("towpath status {family} --watch"),
        ("diff", true) => format!("towpath cutover {family} --dry-run"),
        ("cancel", true) => "towpath status".to_owned(),
        _ => format!("towpath status {family}"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn view(verb: &str, exit_code: u8, problem: Option<&str>, outcome: Value) -> OperationView {
        let actor = json!({ "name": "lead", "authenticated": true, "role": "operator" });
        let view = json!({
            "id": format!("{verb}-1"), "verb": verb, "family": "product-views",
            "request": { "actor": actor, "dry_run": outcome["dry_run"] == json!(true) },
            "started_ms": 0, "ended_ms": 1, "state": "ended", "steps": [], "progress": null,
            "exit_code": exit_code, "problem": problem, "outcome": outcome,
        });
        serde_json::from_value(view).unwrap()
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
    fn a_move_shows_its_pause_and_leaves_a_recovery_sheet() {
        let outcome = json!({ "family": "product-views", "dry_run": false, "moves": [{
            "group": "session-ranker", "verb": "cutover", "result": "moved", "pause_ms": 312,
            "pause_delivered_ms": 1_480, "pause_max_ms": 5_000, "evicted": [{}, {}], "positions": [{}, {}, {}],
            "alarms": ["first commits have not advanced yet"], "gates": { "verdict": "pass", "gates": [] },
            "recovery_sheet": "Group session-ranker runs on towpath since cutover.",
        }] });
        let text = text(&view("cutover", 0, None, outcome), false);
        fits(&text);
        insta::assert_snapshot!(text);
    }

    #[test]
    fn a_lost_target_leaves_what_comes_twice_at_most_by_partition() {
        let at = |partition: i32, from: i64, to: i64| json!({ "topic": "views", "partition": partition, "from": from, "to": to });
        let outcome = json!({ "target_lost": true, "moves": [
            { "group": "ranker", "result": "moved", "source_members": 0, "repeated_max": 1_015,
              "repeated": [at(0, 978, 1_978), at(1, 1_009, 1_024)] },
            { "group": "store", "result": "nothing_to_do" },
        ], "unwritten": { "known": true, "partitions": [{ "topic": "views", "partition": 1, "from": 1_024, "to": 1_030 }] } });
        let text = text(&view("rollback", 0, None, outcome), false);
        fits(&text);
        insta::assert_snapshot!(text);
    }

    #[test]
    fn a_group_that_was_there_already_is_not_reported_as_moved() {
        let one = |group: &str, result: &str| json!({ "group": group, "result": result, "pause_ms": null });
        let both = json!({ "moves": [one("store", "nothing_to_do"), one("ranker", "moved")] });
        let shown = text(&view("rollback", 0, None, both), false);
        assert!(shown.starts_with("rollback of product-views: ranker moved\n"), "{shown}");
        assert!(shown.contains(" store   nothing to do "), "{shown}");
        let none = json!({ "moves": [one("store", "nothing_to_do")] });
        let shown = text(&view("rollback", 0, None, none), false);
        assert!(shown.starts_with("rollback of product-views: nothing to do\n"), "{shown}");
    }

    #[test]
    fn a_refused_move_names_each_gate_with_its_fix() {
        let gates =
            [gate("mirror-lag", "pass", ""), gate("members-ready", "fail", "start them at the target")];
        let outcome = json!({ "moves": [{
            "group": "session-ranker", "result": "refused", "gates": { "verdict": "fail", "gates": gates },
        }] });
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
        let outcome = json!({ "dry_run": true, "moves": [{
            "group": "session-ranker", "dry_run": true, "steps": steps,
            "gates": { "verdict": "pass", "gates": [gate("mirror-lag", "pass", "")] },
        }] });
        let text = text(&view("cutover", 0, None, outcome), false);
        fits(&text);
        insta::assert_snapshot!(text);
    }

    #[test]
    fn a_dry_run_says_the_waves_and_a_soak_that_stopped_shows_its_gates() {
        let one = |group: &str| json!({ "group": group, "dry_run": true });
        let waves = json!({
            "dry_run": true, "moves": [one("a"), one("b")], "waves": [["a"], ["b", "c"]], "soak_ms": 600_000,
        });
        let shown = text(&view("cutover", 0, None, waves), false);
        assert!(shown.contains("\nwave 1: a; then a soak of 10m\nwave 2: b, c\n"), "{shown}");
        let report = json!({ "verdict": "fail", "gates": [gate("reading", "fail", "start its consumers")] });
        let stopped = json!({
            "moves": [{ "group": "a", "result": "moved" }], "waves": [["a"], ["b", "c"]],
            "soak": { "before_wave": 2, "gates": { "a": report } },
        });
        let shown = text(&view("cutover", 3, Some("the soak did not pass"), stopped.clone()), false);
        assert!(shown.contains("a: gates fail\n") && !shown.contains("wave 1"), "{shown}");
        let shown = text(&view("cutover", 1, Some("aborted"), stopped), false);
        assert!(shown.starts_with("cutover of product-views: stopped on the way\n"), "{shown}");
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
        let problem = "1 difference\nfix: look at the samples below";
        let text = text(&view("diff", 5, Some(problem), outcome), false);
        fits(&text);
        insta::assert_snapshot!(text);
    }

    #[test]
    fn a_link_says_what_is_mirrored_between_which_clusters() {
        let outcome = json!({
            "topics": ["a", "b"], "dry_run": false, "source": { "name": "legacy", "cluster_id": "S" },
            "target": { "name": "towpath", "cluster_id": "T" },
        });
        insta::assert_snapshot!(text(&view("link", 0, None, outcome), false));
    }

    #[test]
    fn a_dry_run_of_a_link_ends_in_the_command_with_its_file_and_warnings_stand_before_it() {
        let outcome = json!({
            "topics": ["a"], "dry_run": true, "file": "plans/views.yaml", "warnings": ["legacy holds joins"],
        });
        let shown = text(&view("link", 0, None, outcome), false);
        assert!(shown.starts_with("link of product-views: would mirror 1 topic (dry run"), "{shown}");
        assert!(shown.ends_with("\n\n! legacy holds joins\n\ntowpath link plans/views.yaml"), "{shown}");
    }

    #[test]
    fn that_nothing_was_changed_is_said_once() {
        let shown = text(&view("cutover", 1, Some("no\nfix: yes"), json!({ "dry_run": true })), false);
        assert_eq!(shown.matches("nothing was changed").count(), 1, "{shown}");
        let shown = text(&view("link", 6, Some("the plan is in force\nfix: wait"), json!({})), false);
        assert!(shown.starts_with("link of product-views: in force, and not running yet\n"), "{shown}");
    }

    #[test]
    fn what_a_newer_service_says_does_not_break_the_verdict() {
        let text = text(&view("cutover", 0, None, json!({ "moves": "elsewhere" })), false);
        assert!(text.starts_with("cutover of product-views: done"), "{text}");
    }
}
