//! The gate `topics`: the target has the topics that an application uses without committing offsets for them.

use super::evaluate::Finding;
use super::{Gate, GateName, Verdict};
use crate::model::{GroupPlan, Plan};

const NAMED_MAX: usize = 5;

/// The other topics of one group's application.
#[derive(Clone, Debug, Default)]
pub struct TopicsObserved {
    pub needed: Vec<NeededTopic>,
    /// The sources of evidence that were not available.
    pub unchecked: Vec<&'static str>,
}

#[derive(Clone, Debug)]
pub struct NeededTopic {
    pub topic: String,
    /// Why the application seems to use the topic, as a clause.
    pub evidence: String,
    pub state: NeededState,
}

/// The state of a needed topic on the target. The gate reports the first kind that it finds.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NeededState {
    NotMirrored,
    /// Another linking service seems to have linked it, and the clusters do not show that the application can
    /// use it.
    OtherService,
    /// The application writes to it, and would lose records unless the move knows that.
    UndeclaredOutput,
    /// The link of this family is paused, halted or not running.
    Stopped(String),
    /// Instances on the target still know the partitions of an empty topic that a link has adopted.
    StaleInstances,
    Lagging,
    Ready,
}

/// What to do about topics that no link mirrors.
pub fn mirror_fix(topics: &str) -> String {
    format!(
        "link the family of {topics}, or add {topics} to `topics:` and link the plan again; if the application does not need the \
         source's records, add {topics} to `ignored_topics:`"
    )
}

/// `seen` has the cause and the fix if the clusters could not be queried.
pub fn evaluate_topics(
    plan: &Plan,
    group: &GroupPlan,
    seen: Result<TopicsObserved, (String, String)>,
) -> Gate {
    let finding = match seen {
        Ok(seen) => finding(plan, group, seen),
        Err((cause, fix)) => Finding::of(Verdict::Inconclusive, "not checked", cause, fix),
    };
    finding.gate(GateName::Topics, "the application's other topics are mirrored".into())
}

fn finding(plan: &Plan, group: &GroupPlan, mut seen: TopicsObserved) -> Finding {
    seen.needed.retain(|one| !plan.ignored_topics.contains(&one.topic));
    seen.needed.sort_by(|a, b| (&a.state, &a.topic).cmp(&(&b.state, &b.topic)));
    seen.needed.dedup_by(|a, b| a.topic == b.topic);
    let state = seen.needed.first().map_or(&NeededState::Ready, |first| &first.state);
    let found: Vec<&NeededTopic> = seen.needed.iter().filter(|one| one.state == *state).collect();
    let topics = Vec::from_iter(found.iter().map(|one| one.topic.as_str())).join(", ");
    let explained = found.iter().take(NAMED_MAX).map(|one| format!("{} ({})", one.topic, one.evidence));
    let (explained, name) = (Vec::from_iter(explained).join(", "), &group.name);
    match state {
        NeededState::NotMirrored => Finding::fail(
            &topics,
            format!("no link mirrors {explained}, which group {name} may need"),
            mirror_fix(&topics),
        ),
        NeededState::OtherService => Finding::fail(
            &topics,
            format!(
                "this service cannot check {explained}, which another linking service seems to have linked"
            ),
            format!(
                "link both families on one service; if group {name} only reads {topics} and the other service's mirror is \
                 current, or if that family is completed, add {topics} to `ignored_topics:`"
            ),
        ),
        NeededState::UndeclaredOutput => {
            let foreign =
                found.iter().filter(|one| !plan.mirrors(&one.topic) && !plan.uses.contains(&one.topic));
            let uses: String = foreign.map(|one| format!(", add {} to `uses:`", one.topic)).collect();
            Finding::fail(
                &topics,
                format!("the plan does not declare that group {name} writes to {explained}"),
                format!(
                    "add {topics} to groups[{name}].writes{uses}, then link the plan again; if another application writes there, \
                     set groups[{name}].no_other_outputs to true"
                ),
            )
        }
        NeededState::Stopped(family) => Finding::fail(
            &topics,
            format!("the mirror of {explained} is not running"),
            format!("resolve the alarms of family {family}, then run `towpath resume {family}`"),
        ),
        NeededState::StaleInstances => Finding::fail(
            &topics,
            format!("a global table would miss partitions of {explained}"),
            format!("restart the instances of {name} on the target"),
        ),
        NeededState::Lagging => Finding::catching_up(
            &topics,
            format!("the mirror of {explained} is lagging"),
            "wait until the mirror has caught up, or raise the limit that the status names",
        ),
        NeededState::Ready => {
            let found = if topics.is_empty() { "none found" } else { topics.as_str() };
            if seen.unchecked.is_empty() {
                Finding::pass(found)
            } else {
                Finding::pass(format!("{found}; not checked: {}", seen.unchecked.join(", ")))
            }
        }
    }
}
