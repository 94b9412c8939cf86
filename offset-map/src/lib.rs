//! Exact two-way maps between source and target offsets. Pure logic, without I/O or dependencies on other
//! crates of Towpath.
//!
//! A [`PartitionMap`] holds the runs `(source base, target base, length)` of one partition of one incarnation
//! of a topic. Runs are appended in order on both sides, so a lookup in either direction is one binary
//! search. The map of an identity mirror is a single run that grows ([`PartitionMap::identity_through`]).
//!
//! There are two lookups, in both directions. Each returns [`Lookup::Exact`], or [`Lookup::Unmappable`] with
//! the reason, and never an approximate or clamped offset:
//!
//! | lookup                                               | source → target                   | target → source                   |
//! | ---------------------------------------------------- | --------------------------------- | --------------------------------- |
//! | the same record                                      | [`PartitionMap::target_record`]   | [`PartitionMap::source_record`]   |
//! | a group's committed offset (the next record to read) | [`PartitionMap::target_position`] | [`PartitionMap::source_position`] |
//!
//! ```
//! use towpath_offset_map::*;
//! let ids = Incarnation { source: TopicId([1; 16]), target: TopicId([2; 16]) };
//! let mut map = PartitionMap::new(ids, SourceOffset(40), TargetOffset(0));
//! map.append(Run { source: SourceOffset(40), target: TargetOffset(0), length: 10 }).unwrap();
//! assert_eq!(map.target_position(ids.source, SourceOffset(45)), Lookup::Exact(TargetOffset(5)));
//! // The end of the last run is a position, but no record.
//! assert_eq!(map.target_position(ids.source, SourceOffset(50)), Lookup::Exact(TargetOffset(10)));
//! assert_eq!(
//!     map.target_record(ids.source, SourceOffset(50)),
//!     Lookup::Unmappable { reason: Reason::PastEnd { end: SourceOffset(50) } }
//! );
//! ```
//!
//! [`PartitionMap::to_bytes`] is the compact form (a few bytes per run).
#![forbid(unsafe_code)]

mod encoding;
mod lookup;
mod map;
mod offset;

#[cfg(test)]
mod model_tests;

pub use encoding::DecodeError;
pub use lookup::{Lookup, Reason};
pub use map::{AppendError, Appended, PartitionMap, Run};
pub use offset::{Incarnation, SourceOffset, TargetOffset, TopicId};
