//! Keeps verifying what the start has verified once: that the store enforces put-if-absent, and that the journal can be
//! replayed.
//!
//! Without put-if-absent, a service and its successor would both win the journal's slots. The service then writes no
//! entry, as during an outage of the store. It keeps running, because its holds would otherwise expire.

use std::time::Duration;

use tokio::time::timeout;
use towpath_shared_log::IntegrityCheck;

use super::Service;

/// An entry waits for a check of its own only if the last one is older than this.
pub(super) const CHECK_VALID_FOR: Duration = Duration::from_secs(12);
/// Shorter, so that a paused group does not wait for a check.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

impl Service {
    pub(super) async fn watch_store(&self) {
        let checking = async {
            loop {
                // The reads of the journal report an outage.
                let _ = timeout(CHECK_INTERVAL, self.checked_store.check()).await;
                self.env.sleep(CHECK_INTERVAL).await;
            }
        };
        let reporting = async {
            let mut violation = self.checked_store.violation();
            while violation.changed().await.is_ok() {
                self.journal.report_store_violation(violation.borrow_and_update().clone());
            }
        };
        let all = async { tokio::join!(checking, reporting, self.keep_journal_intact()) };
        self.tasks.stop().run_until_cancelled(all).await;
    }

    async fn keep_journal_intact(&self) {
        let mut check = self.journal.integrity_check();
        loop {
            self.env.sleep(IntegrityCheck::INTERVAL).await;
            match self.journal.repair(&mut check).await {
                Ok(None) => {}
                Ok(Some(damage)) => tracing::error!(
                    "a checkpoint has replaced a damaged part of the journal: {}; fix: find out what deletes or changes \
                     the store's objects",
                    damage.message
                ),
                Err(error) => {
                    tracing::info!(error = error.one_line(), "cannot check the journal; retrying in a minute")
                }
            }
        }
    }
}
