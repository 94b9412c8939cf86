//! The result of a command that needs no service, rendered as text and JSON before anything is printed.

use serde_json::Value;
use towpath_api::exit;
use towpath_env::Problem;

use crate::failure::{ExitResult, Failure};
use crate::output::Output;

/// A result for people and for scripts, and the exit code that goes with it.
#[derive(Clone, Debug, PartialEq)]
pub struct Rendered {
    /// For people: the verdict first, the next command last.
    pub text: String,
    /// The same for scripts, without its schema.
    pub document: Value,
    /// The process's exit code.
    pub exit_code: u8,
}

impl Rendered {
    /// What was found, and in the last paragraph what to do next.
    pub fn new(found: &str, next: &str, document: Value, exit_code: u8) -> Rendered {
        let text = format!("{found}\n\n{next}");
        match exit_code {
            exit::DONE => Rendered { text, document, exit_code },
            _ => Rendered::bad(text, Problem::new(found, next), document, exit_code),
        }
    }

    /// A bad verdict; scripts get the problem in the shape of every other error.
    pub fn bad(text: String, problem: Problem, mut document: Value, exit_code: u8) -> Rendered {
        document["error"] = Failure::new("caller", problem, exit_code).document();
        document["exit_code"] = exit_code.into();
        Rendered { text, document, exit_code }
    }
}

/// Prints the result of `verb`; returns where it went and how the verb ended.
pub fn print(verb: &str, json: bool, rendered: anyhow::Result<Rendered>) -> (Output, ExitResult) {
    let output = Output::new(verb, json);
    let ended = rendered.map_err(Failure::from).and_then(|rendered| {
        output.result(&rendered.text, &rendered.document)?;
        Ok(rendered.exit_code)
    });
    (output, ended)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_bad_verdict_is_an_error_with_message_and_fix_for_scripts() {
        let good = Rendered::new("it holds", "towpath evidence report", json!({}), exit::DONE);
        assert_eq!((good.text.as_str(), good.document), ("it holds\n\ntowpath evidence report", json!({})));
        let broken = Rendered::new("x does not hold", "Ask for it again.", json!({}), exit::FAILED);
        let error = json!({ "kind": "caller", "message": "x does not hold", "fix": "Ask for it again." });
        assert_eq!(broken.document, json!({ "error": error, "exit_code": exit::FAILED }));
    }
}
