//! The owning link of each topic that a group consumes, which translates the group's offsets: the family's
//! own link, or the link of a family whose topics the plan uses.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::RwLock;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_mirror::MirroredPartition;
use towpath_linker_mirror::diff::Diff;
use towpath_linker_mirror::translate::Untranslatable;
use towpath_plans::commit_metadata::may_copy;
use towpath_plans::model::{GroupPlan, Uncommitted};
use towpath_plans::topics::is_state_topic;
use towpath_plans::transition::{
    FinalPosition, GroupMove, MoveKind, PartitionBounds, Position, final_positions,
};
use towpath_wire::client::TopicPartition;

use crate::link::Link;

/// End offsets by partition.
pub type Ends = BTreeMap<TopicPartition, i64>;

/// A running link and its diff.
#[derive(Clone)]
pub struct OwningLink {
    pub(in crate::moves) link: Arc<Link>,
    pub(in crate::moves) diff: Arc<Diff>,
}

/// The service's running links, by family. A link can start or stop while another family's group moves, so
/// callers must not cache it.
#[derive(Clone, Default)]
pub struct OwningLinks(Arc<RwLock<BTreeMap<String, OwningLink>>>);

impl OwningLinks {
    pub fn add(&self, link: Arc<Link>, diff: Arc<Diff>) {
        self.0.write().insert(link.family().to_owned(), OwningLink { link, diff });
    }

    pub fn remove(&self, family: &str) {
        self.0.write().remove(family);
    }

    /// The link of any family, if it runs.
    pub fn link_of(&self, family: &str) -> Option<Arc<Link>> {
        self.0.read().get(family).map(|owner| owner.link.clone())
    }
}

/// The topics that a family's groups may consume: the family's own, and those under the plan's `uses:`.
#[derive(Clone)]
pub struct Topics {
    link: Arc<Link>,
    diff: Arc<Diff>,
    /// The links of all families.
    running: OwningLinks,
    /// By used topic: the family that last mirrored it. Each status poll of a shared group looks up every
    /// partition, and must not search all links for each.
    last_owners: Arc<RwLock<BTreeMap<String, String>>>,
}

impl Topics {
    pub fn new(link: Arc<Link>, diff: Arc<Diff>, running: OwningLinks) -> Topics {
        Topics { link, diff, running, last_owners: Arc::default() }
    }

    /// The running links that may mirror these topics: the family's own first, then those of other families.
    pub fn owning_links(&self) -> Vec<OwningLink> {
        let own = OwningLink { link: self.link.clone(), diff: self.diff.clone() };
        let mut owning_links = vec![own];
        if self.link.plan.uses.is_empty() {
            return owning_links;
        }
        let running = self.running.0.read();
        owning_links.extend(running.values().filter(|other| self.may_use(&other.link)).cloned());
        owning_links
    }

    fn may_use(&self, other: &Link) -> bool {
        other.family() != self.link.family()
            && other.source.id == self.link.source.id
            && other.target.id == self.link.target.id
    }

    /// The link of any family, if it runs.
    pub fn link_of(&self, family: &str) -> Option<Arc<Link>> {
        self.running.link_of(family)
    }

    /// Maps each mirrored topic under the plan's `topics:` or `uses:` to the family that owns it, even if
    /// that family's link is not running.
    pub fn mirrored(&self) -> BTreeMap<String, String> {
        let link = &self.link;
        let own = link.mirror.partitions().into_iter();
        let own = own.map(|placed| (placed.replicator.id.topic.clone(), link.family().to_owned()));
        let mut mirrored: BTreeMap<String, String> = own.collect();
        link.journal.with(|recorded| {
            for topic in &link.plan.uses {
                let found = recorded.owning_link_of(topic, link.family(), &link.source.id, &link.target.id);
                mirrored.extend(found.map(|family| (topic.clone(), family.to_owned())));
            }
        });
        mirrored
    }

    /// The partitions of these topics that a running link mirrors.
    pub fn placed_of(&self, topics: &[String]) -> Vec<MirroredPartition> {
        let owning_links = self.owning_links();
        let placed = owning_links.iter().flat_map(|owning_link| owning_link.link.mirror.partitions());
        let read = |topic: &String| topics.contains(topic) && self.may_read(topic);
        placed.filter(|placed| read(&placed.replicator.id.topic)).collect()
    }

    /// The topics under the group's `writes:`, and the mirrored internal topics that `streams:` implies.
    pub fn written(&self, group: &GroupPlan) -> Vec<String> {
        let mut written = group.writes.clone();
        if group.streams.is_some() {
            let mirrored = self.link.mirror.topics().into_iter();
            written
                .extend(mirrored.filter(|topic| group.is_writer_of(topic) && !group.writes.contains(topic)));
        }
        written
    }

    /// The mirrored partitions of [`Topics::written`].
    pub fn written_partitions(&self, group: &GroupPlan) -> Vec<TopicPartition> {
        let written = self.written(group);
        if written.is_empty() {
            return Vec::new();
        }
        self.placed_of(&written).iter().map(|placed| placed.replicator.id.clone()).collect()
    }

    /// The changelog topics under the group's `writes:` that are mirrored one way, from the source. A Kafka
    /// Streams application restores its state from them, so a cutover needs them as complete as the topics
    /// that the group reads.
    pub fn changelogs(&self, group: &GroupPlan) -> Vec<String> {
        let is_one_way = |topic: &str| {
            let owning_link = self.owning_link_of(&TopicPartition::new(topic, 0));
            owning_link.is_some_and(|(OwningLink { link, .. }, _)| {
                link.mirror.origin() == Side::Source && !link.mirrors_both_ways()
            })
        };
        let changelogs = self.written(group).into_iter().filter(|topic| is_state_topic(&group.name, topic));
        changelogs.filter(|topic| is_one_way(topic)).collect()
    }

    /// The written topics that a Kafka target receives only through the mirror so far. The application's new
    /// output would overtake the records that are not mirrored yet.
    pub fn one_way_outputs(&self, group: &GroupPlan) -> Vec<String> {
        let mut written = self.written(group);
        written.retain(|topic| {
            let owning_link = self.owning_link_of(&TopicPartition::new(topic.as_str(), 0));
            owning_link.is_some_and(|(OwningLink { link, .. }, _)| {
                link.mirror.is_early_write(Side::Target, &link.journal)
            })
        });
        written
    }

    /// Every partition that is mirrored now and that a group may read, whether it has committed there or not.
    pub fn may_commit_in(&self) -> Vec<TopicPartition> {
        let owning_links = self.owning_links().into_iter();
        let ids = owning_links.flat_map(|owning_link| owning_link.link.mirror.partitions());
        let ids = ids.map(|placed| placed.replicator.id.clone());
        ids.filter(|id| self.may_read(&id.topic)).collect()
    }

    /// The topics on the bundled broker whose offsets differ from the source's, after direct writes or
    /// unpadded transactions.
    pub fn shifted(&self) -> BTreeSet<String> {
        let is_shifted = |placed: &MirroredPartition| {
            placed.replicator.mapping().is_some_and(|mapping| mapping.lock().is_shifted())
        };
        self.written_back().filter(is_shifted).map(|placed| placed.replicator.id.topic.clone()).collect()
    }

    /// For each partition that is written back without a shift: the offset that both clusters have reached.
    pub fn identical_ends(&self) -> Ends {
        let end = |placed: MirroredPartition| {
            Some((placed.replicator.id.clone(), placed.replicator.mapping()?.lock().identical_end()?))
        };
        self.written_back().filter_map(end).collect()
    }

    fn written_back(&self) -> impl Iterator<Item = MirroredPartition> {
        let links =
            self.owning_links().into_iter().filter(|owner| owner.link.mirror.origin() == Side::Target);
        links
            .flat_map(|owner| owner.link.mirror.partitions())
            .filter(|placed| self.may_read(&placed.replicator.id.topic))
    }

    /// Every partition of these topics.
    ///
    /// # Errors
    /// No running link mirrors one of the topics. A group must not move without it.
    pub fn partitions_of(&self, topics: &[String]) -> Result<Vec<TopicPartition>, LinkerError> {
        let placed = self.placed_of(topics);
        for topic in topics {
            if !placed.iter().any(|placed| placed.replicator.id.topic == *topic) {
                return Err(self.not_mirrored_error(topic));
            }
        }
        Ok(placed.iter().map(|placed| placed.replicator.id.clone()).collect())
    }

    /// The partitions of these topics that the move in progress includes.
    ///
    /// # Errors
    /// As [`Topics::partitions_of`].
    pub fn moving(&self, topics: &[String], record: &GroupMove) -> Result<Vec<TopicPartition>, LinkerError> {
        let mut partitions = self.partitions_of(topics)?;
        partitions.retain(|id| record.moves(id.partition));
        Ok(partitions)
    }

    /// The link that mirrors a partition now.
    pub fn owning_link_of(&self, id: &TopicPartition) -> Option<(OwningLink, MirroredPartition)> {
        let with_partition = |owning_link: OwningLink| {
            let placed = owning_link.link.mirror.partition(id)?;
            Some((owning_link, placed))
        };
        if let Some(found) = self.last_owner(&id.topic).and_then(with_partition) {
            return Some(found);
        }
        if !self.may_read(&id.topic) {
            return None;
        }
        let own = OwningLink { link: self.link.clone(), diff: self.diff.clone() };
        if let Some(found) = with_partition(own) {
            return Some(found);
        }
        let (owner, placed) = self.owning_links().into_iter().find_map(with_partition)?;
        self.last_owners.write().insert(id.topic.clone(), owner.link.family().to_owned());
        Some((owner, placed))
    }

    fn last_owner(&self, topic: &str) -> Option<OwningLink> {
        let last_owners = self.last_owners.read();
        let family = last_owners.get(topic)?;
        self.running.0.read().get(family).filter(|owner| self.may_use(&owner.link)).cloned()
    }

    /// The partition's mirror, if its owning link is running.
    pub fn placed(&self, id: &TopicPartition) -> Option<MirroredPartition> {
        self.owning_link_of(id).map(|(_, placed)| placed)
    }

    /// The target's last known log start offset; `None` if the partition is not mirrored.
    pub fn target_log_start(&self, topic: &str, partition: i32) -> Option<i64> {
        Some(self.placed(&TopicPartition::new(topic, partition))?.replicator.positions().target_log_start)
    }

    /// Translates a committed offset on `side` to the other side, with the offset map of the owning link.
    ///
    /// # Errors
    /// The partition is not mirrored, or not yet up to this offset.
    pub fn translate(&self, side: Side, id: &TopicPartition, offset: i64) -> Result<i64, Untranslatable> {
        match self.owning_link_of(id) {
            Some((owning_link, _)) => owning_link.link.translator.resumes_at(side, id, offset),
            None => self.link.translator.resumes_at(side, id, offset),
        }
    }

    /// Like [`Topics::translate`], for the offset sync of a group that is still consuming and may be ahead of
    /// the mirror.
    ///
    /// # Errors
    /// [`Untranslatable`], with the reason.
    pub fn translate_for_sync(
        &self,
        side: Side,
        id: &TopicPartition,
        offset: i64,
    ) -> Result<i64, Untranslatable> {
        let owning_link = self.owning_link_of(id).map(|(owning_link, _)| owning_link.link);
        owning_link.as_ref().unwrap_or(&self.link).translator.resumes_by_now(side, id, offset)
    }

    /// The metadata for the copy of an offset that a consuming group has committed on `side`. `there` is the
    /// translation of that offset.
    ///
    /// A copy is used after the loss of `side`. If the mirror reads that side, the metadata may list records that
    /// were never mirrored, and whose offsets other records then take.
    pub fn metadata_for_sync(&self, side: Side, committed: &Position, there: i64) -> Option<String> {
        let is_identical = || {
            let id = TopicPartition::new(committed.topic.as_str(), committed.partition);
            let Some((OwningLink { link, .. }, _)) = self.owning_link_of(&id) else { return false };
            there == committed.offset
                && link.mirror.origin() != side
                && link.translator.is_identical_from(side, &id, committed.offset, None)
        };
        if may_copy(committed.metadata.as_deref(), is_identical) { committed.metadata.clone() } else { None }
    }

    /// The group's final offsets for the partitions in `bounds`; see [`final_positions`]. `ends_at_stop` has the
    /// high watermarks after the members had stopped, if they are known.
    ///
    /// # Errors
    /// Lists the offsets that cannot be translated, with the reasons.
    pub fn finals(
        &self,
        group: &GroupPlan,
        verb: MoveKind,
        bounds: &[PartitionBounds],
        committed: &[Position],
        ends_at_stop: Option<&Ends>,
    ) -> Result<Vec<FinalPosition>, String> {
        let (side, rule) = match verb {
            MoveKind::Cutover => (Side::Source, group.uncommitted),
            MoveKind::Rollback => (Side::Target, Uncommitted::NoPosition),
        };
        let translate = |topic: &str, partition: i32, offset: i64| {
            let id = TopicPartition::new(topic, partition);
            self.translate(side, &id, offset).map_err(|error| error.reason)
        };
        let is_identical_from = |topic: &str, partition: i32, offset: i64| {
            let id = TopicPartition::new(topic, partition);
            let read_to = ends_at_stop.and_then(|ends| ends.get(&id).copied());
            self.owning_link_of(&id).is_some_and(|(owning_link, _)| {
                owning_link.link.translator.is_identical_from(side, &id, offset, read_to)
            })
        };
        // These are read first, because a later offset map can show fewer repeats than the translation has.
        let mut repeated_ends = BTreeMap::new();
        for at in committed {
            let id = TopicPartition::new(at.topic.as_str(), at.partition);
            if let Some((owning_link, _)) = self.owning_link_of(&id)
                && let Some(repeated) = owning_link.link.translator.repeated(side, &id, at.offset)
            {
                repeated_ends.insert(id, repeated.end);
            }
        }
        let finals = final_positions(verb, rule, bounds, committed, translate, is_identical_from);
        let mut finals = finals.map_err(|failed| {
            let failed: Vec<String> = failed.iter().map(ToString::to_string).collect();
            format!("cannot translate these committed offsets: {}", failed.join("; "))
        })?;
        for at in &mut finals {
            let resumes_at = at.offset_on(side.other());
            if let Some(&end) = repeated_ends.get(&TopicPartition::new(at.topic.as_str(), at.partition))
                && end > resumes_at
            {
                at.repeated_offsets = Some(end.abs_diff(resumes_at));
            }
        }
        Ok(finals)
    }

    /// Groups `ends` by owning link.
    ///
    /// # Errors
    /// No running link mirrors one of the partitions.
    pub fn by_owning_link(&self, ends: &Ends) -> Result<Vec<(OwningLink, Ends)>, LinkerError> {
        let mut by_family: BTreeMap<String, (OwningLink, Ends)> = BTreeMap::new();
        for (id, end) in ends {
            let (owning_link, _) =
                self.owning_link_of(id).ok_or_else(|| self.not_mirrored_error(&id.topic))?;
            let family = owning_link.link.family().to_owned();
            by_family.entry(family).or_insert((owning_link, Ends::new())).1.insert(id.clone(), *end);
        }
        Ok(by_family.into_values().collect())
    }

    /// Whether the topic belongs to another family whose link is not running, so that its offsets cannot be
    /// translated yet.
    pub fn waits_for_owning_link(&self, id: &TopicPartition) -> bool {
        self.link.plan.uses.contains(&id.topic) && self.placed(id).is_none()
    }

    pub fn not_mirrored_error(&self, topic: &str) -> LinkerError {
        let (problem, family) = match self.mirrored().remove(topic) {
            Some(family) => (format!("{topic} is mirrored by family {family}, which is not running"), family),
            None => (format!("{topic} is not mirrored"), self.link.family().to_owned()),
        };
        LinkerError::refused(problem, format!("check `towpath status {family}`"))
    }

    fn may_read(&self, topic: &str) -> bool {
        self.link.plan.mirrors(topic) || self.link.plan.uses.iter().any(|used| used == topic)
    }
}
