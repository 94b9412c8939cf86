//! The format of a store's metadata. A broker stops at an entry that it does not know, so a cluster keeps its
//! format until all of its brokers can read the next one.

use serde::{Deserialize, Serialize};

/// A number instead of an enum, because a broker must read the registration of a newer broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Format(pub u8);

impl Format {
    pub const V1: Format = Format(1);
    /// Adds index objects, the accounting of dead bytes, and incremental snapshots of the producer state.
    pub const V2: Format = Format(2);
    /// Adds translated producer IDs in mirror topics. Only a store that needs them gets this format.
    pub const V3: Format = Format(3);
    /// The format of a new, restored or upgraded store.
    pub const STANDARD: Format = Format::V2;
    /// The latest format that this version reads.
    pub const LATEST: Format = Format::V3;
}

impl Default for Format {
    fn default() -> Format {
        Format::V1
    }
}
