//! Finds out whether a stopped group would wait too long for an open transaction whose records it has
//! consumed.
//!
//! No API reports a consumer's isolation level, or how long a transaction will last. So the open transactions
//! are watched until they end, until the members have had time to commit inside them, or until they are too
//! old.

use std::collections::BTreeMap;
use std::time::Duration;

use towpath_linker_base::cluster::offsets;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_groups::positions::{committed, ends};
use towpath_plans::gates::{DirtyReadObserved, Observed, TransactionObserved};
use towpath_plans::model::Uncommitted;
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::OffsetSpec;

use super::Observer;

/// Consumers commit every 5 s by default (`auto.commit.interval.ms`).
const COMMITS_WITHIN: Duration = Duration::from_secs(6);
const POLL_AGAIN: Duration = Duration::from_millis(50);

impl Observer<'_> {
    /// `open` are the transactions that are open on the source in the group's partitions. A group without
    /// members is not watched, because its offsets do not advance.
    pub(super) async fn dirty_read(
        &self,
        open: &Observed<Vec<TransactionObserved>>,
        has_members: bool,
    ) -> Result<Option<DirtyReadObserved>, LinkerError> {
        let (client, env) = (&self.link.source.client, &self.link.env);
        let mut watched: BTreeMap<TopicPartition, &TransactionObserved> = BTreeMap::new();
        for transaction in &open.value {
            let id = TopicPartition::new(transaction.topic.as_str(), transaction.partition);
            let is_oldest =
                watched.get(&id).is_none_or(|other| transaction.first_offset < other.first_offset);
            if is_oldest
                && self
                    .topics
                    .owning_link_of(&id)
                    .is_some_and(|(owning_link, _)| owning_link.link.mirror.produces())
            {
                watched.insert(id, transaction);
            }
        }
        // The other observations must not become too old for the gates meanwhile.
        let watch_max = Duration::from_millis(self.link.plan.gates.observation_age_ms_max / 2);
        let began = env.elapsed();
        while !watched.is_empty() {
            let ids: Vec<TopicPartition> = watched.keys().cloned().collect();
            let committed = committed(client, &self.group.name).await?;
            let (stable, ends) = tokio::try_join!(
                offsets(client, Side::Source, &ids, OffsetSpec::ReadCommittedLatest),
                ends(client, Side::Source, &ids)
            )?;
            let waited = env.elapsed() - began;
            for (id, transaction) in std::mem::take(&mut watched) {
                let Some(&last_stable_offset) =
                    stable.get(&id).filter(|stable| **stable <= transaction.first_offset)
                else {
                    continue;
                };
                let at_end =
                    if self.group.uncommitted == Uncommitted::Latest { ends.get(&id).copied() } else { None };
                let resumes_at =
                    committed.get(&id).map(|at| at.offset).filter(|offset| *offset >= 0).or(at_end);
                let age = Duration::from_millis(transaction.open_ms) + waited;
                match resumes_at.filter(|offset| *offset > last_stable_offset) {
                    Some(resumes_at) if age >= self.target.pause_limit.stop_timeout() => {
                        let (partition, open_ms) = (id.to_string(), age.as_millis() as u64);
                        return Ok(Some(DirtyReadObserved {
                            partition,
                            last_stable_offset,
                            resumes_at,
                            open_ms,
                        }));
                    }
                    None if age >= COMMITS_WITHIN => {}
                    _ => watched.extend([(id, transaction)]),
                }
            }
            if watched.is_empty() || !has_members || waited >= watch_max {
                break;
            }
            env.sleep(POLL_AGAIN).await;
        }
        Ok(None)
    }
}
