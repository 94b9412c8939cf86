//! The group coordinator: members, generations, committed offsets and routes of consumer groups.
//!
//! It alone writes `__consumer_offsets`. The group APIs in `api` call it, one method each, and encode the
//! responses.
//!
//! Three modules without side effects decide: [`classic`] and [`consumer`] (KIP-848) are the state machines
//! of the two group protocols, and `route` has the rules for groups that a link moves. A `state::Group` is
//! changed under its lock, and its records are appended under the same lock, so that log and memory have the
//! same order. A response about a group is sent once the group's newest write is durable. [`records`] is what
//! survives a crash.

mod admin;
mod backing;
pub mod classic;
mod commits;
pub mod consumer;
mod coordinator;
mod expire;
mod forwarded;
mod heartbeats;
mod link;
mod load;
mod members;
mod membership;
mod metrics;
mod migration;
mod monitors;
mod ownership;
pub mod records;
mod rejected_commits;
mod route;
mod share;
mod state;
mod timers;
mod topics;
mod transactional;
mod trashed_offsets;

#[cfg(test)]
mod tests;

pub use admin::DescribedMember;
pub use backing::OFFSETS_TOPIC;
pub use commits::{Commit, CommittedOffset, FetchedTopic};
pub use coordinator::Groups;
pub use forwarded::{ForwardedClients, Forwarder, Notice, keep_holders};

/// The route of a group as DescribeConfigs shows it for a resource of type GROUP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouteView {
    /// `towpath.link`: the link that owns the group.
    pub link: String,
    /// `towpath.route`: `source`, `draining` or `target`.
    pub route: &'static str,
    /// `towpath.attempt`: number of the last move.
    pub attempt: u64,
}
