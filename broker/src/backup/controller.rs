//! The controller's work for commands: it takes the cut that a backup has requested, ends a backup whose command
//! has disappeared, confirms the restore of a topic, and limits the pause of expiry in a restored cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use uuid::Uuid;

use super::cut;
use crate::metadata::Entry;
use crate::metadata::entry::{BackupChanged, BackupStep, Origin};
use crate::state::BrokerState;

/// A backup that is not renewed for this long stops pinning objects.
pub(super) const ABANDONED_AFTER: Duration = Duration::from_secs(600);
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// With the default `maintenance_interval_ms`, a single broker reads the log as often as a broker of a cluster.
const POLLS_PER_ROUND: u32 = 6;

pub async fn serve(broker: Arc<BrokerState>) {
    // When this broker first saw the latest renewal of each backup. The command's clock does not matter.
    let mut renewals = BTreeMap::<(Uuid, u64), Duration>::new();
    let mut changes = broker.metadata.changes();
    let poll_interval =
        (broker.partitions.shared.config.maintenance_interval / POLLS_PER_ROUND).max(RETRY_DELAY);
    loop {
        let image = broker.metadata.image();
        let previous = std::mem::take(&mut renewals);
        for (destination, backup) in &image.backups.running {
            let renewal = (backup.id, backup.renewed_at);
            let seen_at = previous.get(&renewal).copied().unwrap_or(broker.env.elapsed());
            renewals.insert(renewal, seen_at);
            if !image.is_controller(broker.config.node_id) {
                continue;
            }
            let step = if broker.env.elapsed() >= seen_at + ABANDONED_AFTER {
                tracing::warn!(destination, "the command of a backup has ended without finishing it");
                Ok(BackupStep::Abandoned)
            } else if backup.checkpoint.is_none() {
                cut::take(&broker).await
            } else {
                continue;
            };
            let recorded = async {
                let mut entry = BackupChanged::new(destination, backup.id, step?);
                if entry.step == BackupStep::Abandoned {
                    entry.failed_ms = Some(broker.env.now_ms() - ABANDONED_AFTER.as_millis() as i64);
                }
                broker.metadata.propose(Entry::BackupChanged(entry)).await.map_err(|error| error.problem())
            };
            if let Err(problem) = recorded.await {
                tracing::warn!(destination, error = problem.message, "cannot serve a backup yet; retrying");
                broker.env.sleep(RETRY_DELAY).await;
            }
        }
        if !image.backups.unconfirmed_topics.is_empty()
            && image.is_controller(broker.config.node_id)
            && let Err(error) = crate::trash::confirm_restores(&broker, &image).await
        {
            tracing::warn!(%error, "cannot confirm the restore of a topic yet; retrying");
        }
        if let Some(origin) =
            image.backups.origin.as_ref().filter(|origin| origin.expiry_resumes_ms.is_none())
            && image.is_controller(broker.config.node_id)
        {
            let step =
                BackupStep::Served { expiry_resumes_ms: broker.env.now_ms() + Origin::EXPIRY_PAUSE_MS };
            // The pause continues until a later round has succeeded.
            let entry = BackupChanged::new(&origin.destination, Uuid::nil(), step);
            let _ = broker.metadata.propose(Entry::BackupChanged(entry)).await;
        }
        drop(image);
        // Nothing else makes an idle single broker read the entries of a command.
        if timeout(poll_interval, changes.changed()).await.is_err() && broker.cluster.is_none() {
            // The job `metadata_read` reports a lasting failure.
            let _ = broker.metadata.refresh().await;
        }
    }
}
