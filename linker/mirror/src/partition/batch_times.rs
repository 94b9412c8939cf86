//! Caches the source timestamps of a partition's batches, for the groups whose committed offset is in one of
//! them. The newest are cached as they are mirrored, older ones after a lookup.

use std::collections::{BTreeMap, VecDeque};

use parking_lot::Mutex;
use towpath_env::Env;
use towpath_wire::batch;
use towpath_wire::client::ClientError;

/// The newest batches: a consumer that keeps up has committed in one of them.
const MIRRORED_MAX: usize = 128;
/// The limit on cached lookups. The cache is cleared when it is exceeded.
const LOOKED_UP_MAX: usize = 1_000;

/// A batch that was looked up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Written {
    /// The log has no record between this offset and the batch.
    pub from: i64,
    pub last: i64,
    /// Its base timestamp, ms since the epoch; −1: none.
    pub at_ms: i64,
}

/// The cached timestamps of one partition.
#[derive(Default)]
pub struct BatchTimes {
    known: Mutex<CachedTimes>,
    /// Locked during a lookup. It keeps the last failure and its time, so that callers that waited for the
    /// lock do not retry.
    lookup: tokio::sync::Mutex<Option<(std::time::Duration, ClientError)>>,
}

#[derive(Default)]
struct CachedTimes {
    /// Where `mirrored` begins.
    from: i64,
    /// The last offset and the timestamp of consecutive batches.
    mirrored: VecDeque<(i64, i64)>,
    /// By last offset.
    looked_up: BTreeMap<i64, Written>,
}

impl BatchTimes {
    /// Caches the batches of a fetch from the source at offset `from`.
    pub(crate) fn mirrored(&self, from: i64, records: &[u8]) {
        let mut known = self.known.lock();
        if known.mirrored.back().is_none_or(|(last, _)| last + 1 != from) {
            known.mirrored.clear();
            known.from = from;
        }
        for batch in batch::views(records).map_while(Result::ok) {
            known.mirrored.push_back((batch.last_offset(), batch.base_timestamp_ms()));
            if known.mirrored.len() > MIRRORED_MAX
                && let Some((last, _)) = known.mirrored.pop_front()
            {
                known.from = last + 1;
            }
        }
    }

    /// The timestamp of the first batch at or after `offset`; `None` if there is no batch, or it has no
    /// timestamp. `fetch` queries the source, once for all callers that need the same batch.
    ///
    /// # Errors
    /// `fetch` fails.
    pub async fn first_from(
        &self,
        env: &Env,
        offset: i64,
        fetch: impl Future<Output = Result<Option<Written>, ClientError>>,
    ) -> Result<Option<i64>, ClientError> {
        let timed = |at_ms: i64| Some(at_ms).filter(|at_ms| *at_ms >= 0);
        if let Some(at_ms) = self.known.lock().at(offset) {
            return Ok(timed(at_ms));
        }
        let requested = env.elapsed();
        let mut failed = self.lookup.lock().await;
        if let Some(at_ms) = self.known.lock().at(offset) {
            return Ok(timed(at_ms));
        }
        if let Some((_, error)) = failed.as_ref().filter(|(at, _)| *at > requested) {
            return Err(error.clone());
        }
        let written = fetch.await.inspect_err(|error| *failed = Some((env.elapsed(), error.clone())))?;
        if let Some(written) = written {
            self.known.lock().add(written);
        }
        Ok(written.and_then(|written| timed(written.at_ms)))
    }
}

impl CachedTimes {
    fn at(&self, offset: i64) -> Option<i64> {
        if offset >= self.from
            && let Some((_, at_ms)) =
                self.mirrored.get(self.mirrored.partition_point(|(last, _)| *last < offset))
        {
            return Some(*at_ms);
        }
        let (_, next) = self.looked_up.range(offset..).next()?;
        (next.from <= offset).then_some(next.at_ms)
    }

    fn add(&mut self, written: Written) {
        if self.looked_up.len() == LOOKED_UP_MAX {
            self.looked_up.clear();
        }
        self.looked_up.insert(written.last, written);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use futures::future::join_all;
    use kafka_protocol::ResponseError;
    use towpath_wire::batch::BatchBuilder;

    use super::*;

    fn batch(base_offset: i64, records: usize, at_ms: i64) -> Vec<u8> {
        let mut builder = BatchBuilder::new(base_offset);
        for _ in 0..records {
            builder.append(at_ms, None, Some(b"value"), &[]);
        }
        builder.build().unwrap().to_vec()
    }

    #[test]
    fn the_newest_batches_are_known_as_far_as_they_were_read_without_a_break() {
        let times = BatchTimes::default();
        let at = |offset| times.known.lock().at(offset);
        times.mirrored(8, &[batch(10, 3, 1_000), batch(13, 2, 2_000)].concat());
        times.mirrored(15, &batch(15, 1, 3_000));
        let known = [7, 8, 12, 13, 14, 15, 16].map(at);
        let ms = |ms| Some(ms);
        assert_eq!(known, [None, ms(1_000), ms(1_000), ms(2_000), ms(2_000), ms(3_000), None]);
        times.mirrored(20, &batch(20, 1, 4_000));
        assert_eq!([at(15), at(16), at(20)], [None, None, Some(4_000)]);
        for offset in 21..21 + MIRRORED_MAX as i64 {
            times.mirrored(offset, &batch(offset, 1, offset));
        }
        assert_eq!([at(20), at(21)], [None, Some(21)]);
        assert_eq!(times.known.lock().mirrored.len(), MIRRORED_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn a_batch_is_looked_up_once_for_all_groups_with_an_offset_in_it() {
        let (env, times, fetches) = (Env::seeded(1, 0), BatchTimes::default(), AtomicUsize::new(0));
        let fetch = |offset: i64| {
            let fetches = &fetches;
            times.first_from(&env, offset, async move {
                fetches.fetch_add(1, Ordering::Relaxed);
                tokio::time::sleep(Duration::from_millis(5)).await;
                // Batches of ten records; the one from 0 on has no time.
                let from = offset / 10 * 10;
                Ok(Some(Written { from, last: from + 9, at_ms: if from == 0 { -1 } else { from } }))
            })
        };
        let found = join_all([10, 19, 15, 27, 3].map(fetch)).await;
        assert_eq!(
            found.into_iter().map(Result::unwrap).collect::<Vec<_>>(),
            [Some(10), Some(10), Some(10), Some(20), None]
        );
        assert_eq!((fetch(5).await.unwrap(), fetch(20).await.unwrap()), (None, Some(20)));
        assert_eq!(fetches.load(Ordering::Relaxed), 3);
        for batch in 0..LOOKED_UP_MAX as i64 {
            fetch(100 + batch * 10).await.unwrap();
        }
        assert!(times.known.lock().looked_up.len() <= LOOKED_UP_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_later_caller_retries_a_failed_lookup() {
        let (env, times, fetches) = (Env::seeded(1, 0), BatchTimes::default(), AtomicUsize::new(0));
        let fetch = |offset: i64| {
            let fetches = &fetches;
            times.first_from(&env, offset, async move {
                fetches.fetch_add(1, Ordering::Relaxed);
                tokio::time::sleep(Duration::from_secs(30)).await;
                let (api, subject) = ("Fetch", "views-0".to_owned());
                Err(ClientError::Kafka { api, subject, code: ResponseError::RequestTimedOut, message: None })
            })
        };
        assert!(join_all([1, 2, 3].map(fetch)).await.iter().all(Result::is_err));
        assert_eq!(env.elapsed(), Duration::from_secs(30));
        assert!(fetch(1).await.is_err());
        assert_eq!(fetches.load(Ordering::Relaxed), 2);
    }
}
