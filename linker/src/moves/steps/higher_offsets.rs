//! Ends the expiry of a moved group's hold like a move: stops both sides, and lets the group resume on the target
//! at the higher offset of each partition.
//!
//! The old instances have consumed on the source while nothing was mirrored. Their offsets have no counterpart on the
//! target until the mirror has caught up, so the members there are stopped before the mirror continues, and wait.
//!
//! The new hold is journaled only afterwards. After a crash, the next service therefore finds the same expiry and the
//! same offsets on the source, and repeats all of this.

use std::convert::Infallible;
use std::time::Duration;

use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::failpoint;
use towpath_linker_base::safeguard::Safeguard;
use towpath_linker_groups::positions::{bounds, committed_bounds};
use towpath_linker_groups::route::{from_wire, positions_of, target_offsets};
use towpath_plans::commit_metadata::MetadataKind;
use towpath_plans::evidence::Body;
use towpath_plans::model::format_count;
use towpath_plans::transition::{Event, FenceHold, FinalPosition, GroupMove, MoveKind, Position, Route};

use super::switch::StoppedAtTarget;
use crate::link::topics::linked::BOTH_SIDES;
use crate::moves::duties::heartbeats::HEARTBEAT;
use crate::moves::group::LinkedGroup;
use crate::moves::group::owning_links::{Ends, OwningLink};
use crate::moves::group::retry::stopping;
use crate::moves::run::{Run, StepError};
use crate::moves::source_side::{ConsumedRange, FenceExpiry};

/// The group and its commands wait this long for a cluster that fails, or for a mirror that makes no progress.
const STALL_MAX: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A partition in which the group has come further on the source.
struct Advance {
    resumes_at: FinalPosition,
    /// The number of source offsets that only the members on the source are known to have consumed.
    consumed_once: u64,
}

impl LinkedGroup {
    /// Takes over the hold on the source, or restores it. Returns the resulting event, and the expiry if there was
    /// one.
    pub(super) async fn adopt_hold(
        &self,
        run: &mut Run,
        record: &GroupMove,
    ) -> Result<(Event, Option<FenceExpiry>), LinkerError> {
        let (event, mut expiry) = self.source.adopt(run, record).await?;
        let (Event::FenceAdopted { hold } | Event::FenceLapsed { hold, .. }) = &event else {
            return Ok((event, expiry));
        };
        if let Some(expiry) = &mut expiry
            && !expiry.consumed.is_empty()
            && Safeguard::HigherOffsets.is_on()
        {
            let has_removed_members = run.evictions.all().next().is_some();
            let mut repair = run.for_repair();
            let consumed_once = tokio::select! {
                count = Box::pin(self.take_higher_offsets(&mut repair, record, hold, &expiry.consumed)) => count,
                never = Box::pin(self.renew_sessions(hold)) => match never {},
                () = self.stop.cancelled() => return Err(stopping()),
            };
            run.add_evidence(repair.take_evidence());
            // A removed member may have consumed beyond its last commit.
            if !has_removed_members {
                expiry.repeated_max = expiry.repeated_max.saturating_sub(consumed_once);
            }
        }
        self.source.extend_lease(hold, self.link.env.elapsed());
        Ok((event, expiry))
    }

    /// The group's own heartbeats do not know the new hold, and do not run during its recovery.
    async fn renew_sessions(&self, hold: &FenceHold) -> Infallible {
        loop {
            self.link.env.sleep(HEARTBEAT).await;
            tokio::join!(self.source.renew_session(hold), self.target.renew_session());
        }
    }

    /// Returns the sum of [`Advance::consumed_once`]. After a lasting failure, the next round of duties finds the
    /// route `draining`, and lets the group resume at its own offsets.
    async fn take_higher_offsets(
        &self,
        run: &mut Run,
        record: &GroupMove,
        hold: &FenceHold,
        consumed: &[ConsumedRange],
    ) -> u64 {
        let env = &self.link.env;
        let mut first_failure = None;
        loop {
            match self.try_higher_offsets(run, record, hold, consumed).await {
                Ok(consumed_once) => return consumed_once,
                Err(StepError::Failed(error)) => {
                    run.step(format!("cannot copy the source's offsets to the target: {}", error.one_line()))
                }
                Err(StepError::Interrupted(_)) => {}
            }
            if env.elapsed() >= *first_failure.get_or_insert(env.elapsed()) + STALL_MAX {
                return 0;
            }
            env.sleep(RETRY_INTERVAL).await;
        }
    }

    async fn try_higher_offsets(
        &self,
        run: &mut Run,
        record: &GroupMove,
        hold: &FenceHold,
        consumed: &[ConsumedRange],
    ) -> Result<u64, StepError> {
        self.link.journal.check_ownership()?;
        let state = self.target.describe().await?;
        let Some(route @ (Route::Target | Route::Draining)) = state.route.map(from_wire) else {
            return Ok(0);
        };
        let ahead = self.ranges_ahead(consumed, &positions_of(&state)).await?;
        if ahead.is_empty() || !self.target.can_hold().await? {
            return Ok(0);
        }

        run.step("the group has come further on the source; stopping it on the target until the mirror has caught up");
        self.target.pause_limit.set_spares_members(false);
        let mut stopped = StoppedAtTarget::default();
        // The route `draining` has stopped the members on the bundled broker, but a holder may have expired.
        if route == Route::Target || !self.link.mirror.features.routes_groups {
            stopped.resumes_at = self.withdraw_target(run, record).await?;
        }
        self.fence_target(run, record, Route::Target, &mut stopped).await?;
        failpoint::reach(|| "expiry:after:stop".into());
        self.await_mirror(hold, &ahead.iter().map(|range| (range.partition(), range.end.offset)).collect())
            .await;

        let on_target = positions_of(&self.target.describe().await?);
        let on_target = Position::by_partition(&on_target);
        let mut advances = Vec::from_iter(
            ahead.iter().filter_map(|range| self.advance(range, on_target.get(&range.end.key())?)),
        );
        let topics = advances.iter().map(|advance| advance.resumes_at.topic.clone()).collect();
        let changes = self.topics.observe_changes(&topics, BOTH_SIDES).await?;
        advances.retain(|advance| !changes.contains(&advance.resumes_at.topic));
        let finals = Vec::from_iter(advances.iter().map(|advance| advance.resumes_at.clone()));
        self.link.journal.check_ownership()?;
        self.target.switch(record, Route::Draining, Route::Target, target_offsets(&finals)).await?;

        let sentence = format!(
            "after its hold had expired, {} resumes on the target at the source's higher offsets in {}",
            self.group.name,
            format_count(finals.len(), "partition")
        );
        run.step(sentence.clone());
        run.add_evidence([Body::Noted { sentence }]);
        let has_committed = stopped.in_order && run.evictions.all().next().is_none();
        Ok(if has_committed { advances.iter().map(|advance| advance.consumed_once).sum() } else { 0 })
    }

    /// The ranges that may end after the group's offset on the target, and in which no record can have been skipped.
    async fn ranges_ahead<'a>(
        &self,
        consumed: &'a [ConsumedRange],
        on_target: &[Position],
    ) -> Result<Vec<&'a ConsumedRange>, LinkerError> {
        let on_target = Position::by_partition(on_target);
        let changes = self.topics.known_changes();
        let mut ahead = Vec::new();
        for range in consumed.iter().filter(|range| !changes.contains(&range.end.topic)) {
            let Some(there) = on_target.get(&range.end.key()) else { continue };
            // After a restart, the offset map may be incomplete until the mirror continues.
            let reached = self.topics.translate(Side::Target, &range.partition(), there.offset).ok();
            if reached.is_none_or(|reached| reached < range.end.offset) {
                ahead.push(range);
            }
        }
        let partitions = Vec::from_iter(ahead.iter().map(|range| range.partition()));
        let logs = bounds(&self.link.source.client, Side::Source, &partitions).await?;
        // If the start was out of range, `auto.offset.reset` may have skipped records that the target has.
        ahead.retain(|range| {
            logs.iter().any(|log| {
                (log.topic.as_str(), log.partition) == range.end.key()
                    && log.log_start <= range.start
                    && range.end.offset <= log.high_watermark
            })
        });
        Ok(ahead)
    }

    /// Lets the mirror continue, and waits until it has reached the source's `ends` or has stalled.
    async fn await_mirror(&self, hold: &FenceHold, ends: &Ends) {
        let env = &self.link.env;
        let (mut mirrored, mut progressed_at) = (0, env.elapsed());
        while env.elapsed() < progressed_at + STALL_MAX {
            self.source.extend_lease(hold, env.elapsed());
            let reached = async {
                for (OwningLink { link, .. }, ends) in self.topics.by_owning_link(ends)? {
                    link.mirror.reached(Side::Source, &ends).await?;
                }
                Ok::<_, LinkerError>(())
            };
            match tokio::time::timeout(HEARTBEAT, reached).await {
                Ok(Ok(())) => return,
                // A partition has halted, or its owning link has not started yet.
                Ok(Err(_)) => env.sleep(RETRY_INTERVAL).await,
                Err(_) => {}
            }
            let mut sum = 0;
            for (id, end) in ends {
                let Some(placed) = self.topics.placed(id) else { continue };
                sum += i128::from(placed.replicator.positions().mirrored_to(Side::Source).min(*end));
            }
            if sum > mirrored {
                (mirrored, progressed_at) = (sum, env.elapsed());
            }
        }
    }

    /// `None` unless the mirrored part of `range` continues the stopped group's progress `on_target` without a gap.
    fn advance(&self, range: &ConsumedRange, on_target: &Position) -> Option<Advance> {
        let id = range.partition();
        let mirrored_to = self.topics.placed(&id)?.replicator.positions().mirrored_to(Side::Source);
        let mut end = range.end.clone();
        if mirrored_to < end.offset {
            (end.offset, end.metadata) = (mirrored_to, None);
        }
        let reached = self.topics.translate(Side::Target, &id, on_target.offset).ok()?;
        // An offset before the range was reset on the target, so that the group consumes records again.
        if !(range.start..end.offset).contains(&reached) {
            return None;
        }
        let bounds = [committed_bounds(&end)];
        let resumes_at =
            self.topics.finals(&self.group, MoveKind::Cutover, &bounds, &[end], None).ok()?.pop()?;
        if resumes_at.target_offset <= on_target.offset {
            return None;
        }
        // Direct writes and commit metadata can hide records that both sides have consumed.
        let is_exact = resumes_at.repeated_offsets.is_none()
            && MetadataKind::of(on_target.metadata.as_deref()) != MetadataKind::Unknown
            && self.topics.translate(Side::Source, &id, reached).is_ok_and(|back| back >= on_target.offset);
        let consumed_once = if is_exact { resumes_at.source_offset.abs_diff(reached) } else { 0 };
        Some(Advance { resumes_at, consumed_once })
    }
}
