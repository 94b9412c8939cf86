//! Keeps the metadata log replayable. A broker has the whole image, so a checkpoint replaces whatever the log has lost.

use towpath_env::Problem;
use towpath_shared_log::IntegrityCheck;

use super::writer::{Writer, encode_checkpoint};
use super::{Image, Metadata, OpenError};

/// The controller's periodic check of the log.
pub(crate) struct LogWatch {
    metadata: Metadata,
    check: IntegrityCheck,
}

impl LogWatch {
    pub fn new(metadata: Metadata) -> LogWatch {
        LogWatch { check: IntegrityCheck::new(metadata.log.clone()), metadata }
    }

    /// Returns the damage that this call has found and ended.
    pub async fn check_and_repair(&mut self) -> Result<Option<Problem>, Problem> {
        let Metadata { log, env, .. } = &self.metadata;
        let found = self.check.find_damage(self.metadata.image().version).await;
        let Some(damage) = found.map_err(|error| error.problem())? else { return Ok(None) };
        let image = self.metadata.image();
        let replayed =
            Writer::replayed(log.reopen().await.map_err(|error| error.problem())?, env.clone()).await;
        // An operator may have emptied the store for a restore, and overlooked this broker.
        let is_foreign = match replayed {
            Ok(stored) => !stored.cluster_id.is_empty() && stored.store_id != image.store_id,
            Err(OpenError::Log(error)) if error.is_damage() => false,
            Err(error) => return Err(error.problem()),
        };
        if is_foreign {
            return Err(Problem::new(
                "the store now has the metadata of another cluster",
                "stop this broker",
            ));
        }
        let upto = image.version;
        let Some(body) = encode_checkpoint(image).await else { return Ok(None) };
        log.replace_history(upto, body).await.map_err(|error| error.problem())?;
        Ok(Some(damage.problem()))
    }
}

impl Metadata {
    /// While all brokers are stopped, nobody could replace a lost entry. With this checkpoint, no single object of the
    /// log is indispensable. A failure only leaves the log as it is.
    pub(crate) async fn checkpoint_if_stopped(&self) {
        let image = self.image();
        let upto = image.version;
        if image.has_only_sealed_wals()
            && let Some(body) = encode_checkpoint(image).await
            && let Err(error) = self.log.compact(upto, body).await
        {
            tracing::warn!(%error, "cannot write a checkpoint of the stopped cluster's metadata");
        }
    }
}

impl Image {
    /// False if a broker runs or has crashed, so that its WAL may have records.
    pub(crate) fn has_only_sealed_wals(&self) -> bool {
        self.wals.values().all(|wal| wal.wal_id.is_nil() || wal.sealed_by.is_some())
    }
}
