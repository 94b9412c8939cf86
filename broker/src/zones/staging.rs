//! The format of a staging object, `staging/UUID`, which carries produce requests from a front to one owner.
//!
//! ```text
//! object    request  request  …
//! request   length of the head 4 | length of the records 4 | head (JSON) | records
//! ```
//!
//! The checksum travels with the object's name. The front deletes the object once the owner has read it, and
//! the orphan sweep deletes what a crash leaves behind.

use bytes::{Buf, Bytes};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::message::Sender;
use crate::request::produce::ProduceData;
use crate::storage::FlushReason;

pub(crate) const FOLDER: &str = "staging";

/// A produce request without its records.
#[derive(Serialize, Deserialize)]
pub(crate) struct Head {
    pub sender: Sender,
    /// Its byte ranges are adjacent, and cover the records that follow the head.
    pub data: ProduceData,
    /// Only the front sees all requests of the connection, and so knows whether the producer is blocked.
    pub urgency: Option<FlushReason>,
}

pub(crate) fn key(object: Uuid) -> String {
    format!("{FOLDER}/{object}")
}

pub(crate) fn encode(head: &Head, records: Bytes) -> [Bytes; 2] {
    // Cannot fail: the head has no maps.
    let json = serde_json::to_vec(head).unwrap_or_default();
    let [head_bytes, record_bytes] = [json.len(), records.len()].map(|length| (length as u32).to_be_bytes());
    [[&head_bytes[..], &record_bytes, &json].concat().into(), records]
}

/// `None` if the object is malformed.
pub(crate) fn decode(mut object: Bytes) -> Option<Vec<(Head, Bytes)>> {
    let mut requests = Vec::new();
    while !object.is_empty() {
        let (head_bytes, record_bytes) =
            (object.try_get_u32().ok()? as usize, object.try_get_u32().ok()? as usize);
        if object.len() < head_bytes + record_bytes {
            return None;
        }
        let head: Head = serde_json::from_slice(&object.split_to(head_bytes)).ok()?;
        let end = head
            .data
            .record_ranges()
            .try_fold(0, |end, range| (range.start == end && range.end >= end).then_some(range.end));
        if end != Some(record_bytes) {
            return None;
        }
        requests.push((head, object.split_to(record_bytes)));
    }
    Some(requests)
}
