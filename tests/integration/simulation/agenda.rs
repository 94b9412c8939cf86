//! What a seed from [`FIRST_SEED`] chooses besides its estate: the kind of its topics and plans, and what the
//! teams do during the migration. `weeks` carries that out.
//!
//! Every lower seed gets the first option of each choice, and no change.

use std::fmt::Debug;
use std::sync::LazyLock;

use towpath_plans::Side;
use towpath_plans::migration::Until;

use crate::seed::{self, SEED};

pub const FIRST_SEED: u64 = 1_000_000_000;

pub static AGENDA: LazyLock<Agenda> = LazyLock::new(Agenda::choose);

#[derive(Debug)]
pub struct Agenda {
    pub families: Families,
    pub cleanup: Cleanup,
    pub offsets: Offsets,
    pub history: History,
    /// How far the first `migrate` of each family may go.
    pub until: Until,
    pub order: Order,
    pub events: Vec<Event>,
    pub restart: Restart,
    pub rollback: Rollback,
    pub completion: Completion,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Families {
    OneFamily,
    /// The first group's application writes the topic of a second family, on the cluster where it consumes.
    /// Neither plan says so.
    Pipeline,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cleanup {
    Uncompacted,
    Compacted,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Offsets {
    Translated,
    Identical,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum History {
    WholeHistory,
    /// The plans have a `start`.
    RecentHistory,
}

/// The order in which the owners redeploy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    PlanOrder,
    RandomOrder,
}

/// How one owner redeploys a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rollout {
    SecondDeployment,
    Replacement,
}

/// Whether the operator stops the consumers for the command that continues with a re-created topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restart {
    RestartedConsumers,
    RunningConsumers,
}

/// Whether a group returns to the source once, after all changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rollback {
    WithoutRollback,
    WithRollback,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Completion {
    WithoutCompletion,
    WithCompletion,
}

#[derive(Clone, Copy, Debug)]
pub struct Event {
    pub change: Change,
    pub phase: Phase,
    /// Only for a change that either cluster can get.
    pub side: Side,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// `max.message.bytes` is raised, and the producer writes a record that needs it.
    LargerRecords,
    AddedPartition,
    /// The source's topic is deleted, created again, and written past its old end.
    RecreatedSource,
    /// A topic is deleted on both clusters, and removed from the plan.
    RetiredTopic,
    /// The nearest thing to a leader change in a cluster of one broker. The leader epoch does not rise.
    RestartedLeader,
}

/// How far the first family has come at least. `migrate` may be ahead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    Linked,
    /// The first owner has redeployed.
    PartlyMoved,
    GroupsMoved,
    /// With a Kafka target, the producer still writes to the source.
    ProducersMoved,
    Redeployed,
}

#[derive(Clone, Copy, Debug)]
enum Amount {
    NoChange,
    OneChange,
    TwoChanges,
    ThreeChanges,
}

/// Names that differ from those of the hosts, which faults choose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    OnSource,
    OnTarget,
}

/// Whether this process runs a seed that has an agenda.
pub fn is_active() -> bool {
    SEED.is_some_and(|seed| seed >= FIRST_SEED)
}

pub fn choose<T: Copy + Debug>(options: &[T]) -> T {
    if is_active() { seed::choose_for_agenda(options) } else { options[0] }
}

impl Agenda {
    fn choose() -> Agenda {
        use Amount::*;
        let amount = choose(&[NoChange, OneChange, OneChange, TwoChanges, TwoChanges, ThreeChanges]);
        Agenda {
            families: choose(&[Families::OneFamily, Families::Pipeline]),
            cleanup: choose(&[Cleanup::Uncompacted, Cleanup::Uncompacted, Cleanup::Compacted]),
            offsets: choose(&[Offsets::Translated, Offsets::Identical]),
            history: choose(&[History::WholeHistory, History::WholeHistory, History::RecentHistory]),
            until: choose(&[Until::Consumers, Until::Producers]),
            order: choose(&[Order::PlanOrder, Order::RandomOrder, Order::RandomOrder]),
            events: (0..amount as usize).map(|_| Event::choose()).collect(),
            restart: choose(&[Restart::RestartedConsumers, Restart::RunningConsumers]),
            rollback: choose(&[Rollback::WithoutRollback, Rollback::WithRollback]),
            completion: choose(&[Completion::WithoutCompletion, Completion::WithCompletion]),
        }
    }

    pub fn has(&self, change: Change) -> bool {
        self.events.iter().any(|event| event.change == change)
    }

    /// Whether both clusters end with exactly the records of the ledger.
    pub fn keeps_every_record(&self) -> bool {
        self.cleanup == Cleanup::Uncompacted
            && self.history == History::WholeHistory
            && !self.has(Change::RecreatedSource)
            && !self.has(Change::RetiredTopic)
    }
}

impl Event {
    fn choose() -> Event {
        use Change::*;
        use Phase::*;
        let change = choose(&[LargerRecords, AddedPartition, RecreatedSource, RetiredTopic, RestartedLeader]);
        let phase = choose(&[Linked, PartlyMoved, GroupsMoved, ProducersMoved, Redeployed]);
        let side = match choose(&[Place::OnSource, Place::OnTarget]) {
            Place::OnSource => Side::Source,
            Place::OnTarget => Side::Target,
        };
        Event { change, phase, side }
    }
}
