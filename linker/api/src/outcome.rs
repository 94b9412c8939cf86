//! The result of each command.
//!
//! The released JSON has no tag. Each variant is recognized by a field that identifies it, and is then parsed as that variant
//! only. With `#[serde(untagged)]`, a malformed result could be accepted as a variant with fewer fields, and the error would not
//! name the cause.

mod complete;
mod link;
mod moves;
mod producers;
mod target_lost;

use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use towpath_plans::diff::PartitionProgress;
use towpath_plans::gates::Verdict;
use utoipa::ToSchema;

pub use complete::*;
pub use link::*;
pub use moves::*;
pub use producers::*;
pub use target_lost::*;

/// The result of a command. The first of these fields that is present identifies the variant: `target_lost`, `producers`,
/// `moves`, `ended`, `plan_hash`, `link`, `groups`, `verdict`, `copied`, `member_id`, `would`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(untagged)]
pub enum Outcome {
    /// `rollback --target-lost`.
    TargetLost(TargetLostOutcome),
    /// `cutover --producers` and `rollback --producers`.
    Producers(ProducersOutcome),
    /// `cutover` and `rollback` of groups.
    Moves(MovesOutcome),
    /// `complete` of a whole family, once the migration has ended.
    FamilyCompleted(FamilyCompletedOutcome),
    /// `link`.
    Link(LinkOutcome),
    /// `pause`, `resume` and `cancel`.
    LinkState(LinkStateOutcome),
    /// `complete` of one group, or of a family if one of its groups could not be completed.
    GroupsCompleted(GroupsCompletedOutcome),
    /// `diff`.
    Diff(DiffReport),
    /// `strays copy`.
    StraysCopy(StraysCopyOutcome),
    /// `fence release`.
    FenceRelease(FenceReleaseOutcome),
    /// A dry run of `pause`, `resume`, `cancel`, or `complete` of a whole family.
    DryRun(DryRunOutcome),
}

impl<'de> Deserialize<'de> for Outcome {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Outcome, D::Error> {
        match Value::deserialize(deserializer)? {
            json if has(&json, "target_lost") => parse(json).map(Outcome::TargetLost),
            json if has(&json, "producers") => parse(json).map(Outcome::Producers),
            json if has(&json, "moves") => parse(json).map(Outcome::Moves),
            json if has(&json, "ended") => parse(json).map(Outcome::FamilyCompleted),
            json if has(&json, "plan_hash") => parse(json).map(Outcome::Link),
            json if has(&json, "link") => parse(json).map(Outcome::LinkState),
            json if has(&json, "groups") => parse(json).map(Outcome::GroupsCompleted),
            json if has(&json, "verdict") => parse(json).map(Outcome::Diff),
            json if has(&json, "copied") => parse(json).map(Outcome::StraysCopy),
            json if has(&json, "member_id") => parse(json).map(Outcome::FenceRelease),
            json if has(&json, "would") => parse(json).map(Outcome::DryRun),
            _ => Err(D::Error::custom("unknown kind of result")),
        }
    }
}

fn has(json: &Value, field: &str) -> bool {
    json.get(field).is_some()
}

fn parse<T: DeserializeOwned, E: Error>(json: Value) -> Result<T, E> {
    serde_json::from_value(json).map_err(E::custom)
}

/// The result of `diff`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DiffReport {
    /// The worst verdict of any partition.
    pub verdict: Verdict,
    /// Number of source records compared.
    pub records: u64,
    /// Number of differences of all kinds.
    pub differences: u64,
    /// The compared range, the counts and the samples of each partition.
    pub partitions: Vec<PartitionProgress>,
}

/// The result of a dry run that has no gates or steps to report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DryRunOutcome {
    /// Always true.
    pub dry_run: bool,
    /// What the command would do, in a sentence.
    pub would: String,
}
