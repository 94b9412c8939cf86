//! Applies the rule for changes ([`towpath_plans::changes`]) to partitions that were added on the target. A
//! partition count only grows, so the larger side has changed, and no agreed state is needed.

use std::collections::BTreeSet;

use kafka_protocol::ResponseError;
use towpath_api::Difference;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::changes::{Change, Response, respond};
use towpath_wire::client::ClusterMetadata;
use towpath_wire::client::admin::create_partitions;

use super::sync::{TopicProblem, TopicSync};
use crate::link::context::Selected;
use crate::link::retention::purges::relink_steps;

impl TopicSync {
    /// Returns the topics whose partitions the source still lacks.
    pub(super) async fn follow_target_partitions(
        &self,
        selected: &Selected<'_>,
        target: &ClusterMetadata,
        found: &mut BTreeSet<Difference>,
    ) -> Vec<TopicProblem> {
        let follows =
            respond(Change::PartitionsAdded, Side::Target, self.context.phase()) == Response::Follow;
        let mut problems = Vec::new();
        for (name, topic) in selected {
            let name = name.as_str();
            let on_source = topic.partitions.len();
            let on_target = target.topics.get(name).map_or(0, |copy| copy.partitions.len());
            if on_target <= on_source {
                continue;
            }
            if !follows {
                let relink = relink_steps(self.retention.has_only_copy(name));
                problems.push(TopicProblem::new(name, keys_would_move(name, on_source, on_target, relink)));
            } else if let Err(error) = self.extend_source(name, on_target as i32).await {
                problems.push(TopicProblem::new(name, error));
            } else {
                let what = format!("partitions: source {on_source}, target {on_target}");
                self.context.differ(found, name, what, "partitions added on the source");
            }
        }
        problems
    }

    async fn extend_source(&self, name: &str, partitions: i32) -> Result<(), LinkerError> {
        let request = |client| async move { create_partitions(&client, name, partitions).await };
        let outcome = self.source_mutations.send(&self.mirror.source, request).await;
        match outcome {
            // A broker may list the partitions that the link has just added only later.
            Err(error) if error.code() != Some(ResponseError::InvalidPartitions) => {
                Err(LinkerError::Answer {
                    side: Side::Source,
                    problem: format!(
                        "the records in the new partitions of {name} are not written back, because the link cannot add \
                     these partitions: {error}"
                    ),
                    fix: format!(
                        "extend {name} to {partitions} partitions on the source, or grant the service Alter on the topic"
                    ),
                })
            }
            Err(_) => Ok(()),
            Ok(()) => {
                // The next comparison finds the leaders of the new partitions.
                self.mirror.request_metadata_refresh();
                Ok(())
            }
        }
    }
}

/// A producer on the target would map its keys to other partitions, and the producer cutover would extend the
/// source for good.
fn keys_would_move(name: &str, on_source: usize, on_target: usize, relink: &str) -> LinkerError {
    LinkerError::refused(
        format!(
            "topic {name} has {on_target} partitions on the target, but {on_source} on the source, so keys would change their partitions"
        ),
        format!(
            "if that is intended, add the partitions on the source too; otherwise cancel the link, {relink}"
        ),
    )
}
