//! Lists and times, as messages show them.

use time::OffsetDateTime;
use time::macros::format_description;

/// The maximum number of names that a message lists. Further names are only counted.
const NAMES_MAX: usize = 5;

/// Part of the error about a family that is still starting. The CLI recognizes that error by these words.
pub const NOT_RUNNING_YET: &str = "is linked, but not running yet";

/// The first names, and how many more there are.
pub fn named(names: &[&str]) -> String {
    match names.split_at_checked(NAMES_MAX) {
        Some((first, rest)) if !rest.is_empty() => format!("{} and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}

/// Drops the numbers, so that a wait is not reported again whenever a count changes. A number may follow
/// punctuation, as in `(5 records)`. The digits in a name such as `orders-2` remain.
pub fn without_numbers(text: &str) -> String {
    let is_number =
        |word: &str| word.chars().find(|it| it.is_alphanumeric()).is_some_and(|it| it.is_ascii_digit());
    text.split(' ').filter(|word| !is_number(word)).collect()
}

/// Formats a timestamp in UTC, with a precision of one second.
pub fn second(at_ms: i64) -> String {
    let format = format_description!("[year]-[month]-[day] [hour]:[minute]:[second]Z");
    let at = OffsetDateTime::from_unix_timestamp_nanos(i128::from(at_ms) * 1_000_000);
    at.ok().and_then(|at| at.format(format).ok()).unwrap_or_else(|| at_ms.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_count_is_the_same_wait_but_another_partition_is_not() {
        let first = without_numbers("orders-2 (5 records): up to 19 records");
        assert_eq!(first, without_numbers("orders-2 (1,025 records): up to 1,092 records"));
        assert_ne!(first, without_numbers("orders-3 (5 records): up to 19 records"));
    }
}
