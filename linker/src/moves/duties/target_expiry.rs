//! Reports an expired hold on a Kafka target. This duty runs beside the group's commands, because only the
//! service's memory has the expiry until it is in the evidence: a restarted service finds the new hold in place.

use std::time::Duration;

use tokio::sync::mpsc;
use towpath_linker_base::error::Side;
use towpath_linker_groups::positions::bounds;
use towpath_linker_groups::route::ExpiredHold;
use towpath_plans::evidence::Body;
use towpath_plans::model::format_count;

use crate::moves::group::LinkedGroup;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

impl LinkedGroup {
    /// Signals `consumed` after each expiry, because the members may have overwritten the synced offsets.
    pub async fn report_target_expiries(&self, consumed: mpsc::Sender<()>) {
        let (group, target) = (self.name(), &self.link.target.name);
        while let Some(expiry) = self.target.next_expiry().await {
            let _ = consumed.try_send(());
            let to_ms = self.link.env.now_ms();
            let redelivered_max = self.count_redelivered(&expiry).await;
            let cause = format!(
                "members of {group} were assigned partitions on {target} while the holder was absent: records that \
                 they consumed there were delivered on both clusters; at most {} redelivered",
                format_count(redelivered_max, "record")
            );
            tracing::warn!(family = self.link.family(), "{cause}");
            self.findings.raise_expiry(Side::Target, target, cause, redelivered_max, Vec::new());
            let expired = Body::FenceLapsed {
                group: group.to_owned(),
                from_ms: expiry.confirmed_ms.unwrap_or_else(|| self.record().since_ms).min(to_ms),
                to_ms,
                moved: true,
                repeated_max: redelivered_max,
                is_on_target: true,
            };
            while let Err(error) = self.link.ledger.record(None, expired.clone()).await {
                tracing::info!(
                    group,
                    error = error.one_line(),
                    "cannot write evidence yet; waiting for the object store"
                );
                self.link.env.sleep(RETRY_INTERVAL).await;
            }
        }
    }

    /// Requests the end offsets, because those of the mirror are outdated after a suspension.
    async fn count_redelivered(&self, expiry: &ExpiredHold) -> u64 {
        loop {
            let mut partitions = self.topics.may_commit_in();
            partitions.retain(|id| expiry.includes(id));
            match bounds(&self.link.target.client, Side::Target, &partitions).await {
                Ok(logs) => return expiry.redelivered_max(&logs),
                Err(error) => tracing::info!(
                    group = self.name(),
                    error = error.one_line(),
                    "cannot count the records of an expired hold; retrying"
                ),
            }
            self.link.env.sleep(RETRY_INTERVAL).await;
        }
    }
}
