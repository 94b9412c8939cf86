//! The duties for a group with `redeploy: rolling`: keeps the broker forwarding it, and reports its progress
//! and its alarms.

use std::collections::BTreeSet;
use std::time::Duration;

use towpath_api::{ClientInstance, GroupRedeploy, PositionSeen};
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::outage::named;
use towpath_linker_base::schedule::PollKind;
use towpath_linker_groups::members::Members;
use towpath_linker_groups::route::{forwarded, is_forwarded};
use towpath_plans::alarms::{Alarm, AlarmKind, Fix, FixAction};
use towpath_plans::model::{format_count, format_duration};
use towpath_plans::transition::{GroupState, MoveKind, Route};
use towpath_wire::private::{
    DroppedMetadata, ForwardingProblem, ForwardingProblemKind, GroupForwarding, LinkGroupState,
};

use crate::moves::group::LinkedGroup;
use crate::moves::group::owning_links::{Ends, OwningLink};

/// The time between two confirmations of new offsets, which each forwarded commit waits for.
const CONFIRM_INTERVAL: Duration = Duration::from_millis(25);
/// The time between two confirmations of all offsets, which a new coordinator lacks.
const CONFIRM_ALL_INTERVAL: Duration = Duration::from_millis(500);

impl LinkedGroup {
    fn forwarding(&self) -> Option<GroupForwarding> {
        self.group.is_rolling().then(|| GroupForwarding {
            source_cluster_id: self.link.source.id.clone(),
            shifted_topics: self.topics.shifted(),
        })
    }

    /// Sends the plan's forwarding setting to the broker, unless `state` shows that the broker has it.
    pub(in crate::moves) async fn sync_forwarding(&self, state: &LinkGroupState) -> Result<(), LinkerError> {
        let wanted = self.forwarding();
        if state.forwarding.as_ref().map(|forwarding| &forwarding.settings) == wanted.as_ref() {
            return Ok(());
        }
        Box::pin(self.target.forward(wanted)).await
    }

    /// After a producer cutover, the broker forwards only offsets that this task has confirmed to be
    /// identical on both clusters. The source's end offset does not show that: a direct write advances it
    /// too, and a forwarded commit would then skip that record.
    pub async fn confirm_identical_offsets(&self) {
        let env = &self.link.env;
        let (mut sent, mut resend_at, mut has_members) = (Ends::new(), Duration::ZERO, false);
        while self.group.is_rolling() && !self.record().state.is_over() {
            if env.elapsed() >= resend_at {
                (sent, resend_at, has_members) = (Ends::new(), env.elapsed() + CONFIRM_ALL_INTERVAL, false);
            }
            if self.record().state != GroupState::OnTarget && self.link.journal.check_ownership().is_ok() {
                let mut ends = self.topics.identical_ends();
                ends.retain(|id, end| sent.get(id) != Some(end));
                if !ends.is_empty()
                    && let Ok(state) = Box::pin(self.target.confirm(&ends)).await
                {
                    has_members = !forwarded(&state).is_empty();
                    sent.extend(ends);
                }
            }
            if has_members {
                env.sleep(CONFIRM_INTERVAL).await;
            } else if self.has_nothing_to_confirm() {
                // Only a move of this family changes that, and a move ends the longer wait of a resting mirror.
                self.link.schedule.next(PollKind::Memory, CONFIRM_ALL_INTERVAL).await;
            } else {
                env.sleep(CONFIRM_ALL_INTERVAL).await;
            }
        }
    }

    fn has_nothing_to_confirm(&self) -> bool {
        let is_mirrored_forward = self.link.plan.uses.is_empty() && self.link.mirror.origin() == Side::Source;
        is_mirrored_forward || self.journal.with_record(|record| record.state == GroupState::OnTarget)
    }

    pub(super) fn redeploy(&self, at_source: &Members, state: &LinkGroupState) -> Option<GroupRedeploy> {
        if !self.group.is_rolling() {
            return None;
        }
        let (mut through_target, mut on_source) = (state.members.len() as u32, Vec::new());
        // During a move, both coordinators list a member for a moment.
        for member in
            at_source.live.iter().filter(|it| state.members.iter().all(|one| one.member_id != it.member_id))
        {
            if is_forwarded(state, &member.member_id) {
                through_target += 1
            } else {
                on_source.push(ClientInstance {
                    client_id: member.client_id.clone(),
                    host: member.client_host.trim_start_matches('/').into(),
                    instance_id: member.instance_id.clone(),
                })
            }
        }
        on_source.sort();
        Some(GroupRedeploy { instances: through_target + on_source.len() as u32, through_target, on_source })
    }

    /// The problems that the broker reports, and a mirror that keeps records from redeployed instances.
    pub(super) fn redeploy_alarms(
        &self,
        at_source: &Members,
        state: &LinkGroupState,
        positions: &[PositionSeen],
    ) -> Vec<Alarm> {
        let Some(forwarding) = &state.forwarding else { return Vec::new() };
        let active = forwarded(state).len() + state.members.iter().filter(|member| !member.held).count();
        let mut topics = at_source.topics();
        topics.extend(positions.iter().map(|at| at.topic.clone()));
        topics.extend(self.observer().missing_topics(at_source, state));
        // A client resolves a pattern against its own cluster, so the broker never learns of the topics that
        // the target lacks.
        let plan = &self.link.plan;
        let missing: Vec<&str> = topics
            .iter()
            .filter(|topic| !plan.mirrors(topic) && !plan.uses.contains(topic))
            .map(String::as_str)
            .collect();
        let is_only_shifted = missing.is_empty() && !forwarding.settings.shifted_topics.is_disjoint(&topics);
        let mut alarms: Vec<Alarm> = forwarding
            .problems
            .iter()
            .map(|problem| self.forwarding_alarm(problem, is_only_shifted))
            .collect();
        alarms
            .extend(forwarding.dropped_metadata.as_ref().and_then(|last| self.dropped_metadata_alarm(last)));
        if !missing.is_empty() && self.record().state == GroupState::OnSource {
            let cause = format!(
                "redeployed instances may not receive these topics of the group, which the plan lacks: {}",
                named(&missing)
            );
            let fix = "add them under `topics:` or `uses:` and link the plan again; if the group no longer needs them, \
                       delete its offsets of these topics and restart the linking service";
            alarms.push(Alarm::new(AlarmKind::GroupTopicsMissing, cause, fix));
        }
        if active == 0 {
            return alarms;
        }
        for owner in self.topics.owning_links() {
            let Some((reason, fix)) = self.stall(&owner, &topics) else { continue };
            let cause =
                format!("{} cannot keep up, because {reason}", format_count(active, "redeployed instance"));
            alarms.push(Alarm::new(AlarmKind::MirrorBehind, cause, fix).named(owner.link.family()));
        }
        alarms
    }

    fn dropped_metadata_alarm(&self, last: &DroppedMetadata) -> Option<Alarm> {
        let kind = AlarmKind::CommitMetadataDropped;
        if last.age_ms >= kind.lasts_ms() {
            return None;
        }
        let cause = format!(
            "the broker has dropped commit metadata of the group, last in {}-{}, because it may refer to records that \
             were not on both clusters; after a rebalance or a restart, records that it lists as finished are redelivered",
            last.topic, last.partition
        );
        let inform = "inform the group's owner";
        let fix = if self.record().state == GroupState::OnSource {
            let cutover = self.rollout.move_command(MoveKind::Cutover);
            Fix::with(cutover, |command| format!("{inform}; to prevent further drops, run {command}"))
        } else {
            Fix::from(inform)
        };
        Some(Alarm::new(kind, cause, fix))
    }

    /// `is_only_shifted`: all topics of the group are mirrored, but some with different offsets.
    fn forwarding_alarm(&self, problem: &ForwardingProblem, is_only_shifted: bool) -> Alarm {
        let (name, is_cured_by_cutover) = match problem.kind {
            ForwardingProblemKind::UnmirroredTopics => ("unmirrored_topics", is_only_shifted),
            ForwardingProblemKind::UnsupportedMembers => ("unsupported_members", true),
            ForwardingProblemKind::SourceDenies => ("source_denies", false),
            ForwardingProblemKind::SourceUnreachable => ("source_unreachable", false),
            ForwardingProblemKind::WriteBackBehind => ("write_back_behind", false),
            ForwardingProblemKind::MemberlessCommit => ("memberless_commit", false),
            ForwardingProblemKind::Other => ("other", false),
        };
        let fix = if is_cured_by_cutover {
            let cutover = self.rollout.move_command(MoveKind::Cutover);
            Fix::with(cutover, |command| format!("{}; {command} starts the cutover", problem.fix))
        } else {
            Fix::from(problem.fix.as_str())
        };
        Alarm::new(AlarmKind::Forwarding, problem.message.as_str(), fix).named(name)
    }

    /// Why this link delays the instances on the target, and the fix.
    fn stall(
        &self,
        OwningLink { link, .. }: &OwningLink,
        topics: &BTreeSet<String>,
    ) -> Option<(String, Fix)> {
        let (family, mut partitions) = (link.family(), link.mirror.partitions());
        partitions.retain(|placed| topics.contains(&placed.replicator.id.topic));
        // The commits of forwarded members wait for the write-back, but a group on the target does not need
        // it.
        if partitions.is_empty()
            || (link.mirror.origin() == Side::Target && self.record().route() == Route::Target)
        {
            return None;
        }
        if link.is_paused() {
            return Some((
                format!("the mirror of {family} is paused"),
                Fix::run(FixAction::Resume.of(family)),
            ));
        }
        if let Some((id, halt)) =
            partitions.iter().find_map(|it| Some((&it.replicator.id, it.replicator.halted()?)))
        {
            let fix = Fix { text: halt.fix, command: halt.command };
            return Some((format!("the mirror of {id} has halted"), fix));
        }
        let (now_ms, limit_ms) = (link.env.now_ms(), self.group.freshness_max_ms);
        let is_late = partitions.iter().map(|placed| placed.replicator.positions()).any(|at| {
            let is_far_behind = at.lag_messages() > link.plan.gates.lag_messages_max as i64;
            at.lag_ms(now_ms, limit_ms as i64).map_or(is_far_behind, |lag_ms| lag_ms > limit_ms as i64)
        });
        is_late.then(|| {
            let reason =
                format!("the mirror of {family} has not caught up within {}", format_duration(limit_ms));
            let fix =
                "resolve the family's other alarms or raise link.bandwidth_max, and delay further redeploys";
            (reason, Fix::from(fix))
        })
    }
}
