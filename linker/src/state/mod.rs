//! What the service remembers: the journal in the target's object store is the truth, the cache may be lost.

pub mod cache;
pub mod journal;
pub mod lease;
pub mod ownership;
mod recorded;
mod replay;
mod store_health;
pub mod succession;
pub mod undelivered;

pub use recorded::{Entry, FamilyRecord, Linked, Recorded};
