//! Compares a drill with the default one.

use std::collections::BTreeMap;

use super::Check;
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
    fn value(&self, figures: &BTreeMap<String, u64>) -> u64 {
        figures.get(self.figure).copied().unwrap_or(self.default)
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
