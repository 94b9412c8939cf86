//! Moves consumer groups: carries out what [`towpath_plans::transition`] decides, one step at a time.
//!
//! Each group has one task, its [`Owner`], and the service sends it commands through a [`Mover`]. A command
//! runs [`steps`], which share a [`run`]. Between commands the owner does the group's [`duties`]. All of
//! these act on a [`group::LinkedGroup`]: [`source_side`] stops the group on the source and releases it, and
//! [`observe`] gathers what the gates evaluate.
//!
//! Here, "the fence" is any [`towpath_plans::transition::HoldKind`]. Usually it is the holder, a group leader
//! that assigns no partitions. A `share` is the partition count of a partial cutover, unrelated to KIP-932.

mod batching;
mod duties;
mod group;
mod mover;
mod observe;
mod owner;
mod recovery_sheet;
mod run;
mod source_side;
mod steps;

pub use batching::FamilyGroups;
pub(crate) use batching::retention::Retained;
pub use duties::status::PolledMembers;
pub use group::owning_links::OwningLinks;
pub use mover::{Mover, Reservation};
pub use observe::ready::Blocked;
pub(crate) use observe::{has_stream_time, is_own_topic, not_forwardable, record_search};
pub use owner::Owner;
pub use recovery_sheet::recovery_sheets;
pub(crate) use run::pause::Load;
pub use source_side::alone::{Lost, Resumed, SourceAlone};
pub(crate) use source_side::failover::EVICTION_NOTICED_WITHIN;
pub(crate) use source_side::lease::relies_on_hold;
pub use steps::failpoint;
