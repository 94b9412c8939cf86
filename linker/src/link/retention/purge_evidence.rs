//! Records each purge in the evidence before the link repeats it.
//!
//! Some applications delete their records all the time, and would add millions of entries in a year. After a burst,
//! a topic's purges therefore wait, and share one entry.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use parking_lot::Mutex;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::evidence::Ledger;
use towpath_plans::evidence::Body;
use towpath_plans::model::format_count;
use towpath_wire::client::TopicPartition;

const ENTRY_INTERVAL: Duration = Duration::from_secs(600);
const BURST_ENTRIES: u32 = 30;

#[derive(Default)]
pub(crate) struct PurgeEvidence {
    /// `None` for a mirror without a plan.
    pub ledger: Option<Ledger>,
    /// By topic, when a whole burst is allowed again, on the monotonic clock.
    rested_at: Mutex<BTreeMap<String, Duration>>,
}

impl PurgeEvidence {
    /// `purges` has offsets of `side`, and lists the partitions of a topic together. Returns the recorded purges.
    pub async fn record(
        &self,
        side: Side,
        purges: &[(TopicPartition, Range<i64>)],
        now: Duration,
    ) -> Result<BTreeMap<TopicPartition, Range<i64>>, LinkerError> {
        let mut due = Vec::new();
        for (id, offsets) in purges {
            let rested_at = self.rested_at.lock().get(&id.topic).copied().unwrap_or(now);
            if rested_at < now + ENTRY_INTERVAL * BURST_ENTRIES {
                due.push((id.clone(), offsets.clone()));
            }
        }
        let by_topic = Vec::from_iter(due.chunk_by(|(one, _), (other, _)| one.topic == other.topic));
        let notes = Vec::from_iter(by_topic.iter().map(|of_topic| note(side, of_topic)));
        if let Some(ledger) = &self.ledger
            && !notes.is_empty()
        {
            ledger.record_signed(None, notes).await?;
        }
        let mut rested_at = self.rested_at.lock();
        for of_topic in by_topic {
            let at = rested_at.entry(of_topic[0].0.topic.clone()).or_default();
            *at = now.max(*at) + ENTRY_INTERVAL;
        }
        Ok(due.into_iter().collect())
    }
}

fn note(side: Side, purges: &[(TopicPartition, Range<i64>)]) -> Body {
    let count: i64 = purges.iter().map(|(_, offsets)| offsets.end - offsets.start).sum();
    let ranges = purges.iter().map(|(id, offsets)| format!("{id} {} to {}", offsets.start, offsets.end - 1));
    let sentence = format!(
        "the active {} has deleted records that are not known to have expired, so the link deletes {} on the {side}: {}",
        side.other(),
        format_count(count, "offset"),
        Vec::from_iter(ranges).join(", ")
    );
    Body::Noted { sentence }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn constant_purges_get_one_entry_in_ten_minutes_after_a_burst() {
        let evidence = PurgeEvidence::default();
        let id = TopicPartition::new("views", 0);
        let mut entries = 0;
        for minute in 1..=1_000 {
            let now = Duration::from_secs(60 * minute as u64);
            let recorded = evidence.record(Side::Target, &[(id.clone(), 0..minute)], now).await.unwrap();
            entries += u32::from(recorded.contains_key(&id));
        }
        assert_eq!(entries, BURST_ENTRIES + 100);
    }
}
