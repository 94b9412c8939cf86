//! Evaluates the gates against current observations. This is the first step of a move, and the only step of a
//! dry run.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::FutureExt;
use towpath_api::Request;
use towpath_linker_base::cluster::GroupSettings;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::safeguard::Safeguard;
use towpath_linker_base::text::named;
use towpath_linker_groups::route::positions_of;
use towpath_plans::alarms::FixAction;
use towpath_plans::evidence::Body;
use towpath_plans::gates::{
    DEFAULT_REBALANCE_DELAY_MS, GateContext, GateName, GateReport, HeldProducers, HeldReturnObserved, Risk,
    Verdict, evaluate, evaluate_held_return,
};
use towpath_plans::model::{FenceMode, GroupPlan, StopMode, format_duration};
use towpath_plans::transition::{Event, GroupMove, MoveKind};
use towpath_wire::client::{To, TopicPartition};

use super::redelivery::committing_assignments;
use crate::moves::duties::rollout::is_fenced;
use crate::moves::group::LinkedGroup;
use crate::moves::observe::Snapshot;
use crate::moves::run::Run;

/// Gates that may pass soon are evaluated again for this long: a service that has just started catches up
/// within seconds.
const RECHECK_MAX: Duration = Duration::from_secs(20);
const RECHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The connections to the coordinators are usually open. The gates report a cluster that does not respond.
const CONNECT_MAX: Duration = Duration::from_secs(2);
/// Added to `pause_max` for a group of static members that has already stopped.
const STOPPED_EXTRA: Duration = Duration::from_secs(30);

/// Evaluates the gates of one move, and keeps what later steps need from the last evaluation.
#[derive(Default)]
pub struct Preflight {
    accepted: Vec<Risk>,
    /// See [`Request::with_producers`].
    with_producers: bool,
    /// See [`Request::with_family`].
    with_family: bool,
    /// See [`Request::when_ready_ms`].
    is_armed: bool,
    is_dry_run: bool,
    /// See [`Request::is_drill`].
    is_drill: bool,
    /// See [`Request::hold_ms`].
    pub(super) hold: Option<Duration>,
    /// Whether the side that the group leaves has members that cannot be held.
    pub(in crate::moves) cannot_hold: bool,
    /// Whether the side that the group leaves has no members.
    has_no_members: bool,
    /// See [`Preflight::removes_late_members`].
    spares_members: bool,
    /// How far the move may exceed `pause_max`. The gate `pause` and the move use the same value.
    extra_pause: Option<Duration>,
    /// See [`committing_assignments`]; empty if the members were not described.
    pub(super) committing_assignments: Vec<Vec<TopicPartition>>,
    /// The source's settings, which a move requests until it has a response.
    group_settings: Option<GroupSettings>,
    report: Option<GateReport>,
    topics: Vec<String>,
    partitions: BTreeSet<TopicPartition>,
    empty: BTreeMap<TopicPartition, i64>,
    held_producers: HeldProducers,
    /// Describes each committed offset that is outside its log. The gate `positions` passes with these.
    out_of_range: Vec<String>,
}

impl Preflight {
    pub fn new(request: &Request) -> Preflight {
        Preflight {
            accepted: request.risks(),
            with_producers: request.with_producers,
            with_family: request.with_family,
            is_armed: request.when_ready_ms.is_some(),
            is_dry_run: request.dry_run,
            is_drill: request.is_drill,
            hold: request.hold_ms.map(Duration::from_millis),
            ..Preflight::default()
        }
    }

    pub fn report(&self) -> Option<&GateReport> {
        self.report.as_ref()
    }

    /// Whether the application is declared or observed to use transactions.
    pub(super) fn is_transactional(&self) -> bool {
        self.report.as_ref().is_some_and(|report| report.has(GateName::ExactlyOnce))
    }

    /// Whether the move must be undone if it would redeliver a record.
    pub(super) fn is_exactly_once(&self, group: &GroupPlan) -> bool {
        (self.is_transactional() || group.is_streams()) && !self.accepted.contains(&Risk::ExactlyOnce)
    }

    /// The mirrored topics that the group reads.
    pub(super) fn topics(&self) -> &[String] {
        &self.topics
    }

    /// Whether the partition was mirrored when the gates were evaluated.
    pub(super) fn has_evaluated(&self, id: &TopicPartition) -> bool {
        self.partitions.contains(id)
    }

    /// The end offset of a partition that had neither a committed offset nor a record.
    pub(super) fn end_if_empty(&self, id: &TopicPartition) -> Option<i64> {
        self.empty.get(id).copied()
    }

    /// Decides whether the move in progress may continue.
    pub(super) async fn decide(
        &mut self,
        group: &LinkedGroup,
        run: &mut Run,
        record: &GroupMove,
    ) -> Result<Event, LinkerError> {
        group.findings.begin_move();
        let report = self.evaluate_with_rechecks(group, run, record).await?;
        run.pause.set_max(group.target.pause_limit.duration());
        announce(group, run, record, &report, self);
        if report.verdict != Verdict::Pass {
            let reason = format!("{} did not pass", blocking(&report));
            return Ok(Event::GatesRefused { reason });
        }
        if !self.out_of_range.is_empty() {
            let partitions = named(&Vec::from_iter(self.out_of_range.iter().map(String::as_str)));
            let sentence = format!("a committed offset of {} is out of range in {partitions}", group.name());
            run.add_evidence([Body::OffsetsOutOfRange {
                group: group.name().into(),
                attempt: record.attempt,
                sentence,
            }]);
        }
        group.findings.forget_conditions();
        group.source.forget();
        if let Some(extra) = self.extra_pause {
            run.pause.set_max(group.target.pause_limit.duration() + extra);
            run.step(format!(
                "the group has already stopped, so the move may exceed pause_max by {} s",
                extra.as_secs_f32()
            ));
        }
        let verb = record.verb.unwrap_or(MoveKind::Cutover);
        self.spares_members = !self.removes_late_members(group, verb);
        group.target.pause_limit.set_spares_members(self.spares_members);
        let before = match record.verb {
            Some(MoveKind::Rollback) => positions_of(&group.target.describe().await?),
            _ => group.source.positions().await?,
        };
        Ok(Event::GatesPassed { before })
    }

    /// Whether members that do not stop in time are removed. Otherwise the move is undone. Kafka does not show
    /// whether such a member is dead or still processes its last poll, whose records a removal would redeliver.
    fn removes_late_members(&self, group: &LinkedGroup, verb: MoveKind) -> bool {
        if self.hold.is_some() {
            return false;
        }
        if has_stale_members(group, verb) || Safeguard::SlowMembersSpared.is_off() {
            return true;
        }
        // An armed move is repeated until the members stop in time, or their sessions have ended.
        if self.is_armed {
            return false;
        }
        // These alarms name this move as their fix. The group already fails to commit, and consumers that keep
        // crashing would have every attempt undone.
        let ends_outage = group.rollout.has_stopped(verb)
            || (verb == MoveKind::Rollback && group.rollout.stalled_alarm().is_some());
        ends_outage || self.accepted.contains(&Risk::OrderlyStop)
    }

    /// Whether `--accept orderly-stop` would have made the move remove the members that it has waited for.
    pub(in crate::moves) fn could_remove_members(&self, group: &GroupPlan) -> bool {
        let has_waited = self.spares_members && !self.has_no_members && !self.cannot_hold;
        let is_by_hand = !self.is_armed && !self.is_drill && self.hold.is_none();
        has_waited && is_by_hand && group.held() == Some(StopMode::InOrder)
    }

    /// How far the move of a group that has already stopped may exceed `pause_max`. To undo it would only
    /// prolong the outage.
    fn extra_pause(&self, group: &LinkedGroup, verb: MoveKind) -> Option<Duration> {
        // Most of pause_max passes before these members are removed.
        if group.rollout.has_only_stale_members(verb) {
            return Some(STOPPED_EXTRA);
        }
        // The initial rebalance delay applies to the holder's join. By default, it uses 3 s of a 5 s
        // `pause_max`.
        let is_delayed = verb == MoveKind::Cutover && self.has_no_members && group.group.adapts_pause_max();
        let delay_ms = self.group_settings.as_ref()?.rebalance_delay_ms.unwrap_or(DEFAULT_REBALANCE_DELAY_MS);
        (is_delayed && delay_ms > 0).then(|| Duration::from_millis(delay_ms))
    }

    /// Evaluates the gates for a dry run. Only the dry run that precedes a real move with the producers waits
    /// for gates.
    pub async fn dry_run(
        &mut self,
        group: &LinkedGroup,
        run: &mut Run,
        record: &GroupMove,
    ) -> Result<GateReport, LinkerError> {
        let report = if self.with_producers {
            self.evaluate_with_rechecks(group, run, record).await?
        } else {
            self.evaluate(group, record).await?
        };
        announce(group, run, record, &report, self);
        Ok(report)
    }

    /// Evaluates the gates, and retries for a limited time while they may pass soon.
    async fn evaluate_with_rechecks(
        &mut self,
        group: &LinkedGroup,
        run: &Run,
        record: &GroupMove,
    ) -> Result<GateReport, LinkerError> {
        let env = &group.link.env;
        let until = env.elapsed() + RECHECK_MAX;
        let mut is_reported = false;
        loop {
            let report = self.evaluate(group, record).await?;
            if !report.may_pass_soon() || env.elapsed() >= until {
                return Ok(report);
            }
            if !std::mem::replace(&mut is_reported, true) {
                run.step(format!(
                    "gates do not pass yet: {}; rechecking for up to {} s",
                    blocking(&report),
                    RECHECK_MAX.as_secs()
                ));
            }
            env.sleep(RECHECK_INTERVAL).await;
        }
    }

    /// Evaluates the gates once, and reports nothing.
    pub(in crate::moves) async fn evaluate(
        &mut self,
        group: &LinkedGroup,
        record: &GroupMove,
    ) -> Result<GateReport, LinkerError> {
        let verb = record.verb.unwrap_or(MoveKind::Cutover);
        let has_settings = self.group_settings.as_ref().is_some_and(|settings| settings.failure.is_none());
        if verb == MoveKind::Cutover && !has_settings {
            self.group_settings = Some(group.family.group_settings().await);
        }
        if group.group.has_default_pause_max() {
            allow_for_distance(group).boxed().await;
        }
        // Erasing the future's type keeps its callers within the compiler's recursion limit.
        let Snapshot { mut seen, partitions, empty } = group
            .observer()
            .observe(verb, record, self.group_settings.as_ref(), self.with_producers)
            .boxed()
            .await?;
        let topics = seen.members.as_ref().map(|members| members.value.topics.clone()).unwrap_or_default();
        self.topics = topics.into_iter().filter(|topic| seen.mirrored.contains_key(topic)).collect();
        self.partitions = partitions;
        self.empty = empty;
        self.out_of_range =
            seen.positions.iter().flat_map(|seen| &seen.value.outside).map(ToString::to_string).collect();
        self.has_no_members = seen.members.as_ref().is_some_and(|seen| seen.value.live == 0);
        self.extra_pause = self.extra_pause(group, verb);
        seen.extra_pause_ms = self.extra_pause.unwrap_or_default().as_millis() as u64;
        seen.has_left = group.rollout.has_left(verb) || group.rollout.has_stopped(verb);
        self.cannot_hold =
            seen.members.as_ref().is_some_and(|seen| seen.value.cannot_stay && seen.value.live > 0);
        if self.is_armed {
            seen.replaced_members =
                group.rollout.counts(verb, Duration::ZERO).map_or(0, |counts| counts.replaced as u32);
        }
        self.held_producers =
            seen.application.as_ref().map(|seen| seen.value.held_producers.clone()).unwrap_or_default();
        // The dry run of a family reaches a group only if the earlier waves have passed, so the real command
        // would have moved them.
        for (name, is_moved) in &mut seen.moved {
            *is_moved |= self.with_family && group.link.plan.group(name).is_some();
        }
        if let Some(commits) = &mut seen.memberless_commits {
            commits.is_accepted = self.accepted.contains(&Risk::Memberless);
        }
        // Before the other gates are evaluated, so that a slow registry counts towards the age of their
        // observations.
        let schemas = Box::pin(group.observer().schemas(verb, &self.topics)).await;
        let other_topics = match &seen.members {
            Some(members) if verb == MoveKind::Cutover => Some(
                Box::pin(group.observer().other_topics(&members.value.topics, self.with_producers)).await,
            ),
            _ => None,
        };
        let context = GateContext {
            plan: &group.link.plan,
            group: &GroupPlan { pause_max_ms: group.target.pause_limit.ms(), ..group.group.clone() },
            verb,
            now_ms: group.link.env.now_ms(),
            accepted: &self.accepted,
            is_share: verb == MoveKind::Cutover && record.share.is_some(),
        };
        let mut report = evaluate(&context, &seen);
        if verb == MoveKind::Rollback && group.group.is_rolling() && seen.members.is_some() {
            report = report.with(Box::pin(group.observer().returning_members(&self.topics)).await?);
        }
        if verb == MoveKind::Rollback && !group.group.is_rolling() {
            let on_target = seen.members.as_ref().map_or(0, |members| members.value.live);
            report = self.with_held_return(group, record, report, on_target as usize).boxed().await?;
        }
        self.committing_assignments.clear();
        if seen.members.is_some() && !self.cannot_hold && !self.has_no_members {
            let may_adopt =
                group.group.is_rolling() && !report.has(GateName::ExactlyOnce) && self.hold.is_none();
            let members = group.observer().settled(verb.leaving()).boxed().await?;
            self.committing_assignments = committing_assignments(&members);
            report = group
                .stop_gates(verb, record, &members, may_adopt)
                .boxed()
                .await?
                .into_iter()
                .fold(report, GateReport::with);
        }
        // An armed move waits for this gate, so its dry run shows whether anything else would block it.
        if self.is_armed && self.is_dry_run {
            report.gates.retain(|gate| gate.name != GateName::MembersReady);
            report = GateReport::new(report.gates);
        }
        // Without the observation, `exactly-once` is the only gate that blocks for `streams` and `writes`
        // too.
        if self.accepted.contains(&Risk::ExactlyOnce) && seen.application.is_some() {
            report = report.accepting(GateName::ExactlyOnce);
        }
        for gate in schemas.into_iter().chain(other_topics) {
            report = report.with(gate);
        }
        if self.hold.is_some() {
            report = group.gates_of_hold(report, !self.cannot_hold && !self.has_no_members)?;
        }
        report = report.accepting_all(&self.accepted);
        Ok(self.report.insert(report).clone())
    }

    /// Adds the gate `members-ready` to the rollback of a running group. A drill returns the group by itself.
    async fn with_held_return(
        &self,
        group: &LinkedGroup,
        record: &GroupMove,
        report: GateReport,
        on_target: usize,
    ) -> Result<GateReport, LinkerError> {
        let is_required = group.link.plan.gates.members_ready && Safeguard::RollbackNeedsMembers.is_on();
        // Such a move stops nobody, but waits until the owner has stopped the members.
        let waits_for_owner =
            group.group.fence == FenceMode::Wait && (self.cannot_hold || group.group.held().is_none());
        if !is_required || on_target == 0 || waits_for_owner || self.is_drill || self.hold.is_some() {
            return Ok(report);
        }
        let on_source = match group.source.describe_group().await {
            Ok(members) => members.live.len(),
            // The other gates explain what is wrong with the source.
            Err(_) if report.verdict != Verdict::Pass => return Ok(report),
            Err(error) => return Err(error),
        };
        let rollback = if self.with_producers {
            FixAction::RollbackProducers.of(group.link.family())
        } else {
            FixAction::Rollback.of(group.link.family()).for_group(group.name())
        };
        let seen =
            HeldReturnObserved { on_source, on_target, is_fenced: is_fenced(record, MoveKind::Rollback) };
        Ok(report.with(evaluate_held_return(seen, rollback)))
    }
}

/// Whether the side that the group leaves lists static members that have closed. A stop can only end by
/// removing them.
fn has_stale_members(group: &LinkedGroup, verb: MoveKind) -> bool {
    group.rollout.has_only_stale_members(verb)
        || group.rollout.counts(verb, Duration::ZERO).is_some_and(|counts| counts.replaced > 0)
}

/// The names of the gates that block the move.
fn blocking(report: &GateReport) -> String {
    report.refusing().iter().map(|gate| gate.name.as_str()).collect::<Vec<_>>().join(", ")
}

/// Reports the last evaluation, and records it in the evidence.
fn announce(
    group: &LinkedGroup,
    run: &mut Run,
    record: &GroupMove,
    report: &GateReport,
    preflight: &Preflight,
) {
    run.step(report.sentence());
    if !preflight.out_of_range.is_empty() {
        let offsets: Vec<&str> = preflight.out_of_range.iter().map(String::as_str).collect();
        run.step(format!("a committed offset is out of range in {}", named(&offsets)));
    }
    let pause_max_ms = group.target.pause_limit.ms();
    if pause_max_ms != group.group.pause_max_ms {
        let is_distant = !group.target.pause_limit.round_trips().is_zero();
        let distance = if is_distant { " at the clusters' round-trip time" } else { "" };
        run.step(format!(
            "pause_max is {}, the default for this kind of group{distance}",
            format_duration(pause_max_ms)
        ));
    }
    let HeldProducers { fenced, unknown, .. } = &preflight.held_producers;
    if record.verb == Some(MoveKind::Rollback) && !unknown.is_empty() {
        let ids = unknown.join(", ");
        run.step(format!("the source does not describe {ids}: a fenced or expired producer needs a restart"));
    }
    if !fenced.is_empty() {
        run.step(format!("restart the held instances of these fenced producers: {}", fenced.join(", ")));
    }
    if report.has(GateName::Streams) {
        run.step(
            "the topology is not visible: the application fails on the target if the plan lacks a sink topic",
        );
    }
    if group.group.is_streams() && group.group.held().is_some() && !preflight.cannot_hold {
        // A thread reports its changelog offsets only when it joins, which is before it gets its standby
        // tasks.
        run.step(
            "the lag of the standby tasks is not observed, and pause_max does not cover their restoration; check \
             KafkaStreams.allLocalStorePartitionLags on the held instances",
        );
    }
    run.add_evidence([Body::GatesEvaluated {
        group: group.name().into(),
        verb: record.verb.unwrap_or(MoveKind::Cutover),
        verdict: report.verdict,
        gates: report.records(),
        is_hold: preflight.hold.is_some(),
    }]);
}

/// Adapts the default `pause_max` to the round-trip times to the group's coordinators.
async fn allow_for_distance(group: &LinkedGroup) {
    let coordinator = To::Coordinator(group.name().to_owned());
    let both = futures::future::try_join(
        group.link.source.client.round_trip(&coordinator),
        group.link.target.client.round_trip(&coordinator),
    );
    if let Ok(Ok((source, target))) = tokio::time::timeout(CONNECT_MAX, both).await {
        group.target.pause_limit.allow_for(source + target);
    }
}
