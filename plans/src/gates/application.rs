//! What the clusters show of the application behind a group, whatever its plan declares.

use serde::{Deserialize, Serialize};

use super::Verdict;
use super::evaluate::{Evaluator, Finding};
use super::observe::Observations;

/// The application of a group, on the side that the group leaves.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApplicationObserved {
    /// Present if it is a Kafka Streams application.
    pub streams: Option<StreamsObserved>,
    /// What shows that it uses transactions, as a clause; `None` if nothing does.
    pub transactions: Option<String>,
    /// Topics that its producers have written to. Producers that are not idempotent cannot be traced.
    pub outputs: Vec<String>,
    /// Topics that it is allowed to write, and in which its producers could not be searched for. A prefix
    /// ends with `*`.
    #[serde(default)]
    pub unsearched: Vec<String>,
    /// Whether producers can run transactions on the target.
    pub target_has_transactions: bool,
    /// Whether transactions on the target can write to linked topics whose producers have moved.
    #[serde(default)]
    pub target_has_linked_transactions: bool,
    /// Its input topics that are mirrored in both directions when it moves.
    pub two_way_inputs: TwoWayInputs,
    /// The listed transactional IDs of the instances that are held on the other side.
    #[serde(default)]
    pub held_producers: HeldProducers,
}

/// Transactional IDs whose producers may fail when they resume.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldProducers {
    /// A move has fenced them, and no producer has initialized them since.
    pub fenced: Vec<String>,
    /// The cluster does not describe them, for example because they have expired.
    pub unknown: Vec<String>,
}

/// A Kafka Streams application.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamsObserved {
    /// What identifies it, for example `its assignor`.
    pub recognised_by: String,
    /// Its changelog and repartition topics.
    pub internal_topics: Vec<String>,
    /// Whether ACLs may hide other internal topics from the linking service.
    pub may_have_hidden_topics: bool,
}

/// Input topics that producers may write on both sides. Direct writes are copied in batches, and a committed
/// offset inside such a batch translates to the start of the batch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TwoWayInputs {
    pub topics: Vec<String>,
    /// Partitions in which the other side lacks records before the committed offset.
    pub behind: Vec<String>,
    /// Partitions in which the translated offset is before records that the group has consumed.
    pub redelivered: Vec<String>,
}

impl Observations {
    pub(super) fn live_members(&self) -> u32 {
        self.members.as_ref().map_or(0, |members| members.value.live)
    }
}

impl Evaluator<'_> {
    /// The finding of the gate `writes` once the `listed` topics have passed.
    pub(super) fn unsearched_outputs(&self, seen: &Observations, listed: String) -> Finding {
        const NAMED_MAX: usize = 10;
        let (group, inputs) = (self.context.group, self.topics_read(seen));
        let Some(application) = &seen.application else {
            return Finding::pass(format!("{listed}; not checked for other output"));
        };
        let unsearched = application.value.unsearched.iter();
        let unplanned = unsearched.filter(|topic| !group.is_writer_of(topic) && !inputs.contains(topic));
        let unplanned: Vec<&str> = unplanned.map(String::as_str).collect();
        let topics = match unplanned.len() {
            0 => return Finding::pass(listed),
            1..=NAMED_MAX => unplanned.join(", "),
            count => format!("{} and {} more", unplanned[..NAMED_MAX].join(", "), count - NAMED_MAX),
        };
        let observed = format!("{listed}; not checked for other output: {topics}");
        if group.no_other_outputs || group.no_outputs {
            return Finding::of(
                Verdict::Pass,
                observed,
                "the plan confirms that it lists every output topic",
                "",
            );
        }
        let reason = format!("the application may also write to {topics}, and would then fail on the target");
        let fix = format!(
            "add each output topic to `topics:` and `writes:`, set groups[{}].no_other_outputs to true, and link the plan again; \
             or, if the application's producers are idempotent and active and the source has DescribeProducers (Kafka 2.8), \
             grant the service Read on {topics}",
            group.name
        );
        Finding::of(Verdict::Inconclusive, observed, reason, fix)
    }

    /// The finding of the gate `writes` if the application writes topics that its plan does not list.
    pub(super) fn undeclared_outputs(&self, seen: &Observations) -> Option<Finding> {
        let group = self.context.group;
        let outputs = seen.application.as_ref()?.value.outputs.iter();
        let undeclared: Vec<&str> =
            outputs.filter(|topic| !group.is_writer_of(topic)).map(String::as_str).collect();
        if undeclared.is_empty() {
            return None;
        }
        let topics = undeclared.join(", ");
        Some(Finding::fail(
            topics.clone(),
            format!("the application's producers write to {topics}, which the plan does not declare"),
            format!("add {topics} to groups[{}].writes, then link the plan again", group.name),
        ))
    }
}
