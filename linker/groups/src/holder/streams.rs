//! Stops a Kafka Streams application in order, and keeps its held instances warm.
//!
//! A thread that is removed while it has active tasks cannot commit, so its input would be applied to the
//! state twice. The holder therefore cannot remove the leader, as it does for other cooperative groups. It
//! sends a SyncGroup under the leader's member ID instead, which assigns no tasks. The leader is usually
//! slower, because it first queries the cluster for topics and offsets. If the leader is faster, the
//! rebalance is an ordinary one, and the holder tries again.
//!
//! A thread may miss a generation, so only its next subscription proves that it has committed and revoked.
//! Such a thread is removed. It cannot have received a task in between, because no generation forms without
//! the holder.
//!
//! Kafka keeps one waiting SyncGroup request per member. If the holder's request arrives while the
//! coordinator writes the leader's assignment, the two *collide*: the leader gets no response, and rejoins
//! only after its request timeout. No API shows that write, so the holder can only detect the collision.
//! It then waits for the leader. To undo the move would not help, because the holder's departure starts a
//! rebalance that also waits for the leader, and no thread commits during a rebalance.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_groups_response::DescribedGroup;
use kafka_protocol::messages::{
    DescribeGroupsRequest, DescribeGroupsResponse, GroupId, JoinGroupResponse, SyncGroupRequest,
};
use tokio::time::timeout;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::failpoint;
use towpath_plans::model::format_rounded;
use towpath_plans::transition::FenceHold;
use towpath_wire::client::{Connection, Pending};
use towpath_wire::consumer::STREAMS;
use towpath_wire::consumer::streams::{Task, passive_assignment};

use super::stop::{ROUNDS_MIN, Removed, Stop};
use super::{Holder, STABLE, SYNC_VERSION, SYNCED_WITHIN, static_member, text};
use crate::fence::JOIN_RETRY_BACKOFF;
use crate::members::Members;

/// The time that threads get to fetch their assignment before the holder starts the next rebalance. The
/// leader computes its own first.
const REVOKED_WITHIN: Duration = Duration::from_secs(2);

/// The default `request.timeout.ms` is 30 s for a consumer, and 40 s for Kafka Streams.
const LEADER_RETURNS_WITHIN: Duration = Duration::from_secs(45);
/// After this many collisions in one stop, the wait for the leader counts towards `pause_max`.
const COLLISIONS_MAX: usize = 2;
/// The interval between heartbeats while the holder waits for the leader.
const LEADER_POLL: Duration = Duration::from_millis(100);

/// A SyncGroup request under the leader's member ID.
struct Preemption {
    /// The assignment that the request gives to every member.
    no_tasks: Bytes,
    synced: Pending<SyncGroupRequest>,
    /// Sent at the same moment, so it shows the state in which the request has probably found the group.
    described: Pending<DescribeGroupsRequest>,
}

impl Preemption {
    /// Whether the request arrived before the group was stable, and still returned the leader's assignment.
    async fn has_collided(self) -> bool {
        let Ok(Ok(synced)) = timeout(SYNCED_WITHIN, self.synced.wait()).await else { return false };
        synced.error_code == 0
            && synced.assignment != self.no_tasks
            && completing(self.described.wait().await.ok()).is_some()
    }
}

/// The group, if it waits for its assignment. A new member would start another generation in that state.
fn completing(response: Option<DescribeGroupsResponse>) -> Option<DescribedGroup> {
    response?.groups.pop().filter(|group| group.group_state.as_str() == "CompletingRebalance")
}

impl Holder {
    /// From the next generation on, held stream threads run these tasks as standby tasks.
    pub fn set_standby_tasks(&self, tasks: Vec<Task>) {
        *self.standby.lock() = tasks;
    }

    /// Becomes the leader without removing a thread that has active tasks. `member_id` is empty unless the
    /// holder has joined.
    pub(super) async fn stop_streams(
        &self,
        description: &Members,
        mut member_id: String,
        options: Stop,
        removed: &mut Removed,
    ) -> Result<FenceHold, LinkerError> {
        let assignors = super::offered_assignors(STREAMS);
        let mut version = self.adopt_version(description);
        let mut deadline = self.env.elapsed() + options.pause_max;
        let mut rounds = 0;
        let mut is_leader = false;
        let mut collided_at = None;
        let mut collisions = 0;
        self.remove_trigger().await?;
        while rounds < ROUNDS_MIN || self.env.elapsed() < deadline {
            rounds += 1;
            // Kafka responds to only one of two SyncGroup requests of a member, and the other one blocks its
            // connection.
            let (own_connection, leader_connection) = tokio::try_join!(self.connection(), self.connection())?;
            let subscription = if is_leader { self.leader_subscription() } else { self.subscription() };
            let join = self.begin(&own_connection, self.join(&member_id, &assignors, subscription)).await?;
            // Kafka reads this request when the join completes, which saves a round trip.
            let described = async {
                own_connection
                    .begin(&self.describe_request(), own_connection.version::<DescribeGroupsRequest>()?)
                    .await
            }
            .await;
            let described = described.map_err(|error| self.request_error("describe the group", error))?;
            let mut late = Vec::new();
            let joining = self.await_join_response(join, None, &mut late);
            let joined = if let Some(since) = collided_at.take() {
                let joined = self.outside_pause_max(since, joining).await?;
                // Some tasks may have been idle since the collision, so the wait is reported as a pause.
                let waited = self.env.elapsed() - since;
                removed.leader_stall = removed.leader_stall.max(Some(waited));
                deadline += waited;
                joined
            } else {
                joining.await?
            };
            let described = described.wait().await.ok();
            if let Some(code) = ResponseError::try_from_code(joined.error_code) {
                self.prepare_retry(code, "JoinGroup")?;
                self.env.sleep(JOIN_RETRY_BACKOFF).await;
                continue;
            }
            member_id = joined.member_id.to_string();
            is_leader = joined.leader == joined.member_id;
            let hold = self.hold_of(&joined, &assignors);
            let mut sent = None;
            let mut is_synced = true;
            if is_leader {
                match self.assign(&joined, &own_connection, &assignors).await? {
                    Some(hold) if self.revoking().is_empty() => return Ok(hold),
                    Some(_) => {}
                    None => continue,
                }
            } else {
                sent = match version {
                    Some(version) => {
                        self.preempt_leader(&leader_connection, &own_connection, &joined, described, version)
                            .await
                    }
                    None => None,
                };
                is_synced = self.sync(&own_connection, &hold, Vec::new()).await?;
            }
            failpoint::reach(|| "holder:streams:assigned".into());
            let description = self.describe_group(&self.instance_ids()).await?;
            version = self.adopt_version(&description).or(version);
            if collisions < COLLISIONS_MAX
                && let Some(preemption) = sent
                && preemption.has_collided().await
            {
                let since = self.env.elapsed();
                collisions += 1;
                collided_at = Some(since);
                self.outside_pause_max(since, self.await_leader(&description, &hold)).await?;
            } else if is_synced {
                self.remove_stopped_threads(description, &hold).await?;
            }
        }
        Err(LinkerError::Answer {
            side: Side::Source,
            problem: format!(
                "the Kafka Streams application {} still has active tasks after {rounds} rebalances and more than {}",
                self.group,
                format_rounded(options.pause_max.as_millis() as u64)
            ),
            fix: "raise `pause_max`, or run the linking service closer to that cluster".into(),
        })
    }

    /// The lowest version among the threads, in which the holder subscribes from now on. Only a stable group
    /// shows it.
    fn adopt_version(&self, description: &Members) -> Option<i32> {
        let versions =
            description.live.iter().map(|member| member.streams.as_ref().map(|thread| thread.version));
        versions.min().flatten().inspect(|version| self.streams_version.store(*version, Ordering::Relaxed))
    }

    /// Waits until a thread starts the next rebalance, so that the other threads can commit until then.
    async fn await_leader(&self, description: &Members, hold: &FenceHold) -> Result<(), LinkerError> {
        // No thread runs the tasks that the leader has assigned to the holder.
        if description.fence.as_ref().is_some_and(|holder| !holder.assigned.is_empty()) {
            return Ok(());
        }
        let deadline = self.env.elapsed() + LEADER_RETURNS_WITHIN;
        while self.env.elapsed() < deadline && self.send_heartbeat(hold).await?.is_none() {
            self.env.sleep(LEADER_POLL).await;
        }
        Ok(())
    }

    /// Suspends `pause_max` during `waiting`, until the leader must have returned from its collision.
    async fn outside_pause_max<T>(&self, collided_at: Duration, waiting: impl Future<Output = T>) -> T {
        let mut waiting = std::pin::pin!(waiting);
        while self.env.elapsed() < collided_at + LEADER_RETURNS_WITHIN {
            self.postpone_pause();
            if let Ok(result) = timeout(LEADER_POLL, &mut waiting).await {
                return result;
            }
        }
        waiting.await
    }

    /// Sends the leader's SyncGroup request on `connection`, unless the leader is known to have been faster.
    async fn preempt_leader(
        &self,
        connection: &Connection,
        own_connection: &Connection,
        joined: &JoinGroupResponse,
        described: Option<DescribeGroupsResponse>,
        version: i32,
    ) -> Option<Preemption> {
        let mut group = completing(described);
        if group.is_none() {
            // A broker that reads ahead has described the group before the join completed.
            group = completing(connection.send(self.describe_request()).await.ok());
        }
        let group = group?;
        let no_tasks = passive_assignment(version, &[]);
        let assignments =
            group.members.into_iter().map(|member| (member.member_id, no_tasks.clone())).collect();
        let request = static_member::sync(&self.group, &self.hold_of(joined, &[]), assignments)
            .with_member_id(joined.leader.clone())
            .with_group_instance_id(None);
        let sync_version = connection.version_up_to::<SyncGroupRequest>(SYNC_VERSION).ok()?;
        let describe_version = own_connection.version::<DescribeGroupsRequest>().ok()?;
        let synced = connection.begin(&request, sync_version).await.ok()?;
        let described = own_connection.begin(&self.describe_request(), describe_version).await.ok()?;
        Some(Preemption { no_tasks, synced, described })
    }

    /// Removes the threads without active tasks. They would delay the next rebalance until their next
    /// heartbeat.
    async fn remove_stopped_threads(
        &self,
        description: Members,
        hold: &FenceHold,
    ) -> Result<(), LinkerError> {
        // In other states, Kafka shows neither subscriptions nor assignments.
        if description.state != STABLE {
            return Ok(());
        }
        let (stopped, active): (Vec<_>, Vec<_>) = description
            .live
            .into_iter()
            .partition(|member| member.claimed.is_empty() && member.assigned.is_empty());
        let is_revoking = active.iter().any(|member| member.assigned.is_empty());
        if is_revoking {
            self.await_next_rebalance(hold, self.env.elapsed() + REVOKED_WITHIN).await?;
        }
        self.evict_members(&stopped).await
    }

    pub(super) fn describe_request(&self) -> DescribeGroupsRequest {
        DescribeGroupsRequest::default().with_groups(vec![GroupId(text(&self.group))])
    }
}
