//! Holds a group to make a backlog, and measures how fast the group drains it.
//!
//! The hold is a move that is undone once the members have been stopped for the requested time. It therefore
//! has the journal entries of a move, and a restarted service or a standby releases the group.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use towpath_api::outcome::GroupOutcome;
use towpath_api::{Request, exit};
use towpath_linker_base::cluster::offsets;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::CommandResult;
use towpath_linker_groups::members::describe_group;
use towpath_plans::Side;
use towpath_plans::model::{GroupPlan, format_rounded};
use towpath_plans::readiness::{Capacity, CapacityEstimator, PartitionOffsets, ProbedSample};
use towpath_plans::transition::{GroupState, MoveKind};
use towpath_wire::client::admin::{OffsetSpec, offset_fetch};
use towpath_wire::client::{Client, TopicPartition};

use super::Drill;
use crate::family::mover_of;
use crate::moves::Mover;
use crate::readiness::capacity;
use crate::readiness::reading::REQUEST_TIMEOUT;

/// The poll interval is this part of the time since the release, and at least `POLL_MS_MIN`.
const POLL_PART: i64 = 100;
const POLL_MS_MIN: i64 = 50;
/// A group that needs longer has shown its capacity by then.
const DRAIN_MS_MAX: i64 = 60_000;
const SAMPLES_POLL: Duration = Duration::from_millis(250);

/// One group's hold.
struct Hold<'a> {
    drill: &'a Drill,
    group: &'a str,
    has_probe: bool,
    side: Side,
    client: Client,
    partitions: Vec<TopicPartition>,
}

/// What was observed while the members were stopped.
#[derive(Default)]
struct Stopped {
    /// The group had consumed at most up to these offsets.
    ends: Option<PartitionOffsets>,
    /// The members were still stopped at this time.
    until_ms: i64,
}

impl Drill {
    /// The groups that the request holds: the named one, or all with a freshness budget.
    pub(super) fn held_groups(&self) -> Result<Vec<&GroupPlan>, LinkerError> {
        if self.options.hold_ms.is_none() {
            return Ok(Vec::new());
        }
        let Some(name) = &self.options.group else { return Ok(self.groups_with_budget()) };
        self.mover(name)?;
        Ok(Vec::from_iter(self.family.plan.group(name)))
    }

    /// Evaluates the gates of a hold, and says what it would do.
    pub(super) async fn describe_hold(&self, group: &str) -> String {
        let checked = async {
            let mover = self.mover(group)?;
            let verb = verb_of(&mover, group)?;
            check_held(mover.execute(verb, &self.hold_request(), &self.operation).await)?;
            Ok::<_, LinkerError>((verb.leaving(), mover.pause_max_ms()))
        };
        match checked.await {
            Ok((side, stop_ms_max)) => format!(
                "would pause group {group} on the {side} for {}, plus up to {} to stop its consumers and the \
                 time that they need to rejoin",
                format_rounded(self.options.hold_ms.unwrap_or(0)),
                format_rounded(stop_ms_max)
            ),
            Err(error) => format!("could not hold group {group}: {}", error.one_line()),
        }
    }

    /// Holds the group, and records the capacity that it shows afterwards.
    pub(super) async fn measure_by_hold(&self, group: &GroupPlan) -> Result<(), LinkerError> {
        let (family, name) = (&self.family, group.name.as_str());
        let mover = self.mover(name)?;
        let verb = verb_of(&mover, name)?;
        let side = verb.leaving();
        let connected = family.interruptible(&self.operation, async {
            let client = family.connect(side, "drill", REQUEST_TIMEOUT).await?.client;
            let partitions = family.partitions(&client, side).await?;
            Ok((client, partitions))
        });
        let (client, partitions) = connected.await?;
        let has_probe = group.feature_store.is_some() || group.ranker.is_some();
        let hold = Hold { drill: self, group: name, has_probe, side, client, partitions };
        self.operation.step(Some(name), format!("holding the group with a {verb} that is always undone"));
        let request = self.hold_request();
        let _excused = self.freshness.as_ref().and_then(|freshness| freshness.begin_hold(name));
        let _in_drill = mover.begin_drill();
        let mut stopped = Stopped::default();
        // The move reacts to an abort by itself, and returns only after it has released the group.
        let held = tokio::select! {
            held = Box::pin(mover.execute(verb, &request, &self.operation)) => held,
            never = Box::pin(hold.watch_stop(&mover, &mut stopped)) => match never {},
        };
        check_held(held)?;
        self.operation.step(Some(name), "measuring how fast the group drains its backlog");
        let drained = family.interruptible(&self.operation, hold.watch_drain(stopped)).await?;
        let Some(found) = drained else {
            return Err(LinkerError::refused(
                "the group has processed too few records after the hold",
                "check that its producers, consumers and probes work, or hold it longer",
            ));
        };
        self.operation.step(Some(name), format!("the group processes {found}"));
        capacity::record(family, name, side, found).await
    }

    fn mover(&self, group: &str) -> Result<Arc<Mover>, LinkerError> {
        let Some(running) = self.family.running() else {
            return Err(LinkerError::refused(
                "only a running link can hold a group",
                "omit --hold; the service measures the capacity when the group has a backlog",
            ));
        };
        mover_of(&running, group)
    }

    fn hold_request(&self) -> Request {
        let reason = format!("hold of the burst drill: {}", self.request.reason);
        Request {
            reason: reason.trim_end_matches([':', ' ']).to_owned(),
            hold_ms: self.options.hold_ms,
            partitions: None,
            when_ready_ms: None,
            ..self.request.clone()
        }
    }
}

/// The move that stops the group where it consumes.
fn verb_of(mover: &Mover, group: &str) -> Result<MoveKind, LinkerError> {
    let record = mover.record();
    match (record.state, record.share) {
        (GroupState::OnSource, None) => Ok(MoveKind::Cutover),
        (GroupState::OnTarget, None) => Ok(MoveKind::Rollback),
        (state, _) => Err(LinkerError::refused(
            format!("group {group} is {state}, but a hold needs a group that is entirely on one side"),
            "finish its move; a completed group cannot be held",
        )),
    }
}

fn check_held(result: CommandResult<GroupOutcome>) -> Result<(), LinkerError> {
    match result.problem {
        Some(problem) if result.exit_code != exit::DONE => {
            let fix = problem.fix().unwrap_or_default();
            Err(LinkerError::refused(problem.message, fix))
        }
        _ => Ok(()),
    }
}

impl Hold<'_> {
    async fn ends(&self) -> Result<PartitionOffsets, LinkerError> {
        let ends = offsets(&self.client, self.side, &self.partitions, OffsetSpec::Latest).await?;
        Ok(ends.into_iter().map(|(id, end)| ((id.topic, id.partition), end)).collect())
    }

    async fn committed(&self) -> Result<PartitionOffsets, LinkerError> {
        let fetched = offset_fetch(&self.client, self.group, &self.partitions, false).await;
        let fetched = fetched.map_err(LinkerError::cluster(self.side, "fetch committed offsets"))?;
        Ok(fetched.into_iter().map(|(id, committed)| ((id.topic, id.partition), committed.offset)).collect())
    }

    /// Reads the end offsets instead of the committed ones, because the bundled broker delays OffsetFetch for
    /// a held group.
    async fn watch_stop(&self, mover: &Mover, stopped: &mut Stopped) -> Infallible {
        let env = self.drill.family.env();
        loop {
            let now_ms = env.now_ms();
            if mover.record().state == GroupState::Draining {
                stopped.until_ms = now_ms;
                if stopped.ends.is_none() {
                    stopped.ends = self.ends().await.ok();
                }
            }
            env.sleep(Duration::from_millis(POLL_MS_MIN as u64)).await;
        }
    }

    /// The estimator needs several commits within the backlog. A fast group has drained it at its first
    /// commit, so the time since the members have rejoined gives a lower bound too.
    async fn watch_drain(&self, stopped: Stopped) -> Result<Option<Capacity>, LinkerError> {
        let env = self.drill.family.env();
        let (start, mut resumed_ms) = (stopped.ends.unwrap_or_default(), stopped.until_ms);
        let released_ms = env.now_ms();
        let backlog_ends = self.ends().await?;
        let mut estimator = CapacityEstimator::default();
        let mut found = Vec::new();
        let mut is_rejoining = true;
        loop {
            let sent_ms = env.now_ms();
            let committed = self.committed().await?;
            let at_ms = env.now_ms();
            if is_rejoining {
                let has_consumed = committed.iter().any(|(id, offset)| start.get(id) < Some(offset));
                is_rejoining = !has_consumed
                    && describe_group(&self.client, self.side, self.group, &[]).await?.is_rebalancing();
                if is_rejoining {
                    resumed_ms = sent_ms;
                }
            }
            let ends = self.ends().await?;
            found.extend(estimator.observe(at_ms, &committed, &ends));
            let elapsed_ms = u64::try_from(at_ms - resumed_ms).unwrap_or(0);
            found.extend(Capacity::after_pause(&start, &backlog_ends, &committed, elapsed_ms));
            // A consumer does not commit past a transaction marker at the end of the log.
            let has_passed_backlog =
                committed.iter().all(|(id, offset)| backlog_ends.get(id) <= Some(&(offset + 1)));
            let has_caught_up = has_passed_backlog && !estimator.has_backlog();
            if has_caught_up || at_ms - released_ms >= DRAIN_MS_MAX {
                break;
            }
            let pause_ms = ((at_ms - released_ms) / POLL_PART).max(POLL_MS_MIN);
            env.sleep(Duration::from_millis(pause_ms as u64)).await;
        }
        found.extend(estimator.finish());
        let of_commits = found.into_iter().reduce(Capacity::with);
        Ok(if self.has_probe { self.watch_last_stage(of_commits, resumed_ms).await } else { of_commits })
    }

    /// The commits show the capacity only if the probes find the backlog no later.
    async fn watch_last_stage(&self, of_commits: Option<Capacity>, resumed_ms: i64) -> Option<Capacity> {
        let (env, freshness) = (self.drill.family.env(), self.drill.freshness.as_ref()?);
        let deadline_ms = env.now_ms() + DRAIN_MS_MAX;
        let backlog = loop {
            let mut backlog = freshness.probed_samples(self.group, resumed_ms);
            backlog.retain(|sample| sample.trace.appended_ms <= resumed_ms);
            if env.now_ms() >= deadline_ms || backlog.iter().all(|sample| !sample.trace.last().is_waiting()) {
                break backlog;
            }
            env.sleep(SAMPLES_POLL).await;
        };
        let at_least = Capacity::of_backlog(&backlog, resumed_ms)?;
        if backlog.iter().any(ProbedSample::trails_commit) {
            return Some(Capacity::of_queue(&backlog).map_or(at_least, |queue| at_least.with(queue)));
        }
        of_commits
    }
}
