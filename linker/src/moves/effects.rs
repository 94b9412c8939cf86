//! Each effect, carried out. Safe to repeat: a crash can always be just behind it.

use std::collections::BTreeSet;
use std::time::Duration;

use towpath_plans::evidence::Body;
use towpath_plans::model::{FenceMode, StopMode, format_count};
use towpath_plans::transition::{
    Effect, Event, FinalPosition, GroupMove, Origin, PartitionBounds, Position, Route, Verb,
};
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::fence_producer;
use towpath_wire::private::GroupOffset;

use super::drain::Drain;
use super::mover::Mover;
use super::run::Run;
use super::source_side::{Fenced, LOOK_AGAIN, WAITING_FOR};
use super::stop::{StopReport, await_stop};
use crate::cluster::TargetKind;
use crate::error::{LinkerError, Side};
use crate::groups::fence::Membership;
use crate::groups::holder::Removed;
use crate::groups::members::names;
use crate::groups::note;
use crate::groups::positions::{bounds, committed_bounds, settled, to_positions};
use crate::groups::route::{Withdrawal, from_wire, positions_of, target_offsets};

impl Mover {
    /// Carries out one effect of `record`'s state; answers the event that it reports by itself, if any.
    pub(super) async fn perform(
        &self,
        run: &mut Run<'_>,
        record: &GroupMove,
        effect: Effect,
    ) -> Result<Option<Event>, LinkerError> {
        match effect {
            // On the heap: it asks for everything at once, and each caller would hold room for all of that.
            Effect::EvaluateGates => return Box::pin(self.preflight(run, record)).await.map(Some),
            Effect::FenceSource => return self.fence_source(run, record).await,
            Effect::QuietTarget => return self.quiet_target(run, record).await,
            Effect::SetRoute { from, to } => self.set_route(run, record, (from, to)).await?,
            Effect::AwaitDrain => {
                Drain { link: &self.link, group: &self.group, topics: &self.topics }
                    .finish(run, record)
                    .await?
            }
            Effect::ReadFinalOffsets => return self.read_finals(run, record).await.map(Some),
            Effect::Switch => return self.switch(run, record).await,
            Effect::CommitAtSource => return self.commit_at_source(run, record).await,
            Effect::ReleaseFence => self.release_fence(run, record).await?,
            Effect::RestoreSource => {
                if let Some(hold) = record.fence.as_ref().or(run.hold.as_ref())
                    && let Some(done) = self.source.restore(hold, &record.before).await?
                {
                    run.step(done);
                }
            }
            // What the members at the source had before this move is theirs again.
            Effect::ShareSource => {
                if let Some(hold) = &record.fence
                    && let Membership::Gone(why) = self.source.hold_again(hold).await?
                {
                    run.step(format!("the fence at the source is gone: {why}"));
                }
            }
            Effect::Verify => self.verify(run, record).await?,
            Effect::AdoptFence => return self.adopt(run, record).await.map(Some),
            Effect::OpenSource => self.source.alone().open(record).await?,
            Effect::ReclaimRoute => {
                self.reclaim_route(record).await?;
                self.journal.prove(record).await?;
                note::forget(&self.link.source.client, &self.group.name).await;
            }
            Effect::ForgetRoute => drop(self.target.forget().await?),
            Effect::AlarmLapse => {
                if let Some(lapse) = run.lapse.take() {
                    run.bodies.push(self.source.tell_lapse(run, &lapse));
                }
            }
        }
        Ok(None)
    }

    /// Takes the place of the group's members at the source, and ends the pending commits of the producers that
    /// the plan names.
    async fn fence_source(
        &self,
        run: &mut Run<'_>,
        record: &GroupMove,
    ) -> Result<Option<Event>, LinkerError> {
        if self.group.held().is_some() {
            run.tell_parking(Side::Target, self.target.park().await?);
        }
        let partitions = self.topics.moving(&run.topics, record)?;
        run.bounds = bounds(&self.link.source.client, Side::Source, &partitions).await?;
        // Preflight asked nobody about a partition that was empty then: what came since is read.
        for bound in &mut run.bounds {
            let end = run.empty.get(&TopicPartition::new(bound.topic.clone(), bound.partition));
            if let Some(end) = end.filter(|end| **end >= bound.log_start) {
                (bound.log_start, bound.high_watermark) = (*end, *end);
            }
        }
        let Fenced { hold, held } = match self.source.fence(run, record, self.group.fence).await? {
            Ok(fenced) => fenced,
            Err(interrupt) => return Ok(Some(interrupt.event())),
        };
        run.left();
        run.step(match hold.is_holder() {
            true => format!(
                "{} of the source {}{}",
                format_count(held.len(), "member"),
                match record.left_at_source() {
                    Some(from) => format!("read on from partition {from} on, and no others"),
                    None => "wait without partitions".to_owned(),
                },
                names(&held)
            ),
            false => format!(
                "fence member {} of generation {} stands at the source, {} evicted{}",
                hold.member_id,
                hold.generation,
                format_count(run.evicted.len(), "member"),
                names(&run.evicted),
            ),
        });
        run.bodies.push(Body::Fenced {
            group: self.group.name.clone(),
            attempt: record.attempt,
            member_id: hold.member_id.clone(),
            generation: hold.generation,
            evicted: run.evicted.iter().map(|member| self.source.trace(member)).collect(),
            held: held.iter().map(|member| self.source.trace(member)).collect(),
        });
        run.hold = Some(hold);
        self.fence_producers(run, Side::Source).await?;
        Ok(None)
    }

    async fn fence_producers(&self, run: &Run<'_>, side: Side) -> Result<(), LinkerError> {
        for id in &self.group.transactional_ids {
            let what = format!("fence producer {id}");
            let fenced = fence_producer(self.link.mirror.client(side), id).await;
            fenced.map_err(LinkerError::cluster(side, what))?;
            run.step(format!("producer {id} is fenced, its pending commits are ended"));
        }
        Ok(())
    }

    /// Notes the target's bounds before the fence; with `fence: wait` waits until nobody is in the group, which goes
    /// on consuming meanwhile.
    async fn quiet_target(
        &self,
        run: &mut Run<'_>,
        record: &GroupMove,
    ) -> Result<Option<Event>, LinkerError> {
        if self.group.fence == FenceMode::Wait
            && (self.group.held().is_none() || !self.target.can_hold().await?)
        {
            self.await_owners(run).await?;
        }
        if let Some(hold) = record.fence.as_ref().filter(|hold| hold.is_holder()) {
            // The group still reads on the target. Whoever is held at the source waits to join from here on, and reads at
            // once when the holder leaves. Members that read a share of their own there are not stopped for this.
            run.step("getting the members at the source ready; the group reads on at the target");
            run.tell_parking(Side::Source, self.source.park(hold).await?);
        }
        if self.group.held() == Some(StopMode::InOrder)
            && let Some(interrupted) = self.withdraw_target(run, record).await?
        {
            return Ok(Some(interrupted));
        }
        let partitions = self.topics.moving(&run.topics, record)?;
        run.bounds = bounds(&self.link.target.client, Side::Target, &partitions).await?;
        Ok(None)
    }

    /// The owners stop their consumers at the target.
    async fn await_owners(&self, run: &mut Run<'_>) -> Result<(), LinkerError> {
        let mut waiting_for = None;
        loop {
            let members = self.target.describe().await?.members.len();
            if members == 0 {
                return Ok(());
            }
            if waiting_for.replace(members) != Some(members) {
                run.step(format!(
                    "{WAITING_FOR}{} to leave the target: their owners stop them",
                    format_count(members, "member")
                ));
            }
            self.keep_source_up(run).await;
            self.link.env.sleep(LOOK_AGAIN).await;
        }
    }

    /// The members at the target finish what they have polled, commit, and give up their partitions.
    async fn withdraw_target(
        &self,
        run: &mut Run<'_>,
        record: &GroupMove,
    ) -> Result<Option<Event>, LinkerError> {
        let until = self.link.env.elapsed() + self.group.patience();
        let mut report =
            StopReport { run, side: Side::Target, mode: StopMode::InOrder, removed: Removed::default() };
        let withdrawing = async {
            loop {
                match self.target.withdraw(&mut report.removed).await {
                    Ok(Withdrawal::UnderWay) if self.link.env.elapsed() < until => {
                        self.link.env.sleep(WITHDRAWN_AGAIN).await
                    }
                    ended => return ended,
                }
            }
        };
        let withdrawal = match await_stop(report.run, record.state, self.target.read_on(), withdrawing).await
        {
            Ok(withdrawal) => withdrawal?,
            Err(interrupt) => return Ok(Some(interrupt.event())),
        };
        match withdrawal {
            Withdrawal::UnderWay => report.run.alarm(
                "members on the target have not stopped in time: what they did not commit comes again".into(),
            ),
            Withdrawal::Unsupported => {
                report.run.step("the target's broker is too old to stop members in order")
            }
            Withdrawal::Done => {}
        }
        Ok(None)
    }

    /// One step of the route. Done already when it is `to`.
    async fn set_route(
        &self,
        run: &mut Run<'_>,
        record: &GroupMove,
        (from, to): (Route, Route),
    ) -> Result<(), LinkerError> {
        let now = self.target.describe().await?;
        if now.route.map(from_wire) != Some(to) {
            self.target.switch(record, (from, to), Vec::new()).await?;
        }
        match (record.verb, to) {
            (Some(Verb::Rollback), Route::Draining) => {
                run.left();
                run.evicted_at_target = now.members;
                run.stay_at_target = now.is_withdrawn;
                if self.link.mirror.kind == TargetKind::Kafka {
                    self.fence_producers(run, Side::Target).await?;
                }
            }
            (Some(Verb::Rollback), Route::Target) => run.pause.left = None,
            _ => {}
        }
        Ok(())
    }

    /// The positions that the group resumes at, read behind the fence.
    async fn read_finals(&self, run: &mut Run<'_>, record: &GroupMove) -> Result<Event, LinkerError> {
        let verb = record.verb.unwrap_or(Verb::Cutover);
        let committed: Vec<Position> = match verb {
            Verb::Cutover => {
                let read = self.source.settled_positions(&self.topics.may_commit_in()).await?;
                if let Some(hold) = &record.fence
                    && let Membership::Gone(why) = self.source.stands(hold).await?
                {
                    run.step(format!("the fence at the source is gone: {why}"));
                    return Ok(Event::FenceLapsed { hold: hold.clone(), moved: None });
                }
                read
            }
            // Transactions can commit offsets there.
            Verb::Rollback if self.link.mirror.kind == TargetKind::Kafka => {
                let read =
                    settled(&self.link.target.client, &self.group.name, &self.topics.may_commit_in()).await;
                to_positions(&read.map_err(LinkerError::at_target)?)
                    .into_iter()
                    .filter(|at| at.offset >= 0)
                    .collect()
            }
            Verb::Rollback => positions_of(&self.target.describe().await?),
        };
        // A way back puts back what was there, nothing included, unless the group has read on.
        let given = record.given();
        let (moving, unmoved): (Vec<_>, _) = committed.into_iter().partition(|at| record.moves(at.partition));
        run.unmoved = unmoved;
        let (unread, committed): (Vec<Position>, Vec<Position>) =
            moving.into_iter().partition(|at| verb == Verb::Rollback && at.is_among(&given));
        let added = self.added_since(&run.bounds, &committed);
        run.bounds.extend(added);
        Ok(match self.topics.finals(&self.group, verb, &run.bounds, &committed) {
            Ok(mut finals) => {
                run.alarms.extend(self.repeated_by_strays(verb, &committed));
                finals.extend(self.taken_back(&unread).await?);
                let positions = format_count(finals.len(), "final position");
                run.step(format!("{positions}, each with its counterpart"));
                Event::FinalsRead { finals }
            }
            Err(reason) => Event::StepFailed { reason },
        })
    }

    /// Strays stand at another place on each side. A group between the two misses none of them, and gets other records again.
    fn repeated_by_strays(&self, verb: Verb, committed: &[Position]) -> Vec<String> {
        let side = if verb == Verb::Cutover { Side::Source } else { Side::Target };
        let told = |at: &Position| {
            let id = TopicPartition::new(at.topic.as_str(), at.partition);
            let again = self.topics.carrier_of(&id)?.0.link.translator.repeated(side, &id, at.offset)?;
            let (from, to, there) = (again.start, again.end - 1, side.other());
            Some(format!(
                "{id}: records at offsets {from} to {to} of the {there} may come again, so that no stray is missed"
            ))
        };
        committed.iter().filter_map(told).collect()
    }

    /// Partitions that the group has committed and `bounds` lacks: a move may wait for days until members have left,
    /// and they read what is added meanwhile.
    fn added_since(&self, bounds: &[PartitionBounds], committed: &[Position]) -> Vec<PartitionBounds> {
        let known: BTreeSet<(&str, i32)> =
            bounds.iter().map(|known| (known.topic.as_str(), known.partition)).collect();
        let added = committed.iter().filter(|at| {
            !known.contains(&(at.topic.as_str(), at.partition))
                && self.topics.placed(&TopicPartition::new(at.topic.clone(), at.partition)).is_some()
        });
        added.map(committed_bounds).collect()
    }

    /// Positions that stand at the source and are to be none, of those that the group never had: an earlier version
    /// committed them back.
    async fn taken_back(&self, unread: &[Position]) -> Result<Vec<FinalPosition>, LinkerError> {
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
        };
        Ok(unread.iter().filter(stands).map(none).collect())
    }

    /// The one operation that lets the group run on the target. The fence must stand now: without it the group may
    /// have gone on at the source.
    async fn switch(&self, run: &mut Run<'_>, record: &GroupMove) -> Result<Option<Event>, LinkerError> {
        let Some(hold) = &record.fence else { return self.adopt(run, record).await.map(Some) };
        if let Membership::Gone(why) = self.source.stands(hold).await? {
            run.step(format!("the fence at the source is gone: {why}"));
            return self.adopt(run, record).await.map(Some);
        }
        let moving: Vec<FinalPosition> =
            record.finals.iter().filter(|at| record.moves(at.partition)).cloned().collect();
        let offsets = target_offsets(&moving);
        let mut set = offsets.clone();
        set.extend(self.left_over(record).await?);
        let from = if record.share_before.is_some() { Route::Target } else { Route::Draining };
        let state = self.target.switch(record, (from, Route::Target), set).await?;
        run.opened();
        // A move that goes on after a crash is measured from the moment that the journal has of its fence.
        if let (None, Some(hold)) = (run.pause.left, &record.fence) {
            let since_ms = u64::try_from(self.link.env.now_ms() - hold.since_ms).unwrap_or(0);
            run.pause.left = self.link.env.elapsed().checked_sub(Duration::from_millis(since_ms));
        }
        let there = positions_of(&state);
        for offset in offsets {
            let found = there.iter().find(|at| at.topic == offset.topic && at.partition == offset.partition);
            // A repeated switch finds a group that may have moved on.
            if found.is_none_or(|found| found.offset < offset.offset) {
                run.alarms.push(format!(
                    "{}-{}: the target answers position {} after the switch, {} was set",
                    offset.topic,
                    offset.partition,
                    found.map_or_else(|| "none".to_owned(), |found| found.offset.to_string()),
                    offset.offset
                ));
            }
        }
        Ok(None)
    }

    /// What an earlier sync or an earlier stay left at the target of partitions that the group has no position in now,
    /// each as none.
    async fn left_over(&self, record: &GroupMove) -> Result<Vec<GroupOffset>, LinkerError> {
        let there = positions_of(&self.target.describe().await?).into_iter();
        let left = there.filter(|at| record.moves(at.partition)).filter(|at| {
            let is_final = record.finals.iter().any(|f| (&f.topic, f.partition) == (&at.topic, at.partition));
            !is_final && self.topics.placed(&TopicPartition::new(at.topic.clone(), at.partition)).is_some()
        });
        let none = |at: Position| GroupOffset {
            topic: at.topic,
            partition: at.partition,
            offset: NO_POSITION,
            leader_epoch: -1,
            metadata: None,
        };
        Ok(left.map(none).collect())
    }

    /// Commits the final positions as the fence member; whoever reads the group next reads exactly these.
    async fn commit_at_source(
        &self,
        run: &mut Run<'_>,
        record: &GroupMove,
    ) -> Result<Option<Event>, LinkerError> {
        let Some(hold) = &record.fence else { return self.adopt(run, record).await.map(Some) };
        match self.source.commit_finals(hold, &record.finals).await? {
            Membership::Stands => Ok(None),
            Membership::Gone(why) => {
                run.step(format!("the fence at the source is gone: {why}"));
                self.adopt(run, record).await.map(Some)
            }
        }
    }

    /// Our membership leaves, and the members at the source go on.
    async fn release_fence(&self, run: &mut Run<'_>, record: &GroupMove) -> Result<(), LinkerError> {
        let released = self.source.release(run, record).await?;
        if record.verb == Some(Verb::Rollback) {
            run.opened();
            if let Err(error) = self.source.delete_none(&record.finals).await {
                let text = format!("offsets of -1 stay at the source: {}", error.one_line());
                tracing::warn!(group = self.group.name, "{text}");
                run.step(text);
            }
        }
        run.hold = None;
        run.bodies.push(released);
        Ok(())
    }

    /// Takes over the fence at the source. A lapse is told once it is in the journal, by an effect of its own.
    async fn adopt(&self, run: &mut Run<'_>, record: &GroupMove) -> Result<Event, LinkerError> {
        let (event, lapse) = self.source.adopt(run, record).await?;
        run.lapse = lapse.or(run.lapse.take());
        Ok(event)
    }
}

/// Between two looks at members that give up their partitions.
const WITHDRAWN_AGAIN: Duration = Duration::from_millis(10);
/// The offset that stands for none, in a commit too.
const NO_POSITION: i64 = -1;
