//! Alarms as notices and badges. The Towpath command of a fix is a button.

use towpath_plans::alarms::{Alarm, Severity};
use towpath_wording::alarms::severity;

use crate::command::Command;
use crate::view::{Cell, Notice, Tone, age, count, moment};
use crate::visit::Visit;

pub fn notice(visit: &Visit, alarm: &Alarm) -> Notice {
    let since = match alarm.since_ms {
        0 => String::new(),
        at_ms => format!(" since {}, {}", moment(at_ms), age(visit.now_ms, at_ms)),
    };
    let notice = Notice::new(Tone::from(alarm.severity), alarm.headline())
        .note(format!("{}{since} ({})", alarm.severity.name(), alarm.kind.spec().name))
        .fix(&alarm.fix.text);
    let Some(command) = alarm.fix.command.as_ref().and_then(Command::of_fix) else { return notice };
    let label = if command.verb.has_dry_run() { "Review the fix" } else { command.verb.label() };
    notice.button(command.text(false), visit.button(label, &command))
}

/// The number of alarms, in the tone of the most severe one.
pub fn badge(alarms: &[Alarm]) -> Cell {
    match severity(alarms) {
        Some(severity) => Cell::badge(Tone::from(severity), count(alarms.len())),
        None => Cell::none(),
    }
}

impl From<Severity> for Tone {
    fn from(severity: Severity) -> Tone {
        match severity {
            Severity::Critical => Tone::Bad,
            Severity::Warning => Tone::Caution,
            Severity::Notice => Tone::Plain,
        }
    }
}
