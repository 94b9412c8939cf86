//! The gate `orderly-stop`, and the condition for the rollback of a group whose members wait in a rebalance.

use std::collections::BTreeSet;

use super::evaluate::Finding;
use super::{Gate, GateName, Obstacle, Risk};
use crate::model::format_count;

const LIMIT: &str = "no member is removed while it consumes";

/// How the members on the side that a group leaves can be stopped.
#[derive(Clone, Debug)]
pub struct StopObserved {
    /// Why some members would be removed while they consume.
    pub obstacle: Option<Obstacle>,
    /// The members' assignor, if Towpath cannot write its assignments.
    pub opaque_assignor: Option<String>,
    /// The topics that the members subscribe to, unless the move adopts the members without a rebalance.
    pub revoked_topics: BTreeSet<String>,
}

impl StopObserved {
    /// Faust writes a table's changelog at once, and discards its uncommitted offsets when it revokes. It
    /// notices a rebalance with its next heartbeat, whose time Kafka does not show, so a stop cannot be timed
    /// to follow a commit.
    fn faust_changelogs(&self) -> Vec<&str> {
        if self.opaque_assignor.as_deref() != Some("faust") {
            return Vec::new();
        }
        self.revoked_topics.iter().map(String::as_str).filter(|topic| topic.ends_with("-changelog")).collect()
    }
}

/// `None` if nothing is known against an ordinary stop.
pub fn evaluate_stop(seen: &StopObserved) -> Option<Gate> {
    let changelogs = seen.faust_changelogs();
    if !changelogs.is_empty() {
        let finding = Finding::fail(
            format!("Faust workers have {}", format_count(changelogs.len(), "table")),
            format!(
                "Faust does not commit in a rebalance, so its last records would be applied to these tables twice: {}",
                changelogs.join(", ")
            ),
            "shut these workers down gracefully before the move, which makes them commit; or pass --accept orderly-stop if \
             their input is stopped or their updates are idempotent",
        )
        .offering(Risk::OrderlyStop);
        return Some(finding.gate(GateName::OrderlyStop, "no record is applied to a table twice".into()));
    }
    let finding = match &seen.obstacle {
        Some(Obstacle { reason, fix }) => Finding::fail(
            reason.clone(),
            format!(
                "members would be removed while they consume, and their uncommitted records would be redelivered: {reason}"
            ),
            format!("{fix}; or stop these consumers before the move; or pass --accept orderly-stop"),
        )
        .offering(Risk::OrderlyStop),
        None => Finding::pass(format!(
            "the assignor {} has data of its own, so held members wait in a rebalance; a client that gives up after its maximum poll \
             interval, as Faust does, needs a restart before the group returns",
            seen.opaque_assignor.as_ref()?.escape_debug()
        )),
    };
    Some(finding.gate(GateName::OrderlyStop, LIMIT.into()))
}

/// The gate for a group that is rebalancing. Kafka describes neither its assignor nor its subscriptions.
pub fn evaluate_rebalancing() -> Gate {
    let finding = Finding::catching_up(
        "the group is rebalancing",
        "Kafka does not show the assignor of a rebalancing group, so it is unknown whether its members can be stopped in order",
        "wait until the group is stable, or pass --accept orderly-stop",
    )
    .offering(Risk::OrderlyStop);
    finding.gate(GateName::OrderlyStop, LIMIT.into())
}

/// The gate `members-ready` of such a group's rollback. An instance that has given up looks healthy to its
/// owner.
pub fn evaluate_waiting(waiting_on_source: usize) -> Gate {
    let observed = format!("{} waiting on the source", format_count(waiting_on_source, "member"));
    let finding = match waiting_on_source {
        // The members may be between two JoinGroup requests.
        0 => Finding::catching_up(
            observed,
            "no instance would resume on the source; an instance that still runs there has stopped rejoining the group",
            "restart the instances on the source, or pass --accept members-ready",
        )
        .offering(Risk::MembersReady),
        _ => Finding::pass(observed),
    };
    finding.gate(GateName::MembersReady, "one waiting member".into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gates::Verdict;

    #[test]
    fn only_a_faust_worker_with_a_table_blocks_the_move() {
        let verdict = |assignor: &str, topic: &str| {
            let revoked_topics = ["views".to_owned(), topic.to_owned()].into();
            let seen =
                StopObserved { obstacle: None, opaque_assignor: Some(assignor.into()), revoked_topics };
            evaluate_stop(&seen).unwrap().verdict
        };
        assert_eq!(verdict("faust", "counter-totals-changelog"), Verdict::Fail);
        assert_eq!(verdict("faust", "counter-__assignor-__leader"), Verdict::Pass);
        assert_eq!(verdict("custom", "counter-totals-changelog"), Verdict::Pass);
    }
}
