//! Finds a link, or a chain of links, that mirrors the same topic in the opposite direction. Each link would have
//! the only claim on its own target, and records would circulate.

use std::collections::BTreeMap;

use tokio::time::timeout;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::state::journal::Journal;
use towpath_plans::topic_claims::{CLAIMS_GROUP, ClaimState, Claimant, TopicUse};
use towpath_wire::client::{Client, ClusterMetadata, TopicMetadata};
use towpath_wire::private::MIRROR_APPEND;

use super::{ClaimsByTopic, Outcome, RESPONSE_MAX, TopicClaims, read_claims, release_command};
use crate::link::configs::settings::value;
use crate::link::configs::sync::Described;
use crate::link::context::Selected;
use crate::link::topics::sync::{MIRROR_LINK, MIRROR_SOURCE_CLUSTER, TopicProblem, TopicSync};

/// The claims on these topics of the source. Mirroring needs no group coordinator on the source, so a failure is
/// `None`, and is left to the service's periodic read of the claims. The bundled broker has no claims.
async fn claims_on_source(
    journal: &Journal,
    source: &Client,
    topics: &BTreeMap<&String, &TopicMetadata>,
) -> Option<ClaimsByTopic> {
    if topics.is_empty() || source.supports(MIRROR_APPEND, 0) {
        return None;
    }
    let names = Vec::from_iter(topics.keys().copied().cloned());
    let Ok(Ok(mut found)) = timeout(RESPONSE_MAX, read_claims(source, CLAIMS_GROUP, Some(names))).await
    else {
        tracing::debug!("cannot read the claims on the source");
        return None;
    };
    found.retain(|name, claim| {
        topics.get(name).is_some_and(|topic| topic.topic_id.to_string() == claim.topic_id)
            && journal.with(|recorded| recorded.use_of(name, &claim.owner)) != TopicUse::Ended
    });
    Some(found)
}

fn opponents_in(on_source: ClaimsByTopic, target_id: &str) -> BTreeMap<String, Claimant> {
    let opposing = on_source.into_iter().filter(|(_, claim)| claim.mirrors_from(target_id));
    opposing.map(|(name, claim)| (name, claim.owner)).collect()
}

fn upstream_in(on_source: &ClaimsByTopic, topic: &str, target_id: &str) -> Vec<String> {
    on_source.get(topic).map(|claim| claim.upstream_for(target_id)).unwrap_or_default()
}

/// The links that have claimed these topics of the source, to mirror the target's records to them.
pub(crate) async fn opposing_links(
    journal: &Journal,
    source: &Client,
    target_id: &str,
    topics: &BTreeMap<&String, &TopicMetadata>,
) -> BTreeMap<String, Claimant> {
    opponents_in(claims_on_source(journal, source, topics).await.unwrap_or_default(), target_id)
}

/// Those of these topics of a Kafka source that are at the end of two or more links.
pub(crate) async fn chained_topics(
    journal: &Journal,
    source: &Client,
    topics: &BTreeMap<&String, &TopicMetadata>,
) -> Vec<String> {
    let mut found = claims_on_source(journal, source, topics).await.unwrap_or_default();
    found.retain(|_, claim| claim.state != ClaimState::Released && !claim.upstream.is_empty());
    found.into_keys().collect()
}

/// The message and the fix for a topic that `owner` mirrors in the opposite direction.
pub(crate) fn opposed_by(topic: &str, owner: &Claimant) -> (String, String) {
    (
        format!(
            "topic {topic} is mirrored in the opposite direction by {owner}, directly or through other \
             links; its records would circulate"
        ),
        format!(
            "use `towpath rollback` on that service, or complete or cancel that link first; only if the store of \
             that service is lost, run {} on the source",
            release_command(topic)
        ),
    )
}

fn opposed_error(topic: &str, owner: &Claimant) -> LinkerError {
    let (problem, fix) = opposed_by(topic, owner);
    LinkerError::Answer { side: Side::Source, problem, fix }
}

impl TopicClaims {
    /// The selected topics that both clusters have, and whose claims on the source must be read.
    fn unchecked<'a>(&self, selected: &Selected<'a>, target: &ClusterMetadata) -> Selected<'a> {
        let checked = self.opponents.lock();
        let mut unchecked = selected.clone();
        unchecked.retain(|name, _| target.topics.contains_key(*name) && !checked.contains_key(*name));
        unchecked
    }

    /// Makes the link commit its claim again if the upstream clusters have changed.
    fn set_upstream(&self, topic: &str, upstream: Vec<String>) {
        if upstream == self.upstream_of(topic) {
            return;
        }
        self.upstreams.lock().insert(topic.to_owned(), upstream);
        let mut attempts = self.attempts.lock();
        if attempts.get(topic).is_some_and(|attempt| matches!(attempt.outcome, Outcome::Owned)) {
            attempts.remove(topic);
        }
    }
}

impl TopicSync {
    fn has_offset_map(&self, topic: &str, target: &ClusterMetadata) -> bool {
        target.topics.get(topic).is_some_and(|it| self.mirror.maps.source_of(topic, it.topic_id).is_some())
    }

    async fn opponents_of(&self, claims: &TopicClaims, topics: &Selected<'_>) -> BTreeMap<String, Claimant> {
        let Some(found) = claims_on_source(&claims.journal, &self.mirror.source, topics).await else {
            return BTreeMap::new();
        };
        let target_id = self.mirror.target.cluster_id();
        for topic in topics.keys() {
            claims.set_upstream(topic, upstream_in(&found, topic, &target_id));
        }
        opponents_in(found, &target_id)
    }

    /// A mirror topic of the bundled broker names its upstream cluster in a config instead of a claim.
    ///
    /// # Errors
    /// As [`TopicSync::claim_topics`].
    pub(in crate::link) async fn claim_upstream_of_mirror_topics(
        &self,
        described: &BTreeMap<String, Described>,
        selected: &Selected<'_>,
        target: &ClusterMetadata,
    ) -> Result<(), LinkerError> {
        let Some(claims) = &self.claims else { return Ok(()) };
        if !self.mirror.source.supports(MIRROR_APPEND, 0) {
            return Ok(());
        }
        let mut has_changed = false;
        for (topic, Described { source, .. }) in described {
            let link = value(source, MIRROR_LINK).filter(|link| !link.is_empty());
            let upstream = Vec::from_iter(link.and(value(source, MIRROR_SOURCE_CLUSTER)).map(str::to_owned));
            has_changed |= upstream != claims.upstream_of(topic);
            claims.set_upstream(topic, upstream);
        }
        if has_changed { self.claim_once(claims, selected, target).await } else { Ok(()) }
    }

    /// Runs before the link claims new topics, because its claim would halt the other link.
    pub(super) async fn skip_opposed_topics(
        &self,
        claims: &TopicClaims,
        selected: &mut Selected<'_>,
        target: &ClusterMetadata,
    ) -> Vec<TopicProblem> {
        let mut new = claims.unchecked(selected, target);
        new.retain(|name, _| !self.has_offset_map(name, target));
        let mut problems = Vec::new();
        for (topic, owner) in self.opponents_of(claims, &new).await {
            selected.remove(&topic);
            problems.push(TopicProblem::new(&topic, opposed_error(&topic, &owner)));
        }
        problems
    }

    /// Runs after the link has committed its claims. [`TopicSync::check_claim`] then halts the mirrored topics
    /// that have an opponent.
    ///
    /// # Errors
    /// A new topic has an opponent. The next comparison skips that topic.
    pub(super) async fn find_opponents(
        &self,
        claims: &TopicClaims,
        selected: &Selected<'_>,
        target: &ClusterMetadata,
    ) -> Result<(), LinkerError> {
        let unchecked = claims.unchecked(selected, target);
        let mut found = self.opponents_of(claims, &unchecked).await;
        if let Some((topic, owner)) = found.iter().find(|(topic, _)| !self.has_offset_map(topic, target)) {
            return Err(opposed_error(topic, owner));
        }
        claims.opponents.lock().extend(unchecked.into_keys().map(|name| (name.clone(), found.remove(name))));
        Ok(())
    }

    /// Makes the next comparison check the topics again for which `on_source` shows a new opponent, or
    /// other upstream clusters.
    pub(crate) fn recheck_opposing_claims(&self, on_source: &ClaimsByTopic) {
        let Some(claims) = &self.claims else { return };
        let target_id = self.mirror.target.cluster_id();
        let mut opponents = claims.opponents.lock();
        let before = opponents.len();
        opponents.retain(|topic, known| {
            let is_opposed = on_source.get(topic).is_some_and(|claim| claim.mirrors_from(&target_id));
            (known.is_some() || !is_opposed)
                && upstream_in(on_source, topic, &target_id) == claims.upstream_of(topic)
        });
        if opponents.len() < before {
            self.mirror.request_metadata_refresh();
        }
    }
}
