//! Compares all partitions of a family on request.

use futures::future::BoxFuture;
use towpath_api::outcome::DiffReport;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::Operation;
use towpath_plans::evidence::Body;

use crate::family::Running;

impl Running {
    /// Compares both clusters up to their current end offsets, including partitions that were just added.
    ///
    /// # Errors
    /// A cluster does not respond, a partition is not mirrored, or the operation is aborted.
    pub(crate) fn compare_all_partitions<'a>(
        &'a self,
        from_scratch: bool,
        operation: &'a Operation,
    ) -> BoxFuture<'a, Result<DiffReport, LinkerError>> {
        Box::pin(async move {
            if let Err(error) = self.link.topic_sync.check_new_partitions().await {
                // An export continues after a failed diff. Its reader must learn that the last verdict is outdated.
                let sentence =
                    format!("source and target could not be compared: {}", error.problem().message);
                let actor = operation.view().request.actor;
                self.link.ledger.record_signed(Some(actor), vec![Body::Noted { sentence }]).await?;
                return Err(error);
            }
            self.diff.verify(from_scratch, operation).await
        })
    }
}
