//! The state machines of a migration, as pure, exhaustive functions. No other code changes a state.
//!
//! [`transition`] and [`resume`] decide for a group, whose durable state is a [`GroupMove`].
//! [`link_transition`] decides for a link, and [`producers_transition`] for a family's producers. See
//! [`transition`] for the diagram.

mod connector;
mod effect;
mod event;
mod finals;
mod group;
mod invariants;
mod link;
mod producers;
mod record;
mod resume;

pub use connector::{ConnectorEvent, ConnectorMove, ConnectorPhase, ConnectorTarget};
pub use effect::{Effect, FenceDuty, effects_of, fence_duty};
pub use event::Event;
pub use finals::{PartitionBounds, ReturningOffsets, Untranslated, final_positions, returning_offsets};
pub use group::{Next, Refused, transition};
pub use invariants::{Violation, check_change};
pub use link::{Halt, LinkEvent, LinkRecord, LinkRefused, LinkState, link_transition};
pub use producers::{
    DeniedWriter, ProducersEvent, ProducersMove, ProducersState, StoppedGroup, producers_transition,
};
pub use record::{
    FenceHold, FinalPosition, GroupMove, GroupState, HoldKind, MoveConclusion, MoveKind, Origin, Outcome,
    Position, Repeated, Route,
};
pub use resume::{Resumption, resume};

#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;
