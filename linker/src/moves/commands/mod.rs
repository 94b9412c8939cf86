//! The commands for one group. The group's owner runs them, one at a time.

mod complete;
mod move_group;
mod release;
mod result;
pub mod sheet;
mod target_lost;
mod unknown_move;
