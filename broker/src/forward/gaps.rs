//! Batches that an idempotent producer must resend before its later batches are forwarded.
//!
//! A source accepts any first sequence number from an unknown producer. Suppose that a former leader rejects
//! a batch, and the next batch is sent to the new leader. The new leader accepts it, and the first batch can
//! never be appended. This cannot happen to a client that connects to the source directly: one broker rejects
//! all its in-flight batches.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use towpath_env::Env;
use towpath_wire::batch::views;
use towpath_wire::client::Records;

use crate::partition::producers::comes_after;

/// A producer that has not sent a batch again by then has given it up (`delivery.timeout.ms` is 2 minutes by
/// default).
const GIVEN_UP_AFTER: Duration = Duration::from_secs(3_600);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Writer {
    topic: String,
    partition: i32,
    producer_id: i64,
    epoch: i16,
}

/// The first sequence number that is missing, by producer and partition.
pub(super) struct Gaps {
    env: Env,
    missing: Mutex<HashMap<Writer, (i32, Duration)>>,
}

impl Gaps {
    pub(super) fn new(env: &Env) -> Gaps {
        Gaps { env: env.clone(), missing: Mutex::default() }
    }

    /// These were refused, and their producer sends them again.
    pub(super) fn refused(&self, records: &Records) {
        let Some((writer, sequence)) = written_by(records) else { return };
        let now = self.env.elapsed();
        let mut missing = self.missing.lock();
        missing.retain(|_, (_, since)| now < *since + GIVEN_UP_AFTER);
        let (first, _) = missing.entry(writer).or_insert((sequence, now));
        if comes_after(*first, sequence) {
            *first = sequence;
        }
    }

    /// Whether nothing before these is missing.
    pub(super) fn admits(&self, records: &Records) -> bool {
        let mut missing = self.missing.lock();
        if missing.is_empty() {
            return true;
        }
        let Some((writer, sequence)) = written_by(records) else { return true };
        match missing.get(&writer) {
            Some((first, _)) if comes_after(sequence, *first) => false,
            Some(_) => {
                missing.remove(&writer);
                true
            }
            None => true,
        }
    }
}

/// The idempotent producer of the first batch, and its first sequence number.
fn written_by(records: &Records) -> Option<(Writer, i32)> {
    let batch = views(&records.batches[..]).next()?.ok()?;
    let (topic, partition) = (records.topic.clone(), records.partition);
    let (producer_id, epoch) = (batch.producer_id(), batch.producer_epoch());
    (producer_id >= 0).then(|| (Writer { topic, partition, producer_id, epoch }, batch.base_sequence()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::tests::idempotent;

    #[test]
    fn later_batches_wait_until_the_missing_one_is_sent_again() {
        assert!(comes_after(10, 5) && !comes_after(5, 10) && !comes_after(5, 5));
        assert!(comes_after(3, i32::MAX - 2) && !comes_after(i32::MAX - 2, 3));
        let gaps = Gaps::new(&Env::seeded(1, 0));
        let batch = |producer_id, sequence| Records {
            topic: "views".into(),
            partition: 0,
            batches: idempotent(producer_id, 0, sequence, &["a"]).freeze(),
        };
        gaps.refused(&batch(7, 5));
        gaps.refused(&batch(7, 6));
        assert!(!gaps.admits(&batch(7, 7)) && gaps.admits(&batch(8, 7)) && gaps.admits(&batch(-1, -1)));
        assert!(gaps.admits(&batch(7, 5)));
        assert!(gaps.admits(&batch(7, 6)) && gaps.admits(&batch(7, 7)));
    }
}
