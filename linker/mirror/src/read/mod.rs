//! Fetches batches from the origin, and detects when the origin no longer has what was mirrored.

mod batches;
pub(crate) mod fetch_session;
pub(crate) mod fetcher;
mod follower_turns;
pub mod followers;
pub mod last_record;
pub(crate) mod source_topic;
mod truncation;
pub(crate) mod worker_fetch;
