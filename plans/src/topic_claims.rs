//! Which link owns a topic of a Kafka target, among links that share no journal.
//!
//! Kafka has no topic config for an owner, so a claim is the metadata of a committed offset of the topic's
//! first partition. A commit is unconditional, so a link takes a free topic in four steps, as in the fast path
//! of Lamport's mutual exclusion algorithm:
//!
//! 1. It commits its claim in [`APPLICANTS_GROUP`].
//! 2. It reads [`CLAIMS_GROUP`] again, and gives up if the topic is no longer free.
//! 3. It commits a pending claim there.
//! 4. If it is still the last applicant, it confirms the claim. Otherwise it leaves the topic to the last one.
//!
//! Of two links, at most one confirms, however long either pauses. Each link also reads its claims
//! periodically, which finds the collisions of links that began without claims.
//!
//! Two folders can have the same plan, so only the term identifies a link. No timeout passes a claim on,
//! because a service that is down cannot be distinguished from one that is lost.
//!
//! A link in the opposite direction has its claim on this link's source. Each link reads its source's claims
//! after it has committed its own, so at least one of the two finds the other before it writes. A claim
//! also passes on the clusters upstream of its source, so the same read finds a longer ring of links.
//!
//! Services on copies of one store have the same term. Each therefore commits its [`Process`] when it starts,
//! and again whenever it finds an earlier one. The service that then finds a later process halts. A successor is
//! always later than its predecessor, so a predecessor's delayed commit cannot halt it.

use serde::{Deserialize, Serialize};
use towpath_acl::Operation;

use crate::Side;
use crate::gates::{Resource, Right, Stage};

pub const CLAIMS_GROUP: &str = "__towpath-claims";
pub const APPLICANTS_GROUP: &str = "__towpath-claims-applicants";
/// A claim is committed again at this age, so that it outlasts an outage of its service by almost the whole
/// of `offsets.retention.minutes`.
const REFRESH_AFTER_MS: i64 = 3_600_000;

/// What a link needs to claim its topics. A link works without it, so no gate checks it.
pub fn claim_rights(is_kafka: bool) -> Vec<Right> {
    let purpose = "find other links with which records would circulate";
    let on_source =
        Right::new(Stage::Optional, Resource::Group(CLAIMS_GROUP.into()), &[Operation::Describe], purpose);
    if !is_kafka {
        return vec![on_source];
    }
    let purpose = "claim the topics, so that the link of another service cannot use them";
    let right = |group: &str| Right {
        side: Side::Target,
        ..Right::new(Stage::Optional, Resource::Group(group.into()), &[Operation::Read], purpose)
    };
    vec![on_source, right(CLAIMS_GROUP), right(APPLICANTS_GROUP)]
}

/// A link, as its claims name it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claimant {
    pub source_cluster_id: String,
    pub family: String,
    /// For messages.
    pub service: String,
    /// Only the journal with this term of the family releases the claim.
    #[serde(rename = "tenure")]
    pub term: String,
}

impl Claimant {
    /// A restarted service and a standby have other names, but the same term.
    pub fn is_same_link(&self, other: &Claimant) -> bool {
        self.source_cluster_id == other.source_cluster_id
            && self.family == other.family
            && self.term == other.term
    }
}

impl std::fmt::Display for Claimant {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "family {} from cluster {}, on {}", self.family, self.source_cluster_id, self.service)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClaimState {
    Pending,
    Confirmed,
    /// The link has ended. The claim still shows whose records the topic has.
    Released,
}

/// One run of a service. The runs on one store are ordered as they have opened its journal.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Process {
    pub journal_index: u64,
    pub instance: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// The topic's ID on the target.
    pub topic_id: String,
    pub owner: Claimant,
    pub state: ClaimState,
    /// Another link that was already mirroring to the topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rival: Option<Claimant>,
    pub committed_ms: i64,
    /// The clusters whose records other links mirror to the owner's source, the nearest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub upstream: Vec<String>,
    /// `None` from an earlier version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub process: Option<Process>,
}

impl Claim {
    /// Whether the owner has had the topic at any time after `since_ms`.
    pub fn is_owned_after(&self, since_ms: i64) -> bool {
        match self.state {
            ClaimState::Pending => false,
            ClaimState::Confirmed => true,
            ClaimState::Released => self.committed_ms > since_ms,
        }
    }

    /// The clusters from which the topic gets records, or is about to, the nearest first.
    fn origins(&self) -> Vec<String> {
        if self.state == ClaimState::Released {
            return Vec::new();
        }
        std::iter::once(&self.owner.source_cluster_id).chain(&self.upstream).cloned().collect()
    }

    /// Whether the owner mirrors this cluster's records, directly or through other links.
    pub fn mirrors_from(&self, cluster_id: &str) -> bool {
        self.origins().iter().any(|origin| origin == cluster_id)
    }

    /// [`Claim::upstream`] for a link that mirrors this topic on to `target_id`. The list ends before that
    /// cluster, because it would grow without end in a ring.
    pub fn upstream_for(&self, target_id: &str) -> Vec<String> {
        self.origins().into_iter().take_while(|origin| origin != target_id).collect()
    }
}

/// What a link does next about one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// The topic is the link's alone.
    Keep,
    /// Steps 1 to 3.
    Apply,
    /// Step 4.
    Confirm,
    /// Commits its confirmed claim without applying.
    Overwrite,
    /// The topic belongs to this other link, and must not be used.
    Yield(Claimant),
    /// Both links use the topic. The link commits `marked`, so that the other one stops too.
    Collide { other: Claimant, marked: Option<Box<Claim>> },
}

/// `is_mirrored`: the link already has an offset map for the topic with this ID.
pub fn next_step(own: &Claimant, topic_id: &str, is_mirrored: bool, found: Option<&Claim>) -> Step {
    let free = if is_mirrored { Step::Overwrite } else { Step::Apply };
    let Some(claim) = found.filter(|claim| claim.topic_id == topic_id) else { return free };
    let is_own = claim.owner.is_same_link(own);
    match claim.state {
        ClaimState::Released => free,
        ClaimState::Pending if is_mirrored => Step::Overwrite,
        ClaimState::Pending if is_own => Step::Confirm,
        ClaimState::Confirmed if is_own => match &claim.rival {
            Some(rival) => Step::Collide { other: rival.clone(), marked: None },
            None => Step::Keep,
        },
        ClaimState::Confirmed if is_mirrored => {
            let mark = || Box::new(Claim { rival: Some(own.clone()), ..claim.clone() });
            Step::Collide { other: claim.owner.clone(), marked: claim.rival.is_none().then(mark) }
        }
        ClaimState::Pending | ClaimState::Confirmed => Step::Yield(claim.owner.clone()),
    }
}

/// The claim that replaces the link's own `pending` one in step 4.
pub fn concluded(pending: Claim, last_applicant: Option<&Claim>) -> Claim {
    match last_applicant {
        Some(last) if last.topic_id == pending.topic_id && !last.owner.is_same_link(&pending.owner) => {
            last.clone()
        }
        _ => Claim { state: ClaimState::Confirmed, ..pending },
    }
}

/// What a service's journal says about a link and one topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopicUse {
    Active,
    /// The link has ended, or its plan no longer has the topic.
    Ended,
    /// The link belongs to another service.
    Unknown,
}

/// The claim that a service commits in place of `claim`, to refresh or release it.
pub fn maintained(claim: &Claim, use_by: impl Fn(&Claimant) -> TopicUse, now_ms: i64) -> Option<Claim> {
    if claim.state == ClaimState::Released {
        return None;
    }
    let mut next = Claim { committed_ms: now_ms, ..claim.clone() };
    if claim.rival.as_ref().is_some_and(|rival| use_by(rival) == TopicUse::Ended) {
        next.rival = None;
        return Some(next);
    }
    match use_by(&claim.owner) {
        TopicUse::Unknown => None,
        TopicUse::Active => (now_ms - claim.committed_ms >= REFRESH_AFTER_MS).then_some(next),
        TopicUse::Ended => {
            match next.rival.take() {
                Some(rival) => next.owner = rival,
                None => next.state = ClaimState::Released,
            }
            Some(next)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn owner(source: &str) -> Claimant {
        Claimant {
            source_cluster_id: source.into(),
            family: "pay".into(),
            service: "s".into(),
            term: "1".into(),
        }
    }

    fn claim(source: &str, state: ClaimState) -> Claim {
        Claim {
            topic_id: "id".into(),
            owner: owner(source),
            state,
            rival: None,
            committed_ms: 0,
            upstream: Vec::new(),
            process: None,
        }
    }

    #[derive(Default)]
    struct Groups {
        claim: Option<Claim>,
        applicant: Option<Claim>,
    }

    /// The next request of a link that retries until the topic is its own.
    enum Request {
        Read,
        CommitApplicant,
        ReadAgain,
        CommitPending,
        ReadApplicant,
        Commit(Box<Claim>),
        Done,
    }

    fn send(request: Request, source: &str, groups: &mut Groups) -> Request {
        let pending = claim(source, ClaimState::Pending);
        let step = next_step(&owner(source), "id", false, groups.claim.as_ref());
        match request {
            Request::Read if step == Step::Apply => Request::CommitApplicant,
            Request::Read if step == Step::Confirm => Request::ReadApplicant,
            Request::ReadAgain if step == Step::Apply => Request::CommitPending,
            Request::Read | Request::ReadAgain => Request::Read,
            Request::CommitApplicant => {
                groups.applicant = Some(pending);
                Request::ReadAgain
            }
            Request::CommitPending => {
                groups.claim = Some(pending);
                Request::Read
            }
            Request::ReadApplicant => {
                Request::Commit(Box::new(concluded(pending, groups.applicant.as_ref())))
            }
            Request::Commit(claim) => {
                let next = if claim.state == ClaimState::Confirmed { Request::Done } else { Request::Read };
                groups.claim = Some(*claim);
                next
            }
            Request::Done => Request::Done,
        }
    }

    #[test]
    fn exactly_one_of_two_links_confirms_in_every_order_of_their_requests() {
        const CHOSEN_TURNS: u32 = 14;
        for order in 0..1_u32 << CHOSEN_TURNS {
            let mut groups = Groups::default();
            let mut east = Request::Read;
            let mut west = Request::Read;
            for turn in 0..CHOSEN_TURNS + 24 {
                let bit = if turn < CHOSEN_TURNS { order >> turn } else { turn };
                if bit & 1 == 0 {
                    east = send(east, "east", &mut groups);
                } else {
                    west = send(west, "west", &mut groups);
                }
            }
            assert_ne!(matches!(east, Request::Done), matches!(west, Request::Done), "{order:b}");
        }
    }

    #[test]
    fn a_claim_of_an_earlier_version_is_understood() {
        let stored = r#"{"topic_id":"id","state":"confirmed","committed_ms":0,
            "owner":{"source_cluster_id":"east","family":"pay","service":"s","tenure":"1"}}"#;
        assert_eq!(serde_json::from_str::<Claim>(stored).unwrap(), claim("east", ClaimState::Confirmed));
    }

    #[test]
    fn a_claim_binds_one_topic_id_and_one_term() {
        let found = claim("east", ClaimState::Confirmed);
        assert_eq!(next_step(&owner("west"), "id", false, Some(&found)), Step::Yield(owner("east")));
        assert_eq!(next_step(&owner("west"), "other", false, Some(&found)), Step::Apply);
        let rival = Claimant { term: "2".into(), ..owner("east") };
        assert_eq!(next_step(&rival, "id", false, Some(&found)), Step::Yield(owner("east")));
        let standby = Claimant { service: "standby".into(), ..owner("east") };
        assert_eq!(next_step(&standby, "id", true, Some(&found)), Step::Keep);
    }

    #[test]
    fn a_claim_is_refreshed_hourly_and_released_only_by_its_own_service() {
        let found = claim("east", ClaimState::Confirmed);
        assert_eq!(maintained(&found, |_| TopicUse::Active, REFRESH_AFTER_MS - 1), None);
        assert!(maintained(&found, |_| TopicUse::Active, REFRESH_AFTER_MS).is_some());
        assert_eq!(maintained(&found, |_| TopicUse::Unknown, REFRESH_AFTER_MS), None);
        assert_eq!(maintained(&found, |_| TopicUse::Ended, 0), Some(claim("east", ClaimState::Released)));

        let shared = Claim { rival: Some(owner("west")), ..found };
        let ends_east =
            |link: &Claimant| if *link == owner("east") { TopicUse::Ended } else { TopicUse::Unknown };
        assert_eq!(maintained(&shared, ends_east, 0), Some(claim("west", ClaimState::Confirmed)));
    }
}
