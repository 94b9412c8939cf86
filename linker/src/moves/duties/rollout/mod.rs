//! Watches a group for a rolling redeploy, and raises the alarm when all its members wait on the inactive
//! side.
//!
//! [`schedule`] decides from the same polls when the group is polled next. [`topics`] and [`progress`] report
//! the single topics and partitions that are not consumed.

mod progress;
mod schedule;
mod topics;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::ApiKey;
use parking_lot::Mutex;
use tokio::sync::watch;
use towpath_linker_base::error::Side;
use towpath_linker_base::safeguard::Safeguard;
use towpath_linker_groups::instances::{GroupTopics, TargetMembers, describe_subscriber};
use towpath_linker_groups::members::{Members, subscription_of};
use towpath_linker_groups::positions::{Committed, to_positions};
use towpath_linker_groups::route::positions_of;
use towpath_plans::alarms::{Alarm, AlarmKind, Fix, FixAction, FixCommand};
use towpath_plans::gates::Risk;
use towpath_plans::model::{GroupPlan, format_count};
use towpath_plans::rollout::{Counts, Member, MembersPoll, Rollout, StallWatch, Stopped, Subscription};
use towpath_plans::transition::{GroupMove, GroupState, MoveKind, Position};
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::GroupMember;
use towpath_wire::private::{LinkGroupMember, LinkGroupState};

use self::progress::has_records_from;
use self::schedule::Demand;
pub use self::schedule::{ArmedMark, QueueMark};
pub(crate) use self::topics::topic_names;
use crate::link::Link;
use crate::moves::group::journal::GroupJournal;
use crate::moves::group::owning_links::Topics;
use crate::moves::group::progress::consuming_side;

/// No move relies on an older poll. Only the alarm does, because a failed poll does not show that the group
/// consumes again.
const POLL_AGE_MAX: Duration = Duration::from_secs(15);
/// Operators may stop the consumers on purpose just before a move, so only a longer alarm is logged as a
/// warning.
const WARN_AFTER: Duration = Duration::from_secs(60);

/// The polls of one group. All times are on the monotonic clock.
#[derive(Default)]
struct Polls {
    rollout: Rollout,
    stall: StallWatch,
    target_members: TargetMembers,
    /// When the latest poll was requested.
    requested: Duration,
    /// Whether the target forwards the members while the group is on the source.
    forwards: bool,
    demand: Demand,
    summary: Summary,
    /// When a poll last had another summary than its predecessor.
    changed_at: Duration,
    /// Since when the group has been reported as stopped.
    stopped_since: Option<Duration>,
    has_warned: bool,
}

/// The parts of a poll that show whether anything happens in a group.
#[derive(Default, PartialEq)]
struct Summary {
    active: Option<Side>,
    /// The members of both sides.
    member_ids: BTreeSet<String>,
    held_fetchers: usize,
    source_offsets_sum: i128,
    target_offsets_sum: i128,
    has_lag: bool,
}

/// Owns what the polls have shown of one group's redeploy.
pub struct RolloutWatch {
    link: Arc<Link>,
    group: GroupPlan,
    topics: Topics,
    journal: GroupJournal,
    polls: Mutex<Polls>,
    /// Notified after each poll, and when a move is armed.
    changed: watch::Sender<()>,
}

impl RolloutWatch {
    pub fn new(link: Arc<Link>, group: GroupPlan, topics: Topics, journal: GroupJournal) -> RolloutWatch {
        RolloutWatch {
            link,
            group,
            topics,
            journal,
            polls: Mutex::default(),
            changed: watch::Sender::new(()),
        }
    }

    /// Whether the target forwarded the group's members at the latest poll.
    pub fn is_forwarded(&self) -> bool {
        self.polls.lock().forwards
    }

    pub fn has_only_offset_requests(&self) -> bool {
        self.polls.lock().rollout.has_only_offset_requests()
    }

    /// Exports and logs whether the group has stopped.
    pub(super) fn report_stop(&self) {
        let (family, group, now) = (self.link.family(), self.group.name.as_str(), self.link.env.elapsed());
        let alarm = self.stopped_alarm();
        self.link.mirror.metrics.groups.set_stopped(group, alarm.is_some());
        let mut polls = self.polls.lock();
        match (alarm, polls.stopped_since) {
            (None, _) => (polls.stopped_since, polls.has_warned) = (None, false),
            (Some(alarm), None) => {
                polls.stopped_since = Some(now);
                tracing::info!(family, group, "{}", alarm.sentence());
            }
            (Some(alarm), Some(since)) => {
                if !polls.has_warned && now >= since + WARN_AFTER && polls.rollout.had_members() {
                    polls.has_warned = true;
                    tracing::warn!(family, group, "{}", alarm.sentence());
                }
            }
        }
    }

    /// Adds a description of the group on both clusters, which was `requested` at this time.
    pub(super) fn observe(
        &self,
        requested: Duration,
        source: &Members,
        at_source: &Committed,
        target: &LinkGroupState,
    ) {
        let record = self.journal.record();
        let active = consuming_side(&record);
        let positions =
            if active == Some(Side::Target) { positions_of(target) } else { to_positions(at_source) };
        let subscribed = source.topics();
        let has_lag = |at: &Position| {
            let placed = self.topics.placed(&TopicPartition::new(at.topic.clone(), at.partition));
            let side = active.unwrap_or(Side::Source);
            placed.is_some_and(|placed| has_records_from(&placed.replicator, side, at.offset))
                && (subscribed.is_empty() || subscribed.contains(&at.topic))
        };
        let forwarded: BTreeSet<&String> =
            target.forwarding.iter().flat_map(|it| &it.members).map(|it| &it.member_id).collect();
        // After a cutover, the source lists the forwarded members until the broker has removed them.
        let moved: BTreeSet<&String> =
            target.members.iter().filter(|it| !it.held).map(|it| &it.member_id).collect();
        let on_source = source.live.iter().filter(|it| !moved.contains(&it.member_id));
        let client = &self.link.source.client;
        let hides_instances = client.supports(ApiKey::JoinGroup as i16, 5)
            && !client.supports(ApiKey::DescribeGroups as i16, 4);
        let source_member = |it: &GroupMember| Member {
            member_id: it.member_id.clone(),
            instance_id: if hides_instances {
                Member::from_member_id(&it.member_id, &it.client_id).instance_id
            } else {
                it.instance_id.clone()
            },
            subscription: subscription_of(it),
            is_forwarded: forwarded.contains(&it.member_id),
        };
        let target_member = |it: &LinkGroupMember| Member {
            member_id: it.member_id.clone(),
            instance_id: it.instance_id.clone(),
            subscription: Subscription::of(&it.topics),
            is_forwarded: false,
        };
        let partitions = self.partitions_on(active.unwrap_or(Side::Source), &record, &positions);
        let mut topics =
            active.map(|side| self.committed_topics(side, &record, &partitions)).unwrap_or_default();
        if active == Some(Side::Target) && record.share.is_some() {
            let remaining = self.partitions_on(Side::Source, &record, &to_positions(at_source));
            topics.extend(self.committed_topics(Side::Source, &record, &remaining));
        }
        let mut poll = MembersPoll {
            at: self.link.env.elapsed(),
            source: on_source.map(source_member).collect(),
            target: target.members.iter().map(target_member).collect(),
            topics,
            // For a Kafka cluster, this number counts members that are expected to rejoin.
            held_fetchers: if self.link.mirror.features.routes_groups {
                target.held_fetchers as usize
            } else {
                0
            },
            is_streams: self.group.is_streams() || source.is_streams(),
            committed: positions.iter().map(|at| i128::from(at.offset)).sum(),
            has_lag: positions.iter().any(has_lag),
        };
        let summary = Summary {
            active,
            member_ids: poll.source.iter().chain(&poll.target).map(|it| it.member_id.clone()).collect(),
            held_fetchers: poll.held_fetchers,
            source_offsets_sum: at_source.values().map(|at| i128::from(at.offset)).sum(),
            target_offsets_sum: target.offsets.iter().map(|at| i128::from(at.offset)).sum(),
            has_lag: poll.has_lag,
        };
        let mut watched = self.polls.lock();
        if requested >= watched.requested {
            if summary != watched.summary {
                // The starvation check must notice that records have begun to wait for this group.
                if summary.has_lag {
                    self.link.schedule.mark_active();
                }
                watched.summary = summary;
                watched.changed_at = requested;
            }
            watched.requested = requested;
            watched.forwards = target.forwarding.is_some();
            let topics = GroupTopics { plan: &self.link.plan, subscribed: &subscribed };
            watched.target_members.observe(target, &topics, poll.at);
            if active == Some(Side::Source) {
                poll.target.retain(|member| watched.target_members.is_instance(&member.member_id));
            }
            watched.rollout.observe(active, poll);
            if let Some(side) = active {
                let mut members = watched.rollout.members(side).to_vec();
                members.retain(|it| side == Side::Source || moved.contains(&it.member_id));
                let progress = self.progress_poll(&record, side, &members, partitions);
                watched.stall.observe(&progress);
            }
            self.changed.send_replace(());
        }
        drop(watched);
        self.hurry_fillings();
    }

    /// The members for an armed move, if a poll was requested after `since`.
    pub fn counts(&self, verb: MoveKind, since: Duration) -> Option<Counts> {
        let (record, now) = (self.journal.record(), self.link.env.elapsed());
        let watched = self.polls.lock();
        (watched.is_current(&record, now) && watched.requested >= since).then(|| watched.rollout.counts(verb))
    }

    /// See [`Rollout::has_left`].
    pub fn has_left(&self, verb: MoveKind) -> bool {
        self.currently(|rollout| rollout.has_left(verb))
    }

    /// See [`Rollout::has_returned`].
    pub fn has_returned(&self, verb: MoveKind) -> bool {
        self.currently(|rollout| rollout.has_returned(verb))
    }

    /// Whether the alarm asks for `verb`.
    pub fn has_stopped(&self, verb: MoveKind) -> bool {
        self.currently(|rollout| rollout.stopped(verb, false).is_some())
    }

    /// False if the latest poll is outdated.
    fn currently(&self, holds: impl FnOnce(&Rollout) -> bool) -> bool {
        let active = self.journal.with_record(consuming_side);
        let watched = self.polls.lock();
        self.link.env.elapsed() < watched.requested + POLL_AGE_MAX
            && active.is_some_and(|side| watched.rollout.active() == Some(side))
            && holds(&watched.rollout)
    }

    /// Ends the filling's wait for the topics of a group that has stopped, which the mirror would follow.
    fn hurry_fillings(&self) {
        if !self.has_left(MoveKind::Cutover) {
            return;
        }
        for topic in self.subscribed_topics() {
            if let Some((owner, _)) = self.topics.owning_link_of(&TopicPartition::new(topic.as_str(), 0)) {
                owner.link.filling.mark_awaited(topic);
            }
        }
    }

    /// Whether the group has stopped, and only the sessions of static members are left on the side that
    /// `verb` leaves.
    pub fn has_only_stale_members(&self, verb: MoveKind) -> bool {
        let record = self.journal.record();
        let watched = self.polls.lock();
        watched.is_current(&record, self.link.env.elapsed())
            && watched.rollout.are_all_static(verb.leaving())
            && watched.rollout.stopped(verb, false).is_some()
    }

    /// The alarm of a group that cannot consume some or all topics until it is moved, as of the last successful poll.
    pub fn stopped_alarm(&self) -> Option<Alarm> {
        self.all_stopped_alarm().or_else(|| self.stranded_alarm())
    }

    fn all_stopped_alarm(&self) -> Option<Alarm> {
        let (moves, active, is_rollback_fenced) = self.journal.with_record(|record| {
            (possible_moves(record), consuming_side(record), is_fenced(record, MoveKind::Rollback))
        });
        let (verb, stopped, counts) = {
            let watched = self.polls.lock();
            let rollout = &watched.rollout;
            if rollout.active() != active {
                return None;
            }
            moves.iter().find_map(|&verb| {
                let stopped = rollout.stopped(verb, is_rollback_fenced && verb == MoveKind::Rollback)?;
                Some((verb, stopped, rollout.counts(verb)))
            })?
        };
        let (from, to) = match verb {
            MoveKind::Cutover => (&self.link.source.name, &self.link.target.name),
            MoveKind::Rollback => (&self.link.target.name, &self.link.source.name),
        };
        let mut command = self.move_command(verb);
        // A move of Kafka Streams is undone until the sessions of the closed instances have ended, so it has
        // to be repeated.
        command.when_ready = self.group.is_streams() && counts.listed > 0;
        // The gate `members-ready` counts the members that are still listed, and their topics.
        let lacks_topics = counts.listed > 0 && counts.topics_without_member > 0;
        if verb == MoveKind::Cutover && (counts.waiting < counts.listed || lacks_topics) {
            command = command.accepting(Risk::MembersReady);
        }
        let is_partial = self.journal.with_record(|record| record.share.is_some());
        let subject = if is_partial { "a part of the group" } else { "the group" };
        let waiting = if counts.requesting > 0 {
            "a consumer or a lag monitor".to_owned()
        } else {
            format_count(counts.waiting, "consumer")
        };
        let cause = match stopped {
            Stopped::NoMembers => {
                format!("{subject} has stopped: it has {waiting} waiting on {to}, and no member on {from}")
            }
            Stopped::NoCommits => format!(
                "{subject} has stopped committing on {from} although it has lag, and it has {waiting} waiting on {to}"
            ),
            Stopped::Fenced => {
                format!(
                    "{subject} has stopped: its members have left {from}, and the fence rejects members on {to}"
                )
            }
        };
        let fix = match (stopped, self.joint_condition(verb)) {
            (_, Some(condition)) => Fix::with(command, |command| {
                format!("redeploy its consumers to {from} again; or, once {condition}, run {command}")
            }),
            (Stopped::NoMembers, None) => Fix::run(command),
            (Stopped::NoCommits | Stopped::Fenced, None) => Fix::with(command, |command| {
                format!("if its consumers were redeployed to {to}, run {command}")
            }),
        };
        // A group that stops again soon after its move waits on the other cluster, which is another alarm.
        Some(Alarm::new(AlarmKind::GroupStopped, cause, fix).of_group(&self.group.name).of_cluster(to))
    }

    /// The command that moves the group.
    pub(super) fn move_command(&self, verb: MoveKind) -> FixCommand {
        if self.moves_with_producers(verb) {
            FixAction::move_producers(verb).of(self.link.family())
        } else {
            FixAction::move_group(verb).of(self.link.family()).for_group(&self.group.name)
        }
    }

    /// The alarm about another application that has joined the held group on the target.
    pub(super) fn foreign_member_alarm(&self, record: &GroupMove) -> Option<Alarm> {
        if consuming_side(record) != Some(Side::Source) {
            return None;
        }
        let watched = self.polls.lock();
        let member = watched.target_members.foreign()?;
        let cause = format!(
            "another application seems to use this group ID on {}, where it is held and receives no records: {}",
            self.link.target.name,
            describe_subscriber(member)
        );
        let fix =
            "give that application another group.id; if it belongs to this group, add its topics to the plan";
        Some(Alarm::new(AlarmKind::ForeignMember, cause, fix).with_hosts([&member.client_host]))
    }

    /// The alarms of a group whose members have left both clusters: all of them, or those of some topics.
    pub(super) fn vanished_alarms(&self, record: &GroupMove) -> Vec<Alarm> {
        match self.all_vanished_alarm(record) {
            Some(alarm) => vec![alarm],
            None => self.abandoned_alarms(record),
        }
    }

    /// The alarm of a group that is expected to be redeployed, and whose new instances have not reached
    /// either cluster.
    fn all_vanished_alarm(&self, record: &GroupMove) -> Option<Alarm> {
        let watched = self.polls.lock();
        let is_expected = self.group.is_rolling() || watched.demand.armed_moves > 0;
        if !is_expected || record.state != GroupState::OnSource || !watched.rollout.has_vanished() {
            return None;
        }
        let (source, target) = (&self.link.source.name, &self.link.target.name);
        let cause =
            format!("the group has lag, and its members have left {source} without joining on {target}");
        let fix = format!(
            "if its consumers were redeployed, check that they can reach {target} and log in there, or revert the redeploy"
        );
        Some(Alarm::new(AlarmKind::GroupWithoutMembers, cause, fix))
    }

    /// Whether the group's output is writable on the destination only after the family's producers have
    /// moved.
    fn moves_with_producers(&self, verb: MoveKind) -> bool {
        let (link, group) = (&self.link, &self.group);
        let can_move_alone = match (verb, link.mirror.features.forwards_producers) {
            (MoveKind::Cutover, true) => !group.is_application(),
            (MoveKind::Rollback, true) => false,
            (MoveKind::Cutover, false) if link.mirrors_both_ways() => !group.is_application(),
            (MoveKind::Cutover, false) => group.is_ordinary() && Safeguard::WriterMovesAlone.is_on(),
            // The link copies in both directions, so the other applications need not return too.
            (MoveKind::Rollback, false) => {
                !group.is_application() || !link.plan.groups_moving_with(&group.name).is_empty()
            }
        };
        link.plan.is_written_by(group) && link.mirror.origin() == verb.leaving() && !can_move_alone
    }

    /// What other teams must do before the group can move with the producers of the bundled broker.
    fn joint_condition(&self, verb: MoveKind) -> Option<String> {
        let (link, plan) = (&self.link, &self.link.plan);
        if !link.mirror.features.forwards_producers || !self.moves_with_producers(verb) {
            return None;
        }
        if verb == MoveKind::Cutover {
            return Some(format!(
                "all other applications that write the family's topics connect to {}",
                link.target.name
            ));
        }
        let others =
            plan.groups.iter().filter(|it| it.name != self.group.name && plan.moves_with_producers(it));
        let others = Vec::from_iter(others.map(|it| it.name.as_str()));
        (!others.is_empty())
            .then(|| format!("{} has instances of {} too", link.source.name, others.join(", ")))
    }
}

impl Polls {
    fn is_current(&self, record: &GroupMove, now: Duration) -> bool {
        now < self.requested + POLL_AGE_MAX
            && self.rollout.active().is_some_and(|side| consuming_side(record) == Some(side))
    }
}

/// Whether a fence rejects the members on the destination of `verb`.
pub fn is_fenced(record: &GroupMove, verb: MoveKind) -> bool {
    verb == MoveKind::Rollback && record.fence.as_ref().is_some_and(|hold| !hold.admits_members())
}

/// Empty once a move has passed its gates, because the move itself stops the members.
fn possible_moves(record: &GroupMove) -> &'static [MoveKind] {
    match (record.state, record.verb) {
        (GroupState::OnTarget, _) if record.share.is_some() => &[MoveKind::Cutover, MoveKind::Rollback],
        (GroupState::OnSource, _) | (GroupState::Preflight, Some(MoveKind::Cutover)) => &[MoveKind::Cutover],
        (GroupState::OnTarget | GroupState::Preflight, _) => &[MoveKind::Rollback],
        _ => &[],
    }
}
