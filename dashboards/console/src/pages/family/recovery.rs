//! The recovery sheets. They come from the journal, so they are available while the target is down.

use towpath_plans::Side;
use towpath_plans::transition::GroupState;

use crate::command::{Command, Verb};
use crate::family::Family;
use crate::view::{Card, Code, Html, Notice, Stack, Tone};
use crate::visit::Visit;

const SHEETS_PER_PAGE: usize = 5;
const NOTE: &str =
    "These steps return the group to the source with Kafka's own tools, if the linking service is lost too.";

pub fn parts(visit: &Visit, family: &Family) -> Vec<Html> {
    if family.has_ended() {
        return vec![
            Notice::new(
                Tone::Plain,
                format!("The family is {}, so it has no recovery sheets.", family.status.link.state),
            )
            .into(),
        ];
    }
    let sheets = match visit.service().recovery_sheets(family.name()) {
        Ok(sheets) => sheets,
        Err(error) => return vec![Notice::error(&error).into()],
    };
    let button = visit
        .button("Roll back without the target", &Command::new(Verb::TargetLost, family.name()))
        .disabled_if(
            family
                .status
                .groups
                .iter()
                .all(|group| matches!(group.record.state, GroupState::OnSource | GroupState::SourceOnly)),
            "No group is on the target.",
        )
        .disabled_if(
            !family.is_unreachable(Side::Target),
            "The target responds. Use an ordinary rollback, which is exact.",
        );
    let note = "If the target is lost for good, the groups resume from the offsets last committed on the source. Some records are redelivered. \
                This is at-least-once for Kafka Streams and transactional applications too. Flink jobs and connectors must be restarted on the source.";
    let list = visit.list(
        "sheets",
        SHEETS_PER_PAGE,
        sheets,
        |(group, _)| group.clone(),
        |shown| {
            Stack::of(shown.into_iter().map(|(group, sheet)| {
                Card::new(format!("Recovery sheet of {group}")).note(NOTE).with(Code(sheet))
            }))
            .into()
        },
    );
    vec![Card::new("If the target is lost").note(note).with(button).into(), list.into()]
}

pub fn sheet(visit: &Visit, family: &Family, group: &str) -> Option<Card> {
    let sheet = visit.service().recovery_sheets(family.name()).ok()?.remove(group)?;
    Some(Card::new("Recovery sheet").folded().note(NOTE).with(Code(sheet)))
}
