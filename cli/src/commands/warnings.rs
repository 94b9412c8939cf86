//! The warnings of several families. A warning about a cluster is the same for each of them, and is shown once.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use towpath_linker_base::text::named;
use towpath_plans::discovery::printable;

const SHOWN_MAX: usize = 5;

/// The families by warning.
#[derive(Default)]
pub(super) struct Warnings<'a>(BTreeMap<String, Vec<&'a str>>);

impl<'a> Warnings<'a> {
    pub fn add(&mut self, family: &'a str, warnings: &[String]) {
        for warning in warnings {
            self.0.entry(printable(warning)).or_default().push(family);
        }
    }

    pub fn lines(&self) -> Vec<String> {
        self.0.iter().map(|(warning, families)| format!("! {}: {warning}", families.join(", "))).collect()
    }

    /// The warnings that concern the most families. `options` make the command list all warnings.
    pub fn summary(&self, options: &str) -> Vec<String> {
        let mut all = Vec::from_iter(&self.0);
        all.sort_by_key(|(_, families)| Reverse(families.len()));
        let shown = all.iter().take(SHOWN_MAX);
        let mut lines =
            Vec::from_iter(shown.map(|(warning, families)| format!("! {}: {warning}", named(families))));
        if all.len() > SHOWN_MAX {
            lines.push(format!("! and {} more; {options} lists all warnings", all.len() - SHOWN_MAX));
        }
        lines
    }
}
