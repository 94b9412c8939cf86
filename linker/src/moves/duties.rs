//! What a group needs while nothing moves: positions follow to the side that it may move to, the fence stays alive,
//! and whoever is left behind is noticed.

use std::time::Duration;

use towpath_env::retry::RetryPolicy;
use towpath_plans::evidence::Body;
use towpath_plans::transition::{Effect, FenceDuty, GroupMove, GroupState, Next, Route, resume, transition};
use towpath_wire::client::TopicPartition;
use towpath_wire::private::GroupOffset;

use super::mover::Mover;
use super::run::Run;
use crate::error::{Kind, LinkerError, Side};
use crate::failpoint;
use crate::groups::fence::Membership;
use crate::groups::route::from_wire;
use crate::state::Entry;

/// How often the fence member says that it lives: Kafka's own `heartbeat.interval.ms`.
const HEARTBEAT: Duration = Duration::from_secs(3);
/// The same while its members read at the source too: whoever joins or leaves there waits for the holder.
const HEARTBEAT_SHARED: Duration = Duration::from_millis(500);

impl Mover {
    /// Until the service stops.
    pub(super) async fn follow(&self) {
        while !self.stop.is_cancelled() {
            tokio::select! {
                biased;
                () = self.dropped() => {
                    // The sender lives as long as `self`.
                    let _ = self.target_lost.subscribe().wait_for(|lost| !lost).await;
                }
                () = self.follow_until_stopped() => {}
            }
        }
    }

    async fn follow_until_stopped(&self) {
        if self.record().state == GroupState::SourceOnly {
            tokio::select! {
                () = self.stop.cancelled() => return,
                () = self.await_target() => {}
            }
        }
        let mut delays = RetryPolicy::FOREVER.delays(&self.link.env);
        while let Err(error) = self.take_up().await {
            self.findings.alarm("start", error.one_line());
            tracing::info!(group = self.group.name, error = error.one_line(), "cannot take the group up yet");
            let delay = delays.next_delay().unwrap_or(HEARTBEAT);
            tokio::select! {
                () = self.stop.cancelled() => return,
                () = self.link.env.sleep(delay) => {}
            }
        }
        self.findings.clear("start");
        self.ready.send_replace(true);
        tokio::select! {
            () = self.stop.cancelled() => {}
            () = self.heartbeats() => {}
            () = self.heartbeats_at_target() => {}
            () = self.rounds() => {}
        }
    }

    /// Makes the group this link's at the target and ends what a crash left half done.
    async fn take_up(&self) -> Result<(), LinkerError> {
        let _acting = self.acting.lock().await;
        let record = self.record();
        if record.state.is_over() {
            return Ok(());
        }
        self.target.declare(&record).await?;
        let (_, next) = resume(&record, self.link.env.now_ms());
        let mut run = Run::resumed(&self.link.env).of(&self.group.name, self.group.pause_max_ms);
        // What the crash kept from being written: the journal is ahead of the evidence.
        let told = self.link.ledger.last_group_state(&self.group.name);
        if told.unwrap_or(GroupState::OnSource) != record.state {
            let before = told.unwrap_or(GroupState::OnSource);
            let before = GroupMove { state: before, finals: Vec::new(), ..record.clone() };
            run.bodies.extend(Body::of_change(&before, &record));
        }
        if !record.state.is_at_rest() {
            run.step(format!("going on after a restart: the group is {}", record.state));
        }
        let outcome = self.carry_out(&mut run, next).await;
        if !run.bodies.is_empty() {
            self.settle_evidence(&mut run).await;
        }
        self.source.doubt_last_commit(&self.record());
        outcome
    }

    /// Keeps the fence's session alive, also while a verb is under way.
    async fn heartbeats(&self) {
        loop {
            let is_shared = self.record().left_at_source().is_some();
            self.link.env.sleep(if is_shared { HEARTBEAT_SHARED } else { HEARTBEAT }).await;
            let record = self.record();
            let superseded = self.link.journal.check_ownership().is_err();
            if superseded || record.fence_duty() == FenceDuty::None {
                continue;
            }
            let Some(hold) = &record.fence else { continue };
            failpoint::wait(&self.link.env, "before:heartbeat").await;
            match self.source.keep_alive(&record, hold).await {
                Ok(Membership::Stands) => {}
                // A verb under way finds out by itself: before it rests on the fence, and while the group consumes
                // on the target (`keep_source_up`).
                Ok(Membership::Gone(_)) => {
                    // A slow answer may come after a rollback has released the group: it must not be held again.
                    if let Ok(_acting) = self.acting.try_lock()
                        && self.record() == record
                    {
                        self.mend_fence().await;
                    }
                }
                Err(error) => {
                    let error = error.one_line();
                    tracing::info!(group = self.group.name, error, "heartbeat of the fence; trying again");
                }
            }
        }
    }

    /// The same for the member that holds the group at the target, if it takes one.
    async fn heartbeats_at_target(&self) {
        loop {
            self.link.env.sleep(HEARTBEAT).await;
            if self.link.journal.check_ownership().is_err() {
                continue;
            }
            let (group, target) = (&self.group.name, &self.link.target.name);
            match self.target.keep(self.record().state.is_at_rest()).await {
                Ok(false) => {}
                Ok(true) => {
                    let sentence = format!(
                        "members of {group} had partitions at {target} while nobody held them: what they read there came on both sides"
                    );
                    tracing::warn!(family = self.link.family(), "{sentence}");
                    self.memory.lock().synced.clear();
                    self.findings.alarm("target-lapse", sentence.clone());
                    self.findings.keep_evidence(None, vec![Body::Noted { sentence }]);
                }
                Err(error) => {
                    tracing::info!(group, error = error.one_line(), "heartbeat at the target; trying again")
                }
            }
        }
    }

    /// Sets the fence again after a lapse, and tells.
    async fn mend_fence(&self) {
        let mut run = Run::resumed(&self.link.env).of(&self.group.name, self.group.pause_max_ms);
        let next = Next { record: self.record(), effects: vec![Effect::AdoptFence] };
        if let Err(error) = self.carry_out(&mut run, next).await {
            tracing::info!(
                group = self.group.name,
                error = error.one_line(),
                "the fence is not set again yet"
            );
        }
        for alarm in std::mem::take(&mut run.alarms) {
            self.findings.alarm("stragglers", alarm);
        }
        self.settle_evidence(&mut run).await;
    }

    /// Commits the target's positions at the source while a verb is under way and the group consumes on the target. The rounds
    /// do not act meanwhile: a fence that is gone is set again here, in any state that rests on it. A failure is told and tried
    /// again.
    pub(super) async fn keep_source_up(&self, run: &mut Run<'_>) {
        let now = self.link.env.elapsed();
        if run.commit_back_at.is_some_and(|due| now < due) {
            return;
        }
        run.commit_back_at = Some(now + Duration::from_millis(self.link.plan.link.sync_interval_ms));
        // The caller's record may be older than a fence that was set again.
        let record = self.record();
        let kept_up = async {
            // Whoever has taken over commits and fences from now on.
            self.link.journal.check_ownership()?;
            match self.source.commit_back(&record).await? {
                Membership::Stands => Ok(()),
                Membership::Gone(_) => self.fence_again(run, &record).await,
            }
        };
        if let Err(error) = kept_up.await {
            let error = error.one_line();
            tracing::info!(group = self.group.name, error, "positions are not committed at the source yet");
        }
    }

    /// Sets the fence again in the middle of a verb, whose state stays: the lapse is journaled, told and in evidence
    /// as soon as it is journaled, because the verb may wait for days. A crash before that finds a fence that the
    /// journal does not have, which is a lapse again.
    async fn fence_again(&self, run: &mut Run<'_>, record: &GroupMove) -> Result<(), LinkerError> {
        let _whole = self.refencing.lock().await;
        // Its own measures: the group is delivered to on the target all the while, so this is no pause of the move.
        let mut apart = Run::resumed(&self.link.env).of(&self.group.name, u64::MAX);
        apart.operation = run.operation;
        let adopted = self.source.adopt(&mut apart, record).await;
        // Whoever was put out is told whatever became of the rest: the next look does not find them.
        for alarm in apart.alarms.drain(..) {
            self.findings.alarm("stragglers", alarm.clone());
            run.alarms.push(alarm);
        }
        let (event, lapse) = adopted?;
        let next = transition(record, &event, self.link.env.now_ms())
            .map_err(|refused| LinkerError::Bug(refused.to_string()))?;
        if next.record != *record {
            self.journal.append(Entry::Group(Box::new(next.record))).await?;
        }
        if let Some(lapse) = lapse {
            apart.bodies.push(self.source.tell_lapse(&apart, &lapse));
        }
        self.settle_evidence(&mut apart).await;
        Ok(())
    }

    async fn rounds(&self) {
        let interval = Duration::from_millis(self.link.plan.link.sync_interval_ms);
        loop {
            match self.acting.try_lock() {
                Ok(_acting) => self.round().await,
                // A verb is under way, perhaps waiting for people: it is shown as it goes.
                Err(_) => self.look_around().await,
            }
            self.link.env.sleep(interval).await;
        }
    }

    /// One round of everything; what fails is tried again with the next.
    async fn round(&self) {
        let (record, began) = (self.record(), self.link.env.elapsed());
        // Another service acts for this group now: what it does must not be mixed with what this one thinks.
        if self.link.journal.check_ownership().is_err() {
            return;
        }
        if record.state.is_over() {
            return self.look_around().await;
        }
        for (actor, body) in self.findings.take_evidence() {
            if self.link.ledger.record(actor.clone(), body.clone()).await.is_err() {
                self.findings.keep_evidence(actor, vec![body]);
            }
        }
        let outcome = async {
            self.reconcile_route(&record).await?;
            match record.state {
                GroupState::OnSource => self.sync_forward().await,
                GroupState::OnTarget => {
                    if let Membership::Gone(_) = self.source.commit_back(&self.record()).await? {
                        self.mend_fence().await;
                    }
                    match record.share {
                        Some(_) => self.sync_forward().await,
                        None => Ok(()),
                    }
                }
                _ => Ok(()),
            }
        };
        match outcome.await {
            Ok(()) => self.findings.clear("sync"),
            Err(error) => {
                let side = match error.kind() {
                    Kind::Source => Some(&self.link.source),
                    Kind::Target => Some(&self.link.target),
                    _ => None,
                };
                let reachability = &self.link.reachability;
                let of_outage =
                    side.is_some_and(|side| reachability.was_unreachable_since(&side.name, began));
                let error = error.one_line();
                tracing::info!(group = self.group.name, error, "positions are not synced; trying again");
                match of_outage {
                    // One alarm for the cluster, not one more for each group.
                    true => self.findings.clear("sync"),
                    false => self.findings.alarm("sync", format!("positions are not synced: {error}")),
                }
            }
        }
        let at_source = self.source.look_together().await;
        if let Ok(seen) = &at_source.0 {
            self.source.watch_released(&self.record(), seen).await;
        }
        self.observe_status(async { at_source }).await;
    }

    /// At rest the target's route is what the record says: a step that was half done is ended.
    async fn reconcile_route(&self, record: &GroupMove) -> Result<(), LinkerError> {
        let wanted = record.route();
        let state = self.target.describe().await?;
        match state.route.map(from_wire) {
            Some(now) if now == wanted => self.findings.clear("route"),
            Some(Route::Draining) => {
                let way = (Route::Draining, wanted);
                self.target.switch(record, way, Vec::new()).await?;
                tracing::info!(group = self.group.name, "the route at the target was still draining");
            }
            None if wanted == Route::Source => drop(self.target.declare(record).await?),
            found => {
                let found = found.map_or_else(|| "not set".to_owned(), |route| route.to_string());
                let text = format!("the route at the target is {found}, the journal says {wanted}");
                self.findings.alarm("route", text);
            }
        }
        Ok(())
    }

    /// The source's positions as the target numbers them: only those that moved. One outside the log is
    /// carried over as it is.
    async fn sync_forward(&self) -> Result<(), LinkerError> {
        let read = self.link.source_groups.committed(&self.group.name).await?;
        let record = self.record();
        let mut offsets = Vec::new();
        for (id, at) in read {
            let is_there = record.state == GroupState::OnTarget && record.is_of_target(id.partition);
            if is_there || self.topics.placed(&id).is_none() {
                continue;
            }
            let there = self.topics.translate_by_now(Side::Source, &id, at.offset);
            let Some(offset) = self.findings.counterpart(&id, there) else { continue };
            let value = (offset, at.metadata.clone());
            if self.memory.lock().synced.get(&id) != Some(&value) {
                let (topic, partition) = (id.topic, id.partition);
                let metadata = at.metadata;
                offsets.push(GroupOffset { topic, partition, offset, leader_epoch: -1, metadata });
            }
        }
        if offsets.is_empty() {
            return Ok(());
        }
        self.target.sync(offsets.clone()).await?;
        let mut memory = self.memory.lock();
        for at in offsets {
            memory.synced.insert(TopicPartition::new(at.topic, at.partition), (at.offset, at.metadata));
        }
        Ok(())
    }
}
