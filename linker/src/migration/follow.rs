//! Lets a group follow its instances during a migration. A group whose instances have all gone to the other side
//! consumes nothing. The canary, `after`, a soak and the window exist to protect running groups, so they could only
//! prolong that outage. The gates still apply, because they protect the records.
//!
//! A person's `--pause` and `--until linked` are obeyed. The alarm `group_stopped` then prints the same move.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use towpath_api::{Request, exit};
use towpath_linker_base::schedule::PollKind;
use towpath_linker_base::state::{Entry, Part};
use towpath_plans::migration::{Stage, Until};
use towpath_plans::transition::{GroupState, MoveKind};

use super::ArmedMove;
use super::groups::{ATTEMPT_RETRIES, GATES_RETRIES};
use crate::family::Running;
use crate::moves::Mover;
use crate::runner::requested;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Instances that keep crashing on the target would move their group back and forth. After this many returns, the
/// group counts as rolled back, and the status asks for a person.
const RETURNS_MAX: usize = 3;

/// The groups that an attempt of one armed move is moving, so that a stage and [`ArmedMove::follow`] do not both
/// begin one.
#[derive(Default)]
pub(super) struct Claims(Mutex<BTreeSet<String>>);

pub(super) struct Claim<'a> {
    claims: &'a Claims,
    groups: Vec<String>,
}

impl Claims {
    pub fn claim(&self, groups: Vec<String>) -> Option<Claim<'_>> {
        let mut claimed = self.0.lock();
        if groups.iter().any(|group| claimed.contains(group)) {
            return None;
        }
        claimed.extend(groups.iter().cloned());
        Some(Claim { claims: self, groups })
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.claims.0.lock().retain(|group| !self.groups.contains(group));
    }
}

impl ArmedMove {
    /// Runs until `ended`, and then waits for the moves that have begun.
    pub(super) async fn follow_instances(
        &self,
        running: &Arc<Running>,
        is_compared: &AtomicBool,
        ended: &CancellationToken,
    ) {
        let mut moving = FuturesUnordered::new();
        let mut names = BTreeSet::new();
        let mut returned: Vec<&String> = Vec::new();
        loop {
            tokio::select! {
                biased;
                () = ended.cancelled() => break,
                Some((name, has_returned)) = moving.next() => {
                    names.remove(name);
                    if has_returned {
                        returned.push(name);
                    }
                    continue;
                }
                () = running.link.schedule.next(PollKind::Memory, POLL_INTERVAL) => {}
            }
            let mut stopped = Vec::from_iter(running.movers.iter().filter(|(name, _)| !names.contains(name)));
            stopped.retain(|(name, mover)| self.move_to_instances(name, mover).is_some());
            if stopped.is_empty() || !self.may_follow(running) {
                continue;
            }
            let in_turn = if is_compared.load(Ordering::Relaxed) {
                self.groups_in_turn(running)
            } else {
                BTreeSet::new()
            };
            for (name, mover) in stopped.into_iter().filter(|(name, _)| !in_turn.contains(*name)) {
                let may_cut_over_again = returned.iter().filter(|it| **it == name).count() + 1 < RETURNS_MAX;
                names.insert(name);
                moving.push(Box::pin(async move {
                    let has_returned = self.follow(running, name, mover, may_cut_over_again, ended).await;
                    running.returning.lock().remove(name);
                    (name, has_returned)
                }));
            }
        }
        while moving.next().await.is_some() {}
    }

    /// The groups that their stage moves as soon as their gates pass.
    fn groups_in_turn(&self, running: &Running) -> BTreeSet<String> {
        match running.next_stage(self.options().unwrap_or_default().until) {
            Some(Stage::Groups(names))
                if running.link.plan.waves.is_default() && self.may_migrate(running) =>
            {
                BTreeSet::from_iter(names)
            }
            _ => BTreeSet::new(),
        }
    }

    /// The move that would let a stopped group consume again. Reads only the service's memory.
    fn move_to_instances(&self, name: &str, mover: &Mover) -> Option<MoveKind> {
        match mover.state() {
            GroupState::OnTarget => mover.has_returned(MoveKind::Rollback).then_some(MoveKind::Rollback),
            GroupState::OnSource if mover.has_left(MoveKind::Cutover) => {
                let part = Part::Group(name.to_owned());
                let was_rolled_back = self
                    .migrations
                    .journal
                    .with(|recorded| recorded.rolled_back_in(&self.armed.family).contains(&part));
                (!was_rolled_back || mover.has_returned(MoveKind::Cutover)).then_some(MoveKind::Cutover)
            }
            _ => None,
        }
    }

    /// Whether people's decisions allow a move that ends an outage.
    pub(super) fn may_follow(&self, running: &Running) -> bool {
        let is_allowed = self
            .options()
            .is_some_and(|it| it.until != Until::Linked && (it.paused.is_none() || it.has_paused_itself));
        is_allowed && !running.link.is_paused() && !self.is_opposed()
    }

    /// Retries until the group has moved, or no longer needs to. Returns whether it has returned to the source.
    async fn follow(
        &self,
        running: &Arc<Running>,
        name: &str,
        mover: &Mover,
        may_cut_over_again: bool,
        ended: &CancellationToken,
    ) -> bool {
        let (mut blocked, mut failures) = (0, 0);
        while let Some(verb) = self.move_to_instances(name, mover) {
            if ended.is_cancelled() || self.is_interrupted(running) || !self.may_follow(running) {
                break;
            }
            let delay = match Box::pin(self.try_to_follow(running, name, mover, verb)).await {
                Attempt::Moved if verb == MoveKind::Cutover => break,
                Attempt::Moved => {
                    self.returns.fetch_add(1, Ordering::Relaxed);
                    if may_cut_over_again {
                        self.journal(Entry::Rehearsed {
                            family: self.armed.family.clone(),
                            group: name.to_owned(),
                        })
                        .await;
                    }
                    self.migrations.journal.changes().announce(&self.armed.family);
                    return true;
                }
                Attempt::Blocked => {
                    blocked += 1;
                    GATES_RETRIES.delay_after(blocked)
                }
                Attempt::Failed => {
                    failures += 1;
                    ATTEMPT_RETRIES.delay_after(failures)
                }
            };
            ended.run_until_cancelled(running.link.env.sleep(delay)).await;
        }
        false
    }

    async fn try_to_follow(
        &self,
        running: &Arc<Running>,
        name: &str,
        mover: &Mover,
        verb: MoveKind,
    ) -> Attempt {
        let (link, armed) = (&running.link, &self.armed);
        let reason = format!("{} (armed as {}, following the instances)", armed.request.reason, armed.id);
        let request = Request { reason: reason.trim_start().to_owned(), ..armed.request.clone() };
        let is_at_risk = running.alarms().iter().any(|alarm| {
            alarm.stops_migration()
                && alarm.kind.spec().harms_records
                && alarm.subject.group.as_deref().is_none_or(|group| group == name)
        });
        let pacing = self.migrations.pacing_of(running);
        if is_at_risk
            || pacing.group_gates.acquire().await.run(Box::pin(mover.blocked(verb, &request))).await.is_some()
        {
            return Attempt::Blocked;
        }
        let Ok(_turn) = self.turns.acquire().await else { return Attempt::Blocked };
        let mut slot = pacing.group_moves.acquire().await;
        mover.refresh_members().await;
        let is_due = self.move_to_instances(name, mover) == Some(verb) && self.may_follow(running);
        if !is_due || self.is_interrupted(running) {
            return Attempt::Blocked;
        }
        let Some(_claim) = self.claims.claim(vec![name.to_owned()]) else { return Attempt::Blocked };
        let triggered = requested(verb.into(), Some(name), &request, link.plan_hash);
        if link.ledger.record(Some(request.actor.clone()), triggered).await.is_err() {
            return Attempt::Failed;
        }
        let side = verb.leaving().other();
        self.operation
            .step(Some(name), format!("all instances wait on the {side}, so the group follows them"));
        if verb == MoveKind::Rollback {
            running.returning.lock().insert(name.to_owned());
        }
        let result = slot.run(Box::pin(mover.execute(verb, &request, &self.operation))).await;
        slot.release(mover.take_load());
        if result.exit_code == exit::DONE { Attempt::Moved } else { Attempt::Failed }
    }
}

enum Attempt {
    Moved,
    /// No move has begun.
    Blocked,
    Failed,
}
