//! The commands for one group. The group's owner runs them, one at a time.

mod complete;
mod ending;
mod move_group;
mod release;
pub mod sheet;
mod target_lost;
