//! Moves that involve several groups of a family: in waves, together with the producers, or without the target cluster.

mod applications;
mod target_lost;
pub(super) mod waves;
