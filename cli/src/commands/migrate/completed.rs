//! Distinguishes the plan of a completed migration from that of the family's next one. `discover` names every
//! pair of clusters `source` and `target`, so the two plans can be equal, and only the cluster IDs decide.

use std::collections::BTreeMap;

use towpath_api::{Clusters, FamilyNames, LinkBody, PlanText, RequestOptions};
use towpath_linker_base::state::COMPLETED_TOPICS_DELETED;
use towpath_linker_base::text::named;
use towpath_plans::Plan;
use towpath_plans::discovery::proposed_for;
use towpath_plans::model::{PlanFile, PlanSet};

use crate::failure::Failure;
use crate::received::ReceivedOperation;
use crate::service::Api;

/// The clusters that the service's configuration leads to now.
pub(super) struct ConfiguredClusters<'a> {
    api: &'a Api,
    /// By name. They are requested once, and only if a plan's family is completed.
    ids: Option<BTreeMap<String, String>>,
}

impl<'a> ConfiguredClusters<'a> {
    pub(super) fn new(api: &'a Api) -> ConfiguredClusters<'a> {
        ConfiguredClusters { api, ids: None }
    }

    /// `None` if the cluster is not configured, or does not respond.
    async fn id_of(&mut self, name: &str) -> Result<Option<String>, Failure> {
        if self.ids.is_none() {
            let clusters: Clusters = self.api.get(&["v1", "clusters"], &[("ids", "true".to_owned())]).await?;
            self.ids = Some(clusters.cluster_ids);
        }
        Ok(self.ids.as_ref().and_then(|ids| ids.get(name)).cloned())
    }

    /// # Errors
    /// The target does not respond, or the plan is meant for clusters that the service does not have.
    pub(super) async fn is_another_migration(
        &mut self,
        completed: &FamilyNames,
        plan: &Plan,
        text: &PlanText,
    ) -> Result<bool, Failure> {
        // A service of an earlier version cannot keep two migrations apart.
        let (Some(source), Some(target)) = (&completed.source, &completed.target) else { return Ok(false) };
        let is_same_source = match self.id_of(&plan.source).await? {
            Some(id) => id == source.cluster_id,
            // The source of a completed migration is usually shut down.
            None => plan.source == source.name,
        };
        if !is_same_source {
            return Ok(true);
        }
        let family = &plan.family;
        if proposed_for(&text.yaml) == Some(target.cluster_id.as_str()) {
            return Err(Failure::caller(
                format!(
                    "{} migrates {family} from cluster {}, but clusters.{} of the running service does not lead there",
                    text.file, target.cluster_id, plan.source
                ),
                "check that the cluster runs, and restart the service with the addresses of the new source and target",
            ));
        }
        match self.id_of(&plan.target).await? {
            Some(id) => Ok(id != target.cluster_id),
            None => Err(Failure::caller(
                format!(
                    "the service cannot connect to {}, so it is unknown whether {family} has already moved there",
                    plan.target
                ),
                format!(
                    "check that the cluster runs, and correct clusters.{} in the service configuration",
                    plan.target
                ),
            )),
        }
    }
}

/// After a rehearsal whose topics were deleted, skipping the family would report a migration that is gone. A dry
/// run of `link` detects that. Its other errors do not concern a family that is skipped.
pub(super) async fn check_topics_remain(api: &Api, plans: &[&PlanText]) -> Result<(), Failure> {
    for batch in plans.chunks(PlanSet::BATCH_MAX) {
        let requests = Vec::from_iter(batch.iter().map(|text| {
            let PlanText { file, yaml } = (*text).clone();
            let request = RequestOptions { dry_run: true, ..RequestOptions::default() };
            (vec!["v1", "links"], LinkBody { file, yaml, request, beside: Vec::new(), accept: Vec::new() })
        }));
        let mut failures =
            api.post_all::<ReceivedOperation>(&requests).await.into_iter().filter_map(Result::err);
        if let Some(failure) = failures.find(|it| it.problem.message.contains(COMPLETED_TOPICS_DELETED)) {
            return Err(failure);
        }
    }
    Ok(())
}

/// The command skips a completed family, so it would succeed without moving what was added to the plan.
pub(super) fn check_no_additions(completed: &FamilyNames, file: &PlanFile) -> Result<(), Failure> {
    let mut added = Vec::new();
    if let Some(moved) = &completed.completed_topics {
        added.extend(file.plan.topics.iter().map(ToString::to_string).filter(|topic| !moved.contains(topic)));
    }
    let groups = file.plan.groups.iter().map(|group| group.name.clone());
    added.extend(groups.filter(|group| !completed.groups.contains(group)));
    if added.is_empty() {
        return Ok(());
    }
    let added = named(&Vec::from_iter(added.iter().map(String::as_str)));
    Err(Failure::caller(
        format!(
            "family {} is completed, so it cannot move what {} adds: {added}",
            completed.family, file.file
        ),
        "move the new topics and groups to the plan of another family",
    ))
}
