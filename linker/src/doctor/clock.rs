//! Compares a server's clock with this machine's, by a timestamp that the server assigned within a known
//! interval.

use std::ops::RangeInclusive;

use towpath_api::doctor::Check;

use super::Subject;

/// Lags in time and the age of offsets are differences between two machines' clocks. Object stores report
/// whole seconds.
const SKEW_MAX_MS: i64 = 5_000;

pub(super) const FIX: &str = "synchronize both machines with NTP (`timedatectl`, `chronyc tracking`)";

/// `server` assigned `stamp_ms` while this machine's clock was within `local_ms`.
pub(super) fn compare(
    subject: &Subject,
    server: &str,
    stamp_ms: i64,
    local_ms: RangeInclusive<i64>,
) -> Check {
    let (ahead_ms, behind_ms) = (stamp_ms - local_ms.end(), local_ms.start() - stamp_ms);
    let (least_ms, most_ms) = (ahead_ms.max(behind_ms), ahead_ms.abs().max(behind_ms.abs()));
    if least_ms > SKEW_MAX_MS {
        let direction = if ahead_ms > 0 { "ahead of" } else { "behind" };
        return subject.warn(
            "clock",
            format!("{server} is {} s {direction} this machine", least_ms / 1_000),
            FIX,
        );
    }
    let bound = format!("{server} is within {} s of this machine", most_ms / 1_000 + 1);
    if most_ms <= SKEW_MAX_MS {
        subject.pass("clock", bound)
    } else {
        subject.unknown("clock", format!("{bound}; the measurement is not more precise"), FIX)
    }
}

#[cfg(test)]
mod tests {
    use towpath_api::doctor::CheckResult;

    use super::*;

    #[test]
    fn a_clock_passes_only_if_the_whole_interval_is_within_the_limit() {
        let compare = |stamp_ms, local_ms| compare(&Subject("store".into()), "the store", stamp_ms, local_ms);
        assert_eq!(compare(100_000, 100_200..=100_700).result, CheckResult::Pass);
        assert_eq!(compare(100_000, 99_000..=120_000).result, CheckResult::Unknown);
        assert_eq!(compare(160_000, 99_500..=100_000).message, "the store is 60 s ahead of this machine");
        assert_eq!(compare(40_000, 100_000..=100_500).message, "the store is 60 s behind this machine");
    }
}
