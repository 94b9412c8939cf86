//! The transaction coordinator: producer IDs and epochs of transactional IDs, and their transactions (KIP-98,
//! KIP-360, KIP-890).
//!
//! It alone writes `__transaction_state`, and each transactional ID belongs to one partition of that topic
//! (`shard`). `state` decides without side effects; `requests` and `timeouts` write its decisions to the log,
//! under the lock of the ID.
//!
//! ```text
//! EndTxn ─▶ PrepareCommit ─▶ a marker in each partition ─▶ CompleteCommit ─▶ (one WAL sync) ─▶ response
//! ```
//!
//! The WAL makes records durable in the order in which they were queued, so no step waits for the step before
//! it. If a marker survives a crash, the decision has survived too, and `load` writes the remaining markers.
//! In a cluster the partitions have other WALs, so each step waits for the one before it (`markers`,
//! `verification`). `completion` hides that difference.
//!
//! Locks are taken in the order: transactional ID, the uploader's cut, group, partition.

mod completion;
mod connections;
mod coordinator;
mod forecast;
mod forwarded;
mod hanging;
mod linked;
mod load;
mod markers;
mod metrics;
mod producer_ids;
mod record;
mod requests;
mod shard;
mod state;
mod timeouts;
mod verification;

pub use completion::AdminMarker;
pub use coordinator::{STATE_TOPIC, Transactions};
pub use forwarded::{Counterpart, Forward};
pub use linked::{Links, MIXED_TRANSACTION};
pub use markers::Markers;
pub use requests::{Enlisting, Rejected, Requester};
pub use state::Transaction;
pub use verification::Verify;
