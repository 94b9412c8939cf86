//! Evidence: what was observed and decided, in a signed hash chain, so that any change to it is detected.
//!
//! - [`Entry`] and [`Body`]: what is recorded. [`Chain`] numbers and links entries, [`Chain::checkpoint`]
//!   signs.
//! - [`Line`]: the one canonical encoding, `HASH {json}`. The hash is BLAKE3 over the exact bytes of the
//!   JSON, and the JSON names the hash of the previous entry, so that no byte can change undetected.
//! - [`export`] writes a bundle, [`verify`] checks it with nothing else, [`Broken`] names the first entry
//!   that is invalid.
//! - [`Pseudonyms`]: keys and hosts appear under a secret that can be destroyed.

mod accounts;
mod body;
mod bundle;
mod chain;
mod entry;
mod key_order;
mod late_writes;
mod pause;
mod pseudonym;
mod record;
mod redelivery;
mod sign;
mod table;
mod verify;

pub use accounts::{Accounts, OffsetSums};
pub use body::{
    Body, ClusterIdentity, DifferenceSample, FilledRange, GateRecord, MemberTrace, PartitionCompared,
    PauseKind, RangeCompared, Translation, UncomparedRange, WorkerIdentity,
};
pub use bundle::{BundleHeader, export, header_line};
pub use chain::{Chain, ChainError, ChainHead, Line};
pub use entry::{Actor, Entry, EntryHash, format_utc};
pub use key_order::TopicKeyOrder;
pub use late_writes::TopicLateWrites;
pub use pause::{PauseBasis, PauseEnd, PauseStart};
pub use pseudonym::{PseudonymKind, Pseudonyms};
pub use redelivery::{Redelivery, RedeliveryBasis};
pub use sign::{KeyError, PublicKey, Signature, Signer};
pub use table::{TableDiff, TableErasure, TableEvent, TableFinding, TableMove, TableRange};
pub use verify::{Broken, Signatures, Verified, verify, verify_bytes, verify_entries};

#[cfg(test)]
mod tests;
