//! The result of each command.
//!
//! The released JSON has no tag. Each variant is recognized by a field that identifies it, and is then parsed
//! as that variant only. With `#[serde(untagged)]`, a malformed result could be accepted as a variant with
//! fewer fields, and the error would not name the cause.

mod complete;
mod failover;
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

use crate::{ConnectorsOutcome, MeasuredOutcome, MigrationOutcome, TableOutcome};

pub use complete::*;
pub use failover::*;
pub use link::*;
pub use moves::*;
pub use producers::*;
pub use target_lost::*;

/// The result of a command. The first of these fields that is present identifies the variant: `failover`,
/// `target_lost`, `producers`, `moves`, `ended`, `plan_hash`, `link`, `groups`, `verdict`, `copied`, `member_id`,
/// `connectors`, `measurements`, `stages`, `table`, `would`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(untagged)]
pub enum Outcome {
    /// `cutover --accept source-lost`.
    Failover(Box<FailoverOutcome>),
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
    /// `connectors cutover` and `connectors rollback`.
    Connectors(ConnectorsOutcome),
    /// `drill`, `erasure check`, `cost` and `attest`.
    Measured(Box<MeasuredOutcome>),
    /// `migrate`.
    Migration(MigrationOutcome),
    /// The commands of `table`.
    Table(Box<TableOutcome>),
    /// A dry run of `pause`, `resume`, `cancel`, `drill`, `erasure check`, `attest`, `table`, or `complete`
    /// of a whole family.
    DryRun(DryRunOutcome),
}

impl Outcome {
    /// Whether the result of a successful move or completion shows that everything was already in place.
    pub fn has_nothing_to_do(&self) -> bool {
        let are_skipped = |moves: &[Option<GroupOutcome>]| {
            moves.iter().flatten().all(|group| group.result() == Some(MoveResult::NothingToDo))
        };
        match self {
            Outcome::Failover(failover) => failover.is_repeated,
            Outcome::TargetLost(lost) => {
                !lost.dry_run
                    && lost.unwritten.is_none()
                    && !lost.moves.iter().any(TargetLostGroup::has_moved)
            }
            Outcome::Producers(moved) => {
                moved.producers.as_ref().is_some_and(|report| report.result == MoveResult::NothingToDo)
                    && are_skipped(moved.moves.as_deref().unwrap_or_default())
            }
            Outcome::Moves(moved) => are_skipped(&moved.moves),
            Outcome::GroupsCompleted(completed) => {
                completed.groups.iter().flatten().all(|group| group.result == CompletionResult::NothingToDo)
            }
            Outcome::Connectors(moved) => {
                moved.connectors.iter().all(|it| it.result == MoveResult::NothingToDo)
            }
            Outcome::FamilyCompleted(_)
            | Outcome::Link(_)
            | Outcome::LinkState(_)
            | Outcome::Diff(_)
            | Outcome::StraysCopy(_)
            | Outcome::FenceRelease(_)
            | Outcome::Measured(_)
            | Outcome::Migration(_)
            | Outcome::Table(_)
            | Outcome::DryRun(_) => false,
        }
    }
}

impl<'de> Deserialize<'de> for Outcome {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Outcome, D::Error> {
        match Value::deserialize(deserializer)? {
            json if has(&json, "failover") => parse(json).map(Outcome::Failover),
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
            json if has(&json, "connectors") => parse(json).map(Outcome::Connectors),
            json if has(&json, "measurements") => parse(json).map(Outcome::Measured),
            json if has(&json, "stages") => parse(json).map(Outcome::Migration),
            json if has(&json, "table") => parse(json).map(Outcome::Table),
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
    /// Whether `resume` would only acknowledge the alarms about past events; absent if not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub only_acknowledges: bool,
}

impl DryRunOutcome {
    pub fn new(would: &str) -> DryRunOutcome {
        DryRunOutcome { dry_run: true, would: would.to_owned(), only_acknowledges: false }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The JSON of each command as released versions send it, with the variant that it must be parsed as.
    fn released() -> Vec<(&'static str, Value)> {
        let link = json!({ "family": "f", "state": "cancelled", "halts": [] });
        let cluster = json!({ "name": "legacy", "cluster_id": "L" });
        let gates = json!({ "verdict": "fail", "gates": [] });
        let skipped = json!({ "group": "g", "verb": "cutover", "attempt": 1, "result": "nothing_to_do", "state": "on_target" });
        let dry_run =
            json!({ "group": "g", "verb": "cutover", "dry_run": true, "steps": [], "gates": gates });
        let side = json!({ "name": "legacy", "id": "L" });
        let executed = json!({
            "group": "g", "verb": "cutover", "attempt": 1, "result": "undone", "state": "on_source", "because": "",
            "clusters": { "source": side, "target": side }, "pause_ms": null, "pause_delivered_ms": null, "pause_max_ms": 5,
            "evicted": [{ "client_id": "c", "host": "/10.0.0.1", "instance_id": null, "side": "source" }],
            "positions": [], "alarms": [], "gates": null, "recovery_sheet": null,
        });
        let producers = json!({
            "verb": "cutover", "result": "refused", "side": "source", "attempt": 0, "because": "", "pause_ms": null,
            "ends": [], "gates": gates, "steps": null, "target_kind": "kafka",
        });
        let completion = json!({
            "group": "g", "verb": "complete", "result": "would_complete", "stop": "", "dry_run": true, "steps": [],
        });
        vec![
            (
                "Link",
                json!({
                    "family": "f", "file": "f.yaml", "plan_hash": "0".repeat(64), "topics": [], "warnings": [],
                    "dry_run": false, "source": cluster, "target": cluster,
                    "access": { "acls": [], "users": [], "without_password": [], "extra": [] },
                }),
            ),
            ("LinkState", json!({ "family": "f", "link": link })),
            ("LinkState", json!({ "family": "f", "link": link, "groups": ["g"] })),
            ("Diff", json!({ "verdict": "pass", "records": 0, "differences": 0, "partitions": [] })),
            (
                "Moves",
                json!({ "family": "f", "dry_run": false, "moves": [skipped, dry_run, executed, null] }),
            ),
            (
                "Moves",
                json!({
                    "family": "f", "dry_run": false, "moves": [], "waves": [["g"]], "soak_ms": 0,
                    "soak": { "before_wave": 2, "gates": { "g": gates } },
                }),
            ),
            ("Producers", json!({ "family": "f", "dry_run": false, "producers": producers })),
            ("Producers", json!({ "family": "f", "dry_run": false, "producers": null, "moves": [] })),
            ("TargetLost", json!({ "family": "f", "dry_run": false, "target_lost": true, "moves": [] })),
            (
                "TargetLost",
                json!({
                    "family": "f", "dry_run": true, "target_lost": true, "unwritten": { "known": false, "partitions": null },
                    "moves": [
                        { "group": "a", "verb": "rollback", "result": "refused" },
                        { "group": "b", "verb": "rollback", "result": "nothing_to_do", "state": "on_source" },
                        { "group": "c", "verb": "rollback", "result": null, "state": "on_target", "attempt": 1,
                          "source_members": null, "repeated": [], "repeated_max": null },
                    ],
                }),
            ),
            ("GroupsCompleted", json!({ "family": "f", "groups": [completion] })),
            ("GroupsCompleted", json!({ "family": "f", "dry_run": false, "groups": [null] })),
            (
                "FamilyCompleted",
                json!({
                    "family": "f", "dry_run": false, "ended": true, "link": link,
                    "groups": [{ "group": "g", "result": "completed" }],
                }),
            ),
            ("StraysCopy", json!({ "family": "f", "dry_run": false, "found": 2, "copied": 2 })),
            (
                "FenceRelease",
                json!({ "family": "f", "group": "g", "dry_run": true, "member_id": null, "would": "" }),
            ),
            ("DryRun", json!({ "dry_run": true, "would": "would mirror again" })),
        ]
    }

    #[test]
    fn every_released_result_is_parsed_as_its_own_variant_and_serialized_unchanged() {
        for (variant, sent) in released() {
            let outcome = Outcome::deserialize(&sent).unwrap_or_else(|error| panic!("{error}: {sent}"));
            assert!(format!("{outcome:?}").starts_with(&format!("{variant}(")), "{variant}: {outcome:?}");
            assert_eq!(json!(outcome), sent);
        }
    }

    #[test]
    fn a_field_from_a_newer_service_is_ignored() {
        for (_, sent) in released() {
            let mut newer = sent.clone();
            newer["estimate_ms"] = 12.into();
            assert_eq!(json!(Outcome::deserialize(newer).unwrap()), sent);
        }
    }

    #[test]
    fn a_malformed_result_is_an_error_and_not_a_variant_with_fewer_fields() {
        let sent =
            json!({ "family": "f", "dry_run": false, "moves": [], "producers": { "verb": "cutover" } });
        assert_eq!(Outcome::deserialize(sent).unwrap_err().to_string(), "missing field `result`");
    }
}
