//! `towpath operations`: what runs in the service.

use clap::Args;
use towpath_api::{OperationState, Operations, exit};

use crate::escape::escaped;
use crate::failure::{ExitResult, Failure};
use crate::output::Output;
use crate::received::{ReceivedOperation, ReceivedOutcome};
use crate::service::{Api, Talk};
use crate::show;

/// Arguments of `towpath operations`.
#[derive(Args)]
pub struct Arguments {
    /// Also list the finished operations that the service still has in memory
    #[arg(long)]
    all: bool,
    /// Where the service is.
    #[command(flatten)]
    pub talk: Talk,
}

/// Lists them.
pub async fn run(arguments: Arguments, output: Output) -> ExitResult {
    let api = arguments.talk.api()?;
    let operations = if arguments.all {
        api.get::<Operations<ReceivedOutcome>>(&["v1", "operations"], &[]).await?.operations
    } else {
        running(&api).await?
    };
    let text = show::operations::table_of(&escaped(&operations), arguments.all, output.has_colours());
    output.result(&text, &Operations { operations })?;
    Ok(exit::DONE)
}

/// The query for those under way.
pub fn under_way() -> [(&'static str, String); 1] {
    [("state", "running".to_owned())]
}

async fn running(api: &Api) -> Result<Vec<ReceivedOperation>, Failure> {
    let mut seen: Operations<ReceivedOutcome> = api.get(&["v1", "operations"], &under_way()).await?;
    // An older service returns all of them.
    seen.operations.retain(|view| view.state == OperationState::Running);
    Ok(seen.operations)
}

/// The operation that is named; without a name the only one under way.
///
/// # Errors
/// None is under way, or several are: `verb` is what they are named for.
pub async fn named(api: &Api, id: Option<&str>, verb: &str) -> Result<ReceivedOperation, Failure> {
    match id {
        Some(id) => api.get(&["v1", "operations", id], &[]).await,
        None => only(running(api).await?, verb),
    }
}

fn only(running: Vec<ReceivedOperation>, verb: &str) -> Result<ReceivedOperation, Failure> {
    match <[ReceivedOperation; 1]>::try_from(running) {
        Ok([one]) => Ok(one),
        Err(none) if none.is_empty() => Err(Failure::caller(
            "no operation is in progress",
            "list ended operations with `towpath operations --all`, or check `towpath status`",
        )),
        Err(several) => {
            let names: Vec<String> =
                several.iter().map(|view| format!("{} (family {})", view.id, view.family)).collect();
            let message = format!("{} operations are in progress: {}", several.len(), names.join(", "));
            Err(Failure::caller(message, format!("specify one: towpath {verb} {}", several[0].id)))
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn view(id: &str) -> ReceivedOperation {
        let actor = json!({ "name": "lead", "authenticated": true, "role": "operator" });
        let view = json!({
            "id": id, "verb": "diff", "family": "views", "request": { "actor": actor }, "started_ms": 0,
            "ended_ms": null, "state": "running", "steps": [], "progress": null, "exit_code": null,
            "problem": null, "outcome": null,
        });
        serde_json::from_value(view).unwrap()
    }

    #[test]
    fn without_an_id_the_only_operation_is_meant_and_of_several_one_is_to_be_named() {
        assert_eq!(only(vec![view("diff-1")], "watch").unwrap().id, "diff-1");
        assert_eq!(only(Vec::new(), "watch").unwrap_err().problem.message, "no operation is in progress");
        let several = only(vec![view("diff-1"), view("diff-2")], "abort").unwrap_err();
        assert!(several.problem.message.contains("diff-1 (family views), diff-2"), "{several}");
        assert_eq!(several.problem.fixes, ["specify one: towpath abort diff-1"]);
    }
}
