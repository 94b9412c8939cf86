//! Verifies a move after the switch: the committed offsets equal their translation, the group commits on its
//! new cluster, and no member remains on the old one. Also records the pause.

use std::time::Duration;

use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_groups::members::names;
use towpath_linker_groups::route::positions_of;
use towpath_linker_groups::seats::Seats;
use towpath_plans::evidence::{Body, PauseEnd, PauseKind, Redelivery, RedeliveryBasis};
use towpath_plans::model::format_rounded;
use towpath_plans::rollout::Subscription;
use towpath_plans::transition::{FenceHold, FinalPosition, GroupMove, MoveKind, Position};
use towpath_wire::private::LinkGroupMember;

use super::commit_back::CommitBack;
use super::preflight::Preflight;
use super::redelivery::{
    HighWatermarks, RedeliveryCounter, basis_of, direct_write_alarm, dropped_metadata_alarm,
};
use super::switch::StoppedAtTarget;
use crate::moves::duties::rollout::topic_names;
use crate::moves::group::LinkedGroup;
use crate::moves::group::progress::OpenPause;
use crate::moves::run::pause::unobserved_basis;
use crate::moves::run::{Run, StepError};

/// The poll interval while waiting for the first commits on the target.
const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// The source is polled less often, because it serves other workloads.
const SOURCE_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long to wait for a first sign of consumption from a group that has members.
const RESUME_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for classic members to rejoin on the source after a rollback.
const REJOIN_TIMEOUT: Duration = Duration::from_secs(2);

impl LinkedGroup {
    /// `ends_at_stop` is `None` if this run did not see the members stop.
    pub(super) async fn verify(
        &self,
        run: &mut Run,
        record: &GroupMove,
        preflight: &Preflight,
        stopped: &StoppedAtTarget,
        ends_at_stop: Option<HighWatermarks>,
    ) -> Result<Option<Redelivery>, StepError> {
        let moved = || record.finals.iter().filter(|at| record.moves(at.partition));
        let mut alarms: Vec<String> = moved().filter_map(|at| direct_write_alarm(record.verb?, at)).collect();
        alarms.extend(dropped_metadata_alarm(moved()));
        // This step is repeated after an error.
        alarms.retain(|alarm| !run.alarms().contains(alarm));
        run.add_alarms(alarms);
        let stopped_at_target = &stopped.members[..];
        let basis =
            if ends_at_stop.is_some() { basis_of(run, stopped) } else { RedeliveryBasis::NotObserved };
        let counter = RedeliveryCounter::of(self).after_stop(run, preflight);
        let mut redelivery = None;
        if basis != RedeliveryBasis::NotObserved {
            redelivery = counter.count_redelivery(record, basis, ends_at_stop.unwrap_or_default()).await;
        }
        let at_source: Vec<Position> = record.finals.iter().map(FinalPosition::at_source).collect();
        let at_target: Vec<Position> =
            record.finals.iter().map(|at| Position { offset: at.target_offset, ..at.at_source() }).collect();
        let (last, side, finals) = match record.verb {
            Some(MoveKind::Rollback) => {
                (self.progress.last_delivery(Side::Target, &at_target), Side::Source, at_source)
            }
            _ => (self.progress.last_delivery(Side::Source, &at_source), Side::Target, at_target),
        };
        run.pause.count_from(last, !run.evictions.by_fence().is_empty() || !stopped_at_target.is_empty());
        match side {
            Side::Source => self.until_stopped(self.verify_source(run, record, stopped_at_target)).await??,
            Side::Target => self.verify_target(run, record).await?,
        }
        // Members that were not seen to stop may have consumed until now.
        if redelivery.is_none() {
            redelivery = counter.count_redelivery(record, basis, HighWatermarks::new()).await;
        }
        if redelivery.is_none() {
            run.step(format!("cannot count the redelivered records: the {} did not respond", side.other()));
        }
        let open = self.record_pause(run, record);
        self.progress.restart(side, &finals, open);
        let resumed = Body::Resumed {
            group: self.group.name.clone(),
            attempt: record.attempt,
            side,
            alarms: run.alarms().to_vec(),
            redelivery,
        };
        run.add_evidence([resumed]);
        Ok(redelivery)
    }

    async fn verify_target(&self, run: &mut Run, record: &GroupMove) -> Result<(), StepError> {
        // Commits in the partitions of an earlier partial cutover do not verify this cutover.
        let moved = record.finals.iter().filter(|at| record.moves(at.partition));
        let finals: Vec<Position> =
            moved.map(|at| Position { offset: at.target_offset, ..at.at_source() }).collect();
        let until = self.link.env.elapsed() + RESUME_TIMEOUT;
        let mut commit_back = CommitBack::default();
        let last_state = loop {
            let state = self.until_stopped(self.target.describe()).await??;
            let now = positions_of(&state);
            let behind = behind(&finals, &now);
            if !behind.is_empty() {
                run.add_alarms(behind);
                break state;
            }
            let joined = !state.members.is_empty() && state.classic_state == "Stable";
            let advanced = advanced(&finals, &now);
            // An application that was not held may restore its state for minutes after it has joined.
            if joined && (run.pause.is_held() || self.nothing_to_read(&finals)) {
                run.pause.delivered(PauseEnd::Members);
            } else if advanced {
                run.pause.delivered(PauseEnd::FirstCommit);
            }
            let has_no_members = state.members.is_empty();
            if advanced || has_no_members || self.nothing_to_read(&finals) || self.link.env.elapsed() >= until
            {
                if !advanced && !has_no_members && !self.nothing_to_read(&finals) {
                    run.step(format!(
                        "the members have joined on the target, but did not commit within {} s",
                        RESUME_TIMEOUT.as_secs()
                    ));
                }
                if has_no_members {
                    run.step("no consumer has joined on the target yet");
                }
                break state;
            }
            commit_back.if_due(self, run).await?;
            self.link.env.sleep(POLL_INTERVAL).await;
        };
        let arrived =
            Vec::from_iter(last_state.members.iter().map(|member| Subscription::of(&member.topics)));
        self.report_left_behind(run, MoveKind::Cutover, &arrived);
        // Sync the progress made during verification, so that it is not redelivered if the service dies and
        // the fence expires.
        self.commit_back(run, Some(last_state)).await?;
        // A fence member excludes all consumers, so any other member joined during an expiry.
        let seen = self.until_stopped(self.source.describe_group()).await??;
        let is_held = record.fence.as_ref().is_some_and(FenceHold::admits_members);
        if !seen.live.is_empty() && !is_held {
            run.add_alarms([format!(
                "the group has members on the source despite the fence{}",
                names(&seen.live)
            )]);
        }
        Ok(())
    }

    async fn verify_source(
        &self,
        run: &mut Run,
        record: &GroupMove,
        stopped_at_target: &[LinkGroupMember],
    ) -> Result<(), LinkerError> {
        let finals: Vec<Position> = record.finals.iter().map(FinalPosition::at_source).collect();
        let began = self.link.env.elapsed();
        loop {
            let now = self.source.positions().await?;
            let behind = behind(&finals, &now);
            if !behind.is_empty() {
                run.add_alarms(behind);
                return Ok(());
            }
            let seen = self.source.describe_group().await?;
            self.source.ensure_left(&seen).await?;
            let joined = seen.state == "Stable" && seen.fence.is_none();
            if joined || advanced(&finals, &now) {
                run.pause.delivered(if joined { PauseEnd::Members } else { PauseEnd::FirstCommit });
                self.report_left_behind(run, MoveKind::Rollback, &seen.subscriptions());
                return Ok(());
            }
            // The target's members may rejoin here. If neither side had members, there is no need to wait.
            let has_no_members = seen.live.is_empty() && stopped_at_target.is_empty();
            // KIP-848 members get their partitions with their next heartbeat.
            let await_heartbeats = Seats::are_required(&seen) && !seen.live.is_empty();
            let until = began + if await_heartbeats { RESUME_TIMEOUT } else { REJOIN_TIMEOUT };
            if has_no_members || self.link.env.elapsed() >= until {
                if seen.live.is_empty() {
                    break;
                }
                run.step(format!("the members on the source are still rebalancing{}", names(&seen.live)));
                return Ok(());
            }
            self.link.env.sleep(SOURCE_POLL_INTERVAL).await;
        }
        run.step(format!(
            "no consumer has joined on the source yet; restart the consumers with the source's bootstrap.servers{}",
            client_names(stopped_at_target)
        ));
        Ok(())
    }

    /// The members of one service must not hide that another service of the group has not joined.
    fn report_left_behind(&self, run: &mut Run, verb: MoveKind, arrived: &[Subscription]) {
        let topics = self.rollout.topics_left_behind(verb, arrived);
        if !arrived.is_empty() && !topics.is_empty() {
            let side = verb.leaving().other();
            run.step(format!(
                "no consumer of {} is known to have joined on the {side} yet",
                topic_names(&topics)
            ));
        }
    }

    /// Whether the group resumed at the end of all its partitions on the target, so that no commit is
    /// expected.
    fn nothing_to_read(&self, finals: &[Position]) -> bool {
        finals.iter().all(|at| {
            let id = towpath_wire::client::TopicPartition::new(at.topic.clone(), at.partition);
            let placed = self.topics.placed(&id);
            placed.is_some_and(|placed| placed.replicator.positions().target_log_end <= at.offset)
        })
    }

    /// A move that is undone has paused its group too. That is certain only if it had stopped all members.
    pub(in crate::moves) fn record_undone_pause(&self, run: &mut Run, verb: MoveKind, attempt: u64) {
        let Some(start) = run.pause.start() else { return };
        let longest_ms = self.link.env.elapsed().saturating_sub(start.at).as_millis() as u64;
        let has_stopped = run.pause.is_held() || run.evictions.all().next().is_some();
        let pause_ms = if has_stopped { longest_ms } else { 0 };
        run.add_evidence([Body::PauseMeasured {
            group: self.group.name.clone(),
            attempt,
            verb,
            kind: PauseKind::Possible,
            pause_ms,
            limit_ms: self.target.pause_limit.ms(),
            basis: Some(unobserved_basis(pause_ms, longest_ms)),
        }]);
    }

    /// Reports the pause that this run measured. Returns the pause if its end was not observed.
    fn record_pause(&self, run: &mut Run, record: &GroupMove) -> Option<OpenPause> {
        let verb = record.verb.unwrap_or(MoveKind::Cutover);
        let (possible_ms, delivered_ms) = (run.pause.possible_ms(), run.pause.delivered_ms());
        let basis = run.pause.basis();
        let mut measured = |kind, pause_ms: Option<u64>| {
            let Some(pause_ms) = pause_ms else { return };
            run.add_evidence([Body::PauseMeasured {
                group: self.group.name.clone(),
                attempt: record.attempt,
                verb,
                kind,
                pause_ms,
                limit_ms: self.target.pause_limit.ms(),
                basis,
            }]);
        };
        measured(PauseKind::Possible, possible_ms);
        measured(PauseKind::Delivered, delivered_ms);
        let how =
            basis.filter(|basis| !basis.is_ordinary()).map(|basis| format!(" ({basis})")).unwrap_or_default();
        run.step(match (possible_ms.map(format_rounded), delivered_ms.map(format_rounded)) {
            (Some(pause), Some(confirmed)) => {
                format!("paused for {pause}; consuming was confirmed {confirmed} after the pause began{how}")
            }
            (Some(pause), None) => format!("paused for more than {pause}{how}"),
            (None, _) => "the pause was not measured".to_owned(),
        });
        let basis = basis.filter(|basis| basis.until == PauseEnd::NotObserved)?;
        Some(OpenPause { attempt: record.attempt, verb, start: run.pause.start()?, basis })
    }
}

fn client_names(members: &[LinkGroupMember]) -> String {
    if members.is_empty() {
        return String::new();
    }
    let name = |member: &LinkGroupMember| format!("{} at {}", member.client_id, member.client_host);
    format!(": {}", members.iter().map(name).collect::<Vec<_>>().join(", "))
}

/// An alarm for each committed offset that is missing, or lower than its final offset.
fn behind(finals: &[Position], now: &[Position]) -> Vec<String> {
    let now = Position::by_partition(now);
    let mut behind = Vec::new();
    // A negative offset means that the partition has no committed offset.
    for at in finals.iter().filter(|at| at.offset >= 0) {
        match now.get(&at.key()) {
            Some(found) if found.offset >= at.offset => {}
            Some(found) => behind.push(format!(
                "{}-{}: the committed offset is {}, but {} was set",
                at.topic, at.partition, found.offset, at.offset
            )),
            None => behind.push(format!(
                "{}-{}: there is no committed offset, but {} was set",
                at.topic, at.partition, at.offset
            )),
        }
    }
    behind
}

/// Whether the group has committed beyond a final offset.
fn advanced(finals: &[Position], now: &[Position]) -> bool {
    let now = Position::by_partition(now);
    finals.iter().any(|at| now.get(&at.key()).is_some_and(|found| found.offset > at.offset))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn position(partition: i32, offset: i64) -> Position {
        Position { topic: "views".into(), partition, offset, metadata: None }
    }

    #[test]
    fn a_position_that_went_back_or_is_gone_is_told_and_one_that_advanced_is_life() {
        let finals = [position(0, 10), position(1, 20)];
        assert!(behind(&finals, &[position(0, 10), position(1, 25)]).is_empty());
        assert!(advanced(&finals, &[position(0, 10), position(1, 25)]));
        assert!(!advanced(&finals, &[position(0, 10), position(1, 20)]));
        let alarms = behind(&finals, &[position(0, 9)]);
        assert_eq!(
            alarms,
            [
                "views-0: the committed offset is 9, but 10 was set",
                "views-1: there is no committed offset, but 20 was set"
            ]
        );
    }
}
