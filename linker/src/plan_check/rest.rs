//! Checks a plan against the schema registries and Kafka Connect clusters in the service configuration.

use towpath_linker_base::error::LinkerError;
use towpath_plans::PlanError;
use towpath_plans::model::{PlanFile, Schemas};

use super::PlanChecker;
use crate::schemas::Registries;

impl PlanChecker {
    /// Returns warnings. A registry that does not respond is one, because mirroring does not depend on it.
    pub(super) async fn check_registries_and_connect(
        &self,
        file: &PlanFile,
    ) -> Result<Vec<String>, LinkerError> {
        let plan = &file.plan;
        let (mut problems, mut without_registry) = (Vec::new(), Vec::new());
        for name in [&plan.source, &plan.target] {
            let Some(cluster) = self.config.clusters.get(name) else { continue };
            let mut lacks = |path: &str, key: &str| {
                let fix = format!(
                    "add clusters.{name}.{key} to the service configuration, and restart the service"
                );
                problems.push(file.problem_at(path, format!("{path}: cluster {name} has no `{key}`"), fix));
            };
            if cluster.schema_registry.is_none() {
                without_registry.push(name);
                if plan.schemas == Schemas::Copy {
                    lacks("schemas", "schema_registry");
                }
            }
            if cluster.connect.is_empty() && !plan.connectors.is_empty() {
                lacks("connectors", "connect");
            }
        }
        if !problems.is_empty() {
            return Err(LinkerError::Plan(PlanError { problems }));
        }
        if let [name] = without_registry.as_slice() {
            return Ok(vec![format!(
                "schema ids are not checked, because {name} has no registry; fix: add clusters.{name}.schema_registry \
                 to the service configuration (both clusters may have the same)"
            )]);
        }
        let Some(registries) = Registries::of(&self.config, plan, &self.env) else { return Ok(Vec::new()) };
        let (source, target) = tokio::join!(registries.source.subjects(), registries.target.subjects());
        let obstacle = match target {
            Ok(_) if plan.schemas == Schemas::Copy && !registries.is_shared() => {
                registries.target.import_obstacle().await
            }
            listed => listed.map(|_| None),
        };
        if let Ok(Some(obstacle)) = obstacle {
            let message = format!(
                "schemas: the registry of {} cannot import schemas with their ids: {obstacle}",
                plan.target
            );
            let fix = "remove `schemas: copy`, and either copy the registry with its own export or backup tool, or let both \
                       clusters share one registry";
            return Err(LinkerError::Plan(PlanError {
                problems: vec![file.problem_at("schemas", message, fix)],
            }));
        }
        Ok([source.err(), obstacle.err()].into_iter().flatten().map(|error| error.one_line()).collect())
    }
}
