//! Claims a link's topics on a Kafka target before it writes to them. [`towpath_plans::topic_claims`] has the
//! protocol. The bundled broker needs no claims, because a mirror topic's configs name its link.

mod opposing;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::{GroupId, OffsetFetchRequest, TopicName};
use parking_lot::Mutex;
use tokio::time::timeout;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::state::journal::Journal;
use towpath_linker_mirror::partition::replicator::Replicator;
use towpath_plans::gates::shell_word;
use towpath_plans::topic_claims::{
    APPLICANTS_GROUP, CLAIMS_GROUP, Claim, ClaimState, Claimant, Step, TopicUse, concluded, next_step,
};
use towpath_wire::client::admin::{CommitAs, CommittedOffset, offset_commit};
use towpath_wire::client::{Client, ClientError, ClusterMetadata, To, TopicPartition};

pub(crate) use self::opposing::{chained_topics, opposed_by, opposing_links};
use super::sync::{TopicProblem, TopicSync};
use crate::link::context::Selected;

/// Kafka stores the metadata of this offset too, but the admin client and the lag monitors that use OffsetFetch
/// omit the partition. Any real offset would add a false lag to their sums.
const NO_OFFSET: i64 = -1;
/// A coordinator writes one request's commits as one batch, which `max.message.bytes` limits.
const CLAIMS_PER_COMMIT: usize = 500;
/// An application, its conclusion, and the claim that the other applicant may leave to this one.
const ROUNDS_MAX: usize = 4;
/// How long the coordinator may take to learn of a new topic.
const KNOWN_WITHIN: Duration = Duration::from_secs(10);
const RESPONSE_MAX: Duration = Duration::from_secs(5);
const COMMIT_AGAIN: Duration = Duration::from_millis(100);
/// A cluster logs each denial, so a rejected request is repeated only after this time.
pub(crate) const REJECTION_LASTS: Duration = Duration::from_secs(600);

pub type ClaimsByTopic = BTreeMap<String, Claim>;

/// Reads the claims on `topics`, or on all topics. The client's own `offset_fetch` would omit [`NO_OFFSET`].
///
/// # Errors
/// The error of the group or of a topic.
pub async fn read_claims(
    target: &Client,
    group: &str,
    topics: Option<Vec<String>>,
) -> Result<ClaimsByTopic, ClientError> {
    if topics.as_ref().is_some_and(Vec::is_empty) {
        return Ok(ClaimsByTopic::new());
    }
    let first_partition = |topic: String| {
        OffsetFetchRequestTopic::default().with_name(TopicName(topic.into())).with_partition_indexes(vec![0])
    };
    let request = OffsetFetchRequest::default()
        .with_group_id(GroupId(group.to_owned().into()))
        .with_topics(topics.map(|topics| topics.into_iter().map(first_partition).collect()));
    let response = Box::pin(target.send(To::Coordinator(group.to_owned()), request)).await?;
    let check = |code| ClientError::check("OffsetFetch", || format!("group {group}"), code, None);
    check(response.error_code)?;
    let mut claims = ClaimsByTopic::new();
    for topic in &response.topics {
        for partition in &topic.partitions {
            check(partition.error_code)?;
            if let Ok(claim) = serde_json::from_str(partition.metadata.as_deref().unwrap_or_default()) {
                claims.insert(topic.name.to_string(), claim);
            }
        }
    }
    Ok(claims)
}

/// Commits all claims that the target accepts.
///
/// # Errors
/// The first error of a topic.
pub async fn commit_claims(target: &Client, group: &str, claims: &ClaimsByTopic) -> Result<(), ClientError> {
    let mut requests: Vec<BTreeMap<TopicPartition, CommittedOffset>> = Vec::new();
    for (index, (topic, claim)) in claims.iter().enumerate() {
        if index.is_multiple_of(CLAIMS_PER_COMMIT) {
            requests.push(BTreeMap::new());
        }
        let metadata = serde_json::to_string(claim).ok();
        if let Some(request) = requests.last_mut() {
            let offset = CommittedOffset { offset: NO_OFFSET, leader_epoch: -1, metadata };
            request.insert(TopicPartition::new(topic.as_str(), 0), offset);
        }
    }
    let mut failure = None;
    for request in requests {
        let outcomes = Box::pin(offset_commit(target, group, &CommitAs::NonMember, &request)).await?;
        failure = failure.or(outcomes.into_values().find_map(Result::err));
    }
    failure.map_or(Ok(()), Err)
}

async fn commit_on_new_topics(
    target: &Client,
    group: &str,
    claims: &ClaimsByTopic,
) -> Result<(), ClientError> {
    let env = target.env();
    let until = env.elapsed() + KNOWN_WITHIN;
    loop {
        let outcome = commit_claims(target, group, claims).await;
        let code = outcome.as_ref().err().and_then(ClientError::code);
        if code != Some(ResponseError::UnknownTopicOrPartition) || env.elapsed() >= until {
            return outcome;
        }
        env.sleep(COMMIT_AGAIN).await;
    }
}

/// Whether the target does not let this service use claims, usually for lack of a permission.
pub(crate) fn rejects_claims(error: &ClientError) -> bool {
    error.is_unsupported() || error.code().is_some_and(|code| !code.is_retriable())
}

/// The command that removes the claim of a link that cannot release it.
fn release_command(topic: &str) -> String {
    format!("`kafka-consumer-groups.sh --delete-offsets --group {CLAIMS_GROUP} --topic {topic}`")
}

/// The command after which a topic without a claim no longer seems to belong to a link.
pub(crate) fn unmark_command(topic: &str) -> String {
    format!("`kafka-configs.sh --alter --topic {topic} --delete-config min.compaction.lag.ms`")
}

/// The message and the fix for a topic that another link owns. `source_id` is that of the rejected link.
pub(crate) fn owned_by(topic: &str, owner: &Claimant, source_id: &str) -> (String, String) {
    let message = format!("topic {topic} on the target belongs to {owner}");
    let release = release_command(topic);
    if owner.source_cluster_id == source_id {
        return (
            format!("{message}; two links would copy each other's records without end"),
            format!(
                "send the command to that service with --service URL, or cancel the family there; only if the \
                 store of that service is lost, run {release} and {} on the target",
                unmark_command(topic)
            ),
        );
    }
    let fix = format!(
        "remove {topic} from the plan, or mirror it to another target; if that link has ended without \
         releasing the topic, run {release} on the target"
    );
    (message, fix)
}

/// A topic of the target that the link wants to write to.
struct Wanted {
    id: String,
    is_mirrored: bool,
}

/// How an attempt to claim a topic has ended.
#[derive(Clone)]
enum Outcome {
    Owned,
    /// This other link mirrors to the topic too.
    Shared(Claimant),
    /// This service runs the same link on another copy of the store.
    Duplicated(Claimant),
    /// The target has rejected the claim. The time of the next attempt is on the monotonic clock.
    Unclaimed {
        retry_at: Duration,
    },
}

struct Attempt {
    topic_id: String,
    outcome: Outcome,
}

/// The claims of one link.
pub struct TopicClaims {
    own: Claimant,
    journal: Journal,
    attempts: Mutex<BTreeMap<String, Attempt>>,
    /// The topics whose claims on the source were read after their last attempt, each with the link that
    /// mirrors it in the opposite direction.
    opponents: Mutex<BTreeMap<String, Option<Claimant>>>,
    /// [`Claim::upstream`] of the topics that another link mirrors to the source.
    upstreams: Mutex<BTreeMap<String, Vec<String>>>,
    /// The topics whose claims have named this process. Until then, a later process in a claim may be the
    /// predecessor of a store that was restored from a backup.
    once_owned: Mutex<BTreeSet<String>>,
}

impl TopicClaims {
    pub(crate) fn new(own: Claimant, journal: Journal) -> TopicClaims {
        TopicClaims {
            own,
            journal,
            attempts: Mutex::default(),
            opponents: Mutex::default(),
            upstreams: Mutex::default(),
            once_owned: Mutex::default(),
        }
    }

    fn owned_error(&self, topic: &str, owner: &Claimant) -> LinkerError {
        let (problem, fix) = owned_by(topic, owner, &self.own.source_cluster_id);
        LinkerError::Answer { side: Side::Target, problem, fix }
    }

    fn step(&self, topic: &str, wanted: &Wanted, found: &ClaimsByTopic) -> Step {
        // An earlier link of this journal may have ended without releasing the topic.
        let is_left_behind = |claim: &Claim| {
            !claim.owner.is_same_link(&self.own)
                && claim.rival.is_none()
                && self.journal.with(|recorded| recorded.use_of(topic, &claim.owner)) == TopicUse::Ended
        };
        let claim = found.get(topic).filter(|claim| !is_left_behind(claim));
        next_step(&self.own, &wanted.id, wanted.is_mirrored, claim)
    }

    fn claim(&self, topic: &str, wanted: &Wanted, state: ClaimState, target: &Client) -> Claim {
        Claim {
            topic_id: wanted.id.clone(),
            owner: self.own.clone(),
            state,
            rival: None,
            committed_ms: target.env().now_ms(),
            upstream: self.upstream_of(topic),
            process: Some(self.journal.process()),
        }
    }

    fn upstream_of(&self, topic: &str) -> Vec<String> {
        self.upstreams.lock().get(topic).cloned().unwrap_or_default()
    }

    /// Whether the link's own claim needs no new commit.
    fn is_current(&self, topic: &str, claim: &Claim) -> bool {
        claim.process == Some(self.journal.process()) && claim.upstream == self.upstream_of(topic)
    }

    /// Whether a later process of this link has replaced this one in the claim.
    fn is_overtaken(&self, topic: &str, claim: &Claim) -> bool {
        claim.owner.is_same_link(&self.own)
            && claim.process > Some(self.journal.process())
            && self.once_owned.lock().contains(topic)
    }

    /// Only the store distinguishes a successor from a service on a copy. Without a response, the next read of
    /// the claims repeats this check.
    async fn still_owns_journal(&self) -> bool {
        !self.journal.is_unconfirmed()
            && matches!(timeout(RESPONSE_MAX, self.journal.check_superseded()).await, Ok(Ok(())))
    }

    fn record(&self, topic: &str, wanted: &Wanted, outcome: Outcome) {
        if matches!(outcome, Outcome::Owned) {
            self.once_owned.lock().insert(topic.to_owned());
        }
        self.opponents.lock().remove(topic);
        self.attempts.lock().insert(topic.to_owned(), Attempt { topic_id: wanted.id.clone(), outcome });
    }

    /// Takes the next step for each topic. A topic leaves `open` when its outcome is known, and enters `lost`
    /// if it belongs to another link.
    async fn round(
        &self,
        target: &Client,
        open: &mut BTreeMap<String, Wanted>,
        lost: &mut BTreeMap<String, Claimant>,
    ) -> Result<(), ClientError> {
        let found = read_claims(target, CLAIMS_GROUP, Some(open.keys().cloned().collect())).await?;
        let mut applications = ClaimsByTopic::new();
        let mut pending = ClaimsByTopic::new();
        let mut commits = ClaimsByTopic::new();
        let has_later_process = found.iter().any(|(topic, claim)| self.is_overtaken(topic, claim));
        let is_duplicated = has_later_process && Box::pin(self.still_owns_journal()).await;
        for (topic, wanted) in std::mem::take(open) {
            match self.step(&topic, &wanted, &found) {
                Step::Keep if self.is_overtaken(&topic, &found[&topic]) => {
                    let other = found[&topic].owner.clone();
                    let outcome = if is_duplicated { Outcome::Duplicated(other) } else { Outcome::Owned };
                    self.record(&topic, &wanted, outcome);
                    continue;
                }
                Step::Keep if self.is_current(&topic, &found[&topic]) => {
                    self.record(&topic, &wanted, Outcome::Owned);
                    continue;
                }
                Step::Yield(owner) => {
                    lost.insert(topic, owner);
                    continue;
                }
                Step::Collide { other, marked } => {
                    self.record(&topic, &wanted, Outcome::Shared(other));
                    commits.extend(marked.map(|claim| (topic, *claim)));
                    continue;
                }
                Step::Apply => applications
                    .insert(topic.clone(), self.claim(&topic, &wanted, ClaimState::Pending, target)),
                Step::Confirm => {
                    pending.insert(topic.clone(), self.claim(&topic, &wanted, ClaimState::Pending, target))
                }
                Step::Keep | Step::Overwrite => {
                    commits.insert(topic.clone(), self.claim(&topic, &wanted, ClaimState::Confirmed, target))
                }
            };
            open.insert(topic, wanted);
        }

        let applicants =
            read_claims(target, APPLICANTS_GROUP, Some(pending.keys().cloned().collect())).await?;
        for (topic, claim) in pending {
            let claim = concluded(claim, applicants.get(&topic));
            commits.insert(topic, claim);
        }

        commit_on_new_topics(target, APPLICANTS_GROUP, &applications).await?;
        let found = read_claims(target, CLAIMS_GROUP, Some(applications.keys().cloned().collect())).await?;
        for (topic, claim) in applications {
            if open.get(&topic).is_some_and(|wanted| self.step(&topic, wanted, &found) == Step::Apply) {
                commits.insert(topic, claim);
            }
        }

        commit_on_new_topics(target, CLAIMS_GROUP, &commits).await?;
        for (topic, claim) in commits {
            if claim.state == ClaimState::Confirmed
                && let Some(wanted) = open.remove(&topic)
            {
                self.record(&topic, &wanted, Outcome::Owned);
            }
        }
        Ok(())
    }
}

impl TopicSync {
    /// The selected topics that exist on the target, and that the link has yet to claim.
    fn unclaimed(
        &self,
        claims: &TopicClaims,
        selected: &Selected<'_>,
        target: &ClusterMetadata,
    ) -> BTreeMap<String, Wanted> {
        let now = self.mirror.env.elapsed();
        let mut unclaimed = BTreeMap::new();
        for (name, topic) in &target.topics {
            if !selected.contains_key(name) || topic.partitions.is_empty() {
                continue;
            }
            let id = topic.topic_id.to_string();
            let is_settled = claims.attempts.lock().get(name).is_some_and(|attempt| match attempt.outcome {
                Outcome::Owned | Outcome::Shared(_) | Outcome::Duplicated(_) => attempt.topic_id == id,
                Outcome::Unclaimed { retry_at } => attempt.topic_id == id && now < retry_at,
            });
            if !is_settled {
                let is_mirrored = self.mirror.maps.source_of(name, topic.topic_id).is_some();
                unclaimed.insert(name.clone(), Wanted { id, is_mirrored });
            }
        }
        unclaimed
    }

    /// Removes the topics of other links from `selected`, before the link replaces or changes a topic.
    pub(crate) async fn skip_topics_of_others(
        &self,
        selected: &mut Selected<'_>,
        target: &ClusterMetadata,
    ) -> Result<Vec<TopicProblem>, LinkerError> {
        let Some(claims) = &self.claims else { return Ok(Vec::new()) };
        let mut problems = Box::pin(self.skip_opposed_topics(claims, selected, target)).await;
        let mut unclaimed = self.unclaimed(claims, selected, target);
        unclaimed.retain(|_, wanted| !wanted.is_mirrored);
        let topics = Some(unclaimed.keys().cloned().collect());
        let found = match Box::pin(read_claims(&self.mirror.target, CLAIMS_GROUP, topics)).await {
            Ok(found) => found,
            Err(error) if rejects_claims(&error) => return Ok(problems),
            Err(error) => return Err(LinkerError::cluster(Side::Target, "read the claims on topics")(error)),
        };
        for (topic, wanted) in &unclaimed {
            if let Step::Yield(owner) = claims.step(topic, wanted, &found) {
                selected.remove(topic);
                problems.push(TopicProblem::new(topic, claims.owned_error(topic, &owner)));
            }
        }
        Ok(problems)
    }

    /// Claims the selected topics that exist on the target.
    ///
    /// # Errors
    /// The target does not respond, or another link was faster. The next comparison skips that link's topics.
    pub(super) async fn claim_topics(
        &self,
        selected: &Selected<'_>,
        target: &ClusterMetadata,
    ) -> Result<(), LinkerError> {
        let Some(claims) = &self.claims else { return Ok(()) };
        self.claim_once(claims, selected, target).await?;
        // The read of the source's claims has reopened the topics whose claims lack their upstream clusters.
        if claims.upstreams.lock().is_empty() {
            return Ok(());
        }
        self.claim_once(claims, selected, target).await
    }

    async fn claim_once(
        &self,
        claims: &TopicClaims,
        selected: &Selected<'_>,
        target: &ClusterMetadata,
    ) -> Result<(), LinkerError> {
        let link = &self.mirror.link;
        let mut open = self.unclaimed(claims, selected, target);
        let mut lost = BTreeMap::new();
        for _ in 0..ROUNDS_MAX {
            if open.is_empty() {
                break;
            }
            let Err(error) = Box::pin(claims.round(&self.mirror.target, &mut open, &mut lost)).await else {
                continue;
            };
            if rejects_claims(&error) {
                tracing::info!(%link, %error, "the target rejects the claims on topics; mirroring without them");
                let retry_at = self.mirror.env.elapsed() + REJECTION_LASTS;
                for (topic, wanted) in &open {
                    claims.record(topic, wanted, Outcome::Unclaimed { retry_at });
                }
            } else if open.values().all(|wanted| wanted.is_mirrored) {
                tracing::info!(%link, %error, "cannot claim the topics that are already mirrored; retrying");
            } else {
                return Err(LinkerError::cluster(Side::Target, "claim topics")(error));
            }
            open.clear();
        }
        if let Some((topic, owner)) = lost.first_key_value() {
            return Err(claims.owned_error(topic, owner));
        }
        match open.keys().next() {
            Some(topic) => Err(LinkerError::Answer {
                side: Side::Target,
                problem: format!("another link is claiming topic {topic} at the same time"),
                fix: "remove the topic from one of the two plans".into(),
            }),
            None => Box::pin(self.find_opponents(claims, selected, target)).await,
        }
    }

    /// Halts a partition to which another link mirrors too. Each link would take the other's records for
    /// direct writes, and copy them to its own source.
    pub(super) fn check_claim(&self, replicator: &Replicator) {
        let Some(claims) = &self.claims else { return };
        let topic = &replicator.id.topic;
        let outcome = claims.attempts.lock().get(topic).map(|attempt| attempt.outcome.clone());
        let opponent = claims.opponents.lock().get(topic).cloned().flatten();
        let (other, side) = match (outcome, opponent) {
            (Some(Outcome::Duplicated(other)), _) => {
                let reason = format!(
                    "this service and {} run on copies of one store, and both mirror topic {topic}",
                    other.service
                );
                let fix = format!(
                    "stop the service that runs on the copy, without cancelling its families; restart the other \
                     service; then check {topic} on each cluster for duplicates"
                );
                self.mirror.halt_until_restart(replicator, reason, fix);
                return;
            }
            (Some(Outcome::Shared(other)), _) => (other, Side::Target),
            (_, Some(other)) => (other, Side::Source),
            (_, None) => return,
        };
        let reason = format!(
            "{other} also mirrors to topic {topic} on the {side}, so each link would copy the other's records"
        );
        let fix = format!(
            "check {topic} on each cluster for duplicates and foreign records; end one of the two links, with \
             `towpath cancel {family}` or, after its producer cutover, `towpath complete {family} --accept diff` \
             (or the same commands for the other family); then restart the service of the remaining link",
            family = shell_word(&self.mirror.link)
        );
        self.mirror.halt_until_restart(replicator, reason, fix);
    }

    /// Makes the next comparison claim the topics again whose claims have expired or changed, according to
    /// `found`.
    pub(crate) fn recheck_claims(&self, found: &ClaimsByTopic) {
        let Some(claims) = &self.claims else { return };
        let mut attempts = claims.attempts.lock();
        let before = attempts.len();
        attempts.retain(|topic, attempt| {
            let claim = found
                .get(topic)
                .filter(|claim| claim.topic_id == attempt.topic_id && claim.state == ClaimState::Confirmed);
            match attempt.outcome {
                Outcome::Owned => claim.is_some_and(|claim| {
                    claim.owner.is_same_link(&claims.own)
                        && claim.rival.is_none()
                        && claims.is_current(topic, claim)
                }),
                Outcome::Duplicated(_) => true,
                Outcome::Shared(_) => claim.is_some_and(|claim| claim.rival.is_some()),
                Outcome::Unclaimed { .. } => claim.is_none(),
            }
        });
        if attempts.len() < before {
            self.mirror.request_metadata_refresh();
        }
    }
}

#[cfg(test)]
mod tests {
    use towpath_wire::client::admin::CLAIM_GROUPS;

    use super::*;

    #[test]
    fn the_groups_of_claims_are_those_that_listings_omit() {
        assert_eq!(CLAIM_GROUPS, [CLAIMS_GROUP, APPLICANTS_GROUP]);
    }
}
