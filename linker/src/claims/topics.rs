//! Refreshes and releases this service's claims on the topics of a Kafka target, according to the journal.
//! One request reads the claims of all families, also of those that cannot start.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::state::Linked;
use towpath_plans::topic_claims::{CLAIMS_GROUP, Owner, TopicUse, maintained};
use towpath_wire::client::ClientError;
use towpath_wire::private::{FamilyTenure, MIRROR_APPEND};

use super::{Claims, RESPONSE_MAX};
use crate::link::topic_claims::{
    ClaimsByTopic, REJECTION_LASTS, TopicClaims, commit_claims, read_claims, rejects_claims,
};

const TOPIC_CHECKS_PER_READ: u32 = 6;

fn tenure_name(tenure: FamilyTenure) -> String {
    format!("{}-{}", tenure.generation, tenure.id)
}

impl Claims {
    pub(crate) fn topic_claims(&self, linked: &Linked) -> TopicClaims {
        TopicClaims::new(Owner {
            source_cluster_id: linked.source_cluster_id.clone(),
            family: linked.plan.family.clone(),
            service: self.name.clone(),
            tenure: tenure_name(linked.tenure),
        })
    }

    /// Releases the topics of the links whose end is journaled.
    pub(crate) async fn release_topics(&self, target: &Cluster) {
        let release = self.releases.get(target.name.clone(), Box::pin(self.maintain_topic_claims(target)));
        match timeout(RESPONSE_MAX, release).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) if rejects_claims(&error) => {}
            Ok(Err(_)) | Err(_) => {
                tracing::info!(
                    cluster = target.name,
                    "cannot release the claims on topics; they expire instead"
                );
            }
        }
    }

    pub(super) fn keep_topic_claims(self: &Arc<Self>, cluster: &str) {
        let claims = self.clone();
        let cluster = cluster.to_owned();
        self.tasks.spawn(async move {
            let interval = Duration::from_millis(claims.config.limits.topic_check_ms) * TOPIC_CHECKS_PER_READ;
            let keeping = Box::pin(async {
                loop {
                    claims.env.sleep(interval).await;
                    // The renewal of the claims on families reports a target that does not respond.
                    let Ok(Some((target, _))) = claims.linked_to(&cluster).await else { continue };
                    if let Err(error) = claims.maintain_topic_claims(&target).await {
                        tracing::debug!(cluster, %error, "cannot refresh the claims on topics; retrying");
                        if rejects_claims(&error) {
                            claims.env.sleep(REJECTION_LASTS).await;
                        }
                    }
                }
            });
            claims.tasks.stop().run_until_cancelled(keeping).await;
        });
    }

    async fn maintain_topic_claims(&self, target: &Cluster) -> Result<(), ClientError> {
        // The journal of a service that was replaced is outdated.
        if target.client.supports(MIRROR_APPEND, 0) || self.journal.check_ownership().is_err() {
            return Ok(());
        }
        let found = read_claims(&target.client, CLAIMS_GROUP, None).await?;
        let families: Vec<String> = self.journal.with(|recorded| recorded.families.keys().cloned().collect());
        for family in families {
            if let Ok(running) = self.families.get(&family)
                && running.link.target.id == target.id
            {
                running.link.follow.recheck_claims(&found);
            }
        }
        let now_ms = self.env.now_ms();
        let mut commits = ClaimsByTopic::new();
        for (topic, claim) in &found {
            let next = maintained(claim, |owner| self.use_of(topic, owner), now_ms);
            commits.extend(next.map(|claim| (topic.clone(), claim)));
        }
        commit_claims(&target.client, CLAIMS_GROUP, &commits).await
    }

    fn use_of(&self, topic: &str, owner: &Owner) -> TopicUse {
        self.journal.with(|recorded| {
            let Some(record) = recorded.families.get(&owner.family) else { return TopicUse::Unknown };
            let linked = &record.linked;
            if linked.source_cluster_id != owner.source_cluster_id
                || tenure_name(linked.tenure) != owner.tenure
            {
                return TopicUse::Unknown;
            }
            let is_written_back =
                record.producers.as_ref().is_some_and(|moved| moved.topics.iter().any(|name| name == topic));
            if !record.is_over() && (linked.plan.mirrors(topic) || is_written_back) {
                TopicUse::Active
            } else {
                TopicUse::Ended
            }
        })
    }
}
