//! Decides which records a plan omits. A mirror cannot get earlier records later, so a topic keeps the start
//! that it was created with.

use std::sync::Arc;

use object_store::ObjectStore;
use towpath_linker_base::cluster::{Cluster, TargetFeatures};
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::state::FamilyRecord;
use towpath_linker_base::text::named;
use towpath_linker_mirror::maps::Maps;
use towpath_plans::Plan;
use towpath_plans::model::format_count;
use towpath_plans::start::{Omitted, OmittedTopic, Start};
use towpath_plans::transition::LinkState;
use towpath_wire::client::ClusterMetadata;

use crate::connectors::state_topics::state_topics;
use crate::link::start::StartResolver;
use crate::link::topics::adopt::{Content, content};

pub(super) struct StartCheck<'a> {
    pub resolver: StartResolver<'a>,
    pub config: &'a ServiceConfig,
    pub topics: &'a [String],
    pub target: &'a Cluster,
    pub on_target: &'a ClusterMetadata,
    pub features: TargetFeatures,
    pub store: &'a Arc<dyn ObjectStore>,
    /// The name of the offset maps in the store.
    pub stored_name: &'a str,
    /// The family's active link, or its last one.
    pub before: Option<FamilyRecord>,
}

impl StartCheck<'_> {
    pub async fn omitted(&self, warnings: &mut Vec<String>) -> Result<Omitted, LinkerError> {
        let plan = self.resolver.plan;
        let omitted = match &self.before {
            Some(active) if !active.is_over() => {
                check_same_start(&active.linked.plan, plan)?;
                active.linked.omitted.clone()
            }
            _ => self.of_new_link(warnings).await?,
        };
        if !omitted.is_empty() {
            warnings.push(format!(
                "`start: {}` omits {} of {}, which only {} will have",
                plan.start,
                format_count(omitted.topics().iter().map(OmittedTopic::offsets).sum::<u64>(), "offset"),
                named(&Vec::from_iter(omitted.topics().iter().map(|it| it.topic.as_str()))),
                plan.source
            ));
        }
        Ok(omitted)
    }

    async fn of_new_link(&self, warnings: &mut Vec<String>) -> Result<Omitted, LinkerError> {
        let plan = self.resolver.plan;
        let cancelled = self.before.as_ref().filter(|record| record.link.state == LinkState::Cancelled);
        let earlier = cancelled
            .map(|record| &record.linked)
            .filter(|it| !it.omitted.is_empty() && it.stored_name() == self.stored_name);
        if plan.start == Start::Earliest && earlier.is_none() {
            return Ok(Omitted::default());
        }
        let mut omitted = Vec::new();
        if let Some(earlier) = earlier {
            // This includes the topics that the plan does not select, because a later version may.
            let topics = Vec::from_iter(earlier.omitted.topics().iter().map(|it| it.topic.clone()));
            let left = self.left_on_target(&topics).await?;
            omitted.extend(left.iter().filter_map(|topic| earlier.omitted.topic(topic)).cloned());
            if !omitted.is_empty() {
                check_same_start(&earlier.plan, plan)?;
            }
        }
        if plan.start == Start::Earliest {
            return Ok(Omitted::default());
        }
        let continued = self.left_on_target(self.topics).await?;
        let new = Vec::from_iter(self.topics.iter().filter(|topic| !continued.contains(topic)).cloned());
        let connector_state = Box::pin(state_topics(self.config, plan, self.target.client.env())).await?;
        let resolved = self.resolver.resolve(&new, &connector_state).await?;
        for (names, sentence) in [
            (&continued, "an earlier link has begun these topics, which continue without a new start"),
            (
                &resolved.with_state,
                "these topics are copied whole, because applications restore state from them",
            ),
            (
                &resolved.unlimited,
                "these topics are copied whole, because their retention is unlimited and `omit_history_of` does not list them",
            ),
            (
                &resolved.without_start,
                "these partitions are copied whole, because their timestamps or transactions give no safe start",
            ),
        ] {
            if !names.is_empty() {
                warnings.push(format!(
                    "{sentence}: {}",
                    named(&Vec::from_iter(names.iter().map(String::as_str)))
                ));
            }
        }
        omitted.extend(resolved.omitted);
        Ok(Omitted::new(omitted))
    }

    /// The topics that a cancelled link has left on the target.
    async fn left_on_target(&self, topics: &[String]) -> Result<Vec<String>, LinkerError> {
        let target = &self.target.client;
        let maps = Maps::read(self.store.clone(), self.stored_name, target.env()).await?;
        let mut continued = Vec::new();
        for name in topics {
            let Some(topic) = self.on_target.topics.get(name) else { continue };
            let has_begun = if self.features.has_mirror_topics {
                content(target, name, topic).await? != Content::Unused
            } else {
                maps.source_of(name, topic.topic_id).is_some()
            };
            if has_begun {
                continued.push(name.clone());
            }
        }
        Ok(continued)
    }
}

pub(crate) fn check_same_start(linked: &Plan, plan: &Plan) -> Result<(), LinkerError> {
    if linked.start == plan.start {
        return Ok(());
    }
    let (family, start) = (&plan.family, linked.start);
    Err(LinkerError::refused(
        format!("the topics of family {family} were linked with `start: {start}`, which cannot change"),
        format!(
            "set `start: {start}`; the target's topics may have records that the source lacks, so change it only as in \
             docs/guides/linking.md#copying-a-topic-again"
        ),
    ))
}
