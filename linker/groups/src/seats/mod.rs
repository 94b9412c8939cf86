//! Holds a KIP-848 group on an unmodified Kafka cluster. Such a group has no leader that could assign
//! nothing. But its coordinator assigns a partition only after the previous owner has revoked it. A *seat* is
//! a member of Towpath's that owns one partition and never revokes it.
//!
//! The coordinator's description of the group is the only state (`roster`). `decide` derives the next request
//! from it, and `requests` sends that request. So the same loop stops a group, changes its share, and
//! continues after a crash or a lost response. `docs/internals/group-protocol.md#kip-848-groups` explains why
//! each step is safe.

mod decide;
mod needs;
mod requests;
mod role;
mod roster;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use tokio::sync::watch;
use towpath_env::Env;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::transition::FenceHold;
use towpath_wire::client::admin::{GroupMember, GroupType};
use towpath_wire::client::{Client, TopicPartition};
use towpath_wire::consumer::ASSIGNORS;

use self::decide::{Goal, Pinned, Step};
use self::requests::{JoinConnections, Requests};
use self::role::Role;
use self::roster::Roster;
use crate::fence::Membership;
use crate::holder::{Removed, ResumeTimes, Stop};
use crate::members::{self, Members};
use crate::positions::Committed;

pub use self::decide::Withheld;
pub use self::needs::consumed_partitions;
pub use self::role::{belongs_to, is_seat_member, is_spare};

/// The poll interval while consumers revoke, or while the coordinator computes an assignment.
const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// How many steps may follow each other without a result. About ten are needed, and one for each doubling of
/// the voters.
const STEPS_MAX: usize = 100;
/// How long a coordinator may take to compute an assignment (`group.consumer.assignment.interval.ms` of Kafka
/// 4.3), and a margin.
const ASSIGNED_WITHIN: Duration = Duration::from_secs(30);
/// A consumer has at least this long after its next heartbeat to revoke, however long the seats took to join.
const REVOKED_WITHIN: Duration = Duration::from_secs(1);
/// The seats rejoin this often. The coordinator removes a classic member that does not follow a rebalance
/// within its rebalance timeout.
const REJOIN_INTERVAL: Duration = Duration::from_secs(3_600);
/// A commit fails if the anchor's epoch changes after it was described.
const COMMIT_ATTEMPTS_MAX: usize = 3;
/// Each spare lists every guarded topic, and the largest topic determines the number of spares.
const GUARDED_TOPICS_MAX: usize = 100;
const GUARDED_PARTITIONS_MAX: usize = 128;

/// The seats of one group.
pub struct Seats {
    env: Env,
    requests: Requests,
    withheld: Mutex<Withheld>,
    /// See [`Seats::guard`].
    guarded: Mutex<BTreeMap<String, usize>>,
    /// Locked while the group is changed.
    cache: tokio::sync::Mutex<CachedState>,
    resume_times: watch::Sender<ResumeTimes>,
}

/// Cached state that only avoids requests. A restarted process sends those requests again.
#[derive(Default)]
struct CachedState {
    pinned: Pinned,
    /// On the monotonic clock.
    heartbeats_due: Duration,
    rejoin_due: Duration,
    heartbeat_interval: Duration,
}

/// One run of the loop.
#[derive(Default)]
struct Progress {
    /// Partitions that need a seat, although the description may not show them.
    expected: BTreeSet<TopicPartition>,
    connections: JoinConnections,
    steps: usize,
    /// Since when the coordinator's assignment is out of date, on the monotonic clock.
    outdated_since: Option<Duration>,
}

impl Seats {
    /// The seats of `group` for the link of `family`.
    pub fn new(client: Client, env: Env, group: &str, family: &str) -> Seats {
        Seats {
            env,
            requests: Requests::new(client, group, role::anchor_id(family)),
            withheld: Mutex::new(Withheld::All),
            guarded: Mutex::default(),
            cache: tokio::sync::Mutex::default(),
            resume_times: watch::Sender::default(),
        }
    }

    /// Reports only the removals, because the consumers never resume during a stop.
    pub fn resume_times(&self) -> watch::Receiver<ResumeTimes> {
        self.resume_times.subscribe()
    }

    /// The instance ID of the member whose membership the journal records.
    pub fn anchor_id(&self) -> &str {
        &self.requests.anchor_id
    }

    /// Whether this group needs seats instead of a holder. Kafka downgrades a group in which only seats are
    /// left.
    pub fn are_required(description: &Members) -> bool {
        description.group_type == GroupType::Consumer || Seats::are_present(description)
    }

    /// Whether the group has seats of this family.
    pub fn are_present(description: &Members) -> bool {
        description.fence.as_ref().is_some_and(is_seat_member)
    }

    /// Sets the partitions that the consumers must not have. [`Seats::stop`] takes partitions;
    /// [`Seats::check_membership`] releases them.
    pub fn withhold(&self, withheld: Withheld) {
        *self.withheld.lock() = withheld;
    }

    /// Makes the spares subscribe to these topics too, which are given with their numbers of partitions. A
    /// held consumer that subscribes to one of them later gets no partition.
    pub fn guard(&self, topics: &BTreeMap<String, usize>) {
        let small =
            topics.clone().into_iter().filter(|(_, partitions)| *partitions <= GUARDED_PARTITIONS_MAX);
        *self.guarded.lock() = small.take(GUARDED_TOPICS_MAX).collect();
    }

    /// Returns when seats own all withheld partitions of the consumers' topics and of `expected`, which need
    /// not exist yet. Consumers that do not revoke in time are added to `removed` at once, because the stop
    /// may fail or be abandoned.
    ///
    /// # Errors
    /// The coordinator is unavailable, rejects a member, or does not assign the partitions to the seats.
    pub async fn stop(
        &self,
        expected: BTreeSet<TopicPartition>,
        options: Stop,
        removed: &mut Removed,
    ) -> Result<FenceHold, LinkerError> {
        let cache = &mut *self.cache.lock().await;
        *cache = CachedState::default();
        let mut progress = Progress { expected, ..Progress::default() };
        let (began, mut deadline) = (self.env.elapsed(), None);
        let mut revoked = BTreeSet::new();
        loop {
            let roster = self.requests.describe().await?.unwrap_or_default();
            roster.update_revoked(&mut revoked);
            match (
                self.advance(&roster, cache, &mut progress).await?,
                roster.towpath_members.get(&Role::Anchor),
            ) {
                (Step::Done, Some(anchor)) => {
                    cache.rejoin_due = self.env.elapsed() + REJOIN_INTERVAL;
                    return Ok(FenceHold {
                        member_id: anchor.member.member_id.clone(),
                        instance_id: self.anchor_id().to_owned(),
                        generation: anchor.epoch,
                        session_timeout_ms: self.session_timeout_ms(),
                        since_ms: self.env.now_ms(),
                        assignors: ASSIGNORS.map(str::to_owned).into(),
                    });
                }
                (Step::Collect(_), _) => {
                    let now = self.env.elapsed();
                    let earliest = now + cache.heartbeat_interval + REVOKED_WITHIN;
                    let deadline = *deadline.get_or_insert(earliest.max(began + options.stop_timeout));
                    let is_late = !options.in_order || now >= deadline;
                    if !is_late {
                        progress.steps = 0;
                    }
                    self.remove_owners(&roster, &revoked, is_late, removed).await?;
                }
                _ => {}
            }
        }
    }

    /// Removes the static members that have closed, whose partitions the coordinator reserves for a whole
    /// session. If `is_late`, also removes the consumers that have not `revoked`.
    async fn remove_owners(
        &self,
        roster: &Roster,
        revoked: &BTreeSet<String>,
        is_late: bool,
        removed: &mut Removed,
    ) -> Result<(), LinkerError> {
        let mut ids = Vec::new();
        for owner in roster.consumers.iter().filter(|one| !revoked.contains(&one.member.member_id)) {
            if is_late || owner.has_closed() {
                ids.push(owner.member.member_id.as_str());
            }
            let is_known = removed.late.iter().any(|late| late.member_id == owner.member.member_id);
            if is_late && !owner.has_closed() && !is_known {
                removed.late.push(owner.member.clone());
                ResumeTimes::record_removal(&self.resume_times, self.env.elapsed());
            }
        }
        self.requests.remove(&ids, members::EVICTION_REASON).await
    }

    /// Whether seats still own every withheld partition. Releases the other partitions, and keeps the
    /// sessions alive.
    ///
    /// # Errors
    /// The coordinator is unavailable, or rejects a member.
    pub async fn check_membership(&self, hold: &FenceHold) -> Result<Membership, LinkerError> {
        self.cover(hold, BTreeSet::new()).await
    }

    /// Like [`Seats::check_membership`], and also adds seats for `expected`.
    ///
    /// # Errors
    /// As [`Seats::check_membership`].
    pub async fn cover(
        &self,
        hold: &FenceHold,
        expected: BTreeSet<TopicPartition>,
    ) -> Result<Membership, LinkerError> {
        self.renew_hold(hold, Progress { expected, ..Progress::default() }, false).await
    }

    /// The same as [`Seats::check_membership`], and the work that a move does not wait for: spare seats, and
    /// the periodic rejoin.
    ///
    /// # Errors
    /// As [`Seats::check_membership`].
    pub async fn heartbeat(&self, hold: &FenceHold) -> Result<Membership, LinkerError> {
        self.renew_hold(hold, Progress::default(), true).await
    }

    /// Never takes a partition from a consumer: the caller must learn that the consumer had it.
    async fn renew_hold(
        &self,
        hold: &FenceHold,
        mut progress: Progress,
        maintains: bool,
    ) -> Result<Membership, LinkerError> {
        let cache = &mut *self.cache.lock().await;
        loop {
            let Some(roster) = self.roster_with(hold).await? else { return Ok(expired()) };
            let withheld = *self.withheld.lock();
            if let Some(id) = roster.consumed().find(|id| withheld.contains(id.partition)) {
                self.heartbeat_if_due(&roster, cache).await?;
                return Ok(Membership::Gone(format!("the coordinator has assigned {id} to a consumer")));
            }
            let goal = Goal { withheld, expected: &progress.expected, pinned: &cache.pinned };
            let is_held = withheld == Withheld::All && goal.holds_all_withheld(&roster);
            let finished = match self.advance(&roster, cache, &mut progress).await {
                Ok(Step::Done) if maintains => self.maintain(&roster, withheld, cache, &mut progress).await,
                Ok(Step::Done) => Ok(()),
                Ok(Step::Collect(_)) if progress.steps > STEPS_MAX / 2 => {
                    return Ok(Membership::Gone("a consumer has not revoked a partition".into()));
                }
                Ok(_) => continue,
                // A group that has no room for a voter is held nevertheless, and must be able to roll back.
                Err(error) if is_held && error.code() == Some(ResponseError::GroupMaxSizeReached) => {
                    Err(error)
                }
                Err(error) => return Err(error),
            };
            if let Err(error) = finished {
                let (group, error) = (&self.requests.group, error.one_line());
                tracing::info!(
                    group,
                    error,
                    "the group is held, but its seats cannot be maintained; retrying"
                );
            }
            return Ok(Membership::Present);
        }
    }

    async fn maintain(
        &self,
        roster: &Roster,
        withheld: Withheld,
        cache: &mut CachedState,
        progress: &mut Progress,
    ) -> Result<(), LinkerError> {
        if self.env.elapsed() >= cache.rejoin_due {
            self.requests.join(roster, &decide::rejoins(roster), &mut progress.connections).await?;
            cache.rejoin_due = self.env.elapsed() + REJOIN_INTERVAL;
        }
        if withheld == Withheld::All {
            let missing = decide::missing_spares(roster, &self.guarded.lock());
            self.requests.join(roster, &missing, &mut progress.connections).await?;
        }
        Ok(())
    }

    /// Takes the next step, and returns it. The next description shows what became of a request whose
    /// response was lost.
    async fn advance(
        &self,
        roster: &Roster,
        cache: &mut CachedState,
        progress: &mut Progress,
    ) -> Result<Step, LinkerError> {
        self.heartbeat_if_due(roster, cache).await?;
        let withheld = *self.withheld.lock();
        let step = Goal { withheld, expected: &progress.expected, pinned: &cache.pinned }.next(roster);
        let now = self.env.elapsed();
        let is_stuck = if step == Step::AwaitAssignment {
            now > *progress.outdated_since.get_or_insert(now) + ASSIGNED_WITHIN
        } else {
            (progress.outdated_since, progress.steps) = (None, progress.steps + 1);
            progress.steps > STEPS_MAX
        };
        if is_stuck {
            return Err(self.no_progress_error());
        }
        match self.execute_step(&step, roster, cache, progress).await {
            Err(error) if requests::is_transient(&error) && progress.steps < STEPS_MAX / 2 => {
                progress.connections = JoinConnections::default();
                self.env.sleep(POLL_INTERVAL).await;
            }
            result => result?,
        }
        Ok(step)
    }

    async fn execute_step(
        &self,
        step: &Step,
        roster: &Roster,
        cache: &mut CachedState,
        progress: &mut Progress,
    ) -> Result<(), LinkerError> {
        match step {
            Step::Vote(voters) => {
                for voter in voters {
                    self.requests.vote(roster, *voter).await?;
                }
            }
            Step::AwaitAssignment => {
                self.requests.vote(roster, role::ABSTAINER).await?;
                self.env.sleep(POLL_INTERVAL).await;
            }
            Step::Reassign => self.requests.reassign(roster).await?,
            Step::Join(joins) | Step::Collect(joins) => {
                for (member_id, epoch) in self.requests.join(roster, joins, &mut progress.connections).await?
                {
                    cache.pinned.record_join(roster, member_id, epoch);
                }
                if matches!(step, Step::Collect(_)) {
                    self.env.sleep(POLL_INTERVAL).await;
                }
            }
            Step::Release(ids) => {
                // Every expected partition has had a seat by now.
                progress.expected.clear();
                let ids: Vec<&str> = ids.iter().map(String::as_str).collect();
                self.requests.remove(&ids, "the group may consume these partitions here").await?;
            }
            Step::Done => {}
        }
        Ok(())
    }

    /// A new coordinator gives every member the session of a KIP-848 member, until its next heartbeat. So the
    /// seats cannot use their long session to send fewer heartbeats.
    async fn heartbeat_if_due(&self, roster: &Roster, cache: &mut CachedState) -> Result<(), LinkerError> {
        let now = self.env.elapsed();
        if now >= cache.heartbeats_due
            && let Some(interval) = self.requests.send_heartbeats(roster).await?
        {
            (cache.heartbeat_interval, cache.heartbeats_due) = (interval, now + interval);
        }
        Ok(())
    }

    /// The group, if it has this membership. A downgraded group is upgraded first.
    async fn roster_with(&self, hold: &FenceHold) -> Result<Option<Roster>, LinkerError> {
        let is_hold = |anchor: &GroupMember| anchor.member_id == hold.member_id;
        let mut roster = self.requests.describe().await?;
        if roster.is_none() && self.requests.own_members().await?.iter().any(is_hold) {
            self.requests.vote(&Roster::default(), role::ABSTAINER).await?;
            roster = self.requests.describe().await?;
        }
        Ok(roster.filter(|roster| {
            roster.towpath_members.get(&Role::Anchor).is_some_and(|anchor| is_hold(&anchor.member))
        }))
    }

    /// Commits as the anchor. The coordinator accepts any partition from a member.
    ///
    /// # Errors
    /// The coordinator is unavailable, or rejects a partition for another reason than the membership.
    pub async fn commit(&self, hold: &FenceHold, offsets: &Committed) -> Result<Membership, LinkerError> {
        use ResponseError as E;
        let _changing = self.cache.lock().await;
        let mut retries = 1..COMMIT_ATTEMPTS_MAX;
        loop {
            let roster = self.roster_with(hold).await?.unwrap_or_default();
            let Some(anchor) = roster.towpath_members.get(&Role::Anchor) else { return Ok(expired()) };
            let Err(error) = self.requests.commit(anchor, offsets).await else {
                return Ok(Membership::Present);
            };
            let has_changed =
                matches!(error.code(), Some(E::IllegalGeneration | E::UnknownMemberId | E::FencedInstanceId));
            if !has_changed || retries.next().is_none() {
                return Err(error);
            }
        }
    }

    /// All members of this family leave in one request, and the consumers get their partitions with their
    /// next heartbeat. Returns another anchor than that of `hold`, whose seats stay.
    ///
    /// # Errors
    /// The coordinator is unavailable, or rejects the request.
    pub async fn leave(
        &self,
        hold: Option<&FenceHold>,
        reason: &str,
    ) -> Result<Option<GroupMember>, LinkerError> {
        let _changing = self.cache.lock().await;
        loop {
            let towpath_members = self.requests.own_members().await?;
            let anchor =
                towpath_members.iter().find(|member| member.instance_id.as_deref() == Some(self.anchor_id()));
            let other = anchor.filter(|anchor| hold.is_some_and(|hold| hold.member_id != anchor.member_id));
            if towpath_members.is_empty() || other.is_some() {
                return Ok(other.cloned());
            }
            let ids: Vec<&str> = towpath_members.iter().map(|member| member.member_id.as_str()).collect();
            self.requests.remove(&ids, reason).await?;
        }
    }

    /// Whether a partition below `limit` has a seat.
    ///
    /// # Errors
    /// The coordinator is unavailable.
    pub async fn has_seat_below(&self, limit: i32) -> Result<bool, LinkerError> {
        let towpath_members = self.requests.own_members().await?;
        let mut roles = towpath_members.iter().filter_map(|member| Role::of(self.anchor_id(), member));
        Ok(roles.any(|role| matches!(role, Role::Seat(id) if id.partition < limit)))
    }

    /// How long the seats outlive this service, at most.
    pub fn session_timeout_ms(&self) -> Option<u64> {
        self.requests.session.granted_ms()
    }

    fn no_progress_error(&self) -> LinkerError {
        let group = &self.requests.group;
        LinkerError::Answer {
            side: Side::Source,
            problem: format!(
                "the coordinator of group {group} does not assign the partitions to Towpath's members"
            ),
            fix: format!("retry while no consumer joins or leaves, or set `fence: wait` in groups[{group}]"),
        }
    }
}

fn expired() -> Membership {
    Membership::Gone(towpath_wire::client::code_name(ResponseError::UnknownMemberId))
}
