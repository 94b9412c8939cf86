//! The steps of a move. [`executor`] writes the journal before each effect, and [`effects`] calls the step of
//! each effect.

mod commit_back;
mod drain;
pub mod effects;
pub mod executor;
pub mod failpoint;
mod fence;
mod finals;
mod higher_offsets;
mod hold;
mod joint;
pub mod preflight;
mod redelivery;
mod rolling;
mod stop_gates;
mod switch;
mod transactions;
mod verify;

/// The offset that means "no committed offset", also in a commit.
const NO_POSITION: i64 = -1;
