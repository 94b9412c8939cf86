//! The state machine of a connector's move between two Kafka Connect clusters.
//!
//! `AtRest → Stopping → Starting → AtRest`. The entry `Starting` is the switch: the connector is started on
//! the destination only after it, and is started on the origin again only after the entry `Undoing`. So it
//! never runs on both sides.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::Side;

/// What the journal records of a connector. It contains no config and no offsets, because both can contain
/// secrets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConnectorMove {
    /// The family whose plan lists the connector.
    pub family: String,
    /// The connector's name, which is the same on both sides.
    pub connector: String,
    /// The name of its Connect cluster on the source, in the service configuration.
    pub source_connect: String,
    /// The name of its Connect cluster on the target.
    pub target_connect: String,
    /// The only side on which the connector may run.
    pub side: Side,
    pub phase: ConnectorPhase,
    /// The connector's state before the move, which the move restores.
    pub restore: ConnectorTarget,
    /// Whether this move creates the connector on the destination, so that an undo deletes it there.
    pub creates: bool,
    /// The consumer group of a sink or of Debezium's signals, on the side that this move leaves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
}

/// The step of a connector's move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ConnectorPhase {
    /// No move is in progress.
    AtRest,
    /// The connector is being stopped, and its offsets are being copied.
    Stopping,
    /// The move has been abandoned, and the connector is being started where it was.
    Undoing,
    /// The offsets have been copied, and the connector is being started on the destination.
    Starting,
}

/// The state that Kafka Connect is asked to keep a connector in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ConnectorTarget {
    /// Its tasks run.
    Running,
    /// Its tasks exist and are idle.
    Paused,
    /// It has no tasks (KIP-875).
    Stopped,
}

/// What has happened in a connector's move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectorEvent {
    /// The destination has the final offsets.
    OffsetsCopied,
    /// A step has failed, or the service has restarted.
    Interrupted,
    /// The connector has its former state on the side where it may run.
    Restored,
}

impl ConnectorMove {
    /// The record after `event`. An event that does not apply to the phase changes nothing.
    pub fn after(&self, event: ConnectorEvent) -> ConnectorMove {
        use {ConnectorEvent as Event, ConnectorPhase as Phase};
        let (side, phase) = match (self.phase, event) {
            (Phase::Stopping, Event::OffsetsCopied) => (self.side.other(), Phase::Starting),
            (Phase::Stopping, Event::Interrupted) => (self.side, Phase::Undoing),
            (Phase::Undoing | Phase::Starting, Event::Restored) => (self.side, Phase::AtRest),
            _ => (self.side, self.phase),
        };
        ConnectorMove { side, phase, ..self.clone() }
    }

    /// Whether the connector is on the target, or is moving.
    pub fn is_away(&self) -> bool {
        self.side == Side::Target || self.phase != ConnectorPhase::AtRest
    }

    /// The name of its Connect cluster on one side.
    pub fn connect(&self, side: Side) -> &str {
        if side == Side::Source { &self.source_connect } else { &self.target_connect }
    }
}
