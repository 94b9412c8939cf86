//! Commands on several families at once: selects the families, and combines their results.

use std::collections::BTreeMap;

use clap::Args;
use clap_complete::engine::ArgValueCandidates;
use futures::{StreamExt, stream};
use serde::Serialize;
use serde_json::{Value, json};
use towpath_api::{CommandBody, Names, exit};
use towpath_linker_base::text::named;
use towpath_plans::OperationKind;
use towpath_plans::model::PlanSet;

use super::completion;
use super::warnings::Warnings;
use crate::failure::{ExitResult, Failure};
use crate::follow::{self, Left};
use crate::output::{Output, note};
use crate::received::ReceivedOperation;
use crate::service::{Api, of_family};
use crate::show;

/// The families that a verb is about.
#[derive(Args, Clone, Debug)]
pub struct Families {
    /// One or more family names
    #[arg(value_name = "FAMILY", required_unless_present = "all", add = ArgValueCandidates::new(completion::families))]
    families: Vec<String>,
    /// Select all linked families
    #[arg(long, conflicts_with = "families")]
    all: bool,
}

/// Which result a verb gives.
pub enum Asked {
    /// That of one family.
    One(String),
    /// One for several families, also when `--all` finds a single one.
    Several(Vec<String>),
}

impl Families {
    /// The families, each once, in the order given.
    ///
    /// # Errors
    /// `--all`, and the service cannot be asked or has none.
    pub async fn asked(&self, api: &Api) -> Result<Asked, Failure> {
        if self.all {
            return Ok(Asked::Several(linked(api).await?));
        }
        let mut names: Vec<String> = Vec::new();
        for name in &self.families {
            if !names.contains(name) {
                names.push(name.clone());
            }
        }
        Ok(match <[String; 1]>::try_from(names) {
            Ok([one]) => Asked::One(one),
            Err(several) => Asked::Several(several),
        })
    }

    pub fn are_all(&self) -> bool {
        self.all
    }

    /// Whether the command line is about more than one family.
    pub fn are_several(&self) -> bool {
        self.all || self.families.iter().any(|name| *name != self.families[0])
    }
}

/// Every family that is linked.
async fn linked(api: &Api) -> Result<Vec<String>, Failure> {
    let names: Names = api.get(&["v1", "families"], &[]).await?;
    let linked: Vec<String> =
        names.families.into_iter().filter(|one| one.linked).map(|one| one.family).collect();
    if linked.is_empty() {
        Err(Failure::caller("no family is linked", "link a plan first: `towpath link FILE`"))
    } else {
        Ok(linked)
    }
}

/// Requests under way at once when a verb begins for several families.
const BEGUN_AT_ONCE: usize = 8;

/// Runs `verb` for each family, all at the same time, and follows it to the end.
pub async fn run(api: &Api, verb: &str, asked: Asked, body: &CommandBody, output: &Output) -> ExitResult {
    let begin = async |family: &str| api.post::<ReceivedOperation>(&of_family(family, verb), body).await;
    let families = match asked {
        Asked::One(family) => return follow::to_the_end(api, begin(&family).await?, output).await,
        Asked::Several(families) => families,
    };
    let begun = stream::iter(&families).map(|family| begin(family)).buffered(BEGUN_AT_ONCE);
    let begun: Vec<Result<ReceivedOperation, Failure>> = begun.collect().await;
    let mut parts = Parts::new(verb.into());
    for (family, begun) in families.into_iter().zip(begun) {
        parts.add(api, family, begun).await;
    }
    parts.show(output)
}

/// The number of errors that a summary shows in full.
const ERRORS_MAX: usize = 3;

/// The first errors of these families, and how many more there are. Families that are only waiting come last.
pub(super) fn first_errors(mut errors: Vec<(&str, Failure)>) -> Vec<String> {
    errors.sort_by_key(|(_, failure)| failure.exit_code == exit::RUNNING);
    let shown = errors.iter().take(ERRORS_MAX);
    let mut texts = Vec::from_iter(shown.map(|(family, failure)| format!("{family}: {failure}")));
    if errors.len() > ERRORS_MAX {
        texts.push(format!("and {} more; --json lists all errors", errors.len() - ERRORS_MAX));
    }
    texts
}

/// What became of several families.
pub struct Parts {
    verb: OperationKind,
    all: Vec<(String, Result<Left, Failure>)>,
    detached: bool,
    /// Shows a summary instead of the steps and the result of each family.
    is_brief: bool,
    /// The command that follows for all of them.
    next: Option<String>,
}

/// Several families, as `--json` shows them: each as the verb shows one.
#[derive(Serialize)]
struct Document {
    families: Vec<Value>,
    exit_code: u8,
    /// What failed first, in the shape of every other error.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<Value>,
}

impl Parts {
    /// None yet.
    pub fn new(verb: OperationKind) -> Parts {
        Parts { verb, all: Vec::new(), detached: false, is_brief: false, next: None }
    }

    /// For `link` or `migrate` of this many families.
    pub fn of_plans(verb: OperationKind, count: usize) -> Parts {
        Parts::new(verb).brief_if(count > PlanSet::FEW)
    }

    pub fn brief_if(self, is_brief: bool) -> Parts {
        Parts { is_brief, ..self }
    }

    pub fn count(&self) -> usize {
        self.all.len()
    }

    /// Whether the person has detached: what was begun goes on, and nothing else is begun.
    pub fn is_detached(&self) -> bool {
        self.detached
    }

    /// Follows the operation of the next family to its end, or leaves it as the ones before.
    pub async fn add(&mut self, api: &Api, family: String, begun: Result<ReceivedOperation, Failure>) {
        let left = match begun {
            Ok(begun) if self.detached => Ok(follow::detach(api, begun).await),
            Ok(begun) if self.is_brief => follow::follow_quietly(api, begun).await,
            Ok(begun) => {
                note(&format!("{} of {family}", self.verb));
                follow::follow(api, begun).await
            }
            Err(failure) => Err(failure),
        };
        self.push(family, left);
    }

    /// Whether all have succeeded so far.
    pub fn are_done(&self) -> bool {
        self.all.iter().all(|(_, left)| exit_code(left) == exit::DONE)
    }

    /// Whether each family has succeeded so far, or is linked and still starting.
    pub fn may_continue(&self) -> bool {
        !self.detached
            && self.all.iter().all(|(_, left)| matches!(exit_code(left), exit::DONE | exit::RUNNING))
    }

    /// Ends the text with this command.
    pub fn then(self, next: String) -> Parts {
        Parts { next: Some(next), ..self }
    }

    /// Adds the result of an operation that the caller has followed.
    pub fn push(&mut self, family: String, left: Result<Left, Failure>) {
        self.detached |= left.as_ref().is_ok_and(Left::is_detached);
        self.all.push((family, left));
    }

    /// Shows them all; the exit code is the most severe one.
    ///
    /// # Errors
    /// Stdout cannot be written.
    pub fn show(&self, output: &Output) -> ExitResult {
        let codes = || self.all.iter().map(|(_, left)| exit_code(left));
        let exit_code = most_severe(codes());
        let failures = self.all.iter().map(|(_, left)| failure(left));
        let mut failures = failures.zip(codes()).filter(|(_, code)| *code == exit_code);
        let error = failures.find_map(|(failure, _)| failure).as_ref().map(Failure::document);
        let families = self.all.iter().map(|(family, left)| document(family, left)).collect();
        output.result(&self.text(output), &Document { families, exit_code, error })?;
        Ok(exit_code)
    }

    fn text(&self, output: &Output) -> String {
        let verb = &self.verb;
        let ended = |left: &Result<Left, Failure>| match left {
            Err(failure) if failure.exit_code == exit::RUNNING => "not started",
            _ => show::outcome::ended(verb, Some(exit_code(left))),
        };
        let other: Vec<String> = self
            .all
            .iter()
            .filter(|(_, left)| exit_code(left) != exit::DONE)
            .map(|(family, left)| format!("{family}: {}", ended(left)))
            .collect();
        let (count, ready) = (self.all.len(), self.all.len() - other.len());
        let is_dry_run = self.all.iter().any(|(_, left)| left.as_ref().is_ok_and(Left::is_dry_run));
        let done = if is_dry_run { "ready" } else { "done" };
        let families = show::counted(count as u64, "family");
        if self.is_brief {
            let mut by_result: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
            for (family, left) in self.all.iter().filter(|(_, left)| exit_code(left) != exit::DONE) {
                by_result.entry(ended(left)).or_default().push(family);
            }
            let verdict = if other.is_empty() { done.to_owned() } else { format!("{ready} {done}") };
            let dry = if is_dry_run { " (dry run: nothing was changed)" } else { "" };
            let mut lines = vec![format!("{verb} of {families}: {verdict}{dry}")];
            lines.extend(by_result.iter().map(|(result, names)| format!("{}: {result}", named(names))));
            let next = self.next.clone().unwrap_or_else(|| "towpath status".into());
            return [vec![lines.join("\n")], self.first_problems(), vec![next]].concat().join("\n\n");
        }
        let mut parts = Vec::new();
        if !other.is_empty() {
            parts.push(format!("{verb} of {families}: {ready} {done}\n{}", other.join("\n")));
        } else if count != 1 {
            parts.push(format!("{verb} of {families}: {done}"));
        }
        parts.extend(self.all.iter().map(|(family, left)| match left {
            Ok(one) => one.save_and_describe(output),
            Err(failure) => format!("{verb} of {family}: {}\n{failure}", ended(left)),
        }));
        parts.extend(self.next.clone());
        parts.join("\n\n")
    }

    /// The first errors and the most common warnings, as paragraphs.
    fn first_problems(&self) -> Vec<String> {
        let mut errors = Vec::new();
        let mut warnings = Warnings::default();
        for (family, left) in &self.all {
            errors.extend(failure(left).map(|failure| (family.as_str(), failure)));
            if let Ok(left) = left {
                warnings.add(family, left.warnings());
            }
        }
        let mut paragraphs = first_errors(errors);
        paragraphs.push(warnings.summary("--json").join("\n"));
        paragraphs.retain(|paragraph| !paragraph.is_empty());
        paragraphs
    }
}

fn exit_code(left: &Result<Left, Failure>) -> u8 {
    left.as_ref().map_or_else(|failure| failure.exit_code, Left::exit_code)
}

fn failure(left: &Result<Left, Failure>) -> Option<Failure> {
    left.as_ref().map_or_else(|failure| Some(failure.clone()), Left::failure)
}

fn document(family: &str, left: &Result<Left, Failure>) -> Value {
    match left {
        Ok(left) => json!(left.document()),
        Err(failure) => {
            json!({ "family": family, "error": failure.document(), "exit_code": failure.exit_code })
        }
    }
}

/// Of several exit codes the one that needs attention first.
fn most_severe(codes: impl Iterator<Item = u8>) -> u8 {
    const GRAVEST_FIRST: [u8; 6] = [
        exit::UNKNOWN,
        exit::FAILED,
        exit::DIFFERENCES,
        exit::GATE_FAILED,
        exit::GATE_INCONCLUSIVE,
        exit::RUNNING,
    ];
    let codes: Vec<u8> = codes.collect();
    GRAVEST_FIRST.into_iter().find(|code| codes.contains(code)).unwrap_or(exit::DONE)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ended(family: &str, exit_code: u8, problem: Option<&str>) -> (String, Result<Left, Failure>) {
        let actor = json!({ "name": "lead", "authenticated": true, "role": "operator" });
        let view = json!({
            "id": format!("pause-{family}"), "verb": "pause", "family": family, "request": { "actor": actor },
            "started_ms": 0, "ended_ms": 1, "state": "ended", "steps": [], "progress": null,
            "exit_code": exit_code, "problem": problem, "outcome": null,
        });
        (family.to_owned(), Ok(Left::ended(serde_json::from_value(view).unwrap())))
    }

    #[test]
    fn a_starting_family_stops_no_other_and_a_large_result_fits_a_screen() {
        let mut parts = Parts::of_plans(OperationKind::Link, 2_000);
        parts.all.extend((0..1_000).map(|n| ended(&format!("done-{n}"), exit::DONE, None)));
        parts.all.extend((0..999).map(|n| ended(&format!("slow-{n}"), exit::RUNNING, Some("it starts"))));
        assert!(parts.may_continue());
        parts.all.push(ended("last", exit::FAILED, Some("too few files")));
        assert!(!parts.may_continue());
        let text = parts.text(&Output::new("link", true));
        assert!(text.lines().count() <= 24, "{text}");
        assert!(text.contains("and 994 more: active") && text.contains("last: too few files"), "{text}");
    }

    #[test]
    fn several_families_are_one_result_with_the_most_severe_exit_code() {
        let unknown = Failure::caller("no family cart is linked (linked: carts)", "did you mean carts?");
        let all = vec![
            ended("orders", exit::DONE, None),
            ended("pricing", exit::RUNNING, Some("it waits\nfix: wait")),
            ("cart".to_owned(), Err(unknown)),
        ];
        let parts = Parts { all, ..Parts::new(OperationKind::Pause) };
        insta::assert_snapshot!(parts.text(&Output::new("pause", true)));
        assert_eq!(most_severe(parts.all.iter().map(|(_, left)| exit_code(left))), exit::FAILED);
        let documents: Vec<Value> = parts.all.iter().map(|(family, left)| document(family, left)).collect();
        assert_eq!(documents[0]["family"], "orders");
        assert_eq!(documents[2]["error"]["fix"], "did you mean carts?");
        assert_eq!(most_severe([exit::DONE; 2].into_iter()), exit::DONE);
    }

    #[test]
    fn a_summary_shows_failures_before_waits_and_counts_the_rest() {
        let mut waiting = Failure::caller("it starts", "wait");
        waiting.exit_code = exit::RUNNING;
        let mut errors = vec![("slow", waiting); 4];
        errors.push(("last", Failure::caller("too few files", "raise the limit")));
        let texts = first_errors(errors);
        assert!(texts[0].starts_with("last: "), "{texts:?}");
        assert_eq!(texts[ERRORS_MAX..], ["and 2 more; --json lists all errors"]);
    }
}
