//! The chart of one group's freshness over the dual run, for the console and the evidence report. It needs no
//! script, and takes its colors from the page's style sheet.

use askama::Template;
use serde::{Deserialize, Serialize};

use crate::quantity::{At, Millis};

const WIDTH: f64 = 600.0;
const HEIGHT: f64 = 120.0;
/// A failure or a gap of seconds must stay visible in the chart of a month.
const SPAN_WIDTH_MIN: f64 = 2.0;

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

impl FreshnessChart {
    fn start(&self) -> At {
        self.spans.first().map(|span| span.from).unwrap_or_default()
    }

    fn end(&self) -> At {
        self.spans.last().map(|span| span.until).unwrap_or_default()
    }

    /// The highest figure or budget, which is drawn near the top edge.
    fn top(&self) -> Millis {
        let values = self.spans.iter().flat_map(|span| [span.worst_p99, span.budget]);
        values.flatten().max().unwrap_or_default()
    }

    /// The layers from back to front, without the empty ones.
    fn layers(&self) -> Vec<Layer> {
        let start_ms = self.start().0 as f64;
        let length_ms = (self.end().0 as f64 - start_ms).max(1.0);
        let top_ms = self.top().0.max(1) as f64;
        let x = |at: At| ((at.0 as f64 - start_ms) / length_ms * WIDTH).clamp(0.0, WIDTH);
        let y = |value: Millis| HEIGHT - 2.0 - value.0 as f64 / top_ms * (HEIGHT - 6.0);
        let bar = |span: &Span, top: f64| {
            let left = x(span.from).min(WIDTH - SPAN_WIDTH_MIN);
            let right = x(span.until).max(left + SPAN_WIDTH_MIN);
            format!("M{left:.1},{HEIGHT}V{top:.1}H{right:.1}V{HEIGHT}z")
        };
        let [mut idle, mut gaps, mut measured, mut late, mut budget] = [const { String::new() }; 5];
        for span in &self.spans {
            if span.has_gap {
                gaps.push_str(&bar(span, 0.0));
            } else if span.has_idle_time {
                idle.push_str(&bar(span, 0.0));
            }
            if let Some(p99) = span.worst_p99 {
                let layer = if span.is_over_budget { &mut late } else { &mut measured };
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
    fn gaps_idle_time_failures_and_each_budget_are_drawn_apart() {
        let span = |from: i64| Span { from: At(from), until: At(from + 100), ..Span::default() };
        let (worst_p99, budget) = (Some(Millis(5_700)), Some(Millis(1_900)));
        let spans = vec![
            Span { worst_p99, budget, is_over_budget: true, ..span(0) },
            Span { has_gap: true, ..span(100) },
            Span { has_idle_time: true, ..span(200) },
            Span { worst_p99, budget: Some(Millis(11_400)), ..span(300) },
        ];
        let chart =
            FreshnessChart { group: "<b>".into(), sentences: Vec::new(), spans, moves: vec![At(300)] };
        let html = chart.to_string();
        for path in [
            r#"class="f-late" d="M0.0,120V61.0H150.0V120z""#,
            r#"class="f-gap" d="M150.0,120V0.0H300.0V120z""#,
            r#"class="f-idle" d="M300.0,120V0.0H450.0V120z""#,
            r#"class="f-measured" d="M450.0,120V61.0H600.0V120z""#,
            r#"class="f-budget" d="M0.0,99.0H150.0M450.0,4.0H600.0""#,
            r#"class="f-move" d="M450.0,0V120""#,
        ] {
            assert!(html.contains(path), "{path} in {html}");
        }
        assert!(!html.contains("<b>"));
    }
}
