//! Checks, refreshes and releases this service's claims on the topics of a Kafka target, according to the journal.
//! One request reads the claims of all families, also of those that cannot start.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::cluster::shared_query::Sharing;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::state::{FamilyRecord, Linked, term_name};
use towpath_plans::gates::shell_word;
use towpath_plans::model::TopicSelector;
use towpath_plans::topic_claims::{CLAIMS_GROUP, Claimant, TopicUse, maintained};
use towpath_plans::transition::LinkState;
use towpath_wire::client::ClientError;
use towpath_wire::private::MIRROR_APPEND;

use super::{Claims, RESPONSE_MAX};
use crate::link::topics::claims::{
    ClaimsByTopic, REJECTION_LASTS, TopicClaims, commit_claims, read_claims, rejects_claims,
};

const TOPIC_CHECKS_PER_READ: u32 = 6;

impl Claims {
    pub(crate) fn topic_claims(&self, linked: &Linked) -> TopicClaims {
        let own = Claimant {
            source_cluster_id: linked.source_cluster_id.clone(),
            family: linked.plan.family.clone(),
            service: self.name.clone(),
            term: term_name(linked.term),
        };
        TopicClaims::new(own, self.journal.clone())
    }

    /// A link between the same clusters moves the same groups. So a family whose topic belongs to such a link
    /// must neither hold nor release a group, and counts as taken over.
    ///
    /// # Errors
    /// The family has such a rival. If the claims cannot be read now, the link's own attempt to claim finds it.
    pub(crate) async fn check_no_rival(&self, family: &str, target: &Cluster) -> Result<(), LinkerError> {
        if target.client.supports(MIRROR_APPEND, 0) {
            return Ok(());
        }
        let record = self.families.record_of(family)?;
        let found = timeout(RESPONSE_MAX, self.rival_of(&record, target)).await;
        let Ok(Ok(Some((topic, rival)))) = found else {
            self.lost_terms.lock().remove(family);
            return Ok(());
        };
        self.lost_terms.lock().insert(family.to_owned(), record.linked.term);
        Err(LinkerError::refused(
            format!("topic {topic} on the target was claimed by another link, that of {rival}"),
            format!(
                "run `towpath cancel {}` on this service, which leaves the other link as it is; or cancel the \
                 other link, and link the plan here again",
                shell_word(family)
            ),
        ))
    }

    async fn rival_of(
        &self,
        record: &FamilyRecord,
        target: &Cluster,
    ) -> Result<Option<(String, Claimant)>, ClientError> {
        let linked = &record.linked;
        let is_new = record.link.state == LinkState::Created;
        let mut topics = BTreeSet::from_iter(record.topics.keys().cloned());
        let mut are_all_known = true;
        for selector in &linked.plan.topics {
            match selector {
                TopicSelector::Name(name) => {
                    topics.insert(name.clone());
                }
                TopicSelector::Pattern(_) => are_all_known = !record.topics.is_empty(),
            }
        }
        let topics = are_all_known.then(|| Vec::from_iter(topics));
        let mut found = read_claims(&target.client, CLAIMS_GROUP, topics).await?;
        found.retain(|topic, claim| {
            linked.plan.mirrors(topic)
                && claim.is_owned_after(linked.at_ms)
                && claim.owner.source_cluster_id == linked.source_cluster_id
                && (is_new || claim.owner.family == linked.plan.family)
                && self.use_of(topic, &claim.owner) == TopicUse::Unknown
        });
        if found.is_empty() {
            return Ok(None);
        }
        let listed = target.client.metadata(&Vec::from_iter(found.keys())).await?.topics;
        found.retain(|topic, claim| {
            listed.get(topic).is_some_and(|it| it.topic_id.to_string() == claim.topic_id)
        });
        Ok(found.pop_first().map(|(topic, claim)| (topic, claim.owner)))
    }

    /// Reads the claims on a source, because a later link in the opposite direction may not find this
    /// service's claims: it may be of an earlier version, or lack the permission.
    pub(super) fn watch_opposing_claims(self: &Arc<Self>, cluster: &str) {
        let claims = self.clone();
        let cluster = cluster.to_owned();
        self.tasks.spawn(async move {
            let interval = Duration::from_millis(claims.config.limits.topic_check_ms) * TOPIC_CHECKS_PER_READ;
            let watching = Box::pin(async {
                loop {
                    claims.env.sleep(interval).await;
                    if let Err(error) = claims.recheck_source(&cluster).await {
                        tracing::debug!(cluster, %error, "cannot read the claims on the source; retrying");
                        if rejects_claims(&error) {
                            claims.env.sleep(REJECTION_LASTS).await;
                        }
                    }
                }
            });
            claims.tasks.stop().run_until_cancelled(watching).await;
        });
    }

    async fn recheck_source(&self, cluster: &str) -> Result<(), ClientError> {
        let claiming = || {
            let families = self.families.running().into_iter();
            families.filter(|it| it.link.source.name == cluster && !it.link.mirror.features.has_mirror_topics)
        };
        let source = claiming().next().map(|running| running.link.source.client.clone());
        let Some(source) = source.filter(|source| !source.supports(MIRROR_APPEND, 0)) else { return Ok(()) };
        let found = read_claims(&source, CLAIMS_GROUP, None).await?;
        for running in claiming() {
            running.link.topic_sync.recheck_opposing_claims(&found);
        }
        Ok(())
    }

    /// Releases the topics of the links whose end is journaled.
    pub(crate) async fn release_topics(&self, target: &Cluster) {
        let releases = self.releases.of(target);
        let release =
            releases.get(&self.env, Sharing::default(), Box::pin(self.maintain_topic_claims(target)));
        match timeout(RESPONSE_MAX, release).await {
            Ok(Ok(_)) => {}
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
                running.link.topic_sync.recheck_claims(&found);
            }
        }
        let now_ms = self.env.now_ms();
        let mut commits = ClaimsByTopic::new();
        for (topic, claim) in &found {
            if let Some(mut next) = maintained(claim, |owner| self.use_of(topic, owner), now_ms) {
                // The link may have replaced another process since the read, and would take it for a live one.
                next.process.take_if(|process| *process != self.journal.process());
                commits.insert(topic.clone(), next);
            }
        }
        commit_claims(&target.client, CLAIMS_GROUP, &commits).await
    }

    fn use_of(&self, topic: &str, owner: &Claimant) -> TopicUse {
        self.journal.with(|recorded| recorded.use_of(topic, owner))
    }
}
