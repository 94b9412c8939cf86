//! What one run of a verb knows beside the journal: who asked, what was measured, when it must give up. Lost in a
//! crash, and nothing of it is needed to end the move.

use std::collections::BTreeMap;
use std::time::Duration;

use kafka_protocol::ResponseError;
use tokio::sync::watch;
use towpath_api::Request;
use towpath_env::Env;
use towpath_plans::evidence::{Actor, Body};
use towpath_plans::gates::GateReport;
use towpath_plans::model::{StopMode, format_count};
use towpath_plans::transition::{Event, FenceHold, GroupState, PartitionBounds, Position, VerbResult};
use towpath_wire::client::admin::GroupMember;
use towpath_wire::client::{TopicPartition, code_name};
use towpath_wire::private::LinkGroupMember;

use super::source_side::Lapse;
use crate::cluster::GroupSettings;
use crate::error::Side;
use crate::groups::holder::{Parking, ReadOn, Removed};
use crate::groups::members::{is_same_client, names};
use crate::operation::Operation;

/// One run of a verb, or of recovery.
pub(super) struct Run<'a> {
    pub(super) env: Env,
    pub(super) operation: Option<&'a Operation>,
    pub(super) group: String,
    pub(super) accept_outage: bool,
    /// As [`Request::with_producers`].
    pub(super) with_producers: bool,
    /// The group's longest allowed pause.
    pub(super) pause_max: Duration,
    pub(super) abort: Option<watch::Receiver<Option<String>>>,
    pub(super) actor: Option<Actor>,
    /// The gates as they were evaluated.
    pub(super) report: Option<GateReport>,
    /// Topics that the group reads, as preflight saw them.
    pub(super) topics: Vec<String>,
    /// Partitions of these topics on the side that the group leaves, before the fence.
    pub(super) bounds: Vec<PartitionBounds>,
    /// Positions on the side that the group leaves, of partitions that are not in the share that moves.
    pub(super) unmoved: Vec<Position>,
    /// Where partitions ended that preflight saw without a position and without a record.
    pub(super) empty: BTreeMap<TopicPartition, i64>,
    /// Those of the source, once it was asked.
    pub(super) group_settings: Option<GroupSettings>,
    /// A fence that stands and is not in the journal yet.
    pub(super) hold: Option<FenceHold>,
    /// Who was put out of the group.
    pub(super) evicted: Vec<GroupMember>,
    /// Who lost its place to a holder without having stopped in order, and joins again by itself.
    removed: Vec<(Side, GroupMember)>,
    /// Who was held at the target when a rollback set the route to draining.
    pub(super) evicted_at_target: Vec<LinkGroupMember>,
    /// Whether these owned nothing by then: they have finished their work, and stay.
    pub(super) stay_at_target: bool,
    pub(super) pause: Pause,
    /// When the target's positions are due at the source again, on the monotonic clock; `None`: now.
    pub(super) commit_back_at: Option<Duration>,
    /// A lapse that was found and not told yet.
    pub(super) lapse: Option<Lapse>,
    /// What is out of order and did not stop the move.
    pub(super) alarms: Vec<String>,
    /// Evidence that is not written yet: it waits while nobody can deliver.
    pub(super) bodies: Vec<Body>,
    /// How the verb ended.
    pub(super) result: Option<VerbResult>,
}

/// When delivery stopped on one side and began on the other, on the monotonic clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Pause {
    /// From here on nothing could be committed on the side that the group leaves.
    pub(super) left: Option<Duration>,
    /// From here on the other side may deliver.
    pub(super) opened: Option<Duration>,
    /// The first sign of life on the other side.
    pub(super) delivered: Option<Duration>,
    /// The longest pause of this run that ended on the side where it began, ms. It counts if the last one is shorter.
    earlier_ms: u64,
}

/// Why a step is not waited for any longer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Interrupt {
    /// A person takes the verb back.
    Aborted(String),
    /// The group's `pause_max` is over.
    PauseTooLong(Duration),
}

impl<'a> Run<'a> {
    /// A run that a person asked for.
    pub(super) fn asked(env: &Env, request: &Request, operation: &'a Operation) -> Run<'a> {
        let mut run = Run::resumed(env);
        run.operation = Some(operation);
        run.accept_outage = request.accept_outage;
        run.with_producers = request.with_producers;
        run.abort = Some(operation.aborted());
        run.actor = Some(request.actor.clone());
        run
    }

    /// A run that goes on with what a crash left half done.
    pub(super) fn resumed(env: &Env) -> Run<'a> {
        Run {
            env: env.clone(),
            operation: None,
            group: String::new(),
            accept_outage: false,
            with_producers: false,
            pause_max: Duration::MAX,
            abort: None,
            actor: None,
            report: None,
            topics: Vec::new(),
            bounds: Vec::new(),
            unmoved: Vec::new(),
            empty: BTreeMap::new(),
            group_settings: None,
            hold: None,
            evicted: Vec::new(),
            removed: Vec::new(),
            evicted_at_target: Vec::new(),
            stay_at_target: false,
            pause: Pause::default(),
            commit_back_at: None,
            lapse: None,
            alarms: Vec::new(),
            bodies: Vec::new(),
            result: None,
        }
    }

    /// The same for this group.
    pub(super) fn of(self, group: &str, pause_max_ms: u64) -> Run<'a> {
        Run { group: group.into(), pause_max: Duration::from_millis(pause_max_ms), ..self }
    }

    /// Tells a step to whoever watches.
    pub(super) fn step(&self, text: impl Into<String>) {
        match self.operation {
            Some(operation) => operation.step(Some(&self.group), text),
            None => tracing::info!(group = self.group, "{}", text.into()),
        }
    }

    /// These are put out of the group. One that came back under another member id is the same one.
    pub(super) fn evicted(&mut self, members: &[GroupMember]) {
        for member in members {
            let same = |known: &GroupMember| is_same_client(known, member);
            // Several members may share a client id: no more are the same than are there at once.
            let at_once = members.iter().filter(|other| same(other)).count();
            if self.evicted.iter().filter(|known| same(known)).count() < at_once {
                self.evicted.push(member.clone());
            }
        }
    }

    /// Tells why the members of this side will be late, if they could not be parked.
    pub(super) fn tell_parking(&self, side: Side, parking: Parking) {
        let why = match parking {
            Parking::Ready => return,
            Parking::NoBell(Some(ResponseError::GroupMaxSizeReached)) => {
                "the group has reached group.max.size".into()
            }
            Parking::NoBell(Some(code)) => code_name(code),
            Parking::NoBell(None) => "the coordinator did not answer".into(),
        };
        self.step(format!(
            "the members at the {side} will go on with their next heartbeat, not at once: {why}"
        ));
    }

    /// Notes who lost its place when a holder stopped the group on this side.
    pub(super) fn tell_removed(&mut self, side: Side, stop: StopMode, Removed { late, displaced }: Removed) {
        if !displaced.is_empty() {
            self.step(format!(
                "a cooperative assignor: {} had to join again so that the holder leads, and what was not committed there comes again{}",
                format_count(displaced.len(), "member"),
                names(&displaced)
            ));
        }
        if !late.is_empty() && stop == StopMode::InOrder {
            self.alarm(format!(
                "{} had to leave before all had stopped, and what was not committed there comes again{}",
                format_count(late.len(), "member"),
                names(&late)
            ));
        }
        // Without their hosts, which evidence has only as pseudonyms.
        let clients: Vec<&str> = displaced
            .iter()
            .chain(&late)
            .map(|member| member.instance_id.as_deref().unwrap_or(&member.client_id))
            .collect();
        if !clients.is_empty() {
            let (group, clients) = (&self.group, clients.join(", "));
            let sentence = format!(
                "members of {group} were evicted at the {side}; their uncommitted records come again: {clients}"
            );
            self.bodies.push(Body::Noted { sentence });
        }
        self.removed.extend(displaced.into_iter().chain(late).map(|member| (side, member)));
    }

    /// Whom a fence or a holder has put out of the group.
    pub(super) fn lost_place(&self) -> impl Iterator<Item = (Side, &GroupMember)> {
        let evicted = self.evicted.iter().map(|member| (Side::Source, member));
        evicted.chain(self.removed.iter().map(|(side, member)| (*side, member)))
    }

    /// Tells what is out of order, now and when the verb ends.
    pub(super) fn alarm(&mut self, text: String) {
        self.step(text.clone());
        self.alarms.push(text);
    }

    /// From now on nobody commits on the side that the group leaves.
    pub(super) fn left(&mut self) {
        self.pause.left.get_or_insert(self.env.elapsed());
    }

    /// If the members have read on during this run's pause, that time is no part of it.
    pub(super) fn read_on(&mut self, ReadOn { from, until }: ReadOn) {
        let Some(left) = self.pause.left else { return };
        if left < from {
            let paused_ms = (from - left).as_millis() as u64;
            self.pause.earlier_ms = self.pause.earlier_ms.max(paused_ms);
            self.step(format!(
                "the members read on after a rebalance of {paused_ms} ms: stopping them with the next one"
            ));
        }
        self.pause.left = Some(left.max(until));
    }

    /// From now on the other side may deliver.
    pub(super) fn opened(&mut self) {
        self.pause.opened.get_or_insert(self.env.elapsed());
    }

    /// The other side shows a first sign of life.
    pub(super) fn delivered(&mut self) {
        self.pause.delivered.get_or_insert(self.env.elapsed());
    }

    /// Why to stop waiting in `state`, if there is a reason. After the record step there is none.
    pub(super) fn interrupt(&self, state: GroupState) -> Option<Interrupt> {
        if !state.is_before_record() {
            return None;
        }
        let aborted = self.abort.as_ref().and_then(|abort| abort.borrow().clone());
        let over = || self.deadline().filter(|deadline| self.env.elapsed() >= *deadline);
        aborted.map(Interrupt::Aborted).or_else(|| over().map(|_| Interrupt::PauseTooLong(self.pause_max)))
    }

    /// Resolves when [`Run::interrupt`] has a reason; owns what it waits for.
    pub(super) fn interrupted(&self, state: GroupState) -> impl Future<Output = Interrupt> + Send + use<> {
        let before_record = state.is_before_record();
        let (env, abort, pause_max) = (self.env.clone(), self.abort.clone(), self.pause_max);
        let deadline = self.deadline().filter(|_| before_record);
        async move {
            let aborted = async {
                if let Some(mut abort) = abort.filter(|_| before_record) {
                    let reason = abort.wait_for(Option::is_some).await.map(|reason| reason.clone());
                    if let Ok(reason) = reason {
                        return reason.unwrap_or_default();
                    }
                }
                std::future::pending().await
            };
            let over = async {
                match deadline {
                    Some(deadline) => env.sleep(deadline.saturating_sub(env.elapsed())).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                reason = aborted => Interrupt::Aborted(reason),
                () = over => Interrupt::PauseTooLong(pause_max),
            }
        }
    }

    /// When the pause becomes too long, on the monotonic clock.
    pub(super) fn deadline(&self) -> Option<Duration> {
        self.pause.left.and_then(|left| left.checked_add(self.pause_max))
    }
}

impl Interrupt {
    /// The event that it is.
    pub(super) fn event(&self) -> Event {
        match self {
            Interrupt::Aborted(reason) => Event::Abort { reason: reason.clone() },
            Interrupt::PauseTooLong(limit) => Event::StepFailed {
                reason: format!(
                    "the pause would have become longer than pause_max, {} ms",
                    limit.as_millis()
                ),
            },
        }
    }
}

impl Pause {
    /// Last possible delivery on one side to first possible one on the other, ms.
    pub(super) fn possible_ms(&self) -> Option<u64> {
        between(self.left?, self.opened?).max(Some(self.earlier_ms))
    }

    /// Last possible delivery on one side to the first sign of life on the other, ms.
    pub(super) fn delivered_ms(&self) -> Option<u64> {
        between(self.left?, self.delivered?).max(Some(self.earlier_ms))
    }
}

fn between(from: Duration, to: Duration) -> Option<u64> {
    u64::try_from(to.saturating_sub(from).as_millis()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(member_id: &str, client_id: &str) -> GroupMember {
        GroupMember {
            member_id: member_id.into(),
            instance_id: None,
            client_id: client_id.into(),
            client_host: "/10.0.0.1".into(),
            subscribed: Vec::new(),
            claimed: Vec::new(),
            assigned: Vec::new(),
        }
    }

    #[tokio::test]
    async fn a_member_that_comes_back_before_the_fence_is_evicted_again_and_named_once() {
        let mut run = Run::resumed(&Env::seeded(1, 0));
        // Two processes share a client id.
        run.evicted(&[member("a-1", "a"), member("a-2", "a"), member("b-1", "b")]);
        run.evicted(&[member("a-3", "a"), member("c-1", "c")]);
        let names: Vec<&str> = run.evicted.iter().map(|member| member.client_id.as_str()).collect();
        assert_eq!(names, ["a", "a", "b", "c"]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_pause_begins_anew_when_members_have_read_on_during_it() {
        let (env, seconds) = (Env::seeded(1, 0), Duration::from_secs);
        let mut run = Run::resumed(&env).of("ranker", 5_000);
        env.sleep(seconds(10)).await;
        run.left();
        run.read_on(ReadOn { from: seconds(2), until: seconds(3) });
        assert_eq!(run.deadline(), Some(seconds(15)));
        run.read_on(ReadOn { from: seconds(13), until: seconds(13) });
        assert_eq!(run.deadline(), Some(seconds(18)));
        run.read_on(ReadOn { from: seconds(13), until: seconds(17) });
        assert_eq!(run.deadline(), Some(seconds(22)));
        env.sleep(seconds(8)).await;
        run.opened();
        assert_eq!(run.pause.possible_ms(), Some(3_000), "the longer of both");
    }

    #[tokio::test(start_paused = true)]
    async fn the_pause_counts_from_the_first_eviction_and_only_before_the_record_step() {
        let env = Env::seeded(1, 0);
        let mut run = Run::resumed(&env).of("ranker", 5_000);
        assert_eq!(run.interrupt(GroupState::Draining), None);
        run.left();
        env.sleep(Duration::from_secs(3)).await;
        run.left();
        let waiting = run.interrupted(GroupState::Draining);
        assert_eq!(run.interrupt(GroupState::Draining), None);
        assert_eq!(waiting.await, Interrupt::PauseTooLong(Duration::from_secs(5)));
        assert_eq!(env.elapsed(), Duration::from_secs(5));
        assert!(run.interrupt(GroupState::Draining).is_some());
        assert_eq!(run.interrupt(GroupState::Recorded), None);
        run.opened();
        assert_eq!((run.pause.possible_ms(), run.pause.delivered_ms()), (Some(5_000), None));
    }
}
