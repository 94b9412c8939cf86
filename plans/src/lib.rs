//! Plan model, validation, steps, transitions, gates, diff and evidence: every decision of a migration. Pure:
//! no I/O, no clock, no randomness, no dependency on another crate of Towpath. The linker observes and
//! executes; what it may do next, and whether it may, is decided here.
//!
//! | module         | owns                                                                                     |
//! | -------------- | ---------------------------------------------------------------------------------------- |
//! | [`model`]      | the plan file: [`Plan::from_yaml`], defaults with reasons, [`PlanHash`], [`check_plans`]  |
//! | [`steps`]      | the list of steps of a command; a dry run prints it, a run executes it                    |
//! | [`transition`] | the states of a group's move and of a link, as exhaustive pure functions; crash recovery  |
//! | [`gates`]      | observations against limits: `pass`, `fail` or `inconclusive`, each with reason and fix   |
//! | [`migration`]  | the order in which `migrate` moves groups, connectors and producers                      |
//! | [`waves`]      | which groups of a family move at the same time, and how long these soak                  |
//! | [`rollout`]    | when a group is ready to follow its redeployed members, and when it has stopped          |
//! | [`owners`]     | whether the owner of each group and producer redeploys now, waits, or is done            |
//! | [`failover`]   | what a move without the source decides, and what is known about its tail                 |
//! | [`alarms`]     | the kinds of alarms, what each stops, and the list that people see                       |
//! | [`changes`]    | which cluster has changed a topic, group or user, and whether the link follows            |
//! | [`starvation`] | which records a group cannot receive on its side, and for how long                       |
//! | [`acls`]       | what ACLs allow, which of them move with a family, whom the target would deny            |
//! | [`diff`]       | record and range digests, comparison and classification, bisecting, compacted topics      |
//! | [`evidence`]   | hash-chained, signed entries; bundles and their offline verification; pseudonyms          |
//! | [`discovery`]  | the inventory of a cluster, and the families, findings and plans that follow from it     |
//! | [`readiness`]  | measurements against the plan's budgets: the scorecard; freshness by stage; regions       |
//! | [`cost`]       | prices, the inputs of a workload, and what it costs on three kinds of cluster             |
//! | [`table`]      | the table file: which topic becomes an Iceberg table, with which columns and mask         |
//!
//! How the linker runs a command on a group:
//!
//! 1. load the group's [`transition::GroupMove`] from the journal (or [`transition::GroupMove::new`]);
//! 2. after a start, call [`transition::resume`] first, whatever the state says;
//! 3. feed an [`transition::Event`] to [`transition::transition`]; it returns the next `GroupMove` and the
//!    [`transition::Effect`]s to carry out; **write the `GroupMove` to the journal before the first effect**,
//!    and what [`evidence::Body::of_change`] says about the change to the evidence;
//! 4. carry out the effects in order (each is safe to repeat; [`gates::evaluate`] and
//!    [`transition::final_positions`] do the deciding in two of them), report the outcome as the next event.
#![forbid(unsafe_code)]

pub mod acls;
pub mod alarms;
pub mod changes;
pub mod cost;
pub mod diff;
pub mod discovery;
pub mod evidence;
pub mod failover;
pub mod gates;
pub mod migration;
pub mod model;
pub mod offset_copies;
pub mod offsets;
mod operation_kind;
pub mod owners;
pub mod readiness;
pub mod removal;
pub mod rollout;
pub mod source_watch;
pub mod start;
pub mod starvation;
pub mod steps;
pub mod table;
pub mod topic_claims;
pub mod topics;
pub mod transition;
pub mod waves;

pub use towpath_commit_metadata as commit_metadata;

pub use model::{Plan, PlanError, PlanHash, check_plans};
pub use operation_kind::OperationKind;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// One of the two clusters of a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[derive(strum::Display)]
#[strum(serialize_all = "snake_case")]
pub enum Side {
    /// The legacy cluster.
    Source,
    /// The cluster that the family moves to.
    Target,
}

impl Side {
    /// The other one.
    pub fn other(self) -> Self {
        match self {
            Self::Source => Self::Target,
            Self::Target => Self::Source,
        }
    }
}
