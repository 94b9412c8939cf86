//! The chart of one group's freshness over the dual run, for the console and the evidence report. It needs no
//! script, and takes its colors from the page's style sheet.

use askama::Template;
use serde::{Deserialize, Serialize};

use crate::quantity::{At, Millis};

const WIDTH: f64 = 600.0;
const HEIGHT: f64 = 120.0;
/// A failure or a gap of seconds must stay visible in the chart of a month.
const SPAN_WIDTH_MIN: f64 = 2.0;
/// The ticks of the logarithmic axis, on which an outage does not flatten the usual figures.
const TICKS_MS: [i64; 9] = [1, 10, 100, 1_000, 10_000, 60_000, 600_000, 3_600_000, 86_400_000];
const TIME_TICKS: i64 = 4;
const DAY_MS: i64 = 86_400_000;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Template)]
#[template(path = "freshness-chart.html")]
pub struct FreshnessChart {
    pub group: String,
    /// The figures of each side, and the moves.
    pub sentences: Vec<String>,
    /// Oldest first. Without spans, only the sentences are shown.
    pub spans: Vec<Span>,
    pub moves: Vec<At>,
}

/// A part of the time axis.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    pub from: At,
    pub until: At,
    pub worst_p99: Option<Millis>,
    /// The group's own budget at that time.
    pub budget: Option<Millis>,
    pub is_over_budget: bool,
    /// Whether drills explain all of the time over the budget.
    #[serde(default)]
    pub is_drill: bool,
    /// Whether the group was idle for a part of the span.
    pub has_idle_time: bool,
    /// Whether a part of the span was not measured.
    pub has_gap: bool,
}

/// One SVG path, whose class selects its color.
struct Layer {
    class: &'static str,
    path: String,
}

/// A label of an axis.
struct Tick {
    /// The distance from the top or from the left edge.
    percent: f64,
    label: String,
}

/// The vertical axis.
#[derive(Clone, Copy)]
struct Scale {
    bottom_ms: i64,
    top_ms: i64,
}

impl Scale {
    /// From 0 at the top edge to 1 at the bottom.
    fn position(self, ms: i64) -> f64 {
        let range = (self.top_ms as f64 / self.bottom_ms as f64).ln();
        ((self.top_ms as f64 / ms.max(2) as f64).ln() / range).clamp(0.0, 1.0)
    }
}

impl FreshnessChart {
    fn start(&self) -> At {
        self.spans.first().map(|span| span.from).unwrap_or_default()
    }

    fn end(&self) -> At {
        self.spans.last().map(|span| span.until).unwrap_or_default()
    }

    /// From a tick well below the lowest figure to the tick above the highest figure or budget.
    fn scale(&self) -> Scale {
        let values = self.spans.iter().flat_map(|span| [span.worst_p99, span.budget]).flatten();
        let lowest_ms = values.clone().min().unwrap_or_default().0;
        let highest_ms = values.max().unwrap_or_default().0.max(2);
        Scale {
            bottom_ms: TICKS_MS.into_iter().rfind(|ms| *ms <= lowest_ms / 2).unwrap_or(1),
            top_ms: TICKS_MS.into_iter().find(|ms| *ms > highest_ms).unwrap_or(highest_ms),
        }
    }

    fn value_ticks(&self) -> Vec<Tick> {
        let scale = self.scale();
        let shown = TICKS_MS.into_iter().filter(|ms| (scale.bottom_ms..=scale.top_ms).contains(ms));
        let percent = |ms| if ms == scale.bottom_ms { 100.0 } else { 100.0 * scale.position(ms) };
        shown.map(|ms| Tick { percent: percent(ms), label: Millis(ms).to_string() }).collect()
    }

    fn time_ticks(&self) -> Vec<Tick> {
        let length_ms = self.end().0.saturating_sub(self.start().0);
        let tick = |index: i64| {
            let at = At(self.start().0.saturating_add(length_ms / TIME_TICKS * index));
            let label = if length_ms >= TIME_TICKS * DAY_MS { at.day() } else { at.clock()[..8].to_owned() };
            Tick { percent: (100 * index / TIME_TICKS) as f64, label }
        };
        (0..=TIME_TICKS).map(tick).collect()
    }

    /// The layers from back to front, without the empty ones.
    fn layers(&self) -> Vec<Layer> {
        let start_ms = self.start().0 as f64;
        let length_ms = (self.end().0 as f64 - start_ms).max(1.0);
        let scale = self.scale();
        let x = |at: At| ((at.0 as f64 - start_ms) / length_ms * WIDTH).clamp(0.0, WIDTH);
        let y = |value: Millis| HEIGHT * scale.position(value.0);
        let bar = |span: &Span, top: f64| {
            let left = x(span.from).min(WIDTH - SPAN_WIDTH_MIN);
            let right = x(span.until).max(left + SPAN_WIDTH_MIN);
            format!("M{left:.1},{HEIGHT}V{top:.1}H{right:.1}V{HEIGHT}z")
        };
        let [mut idle, mut gaps, mut measured, mut drilled, mut late, mut budget] =
            [const { String::new() }; 6];
        for span in &self.spans {
            if span.has_gap {
                gaps.push_str(&bar(span, 0.0));
            } else if span.has_idle_time {
                idle.push_str(&bar(span, 0.0));
            }
            if let Some(p99) = span.worst_p99 {
                let layer = match (span.is_over_budget, span.is_drill) {
                    (true, true) => &mut drilled,
                    (true, false) => &mut late,
                    (false, _) => &mut measured,
                };
                layer.push_str(&bar(span, y(p99)));
            }
            if let Some(limit) = span.budget {
                let step = format!("M{:.1},{:.1}H{:.1}", x(span.from), y(limit), x(span.until));
                budget.push_str(&step);
            }
        }
        let moves = Vec::from_iter(self.moves.iter().map(|at| format!("M{:.1},0V{HEIGHT}", x(*at)))).concat();
        let layers = [
            ("f-idle", idle),
            ("f-gap", gaps),
            ("f-measured", measured),
            ("f-drill", drilled),
            ("f-late", late),
            ("f-budget", budget),
            ("f-move", moves),
        ];
        let drawn = layers.into_iter().filter(|(_, path)| !path.is_empty());
        drawn.map(|(class, path)| Layer { class, path }).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gaps_idle_time_failures_drills_and_each_budget_are_drawn_apart() {
        let span = |from: i64| Span { from: At(from), until: At(from + 100), ..Span::default() };
        let (worst_p99, budget) = (Some(Millis(1_000)), Some(Millis(300)));
        let spans = vec![
            Span { worst_p99, budget, is_over_budget: true, ..span(0) },
            Span { has_gap: true, ..span(100) },
            Span { has_idle_time: true, ..span(200) },
            Span { worst_p99, budget: Some(Millis(3_000)), ..span(300) },
            Span { worst_p99, is_over_budget: true, is_drill: true, ..span(400) },
        ];
        let chart =
            FreshnessChart { group: "<b>".into(), sentences: Vec::new(), spans, moves: vec![At(300)] };
        let html = chart.to_string();
        for path in [
            r#"class="f-late" d="M0.0,120V60.0H120.0V120z""#,
            r#"class="f-gap" d="M120.0,120V0.0H240.0V120z""#,
            r#"class="f-idle" d="M240.0,120V0.0H360.0V120z""#,
            r#"class="f-measured" d="M360.0,120V60.0H480.0V120z""#,
            r#"class="f-drill" d="M480.0,120V60.0H600.0V120z""#,
            r#"class="f-budget" d="M0.0,91.4H120.0M360.0,31.4H480.0""#,
            r#"class="f-move" d="M360.0,0V120""#,
            r#"y="50.0%">1 s</text>"#,
            r#"y="100.0%">100 ms</text>"#,
        ] {
            assert!(html.contains(path), "{path} in {html}");
        }
        assert!(!html.contains("<b>"));
    }
}
