//! Formats numbers for human readers.

use std::fmt;

use serde::{Deserialize, Serialize};
use time::{Duration, OffsetDateTime};
use towpath_plans::model::format_thousands;

/// A number of things: `1,204,332`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Count(pub i64);

impl fmt::Display for Count {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0 < 0 {
            f.write_str("\u{2212}")?;
        }
        f.write_str(&format_thousands(self.0.unsigned_abs()))
    }
}

/// A duration in milliseconds: `412 ms`, `5 s`, `1.25 s`, `3 min 7 s`, `2 h 5 min`, `3 d 2 h`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Millis(pub i64);

impl fmt::Display for Millis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = self.0.unsigned_abs();
        if self.0 < 0 {
            f.write_str("\u{2212}")?;
        }
        let two =
            |f: &mut fmt::Formatter<'_>, (large, unit): (u64, &str), (small, sub): (u64, &str)| match small {
                0 => write!(f, "{large} {unit}"),
                _ => write!(f, "{large} {unit} {small} {sub}"),
            };
        let s = ms / 1_000;
        match s {
            0 => write!(f, "{ms} ms"),
            1..60 => {
                let hundredths = ms % 1_000 / 10;
                match (hundredths, hundredths % 10) {
                    (0, _) => write!(f, "{s} s"),
                    (_, 0) => write!(f, "{s}.{} s", hundredths / 10),
                    _ => write!(f, "{s}.{hundredths:02} s"),
                }
            }
            60..3_600 => two(f, (s / 60, "min"), (s % 60, "s")),
            3_600..86_400 => two(f, (s / 3_600, "h"), (s % 3_600 / 60, "min")),
            _ => two(f, (s / 86_400, "d"), (s % 86_400 / 3_600, "h")),
        }
    }
}

/// A moment, in milliseconds since the epoch: `2026-11-23 13:01:37.123`, always UTC.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct At(pub i64);

/// The Gregorian calendar repeats every 400 years, which are 146,097 days.
const CYCLE_YEARS: i64 = 400;
const CYCLE_MS: i64 = Duration::days(146_097).whole_milliseconds() as i64;

impl At {
    /// The time of day: `13:01:37.123`.
    pub fn clock(&self) -> String {
        let (h, m, s, ms) = self.in_first_cycle().to_hms_milli();
        format!("{h:02}:{m:02}:{s:02}.{ms:03}")
    }

    /// The day: `2026-11-23`.
    pub fn day(&self) -> String {
        let (year, month, day) = self.in_first_cycle().to_calendar_date();
        let year = i64::from(year) + self.0.div_euclid(CYCLE_MS) * CYCLE_YEARS;
        format!("{year}-{:02}-{day:02}", u8::from(month))
    }

    /// The same day and time in the 400 years from 1970. `time` supports only years up to 9999, but a
    /// timestamp can be any `i64`.
    fn in_first_cycle(self) -> OffsetDateTime {
        OffsetDateTime::UNIX_EPOCH + Duration::milliseconds(self.0.rem_euclid(CYCLE_MS))
    }
}

impl fmt::Display for At {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.day(), self.clock())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_read_as_people_write_them() {
        let counts = [0, 999, 1_000, 1_204_332, -12_000].map(|n| Count(n).to_string());
        assert_eq!(counts, ["0", "999", "1,000", "1,204,332", "\u{2212}12,000"]);
        let times =
            [0, 412, 1_000, 1_250, 5_500, 187_000, 7_500_000, 266_400_000].map(|n| Millis(n).to_string());
        assert_eq!(times, ["0 ms", "412 ms", "1 s", "1.25 s", "5.5 s", "3 min 7 s", "2 h 5 min", "3 d 2 h"]);
    }

    #[test]
    fn moments_are_utc() {
        assert_eq!(At(1_700_000_000_123).to_string(), "2023-11-14 22:13:20.123");
        assert_eq!(At(1_709_164_800_000).to_string(), "2024-02-29 00:00:00.000");
        assert_eq!(At(951_782_400_000).day(), "2000-02-29");
        assert_eq!(At(4_107_542_400_000).day(), "2100-03-01");
        assert_eq!(At(-1).to_string(), "1969-12-31 23:59:59.999");
    }

    #[test]
    fn every_timestamp_has_a_date() {
        assert_eq!(At(i64::MAX).to_string(), "292278994-08-17 07:12:55.807");
        assert_eq!(At(i64::MIN).to_string(), "-292275055-05-16 16:47:04.192");
        assert_eq!(At(253_402_300_800_000).to_string(), "10000-01-01 00:00:00.000");
        assert_eq!(At(-62_167_219_200_000).day(), "0-01-01");
        assert_eq!(At(CYCLE_MS - 1).to_string(), "2369-12-31 23:59:59.999");
        assert_eq!(At(CYCLE_MS).to_string(), "2370-01-01 00:00:00.000");
    }
}
