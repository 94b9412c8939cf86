//! Collects the observations that the gates evaluate. If an observation fails, it is omitted and its gate is
//! inconclusive.

mod application;
mod clock;
mod consumers;
mod dirty_reads;
mod hidden_offsets;
mod offsets_log;
mod other_topics;
mod outputs;
mod pending_commits;
mod permissions;
pub(super) mod ready;
pub(crate) mod record_search;
mod rolling;
mod schemas;
pub(super) mod shared;
mod soak;
mod streams;
mod transactions;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use towpath_plans::gates::{
    ClockSkewObserved, DiffObserved, GateName, LagObserved, MemberlessObserved, MembersObserved,
    Observations, Observed, OutputObserved, OutsideObserved, PositionsObserved, RollbackWindowObserved,
    SeatsObserved, UncommittedObserved, Unobservable, UnsupportedGroup,
};
use towpath_plans::model::{GroupPlan, Uncommitted};
use towpath_plans::rollout::{Subscription, topics_without_member};
use towpath_plans::topics::identity::ChangedTopic;
use towpath_plans::topics::is_state_topic;
use towpath_plans::transition::{GroupMove, LinkState, MoveKind, PartitionBounds, Position, Untranslated};
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::{OffsetSpec, group_hash};
use towpath_wire::private::{LINK_GROUP, LinkGroupState};

use self::clock::Ahead;
use self::consumers::Consumers;
pub(crate) use self::rolling::not_forwardable;
pub(crate) use self::streams::{has_stream_time, is_own as is_own_topic};
use super::batching::FamilyGroups;
use super::group::owning_links::{OwningLink, Topics};
use super::source_side::SourceSide;
pub(crate) use towpath_linker_base::cluster::OFFSETS_TOPIC;
use towpath_linker_base::cluster::{GroupSettings, offsets};
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::files;
use towpath_linker_base::safeguard::Safeguard;
use towpath_linker_groups::holder::{Holder, opaque_assignor};
use towpath_linker_groups::instances::GroupTopics;
use towpath_linker_groups::memberless::GroupCommits;
use towpath_linker_groups::members::{self, Members, subscription_of};
use towpath_linker_groups::positions::{bounds, ends};
use towpath_linker_groups::route::{TargetGroup, held, is_forwarded};
use towpath_linker_groups::seats::Seats;
use towpath_linker_mirror::MirroredPartition;

use crate::link::Link;
use crate::link::access::sync::Access;
use crate::producers::forwards;

/// How long to wait for the end of a rebalance, which hides the subscriptions.
const SETTLE_MAX: Duration = Duration::from_secs(5);
const SETTLE_AGAIN: Duration = Duration::from_millis(100);
/// Even an idle mirror fetches every two seconds, so an older response does not show the current lag.
const LAG_FRESH_MS: i64 = 5_000;
/// A shared group may read the topics of thousands of families.
const COMPARISONS_AT_ONCE: usize = 32;

/// Observes one group and its topics on both clusters. It changes nothing there, and is independent of the
/// steps of a move.
pub struct Observer<'a> {
    pub family: &'a FamilyGroups,
    pub link: &'a Link,
    pub access: Option<&'a Access>,
    pub group: &'a GroupPlan,
    pub topics: &'a Topics,
    pub source: &'a SourceSide,
    pub target: &'a TargetGroup,
    pub commits: &'a Mutex<GroupCommits>,
    pub missing_topics: &'a Mutex<BTreeSet<String>>,
}

/// What was observed for one evaluation of the gates.
pub struct Snapshot {
    pub seen: Observations,
    /// The mirrored partitions of the group's topics.
    pub partitions: BTreeSet<TopicPartition>,
    /// The end offsets of partitions that have neither a committed offset nor a record.
    pub empty: BTreeMap<TopicPartition, i64>,
}

/// The group on the side that it leaves, and its held members on the target.
struct Seen {
    members: MembersObserved,
    /// The assignor of the live members, if the coordinator reports one.
    assignor: Option<String>,
    memberless_commits: Option<MemberlessObserved>,
    unsupported_group: Option<UnsupportedGroup>,
    seats: Option<SeatsObserved>,
    target_seats: Option<SeatsObserved>,
    /// Topics with old committed offsets that no current member subscribes to.
    unread: BTreeSet<String>,
    /// The committed offsets on the side that the group leaves.
    committed: Vec<Position>,
    /// `committed`, as offsets of the source.
    positions: Vec<Position>,
    /// The bundled broker returns its time when it describes a group.
    target_clock: Option<Ahead>,
}

/// The offset ranges of the partitions that move.
#[derive(Default)]
struct Logs {
    /// If a topic was deleted or re-created, its offsets mean nothing, and no range is listed.
    changed_topic: Option<ChangedTopic>,
    /// On the side that the group leaves.
    bounds: Vec<PartitionBounds>,
    /// The target's log start offsets, before a cutover.
    target_starts: BTreeMap<TopicPartition, i64>,
}

fn partition_count(owning_links: &[OwningLink]) -> usize {
    owning_links.iter().map(|owner| owner.link.mirror.partition_count()).sum()
}

impl Observer<'_> {
    /// Collects the observations for the gates of a move.
    ///
    /// # Errors
    /// The group cannot be described, for another reason than a missing permission.
    pub async fn observe(
        &self,
        verb: MoveKind,
        record: &GroupMove,
        group_settings: Option<&GroupSettings>,
        with_producers: bool,
    ) -> Result<Snapshot, LinkerError> {
        let mut owning_links = self.topics.owning_links();
        owning_links.retain(|owner| {
            owner.link.family() == self.link.family() || self.link.plan.reads_from(&owner.link.plan)
        });
        for links in owning_links.chunks(COMPARISONS_AT_ONCE) {
            let mut comparisons = Vec::new();
            for owner in links {
                comparisons.push(owner.link.topic_sync.refresh_for_gates());
            }
            join_all(comparisons).await;
        }
        let observed = loop {
            let before = partition_count(&owning_links);
            let observed = self.observe_all(verb, record, group_settings, with_producers).await;
            // The observations do not cover a partition that was added meanwhile.
            if partition_count(&owning_links) <= before {
                break observed;
            }
        };
        match observed {
            Err(refused) => Ok(Snapshot {
                seen: self.only_permissions(verb, refused).await?,
                partitions: BTreeSet::new(),
                empty: BTreeMap::new(),
            }),
            seen => seen,
        }
    }

    async fn observe_all(
        &self,
        verb: MoveKind,
        record: &GroupMove,
        group_settings: Option<&GroupSettings>,
        with_producers: bool,
    ) -> Result<Snapshot, LinkerError> {
        let group = match verb {
            MoveKind::Cutover => self.seen_at_source(record).await?,
            MoveKind::Rollback => self.seen_at_target(record).await?,
        };
        let topics = group.members.topics.clone();
        let placed = self.topics.placed_of(&topics);
        let ids = placed.iter().map(|placed| placed.replicator.id.clone());
        let partitions: Vec<TopicPartition> = ids.filter(|id| record.moves(id.partition)).collect();
        let members = Some(self.now(group.members.clone()));
        let mut unread = unread(&partitions, &group.positions);
        // A rollback needs no record of a topic that the members no longer subscribe to.
        unread.retain(|id, _| !group.unread.contains(&id.topic));
        let unobservable = Mutex::new(Vec::new());
        let (transactions, permissions, clock_skew, evidence, way_back, logs, application, access) = tokio::join!(
            self.seen(
                "open transactions",
                GateName::OpenTransactions,
                &unobservable,
                Box::pin(self.open_transactions(verb, &partitions))
            ),
            self.seen("permissions", GateName::Permissions, &unobservable, self.permissions(verb)),
            self.seen("clocks", GateName::ClockSkew, &unobservable, self.clock_skew(group.target_clock)),
            async { self.now(self.family.is_evidence_writable().await) },
            self.seen(
                "the rollback window",
                GateName::WayBack,
                &unobservable,
                self.source.rollback_window(&unread, Duration::ZERO)
            ),
            self.seen(
                "committed offsets",
                GateName::Positions,
                &unobservable,
                Box::pin(self.logs(verb, &topics, &partitions))
            ),
            Box::pin(self.seen(
                "the application",
                GateName::ExactlyOnce,
                &unobservable,
                self.application(verb, &group, with_producers)
            )),
            async {
                let access = self.access?;
                let to = if verb == MoveKind::Cutover { Side::Target } else { Side::Source };
                self.seen(
                    "the consumers' permissions",
                    GateName::Access,
                    &unobservable,
                    access.rehearse(&self.group.name, &topics, to),
                )
                .await
            },
        );
        let way_back = way_back.map(|Observed { value: way, at_ms }| {
            let reaches = |until_ms: i64| u64::try_from(until_ms - at_ms).unwrap_or(0);
            let way =
                RollbackWindowObserved { reaches_ms: way.until_ms.map(reaches), limited_by: way.limited_by };
            Observed { value: way, at_ms }
        });
        let empty = logs.iter().flat_map(|logs| empty(&logs.value.bounds, &group.committed)).collect();
        let positions = logs.map(|logs| Observed {
            value: self.check_committed_offsets(verb, &logs.value, &group),
            at_ms: logs.at_ms,
        });
        let is_transactional = application.as_ref().is_some_and(|seen| seen.value.transactions.is_some());
        // In a joint move, each group waits for the slowest.
        let is_joint = with_producers && self.link.plan.groups.iter().any(GroupPlan::is_application);
        if is_transactional || is_joint {
            self.target.pause_limit.raise_to(self.group.application_pause_max_ms());
        }
        let changelogs =
            if verb == MoveKind::Cutover { self.topics.changelogs(self.group) } else { Vec::new() };
        let drained = [topics.as_slice(), &changelogs].concat();
        let mut awaited = drained.clone();
        if verb == MoveKind::Cutover {
            awaited.extend(self.topics.one_way_outputs(self.group));
        }
        let mut seen = Observations {
            replaced_members: 0,
            has_left: false,
            writers_wait: Safeguard::WriterMovesAlone.is_off(),
            positions,
            rebalance_delay_ms: group_settings.and_then(|settings| settings.rebalance_delay_ms),
            rebalance_delay_failure: group_settings.and_then(|settings| settings.failure.clone()),
            extra_pause_ms: 0,
            group_size_max: group_settings.and_then(|settings| settings.size_max),
            seats: group.seats.clone(),
            target_seats: group.target_seats.clone(),
            open_files: match files::observed() {
                Ok(open) => Some(self.now(open)),
                Err(cause) => {
                    unobservable.lock().push(cause);
                    None
                }
            },
            lag: self.lag(&awaited, &self.topics.placed_of(&awaited)),
            diff: Some(self.now(self.compared(&drained))),
            transactions,
            members,
            memberless_commits: group.memberless_commits,
            unsupported_group: group.unsupported_group,
            application,
            dirty_read: None,
            unobservable: Vec::new(),
            paused: self.paused(verb, &awaited),
            mirrored: self.topics.mirrored(),
            target_hides_acls: permissions.as_ref().is_some_and(|seen| seen.value.target_hides_acls),
            permissions: permissions
                .map(|Observed { value, at_ms }| Observed { value: value.checked, at_ms }),
            clock_skew,
            evidence: Some(evidence),
            way_back,
            access,
            settings: self.settings_that_differ(&topics),
            moved: self.moved_before(with_producers),
            outputs: self.outputs(verb, with_producers).await?,
        };
        // Last, because it may take seconds in which the open transactions count as lag.
        if let Some(open) = &seen.transactions
            && verb == MoveKind::Cutover
        {
            let watching = Box::pin(self.dirty_read(open, group.members.live > 0));
            match self
                .seen("reads of open transactions", GateName::OpenTransactions, &unobservable, watching)
                .await
            {
                Some(found) => seen.dirty_read = found.value,
                None => seen.transactions = None,
            }
        }
        seen.unobservable = unobservable.into_inner();
        let partitions = placed.iter().map(|placed| placed.replicator.id.clone()).collect();
        Ok(Snapshot { seen, partitions, empty })
    }

    /// The mirrored topics that the group's application writes. If `with_producers` is set, describes their
    /// state after the family's producers have moved.
    async fn outputs(
        &self,
        verb: MoveKind,
        with_producers: bool,
    ) -> Result<BTreeMap<String, OutputObserved>, LinkerError> {
        let mut outputs = BTreeMap::new();
        for topic in &self.topics.written(self.group) {
            let Some((owning_link, _)) = self.topics.owning_link_of(&TopicPartition::new(topic.as_str(), 0))
            else {
                continue;
            };
            let link = &owning_link.link;
            let moves_too = with_producers && link.family() == self.link.family();
            let output = match link.mirror.features.forwards_producers {
                false if moves_too || link.mirrors_both_ways() => OutputObserved::BothWays,
                false => OutputObserved::OneWay,
                true if moves_too && verb == MoveKind::Cutover => OutputObserved::Promoted,
                true if link.mirror.produces() && !(moves_too && verb == MoveKind::Rollback) => {
                    OutputObserved::Promoted
                }
                true if forwards(link, topic).await? => OutputObserved::Forwarded,
                true => OutputObserved::NotForwarded,
            };
            outputs.insert(topic.clone(), output);
        }
        Ok(outputs)
    }

    fn now<T>(&self, value: T) -> Observed<T> {
        Observed { value, at_ms: self.link.env.now_ms() }
    }

    /// Timestamps an observation as soon as it completes, because concurrent ones may take longer. Returns
    /// `None` if it fails.
    async fn seen<T>(
        &self,
        what: &str,
        gate: GateName,
        unobservable: &Mutex<Vec<Unobservable>>,
        observing: impl Future<Output = Result<T, LinkerError>>,
    ) -> Option<Observed<T>> {
        match observing.await {
            Ok(value) => Some(self.now(value)),
            Err(error) => {
                tracing::info!(group = self.group.name, error = error.one_line(), "cannot observe {what}");
                if error.is_unsupported() || error.is_missing_right() {
                    let (reason, fix) = error.message_and_fix();
                    unobservable.lock().push(Unobservable { gate, reason, fix });
                }
                None
            }
        }
    }

    async fn seen_at_source(&self, record: &GroupMove) -> Result<Seen, LinkerError> {
        let Consumers { members, positions, memberless_commits, unsupported_group } =
            self.consumers_at_source().await?;
        let (mut state, target_clock) = self.describe_on_target().await?;
        let subscribed = members.topics();
        let own_topics = GroupTopics { plan: &self.link.plan, subscribed: &subscribed };
        state.members.retain(|member| !own_topics.is_foreign(member));
        // After a partial cutover, the members on the target are ready for the remaining partitions.
        let waiting = match record.share_before {
            Some(_) => state.members.len() as u32,
            // An OffsetFetch request may come from a lag monitor, so it does not count as a member.
            None if self.link.mirror.features.routes_groups && !members.live.is_empty() => {
                held(&state) - state.held_fetchers
            }
            None => held(&state),
        };
        let mut observed = members_observed(&members, waiting, &positions);
        let mut topics = self.missing_topics(&members, &state);
        topics.extend(observed.topics);
        observed.topics = Vec::from_iter(topics);
        let forwarded = Vec::from_iter(members.live.iter().filter(|it| is_forwarded(&state, &it.member_id)));
        observed.forwarded = forwarded.len() as u32;
        let mut arrived = Vec::from_iter(state.members.iter().map(|it| Subscription::of(&it.topics)));
        // A Kafka target also counts the members that are about to rejoin.
        if waiting as usize > arrived.len() {
            arrived.push(Subscription::default());
        }
        arrived.extend(forwarded.into_iter().map(subscription_of));
        observed.topics_without_member = topics_without_member(&members.subscriptions(), &arrived);
        observed.cannot_stay |= observed.live > 0 && !self.source.holder().can_hold_here(&members).await?;
        let seats = Box::pin(self.source.observe_seats(&members)).await?;
        if let Some(seats) = &seats {
            observed.cannot_stay = observed.live > 0 && seats.obstacle(self.group).is_some();
        }
        let target_seats =
            if Seats::are_required(&members) { self.target.observe_seats().await? } else { None };
        Ok(Seen {
            members: observed,
            seats,
            target_seats,
            assignor: assignor(&members),
            memberless_commits,
            unsupported_group,
            unread: unsubscribed(&members, &positions),
            committed: positions.clone(),
            positions,
            target_clock,
        })
    }

    /// Lists the offset ranges on the side that the group leaves. Queries both clusters as the later steps
    /// do, so that a failing request is found before the group is stopped.
    async fn logs(
        &self,
        verb: MoveKind,
        topics: &[String],
        partitions: &[TopicPartition],
    ) -> Result<Logs, LinkerError> {
        let changed_topic = self.topics.changed_topic(verb, topics).await?;
        if changed_topic.is_some() {
            return Ok(Logs { changed_topic, ..Logs::default() });
        }
        let (source, target) = (&self.link.source.client, &self.link.target.client);
        match verb {
            MoveKind::Cutover => {
                // The target is read first. Otherwise a deletion that the link copies in between would look as
                // if only the target had made it.
                let target_starts = offsets(target, Side::Target, partitions, OffsetSpec::Earliest).await?;
                let (bounds, _) = tokio::try_join!(
                    bounds(source, Side::Source, partitions),
                    ends(target, Side::Target, partitions)
                )?;
                Ok(Logs { changed_topic, bounds, target_starts })
            }
            MoveKind::Rollback => {
                let (bounds, _) = tokio::try_join!(
                    bounds(target, Side::Target, partitions),
                    ends(source, Side::Source, partitions)
                )?;
                Ok(Logs { bounds, ..Logs::default() })
            }
        }
    }

    /// Compares the committed offsets with the offset ranges on the side that the group leaves.
    fn check_committed_offsets(&self, verb: MoveKind, logs: &Logs, group: &Seen) -> PositionsObserved {
        let side = match verb {
            MoveKind::Cutover => Side::Source,
            MoveKind::Rollback => Side::Target,
        };
        let mut seen =
            PositionsObserved { changed_topic: logs.changed_topic.clone(), ..PositionsObserved::default() };
        let may_have_early_writes =
            verb == MoveKind::Cutover && !self.link.mirror.features.forwards_producers;
        // With `none`, the consumers' auto.offset.reset decides, which no request shows.
        let may_begin_earliest =
            matches!(self.group.uncommitted, Uncommitted::Earliest | Uncommitted::NoPosition);
        let by_partition = Position::by_partition(&group.committed);
        for log in &logs.bounds {
            let (topic, partition) = (log.topic.clone(), log.partition);
            let id = TopicPartition::new(topic.as_str(), partition);
            let committed = by_partition.get(&(log.topic.as_str(), log.partition)).copied();
            if verb == MoveKind::Cutover
                && (committed.is_some() || may_begin_earliest)
                && let Some(placed) = self.topics.placed(&id)
                && let Some(omitted) =
                    placed.replicator.omitted_from(committed.map_or(0, |at| at.offset).max(log.log_start))
            {
                seen.before_start.insert(id.to_string(), omitted);
            }
            let Some(at) = committed else {
                // Faust and Quix Streams subscribe to their changelogs, but keep their position in the state
                // store.
                let is_state = is_state_topic(&self.group.name, &topic) && self.group.is_writer_of(&topic);
                if !log.is_empty() && !group.unread.contains(&topic) && !is_state {
                    seen.uncommitted.push(UncommittedObserved { topic, partition, records: log.records() });
                }
                continue;
            };
            if let Some((owning_link, placed)) = self
                .topics
                .owning_link_of(&id)
                .filter(|(owning_link, _)| !owning_link.link.mirrors_both_ways())
                && placed.replicator.mapping().is_some_and(|mapping| {
                    let mapping = mapping.lock();
                    // A group that has consumed no record after the early writes receives each of them once.
                    // Live members continue to consume until the move stops them.
                    let stops_at = if group.members.live > 0 { log.high_watermark } else { at.offset };
                    let is_exact = may_have_early_writes && mapping.repeated(side, stops_at).is_none();
                    (mapping.strays(side.other()).is_some() && !is_exact)
                        || mapping.strays(side).is_some_and(|strays| strays.start < at.offset)
                })
            {
                let is_early = may_have_early_writes
                    && placed
                        .replicator
                        .mapping()
                        .is_some_and(|mapping| mapping.lock().strays(Side::Source).is_none());
                seen.are_strays_early = is_early && (seen.strays.is_empty() || seen.are_strays_early);
                seen.strays.insert(id.to_string(), owning_link.link.family().to_owned());
            }
            if let Some(start) = logs.target_starts.get(&id)
                && let Some((owning_link, placed)) = self.topics.owning_link_of(&id)
                && !group.unread.contains(&topic)
            {
                let deleted_to = owning_link.link.translator.source_start(&id, *start);
                // Both clusters may have deleted records since `logs` was read. The offset map then begins later,
                // and so does `deleted_to`, but never after the log start offset that the mirror now knows.
                let log_start = log.log_start.max(placed.replicator.positions().source_log_start);
                let deleted = at.offset.max(log_start).max(placed.replicator.start)..deleted_to;
                if !deleted.is_empty() {
                    seen.deleted_on_target.insert(id.to_string(), deleted);
                }
            }
            seen.committed += 1;
            let (offset, log_start, high_watermark) = (at.offset, log.log_start, log.high_watermark);
            // Kafka Streams purges a repartition topic up to its commit, which may be newer than the one that was read.
            let is_purged =
                offset < log_start && group.members.live > 0 && self.link.mirror.is_repartition_topic(&topic);
            if let Err(error) = self.topics.translate_for_sync(side, &id, offset) {
                let reason = error.reason;
                seen.untranslated.push(Untranslated { topic, partition, offset, reason });
            } else if !is_purged && !(log_start..=high_watermark).contains(&offset) {
                seen.outside.push(OutsideObserved { topic, partition, offset, log_start, high_watermark });
            }
        }
        seen
    }

    async fn seen_at_target(&self, record: &GroupMove) -> Result<Seen, LinkerError> {
        let (Consumers { members, mut positions, memberless_commits, .. }, target_clock) =
            self.consumers_at_target(record).await?;
        let mut seen = members_observed(&members, 0, &positions);
        if Seats::are_required(&members) {
            seen.cannot_stay = !Box::pin(self.target.can_hold()).await?;
        }
        let (unread, committed) = (unsubscribed(&members, &positions), positions.clone());
        // The gates of a rollback evaluate source offsets.
        positions.retain_mut(|at| {
            let id = TopicPartition::new(at.topic.clone(), at.partition);
            let there = self.topics.translate(Side::Target, &id, at.offset);
            at.offset = *there.as_ref().unwrap_or(&-1);
            there.is_ok()
        });
        Ok(Seen {
            members: seen,
            assignor: assignor(&members),
            memberless_commits,
            unsupported_group: None,
            seats: None,
            target_seats: None,
            unread,
            committed,
            positions,
            target_clock,
        })
    }

    /// Describes the group, after waiting up to [`SETTLE_MAX`] for a rebalance to end.
    pub(super) async fn settled(&self, side: Side) -> Result<Members, LinkerError> {
        let until = self.link.env.elapsed() + SETTLE_MAX;
        loop {
            let seen = match side {
                Side::Source => self.source.describe_group().await?,
                Side::Target => {
                    members::describe_group(&self.link.target.client, side, &self.group.name, &[]).await?
                }
            };
            if !seen.is_rebalancing() || self.link.env.elapsed() >= until {
                if seen.is_streams() || Seats::are_required(&seen) || opaque_assignor(&seen).is_some() {
                    self.target.pause_limit.raise_to(self.group.application_pause_max_ms());
                }
                return Ok(seen);
            }
            self.link.env.sleep(SETTLE_AGAIN).await;
        }
    }

    /// The mirror lag of these topics. `None` if the lag of a partition is unknown, or if another family's
    /// owning link is not running.
    fn lag(&self, topics: &[String], placed: &[MirroredPartition]) -> Option<Observed<Vec<LagObserved>>> {
        let carried = |topic: &&String| placed.iter().any(|placed| placed.replicator.id.topic == **topic);
        if let Some(topic) =
            topics.iter().filter(|topic| self.link.plan.uses.contains(topic)).find(|topic| !carried(topic))
        {
            tracing::info!(
                group = self.group.name,
                error = self.topics.not_mirrored_error(topic).one_line(),
                "cannot determine the lag"
            );
            return None;
        }
        let now_ms = self.link.env.now_ms();
        let mut oldest_ms = now_ms;
        let mut lag = Vec::new();
        for placed in placed {
            let id = &placed.replicator.id;
            let positions = placed.replicator.positions();
            let halted = placed.replicator.halted().map(|halt| halt.reason);
            let behind_ms = match positions.lag_ms(now_ms, LAG_FRESH_MS) {
                Some(ms) => ms,
                None if halted.is_some() => 0,
                None => return None,
            };
            if halted.is_none() {
                oldest_ms = oldest_ms.min(positions.origin_answered_ms);
            }
            lag.push(LagObserved {
                topic: id.topic.clone(),
                partition: id.partition,
                lag_ms: u64::try_from(behind_ms).unwrap_or(0),
                lag_messages: u64::try_from(positions.lag_messages()).unwrap_or(0),
                halted,
            });
        }
        Some(Observed { value: lag, at_ms: oldest_ms })
    }

    /// The paused families that mirror these topics. A rollback depends on a mirror only if the producers
    /// write to the target.
    fn paused(&self, verb: MoveKind, topics: &[String]) -> Vec<String> {
        let links = self.topics.owning_links().into_iter().map(|owning_link| owning_link.link);
        let needed = links.filter(|link| {
            topics.iter().any(|topic| link.plan.mirrors(topic))
                && (verb == MoveKind::Cutover || link.mirror.origin() == Side::Target)
        });
        let mut families: Vec<String> = needed.map(|link| link.family().to_owned()).collect();
        self.link.journal.with(|recorded| {
            let state = |family: &String| recorded.families.get(family).map(|record| &record.link.state);
            families.retain(|family| matches!(state(family), Some(LinkState::Paused { .. })));
        });
        families
    }

    /// The config differences of these topics that their owning links cannot reconcile.
    fn settings_that_differ(&self, topics: &[String]) -> Vec<String> {
        let all = self
            .topics
            .owning_links()
            .into_iter()
            .flat_map(|owning_link| owning_link.link.topic_sync.differences());
        let read = all.filter(|difference| topics.contains(&difference.topic));
        read.map(|difference| format!("{}: {}: {}", difference.topic, difference.what, difference.outcome))
            .collect()
    }

    /// The diff results of these topics, from all their owning links.
    fn compared(&self, topics: &[String]) -> Vec<DiffObserved> {
        let mirrored = self.topics.mirrored();
        let carried = self.topics.owning_links().into_iter().flat_map(|owning_link| {
            let is_owned =
                |topic: &&String| mirrored.get(*topic).is_some_and(|by| by == owning_link.link.family());
            let topics: Vec<String> = topics.iter().filter(is_owned).cloned().collect();
            owning_link.diff.observed(&topics)
        });
        carried.collect()
    }

    /// The group's partition of the source's `__consumer_offsets`, which has `count` partitions.
    fn offsets_partition_at_source(&self, count: i32) -> Option<TopicPartition> {
        let is_bundled = self.link.source.client.supports(LINK_GROUP, 0);
        if self.is_offsets_topic_hidden() {
            return None;
        }
        offsets_partition(&self.group.name, count, is_bundled)
    }

    /// The group on the target, with [`Seen::target_clock`].
    async fn describe_on_target(&self) -> Result<(LinkGroupState, Option<Ahead>), LinkerError> {
        let requested_ms = self.link.env.now_ms();
        let state = self.target.describe().await?;
        let clock =
            (state.now_ms != 0).then(|| Ahead::of(state.now_ms, requested_ms, self.link.env.now_ms()));
        Ok((state, clock))
    }

    async fn clock_skew(&self, target_clock: Option<Ahead>) -> Result<ClockSkewObserved, LinkerError> {
        let (mut clocks, mut unseen) = (Vec::new(), Vec::new());
        for (side, known) in [(Side::Target, target_clock), (Side::Source, None)] {
            match if known.is_some() { known } else { self.family.cluster_ahead(side).await } {
                Some(clock) => clocks.push(clock),
                None => unseen.push(side.to_string()),
            }
        }
        Ok(ClockSkewObserved { largest_ms: clock::skew_ms(&clocks), unseen })
    }

    /// Whether each group under `after:` is on the target, in any family of this service.
    fn moved_before(&self, with_producers: bool) -> BTreeMap<String, bool> {
        let moved = |group: &String| {
            let plan = &self.link.plan;
            let goes_first =
                with_producers && plan.group(group).is_some_and(|group| plan.is_written_by(group));
            let clusters = [self.link.source.id.as_str(), self.link.target.id.as_str()];
            goes_first || self.link.journal.with(|recorded| recorded.has_group_moved(group, clusters))
        };
        self.group.after.iter().map(|group| (group.clone(), moved(group))).collect()
    }
}

fn members_observed(members: &Members, waiting: u32, positions: &[Position]) -> MembersObserved {
    let mut topics = members.topics();
    topics.extend(positions.iter().map(|at| at.topic.clone()));
    MembersObserved {
        live: members.live.len() as u32,
        held: waiting,
        forwarded: 0,
        topics: topics.into_iter().collect(),
        unreadable: members.unreadable(),
        cannot_stay: !members.live.is_empty() && !Holder::can_hold(members),
        topics_without_member: Vec::new(),
    }
}

fn assignor(members: &Members) -> Option<String> {
    Some(members.protocol.clone()).filter(|name| !name.is_empty() && !members.live.is_empty())
}

/// The topics with committed offsets that no member subscribes to. Empty unless there are members, and all
/// their subscriptions can be parsed.
fn unsubscribed(members: &Members, positions: &[Position]) -> BTreeSet<String> {
    if members.live.is_empty() || !members.unreadable().is_empty() {
        return BTreeSet::new();
    }
    let subscribed = members.topics();
    positions.iter().map(|at| at.topic.clone()).filter(|topic| !subscribed.contains(topic)).collect()
}

/// The end offsets of the empty partitions that have no committed offset.
fn empty(logs: &[PartitionBounds], committed: &[Position]) -> BTreeMap<TopicPartition, i64> {
    let committed = Position::by_partition(committed);
    let empty = logs
        .iter()
        .filter(|log| log.is_empty() && !committed.contains_key(&(log.topic.as_str(), log.partition)));
    empty.map(|log| (TopicPartition::new(log.topic.clone(), log.partition), log.high_watermark)).collect()
}

fn unread(partitions: &[TopicPartition], positions: &[Position]) -> BTreeMap<TopicPartition, i64> {
    let positions = Position::by_partition(positions);
    let offset = |id: &TopicPartition| positions.get(&(id.topic.as_str(), id.partition)).map(|at| at.offset);
    partitions.iter().filter_map(|id| Some((id.clone(), offset(id)?))).collect()
}

/// The partition that holds a group's offsets (`GroupMetadataManager.partitionFor`: Java's string hash).
fn offsets_partition(group: &str, count: i32, is_bundled: bool) -> Option<TopicPartition> {
    let hash = group_hash(group);
    // Kafka's `Utils.abs` is the absolute value, and 0 for the smallest integer. The bundled broker clears
    // the sign bit.
    let hash = if is_bundled { hash & i32::MAX } else { hash.checked_abs().unwrap_or(0) };
    (count > 0).then(|| TopicPartition::new(OFFSETS_TOPIC, hash % count))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_groups_offsets_are_looked_for_where_kafka_keeps_them() {
        // "ranker".hashCode() is -938279463 in Java. Kafka 3.9.1 with 8 partitions writes its offsets to
        // partition 7.
        assert_eq!(offsets_partition("ranker", 8, false), Some(TopicPartition::new(OFFSETS_TOPIC, 7)));
        assert_eq!(offsets_partition("ranker", 50, false), Some(TopicPartition::new(OFFSETS_TOPIC, 13)));
        assert_eq!(offsets_partition("a", 50, false), Some(TopicPartition::new(OFFSETS_TOPIC, 47)));
        assert_eq!(offsets_partition("ranker", 0, false), None);
    }

    #[test]
    fn the_bundled_broker_has_another_partition_for_a_negative_hash() {
        assert_eq!(offsets_partition("ranker", 50, true), Some(TopicPartition::new(OFFSETS_TOPIC, 35)));
    }
}
