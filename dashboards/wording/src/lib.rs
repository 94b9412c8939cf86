//! The wording of evidence, alarms, scorecards and advice. The CLI and the console both use it, so that they
//! say the same. It does no I/O.

#![forbid(unsafe_code)]

mod alarm_rows;
pub mod alarms;
mod decisions;
mod entry_kinds;
pub mod estate;
mod failed_checks;
pub mod freshness;
pub mod handbook;
mod moves;
pub mod owners;
pub mod report;
mod restarts;
pub mod scorecard;
pub mod sentence;
mod summary;
mod table;
mod tally;

/// No line is longer.
pub const COLUMNS_MAX: u16 = 100;
/// Shown where there is no value.
pub const NOTHING: &str = "–";

/// Text from an untrusted file, without the control characters that steer a terminal.
pub fn sanitized(text: &str) -> String {
    text.chars().map(|c| if c.is_control() && c != '\n' { char::REPLACEMENT_CHARACTER } else { c }).collect()
}
