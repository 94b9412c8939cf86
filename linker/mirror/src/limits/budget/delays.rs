//! Where the reader of a backlog spends its time. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use towpath_api::Bottleneck;

#[derive(Debug, Default)]
pub(crate) struct Delays(BTreeMap<Bottleneck, Duration>);

impl Delays {
    pub fn add(&mut self, cause: Bottleneck, time: Duration) {
        if !time.is_zero() {
            *self.0.entry(cause).or_default() += time;
        }
    }

    /// A reader that waits for a fifth of its time would gain nothing from faster reads, even if reads take
    /// most of the time.
    pub fn bottleneck<'a>(periods: impl Iterator<Item = &'a Delays>) -> Option<Bottleneck> {
        let mut sum = Delays::default();
        for (cause, time) in periods.flat_map(|period| &period.0) {
            sum.add(*cause, *time);
        }
        let total: Duration = sum.0.values().sum();
        let longest =
            sum.0.into_iter().max_by_key(|(cause, time)| (is_wait(*cause) && *time >= total / 5, *time));
        longest.map(|(cause, _)| cause)
    }
}

fn is_wait(cause: Bottleneck) -> bool {
    match cause {
        Bottleneck::Budget
        | Bottleneck::LinkBandwidth
        | Bottleneck::DiffBandwidth
        | Bottleneck::Source
        | Bottleneck::Target => true,
        Bottleneck::Network | Bottleneck::SourceOrNetwork | Bottleneck::Diff => false,
    }
}
