//! Stops a Kafka Streams application in order, and keeps its held instances warm.
//!
//! A thread that is removed while it has active tasks cannot commit, so its input would be applied to the state twice. The holder
//! therefore cannot remove the leader, as it does for other cooperative groups. It sends a SyncGroup under the leader's member ID
//! instead, which assigns no tasks. The leader is usually slower, because it first queries the cluster for topics and offsets. If the
//! leader is faster, the rebalance is an ordinary one, and the holder tries again.
//!
//! A thread may miss a generation, so only its next subscription proves that it has committed and revoked. Such a thread is removed.
//! It cannot have received a task in between, because no generation forms without the holder.

use std::sync::atomic::Ordering;
use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{DescribeGroupsRequest, DescribeGroupsResponse, GroupId, JoinGroupResponse};
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::failpoint;
use towpath_plans::model::format_rounded;
use towpath_plans::transition::FenceHold;
use towpath_wire::client::Connection;
use towpath_wire::consumer::STREAMS;
use towpath_wire::consumer::streams::{Task, passive_assignment};

use super::stop::{ROUNDS_MIN, Stop};
use super::{Holder, STABLE, SYNC_VERSION, static_member, text};
use crate::fence::JOIN_AGAIN;
use crate::members::Members;

/// The time that threads get to fetch their assignment before the holder starts the next rebalance. The leader computes its own first.
const REVOKED_WITHIN: Duration = Duration::from_secs(2);

impl Holder {
    /// From the next generation on, held stream threads run these tasks as standby tasks.
    pub fn set_standby_tasks(&self, tasks: Vec<Task>) {
        *self.standby.lock() = tasks;
    }

    /// Becomes the leader without removing a thread that has active tasks. `member_id` is empty unless the holder has joined.
    pub(super) async fn stop_streams(
        &self,
        seen: &Members,
        mut member_id: String,
        how: Stop,
    ) -> Result<FenceHold, LinkerError> {
        let assignors = super::offered(STREAMS);
        let mut version = self.adopt_version(seen);
        let (until, mut rounds, mut leads) = (self.env.elapsed() + how.pause_max, 0, false);
        self.hush().await?;
        while rounds < ROUNDS_MIN || self.env.elapsed() < until {
            rounds += 1;
            // Kafka responds to only one of two SyncGroup requests of a member, and the other one blocks its connection.
            let (own, leaders) = tokio::try_join!(self.connection(), self.connection())?;
            let subscription = if leads { self.led() } else { self.subscription() };
            let join = self.begin(&own, self.join(&member_id, &assignors, subscription)).await?;
            // Kafka reads this request when the join completes, which saves a round trip.
            let described =
                async { own.begin(&self.describe_request(), own.version::<DescribeGroupsRequest>()?).await }
                    .await;
            let described = described.map_err(|error| self.failed("describe the group", error))?;
            let joined = self.answered(join, None, &mut Vec::new()).await?;
            let described = described.wait().await.ok();
            if let Some(code) = ResponseError::try_from_code(joined.error_code) {
                self.again(code, "JoinGroup")?;
                self.env.sleep(JOIN_AGAIN).await;
                continue;
            }
            member_id = joined.member_id.to_string();
            leads = joined.leader == joined.member_id;
            let hold = self.hold_of(&joined, &assignors);
            if leads {
                match self.assign(&joined, &own, &assignors).await? {
                    Some(hold) if self.revoking().is_empty() => return Ok(hold),
                    Some(_) => {}
                    None => continue,
                }
            } else {
                let preempting = async {
                    if let Some(version) = version {
                        self.preempt_leader(&leaders, &joined, described, version).await;
                    }
                    std::future::pending().await
                };
                tokio::select! {
                    biased;
                    () = preempting => {}
                    synced = self.sync(&own, &hold, Vec::new()) => if !synced? { continue },
                }
            }
            failpoint::reach(|| "holder:streams:assigned".into());
            let seen = self.describe_group(&self.instance_ids()).await?;
            version = self.adopt_version(&seen).or(version);
            self.remove_stopped_threads(seen, &hold).await?;
        }
        Err(LinkerError::Answer {
            side: Side::Source,
            problem: format!(
                "the Kafka Streams application {} still has active tasks after {rounds} rebalances and more than {}",
                self.group,
                format_rounded(how.pause_max.as_millis() as u64)
            ),
            fix: "raise `pause_max`, or run the linking service closer to that cluster".into(),
        })
    }

    /// The lowest version among the threads, in which the holder subscribes from now on. Only a stable group shows it.
    fn adopt_version(&self, seen: &Members) -> Option<i32> {
        let versions = seen.live.iter().map(|member| member.streams.as_ref().map(|thread| thread.version));
        versions.min().flatten().inspect(|version| self.streams_version.store(*version, Ordering::Relaxed))
    }

    /// Sends the leader's SyncGroup. The outcome is ignored, because the next description of the group shows it.
    async fn preempt_leader(
        &self,
        connection: &Connection,
        joined: &JoinGroupResponse,
        described: Option<DescribeGroupsResponse>,
        version: i32,
    ) {
        // The members are complete in this state: a new member would start another generation.
        let completing = |response: Option<DescribeGroupsResponse>| {
            response?.groups.pop().filter(|group| group.group_state.as_str() == "CompletingRebalance")
        };
        let mut group = completing(described);
        if group.is_none() {
            // A broker that reads ahead has described the group before the join completed.
            group = completing(connection.send(self.describe_request()).await.ok());
        }
        let Some(group) = group else { return };
        let nothing = passive_assignment(version, &[]);
        let assignments =
            group.members.into_iter().map(|member| (member.member_id, nothing.clone())).collect();
        let request = static_member::sync(&self.group, &self.hold_of(joined, &[]), assignments)
            .with_member_id(joined.leader.clone())
            .with_group_instance_id(None);
        drop(connection.send_up_to(request, SYNC_VERSION).await);
    }

    /// Removes the threads without active tasks. They would delay the next rebalance until their next heartbeat.
    async fn remove_stopped_threads(&self, seen: Members, hold: &FenceHold) -> Result<(), LinkerError> {
        // In other states, Kafka shows neither subscriptions nor assignments.
        if seen.state != STABLE {
            return Ok(());
        }
        let (stopped, active): (Vec<_>, Vec<_>) =
            seen.live.into_iter().partition(|member| member.claimed.is_empty() && member.assigned.is_empty());
        let is_revoking = active.iter().any(|member| member.assigned.is_empty());
        if is_revoking {
            self.next_rebalance(hold, self.env.elapsed() + REVOKED_WITHIN).await?;
        }
        self.evict_these(&stopped).await
    }

    pub(super) fn describe_request(&self) -> DescribeGroupsRequest {
        DescribeGroupsRequest::default().with_groups(vec![GroupId(text(&self.group))])
    }
}
