//! `towpath drill`: replay, burst, rollback and recovery, or all that need no input.

use clap::{Args, Subcommand};
use clap_complete::engine::ArgValueCandidates;
use towpath_api::{DrillBody, DrillKind};
use towpath_plans::Side;
use towpath_plans::model::{parse_bytes, parse_duration};
use towpath_plans::readiness::FailureKind;

use super::scorecard::one_of;
use super::{all_drills, completion};
use crate::failure::ExitResult;
use crate::output::Output;
use crate::service::{Asked, Talk, of_family};
use crate::{follow, help};

const SIDES: [(&str, Side); 2] = [("source", Side::Source), ("target", Side::Target)];

/// Arguments of `towpath drill`.
#[derive(Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct Arguments {
    #[command(subcommand)]
    drill: Option<Command>,
    /// Family name
    #[arg(required = true, add = ArgValueCandidates::new(completion::families))]
    family: Option<String>,
    /// Also pause each group for this time, such as 10s, to measure its capacity
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    hold: Option<u64>,
    #[command(flatten)]
    asked: Asked,
    #[command(flatten)]
    talk: Talk,
}

/// The drills.
#[derive(Subcommand)]
pub enum Command {
    /// Read the topics as a rebuild would, and project the time to their full retention
    #[command(after_help = help::DRILL_REPLAY)]
    Replay(ReplayArguments),
    /// Write a multiple of the family's traffic to a scratch topic, and predict each group's freshness
    #[command(after_help = help::DRILL_BURST)]
    Burst(BurstArguments),
    /// Move one consumer group to the other cluster and back
    #[command(after_help = help::DRILL_ROLLBACK)]
    Rollback(RollbackArguments),
    /// Measure the recovery from a failure
    #[command(after_help = help::DRILL_RECOVERY)]
    Recovery(RecoveryArguments),
}

/// What every drill takes.
#[derive(Args)]
struct Common {
    /// Family name
    #[arg(add = ArgValueCandidates::new(completion::families))]
    family: String,
    #[command(flatten)]
    asked: Asked,
    #[command(flatten)]
    talk: Talk,
}

/// Arguments of `towpath drill replay`.
#[derive(Args)]
pub struct ReplayArguments {
    /// Read only this side [default: both]
    #[arg(long, value_name = "SIDE", value_parser = one_of(SIDES))]
    side: Option<Side>,
    /// Begin this long ago, such as 6h [default: at the oldest record]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    since: Option<u64>,
    /// Stop reading a side after this time [default: 5m]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    duration: Option<u64>,
    /// Read at most this many bytes per second [default: the plan's link.bandwidth_max]
    #[arg(long, value_name = "BYTES", value_parser = parse_rate)]
    rate: Option<u64>,
    #[command(flatten)]
    common: Common,
}

/// Arguments of `towpath drill burst`.
#[derive(Args)]
pub struct BurstArguments {
    /// Write to this side [default: target]
    #[arg(long, value_name = "SIDE", value_parser = one_of(SIDES))]
    side: Option<Side>,
    /// The multiple of the family's rate [default: 5]
    #[arg(long, value_name = "N")]
    factor: Option<u32>,
    /// The length of the burst [default: 30s]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    duration: Option<u64>,
    /// Reject a burst of more bytes per second [default: the plan's link.bandwidth_max]
    #[arg(long, value_name = "BYTES", value_parser = parse_rate)]
    rate: Option<u64>,
    /// Also pause each group for this time, such as 10s, to measure its capacity
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    hold: Option<u64>,
    /// Pause only this group
    #[arg(long, value_name = "GROUP", requires = "hold", add = ArgValueCandidates::new(completion::groups))]
    group: Option<String>,
    #[command(flatten)]
    common: Common,
}

/// Arguments of `towpath drill rollback`.
#[derive(Args)]
pub struct RollbackArguments {
    /// The consumer group to move
    #[arg(long, value_name = "GROUP", add = ArgValueCandidates::new(completion::groups))]
    group: String,
    #[command(flatten)]
    common: Common,
}

/// Arguments of `towpath drill recovery`.
#[derive(Args)]
pub struct RecoveryArguments {
    /// The component that you will make fail
    #[arg(long, value_name = "KIND", value_parser = one_of(FailureKind::NAMED), required_unless_present = "run")]
    failure: Option<FailureKind>,
    /// Cause the failure with this entry under `failures` in the service configuration
    #[arg(long, value_name = "NAME")]
    run: Option<String>,
    /// Wait this long for you to cause the failure [default: 10m]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, conflicts_with = "run")]
    wait: Option<u64>,
    #[command(flatten)]
    common: Common,
}

/// A size, with or without `/s`.
pub fn parse_rate(text: &str) -> Result<u64, String> {
    parse_bytes(text.trim_end_matches("/s"))
}

pub fn run(arguments: Arguments) -> (Output, ExitResult) {
    let Arguments { drill, family, hold, asked, talk } = arguments;
    if let Some(command) = drill {
        return run_one(command);
    }
    // Without a subcommand, clap requires the family.
    let family = family.unwrap_or_default();
    crate::talk("drill", talk.clone(), async |output| {
        all_drills::run(&talk.api()?, &family, hold, asked.request(), &output).await
    })
}

fn run_one(command: Command) -> (Output, ExitResult) {
    let new = |kind, common: &Common| DrillBody::new(kind, common.asked.request());
    let (name, body, common) = match command {
        Command::Replay(ReplayArguments { side, since, duration, rate, common }) => {
            let body = new(DrillKind::Replay, &common);
            (
                "drill-replay",
                DrillBody { side, range_ms: since, duration_ms: duration, rate_bytes_per_s: rate, ..body },
                common,
            )
        }
        Command::Burst(BurstArguments { side, factor, duration, rate, hold, group, common }) => {
            let body = new(DrillKind::Burst, &common);
            (
                "drill-burst",
                DrillBody {
                    side,
                    factor,
                    duration_ms: duration,
                    rate_bytes_per_s: rate,
                    hold_ms: hold,
                    group,
                    ..body
                },
                common,
            )
        }
        Command::Rollback(RollbackArguments { group, common }) => {
            ("drill-rollback", DrillBody { group: Some(group), ..new(DrillKind::Rollback, &common) }, common)
        }
        Command::Recovery(RecoveryArguments { failure, run, wait, common }) => (
            "drill-recovery",
            DrillBody { failure, run, duration_ms: wait, ..new(DrillKind::Recovery, &common) },
            common,
        ),
    };
    crate::talk(name, common.talk.clone(), async |output| {
        let api = common.talk.api()?;
        let begun = api.post(&of_family(&common.family, "drills"), &body).await?;
        follow::to_the_end(&api, begun, &output).await
    })
}
