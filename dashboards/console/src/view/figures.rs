//! Numbers and times as the pages write them.

use towpath_dashboards::quantity::{At, Count, Millis};
use towpath_plans::model::noun_for;

pub use towpath_plans::model::format_size as size;

fn signed(number: impl TryInto<i64>) -> i64 {
    number.try_into().unwrap_or(i64::MAX)
}

pub fn count(number: impl TryInto<i64>) -> String {
    Count(signed(number)).to_string()
}

pub fn counted(number: impl TryInto<i64>, noun: &str) -> String {
    let number = signed(number);
    format!("{} {}", Count(number), noun_for(number.unsigned_abs(), noun))
}

pub fn duration(ms: impl TryInto<i64>) -> String {
    Millis(signed(ms)).to_string()
}

/// In whole seconds.
pub fn age(now_ms: i64, at_ms: i64) -> String {
    match now_ms.saturating_sub(at_ms) {
        ..1_000 => "just now".to_owned(),
        ms => format!("{} ago", duration(ms / 1_000 * 1_000)),
    }
}

/// To the second.
pub fn moment(at_ms: i64) -> String {
    format!("{} {} UTC", At(at_ms).day(), &At(at_ms).clock()[..8])
}
