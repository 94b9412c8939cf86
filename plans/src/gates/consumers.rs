//! Consumers that a move can neither stop nor see as members. They are part of the gate `members`.

use super::evaluate::{Evaluator, Finding};
use super::observe::{MemberlessObserved, Observations};
use super::{Gate, GateName, Risk};
use crate::model::format_rounded;
use crate::transition::MoveKind;

/// A type of group that Towpath cannot move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize, strum::EnumString)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum UnsupportedGroup {
    /// The Streams rebalance protocol (KIP-1071).
    Streams,
    /// A share group (KIP-932).
    Share,
}

impl UnsupportedGroup {
    /// From the group type in a ListGroups response, in lower case.
    pub fn of(group_type: &str) -> Option<UnsupportedGroup> {
        group_type.parse().ok()
    }

    /// Why `group` cannot be moved.
    pub fn reason(self, group: &str) -> String {
        match self {
            Self::Streams => {
                format!("{group} is a streams group (KIP-1071), whose members Towpath cannot stop or hold")
            }
            Self::Share => {
                format!("{group} is a share group (KIP-932), whose delivery state Towpath cannot copy")
            }
        }
    }

    /// What the group's owner must do.
    pub fn fix(self) -> &'static str {
        match self {
            Self::Streams => {
                "stop all instances of the application and restart them with group.protocol=classic once the group is empty \
                 (brokers from Kafka 4.2 on keep its offsets), and use that setting on the target too; or remove the group from the plan"
            }
            Self::Share => {
                "remove the group from the plan; to move it, stop its consumers and set its start offsets at the target with \
                 kafka-share-groups.sh --reset-offsets"
            }
        }
    }
}

impl Evaluator<'_> {
    /// A rollback has the gate only while such a consumer blocks it.
    pub(super) fn running_job(&self, seen: &Observations) -> Option<Gate> {
        let finding = self.unstoppable_consumers(seen).filter(|_| self.context.verb == MoveKind::Rollback)?;
        Some(finding.gate(GateName::Members, "no consumer commits without a membership".into()))
    }

    /// The finding that blocks the move, if there are such consumers.
    pub(super) fn unstoppable_consumers(&self, seen: &Observations) -> Option<Finding> {
        let (plan, group) = (self.context.plan, &self.context.group.name);
        if let Some(unsupported) = seen.unsupported_group {
            let observed = match unsupported {
                UnsupportedGroup::Streams => "a streams group",
                UnsupportedGroup::Share => "a share group",
            };
            return Some(Finding::fail(observed, unsupported.reason(group), unsupported.fix()));
        }
        let MemberlessObserved { last_ago_ms, stopped_after_ms, .. } =
            seen.memberless_commits.filter(|commits| !commits.is_accepted)?;
        let verb = self.context.verb;
        let (action, from, to) = match verb {
            MoveKind::Cutover => ("cut over", &plan.source, &plan.target),
            MoveKind::Rollback => ("roll back", &plan.target, &plan.source),
        };
        let finding = Finding::catching_up(
            format!("0 members, and the committed offsets advanced {} ago", format_rounded(last_ago_ms)),
            format!(
                "a consumer commits offsets of {group} without joining the group (assign(), as in Flink); a {verb} \
                 cannot stop it, so both clusters would process every record"
            ),
            format!(
                "the owner must stop the consumer on {from} after a final commit; {action} {} after that commit (or \
                 immediately with --accept memberless), then start the consumer on {to} from the group's committed \
                 offsets",
                format_rounded(stopped_after_ms),
            ),
        );
        Some(finding.offering(Risk::Memberless))
    }
}
