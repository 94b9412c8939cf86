//! A second copy of each entry, in `PREFIX/spare/N`.
//!
//! A running writer replaces a lost entry with a checkpoint. After a crash nobody can, and one missing or corrupt entry
//! would hide all later ones. A spare decides nothing: it is written only after its entry has won the slot, and nothing
//! waits for it.

use bytes::Bytes;
use object_store::ObjectStoreExt;

use crate::entry::{self, Stored};
use crate::{LogError, SharedLog};

pub(crate) const FOLDER: &str = "spare";

impl SharedLog {
    pub(crate) fn write_spare(&self, index: u64, encoded: Bytes) {
        if self.inner.options.has_spares {
            let log = self.clone();
            // Without its spare, the entry is only as safe as any other object.
            tokio::spawn(async move { log.put_with_retries(log.numbered(FOLDER, index), encoded).await });
        }
    }

    /// `None` if the spare is missing or corrupt.
    pub(crate) async fn read_spare(&self, index: u64) -> Result<Option<Stored>, LogError> {
        if !self.inner.options.has_spares {
            return Ok(None);
        }
        let path = self.numbered(FOLDER, index);
        let read = self.with_retries(|| async {
            let found = self.request("read", &path, self.inner.store.get(&path)).await?;
            self.transfer("read", &path, found.meta.size, found.bytes()).await
        });
        match read.await {
            Ok(bytes) => Ok(entry::decode(index, bytes).ok()),
            Err(LogError::Store { source: object_store::Error::NotFound { .. }, .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Puts the entry back at which a replay has ended, if that entry has a spare. Returns whether the replay can
    /// continue.
    pub async fn restore_entry(&self, index: u64) -> Result<bool, LogError> {
        let Some(Stored { nonce, payload }) = self.read_spare(index).await? else { return Ok(false) };
        let (path, encoded) = (self.entry_path(index), entry::encode(index, nonce, &payload));
        self.with_retries(|| async {
            match self.create(&path, &encoded).await {
                // Another writer has usually appended the entry since the replay.
                Err(LogError::Store { source: object_store::Error::AlreadyExists { .. }, .. }) => Ok(()),
                Err(error) => Err(error),
                Ok(()) => {
                    tracing::warn!(%path, "restored a missing entry from its spare");
                    Ok(())
                }
            }
        })
        .await?;
        Ok(true)
    }
}
