//! What the polls of a group show about a rolling redeploy: whether the group is ready to follow its members
//! to the other side, and whether it has stopped because it has not followed them.
//!
//! A coordinator lists a static member or a Kafka Streams thread until its session ends, even after a clean
//! shutdown. It never lists a consumer that uses `assign()`. For these consumers, only the committed offsets
//! show that they have stopped.

mod stall;
#[cfg(test)]
mod tests;
mod topics;

use std::cmp::Ordering;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

pub use self::stall::{PartitionProgress, ProgressPoll, StallWatch, TopicProgress, WaitingPartition};
use self::topics::TopicWatch;
pub use self::topics::{CommittedTopic, Subscription, TOPIC_DROPPED_AFTER, topics_without_member};
use crate::Side;
use crate::transition::MoveKind;

/// The active side may be empty for this long, because a member may be rejoining or an armed move may be
/// about to begin.
const EMPTY_MAX: Duration = Duration::from_secs(5);
/// A group with lag may go without a commit for at least this long. The default of `auto.commit.interval.ms`
/// is 5 s.
const STALL_MIN: Duration = Duration::from_secs(8);
/// Added to the longest recent time between two commits, for the imprecision of the polls.
const STALL_MARGIN: Duration = Duration::from_secs(2);
/// The group's commit interval is estimated from this many commits.
const STALLS_KEPT: usize = 4;
/// A group may have no members on either side for this long, because its instances may be restarting.
const ABSENT_MAX: Duration = Duration::from_secs(30);
/// For this long, members that have left may be restarting, and a member that has arrived may have replaced
/// one that was killed.
const RECENT: Duration = Duration::from_secs(60);
/// A longer time between two polls means that a cluster did not respond, so the group may have been unable to
/// commit.
const POLL_GAP_MAX: Duration = Duration::from_secs(15);

/// A member of the group, other than Towpath's own.
#[derive(Clone, Debug, Default)]
pub struct Member {
    pub member_id: String,
    pub instance_id: Option<String>,
    pub subscription: Subscription,
    /// Whether this member of the source connects through the target.
    pub is_forwarded: bool,
}

impl Member {
    /// Kafka 2.3 has static members, but does not describe their instance IDs. A member ID is the instance
    /// ID, or else the client ID, followed by a hyphen and a UUID.
    pub fn from_member_id(member_id: &str, client_id: &str) -> Member {
        let prefix = member_id.rsplitn(6, '-').nth(5).filter(|prefix| *prefix != client_id);
        Member {
            member_id: member_id.to_owned(),
            instance_id: prefix.map(str::to_owned),
            ..Member::default()
        }
    }
}

/// One description of the group on both clusters.
#[derive(Clone, Debug, Default)]
pub struct MembersPoll {
    /// On the monotonic clock.
    pub at: Duration,
    pub source: Vec<Member>,
    pub target: Vec<Member>,
    /// Clients whose OffsetFetch request is held on the target: consumers that use `assign()`, or monitors.
    pub held_fetchers: usize,
    pub is_streams: bool,
    /// The sum of the committed offsets on the active side.
    pub committed: i128,
    pub has_lag: bool,
    /// After a partial cutover, a topic is active on both sides.
    pub topics: BTreeMap<(Side, String), CommittedTopic>,
}

impl MembersPoll {
    fn members(&self, side: Side) -> &[Member] {
        match side {
            Side::Source => &self.source,
            Side::Target => &self.target,
        }
    }

    /// A member keeps the subscription that a rebalance hides.
    fn fill_hidden_subscriptions(&mut self, previous: &MembersPoll) {
        let members = previous.source.iter().chain(&previous.target);
        let known = BTreeMap::from_iter(members.map(|it| (&it.member_id, &it.subscription)));
        for member in self.source.iter_mut().chain(&mut self.target) {
            if member.subscription.topics.is_empty()
                && let Some(subscription) = known.get(&member.member_id)
            {
                member.subscription.topics.clone_from(&subscription.topics);
            }
        }
    }
}

/// The members of a group, from the point of view of one move.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// The members that are listed on the side that the move leaves.
    pub listed: usize,
    /// The static members among them whose instance has since joined on the destination.
    pub replaced: usize,
    /// The members among them that connect through the destination.
    pub forwarded: usize,
    /// The members that wait on the destination.
    pub waiting: usize,
    /// The clients that request a stalled group's offsets on the destination. A lag monitor sends the same
    /// request as a consumer that uses `assign()`, so these clients count for an alarm, but never for a move.
    pub requesting: usize,
    /// The most members that were recently listed on the side that the move leaves.
    pub peak: usize,
    /// See [`Rollout::topics_without_member`].
    pub topics_without_member: usize,
}

/// What an armed move waits for, besides its gates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Quorum {
    /// As many members wait as remain, and each topic has one. An earlier or a later move would leave the group
    /// with less than half of its capacity.
    Half,
    /// One member waits.
    One,
    /// Each topic has a waiting member and none remains, because the move cannot stop the members itself.
    All,
    /// No member remains. A fence rejects the members on the destination, so they cannot be counted.
    NoneLeft,
}

impl Counts {
    /// The members that have not been redeployed.
    pub fn remaining(self) -> usize {
        self.listed.saturating_sub(self.replaced + self.forwarded)
    }

    pub fn meet(self, quorum: Quorum) -> bool {
        match quorum {
            // A few trial instances must not attract the group while all the others restart together.
            Quorum::Half | Quorum::All if (self.waiting + self.forwarded) * 3 < self.peak => false,
            Quorum::Half | Quorum::All if self.topics_without_member > 0 => false,
            // Forwarded members consume, so the group loses nothing by waiting for the last one.
            _ if self.forwarded > 0 => self.remaining() == 0,
            Quorum::Half => self.waiting >= self.remaining().max(1),
            Quorum::One => self.waiting > 0,
            Quorum::All => self.waiting > 0 && self.listed == 0,
            Quorum::NoneLeft => self.listed == 0,
        }
    }
}

/// How it is known that a group has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stopped {
    /// Members wait on the destination, and the other side has none.
    NoMembers,
    /// Consumers wait on the destination, and the group has lag but no longer commits.
    NoCommits,
    /// The members have left, the group has lag, and a fence rejects any that try to join on the destination.
    Fenced,
}

/// The history of one group.
#[derive(Default)]
pub struct Rollout {
    latest: MembersPoll,
    /// By side and instance ID: the member ID, and the first poll that listed it.
    static_members: BTreeMap<(Side, String), (String, Duration)>,
    stay: Option<Stay>,
    topics: TopicWatch,
}

/// What has been observed since the group came to its active side.
struct Stay {
    side: Side,
    since: Duration,
    /// For how long the active side has had members, in total.
    present: Duration,
    had_members: bool,
    /// The most members that the active side had recently, and when.
    peak: (usize, Duration),
    /// When the inactive side last gained a member.
    arrival: Option<Duration>,
    /// Whether offsets were committed while the active side had no members.
    is_memberless: bool,
    /// Since when the same sides have been empty.
    unchanged_since: Duration,
    /// Since when the group has had lag and has not committed.
    stalled_since: Option<Duration>,
    /// How long the stalls lasted that the latest commits ended.
    stalls: VecDeque<Duration>,
}

impl Rollout {
    /// Adds a poll of a group that consumes on the `active` side, or on neither during a move.
    pub fn observe(&mut self, active: Option<Side>, mut poll: MembersPoll) {
        poll.fill_hidden_subscriptions(&self.latest);
        self.topics.observe(active, &poll);
        let mut known = std::mem::take(&mut self.static_members);
        for side in [Side::Source, Side::Target] {
            for Member { member_id, instance_id, .. } in poll.members(side) {
                let Some(key) = instance_id.clone().map(|id| (side, id)) else { continue };
                let same = known.remove(&key).filter(|(id, _)| id == member_id);
                self.static_members.insert(key, same.unwrap_or_else(|| (member_id.clone(), poll.at)));
            }
        }
        self.stay = active.map(|side| match self.stay.take().filter(|stay| stay.side == side) {
            Some(stay) => stay.continued(&self.latest, &poll),
            None => Stay::new(side, &poll),
        });
        self.latest = poll;
    }

    /// The side on which the group consumed at the latest poll.
    pub fn active(&self) -> Option<Side> {
        self.stay.as_ref().map(|stay| stay.side)
    }

    /// Whether a member has been seen on the active side.
    pub fn had_members(&self) -> bool {
        self.stay.as_ref().is_some_and(|stay| stay.had_members)
    }

    /// Whether the latest poll found held requests for offsets, and no member on either side.
    pub fn has_only_offset_requests(&self) -> bool {
        self.latest.held_fetchers > 0 && self.latest.source.is_empty() && self.latest.target.is_empty()
    }

    /// Whether the side lists members, and all of them are static.
    pub fn are_all_static(&self, side: Side) -> bool {
        let members = self.latest.members(side);
        !members.is_empty() && members.iter().all(|member| member.instance_id.is_some())
    }

    /// Whether a group with lag has lost all its members on both sides. A scheduled job, which is absent most
    /// of the time, has not.
    pub fn has_vanished(&self) -> bool {
        let MembersPoll { at, source, target, .. } = &self.latest;
        source.is_empty()
            && target.is_empty()
            && self.stay.as_ref().is_some_and(|stay| {
                *at >= stay.unchanged_since + ABSENT_MAX
                    && stay.is_stalled(*at)
                    && stay.since + stay.present * 2 > stay.unchanged_since
            })
    }

    /// The members of the latest poll.
    pub fn members(&self, side: Side) -> &[Member] {
        self.latest.members(side)
    }

    /// The subscriptions of the side's members, including those that may be restarting.
    pub fn recent_subscriptions(&self, side: Side) -> Vec<Subscription> {
        self.topics.recent(side)
    }

    /// The topics that the group consumes on the side that `verb` leaves, and that have no member on the destination.
    pub fn topics_without_member(&self, verb: MoveKind) -> Vec<String> {
        let mut arrived = Vec::from_iter(self.latest.members(verb.leaving().other()));
        arrived.retain(|member| self.has_replaced(member, verb, self.latest.at) != Some(false));
        if verb == MoveKind::Cutover {
            arrived.extend(self.latest.source.iter().filter(|member| member.is_forwarded));
        }
        let arrived = Vec::from_iter(arrived.into_iter().map(|member| member.subscription.clone()));
        topics_without_member(&self.topics.recent(verb.leaving()), &arrived)
    }

    /// The topics that the members on this active side do not consume, because all subscribers wait on the other.
    pub fn stranded_topics(&self, side: Side) -> Vec<String> {
        self.topics.stranded(side, self.latest.at)
    }

    /// The topics with lag that have had no subscriber for longer than a restart takes, and than `allowed`.
    pub fn abandoned_topics(&self, side: Side, allowed: Duration) -> Vec<String> {
        self.topics.abandoned(side, self.latest.at, allowed)
    }

    /// The topics that are stranded or abandoned, for however short a time.
    pub fn unconsumed_topics(&self, side: Side) -> Vec<String> {
        self.topics.unconsumed(side)
    }

    pub fn counts(&self, verb: MoveKind) -> Counts {
        let topics_without_member = self.topics_without_member(verb).len();
        Counts { topics_without_member, ..self.counts_at(verb, self.latest.at) }
    }

    /// Whether all instances have left the active side, and wait on the destination of `verb`.
    pub fn has_left(&self, verb: MoveKind) -> bool {
        let counts = self.counts(verb);
        self.stay.as_ref().is_some_and(|stay| stay.side == verb.leaving() && !stay.is_memberless)
            && counts.forwarded == 0
            && counts.remaining() == 0
            && counts.meet(Quorum::Half)
    }

    /// Whether the owner has undone a redeploy, so that `verb` should undo the last move. The instances on the
    /// destination may never have been stopped. So those of the active side must have run, because a person may
    /// have moved the group ahead of them, and they must have been absent for longer than a rejoin takes.
    pub fn has_returned(&self, verb: MoveKind) -> bool {
        self.has_left(verb) && self.had_members() && self.stopped(verb, false).is_some()
    }

    /// Whether the group has stopped, so that only `verb` lets it continue. `is_fenced`: the destination
    /// rejects members.
    pub fn stopped(&self, verb: MoveKind, is_fenced: bool) -> Option<Stopped> {
        self.stopped_at(verb, is_fenced, self.latest.at)
    }

    /// What [`Rollout::stopped`] would return after a poll at this time that finds no change.
    pub fn stopped_at(&self, verb: MoveKind, is_fenced: bool, at: Duration) -> Option<Stopped> {
        let stay = self.stay.as_ref()?;
        let (counts, is_stalled) = (self.counts_at(verb, at), stay.is_stalled(at));
        if counts.waiting + counts.requesting == 0 {
            return (is_fenced && counts.listed == 0 && stay.had_members && is_stalled)
                .then_some(Stopped::Fenced);
        }
        if counts.listed == 0
            && !stay.is_memberless
            && !self.latest.members(verb.leaving().other()).is_empty()
        {
            return (at.saturating_sub(stay.unchanged_since) >= EMPTY_MAX).then_some(Stopped::NoMembers);
        }
        let has_successors = counts.waiting >= counts.listed && stay.stalls.len() >= 2;
        let may_be_gone = if self.latest.is_streams {
            // Kafka Streams commits every 30 s by default, and not at all while it restores. So its interval
            // must have been observed.
            has_successors
        } else {
            // Any other member stays listed only if it was killed. Long after the last arrival, it is more
            // likely to be slow.
            counts.listed == 0
                || self.are_all_static(verb.leaving())
                || (has_successors && stay.arrival.is_some_and(|arrival| at < arrival + RECENT))
        };
        (may_be_gone && counts.forwarded == 0 && is_stalled).then_some(Stopped::NoCommits)
    }

    fn counts_at(&self, verb: MoveKind, at: Duration) -> Counts {
        let (from, to) = (verb.leaving(), verb.leaving().other());
        let is_stalled = self.stay.as_ref().is_some_and(|stay| stay.is_stalled(at));
        let mut counts = Counts { listed: self.latest.members(from).len(), ..Counts::default() };
        counts.peak = self.stay.as_ref().filter(|stay| stay.side == from).map_or(0, |stay| stay.peak.0);
        for member in self.latest.members(to) {
            let has_replaced = self.has_replaced(member, verb, at);
            counts.replaced += usize::from(has_replaced == Some(true));
            counts.waiting += usize::from(has_replaced != Some(false));
        }
        if verb == MoveKind::Cutover {
            counts.forwarded = self.latest.source.iter().filter(|member| member.is_forwarded).count();
            // In a group that has members, a held OffsetFetch request is a monitoring tool's.
            if counts.waiting == 0 && is_stalled && !self.had_members() {
                counts.requesting = self.latest.held_fetchers;
            }
        }
        counts
    }

    /// Whether a static `member` of the destination has replaced the same instance on the other side. An instance
    /// that is listed on both sides runs where it joined last. If one poll found both, the order is unknown.
    fn has_replaced(&self, member: &Member, verb: MoveKind, at: Duration) -> Option<bool> {
        let joined = |side| Some(self.static_members.get(&(side, member.instance_id.clone()?))?.1);
        Some(match joined(verb.leaving().other())?.cmp(&joined(verb.leaving())?) {
            Ordering::Equal => self.stay.as_ref().is_some_and(|stay| stay.is_stalled(at)),
            order => order == Ordering::Greater,
        })
    }
}

impl Stay {
    fn new(side: Side, poll: &MembersPoll) -> Stay {
        Stay {
            side,
            had_members: !poll.members(side).is_empty(),
            is_memberless: false,
            since: poll.at,
            present: Duration::ZERO,
            peak: (poll.members(side).len(), poll.at),
            arrival: None,
            unchanged_since: poll.at,
            stalled_since: poll.has_lag.then_some(poll.at),
            stalls: VecDeque::new(),
        }
    }

    fn continued(mut self, before: &MembersPoll, now: &MembersPoll) -> Stay {
        let empty_sides = |poll: &MembersPoll| (poll.source.is_empty(), poll.target.is_empty());
        if empty_sides(before) != empty_sides(now) {
            self.unchanged_since = now.at;
        }
        if now.members(self.side).len() >= self.peak.0 || now.at >= self.peak.1 + RECENT {
            self.peak = (now.members(self.side).len(), now.at);
        }
        if now.members(self.side.other()).len() > before.members(self.side.other()).len() {
            self.arrival = Some(now.at);
        }
        if now.at > before.at + POLL_GAP_MAX {
            self.stalled_since = None;
        }
        if !before.members(self.side).is_empty() {
            self.present += now.at.saturating_sub(before.at);
        }
        if now.committed != before.committed {
            self.is_memberless = before.members(self.side).is_empty();
            self.stalls.push_front(before.at.saturating_sub(self.stalled_since.take().unwrap_or(before.at)));
            self.stalls.truncate(STALLS_KEPT);
        }
        if !now.members(self.side).is_empty() {
            (self.had_members, self.is_memberless) = (true, false);
        }
        self.stalled_since = now.has_lag.then(|| self.stalled_since.unwrap_or(now.at));
        self
    }

    /// Whether a commit is overdue, by the group's own commit interval.
    fn is_stalled(&self, at: Duration) -> bool {
        let usual = self.stalls.iter().max().copied().unwrap_or_default();
        let limit = STALL_MIN.max(usual * 5 / 4 + STALL_MARGIN);
        self.stalled_since.is_some_and(|since| at.saturating_sub(since) >= limit)
    }
}
