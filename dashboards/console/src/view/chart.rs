//! A line chart of one figure over time.

use std::fmt::Write;

use askama::Template;

use super::{Cell, duration};

const WIDTH: u64 = 600;
const HEIGHT: u64 = 120;
/// A chart covers at least this time, so that its first samples do not fill it.
const SPAN_MS_MIN: i64 = 120_000;

#[derive(Template)]
#[template(path = "chart.html")]
pub struct Chart {
    title: String,
    latest: Cell,
    /// The value at the top edge.
    top: String,
    span: String,
    line: String,
    area: String,
    /// The limit's height and text. A limit far above every value is not drawn.
    limit: Option<(Option<u64>, String)>,
    description: String,
}

impl Chart {
    /// `samples` are oldest first, and `None` leaves a gap.
    pub fn new(
        title: impl Into<String>,
        samples: &[(i64, Option<u64>)],
        limit: Option<u64>,
        format: fn(u64) -> String,
    ) -> Chart {
        let title: String = title.into();
        let end_ms = samples.last().map_or(0, |(at_ms, _)| *at_ms);
        let span_ms = samples.first().map_or(0, |(at_ms, _)| end_ms - at_ms).max(SPAN_MS_MIN);
        let highest = samples.iter().filter_map(|(_, value)| *value).max();
        let drawn_limit = limit.filter(|limit| *limit <= highest.unwrap_or(0).saturating_mul(4));
        let top = round_above(highest.max(drawn_limit).unwrap_or(0));
        let y = |value: u64| HEIGHT - value.saturating_mul(HEIGHT - 2) / top - 1;
        let x = |at_ms: i64| {
            WIDTH.saturating_sub((end_ms - at_ms).unsigned_abs() * WIDTH / span_ms.unsigned_abs())
        };
        let (mut line, mut area) = (String::new(), String::new());
        for run in samples.split(|(_, value)| value.is_none()) {
            let (Some((first_ms, _)), Some((last_ms, _))) = (run.first(), run.last()) else { continue };
            let points: String = run
                .iter()
                .map(|(at_ms, value)| format!("{},{} ", x(*at_ms), y(value.unwrap_or(0))))
                .collect();
            // `h0` makes a single sample visible. Writing to a string cannot fail.
            let _ = write!(line, "M{points}h0");
            let _ = write!(area, "M{},{HEIGHT} {points}{},{HEIGHT}z", x(*first_ms), x(*last_ms));
        }
        let span = duration(span_ms / 1_000 * 1_000);
        Chart {
            latest: samples
                .last()
                .and_then(|(_, value)| *value)
                .map_or_else(|| Cell::soft("no data"), |value| Cell::text(format(value))),
            top: highest.map(|_| format(top)).unwrap_or_default(),
            limit: limit.map(|limit| (drawn_limit.map(y), format(limit))),
            description: format!(
                "{title} in the last {span}: {}",
                highest.map_or("no data".to_owned(), |it| format!("at most {}", format(it)))
            ),
            title,
            span,
            line,
            area,
        }
    }
}

/// The next of 1, 2, 5, 10, 20, 50 and so on.
fn round_above(value: u64) -> u64 {
    let unit = 10_u64.pow(value.max(1).ilog10());
    [2, 5, 10]
        .into_iter()
        .map(|factor| unit.saturating_mul(factor))
        .find(|top| *top > value)
        .unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_sample_is_a_gap_and_never_the_latest_value() {
        let samples = [(0, Some(10)), (60_000, None), (90_000, Some(0)), (120_000, None)];
        let chart = Chart::new("Lag", &samples, None, |ms| ms.to_string());
        assert_eq!((chart.line.as_str(), chart.latest.text.as_str()), ("M0,60 h0M450,119 h0", "no data"));
    }
}
