//! Delays the offset sync of a group that writes mirrored topics. After a failover, a group that resumed ahead of its
//! mirrored output would never write the missing records to the target.
//!
//! The group has written the output of a commit before that commit. So the end offsets of its output topics are read
//! after its committed offsets, and those offsets are synced once the mirror has reached these ends.

use towpath_linker_base::cluster::offsets;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_groups::positions::{Committed, ends};
use towpath_plans::topics::identity::TopicPhase;
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::OffsetSpec;

use crate::link::Link;
use crate::moves::group::LinkedGroup;
use crate::moves::group::owning_links::{Ends, OwningLink};

#[derive(Default)]
pub(super) struct OutputDelay {
    /// The latest offsets whose output is mirrored.
    released: Committed,
    waiting: Option<WaitingOffsets>,
}

struct WaitingOffsets {
    committed: Committed,
    output_ends: Ends,
}

impl OutputDelay {
    pub fn is_waiting(&self) -> bool {
        self.waiting.is_some()
    }

    /// The offsets that may be synced now, given the `current` ones.
    ///
    /// # Errors
    /// A cluster does not respond.
    pub async fn release(
        &mut self,
        group: &LinkedGroup,
        current: Committed,
    ) -> Result<Committed, LinkerError> {
        let topics = linked_outputs(group);
        if topics.is_empty() {
            *self = OutputDelay::default();
            return Ok(current);
        }
        // The older offsets keep waiting, because a lagging mirror would never reach the ends of the newest ones.
        self.release_if_mirrored(group, &topics).await?;
        if self.waiting.is_none() && self.released != current {
            let output_ends = source_ends(group, &topics).await?;
            self.waiting = Some(WaitingOffsets { committed: current.clone(), output_ends });
            self.release_if_mirrored(group, &topics).await?;
        }
        let mut released = self.released.clone();
        // An offset that was deleted or reset to an earlier record does not wait.
        released.retain(|id, _| current.contains_key(id));
        for (id, now) in current {
            if let Some(earlier) = released.get_mut(&id).filter(|earlier| now.offset < earlier.offset) {
                *earlier = now;
            }
        }
        Ok(released)
    }

    async fn release_if_mirrored(
        &mut self,
        group: &LinkedGroup,
        topics: &[String],
    ) -> Result<(), LinkerError> {
        let Some(waiting) = &mut self.waiting else { return Ok(()) };
        waiting.output_ends.retain(|id, _| topics.contains(&id.topic));
        // The owning link may have failed over, or may not have started yet.
        let Ok(by_link) = group.topics.by_owning_link(&waiting.output_ends) else { return Ok(()) };
        for (OwningLink { link, .. }, ends) in by_link {
            if !is_mirrored(&link, &ends).await? {
                return Ok(());
            }
        }
        self.released = std::mem::take(&mut waiting.committed);
        self.waiting = None;
        Ok(())
    }
}

/// The group's output topics that any link mirrors, whether or not that link is running.
fn linked_outputs(group: &LinkedGroup) -> Vec<String> {
    let mut topics = group.topics.written(&group.group);
    if topics.is_empty() {
        return topics;
    }
    group.link.journal.with(|recorded| {
        topics.retain(|topic| {
            recorded
                .linked_topic(group.link.family(), topic)
                .is_some_and(|it| it.phase == TopicPhase::Mirrored)
        });
    });
    let changes = group.topics.known_changes();
    topics.retain(|topic| !changes.contains(topic));
    topics
}

/// The partitions come from the metadata, because the mirror lacks those that have had no leader since its start.
async fn source_ends(group: &LinkedGroup, topics: &[String]) -> Result<Ends, LinkerError> {
    let source = &group.link.source.client;
    let metadata =
        source.metadata(topics).await.map_err(LinkerError::cluster(Side::Source, "look up topics"))?;
    let mut ids = Vec::new();
    for (name, topic) in &metadata.topics {
        ids.extend(
            topic.partitions.iter().map(|partition| TopicPartition::new(name.as_str(), partition.index)),
        );
    }
    let mut ends = ends(source, Side::Source, &ids).await?;
    ends.retain(|_, end| *end > 0);
    Ok(ends)
}

async fn is_mirrored(link: &Link, ends: &Ends) -> Result<bool, LinkerError> {
    let mirror = &link.mirror;
    let is_before_end = |id: &TopicPartition, offset: i64| ends.get(id).is_some_and(|end| offset < *end);
    // A halted partition has its own alarm.
    if !matches!(mirror.behind(Side::Source, ends), Ok(None))
        || mirror
            .strays_waiting()
            .iter()
            .any(|(id, side, it)| *side == Side::Source && is_before_end(id, it.start))
    {
        return Ok(false);
    }
    if mirror.produces() {
        return Ok(true);
    }
    // The bundled broker gets open transactions too, which a failover aborts.
    let ids = Vec::from_iter(ends.keys().cloned());
    let stable = offsets(&link.target.client, Side::Target, &ids, OffsetSpec::ReadCommittedLatest).await?;
    Ok(!stable.iter().any(|(id, stable)| is_before_end(id, *stable)))
}
