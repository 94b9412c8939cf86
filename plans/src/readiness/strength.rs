//! Compares a drill with the default one, and with an earlier one that has failed.

use std::collections::BTreeMap;

use super::{Check, CheckScore, Measurement, Readiness};
use crate::Plan;
use crate::model::format_rounded;

/// The default burst is this multiple of the family's rate.
pub const BURST_FACTOR: u32 = 5;
/// The length of the default burst.
pub const BURST_MS: u64 = 30_000;
/// The default replay reads each side for at most this long.
pub const REPLAY_MS: u64 = 300_000;

/// A figure that is lower in a weaker drill.
struct Setting {
    check: Check,
    figure: &'static str,
    default: u64,
    format: fn(u64) -> String,
}

const SETTINGS: [Setting; 4] = [
    Setting {
        check: Check::Burst,
        figure: "factor",
        default: BURST_FACTOR as u64,
        format: |factor| format!("{factor}x"),
    },
    Setting { check: Check::Burst, figure: "duration_ms", default: BURST_MS, format: format_rounded },
    Setting { check: Check::Replay, figure: "cut_off_ms", default: REPLAY_MS, format: format_rounded },
    Setting {
        check: Check::Replay,
        figure: "range_percent",
        default: 100,
        format: |percent| format!("{percent}% of the records"),
    },
];

impl Setting {
    /// At most the default, so that an experiment with an extreme load does not fail a family for good.
    fn value(&self, figures: &BTreeMap<String, u64>) -> u64 {
        figures.get(self.figure).map_or(self.default, |value| self.default.min(*value))
    }
}

fn settings(check: Check) -> impl Iterator<Item = Setting> {
    SETTINGS.into_iter().filter(move |setting| setting.check == check)
}

/// How a drill with these figures was weaker than the default one, as in `2x instead of 5x`.
pub fn drill_weakness(check: Check, figures: &BTreeMap<String, u64>) -> Option<String> {
    let lowered = settings(check).filter(|setting| setting.value(figures) < setting.default);
    let phrases = Vec::from_iter(lowered.map(|setting| {
        let [used, default] = [setting.value(figures), setting.default].map(setting.format);
        format!("{used} instead of {default}")
    }));
    (!phrases.is_empty()).then(|| phrases.join(", "))
}

/// Whether `earlier` is a drill's failure that `later` is too weak or too inconclusive to replace.
pub(super) fn outlasts(plan: &Plan, earlier: &Measurement, later: &Measurement) -> bool {
    let result = |measurement: &Measurement| CheckScore::of(plan, measurement).result;
    let is_drill = matches!(later.check, Check::Burst | Check::Replay | Check::Recovery);
    if !is_drill || result(earlier) != Readiness::Fail {
        return false;
    }
    // A newer capacity withdraws a predicted failure, even if it is too low a bound for a pass.
    let is_prediction = later.check != Check::Recovery && !later.subject.is_empty() && later.value.is_some();
    (result(later) == Readiness::Unknown && !is_prediction)
        || settings(later.check)
            .any(|setting| setting.value(&later.figures) < setting.value(&earlier.figures))
}
