//! What keeps a group's requests from being forwarded. The linking service raises an alarm for each problem.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::ResponseError;
use towpath_wire::private::{ForwardingProblem, ForwardingProblemKind as Kind};

use crate::forward::group::SourceFailure;
use crate::group::classic::Now;

/// A problem ends when no request has encountered it for this long. A held member sends a request at least
/// every `park_max_ms`.
const REPORTED_FOR_MS: u64 = 25_000;
/// A shorter outage is an ordinary change of the source's coordinator.
const OUTAGE_MIN_MS: i64 = 3_000;
const TOPICS_SHOWN_MAX: usize = 10;

pub(super) enum Obstacle {
    Unmirrored(BTreeSet<String>),
    /// Topics whose offsets differ between the clusters.
    Shifted(BTreeSet<String>),
    /// Completes "members that ...".
    Unsupported(&'static str),
    UnknownSource,
    Source(SourceFailure),
    /// Members cannot commit until their records are written back to the source.
    WriteBack,
    /// With the client ID.
    MemberlessCommit(String),
}

impl Obstacle {
    pub fn into_problem(self, since_ms: i64) -> ForwardingProblem {
        let (kind, message, fix) = match self {
            Obstacle::Unmirrored(topics) => (
                Kind::UnmirroredTopics,
                format!("instances that connect through the target cannot consume or commit, because the group uses topics that are not mirrored: {}", names(&topics)),
                "add the topics to the plan and link it again, or redeploy the instances to the source",
            ),
            Obstacle::Shifted(topics) => (
                Kind::UnmirroredTopics,
                format!("instances that connect through the target are held, because offsets differ between the clusters in: {}", names(&topics)),
                "cut the group over, or redeploy the instances to the source",
            ),
            Obstacle::Unsupported(members) => (
                Kind::UnsupportedMembers,
                format!("the target holds members that {members}, because it cannot forward them"),
                "cut the group over, or redeploy the instances to the source",
            ),
            Obstacle::UnknownSource => (
                Kind::SourceUnreachable,
                "instances that connect through the target are held, because the broker has no address for the source".to_owned(),
                "add the source to `sources:` in the configuration of every broker, and restart the brokers",
            ),
            Obstacle::Source(SourceFailure::Unreachable(cause)) => (
                Kind::SourceUnreachable,
                format!("instances that connect through the target cannot commit or rebalance, because the broker cannot reach the source: {cause}"),
                "check the source, and its address and login in the broker's `sources:`",
            ),
            Obstacle::Source(SourceFailure::Denied(error)) => (
                Kind::SourceDenies,
                format!(
                    "instances that connect through the target cannot consume or commit, because the source denies the broker access to {}",
                    if error == ResponseError::GroupAuthorizationFailed { "the group" } else { "a topic of the group" }
                ),
                "on the source, grant the user in the broker's `sources:` Read on the group and its topics",
            ),
            Obstacle::Source(SourceFailure::Bypass(bypass)) => (
                Kind::SourceDenies,
                format!("instances that connect through the target cannot consume or commit, because {}", bypass.cause()),
                bypass.fix(),
            ),
            Obstacle::MemberlessCommit(client) => (
                Kind::MemberlessCommit,
                format!("the target rejects the offset commits of client {}, which is not a member of the group", names(&BTreeSet::from([client]))),
                "reset offsets with kafka-consumer-groups.sh or with the source's address; run a consumer that uses assign() on the source until the cutover",
            ),
            Obstacle::WriteBack => (
                Kind::WriteBackBehind,
                "instances that connect through the target cannot commit, because their records are not written back to the source yet".to_owned(),
                "check that the link is running and not paused",
            ),
        };
        ForwardingProblem { kind, message, fix: fix.to_owned(), since_ms }
    }
}

/// Lists topic names or client IDs. Clients choose them, so each is escaped and cut to the maximum length of
/// a topic name.
fn names(topics: &BTreeSet<String>) -> String {
    let shown =
        topics.iter().take(TOPICS_SHOWN_MAX).map(|topic| topic.escape_debug().take(249).collect::<String>());
    let more =
        (topics.len() > TOPICS_SHOWN_MAX).then(|| format!("and {} more", topics.len() - TOPICS_SHOWN_MAX));
    shown.chain(more).collect::<Vec<_>>().join(", ")
}

/// Each problem, with the time at which a request last encountered it.
#[derive(Default)]
pub(super) struct Problems(BTreeMap<Kind, (ForwardingProblem, Now)>);

impl Problems {
    pub fn raise(&mut self, obstacle: Obstacle, now: Now) {
        let mut problem = obstacle.into_problem(now.wall_ms);
        if let Some((earlier, _)) =
            self.0.get(&problem.kind).filter(|(_, last_seen)| is_recent(*last_seen, now))
        {
            problem.since_ms = earlier.since_ms;
        }
        self.0.insert(problem.kind, (problem, now));
    }

    pub fn clear(&mut self, kind: Kind) {
        self.0.remove(&kind);
    }

    pub fn current(&self, now: Now) -> Vec<ForwardingProblem> {
        let current = self.0.values().filter(|(problem, last_seen)| {
            is_recent(*last_seen, now)
                && (problem.kind != Kind::SourceUnreachable
                    || last_seen.wall_ms - problem.since_ms >= OUTAGE_MIN_MS)
        });
        current.map(|(problem, _)| problem.clone()).collect()
    }
}

fn is_recent(last_seen: Now, now: Now) -> bool {
    now.mono_ms < last_seen.mono_ms + REPORTED_FOR_MS
}
