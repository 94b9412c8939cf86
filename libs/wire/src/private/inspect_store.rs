//! InspectStore: where the broker stores records, how many requests it sends there, and whether stored bytes
//! contain a key. Request and response are JSON documents, as in LinkGroup. No operation changes the broker's data
//! or returns a record.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::link_group::{decode, encode};
use super::{LinkGroupError, PrivateError};

/// What to report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "lowercase")]
pub enum InspectStoreRequest {
    /// Returns `location`.
    Locate,
    /// Returns `lifecycles`.
    Lifecycle,
    /// Returns `examined` and `destinations`. The broker writes and deletes objects below `probe/`.
    Examine,
    /// Returns `counters`.
    Count,
    /// Returns `objects`: every segment, including those that await deletion.
    List {
        /// Lists the objects or files of the write-ahead log first.
        with_wal: bool,
    },
    /// Returns `search`.
    Search {
        /// A name that `List` has returned.
        object: String,
        /// Records of deleted topics are searched too, because their names are no longer known.
        topics: Vec<String>,
        key: Vec<u8>,
    },
}

/// The response: an error, or the field that the request names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct InspectStoreResponse {
    pub error: Option<LinkGroupError>,
    pub location: Option<StoreDescription>,
    pub counters: Option<StoreCounters>,
    /// A `towpath_shared_log::Lifecycle` for each of the broker's buckets.
    pub lifecycles: Vec<serde_json::Value>,
    /// A `towpath_shared_log::Examined` for each of the broker's buckets.
    pub examined: Vec<serde_json::Value>,
    /// The URLs to which backups were made or tried.
    pub destinations: BTreeSet<String>,
    pub objects: Vec<String>,
    /// With `objects`: when the oldest backup at each destination began (UTC ms).
    pub backups: BTreeMap<String, i64>,
    /// With `objects`: the deleted topics that can be restored, and until when (UTC ms).
    pub deleted_topics: BTreeMap<String, i64>,
    pub search: Option<KeySearch>,
}

/// Where the broker stores records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreDescription {
    pub url: String,
    /// As the store reports it.
    pub region: Option<String>,
    /// As the store reports it.
    pub encryption: Option<String>,
    /// The directory of the write-ahead log; `None` if that is in the store.
    pub wal_directory: Option<String>,
    /// The separate stores that contain a write-ahead log of any broker.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub wal_stores: Vec<StoreDescription>,
}

/// Totals since the broker's start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreCounters {
    pub uptime_ms: u64,
    pub appended_bytes: u64,
    /// Requests at the price of a PUT, which includes listings.
    pub puts: u64,
    /// Requests at the price of a GET.
    pub gets: u64,
    /// With a folder as the store, requests are free and their number differs.
    pub is_folder: bool,
    /// The puts to a separate WAL store, whose requests `puts` and `gets` omit.
    #[serde(default)]
    pub wal_puts: u64,
}

/// The result of searching one object.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeySearch {
    /// The object was deleted after it was listed. Its records may be in a newer object.
    pub is_gone: bool,
    pub read_bytes: u64,
    /// Records with the key and a value.
    pub values: u64,
    /// Batches that cannot be decoded.
    pub unreadable: u64,
}

/// The names of the disk WAL's files begin with this in a listing.
pub const DISK_WAL_PREFIX: &str = "disk-wal/";

impl InspectStoreRequest {
    /// The body without a header.
    pub fn encode(&self) -> Bytes {
        encode(self)
    }

    /// Reads a body without a header.
    pub fn decode(body: &[u8]) -> Result<InspectStoreRequest, PrivateError> {
        decode("InspectStoreRequest", body)
    }
}

impl InspectStoreResponse {
    /// The body without a header.
    pub fn encode(&self) -> Bytes {
        encode(self)
    }

    /// Reads a body without a header.
    pub fn decode(body: &[u8]) -> Result<InspectStoreResponse, PrivateError> {
        decode("InspectStoreResponse", body)
    }
}
