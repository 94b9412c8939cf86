//! Request bodies and query parameters.

use serde::{Deserialize, Serialize};
use towpath_plans::gates::{Acceptance, GatedCommand, Risk};
use utoipa::{IntoParams, ToSchema};

use crate::OperationState;

/// How long `--when-ready` keeps a move armed unless a duration is specified.
pub const WHEN_READY_DEFAULT_MS: u64 = 24 * 3_600_000;

/// The longest time for which an operation waits. It is also the lifetime of a migration.
pub const WHEN_READY_MAX_MS: u64 = 90 * 24 * 3_600_000;

/// Options that every command accepts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct RequestOptions {
    /// The name that the caller claims. If the request has a token, the token's name is recorded instead.
    pub actor: String,
    /// Reason for the change, recorded in the evidence.
    pub reason: String,
    /// Report what the command would do, and change nothing.
    pub dry_run: bool,
    /// Move a group even if fewer consumers are held on the destination cluster than are active now.
    pub accept_outage: bool,
    /// Cut over a group whose offsets were recently committed by a consumer that is not a member
    /// (`assign()`). The caller confirms that this consumer has stopped.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub accept_memberless: bool,
}

/// A plan to check or to link.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LinkBody {
    /// The name of the plan file, used in messages.
    pub file: String,
    /// The contents of the plan file.
    pub yaml: String,
    /// Common options.
    #[serde(default)]
    pub request: RequestOptions,
    /// Plans that will be linked together with this plan. Their groups count as planned, and a dry run treats
    /// the plans as linked.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub beside: Vec<PlanText>,
    /// The risks to accept for this plan, each as the argument of `--accept`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<String>)]
    pub accept: Vec<Acceptance>,
}

/// A plan file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PlanText {
    /// The name of the file, used in messages.
    pub file: String,
    /// The contents of the file.
    pub yaml: String,
}

/// The arguments of a command on a family. A command ignores the fields that it does not use, except that it
/// rejects a `group` or `partitions` that it cannot be limited to.
// Fields added after version 0.1.0 are omitted unless they are set, because that version rejects unknown
// fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct CommandBody {
    /// Common options.
    pub request: RequestOptions,
    /// Limits the command to one group. Required by `fences/release`, and by `complete` without
    /// `whole_family`.
    pub group: Option<String>,
    /// `cutover`: move only the partitions below this number. Requires `group`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partitions: Option<u32>,
    /// `cutover` and `rollback`: arm the move for this many milliseconds, at most 90 days. Each group moves
    /// when enough of its members wait on the destination cluster and its gates pass. `complete`: wait this
    /// long until nothing blocks the command.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub when_ready_ms: Option<u64>,
    /// `rollback`: the target cluster and its store are lost; consumers resume on the source cluster.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub target_lost: bool,
    /// With `target_lost`: the caller confirms that the target cluster serves no clients.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub target_is_stopped: bool,
    /// `cutover` and `rollback`: move the family's producers instead of its groups.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub producers: bool,
    /// The gates to override, each as the argument of `--accept`. The fields `accept_*` are older spellings.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<String>)]
    pub accept: Vec<Acceptance>,
    /// `cutover` and `rollback`: move a transactional application although it may process records twice.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub accept_at_least_once: bool,
    /// `cutover` and `rollback`: move although the gate `schemas` does not pass.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub accept_schemas: bool,
    /// `cutover` with `producers`, and `complete` with `whole_family`: continue although the gate `readiness`
    /// does not pass.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub accept_readiness: bool,
    /// `cutover` with `producers`: accept that clients may still write directly to the source cluster.
    /// `complete` with `whole_family`: accept that such records are not copied.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub accept_direct: bool,
    /// `cutover` with `producers`: add ACLs that deny direct writes to the source cluster.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub deny_direct: bool,
    /// `complete`: end the migration of the whole family. This cannot be undone, so omitting `group` does not
    /// imply it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub whole_family: bool,
    /// `diff`: discard earlier results and compare from scratch.
    pub anew: bool,
    /// `complete`: accept that no ACL prevents the group from consuming on the source cluster.
    pub accept_no_stop: bool,
    /// `complete` with `whole_family`: active groups outside the plan that may stay on the source cluster
    /// without new records.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub accept_unplanned: Vec<String>,
    /// `complete` with `whole_family`: accept that some groups of the source cluster could not be listed or
    /// described.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub accept_unlisted: bool,
    /// `complete` with `whole_family`: accept that the diff found differences, or could not compare to the
    /// end.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub accept_diff: bool,
    /// `resume`: halted partitions (`TOPIC-PARTITION`) that resume although records were deleted before they
    /// were mirrored.
    pub accept_loss: Vec<String>,
}

impl CommandBody {
    /// What this body requests from the route that ends in `verb`; `None` if that command has no overrides.
    pub fn gated_command(&self, verb: &str) -> Option<GatedCommand> {
        Some(match verb {
            "cutover" if self.producers => GatedCommand::CutoverProducers,
            "cutover" => GatedCommand::Cutover,
            "rollback" if self.producers => GatedCommand::RollbackProducers,
            "rollback" if !self.target_lost => GatedCommand::Rollback,
            "complete" if self.group.is_some() => GatedCommand::CompleteGroup,
            "complete" => GatedCommand::Complete,
            "resume" => GatedCommand::Resume,
            "cancel" => GatedCommand::Cancel,
            "copy" => GatedCommand::CopyDirectWrites,
            _ => return None,
        })
    }

    /// `accept`, and what the released fields mean for this command.
    pub fn acceptances(&self, command: GatedCommand) -> Vec<Acceptance> {
        let released = [
            (self.accept_at_least_once, Risk::ExactlyOnce),
            (self.accept_schemas, Risk::Schemas),
            (self.accept_readiness, Risk::Readiness),
            (self.accept_direct, Risk::DirectWriters),
            (self.accept_no_stop, Risk::NoStop),
            (self.accept_direct, Risk::Strays),
            (self.accept_unlisted, Risk::Unlisted),
            (self.accept_diff, Risk::Diff),
        ];
        let mut all = self.accept.clone();
        all.extend(
            released.into_iter().filter(|(is_set, _)| *is_set).map(|(_, risk)| Acceptance::from(risk)),
        );
        all.extend(self.accept_unplanned.iter().map(|group| Risk::Unplanned.of(group)));
        all.extend(self.accept_loss.iter().map(|partition| Risk::Loss.of(partition)));
        all.retain(|it| it.risk.spec().commands.contains(&command));
        all
    }
}

/// A request to abort an operation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct AbortBody {
    /// Who aborts the operation, and why.
    pub request: RequestOptions,
}

/// The offset to translate.
#[derive(Clone, Debug, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct TranslateQuery {
    /// A mirrored topic.
    pub topic: String,
    /// Partition index.
    pub partition: i32,
    /// The offset of the next record to consume, on the source cluster (with `reverse`: on the target
    /// cluster).
    pub offset: i64,
    /// Translate from the target cluster to the source cluster.
    #[serde(default)]
    pub reverse: bool,
}

/// Which clusters to check; by default, all configured clusters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[serde(default)]
#[into_params(parameter_in = Query)]
pub struct ClustersQuery {
    /// Only the source and target clusters of this family.
    pub family: Option<String>,
    /// Only these clusters, separated by commas.
    pub names: Option<String>,
    /// Also log in to each reachable cluster, and return its ID.
    pub ids: bool,
}

/// What to do if a cluster has not been scanned yet.
#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(default)]
#[into_params(parameter_in = Query)]
pub struct DiscoveryQuery {
    /// Scan the cluster and wait for the result, instead of responding with status 404.
    pub scan: Option<bool>,
}

/// Which operations to list; by default, all.
#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(default)]
#[into_params(parameter_in = Query)]
pub struct OperationsQuery {
    /// Only operations in this state.
    #[param(inline)]
    pub state: Option<OperationState>,
}
