//! The mirror's part of `offsets: identical`: when a partition waits for [`super::filling`], and the padding
//! around direct writes.
//!
//! [`super::producer`] pads the side that it writes. But a transactional producer that has not been
//! redeployed yet leaves gaps on that side, so the side that receives the copies of its records needs padding
//! too.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use tokio::sync::watch;
use towpath_linker_base::error::Side;
use towpath_plans::gates::is_internal_topic;
use towpath_plans::offsets::PADDING_MAX;
use towpath_wire::client::admin::{OffsetSpec, list_offset};
use towpath_wire::client::{ClientError, To, TopicPartition};

use super::empty_transactions::{EmptyTransactions, ROUND_MAX};
use super::padding::{self, MARKERS_MAX, RETRY_DENIED_AFTER};
use crate::maps::{Alignment, Both, OffsetMapping};
use crate::partition::replicator::{Direction, Replicator};
use crate::{Mirror, MirroredPartition};

/// The number of partitions that are filled, or padded around direct writes, at the same time.
pub(crate) const SLOTS: usize = 4;
/// After a failure, copies do not wait for padding for this long, because their delay can reorder keys.
const SUSPENDED_FOR: Duration = Duration::from_secs(10);

/// A partition always uses the same transactional IDs, so that their initialization aborts what a crash has
/// left open.
pub(crate) fn slot_of(id: &TopicPartition) -> usize {
    (id.topic.bytes().map(usize::from).sum::<usize>() + id.partition.unsigned_abs() as usize) % SLOTS
}

#[derive(Default)]
pub(crate) struct CopyPadding {
    producers: Option<EmptyTransactions>,
    not_before: Duration,
    /// After WriteTxnMarkers was rejected, the slower empty transactions are used until this time.
    markers_not_before: Duration,
}

impl Mirror {
    /// The internal topics of Kafka Streams never keep their offsets. They are purged or heavily compacted,
    /// and only Streams reads them.
    pub fn is_streams_topic(&self, topic: &str) -> bool {
        self.streams_applications.iter().any(|application| is_internal_topic(application, topic))
    }

    /// Whether the plan asks for identical offsets in this topic of a Kafka target.
    pub fn keeps_offsets_of(&self, topic: &str) -> bool {
        self.identical_offsets
            && !self.is_streams_topic(topic)
            && !self.translated_topics.iter().any(|listed| listed == topic)
    }

    /// The topics with a partition that waits for its filling.
    pub fn filling_topics(&self) -> BTreeSet<String> {
        let mut topics = BTreeSet::new();
        for MirroredPartition { replicator, .. } in self.partitions() {
            if replicator.mapping().is_some_and(|mapping| mapping.lock().is_filling()) {
                topics.insert(replicator.id.topic.clone());
            }
        }
        topics
    }

    /// Changes when the filling of a partition ends.
    pub fn filled(&self) -> watch::Receiver<()> {
        self.filled.subscribe()
    }

    /// Applies the plan's `offsets` to a partition that is not fetched yet.
    pub fn align(&self, id: &TopicPartition, mapping: &mut OffsetMapping) {
        let is_unwritten = mapping.author(Side::Target).is_none();
        let needs_filling = match self.direction() {
            Direction::Forward => is_unwritten,
            // The topic has joined the plan after the producer cutover.
            Direction::Back => {
                is_unwritten
                    && mapping.author(Side::Source).is_none()
                    && mapping.end().source > mapping.end().target
            }
        };
        let keeps_offsets = self.keeps_offsets_of(&id.topic);
        let alignment = match mapping.alignment() {
            Some(Alignment::Identical) if !keeps_offsets => Alignment::Abandoned,
            None | Some(Alignment::Abandoned) if keeps_offsets && needs_filling => {
                Alignment::Filling { since_ms: self.env.now_ms() }
            }
            None | Some(Alignment::Abandoned) if keeps_offsets => Alignment::Identical,
            // Without an alignment, the partition would be padded like the write-back of the bundled broker.
            None if self.identical_offsets => Alignment::Abandoned,
            _ => return,
        };
        mapping.set_alignment(alignment);
    }

    /// Starts to mirror a partition whose logs start at these offsets.
    pub fn end_filling(&self, replicator: &Replicator, start: Both<i64>, alignment: Alignment) {
        let Some(mut mapping) = replicator.mapping().map(|mapping| mapping.lock()) else { return };
        mapping.end_filling(start, alignment);
        for side in [Side::Source, Side::Target] {
            replicator.starts_at(side, start[side]);
        }
        replicator.turn(self.direction(), &mapping, 0);
        self.mark_outcome_unknown(replicator, &mut mapping);
        self.maps.request_save();
        self.filled.send_replace(());
    }

    /// Continues the filling if retention has advanced the source's log start offset before the first fetch.
    /// Returns whether it does.
    pub(crate) fn fill_again(&self, replicator: &Replicator) -> bool {
        let Some(mut mapping) = replicator.mapping().map(|mapping| mapping.lock()) else { return false };
        let is_unread = mapping.was_filled() && replicator.positions().origin_answered_ms == 0;
        if !is_unread || self.direction() == Direction::Back || mapping.start() != mapping.end() {
            return false;
        }
        mapping.set_alignment(Alignment::Filling { since_ms: self.env.now_ms() });
        self.mark_outcome_unknown(replicator, &mut mapping);
        true
    }

    /// Pads the origin where the other side's log ends with the markers or aborted records of direct writes.
    pub async fn pad_origin(&self) {
        let origin = self.origin();
        let due = |replicator: &Replicator| {
            let mapping = replicator.mapping()?.lock();
            let end = mapping.end()[origin.other()];
            let is_due = mapping.keeps_offsets()
                && !mapping.awaits_copies(origin)
                && (1..=PADDING_MAX).contains(&(end - replicator.positions().of(origin).end))
                && replicator.halted().is_none();
            is_due.then_some(end)
        };
        let mut behind = self.partitions();
        behind.retain(|mirrored| due(&mirrored.replicator).is_some());
        let mut rounds = Vec::new();
        for MirroredPartition { replicator, .. } in &behind {
            rounds.push(async move {
                let _copying = replicator.copying.lock().await;
                if let Some(end) = due(replicator)
                    && self.origin() == origin
                    && !self.is_flushing()
                {
                    self.pad_up_to(origin, &replicator.id, end).await;
                }
            });
        }
        join_all(rounds).await;
    }

    /// Pads a log until it ends at `offset`. The caller holds the partition's lock `copying`. After a failure
    /// the offsets part, which raises an alarm.
    pub(crate) async fn pad_up_to(&self, side: Side, id: &TopicPartition, offset: i64) {
        let (client, slot) = (self.client(side), slot_of(id));
        let missing = async || {
            let missing = offset - list_offset(client, id, OffsetSpec::LogEnd).await?.offset;
            Ok::<_, ClientError>((1..=PADDING_MAX).contains(&missing).then_some(missing))
        };
        if matches!(missing().await, Ok(None)) {
            return;
        }
        let padding = &mut *self.padding.of_copies[side][slot].lock().await;
        while self.env.elapsed() >= padding.markers_not_before
            && let Ok(missing) = missing().await
        {
            let Some(missing) = missing else { return };
            let count = missing.min(MARKERS_MAX);
            let request = padding::request([(id, count)].into_iter(), self.env.now_ms());
            let leader = To::Leader(id.topic.clone(), id.partition);
            let response = client.send(leader.clone(), request).await;
            match response.and_then(|response| padding::check_written(&response, id, count)) {
                Ok(()) if count == missing => return,
                Ok(()) => {}
                Err(error)
                    if error.is_unsupported() || error.code().is_some_and(|code| !code.is_retriable()) =>
                {
                    padding.markers_not_before = self.env.elapsed() + RETRY_DENIED_AFTER;
                }
                // Empty transactions are least exact while brokers restart, so only this gap uses them.
                Err(_) => {
                    client.forget_route(&leader);
                    break;
                }
            }
        }
        if self.env.elapsed() < padding.not_before {
            return;
        }
        let producers = padding
            .producers
            .get_or_insert_with(|| EmptyTransactions::new(client, &self.link, &format!("copies-{slot}")));
        let padded = async {
            producers.write(&[]).await?;
            while let Some(missing) = missing().await? {
                producers.write(&[(id.clone(), missing.min(ROUND_MAX))]).await?;
            }
            Ok::<_, ClientError>(())
        };
        if let Err(error) = padded.await {
            tracing::info!(%side, partition = %id, %error, "cannot pad the gaps of direct writes");
            padding.not_before = self.env.elapsed() + SUSPENDED_FOR;
        }
    }
}
