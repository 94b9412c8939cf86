//! Keeps the metadata log replayable. A broker has the whole image, so a checkpoint replaces whatever the log has lost.

use bytes::Bytes;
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
        let found = self.check.find_damage(self.metadata.image().version).await;
        let Some(damage) = found.map_err(|error| error.problem())? else {
            if self.check.needs_second_checkpoint()
                && let Some((upto, body)) = self.metadata.next_checkpoint().await?
            {
                self.metadata.log.compact(upto, body).await.map_err(|error| error.problem())?;
            }
            return Ok(None);
        };
        if let Some((upto, body)) = self.metadata.next_checkpoint().await? {
            self.metadata.log.replace_history(upto, body).await.map_err(|error| error.problem())?;
        }
        Ok(Some(damage.problem()))
    }
}

impl Metadata {
    /// While all brokers are stopped, nobody could replace a lost entry. With this checkpoint, no single object of the
    /// log is indispensable. A failure only leaves the log as it is.
    pub(crate) async fn checkpoint_if_stopped(&self) {
        if !self.image().has_only_sealed_wals() {
            return;
        }
        let written = async {
            let Some((upto, body)) = self.next_checkpoint().await? else { return Ok(()) };
            self.log.compact(upto, body).await.map_err(|error| error.problem())?;
            // No process of a stopped cluster lives for the grace period after which a trim would delete them.
            self.log.delete_older_checkpoints().await.map_err(|error| error.problem())
        };
        if let Err(problem) = written.await {
            tracing::warn!("cannot write a checkpoint of the stopped cluster's metadata: {problem}");
        }
    }

    /// The image's version and encoding; `None` while the runtime shuts down. Fails if the store has another cluster's log,
    /// which the checkpoint would replace: an operator may have emptied the store for a restore, and overlooked this broker.
    async fn next_checkpoint(&self) -> Result<Option<(u64, Bytes)>, Problem> {
        let image = self.image();
        let log = self.log.reopen().await.map_err(|error| error.problem())?;
        match Writer::replayed(log, self.env.clone()).await {
            Ok(stored) if stored.cluster_id.is_empty() || stored.store_id == image.store_id => {}
            Ok(_) => {
                return Err(Problem::new(
                    "the store now has the metadata of another cluster",
                    "kill this broker",
                ));
            }
            Err(OpenError::Log(error)) if error.is_damage() => {}
            Err(error) => return Err(error.problem()),
        }
        let upto = image.version;
        Ok(encode_checkpoint(image).await.map(|body| (upto, body)))
    }
}

impl Image {
    /// False if a broker runs or has crashed, so that its WAL may have records.
    pub(crate) fn has_only_sealed_wals(&self) -> bool {
        self.wals.values().all(|wal| wal.wal_id.is_nil() || wal.sealed_by.is_some())
    }
}
