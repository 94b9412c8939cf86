//! Which offsets of the source were forwarded by the target, and when the others appeared.
//!
//! A broker counts forwarded offsets in memory, and a broker that crashes cannot know what became of its
//! requests in flight. So the service joins the ranges that the brokers report, keeps the result in the
//! store, and reads the batches between two ranges.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, StreamExt, stream};
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, OnceCell};
use towpath_linker_base::schedule::PollKind;
use towpath_plans::gates::QUIET_MS_MIN;
use towpath_wire::batch::split;
use towpath_wire::client::admin::{first_batch, read_batches};
use towpath_wire::client::{ClientError, TopicPartition};
use towpath_wire::private::{Forwarded, LinkTopicState, is_forwarded_by};

use super::route::Ends;
use crate::link::Link;

const SAVE_EVERY: Duration = Duration::from_secs(15);
const STORE_TIMEOUT: Duration = Duration::from_secs(5);
/// A broker that has lost its count has forwarded its last batches within this time of its last saved report.
const UNREPORTED_MS: u64 = 30_000;
/// The forwarded offsets before a gap that show which producers were being forwarded.
const PRECEDING_OFFSETS: i64 = 2_000;
/// Fetches of up to 1 MB for one gap.
const FETCHES_MAX: usize = 16;
const PARTITIONS_AT_ONCE: usize = 8;

/// What is known of one partition. Times are those of the service's polls, because records can carry any
/// timestamp.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Account {
    /// The latest run of forwarded offsets.
    pub range: Forwarded,
    /// By this time, the source had all offsets before `range`.
    before_ms: i64,
    /// The end of the direct writes after `range`, and the time by which the source had them.
    tail: i64,
    tail_ms: i64,
    /// When a broker last reported the end of `range`.
    reported_ms: i64,
    /// The offsets in `range` that are attributed only by their time, because their batches have no producer
    /// ID or were too many.
    pub unconfirmed: u64,
}

pub(super) type Accounts = BTreeMap<TopicPartition, Account>;

/// The accounts by the ID of the mirror topic and by partition, so that they never apply to a later topic of
/// the same name.
type Saved = BTreeMap<String, BTreeMap<i32, Account>>;

impl Account {
    /// The offset up to which the partition is accounted for.
    pub fn end(&self) -> i64 {
        self.range.to.max(self.tail)
    }

    /// The latest time at which the direct write before offset `to` can have happened.
    pub fn written_by_ms(&self, to: i64) -> Option<i64> {
        if to <= self.range.from { Some(self.before_ms) } else { (to <= self.tail).then_some(self.tail_ms) }
    }

    /// Applies a broker's report, which is newer than the source's end offset `end`.
    async fn advance(
        mut self,
        link: &Link,
        id: &TopicPartition,
        reported: Forwarded,
        end: i64,
    ) -> Result<Account, ClientError> {
        let now_ms = link.env.now_ms();
        if reported.to > 0 && reported.to >= self.range.to {
            let has_gap = self.range.to == 0 || reported.from > self.range.to;
            if has_gap && !self.extend(link, id, reported.from, reported.passed_over_ms == 0).await? {
                let before_ms = self.written_by_ms(reported.from).unwrap_or(now_ms);
                let passed_over_ms = if self.range.to == 0 { reported.passed_over_ms } else { before_ms };
                self = Account {
                    range: Forwarded { passed_over_ms, ..reported },
                    before_ms,
                    unconfirmed: 0,
                    ..self
                };
            }
            (self.range.to, self.reported_ms) = (reported.to, now_ms);
        }
        if end > self.end() && !self.extend(link, id, end, reported.to == 0).await? {
            (self.tail, self.tail_ms) = (end, now_ms);
        }
        Ok(self)
    }

    /// Extends the range up to `to`, if all batches before that offset were forwarded.
    async fn extend(
        &mut self,
        link: &Link,
        id: &TopicPartition,
        to: i64,
        has_lost_count: bool,
    ) -> Result<bool, ClientError> {
        let (source, Account { range, reported_ms, .. }) = (&link.source.client, *self);
        // A partition that is still written directly is not worth a fetch at every poll.
        if range.to == 0 || self.tail > range.to || link.env.now_ms() - range.passed_over_ms < QUIET_MS_MIN {
            return Ok(false);
        }
        let is_unreported = |ms: i64| has_lost_count && ms.abs_diff(reported_ms) <= UNREPORTED_MS;
        let mut next = if has_lost_count { (range.to - PRECEDING_OFFSETS).max(range.from) } else { range.to };
        let (mut forwarded_ids, mut unconfirmed) = (BTreeSet::new(), 0);
        for _ in 0..FETCHES_MAX {
            let Some(read) = read_batches(source, id, next..to, false).await? else { break };
            if read.from > next.max(range.to) {
                // Retention has deleted a part of the gap.
                return Ok(false);
            }
            for batch in
                split(read.records).map_while(Result::ok).take_while(|batch| batch.base_offset() < to)
            {
                let producer_id = batch.producer_id();
                next = batch.next_offset();
                if batch.base_offset() < range.to {
                    forwarded_ids.insert(producer_id);
                } else if is_forwarded_by(producer_id, &link.target.id) {
                    continue;
                } else if !forwarded_ids.contains(&producer_id)
                    || (producer_id < 0 && !is_unreported(batch.max_timestamp_ms()))
                {
                    return Ok(false);
                } else if producer_id < 0 {
                    unconfirmed += next.abs_diff(batch.base_offset());
                }
            }
            // If the records are large, one more fetch reaches the gap.
            next = next.max(range.to - (next - read.from));
        }
        if next < to {
            let last = first_batch(source, id, to - 1, to).await?;
            if !last.is_some_and(|(_, batch)| is_unreported(batch.max_timestamp_ms())) {
                return Ok(false);
            }
            unconfirmed += to.abs_diff(next.max(range.to));
        }
        (self.range.to, self.unconfirmed) = (to, self.unconfirmed + unconfirmed);
        Ok(true)
    }
}

/// The range that the target reports for a partition.
pub(super) fn reported(states: &[LinkTopicState], id: &TopicPartition) -> Forwarded {
    let topic = states.iter().find(|state| state.topic == id.topic);
    topic.and_then(|topic| topic.forwarded.get(id.partition as usize)).copied().unwrap_or_default()
}

/// The accounts of one family. Losing them is safe: earlier records then count as direct writes for one more
/// quiet period.
pub(super) struct ForwardedOffsets {
    link: Arc<Link>,
    store: Arc<dyn ObjectStore>,
    accounts: OnceCell<Mutex<Accounts>>,
}

impl ForwardedOffsets {
    pub fn new(link: Arc<Link>, store: Arc<dyn ObjectStore>) -> ForwardedOffsets {
        ForwardedOffsets { link, store, accounts: OnceCell::new() }
    }

    pub async fn current(&self) -> Accounts {
        self.loaded().await.lock().await.clone()
    }

    /// `states` must be newer than the source's `ends`. `returned` are the end offsets at the last producer
    /// rollback; the link itself wrote the records before them.
    pub async fn update(&self, states: &[LinkTopicState], ends: &Ends, returned: &Ends) {
        let link = &*self.link;
        let mut accounts = self.loaded().await.lock().await;
        let mut updates = Vec::new();
        for (id, end) in ends {
            let account = accounts.entry(id.clone()).or_default();
            if let Some(&from) = returned.get(id).filter(|from| account.range.from < **from) {
                *account =
                    Account { range: Forwarded { from, to: from, passed_over_ms: 0 }, ..Account::default() };
            }
            let account = *account;
            updates.push(
                async move { (id.clone(), account.advance(link, id, reported(states, id), *end).await) }
                    .boxed(),
            );
        }
        for (id, advanced) in
            stream::iter(updates).buffer_unordered(PARTITIONS_AT_ONCE).collect::<Vec<_>>().await
        {
            // The offsets of a partition that cannot be read count as direct writes until a later poll can
            // read them.
            accounts.extend(advanced.ok().map(|account| (id, account)));
        }
    }

    /// Runs until it is dropped.
    pub async fn keep_saved(&self) {
        if !self.link.mirror.features.forwards_producers {
            return;
        }
        let mut saved = Vec::new();
        loop {
            self.link.schedule.next(PollKind::Cluster, SAVE_EVERY).await;
            let accounts = self.current().await;
            let ends: Vec<_> = accounts.values().map(|account| (account.range, account.tail)).collect();
            if ends != saved && self.save(&accounts).await.is_some() {
                saved = ends;
            }
        }
    }

    async fn loaded(&self) -> &Mutex<Accounts> {
        let load = async {
            Mutex::new(
                tokio::time::timeout(STORE_TIMEOUT, self.load()).await.ok().flatten().unwrap_or_default(),
            )
        };
        self.accounts.get_or_init(|| load.boxed()).await
    }

    async fn load(&self) -> Option<Accounts> {
        let bytes = self.store.get(&self.path()).await.ok()?.bytes().await.ok()?;
        let (mut saved, mut accounts) = (serde_json::from_slice::<Saved>(&bytes).ok()?, Accounts::new());
        for (topic, topic_id) in self.topic_ids().await? {
            for (partition, account) in saved.remove(&topic_id).unwrap_or_default() {
                accounts.insert(TopicPartition::new(topic.as_str(), partition), account);
            }
        }
        Some(accounts)
    }

    /// An outage of the store or of the target has an alarm of its own.
    async fn save(&self, accounts: &Accounts) -> Option<()> {
        let (topic_ids, mut saved) = (self.topic_ids().await?, Saved::new());
        for (id, account) in accounts {
            if let Some(topic_id) = topic_ids.get(&id.topic) {
                saved.entry(topic_id.clone()).or_default().insert(id.partition, *account);
            }
        }
        self.store.put(&self.path(), serde_json::to_vec(&saved).ok()?.into()).await.ok().map(drop)
    }

    async fn topic_ids(&self) -> Option<BTreeMap<String, String>> {
        let topics = Vec::from_iter(self.link.mirror.topics());
        let found = self.link.target.client.metadata(&topics).await.ok()?.topics.into_iter();
        Some(
            found
                .filter(|(_, topic)| !topic.topic_id.is_nil())
                .map(|(name, topic)| (name, topic.topic_id.to_string()))
                .collect(),
        )
    }

    fn path(&self) -> Path {
        Path::from(format!("linker/forwarded/{}.json", self.link.family()))
    }
}
