//! One file per command, or per set of commands that take the same arguments.

mod accept;
mod all_drills;
pub mod complete;
pub mod completion;
pub mod connectors;
pub mod cost;
pub mod diff;
pub mod discover;
pub mod doctor;
pub mod drill;
pub mod erasure;
pub mod families;
pub mod fence;
pub mod handbook;
mod key_list;
pub mod link;
pub mod migrate;
pub mod moves;
pub mod offsets;
pub mod operations;
pub mod pause;
pub mod recovery;
pub mod scorecard;
pub mod serve;
pub mod status;
pub mod strays;
pub mod table;
mod warnings;
pub mod watch;
pub mod worker;

/// Stack of each thread that runs the linking service: without optimization a move needs more than the usual
/// 2 MiB.
pub const SERVICE_STACK_BYTES: usize = 16 << 20;
