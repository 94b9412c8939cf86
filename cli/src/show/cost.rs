//! A cost estimate: the conclusions, the items, and where each input comes from.

use towpath_plans::cost::{CostEstimate, CostLine, InputOrigin, format_amount};

use super::scorecard::paragraphs;
use super::{numbers, table};

pub fn text(estimate: &CostEstimate, colours: bool) -> String {
    let currency = &estimate.currency;
    let mut items = table(&[&format!("{currency} a month"), "today", "tuned Kafka", "target"], colours);
    for (origin, name) in [(InputOrigin::Measured, "measured"), (InputOrigin::Assumed, "assumed")] {
        if estimate.lines_of(origin).next().is_some() {
            items.add_row(row(name.to_owned(), &estimate.subtotal(origin)));
        }
        for line in estimate.lines_of(origin) {
            items.add_row(row(format!("  {}", line.item.as_str()), line));
        }
    }
    items.add_row(row("total".to_owned(), &estimate.total));
    items.add_row(["dual run (once)", "", "", &format_amount(estimate.dual_run_cents)]);
    numbers(&mut items, &[1, 2, 3]);
    let mut inputs = table(&["input (--set)", "origin", "value", "note"], colours);
    for input in &estimate.inputs {
        let origin = if input.origin == InputOrigin::Measured { "measured" } else { "assumed" };
        inputs.add_row([input.name.as_str(), origin, &input.value, &input.note]);
    }
    let notes = estimate
        .warnings
        .iter()
        .map(|warning| format!("! {warning}"))
        .chain([format!("prices: {}", estimate.prices)]);
    let notes = notes.collect::<Vec<_>>().join("\n");
    paragraphs([estimate.conclusions.join("\n"), items.to_string(), inputs.to_string(), notes])
}

fn row(name: String, line: &CostLine) -> [String; 4] {
    [name, format_amount(line.today_cents), format_amount(line.tuned_cents), format_amount(line.target_cents)]
}
