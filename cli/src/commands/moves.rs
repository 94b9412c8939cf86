//! `towpath cutover` and `towpath rollback`, for consumer groups and for producers.

use std::io::{BufRead, IsTerminal, Write};

use clap::Args;
use clap_complete::engine::ArgValueCandidates;
use towpath_api::{CommandBody, WHEN_READY_DEFAULT_MS};
use towpath_plans::gates::{Acceptance, GatedCommand, Risk};
use towpath_plans::model::parse_duration;

use super::accept::AcceptParser;
use super::completion;
use super::families::{self, Families};
use crate::failure::{ExitResult, Failure};
use crate::output::Output;
use crate::service::{Asked, Talk};

/// Arguments of `towpath cutover` and `towpath rollback`.
#[derive(Args)]
pub struct Arguments {
    #[command(flatten)]
    families: Families,
    /// Move only this consumer group [default: all groups, until a move fails]
    #[arg(long, value_name = "GROUP", add = ArgValueCandidates::new(completion::groups))]
    group: Option<String>,
    /// Arm the move: wait until the gates pass, and until enough members of each group are on the destination
    /// cluster; expires after DURATION [default: 24h]
    #[arg(long, value_name = "DURATION", require_equals = true, value_parser = parse_duration)]
    when_ready: Option<Option<u64>>,
    #[arg(long, hide = true)]
    accept_outage: bool,
    #[arg(long, hide = true)]
    accept_at_least_once: bool,
    #[arg(long, hide = true)]
    accept_schemas: bool,
    /// Move the family's producers, together with the groups that write to its topics (`writes:` in the plan)
    #[arg(long, conflicts_with = "group")]
    producers: bool,
    #[command(flatten)]
    asked: Asked,
    /// Where the service is.
    #[command(flatten)]
    pub talk: Talk,
}

/// Arguments of `towpath cutover`.
#[derive(Args)]
pub struct CutoverArguments {
    /// Proceed although this gate blocks the command, and record that in the evidence; may be repeated
    #[arg(long, value_name = "GATE", value_parser = AcceptParser(&[GatedCommand::Cutover, GatedCommand::CutoverProducers]))]
    accept: Vec<Acceptance>,
    /// Move only partitions 0 to N-1 of each topic; the group consumes the other partitions on the source
    #[arg(long, value_name = "N", requires = "group", conflicts_with_all = ["when_ready", "producers"], value_parser = clap::value_parser!(u32).range(1..))]
    partitions: Option<u32>,
    #[arg(long, hide = true, requires = "producers")]
    accept_direct: bool,
    /// With --producers: add ACLs that deny Write on the source, so that direct writes fail
    #[arg(long, requires = "producers")]
    deny_direct: bool,
    #[arg(long, hide = true, requires = "producers")]
    accept_readiness: bool,
    #[arg(long, hide = true, conflicts_with = "when_ready")]
    accept_memberless: bool,
    // Last: what follows it would stand below its heading.
    #[command(flatten)]
    pub moved: Arguments,
}

/// Arguments of `towpath rollback`.
#[derive(Args)]
pub struct RollbackArguments {
    /// Proceed although this gate blocks the command, and record that in the evidence; may be repeated
    #[arg(long, value_name = "GATE", value_parser = AcceptParser(&[GatedCommand::Rollback, GatedCommand::RollbackProducers]))]
    accept: Vec<Acceptance>,
    /// Roll back without the target and its store; consumers resume from the offsets last committed to the
    /// source
    #[arg(long, conflicts_with_all = ["when_ready", "accept"])]
    target_lost: bool,
    /// With --target-lost: confirm that the target is stopped and serves no consumers
    #[arg(long, requires = "target_lost")]
    target_is_stopped: bool,
    #[command(flatten)]
    pub moved: Arguments,
}

/// Moves groups over, whole or a share of their partitions.
pub async fn cut_over(arguments: CutoverArguments, output: Output) -> ExitResult {
    let CutoverArguments {
        accept,
        partitions,
        accept_direct,
        deny_direct,
        accept_readiness,
        accept_memberless,
        moved,
    } = arguments;
    let mut body = CommandBody {
        accept,
        partitions,
        accept_direct,
        deny_direct,
        accept_readiness,
        ..CommandBody::default()
    };
    body.request.accept_memberless = accept_memberless;
    run("cutover", moved, body, output).await
}

/// Moves groups back, with or without the target.
pub async fn roll_back(arguments: RollbackArguments, output: Output) -> ExitResult {
    let RollbackArguments { accept, moved, target_lost, target_is_stopped } = arguments;
    if !target_lost {
        return run("rollback", moved, CommandBody { accept, ..CommandBody::default() }, output).await;
    }
    if moved.producers {
        let fix = "towpath rollback FAMILY --target-lost";
        return Err(Failure::usage(
            "--target-lost applies only to consumer groups, and cannot be combined with --producers",
            fix,
        ));
    }
    let request = moved.asked.request();
    if moved.families.are_several() {
        let fix = "towpath rollback FAMILY --target-lost";
        return Err(Failure::usage("--target-lost applies to one family at a time", fix));
    }
    let api = moved.talk.api()?;
    let asked = moved.families.asked(&api).await?;
    let target_is_stopped =
        target_is_stopped || request.dry_run || states_that_it_is_stopped(&output).await?;
    let body =
        CommandBody { request, group: moved.group, target_lost, target_is_stopped, ..CommandBody::default() };
    families::run(&api, "rollback", asked, &body, &output).await
}

/// Asks the person. A script must say so with the flag.
async fn states_that_it_is_stopped(output: &Output) -> Result<bool, Failure> {
    let unstated = || {
        Failure::usage(
            "you must confirm that the target is stopped: if it is still running, its consumers would consume in \
             parallel with those on the source",
            "make sure that the target is stopped, then add --target-is-stopped",
        )
    };
    if !output.is_live() || !std::io::stdin().is_terminal() {
        return Err(unstated());
    }
    let (sender, answer) = tokio::sync::oneshot::channel();
    // A thread that is never joined: after Ctrl-C the person does not have to press Enter as well.
    std::thread::spawn(move || sender.send(answered()));
    match answer.await {
        Ok(Ok(answer)) if ["y", "yes"].contains(&answer.trim().to_lowercase().as_str()) => Ok(true),
        _ => Err(unstated()),
    }
}

fn answered() -> std::io::Result<String> {
    let mut stderr = std::io::stderr().lock();
    stderr.write_all(b"Is the target stopped, so that no consumer reads there any more? [y/N] ")?;
    drop(stderr);
    let mut answer = String::new();
    std::io::stdin().lock().read_line(&mut answer)?;
    Ok(answer)
}

/// Asks for the move and follows it; it goes on in the service if this process ends.
async fn run(verb: &str, arguments: Arguments, body: CommandBody, output: Output) -> ExitResult {
    let mut request = arguments.asked.request();
    request.accept_outage = arguments.accept_outage;
    request.accept_memberless = body.request.accept_memberless;
    if arguments.families.are_several() {
        if !request.dry_run && !body.accept.contains(&Risk::SourceLost.into()) {
            let message = format!(
                "{verb} moves one family at a time; several families are allowed only with --dry-run, or in a failover"
            );
            return Err(Failure::usage(message, format!("towpath {verb} FAMILY")));
        }
        if arguments.group.is_some() {
            let fix = format!("towpath {verb} FAMILY --group GROUP --dry-run");
            return Err(Failure::usage(
                "--group applies to one family, but several families are specified",
                fix,
            ));
        }
    }
    let body = CommandBody {
        request,
        group: arguments.group,
        producers: arguments.producers,
        when_ready_ms: arguments.when_ready.map(|ms| ms.unwrap_or(WHEN_READY_DEFAULT_MS)),
        accept_at_least_once: arguments.accept_at_least_once,
        accept_schemas: arguments.accept_schemas,
        ..body
    };
    let api = arguments.talk.api()?;
    let asked = arguments.families.asked(&api).await?;
    families::run(&api, verb, asked, &body, &output).await
}
