//! The step that reads a stopped group's final offsets, and translates them for the other side.

use std::collections::BTreeSet;
use std::time::Duration;

use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_groups::fence::Membership;
use towpath_linker_groups::positions::{await_stable, committed_bounds, to_positions};
use towpath_linker_groups::route::positions_of;
use towpath_plans::model::format_count;
use towpath_plans::transition::{
    Event, FinalPosition, GroupMove, MoveKind, Origin, PartitionBounds, Position, ReturningOffsets,
    returning_offsets,
};
use towpath_wire::client::TopicPartition;

use super::NO_POSITION;
use super::redelivery::{HighWatermarks, direct_write_alarm, dropped_metadata_alarm};
use super::transactions::Transactions;
use crate::moves::group::LinkedGroup;
use crate::moves::run::Run;

/// The poll interval while a transactional offset commit is pending.
const PENDING_POLL: Duration = Duration::from_millis(20);

/// How long a transaction with pending offsets may take to end, before its producer is fenced.
const PENDING_GRACE_MAX: Duration = Duration::from_secs(1);

pub struct FinalsRead {
    pub event: Event,
    /// The committed offsets, on the side that the group leaves, of the partitions that a partial move
    /// excludes.
    pub unmoved: Vec<Position>,
}

impl LinkedGroup {
    /// Reads and translates the offsets at which the fenced group resumes.
    pub(super) async fn read_finals(
        &self,
        run: &mut Run,
        record: &GroupMove,
        topics: &[String],
        bounds: &[PartitionBounds],
        ends_at_stop: Option<&HighWatermarks>,
        is_exactly_once: bool,
    ) -> Result<FinalsRead, LinkerError> {
        let verb = record.verb.unwrap_or(MoveKind::Cutover);
        let committed: Vec<Position> = match verb {
            MoveKind::Cutover => {
                let read = self.source.settled_positions(record, &self.topics.may_commit_in()).await?;
                if let Some(hold) = &record.fence
                    && let Membership::Gone(why) = self.source.check_membership(hold).await?
                {
                    run.step(format!("the fence on the source expired: {why}"));
                    let event = Event::FenceLapsed { hold: hold.clone(), moved: None };
                    return Ok(FinalsRead { event, unmoved: Vec::new() });
                }
                read
            }
            MoveKind::Rollback if !self.link.mirror.features.routes_groups => {
                let read =
                    await_stable(&self.link.target.client, &self.group.name, &self.topics.may_commit_in())
                        .await;
                to_positions(&read.map_err(LinkerError::at_target)?)
                    .into_iter()
                    .filter(|at| at.offset >= 0)
                    .collect()
            }
            MoveKind::Rollback => self.settled_at_broker(run).await?,
        };
        let (moving, unmoved): (Vec<_>, _) = committed.into_iter().partition(|at| record.moves(at.partition));
        let ReturningOffsets { copied, added, withheld } = match verb {
            MoveKind::Cutover => ReturningOffsets { copied: moving, ..ReturningOffsets::default() },
            MoveKind::Rollback => {
                let log_start = |topic: &str, partition| self.topics.target_log_start(topic, partition);
                returning_offsets(record, self.group.uncommitted, moving, log_start)
            }
        };
        let committed = [copied.as_slice(), added.as_slice()].concat();
        let mut bounds = [bounds, &self.added_since(bounds, &committed)].concat();
        if verb == MoveKind::Cutover {
            let uncommitted = self.added_without_commit(record, topics, &bounds);
            bounds.extend(uncommitted);
        }
        let event = match self.topics.finals(&self.group, verb, &bounds, &committed, ends_at_stop) {
            Ok(mut finals) => {
                if verb == MoveKind::Cutover {
                    self.check_after_start(&finals)?;
                }
                for at in &mut finals {
                    if added.iter().any(|new| new.topic == at.topic && new.partition == at.partition) {
                        at.origin = Origin::Earliest;
                    }
                }
                if is_exactly_once
                    && let Some(first) = finals.iter().find_map(|at| direct_write_alarm(verb, at))
                {
                    return Err(LinkerError::refused(
                        format!(
                            "the application has state or transactions, and stopped at an offset without an exact translation: {first}"
                        ),
                        "repeat the command when all producers of its input write to one cluster and it has no lag, or pass --accept exactly-once",
                    ));
                }
                if is_exactly_once && let Some(dropped) = dropped_metadata_alarm(&finals) {
                    return Err(LinkerError::refused(
                        format!("the application has state or transactions, and {dropped}"),
                        "if the application never reads that metadata, or tolerates the redeliveries, repeat the command with --accept exactly-once",
                    ));
                }
                run.add_alarms(self.checkpoint_warning(verb, &finals));
                finals.extend(self.placeholder_offsets(&withheld).await?);
                let positions = format_count(finals.len(), "final offset");
                run.step(format!("{positions} read and translated"));
                Event::FinalsRead { finals }
            }
            Err(reason) => Event::StepFailed { reason },
        };
        Ok(FinalsRead { event, unmoved })
    }

    /// The group's offsets may have been reset since the gate `positions` passed.
    fn check_after_start(&self, finals: &[FinalPosition]) -> Result<(), LinkerError> {
        for at in finals {
            let id = TopicPartition::new(at.topic.as_str(), at.partition);
            if let Some(omitted) =
                self.topics.placed(&id).and_then(|it| it.replicator.omitted_from(at.source_offset))
            {
                return Err(LinkerError::refused(
                    format!(
                        "the group stopped at offset {} of {id}, but the plan's `start` is offset {}",
                        at.source_offset, omitted.end
                    ),
                    "let the group consume these records on the source, then repeat the command",
                ));
            }
        }
        Ok(())
    }

    /// The committed offsets on the bundled broker, once no open transaction can change them. The caller
    /// limits the wait.
    async fn settled_at_broker(&self, run: &Run) -> Result<Vec<Position>, LinkerError> {
        let mut state = self.target.describe().await?;
        if state.has_pending_offsets {
            run.step("waiting for a transaction on the target that has committed offsets of the group");
        }
        let env = &self.link.env;
        // Fencing is fatal for a healthy producer too, so the transaction first gets time to end.
        let mut fence_at = Some(
            env.elapsed() + PENDING_GRACE_MAX.min(Duration::from_millis(self.target.pause_limit.ms() / 10)),
        );
        while state.has_pending_offsets {
            if fence_at.take_if(|at| *at <= env.elapsed()).is_some()
                && let Err(error) = Transactions::of(self).fence_open_transactions(run, Side::Target).await
            {
                run.step(format!("{}; waiting until the transaction times out", error.one_line()));
            }
            env.sleep(PENDING_POLL).await;
            state = self.target.describe().await?;
        }
        Ok(positions_of(&state))
    }

    /// The mirrored partitions that have a committed offset, but are not in `bounds`. A move may wait days
    /// for the members to leave, and they consume any partitions that are added meanwhile.
    fn added_since(&self, bounds: &[PartitionBounds], committed: &[Position]) -> Vec<PartitionBounds> {
        let known: BTreeSet<(&str, i32)> =
            bounds.iter().map(|known| (known.topic.as_str(), known.partition)).collect();
        let added = committed.iter().filter(|at| {
            !known.contains(&(at.topic.as_str(), at.partition))
                && self.topics.placed(&TopicPartition::new(at.topic.clone(), at.partition)).is_some()
        });
        added.map(committed_bounds).collect()
    }

    /// The moving partitions that are not in `bounds`, because they were added after the gates of a cutover. They
    /// count as empty, so that the group resumes at their first record.
    fn added_without_commit(
        &self,
        record: &GroupMove,
        topics: &[String],
        bounds: &[PartitionBounds],
    ) -> Vec<PartitionBounds> {
        let known: BTreeSet<(&str, i32)> =
            bounds.iter().map(|known| (known.topic.as_str(), known.partition)).collect();
        let mut added = Vec::new();
        for placed in self.topics.placed_of(topics) {
            let id = &placed.replicator.id;
            if record.moves(id.partition) && !known.contains(&(id.topic.as_str(), id.partition)) {
                let log_start = placed.replicator.positions().source_log_start;
                added.push(PartitionBounds {
                    topic: id.topic.clone(),
                    partition: id.partition,
                    log_start,
                    high_watermark: log_start,
                });
            }
        }
        added
    }

    /// Placeholder offsets (-1) for the `unread` partitions that have an offset on the source. The group
    /// never committed those offsets, but an earlier version of Towpath synced them back.
    async fn placeholder_offsets(&self, unread: &[Position]) -> Result<Vec<FinalPosition>, LinkerError> {
        if unread.is_empty() {
            return Ok(Vec::new());
        }
        let there = self.source.positions().await?;
        let stands = |at: &&Position| there.iter().any(|there| there.is_of_same(at));
        let none = |at: &Position| FinalPosition {
            topic: at.topic.clone(),
            partition: at.partition,
            source_offset: NO_POSITION,
            target_offset: at.offset,
            origin: Origin::Earliest,
            metadata: None,
            repeated_offsets: None,
            metadata_only_on: None,
        };
        Ok(unread.iter().filter(stands).map(none).collect())
    }
}
