//! Recognizes a plan that only changes how a completed family is measured. Its source may be switched off.

use towpath_linker_base::error::LinkerError;
use towpath_plans::model::PlanFile;
use towpath_plans::transition::LinkState;
use towpath_plans::{Plan, Side};

use super::{PlanChecker, all};

impl PlanChecker {
    /// `None` for any other plan, including that of the family's next migration, which may have the same names.
    pub async fn check_amendment(&self, file: &str, yaml: &str) -> Result<Option<Plan>, LinkerError> {
        let file = PlanFile::read(file, yaml).map_err(LinkerError::Plan)?;
        let target_id = self.journal.with(|recorded| {
            let record = recorded.families.get(&file.plan.family)?;
            let is_amended =
                record.link.state == LinkState::Completed && record.linked.plan.is_amended_by(&file.plan);
            is_amended.then(|| record.linked.target_cluster_id.clone())
        });
        let Some(target_id) = target_id else { return Ok(None) };
        if self.reach(&file.plan.target, Side::Target).await?.id != target_id {
            return Ok(None);
        }
        all(self.check_probes(&file))?;
        Ok(Some(file.plan))
    }
}
