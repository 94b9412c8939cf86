//! A bundle as a stream, so that an export holds only one read of the log in memory.
//!
//! The caller has checked the chain in a first pass, because the header names its head, and because a
//! response that has begun cannot report which entry is invalid. If the store changes an entry between the
//! passes, the bundle fails its verification.

use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use tokio::sync::mpsc;
use towpath_plans::evidence::{Broken, Entry, Verified, verify_entries};
use towpath_shared_log::SharedLog;

use crate::error::LinkerError;

/// The consecutive parts of a bundle. No part ends inside the text of a line.
pub type BundleStream = BoxStream<'static, Result<Bytes, LinkerError>>;

/// The header line, followed by the lines in the first `slots` slots.
pub(super) fn bundle(header: String, log: SharedLog, slots: u64) -> BundleStream {
    let reads = stream::try_unfold((log, 0), move |(log, next)| async move {
        let mut stored = if next < slots { log.read_from(next).await? } else { Vec::new() };
        stored.retain(|(slot, _)| *slot < slots);
        let Some(&(last, _)) = stored.last() else { return Ok::<_, LinkerError>(None) };
        let mut parts: Vec<Result<Bytes, LinkerError>> = Vec::new();
        for (_, lines) in stored {
            parts.extend([Ok(lines), Ok(Bytes::from_static(b"\n"))]);
        }
        Ok(Some((stream::iter(parts), (log, last + 1))))
    });
    stream::iter([Ok(Bytes::from(header))]).chain(reads.try_flatten()).boxed()
}

/// The lines after the header, without their line feeds.
pub fn entry_lines(bundle: BundleStream) -> BoxStream<'static, Result<String, LinkerError>> {
    let parts = bundle.map_ok(|part| {
        let text = String::from_utf8_lossy(&part);
        let lines: Vec<Result<String, LinkerError>> =
            text.split('\n').filter(|line| !line.is_empty()).map(|line| Ok(line.to_owned())).collect();
        stream::iter(lines)
    });
    parts.try_flatten().skip(1).boxed()
}

/// Verifies a bundle and passes each entry to `visit`, on a thread where that does not delay the mirror.
///
/// # Errors
/// The store fails. The inner error is that of an invalid bundle.
pub async fn verify_stream<T: Send + 'static>(
    mut bundle: BundleStream,
    mut state: T,
    mut visit: impl FnMut(&mut T, Entry) + Send + 'static,
) -> Result<Result<(T, Verified), Broken>, LinkerError> {
    const QUEUED_LINES_MAX: usize = 64;
    let (lines, mut queued) = mpsc::channel::<Vec<u8>>(QUEUED_LINES_MAX);
    let verifying = tokio::task::spawn_blocking(move || {
        let lines = std::iter::from_fn(|| queued.blocking_recv());
        verify_entries(lines, None, |entry| visit(&mut state, entry)).map(|verified| (state, verified))
    });
    // An unfinished last line is not sent, and the verification reports it as missing.
    let mut line = Vec::new();
    'reading: while let Some(part) = bundle.try_next().await? {
        for piece in part.split_inclusive(|byte| *byte == b'\n') {
            line.extend_from_slice(piece);
            if line.ends_with(b"\n") && lines.send(std::mem::take(&mut line)).await.is_err() {
                break 'reading;
            }
        }
    }
    drop(lines);
    verifying.await.map_err(|error| LinkerError::Bug(format!("cannot verify the evidence: {error}")))
}
