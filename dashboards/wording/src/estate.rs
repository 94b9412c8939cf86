//! What the report of a whole estate says about the topics and groups that have no evidence.

use towpath_api::EstateProgress;
use towpath_dashboards::quantity::At;

use super::sentence::plural;

/// One sentence for each scanned source.
pub fn coverage(estates: &[EstateProgress]) -> Vec<String> {
    if estates.is_empty() {
        return vec![
            "No cluster has been scanned, so the topics and groups outside these families are not known."
                .into(),
        ];
    }
    let sentence = |estate: &EstateProgress| {
        format!(
            "On {} at {} UTC, {}{} and {} were in no plan, and have no evidence.",
            estate.cluster,
            At(estate.observed_ms),
            if estate.is_complete { "" } else { "at least " },
            plural(estate.unplanned.topics as i64, "topic"),
            plural(estate.unplanned.groups as i64, "group")
        )
    };
    estates.iter().map(sentence).collect()
}
