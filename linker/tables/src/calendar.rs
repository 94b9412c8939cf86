//! The Gregorian calendar for every date and timestamp that a column can hold. The calendars of `time` and
//! Arrow end earlier.

use std::fmt;

use time::{Duration, OffsetDateTime};

pub(crate) const HOUR_MICROS: i64 = 3_600_000_000;
pub(crate) const DAY_MICROS: i64 = 24 * HOUR_MICROS;
/// The calendar repeats after this time.
pub(crate) const CYCLE_YEARS: i64 = 400;
pub(crate) const CYCLE_DAYS: i64 = 146_097;

pub(crate) struct Day {
    year: i64,
    month: u8,
    day: u8,
}

impl Day {
    pub fn of(days_since_1970: i64) -> Day {
        let in_cycle =
            OffsetDateTime::UNIX_EPOCH.date() + Duration::days(days_since_1970.rem_euclid(CYCLE_DAYS));
        let (year, month, day) = in_cycle.to_calendar_date();
        Day {
            year: i64::from(year) + days_since_1970.div_euclid(CYCLE_DAYS) * CYCLE_YEARS,
            month: month.into(),
            day,
        }
    }

    pub fn years_since_1970(&self) -> i64 {
        self.year - 1970
    }

    pub fn months_since_1970(&self) -> i64 {
        self.years_since_1970() * 12 + i64::from(self.month) - 1
    }
}

impl fmt::Display for Day {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Day { year, month, day } = self;
        if (0..=9999).contains(year) {
            write!(f, "{year:04}-{month:02}-{day:02}")
        } else {
            write!(f, "{year:+05}-{month:02}-{day:02}")
        }
    }
}
