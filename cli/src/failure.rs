//! The output of a failed command: one line with the error, one with the fix, and an exit code.

use serde_json::{Value, json};
use towpath_api::exit;
use towpath_env::Problem;
use towpath_linker_base::error::LinkerError;

/// The command line is invalid.
pub const USAGE: u8 = 2;

/// How a verb ended: an exit code, or why it failed.
pub type ExitResult = Result<u8, Failure>;

/// A verb that failed. Exit codes are those of `towpath_api::exit`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// Whose fault: `caller`, `source`, `target`, `store`, `service` or `bug`.
    pub kind: String,
    /// What failed, and what to do: never without a fix.
    pub problem: Problem,
    /// The process's exit code.
    pub exit_code: u8,
}

impl Failure {
    /// A problem without a fix gets the one that is usual for its kind.
    pub fn new(kind: &str, mut problem: Problem, exit_code: u8) -> Failure {
        if problem.fixes.is_empty() {
            problem.fixes.push(usual_fix(kind).to_owned());
        }
        Failure { kind: kind.into(), problem, exit_code }
    }

    /// The caller asked for something that cannot be; nothing has changed.
    pub fn caller(message: impl Into<String>, fix: impl Into<String>) -> Failure {
        Failure::new("caller", Problem::new(message, fix), exit::FAILED)
    }

    /// The command line asks for something that does not go together.
    pub fn usage(message: impl Into<String>, fix: impl Into<String>) -> Failure {
        Failure { exit_code: USAGE, ..Failure::caller(message, fix) }
    }

    /// The error part of a `--json` document: each has a kind, a message and a fix.
    pub fn document(&self) -> Value {
        json!({ "kind": self.kind, "message": self.problem.message, "fix": self.problem.fix() })
    }
}

/// What to do about a failure that does not say it itself.
fn usual_fix(kind: &str) -> &'static str {
    match kind {
        "source" => "check that the source is available and that the service may access it, then retry",
        "target" => "check that the target is available and that the service may access it, then retry",
        "store" => "check that the object store is available and that the service may access it, then retry",
        "service" => "check the service's log, then retry",
        "operation" => "check `towpath status`",
        "bug" => "report this as a bug, with the service's log",
        _ => "correct the error above, then retry",
    }
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:#}", self.problem)
    }
}

impl std::error::Error for Failure {}

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Failure {
        match error.downcast::<Failure>() {
            Ok(failure) => failure,
            Err(error) => {
                let linker = error.downcast_ref::<LinkerError>();
                let kind = linker.map_or("caller", |linker| linker.kind().as_str());
                Failure::new(kind, with_causes(&error), exit::FAILED)
            }
        }
    }
}

/// An error with its causes, each named once, up to the first of Towpath's own: that one says what to do.
fn with_causes(error: &anyhow::Error) -> Problem {
    let mut message = String::new();
    for cause in error.chain() {
        let known = problem_of(cause);
        let said = known.as_ref().map_or_else(|| cause.to_string(), |known| known.message.clone());
        if message.is_empty() {
            message = said;
        } else if !message.contains(&said) {
            message = format!("{message}: {said}");
        }
        if let Some(Problem { fixes, .. }) = known {
            return Problem { message, fixes };
        }
    }
    Problem::without_fix(message)
}

/// What one of Towpath's own errors says; its message includes its causes.
fn problem_of(error: &(dyn std::error::Error + 'static)) -> Option<Problem> {
    let problem = error.downcast_ref::<Problem>().cloned();
    problem.or_else(|| error.downcast_ref().map(LinkerError::problem))
}

impl From<LinkerError> for Failure {
    fn from(error: LinkerError) -> Failure {
        let (message, fix) = error.message_and_fix();
        Failure::new(error.kind().as_str(), Problem::new(message, fix), exit::FAILED)
    }
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Failure {
        Failure::new("caller", Problem::without_fix(error.to_string()), exit::FAILED)
    }
}

#[cfg(test)]
mod tests {
    use towpath_plans::model::PlanFile;

    use super::*;

    #[test]
    fn one_fix_has_its_own_line_and_several_stay_behind_their_problems() {
        let refused = |yaml: &str| {
            let refused = LinkerError::Plan(PlanFile::read("p.yaml", yaml).unwrap_err());
            Failure::new("caller", refused.problem(), exit::FAILED)
        };
        let plan = "family: a\nsource: s\ntarget: t\ntopics: [x]\n";
        let one = refused(&format!("{plan}gate: {{}}\n"));
        assert_eq!(one.to_string(), "p.yaml:5:1: unknown field \"gate\"\nfix: did you mean \"gates\"?");
        let two = refused(&format!("{plan}gate: {{}}\ngroup: []\n"));
        assert_eq!((two.to_string(), two.to_string().lines().count()), (two.problem.message.clone(), 2));
        assert_eq!(two.document()["fix"], "did you mean \"gates\"?; did you mean \"groups\"?");
    }

    #[test]
    fn a_failure_without_a_fix_gets_the_usual_one_for_its_kind() {
        for kind in ["caller", "source", "target", "store", "service", "operation", "bug"] {
            let failure = Failure::new(kind, Problem::without_fix("something failed"), 1);
            assert_eq!(failure.document()["fix"], usual_fix(kind));
        }
        let io = Failure::from(std::io::Error::other("no")).to_string();
        assert_eq!(io.lines().count(), 2, "{io}");
    }

    #[test]
    fn a_cause_belongs_to_what_failed_and_the_fix_says_only_what_to_do() {
        let inner = Problem::new("port 1 is taken", "choose another");
        let failure = Failure::from(anyhow::Error::from(inner).context("the demo does not start"));
        assert_eq!(failure.to_string(), "the demo does not start: port 1 is taken\nfix: choose another");
        let plain = std::io::Error::other("No space left on device");
        let failure = Failure::from(anyhow::Error::from(plain).context("cannot make a folder"));
        assert_eq!(failure.problem.message, "cannot make a folder: No space left on device");
    }

    #[test]
    fn a_failure_survives_the_way_through_anyhow() {
        let failure = Failure { exit_code: 7, ..Failure::caller("a", "b") };
        assert_eq!(Failure::from(anyhow::Error::from(failure.clone())), failure);
    }
}
