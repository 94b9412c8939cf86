//! Keeps completions final. The plan of a completed family can only change how the family is measured, and no plan
//! links its topics or groups between the same clusters again.

use std::collections::BTreeSet;
use std::time::Duration;

use kafka_protocol::ResponseError;
use tokio::time::timeout;
use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::state::{COMPLETED_TOPICS_DELETED, CompletedLink, Linked, Recorded};
use towpath_plans::model::{PlanFile, Problem, TopicSelector};
use towpath_plans::transition::LinkState;
use towpath_plans::{Plan, Side};
use uuid::Uuid;

use super::{ListedClusters, PlanChecker, all};

/// The source of a completed family is usually shut down.
const SOURCE_RESPONSE_MAX: Duration = Duration::from_secs(5);
const MIGRATING_AGAIN: &str = "docs/guides/completing.md#migrating-a-family-again";

impl PlanChecker {
    /// Returns the plan if it belongs to a completed migration. The plan of the family's next migration may have
    /// the same text, so the cluster IDs decide.
    ///
    /// # Errors
    /// The plan changes more than the measurements of a completed migration, the target has deleted that
    /// migration's topics, or the target does not respond.
    pub async fn check_amendment(&self, file: &str, yaml: &str) -> Result<Option<Plan>, LinkerError> {
        let mut file = PlanFile::read(file, yaml).map_err(LinkerError::Plan)?;
        let completed = self.journal.with(|recorded| {
            let record = recorded.families.get(&file.plan.family)?;
            if record.link.state != LinkState::Completed {
                return None;
            }
            Some((record.linked.clone(), record.completion()?))
        });
        let Some((completed, completion)) = completed else { return Ok(None) };
        file.continue_offsets_of(&completed.plan);
        let plan = &file.plan;
        if !self.config.clusters.contains_key(&plan.target) {
            return Ok(None);
        }
        let target = self.reach(&plan.target, Side::Target).await?;
        if target.id != completed.target_cluster_id {
            return Ok(None);
        }
        let connect = Cluster::connect(&self.config, &plan.source, Side::Source, &self.env);
        let is_same_source = match timeout(SOURCE_RESPONSE_MAX, connect).await {
            Ok(Ok(source)) => source.id == completed.source_cluster_id,
            Ok(Err(_)) | Err(_) => plan.source == completed.plan.source,
        };
        if !is_same_source {
            return Ok(None);
        }
        if self.are_topics_deleted(&completion, &target).await? {
            return Err(LinkerError::refused(
                format!("family {} {COMPLETED_TOPICS_DELETED} on {}", plan.family, plan.target),
                "to migrate the topics again, give the plan a new name under `family:`",
            ));
        }
        if !completed.plan.can_be_amended_to(plan) {
            return Err(already_completed(&completed));
        }
        if plan.hash() != completed.plan.hash() {
            all(self.check_probes(&file))?;
        }
        Ok(Some(file.plan))
    }

    /// Whether the target shows that none of the completed plan's topics remains.
    async fn are_topics_deleted(
        &self,
        completed: &CompletedLink,
        target: &Cluster,
    ) -> Result<bool, LinkerError> {
        let mut names = BTreeSet::from_iter(completed.topics.keys().chain(&completed.plan.uses));
        for selector in &completed.plan.topics {
            match selector {
                TopicSelector::Name(name) => {
                    names.insert(name);
                }
                // The journal is too old to name the pattern's topics.
                TopicSelector::Pattern(_) if completed.topics.is_empty() => return Ok(false),
                TopicSelector::Pattern(_) => {}
            }
        }
        if names.is_empty() {
            return Ok(false);
        }
        let listed = target.client.metadata(&Vec::from_iter(names)).await;
        let listed = listed.map_err(LinkerError::cluster(Side::Target, "look up topics"))?.topics;
        Ok(self.journal.with(|recorded| {
            listed.iter().all(|(name, topic)| match topic.error {
                Some(error) => error == ResponseError::UnknownTopicOrPartition,
                None => !was_linked(recorded, completed, name, topic.topic_id),
            })
        }))
    }
}

/// The error for a plan that would replace the completed one between the same clusters.
pub(crate) fn already_completed(completed: &Linked) -> LinkerError {
    let Plan { family, target, .. } = &completed.plan;
    LinkerError::refused(
        format!(
            "family {family} is completed and permanently on {target}, so only its budgets, its probes, `freshness` \
             and `readiness` can change"
        ),
        format!(
            "undo any other edit, and link new topics and groups as another family; to move to another cluster, see \
             {MIGRATING_AGAIN}"
        ),
    )
}

/// The plan's `topics` and groups that a family has completed between the same clusters.
pub(super) fn completed_parts(
    recorded: &Recorded,
    file: &PlanFile,
    topics: &[String],
    listed: ListedClusters<'_>,
) -> Vec<Problem> {
    let (plan, index) = (&file.plan, recorded.plan_index());
    // A plan that is already active must stay editable.
    let active = recorded.families.get(&plan.family).filter(|it| !it.is_over()).map(|it| &it.linked.plan);
    let mut new_topics = BTreeSet::from_iter(topics);
    new_topics.retain(|topic| active.is_none_or(|it| !it.mirrors(topic)));
    let mut new_groups = BTreeSet::from_iter(plan.groups.iter().map(|group| &group.name));
    new_groups.retain(|group| active.is_none_or(|it| it.group(group).is_none()));
    let mut families = BTreeSet::from_iter(new_topics.iter().flat_map(|topic| index.mirroring(topic)));
    families.extend(new_groups.iter().flat_map(|group| index.with_group(group)));

    let mut problems = Vec::new();
    let (source_id, target_id) = (&listed.source.id, &listed.target.id);
    for completed in recorded.records(families).flat_map(|it| it.completions_between(source_id, target_id)) {
        let problem = |key: &str, noun: &str, name: &str| {
            let message = format!(
                "{noun} {name} is permanently on {}, because it was completed in family {}",
                plan.target, completed.plan.family
            );
            let fix =
                format!("remove {name} from the plan; to move it to another cluster, see {MIGRATING_AGAIN}");
            file.problem_at(&format!("{key}[{name}]"), message, fix)
        };
        let remaining = remaining_topics(recorded, &completed, listed);
        for topic in &remaining {
            if completed.has_moved_topics && completed.plan.mirrors(topic) && new_topics.remove(*topic) {
                problems.push(problem("topics", "topic", topic));
            }
        }
        // The target deletes a group's committed offsets with their topics.
        for group in &completed.groups {
            if !remaining.is_empty() && new_groups.remove(group) {
                problems.push(problem("groups", "group", group));
            }
        }
    }
    problems
}

/// The topics that the completed plan mirrors or uses, unless the target has deleted them since.
fn remaining_topics<'a>(
    recorded: &Recorded,
    completed: &'a CompletedLink,
    listed: ListedClusters<'a>,
) -> Vec<&'a String> {
    let (plan, on_target) = (&completed.plan, &listed.on_target.topics);
    let mirrored = plan.topics.iter().flat_map(|selector| selector.select(on_target));
    let used = plan.uses.iter().filter_map(|name| on_target.get_key_value(name));
    let remaining =
        mirrored.chain(used).filter(|(name, it)| was_linked(recorded, completed, name, it.topic_id));
    remaining.map(|(name, _)| name).collect()
}

/// Whether the target's topic is the one that the completed plan has mirrored or used. Without a recorded ID, the
/// name decides.
fn was_linked(recorded: &Recorded, completed: &CompletedLink, name: &String, topic_id: Uuid) -> bool {
    match recorded.completed_topic(completed, name) {
        Some(linked) => linked.target_id == topic_id,
        None => completed.topics.is_empty() || completed.plan.uses.contains(name),
    }
}
