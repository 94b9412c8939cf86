//! Checks a plan's probes and regions before it is linked.

use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::error::LinkerError;
use towpath_plans::Side;
use towpath_plans::model::{PlanFile, Problem};
use towpath_plans::readiness::region_shortfall;

use super::PlanChecker;
use crate::readiness::governance::Places;

impl PlanChecker {
    pub(super) fn check_probes(&self, file: &PlanFile) -> Vec<Problem> {
        let (probes, mut problems) = (&self.config.probes, Vec::new());
        for group in &file.plan.groups {
            let at = |message: String, fix: String| {
                file.problem_at(&format!("groups[{}]", group.name), message, fix)
            };
            for name in
                group.feature_store.iter().chain(&group.ranker).filter(|name| !probes.contains_key(*name))
            {
                let known = if probes.is_empty() {
                    "none".to_owned()
                } else {
                    Vec::from_iter(probes.keys().cloned()).join(", ")
                };
                problems.push(at(
                    format!("the service configuration has no probe {name}"),
                    format!("add it under `probes` and restart the service; its probes: {known}"),
                ));
            }
            if let Some(name) = group
                .ranker
                .as_ref()
                .filter(|name| probes.get(*name).is_some_and(|probe| probe.http.is_none()))
            {
                problems.push(at(
                    format!("probe {name} reads Redis, not the ranker's serving path"),
                    "name it as `feature_store`, or use an HTTP probe".into(),
                ));
            }
        }
        problems
    }

    /// The source counts too, because records are written back to it.
    pub(super) async fn check_regions(
        &self,
        file: &PlanFile,
        source: &Cluster,
        target: &Cluster,
    ) -> Result<Vec<Problem>, LinkerError> {
        if file.plan.regions.is_empty() {
            return Ok(Vec::new());
        }
        let mut places = Places::of(&self.config, source, Side::Source).await?.places;
        places.extend(Places::of(&self.config, target, Side::Target).await?.places);
        let shortfall = region_shortfall(&file.plan.regions, &places);
        Ok(Vec::from_iter(
            shortfall.map(|shortfall| file.problem_at("regions", shortfall.reason, shortfall.fix)),
        ))
    }
}
