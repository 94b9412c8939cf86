//! What the owner of each application does now: redeploy, wait, or nothing more.
//!
//! An owner may act hours after reading an answer, and replaces all instances. A group on the source whose
//! instances all wait on the target consumes nothing until it moves. So the owner of a held group is told to
//! redeploy only while an armed move waits for that group and nothing else delays the move.

mod groups;
mod producers;
#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

pub use self::groups::{ArmedMove, Gates, Group, Instances};
pub use self::producers::{Producers, Topic};
use crate::{Plan, Side};

/// What the owner of a consumer group, or the owners of a topic's producers, do now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OwnerAnswer {
    /// Whose answer this is. An application that consumes and produces follows the answer of its group.
    pub client: Client,
    /// The group ID or the topic name.
    pub name: String,
    /// What the owner does.
    pub answer: Answer,
    /// The cluster on which the client belongs now.
    pub side: Side,
    /// The bootstrap servers of that cluster, as the linking service uses them.
    pub bootstrap: String,
    /// What was observed, and what ends a wait or an outage.
    pub reason: String,
    /// The other groups that move only together with this one.
    pub together_with: Vec<String>,
}

/// A consumer group, or the producers of one topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = OwnerClient)]
pub enum Client {
    Group,
    Producers,
}

/// With `redeploy` and `done`, any instance that is elsewhere can be redeployed to `side`. With `wait`, none should be.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = OwnerAction)]
pub enum Answer {
    Redeploy,
    Wait,
    Done,
}

/// The whole reason for a topic that no producer has written since the service began to watch it.
const NO_PRODUCER_SEEN: &str = "no producer has been seen";

impl OwnerAnswer {
    /// Whether the answer is `done` only because no producer is known. A text for people does not call that done.
    pub fn is_unseen(&self) -> bool {
        self.reason == NO_PRODUCER_SEEN
    }

    /// The answer with its address, for people.
    pub fn instruction(&self) -> String {
        let bootstrap = &self.bootstrap;
        match self.answer {
            Answer::Redeploy => format!("redeploy now with bootstrap.servers={bootstrap}"),
            Answer::Wait => "wait, and do not redeploy yet".to_owned(),
            Answer::Done if self.is_unseen() => format!("any instance needs bootstrap.servers={bootstrap}"),
            Answer::Done => format!("done; any instance needs bootstrap.servers={bootstrap}"),
        }
    }
}

/// What the service has observed of a family. Each obstacle is a text that ends with its fix, if it has one.
#[derive(Clone, Debug)]
pub struct Family<'a> {
    pub plan: &'a Plan,
    pub phase: Phase,
    pub source_bootstrap: String,
    pub target_bootstrap: String,
    /// Whether the target is the bundled broker.
    pub forwards_producers: bool,
    /// Why no application can use the target.
    pub target_obstacle: Option<String>,
    /// Why no records are copied between the clusters.
    pub link_obstacle: Option<String>,
    pub is_source_unreachable: bool,
    /// Why the target is not known to have the source's records and to admit the applications.
    pub preparation: Option<String>,
    /// What the owners should test themselves, because the clusters do not reveal it.
    pub caution: Option<String>,
    /// Present while `towpath migrate` runs.
    pub migration: Option<Migration>,
    pub producers: Producers,
    /// In the plan's order of moves.
    pub groups: Vec<Group<'a>>,
    pub topics: Vec<Topic>,
    pub now_ms: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    Linked,
    /// The family is linked, and the service has not started it yet.
    Starting,
    Completed {
        is_source_watched: bool,
    },
    Cancelled,
}

#[derive(Clone, Debug, Default)]
pub struct Migration {
    /// Why the migration begins no move now.
    pub obstacle: Option<String>,
    /// Whether a group still follows its instances once all have left its side. Only a person's pause prevents that.
    pub follows_instances: bool,
}

/// An answer without its subject.
struct Decision {
    answer: Answer,
    side: Side,
    reason: String,
}

impl Decision {
    fn redeploy(side: Side, reason: impl Into<String>) -> Decision {
        Decision { answer: Answer::Redeploy, side, reason: reason.into() }
    }

    fn wait(side: Side, reason: impl Into<String>) -> Decision {
        Decision { answer: Answer::Wait, side, reason: reason.into() }
    }

    fn done(side: Side, reason: impl Into<String>) -> Decision {
        Decision { answer: Answer::Done, side, reason: reason.into() }
    }

    fn noting(mut self, note: Option<impl AsRef<str>>) -> Decision {
        if let Some(note) = note {
            self.reason = format!("{}; {}", self.reason, note.as_ref());
        }
        self
    }
}

/// One answer for each group, and then one for the producers of each topic.
pub fn answers(family: &Family) -> Vec<OwnerAnswer> {
    let turns = groups::Turns::of(family);
    let mut answers = Vec::new();
    for group in &family.groups {
        let decision = family.of_any_client(group.side()).unwrap_or_else(|| group.decide(family, &turns));
        let mut answer = family.answer(Client::Group, &group.plan.name, decision);
        answer.together_with.clone_from(&group.together_with);
        answers.push(answer);
    }
    for topic in &family.topics {
        let decision = family.of_any_client(family.producers.side).unwrap_or_else(|| topic.decide(family));
        answers.push(family.answer(Client::Producers, &topic.name, decision));
    }
    answers
}

impl<'a> Family<'a> {
    /// A family of which nothing has been observed.
    pub fn new(plan: &'a Plan, phase: Phase, now_ms: i64) -> Family<'a> {
        Family {
            plan,
            phase,
            source_bootstrap: String::new(),
            target_bootstrap: String::new(),
            forwards_producers: false,
            target_obstacle: None,
            link_obstacle: None,
            is_source_unreachable: false,
            preparation: None,
            caution: None,
            migration: None,
            producers: Producers::on(Side::Source),
            groups: Vec::new(),
            topics: Vec::new(),
            now_ms,
        }
    }

    /// The answer of a phase in which observations do not matter.
    fn of_any_client(&self, side: Side) -> Option<Decision> {
        match self.phase {
            Phase::Starting => Some(Decision::wait(side, "the family is not running yet")),
            Phase::Cancelled => Some(Decision::wait(Side::Source, "the migration was cancelled")),
            Phase::Completed { is_source_watched: false } => {
                let source = &self.plan.source;
                let reason = format!(
                    "the migration is completed, and it is not known whether an instance still uses {source}"
                );
                Some(Decision::redeploy(Side::Target, reason))
            }
            Phase::Linked | Phase::Completed { is_source_watched: true } => None,
        }
    }

    /// Why no application may begin to depend on the target and the mirror.
    fn obstacle(&self) -> Option<&String> {
        self.target_obstacle.as_ref().or(self.link_obstacle.as_ref()).or(self.preparation.as_ref())
    }

    fn bootstrap(&self, side: Side) -> &str {
        match side {
            Side::Source => &self.source_bootstrap,
            Side::Target => &self.target_bootstrap,
        }
    }

    fn answer(&self, client: Client, name: &str, decision: Decision) -> OwnerAnswer {
        let Decision { answer, side, reason } = decision;
        let bootstrap = self.bootstrap(side).to_owned();
        OwnerAnswer {
            client,
            name: name.to_owned(),
            answer,
            side,
            bootstrap,
            reason,
            together_with: Vec::new(),
        }
    }
}
