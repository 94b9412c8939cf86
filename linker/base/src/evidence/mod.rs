//! Writing evidence: one signed hash chain per family, in the target's object store by put-if-absent.
//!
//! - [`Ledger`] extends the chain of one family; one service does so at a time.
//! - [`Archive`] reads the chain of a family that this service does not extend.
//! - [`signer`] and [`former_signer`] read the keys that sign it; a service without a configured key
//!   generates one.
//! - The pseudonym secret is stored beside the chains, one object per family, so that it outlives the
//!   service's folder and can be destroyed on its own.
//!
//! What entries mean, how they are linked and how a bundle is checked is decided in `plans`.

mod archive;
mod key;
mod ledger;
mod secret;
mod snapshot;
mod stream;
mod tail;
#[cfg(test)]
mod tests;

pub use archive::Archive;
pub use key::{former_signer, signer};
pub use ledger::{Ledger, LedgerSpec};
pub use stream::{BundleStream, entry_lines, verify_stream};

/// Name and version that entries and bundles carry.
const SOFTWARE: &str = concat!("towpath ", env!("CARGO_PKG_VERSION"));
