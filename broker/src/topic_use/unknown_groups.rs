//! Holds a group that no link has declared, until it is known that the source has no offsets for it.
//!
//! An owner may redeploy a group that is in no plan. Its offsets were never copied, so its consumers would start
//! at `auto.offset.reset`, and skip or repeat records. Every consumer that could do so first sends OffsetFetch,
//! whether it uses the classic protocol, KIP-848 or `assign()`. The broker therefore delays only that request, and
//! records a query here. The linking service collects the queries, reads the source, and sends the results.
//!
//! Nothing is stored. A query expires together with its result, because the group may commit on the source later.
//! A waiting consumer repeats its request, which creates a new query, also after a restart or on a new coordinator.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use towpath_env::Env;
use towpath_wire::private::{OffsetsQuery, QUERY_LIFETIME, SourceOffsets};

use crate::metadata::MirrorState;

/// A consumer whose query does not fit waits until other queries have expired.
const BYTES_MAX: usize = 8 << 20;
/// The size of an entry without its names and partitions.
const ENTRY_BYTES: usize = 256;
const WARNINGS_APART: Duration = Duration::from_secs(60);

pub struct UnknownGroups {
    table: Mutex<Table>,
    resolved: watch::Sender<()>,
    env: Env,
}

#[derive(Default)]
struct Table {
    /// By group and topic.
    entries: BTreeMap<(String, String), Entry>,
    bytes: usize,
    purged_at: Duration,
    warned_at: Option<Duration>,
}

struct Entry {
    query: OffsetsQuery,
    result: Option<SourceOffsets>,
    expires_at: Duration,
    bytes: usize,
}

impl UnknownGroups {
    pub fn new(env: Env) -> UnknownGroups {
        UnknownGroups { table: Mutex::default(), resolved: watch::Sender::default(), env }
    }

    /// Changes whenever a query gets its result.
    pub fn results(&self) -> watch::Receiver<()> {
        self.resolved.subscribe()
    }

    /// Whether the source is known to have no offset of the group for any of these partitions. Records a query
    /// if that is unknown.
    pub fn may_start(
        &self,
        group: &str,
        topic: &str,
        mirror: &MirrorState,
        partitions: BTreeSet<i32>,
    ) -> bool {
        let now = self.env.elapsed();
        let mut table = self.table.lock();
        table.purge(now);
        let key = (group.to_owned(), topic.to_owned());
        if let Some(entry) = table.entries.get_mut(&key) {
            let Some(result) = &entry.result else {
                entry.query.partitions.extend(partitions);
                return false;
            };
            return result.committed.as_ref().is_some_and(|committed| committed.is_disjoint(&partitions));
        }
        let bytes = ENTRY_BYTES + 2 * (group.len() + topic.len()) + size_of::<i32>() * partitions.len();
        if table.bytes + bytes <= BYTES_MAX {
            let query = OffsetsQuery {
                id: self.env.uuid(),
                group: group.to_owned(),
                topic: topic.to_owned(),
                link: mirror.link.clone(),
                source_cluster_id: mirror.source_cluster_id.clone(),
                partitions,
            };
            table.bytes += bytes;
            table.entries.insert(key, Entry { query, result: None, expires_at: now + QUERY_LIFETIME, bytes });
        }
        false
    }

    /// Records the results that belong to this broker's queries, and returns the queries that still lack one.
    pub fn exchange(&self, results: &[SourceOffsets]) -> Vec<OffsetsQuery> {
        let by_id = BTreeMap::from_iter(results.iter().map(|result| (result.query_id, result)));
        let mut table = self.table.lock();
        table.purge(self.env.elapsed());
        let mut open = Vec::new();
        for entry in table.entries.values_mut().filter(|entry| entry.result.is_none()) {
            match by_id.get(&entry.query.id) {
                Some(&result) => {
                    entry.result = Some(result.clone());
                    self.resolved.send_replace(());
                }
                None => open.push(entry.query.clone()),
            }
        }
        open
    }
}

impl Table {
    /// Removes the expired entries, at most once a second.
    fn purge(&mut self, now: Duration) {
        if now < self.purged_at + Duration::from_secs(1) {
            return;
        }
        self.purged_at = now;
        for (_, entry) in self.entries.extract_if(.., |_, entry| entry.expires_at <= now) {
            self.bytes -= entry.bytes;
            if entry.result.is_none() && self.warned_at.is_none_or(|at| now >= at + WARNINGS_APART) {
                self.warned_at = Some(now);
                tracing::warn!(
                    group = entry.query.group,
                    topic = entry.query.topic,
                    family = entry.query.link,
                    "a group without committed offsets waits, because no linking service has reported whether it has \
                     offsets on the source; fix: start the family's linking service and check `towpath status`, or stop \
                     the group and set its offsets here with kafka-consumer-groups.sh --reset-offsets"
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_result_counts_only_for_its_own_query_and_expires_with_it() {
        let env = Env::seeded(1, 0);
        let groups = UnknownGroups::new(env.clone());
        let mirror = MirrorState {
            link: "views".to_owned(),
            source_cluster_id: "source".to_owned(),
            source_topic_id: uuid::Uuid::nil(),
            state: "mirroring".to_owned(),
            returns: 0,
            has_own_retention: false,
        };
        let may_start = |partition| groups.may_start("audit", "views", &mirror, [partition].into());
        assert!(!may_start(0));
        let first = [SourceOffsets { query_id: groups.exchange(&[])[0].id, committed: Some([1].into()) }];
        assert_eq!(groups.exchange(&first), []);
        assert!(may_start(0) && !may_start(1));

        env.sleep(QUERY_LIFETIME).await;
        assert!(!may_start(0));
        let second = groups.exchange(&first);
        assert!(!may_start(0), "a delayed result has released the group");
        groups.exchange(&[SourceOffsets { query_id: second[0].id, committed: None }]);
        assert!(!may_start(0));
    }
}
