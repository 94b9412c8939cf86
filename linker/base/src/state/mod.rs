//! The state of the service. The journal in the target's object store is the source of truth; the cache may
//! be lost.

mod armed;
pub mod cache;
mod claims;
mod completions;
pub mod copies;
mod incidents;
mod index;
pub mod journal;
pub mod lease;
mod migration;
mod migration_names;
mod namesakes;
pub mod ownership;
mod recorded;
mod replay;
mod store_health;
pub mod succession;
pub mod tables;
mod topics;
pub mod undelivered;

pub use armed::Armed;
pub use claims::term_name;
pub use completions::{COMPLETED_TOPICS_DELETED, CompletedLink};
pub use incidents::ReportedGap;
pub use migration::{Migration, Part};
pub use recorded::{Entry, FamilyRecord, Linked, Recorded};
