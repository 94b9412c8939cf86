//! One group of one plan: its record, its background duties, its verbs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use towpath_api::outcome::{FenceReleaseOutcome, GroupCompletion, GroupOutcome, MoveResult, SkippedMove};
use towpath_api::{GroupStatus, Request};
use towpath_plans::model::GroupPlan;
use towpath_plans::steps::{Step, cutover_steps, rollback_steps};
use towpath_plans::transition::{Event, GroupMove, GroupState, Verb, transition};
use towpath_wire::client::TopicPartition;

use super::carriers::{Carriers, Topics};
use super::findings::Findings;
use super::journal::GroupJournal;
use super::observe::Observer;
use super::run::Run;
use super::source_side::{SourceSide, WayBack};
use crate::cluster::TargetKind;
use crate::diff::Diff;
use crate::error::LinkerError;
use crate::groups::holder::Holder;
use crate::groups::route::{TargetGroup, held};
use crate::link::Link;
use crate::operation::{Ending, Operation};

/// Moves one group. Shared as `Arc<Mover>`.
pub struct Mover {
    pub(super) link: Arc<Link>,
    /// What it may read, and who mirrors that.
    pub(super) topics: Topics,
    pub(super) group: GroupPlan,
    /// All that concerns it at the source.
    pub(super) source: SourceSide,
    /// Its route and its positions at the target.
    pub(super) target: TargetGroup,
    pub(super) journal: GroupJournal,
    pub(super) findings: Arc<Findings>,
    pub(super) memory: Mutex<Memory>,
    pub(super) status: watch::Sender<Option<GroupStatus>>,
    /// Whoever changes the record, at either side, holds it: a verb, or one round of duties.
    pub(super) acting: tokio::sync::Mutex<()>,
    /// Held by a verb for its whole time: a second one is refused, not queued.
    pub(super) verbs: tokio::sync::Mutex<()>,
    /// Held while the fence is set again in the middle of a step: until then the step is not dropped.
    pub(super) refencing: tokio::sync::Mutex<()>,
    /// Whether what a crash left half done is ended, and duties are followed.
    pub(super) ready: watch::Sender<bool>,
    /// Whether the group is being let go without its target: whatever else acts for it is dropped, as in a crash.
    pub(super) target_lost: watch::Sender<bool>,
    /// The service stops, or another mover takes the place of this one: effects are not begun any more.
    pub(super) stop: CancellationToken,
}

/// What a mover remembers between rounds. Lost in a crash, and forgotten when a verb begins.
#[derive(Default)]
pub(super) struct Memory {
    /// When the way back was last looked at, on the monotonic clock, and what it was.
    pub(super) way_back: Option<(Duration, WayBack)>,
    /// Offsets and metadata that the target took over from the source last.
    pub(super) synced: BTreeMap<TopicPartition, (i64, Option<String>)>,
    /// The most members that were seen at the target at once since the last verb.
    pub(super) target_members_most: usize,
}

/// No verb of the group begins while this lives ([`Mover::hold`]).
pub struct Held<'a> {
    _verbs: tokio::sync::MutexGuard<'a, ()>,
}

impl Mover {
    /// The mover of `group`; its record comes from the journal.
    pub fn new(link: Arc<Link>, diff: Arc<Diff>, carriers: Carriers, group: GroupPlan) -> Arc<Mover> {
        let target = TargetGroup::new(
            link.target.client.clone(),
            link.mirror.kind,
            Some(link.source.client.clone()),
            link.family(),
            &group,
        );
        let (findings, stop) = (Arc::<Findings>::default(), CancellationToken::new());
        let topics = Topics::new(link.clone(), diff, carriers);
        let journal = GroupJournal::new(link.clone(), &group.name, stop.clone());
        Arc::new(Mover {
            source: SourceSide::new(&link, &group, &target, &topics, &journal, &findings, &stop),
            topics,
            journal,
            findings,
            link,
            group,
            target,
            memory: Mutex::default(),
            status: watch::Sender::new(None),
            acting: tokio::sync::Mutex::new(()),
            verbs: tokio::sync::Mutex::new(()),
            refencing: tokio::sync::Mutex::new(()),
            ready: watch::Sender::new(false),
            target_lost: watch::Sender::new(false),
            stop,
        })
    }

    /// Declares the group at the target, ends what a crash left half done, then follows: syncs positions while the
    /// route is `source`, heartbeats the fence and commits back while it is `target`. Until `stop`.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        // However it ends, cut short or in a panic: nobody gets a turn any more.
        let _ended = self.stop.clone().drop_guard();
        let stopped = async {
            stop.cancelled().await;
            // A verb that is under way ends at its next step; recovery goes on from the journal.
            self.stop.cancel();
        };
        tokio::join!(stopped, self.follow());
    }

    /// The steps that a verb would take: what `--dry-run` prints, and what a run executes.
    pub fn steps(&self, verb: Verb, share: Option<i32>) -> Vec<Step> {
        match verb {
            Verb::Cutover => cutover_steps(&self.link.plan, &self.group, share),
            Verb::Rollback => rollback_steps(&self.link.plan, &self.group),
        }
    }

    /// Cuts over or rolls back, to the end. A dry run evaluates the gates and answers the steps.
    pub async fn execute(
        &self,
        verb: Verb,
        request: &Request,
        operation: &Operation,
    ) -> Ending<GroupOutcome> {
        self.unless_target_lost(self.move_group(verb, request, operation)).await
    }

    async fn move_group(&self, verb: Verb, request: &Request, operation: &Operation) -> Ending<GroupOutcome> {
        let Ok(_verb) = self.verbs.try_lock() else { return self.busy() };
        let _acting = match self.turn(operation).await {
            Ok(acting) => acting,
            Err(aborted) => return Ending::failed(&aborted),
        };
        let record = self.record();
        let share = match request.partitions.filter(|_| verb == Verb::Cutover) {
            Some(asked) => match self.share(asked).await {
                Ok(share) => share,
                Err(refused) => return Ending::failed(&refused),
            },
            None => None,
        };
        let is_there = match verb {
            Verb::Cutover => record.is_moved(share),
            Verb::Rollback => record.state == verb.destination_state(),
        };
        if is_there {
            return Ending::done(GroupOutcome::Skipped(SkippedMove {
                group: self.group.name.clone(),
                verb,
                attempt: record.attempt,
                result: MoveResult::NothingToDo,
                state: record.state,
            }));
        }
        let mut run =
            Run::asked(&self.link.env, request, operation).of(&self.group.name, self.group.pause_max_ms);
        let begin = Event::Begin {
            verb,
            actor: request.actor.name.clone(),
            reason: request.reason.clone(),
            plan_hash: self.link.plan_hash,
            share,
        };
        let next = match transition(&record, &begin, self.link.env.now_ms()) {
            Ok(next) if request.dry_run => return self.dry_run(verb, &next.record, &mut run).await,
            Ok(next) => next,
            Err(refused) => {
                let share = record.share.map(|share| format!(" with its partitions below {share}"));
                let place = format!("{}{}", refused.state, share.unwrap_or_default());
                let problem = format!("group {} is {place}: {verb} is refused", refused.group);
                return Ending::failed(&LinkerError::refused(problem, refused.fix));
            }
        };
        let outcome = self.carry_out(&mut run, next).await;
        self.settle_evidence(&mut run).await;
        self.look_around().await;
        self.ending(verb, &run, outcome)
    }

    async fn dry_run(&self, verb: Verb, record: &GroupMove, run: &mut Run<'_>) -> Ending<GroupOutcome> {
        let report = if run.with_producers {
            self.gates_once_known(run, record).await
        } else {
            self.evaluate_gates(run, record).await
        };
        let report = match report {
            Ok(report) => report,
            Err(error) => return Ending::failed(&error),
        };
        run.step(format!("gates: {}", report.verdict));
        self.settle_evidence(run).await;
        self.dry_ending(verb, record.share, &report)
    }

    /// The share that `asked` stands for: all partitions are none.
    ///
    /// # Errors
    /// There are not so many, the group cannot be on both sides, or the source cannot be asked.
    async fn share(&self, asked: i32) -> Result<Option<i32>, LinkerError> {
        let most = self.topics.may_commit_in().iter().map(|id| id.partition + 1).max().unwrap_or(asked);
        if asked > most {
            let problem = format!("no topic of group {} has {asked} partitions", self.group.name);
            return Err(LinkerError::refused(problem, format!("name at most {most}, or none for all")));
        }
        self.check_can_share().await?;
        Ok((asked < most).then_some(asked))
    }

    async fn check_can_share(&self) -> Result<(), LinkerError> {
        let (group, target) = (&self.group.name, &self.link.target.name);
        let refused = |why: &str, fix: String| {
            let problem = format!("group {group} can move only as a whole: {why}");
            Err(LinkerError::refused(problem, format!("{fix}, or cut over without --partitions")))
        };
        if self.link.mirror.kind == TargetKind::Kafka {
            return refused(
                &format!("{target} is not the bundled broker"),
                "try the target with a small group first (`waves: canary`)".into(),
            );
        }
        if !self.target.can_share() {
            return refused(&format!("the broker of {target} is too old"), format!("upgrade {target}"));
        }
        if self.group.held().is_none() {
            let fix = format!("remove `fence` from groups[{group}] in the plan, and link it again");
            return refused("its plan has its consumers leave the source", fix);
        }
        if !Holder::can_share(&self.source.look().await?) {
            let why = "its consumers take their partitions from no assignor of Kafka's classic protocol";
            return refused(why, "use one of range, roundrobin, sticky or cooperative-sticky".into());
        }
        Ok(())
    }

    /// Gives up the way back. `accept_no_stop`: the person accepts that nothing durable stops the group at the
    /// source.
    pub async fn complete(
        &self,
        request: &Request,
        accept_no_stop: bool,
        operation: &Operation,
    ) -> Ending<GroupCompletion> {
        self.unless_target_lost(self.complete_group(request, accept_no_stop, operation)).await
    }

    async fn complete_group(
        &self,
        request: &Request,
        accept_no_stop: bool,
        operation: &Operation,
    ) -> Ending<GroupCompletion> {
        let Ok(_verb) = self.verbs.try_lock() else { return self.busy() };
        let _acting = match self.turn(operation).await {
            Ok(acting) => acting,
            Err(aborted) => return Ending::failed(&aborted),
        };
        let mut run =
            Run::asked(&self.link.env, request, operation).of(&self.group.name, self.group.pause_max_ms);
        let outcome = self.give_up_way_back(&mut run, request, accept_no_stop).await;
        // From here on status and metrics promise no way back.
        self.look_around().await;
        Ending::of(outcome)
    }

    /// Makes the fence member leave that stands at the source, unless the group needs it: nothing else keeps a
    /// forgotten consumer on the source from reading on. No verb can begin meanwhile.
    pub async fn release_left_behind(
        &self,
        request: &Request,
        operation: &Operation,
    ) -> Ending<FenceReleaseOutcome> {
        let Ok(_verb) = self.verbs.try_lock() else { return self.busy() };
        let _acting = match self.turn(operation).await {
            Ok(acting) => acting,
            Err(aborted) => return Ending::failed(&aborted),
        };
        if let Err(needed) = self.check_unneeded() {
            return Ending::failed(&needed);
        }
        Ending::of(self.source.release_left_behind(request, operation).await)
    }

    /// Whether no fence is needed where the group stands now.
    ///
    /// # Errors
    /// It is under way, or on the target.
    pub fn check_unneeded(&self) -> Result<(), LinkerError> {
        let record = self.record();
        if record.state == GroupState::OnSource || record.state.is_over() {
            return Ok(());
        }
        let (family, group) = (&record.family, &record.group);
        Err(LinkerError::refused(
            format!("group {group} needs its fence: {}", record.because),
            format!("`towpath rollback {family} --group {group}`, or `towpath complete` it"),
        ))
    }

    /// Keeps verbs of the group from beginning until the answer is dropped.
    ///
    /// # Errors
    /// One is under way.
    pub fn hold(&self) -> Result<Held<'_>, LinkerError> {
        let held = self.verbs.try_lock().map_err(|_| {
            let fix = format!("wait for its end: `towpath status {}`, then repeat", self.link.family());
            LinkerError::refused(self.under_way(), fix)
        });
        held.map(|verbs| Held { _verbs: verbs })
    }

    /// Refuses while consumers are held at the target: without the route they would read there, beside those at the
    /// source.
    ///
    /// # Errors
    /// Some are held, or the target cannot be asked.
    pub async fn check_none_held(&self) -> Result<(), LinkerError> {
        let held = held(&self.target.describe().await?);
        if held == 0 || self.record().state != GroupState::OnSource {
            return Ok(());
        }
        let (group, target) = (&self.group.name, &self.link.target.name);
        Err(LinkerError::refused(
            format!(
                "group {group} has {held} held at {target}: given up, they would read there while the source serves the group"
            ),
            format!("stop the consumers of {group} at {target}, then repeat"),
        ))
    }

    /// Drops the route; only while the group is on the source. Whoever asks holds the group.
    ///
    /// # Errors
    /// The group is not on the source, or the target refuses.
    pub async fn cancel(&self, _held: &Held<'_>, request: &Request) -> Result<(), LinkerError> {
        let _acting = tokio::select! {
            biased;
            () = self.stop.cancelled() => return Err(ended_before_it_began()),
            acting = self.acting.lock() => acting,
        };
        let record = self.record();
        if record.state == GroupState::Cancelled {
            return Ok(());
        }
        let mut run = Run::resumed(&self.link.env).of(&self.group.name, self.group.pause_max_ms);
        run.actor = Some(request.actor.clone());
        let event = Event::Cancel { actor: request.actor.name.clone(), reason: request.reason.clone() };
        let next = transition(&record, &event, self.link.env.now_ms()).map_err(|refused| {
            let problem = format!("group {} is {}: cancel is refused", refused.group, refused.state);
            LinkerError::refused(problem, refused.fix)
        })?;
        if request.dry_run {
            return Ok(());
        }
        let outcome = self.carry_out(&mut run, next).await;
        self.settle_evidence(&mut run).await;
        outcome
    }

    /// The journal's record.
    pub fn record(&self) -> GroupMove {
        self.journal.record()
    }

    pub(super) fn observer(&self) -> Observer<'_> {
        let Mover { link, group, topics, source, target, .. } = self;
        Observer { link, group, topics, source, target }
    }

    /// Waits for the first look at the group.
    pub async fn first_look(&self) {
        let _ = self.status.subscribe().wait_for(Option::is_some).await;
    }

    /// The group as observed last; `None` before the first look.
    pub fn status(&self) -> Option<GroupStatus> {
        let mut status = self.status.borrow().clone()?;
        status.record = self.record();
        let is_cut_off = status.record.state == GroupState::OnTarget
            && self.link.reachability.unreachable().contains_key(&self.link.target.name);
        status.recovery_sheet =
            is_cut_off.then(|| self.recovery_sheet(Verb::Cutover, &status.record.finals, &[]));
        Some(status)
    }

    /// The right to act, once nothing else acts for the group. Whoever waits for it can be taken back. A mover that
    /// has ended gives it to nobody: another one may act for the group by now.
    ///
    /// # Errors
    /// A person took the verb back while it waited, or the mover ended; nothing has changed.
    pub(super) async fn turn(
        &self,
        operation: &Operation,
    ) -> Result<tokio::sync::MutexGuard<'_, ()>, LinkerError> {
        self.check_has_target()?;
        if !*self.ready.borrow() {
            let text = "waiting until what was under way before the service started has ended";
            operation.step(Some(&self.group.name), text);
        }
        let waiting = async {
            // The sender lives as long as `self`.
            let _ = self.ready.subscribe().wait_for(|ready| *ready).await;
            self.acting.lock().await
        };
        let turn = tokio::select! {
            biased;
            () = self.stop.cancelled() => return Err(ended_before_it_began()),
            turn = operation.unless_aborted(waiting) => turn,
        };
        turn.map_err(|reason| {
            LinkerError::refused(format!("aborted before it began: {reason}"), "nothing, nothing has changed")
        })
    }

    /// No verb can be carried out for a group that waits for its target to come back.
    fn check_has_target(&self) -> Result<(), LinkerError> {
        let (record, target) = (self.record(), &self.link.target.name);
        if record.state != GroupState::SourceOnly {
            return Ok(());
        }
        Err(LinkerError::refused(
            format!(
                "group {} reads at the source since {target} was lost, and {target} has not been told yet",
                record.group
            ),
            format!(
                "start {target} again; `towpath status {}` shows when the group is on the source there too",
                record.family
            ),
        ))
    }

    fn busy<T>(&self) -> Ending<T> {
        Ending::failed(&LinkerError::refused(
            self.under_way(),
            "wait for its end (`towpath watch`), or stop it (`towpath abort`)",
        ))
    }

    fn under_way(&self) -> String {
        format!("a verb is under way for group {}", self.group.name)
    }
}

fn ended_before_it_began() -> LinkerError {
    LinkerError::refused(
        "given up before it began: the service stops, or another plan of the family comes into force",
        "repeat it when the family runs: see `towpath status`",
    )
}
