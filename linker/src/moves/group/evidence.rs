//! Writes the evidence that a run has buffered.

use towpath_linker_base::error::LinkerError;
use towpath_plans::evidence::Body;

use super::LinkedGroup;
use crate::moves::run::Run;

impl LinkedGroup {
    /// Writes and signs the run's remaining evidence. If the store is unavailable, the next round of duties
    /// retries the write.
    pub async fn settle_evidence(&self, run: &mut Run) {
        let bodies = run.take_evidence();
        self.write_ranges_of(&bodies).await;
        if let Err(error) = self.link.ledger.record_signed(run.actor(), bodies.clone()).await {
            tracing::info!(
                group = self.group.name,
                error = error.one_line(),
                "cannot write evidence yet; waiting for the object store"
            );
            self.findings.keep_evidence(run.actor(), bodies);
        }
    }

    /// Writes a run's evidence so far.
    pub async fn write_evidence(&self, run: &mut Run) -> Result<(), LinkerError> {
        self.write_ranges_of(run.evidence()).await;
        if !run.evidence().is_empty() {
            self.link.ledger.record_all(run.actor(), run.evidence().to_vec()).await?;
            run.take_evidence();
        }
        Ok(())
    }

    /// If `bodies` contain a diff verdict, writes the compared ranges first, so that an evidence bundle with
    /// the verdict also has its ranges.
    async fn write_ranges_of(&self, bodies: &[Body]) {
        if !bodies.iter().any(|body| matches!(body, Body::DiffVerdict { .. })) {
            return;
        }
        for owning_link in self.topics.owning_links() {
            if let Err(error) = owning_link.diff.write_evidence().await {
                tracing::info!(
                    group = self.group.name,
                    error = error.one_line(),
                    "cannot write the compared ranges yet; waiting for the object store"
                );
            }
        }
    }
}
