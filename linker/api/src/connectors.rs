//! Connectors of Kafka Connect: where they run, and the request and result of moving them.

use serde::{Deserialize, Serialize};
use towpath_plans::Side;
use towpath_plans::gates::{Acceptance, Risk};
use towpath_plans::transition::ConnectorPhase;
use utoipa::ToSchema;

use crate::RequestOptions;
use crate::outcome::MoveResult;

/// A request to move a family's connectors.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct ConnectorsBody {
    /// Common options.
    pub request: RequestOptions,
    /// Limits the command to one connector.
    pub connector: Option<String>,
    /// Move a sink connector although the gate `schemas` does not pass.
    pub accept_schemas: bool,
    /// The gates to override, each as the argument of `--accept`. The fields `accept_*` are older spellings.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<String>)]
    pub accept: Vec<Acceptance>,
}

impl ConnectorsBody {
    /// `accept`, and what the released field means.
    pub fn acceptances(&self) -> Vec<Acceptance> {
        let mut all = self.accept.clone();
        if self.accept_schemas {
            all.push(Risk::Schemas.into());
        }
        all
    }
}

/// The connectors of a family.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ConnectorsSeen {
    /// Family name.
    pub family: String,
    /// Connectors, in the plan's order.
    pub connectors: Vec<ConnectorSeen>,
}

/// Where a connector may run, and what both Connect clusters report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ConnectorSeen {
    /// Connector name.
    pub connector: String,
    /// The side on which the connector may run.
    pub side: Side,
    /// The step of its move.
    pub phase: ConnectorPhase,
    /// Its state on the source: one of Connect's, such as `RUNNING` or `STOPPED`, or `absent` or `unknown`.
    pub on_source: String,
    /// Its state on the target.
    pub on_target: String,
    /// Why a state is unknown, with the fix.
    #[schema(required)]
    pub problem: Option<String>,
}

/// The result of `connectors cutover` and `connectors rollback`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ConnectorsOutcome {
    /// Family name.
    pub family: String,
    /// Whether the command was a dry run.
    pub dry_run: bool,
    /// One entry per connector that was attempted, in order.
    pub connectors: Vec<ConnectorReport>,
}

/// The move of one connector.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ConnectorReport {
    /// Connector name.
    pub connector: String,
    /// How the move ended.
    pub result: MoveResult,
    /// The side on which the connector may run now.
    pub side: Side,
    /// The number of partitions whose offsets were copied, or would be.
    pub partitions: u64,
    /// The offsets of a sink connector. Those of a source connector are never reported, because they can
    /// contain secrets.
    pub offsets: Vec<SinkOffset>,
    /// The time from the request to stop until the tasks ran on the destination, in milliseconds.
    #[schema(required)]
    pub pause_ms: Option<u64>,
}

/// The committed offset of a sink connector in one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SinkOffset {
    /// Topic name.
    pub topic: String,
    /// Partition index.
    pub partition: i32,
    /// The offset on the cluster that the connector left.
    pub from: i64,
    /// The offset of the same record on the destination cluster.
    pub to: i64,
}
