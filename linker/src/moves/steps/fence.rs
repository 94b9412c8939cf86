//! The steps that stop a group on the side that it leaves, and release it on the source.

use std::time::Duration;

use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_groups::holder::Removed;
use towpath_linker_groups::members::names;
use towpath_linker_groups::positions::bounds;
use towpath_linker_groups::route::Withdrawal;
use towpath_plans::evidence::Body;
use towpath_plans::model::{FenceMode, StopMode, format_count};
use towpath_plans::transition::{FenceHold, GroupMove, MoveKind, PartitionBounds};
use towpath_wire::client::TopicPartition;
use towpath_wire::private::WITHDRAWAL_MS;

use super::commit_back::CommitBack;
use super::preflight::Preflight;
use super::switch::StoppedAtTarget;
use crate::moves::group::LinkedGroup;
use crate::moves::run::stop::{StopReport, await_stop};
use crate::moves::run::{Interrupt, Run, StepError};
use crate::moves::source_side::{Fenced, POLL_INTERVAL, WAITING_FOR};

/// The poll interval while the members revoke their partitions.
const WITHDRAWN_AGAIN: Duration = Duration::from_millis(10);

/// A group that is stopped on the source.
pub struct SourceFenced {
    /// The membership of the holder or the fence member. It is not in the journal yet.
    pub hold: FenceHold,
    /// The offset ranges of the group's partitions on the source, read before the fence.
    pub bounds: Vec<PartitionBounds>,
}

impl LinkedGroup {
    /// Holds the group's members on the source, or replaces them with the fence member.
    pub(super) async fn fence_source(
        &self,
        run: &mut Run,
        record: &GroupMove,
        preflight: &Preflight,
    ) -> Result<SourceFenced, StepError> {
        if self.group.held().is_some() {
            run.report_parking(Side::Target, self.target.park().await?);
        }
        let unparked = self.until(run.interrupted(record.state), self.target.park_at_broker()).await??;
        if unparked > 0 {
            run.step(format!(
                "{} at the target did not rejoin in time and will resume with the next heartbeat after the switch",
                format_count(unparked, "held member")
            ));
        }
        let bounds = self.bounds_before_fence(record, preflight).await?;
        if self.group.held() == Some(StopMode::InOrder) && record.fence.is_none() {
            // A rebalance hides the assignor and its user data, which decide how the members are held.
            self.until(run.interrupted(record.state), Box::pin(self.observer().settled(Side::Source)))
                .await??;
        }
        let Fenced { hold, held } = self.source.fence(run, record, self.group.fence).await?;
        run.pause.begin();
        if hold.admits_members() && !held.is_empty() {
            run.pause.members_held();
        }
        run.step(if hold.admits_members() {
            format!(
                "{} on the source {}{}",
                format_count(held.len(), "member"),
                match record.left_at_source() {
                    Some(from) => format!("now assigned only partitions {from} and above"),
                    None => "held without partitions".to_owned(),
                },
                names(&held)
            )
        } else {
            format!(
                "fence member {} (generation {}) is in place on the source, {} evicted{}",
                hold.member_id,
                hold.generation,
                format_count(run.evictions.by_fence().len(), "member"),
                names(run.evictions.by_fence()),
            )
        });
        let fenced = Body::Fenced {
            group: self.group.name.clone(),
            attempt: record.attempt,
            member_id: hold.member_id.clone(),
            generation: hold.generation,
            evicted: run.evictions.by_fence().iter().map(|member| self.source.trace(member)).collect(),
            held: held.iter().map(|member| self.source.trace(member)).collect(),
        };
        run.add_evidence([fenced]);
        Ok(SourceFenced { hold, bounds })
    }

    /// See [`SourceFenced::bounds`].
    pub(super) async fn bounds_before_fence(
        &self,
        record: &GroupMove,
        preflight: &Preflight,
    ) -> Result<Vec<PartitionBounds>, LinkerError> {
        let mut partitions = self.topics.moving(preflight.topics(), record)?;
        // The `uncommitted` rule must not skip the records of a partition that was added after the gates.
        partitions.retain(|id| preflight.has_evaluated(id));
        let mut bounds = bounds(&self.link.source.client, Side::Source, &partitions).await?;
        // Preflight required no `uncommitted` rule for a partition that was empty. Keep its old end offset,
        // so that the group consumes the records that have arrived since.
        for bound in &mut bounds {
            let end = preflight.end_if_empty(&TopicPartition::new(bound.topic.clone(), bound.partition));
            if let Some(end) = end.filter(|end| *end >= bound.log_start) {
                (bound.log_start, bound.high_watermark) = (end, end);
            }
        }
        Ok(bounds)
    }

    /// With `fence: wait`, waits until the group has no members on the target. The group continues to consume
    /// meanwhile.
    pub(super) async fn await_empty_target(
        &self,
        run: &mut Run,
        record: &GroupMove,
    ) -> Result<(), StepError> {
        if self.group.fence != FenceMode::Wait {
            return Ok(());
        }
        if self.group.held().is_some()
            && (!self.group.is_streams() || self.target.supports_streams())
            && self.until(run.interrupted(record.state), self.target.can_hold()).await??
        {
            return Ok(());
        }
        if self.group.held().is_some()
            && let Some(seats) =
                self.until(run.interrupted(record.state), self.target.observe_seats()).await??
            && let Some(obstacle) = seats.obstacle(&self.group)
        {
            run.step(format!(
                "its members cannot be held: {}; to hold them, {}",
                obstacle.reason, obstacle.fix
            ));
        }
        let (mut waiting_for, mut commit_back) = (None, CommitBack::default());
        loop {
            let members =
                self.until(run.interrupted(record.state), self.target.describe()).await??.members.len();
            if members == 0 {
                return Ok(());
            }
            if waiting_for.replace(members) != Some(members) {
                run.step(format!(
                    "{WAITING_FOR}{} to leave the target: their owners must stop them",
                    format_count(members, "member")
                ));
            }
            commit_back.if_due(self, run).await?;
            self.until(run.interrupted(record.state), self.link.env.sleep(POLL_INTERVAL)).await?;
        }
    }

    /// Stops the members on the target gracefully, if the plan specifies it. Returns the offset ranges of the
    /// group's partitions there, read before the route changes.
    pub(super) async fn quiet_target(
        &self,
        run: &mut Run,
        record: &GroupMove,
        topics: &[String],
        stopped: &mut StoppedAtTarget,
    ) -> Result<Vec<PartitionBounds>, StepError> {
        if let Some(hold) = record.fence.as_ref().filter(|hold| hold.admits_members()) {
            // Park the held members on the source while the group still consumes on the target, so that they
            // resume as soon as the holder leaves. Members that consume there after a partial cutover are not
            // stopped.
            run.step("preparing the members on the source; any members on the target continue to consume");
            run.report_parking(Side::Source, self.source.park(hold).await?);
        }
        if self.group.held() == Some(StopMode::InOrder) {
            stopped.resumes_at = self.withdraw_target(run, record).await?;
        }
        let partitions = self.topics.moving(topics, record)?;
        Ok(bounds(&self.link.target.client, Side::Target, &partitions).await?)
    }

    /// Lets the members on the target process their polled records, commit, and revoke their partitions.
    /// Returns [`StoppedAtTarget::resumes_at`].
    pub(super) async fn withdraw_target(
        &self,
        run: &mut Run,
        record: &GroupMove,
    ) -> Result<Option<Duration>, StepError> {
        let until = self.link.env.elapsed() + self.target.pause_limit.stop(true).stop_timeout;
        let mut report =
            StopReport { run, side: Side::Target, mode: StopMode::InOrder, removed: Removed::default() };
        let stalls = report.stall_watch(&self.link, &self.target.pause_limit, record);
        let mut requested_at = Duration::ZERO;
        let withdrawing = async {
            loop {
                requested_at = self.link.env.elapsed();
                match self.target.withdraw(&mut report.removed).await {
                    Ok(Withdrawal::InProgress) if self.link.env.elapsed() < until => {
                        self.link.env.sleep(WITHDRAWN_AGAIN).await
                    }
                    ended => return ended,
                }
            }
        };
        let withdrawing = stalls.guard(self.target.resume_times(), Box::pin(withdrawing));
        let withdrawal =
            await_stop(report.run, record.state, self.target.resume_times(), withdrawing).await??;
        match withdrawal {
            Withdrawal::InProgress if self.group.is_streams() => {
                let problem = "Kafka Streams instances on the target did not stop in time, and could not commit if they were removed";
                let fix = format!("raise groups[{}].pause_max, or stop those instances", self.group.name);
                return Err(LinkerError::refused(problem, fix).into());
            }
            Withdrawal::InProgress if self.target.pause_limit.spares_members() => {
                return Err(Interrupt::PauseTooLong(self.target.pause_limit.duration()).into());
            }
            Withdrawal::InProgress => report.run.alarm(
                "members on the target did not stop in time: their uncommitted records are redelivered"
                    .into(),
            ),
            Withdrawal::Unsupported => {
                report.run.step("the target broker is too old to stop members gracefully")
            }
            Withdrawal::Done if self.link.mirror.features.routes_groups => {
                return Ok(Some(requested_at + Duration::from_millis(WITHDRAWAL_MS)));
            }
            Withdrawal::Done => {}
        }
        Ok(None)
    }

    /// Removes Towpath's member, so that the consumers on the source resume.
    pub(super) async fn release_fence(
        &self,
        run: &mut Run,
        record: &GroupMove,
        hold: Option<&FenceHold>,
    ) -> Result<(), LinkerError> {
        if let Some(hold) = hold
            && let Some(expiry) = Box::pin(self.source.expiry_before_release(record, hold)).await?
        {
            let reported = self.source.report_expiry(run, &expiry);
            run.add_evidence([reported]);
        }
        run.report_parking(Side::Source, self.source.parking());
        let released = self.source.release(run, record, hold).await?;
        if record.verb == Some(MoveKind::Rollback) {
            run.pause.opened();
            if let Err(error) = self.source.delete_placeholder_offsets(&record.finals).await {
                let text =
                    format!("cannot delete the placeholder offsets (-1) on the source: {}", error.one_line());
                tracing::warn!(group = self.group.name, "{text}");
                run.step(text);
            }
        }
        run.add_evidence([released]);
        Ok(())
    }
}
