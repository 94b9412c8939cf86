//! The state at a recent slot of a chain, so that the start of a family does not take longer with each day of
//! its evidence.
//!
//! A snapshot is only a cache. It counts if this version has signed it with the present key, and if the
//! stored chain leads to its head. Otherwise the whole chain is replayed, as it is for every export.

use std::time::Duration;

use object_store::ObjectStoreExt;
use object_store::path::Path;
use tokio::time::timeout;
use towpath_shared_log::SharedLog;

use super::tail::Tail;
use super::{LedgerSpec, SOFTWARE};

/// Limits the slots that a start replays.
pub(super) const EVERY_SLOTS: u64 = 256;
const REQUEST_MAX: Duration = Duration::from_secs(3);

fn path(spec: &LedgerSpec) -> Path {
    Path::from(format!("linker/evidence-snapshots/{}", spec.family))
}

/// Ed25519 is deterministic, so the owner of the key verifies by signing again.
fn signature(spec: &LedgerSpec, json: &str) -> String {
    spec.signer.snapshot(&spec.family, SOFTWARE, json.as_bytes()).to_string()
}

pub(super) async fn save(spec: &LedgerSpec, tail: Tail) {
    let Ok(json) = serde_json::to_string(&tail) else { return };
    let (path, text) = (path(spec), format!("{} {json}", signature(spec, &json)));
    if !matches!(timeout(REQUEST_MAX, spec.store.put(&path, text.into())).await, Ok(Ok(_))) {
        tracing::info!(%path, "cannot write a snapshot of the evidence; the next start reads more entries");
    }
}

pub(super) async fn load(spec: &LedgerSpec, log: &SharedLog) -> Option<Tail> {
    let read = async { spec.store.get(&path(spec)).await?.bytes().await };
    let bytes = timeout(REQUEST_MAX, read).await.ok()?.ok()?;
    let (signed, json) = std::str::from_utf8(&bytes).ok()?.split_once(' ')?;
    if signed != signature(spec, json) {
        return None;
    }
    let tail: Tail = serde_json::from_str(json).ok()?;
    let stored = log.read_from(tail.slots().checked_sub(1)?).await.ok()?;
    let last = tail.parse(&stored.first()?.1).ok()?.pop()?;
    (last.hash == tail.head().hash).then_some(tail)
}
