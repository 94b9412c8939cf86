//! What a group needs while no command runs: recovery, heartbeats, offset sync, and its status.

mod copy_refresh;
mod copy_watch;
pub mod heartbeats;
mod id_expiry;
mod jobs;
mod monitors;
mod no_members;
mod output_delay;
pub mod poll;
mod recovery;
mod redeploy;
pub mod rollout;
pub mod round;
mod standby;
pub mod status;
mod target_expiry;
