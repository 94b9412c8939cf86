//! `towpath status [FAMILY…] [--watch]`.

use std::time::Duration;

use clap::Args;
use clap_complete::engine::ArgValueCandidates;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressFinish, ProgressStyle};
use serde::Serialize;
use towpath_api::{FamilyStatus, ServiceStatus, exit};
use towpath_env::Env;

use super::completion;
use crate::escape::{escaped, for_terminal};
use crate::failure::{ExitResult, Failure};
use crate::output::Output;
use crate::service::{Api, Talk, of_family};
use crate::show::{self, status::View};

/// Arguments of `towpath status`.
#[derive(Args)]
pub struct Arguments {
    /// Families to show with their topics and groups [default: one summary line per family]
    #[arg(value_name = "FAMILY", add = ArgValueCandidates::new(completion::all_families))]
    families: Vec<String>,
    /// Show all families with their topics and groups
    #[arg(long, conflicts_with = "families")]
    all: bool,
    /// Refresh every second until Ctrl-C
    #[arg(long)]
    watch: bool,
    /// Show every partition
    #[arg(long)]
    partitions: bool,
    /// Where the service is.
    #[command(flatten)]
    pub talk: Talk,
}

/// How often `--watch` looks.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// What was asked for.
#[derive(Serialize)]
#[serde(untagged)]
enum Seen {
    Family(Box<FamilyStatus>),
    /// All families, or the several that were named.
    Service(Box<ServiceStatus>),
}

/// Shows the status, once or again and again.
pub async fn run(arguments: Arguments, output: Output) -> ExitResult {
    let api = arguments.talk.api()?;
    if !arguments.watch {
        let seen = fetch_status(&api, &arguments).await?;
        output.result(&text(&seen, &arguments, &output), &seen)?;
        return Ok(exit::DONE);
    }
    tokio::select! {
        ended = watch(&api, &arguments, &output) => ended,
        interrupted = tokio::signal::ctrl_c() => Ok(interrupted.map(|()| exit::DONE)?),
    }
}

async fn fetch_status(api: &Api, arguments: &Arguments) -> Result<Seen, Failure> {
    if let [family] = arguments.families.as_slice() {
        return Ok(Seen::Family(Box::new(api.get(&of_family(family, "status"), &[]).await?)));
    }
    let mut status: ServiceStatus = api.get(&["v1", "status"], &[]).await?;
    if !arguments.families.is_empty() {
        let known = |name: &String| {
            let mut all = status.families.iter().chain(&status.ended);
            all.any(|one| one.family == *name) || status.starting.contains_key(name)
        };
        if let Some(unknown) = arguments.families.iter().find(|name| !known(name)) {
            // The service says what is wrong with this name.
            api.get::<FamilyStatus>(&of_family(unknown, "status"), &[]).await?;
        }
        let is_named = |name: &String| arguments.families.contains(name);
        status.families.retain(|one| is_named(&one.family));
        status.ended.retain(|one| is_named(&one.family));
        status.starting.retain(|name, _| is_named(name));
        status.under_way.retain(|one| is_named(&one.family));
    }
    Ok(Seen::Service(Box::new(status)))
}

fn text(seen: &Seen, arguments: &Arguments, output: &Output) -> String {
    let view =
        View { partitions: arguments.partitions, colours: output.has_colours(), live: arguments.watch };
    match seen {
        Seen::Family(family) => show::status::family(&escaped(&**family), view),
        Seen::Service(service) if arguments.all || !arguments.families.is_empty() => {
            show::status::families(&escaped(&**service), view)
        }
        Seen::Service(service) => show::status::service(&escaped(&**service), view),
    }
}

/// Until interrupted, or the reader of stdout has gone. A service that does not respond for a while is
/// reported and waited for; one that refuses, or was never there, ends the watch.
async fn watch(api: &Api, arguments: &Arguments, output: &Output) -> ExitResult {
    let env = Env::real();
    let screen = output.is_live().then(screen);
    let mut seen_once = false;
    loop {
        match fetch_status(api, arguments).await {
            Ok(seen) => {
                seen_once = true;
                let text = text(&seen, arguments, output);
                match &screen {
                    Some(screen) => screen.set_message(for_terminal(&text, output.has_colours())),
                    None => output.result(&format!("{text}\n"), &seen)?,
                }
            }
            Err(failure) if !seen_once || failure.kind == "caller" => return Err(failure),
            Err(failure) => match &screen {
                Some(screen) => screen.set_message(format!("{failure}\nwaiting for the service")),
                None => output.failure(&failure),
            },
        }
        if output.is_closed() {
            return Ok(exit::DONE);
        }
        env.sleep(LOOK_EVERY).await;
    }
}

/// A part of the terminal that is redrawn.
fn screen() -> ProgressBar {
    // The template is constant and parses.
    let style = ProgressStyle::with_template("{msg}").unwrap_or_else(|_| ProgressStyle::default_spinner());
    let screen = ProgressBar::with_draw_target(None, ProgressDrawTarget::stdout()).with_style(style);
    // What was shown last stays when the watch ends.
    screen.with_finish(ProgressFinish::Abandon)
}
