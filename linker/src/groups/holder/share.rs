//! A group that is on both sides: the holder gives its members the partitions from one number on. The others are read at the
//! target.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::JoinGroupResponse;
use kafka_protocol::protocol::StrBytes;
use towpath_plans::transition::FenceHold;
use towpath_wire::client::admin::GroupMember;
use towpath_wire::consumer::{Subscription, assign, write_assignment};

use super::eager::is_eager;
use super::{Holder, Removed, text};
use crate::error::{LinkerError, Side};

/// What the holder gave in a generation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Dealt {
    /// Members have the partitions from this one on; `None`: none.
    pub from: Option<i32>,
    /// Who was in that generation.
    pub members: BTreeSet<String>,
    /// How many partitions the topics had that they read.
    partitions: BTreeMap<String, i32>,
    /// Members of a cooperative assignor that own what they are not given: they revoke it, and join again by themselves.
    pub revoking: BTreeSet<String>,
    /// Members that own nothing and get nothing.
    idle: BTreeSet<String>,
}

impl Holder {
    /// Members get the partitions from this one on; `None`: none. It counts from the next generation on.
    pub fn gives(&self, from: Option<i32>) {
        *self.share.lock() = from;
    }

    /// Whether members have something else than they are to get, or it is not known after a restart.
    pub(super) fn must_deal(&self) -> bool {
        let share = *self.share.lock();
        self.kept.lock().dealt.as_ref().map_or(share.is_some(), |dealt| dealt.from != share)
    }

    /// What each member gets, as the leader says it.
    pub(super) async fn deal(
        &self,
        joined: &JoinGroupResponse,
    ) -> Result<(Vec<(StrBytes, Bytes)>, Dealt), LinkerError> {
        let from = *self.share.lock();
        let read = |metadata: &Bytes| Subscription::read(metadata).unwrap_or_default();
        let members: BTreeMap<String, Subscription> = joined
            .members
            .iter()
            .map(|member| (member.member_id.to_string(), read(&member.metadata)))
            .collect();
        let partitions = match from {
            Some(_) => self.partitions_of(members.values().flat_map(|member| member.topics.iter())).await?,
            None => BTreeMap::new(),
        };
        let cooperative = !is_eager(joined.protocol_name.as_deref().unwrap_or_default());
        // If some must revoke what leaves this side, all revoke everything: a member that kept its partitions would join the next
        // generation only after a heartbeat.
        let mut owned = members.values().flat_map(|member| &member.owned);
        let all_revoke = cooperative && owned.any(|at| Some(at.partition) < from);
        let given = |topic: &str| match (from, partitions.get(topic)) {
            (Some(from), Some(count)) if !all_revoke => from..*count,
            _ => 0..0,
        };
        let assigned = assign(&members, given, cooperative);
        let gives_up = |(id, member): &(&String, &Subscription)| {
            let kept = assigned.get(*id);
            cooperative && member.owned.iter().any(|at| kept.is_none_or(|kept| !kept.contains(at)))
        };
        let revoking = members.iter().filter(gives_up).map(|(id, _)| id.clone()).collect();
        let is_idle = |(id, member): &(&String, &Subscription)| {
            member.owned.is_empty() && assigned.get(*id).is_none_or(Vec::is_empty)
        };
        let idle = members.iter().filter(is_idle).map(|(id, _)| id.clone()).collect();
        let assignments = assigned.iter().map(|(id, partitions)| (text(id), write_assignment(partitions)));
        Ok((
            assignments.collect(),
            Dealt { from, members: members.into_keys().collect(), partitions, revoking, idle },
        ))
    }

    async fn partitions_of(
        &self,
        topics: impl Iterator<Item = &String>,
    ) -> Result<BTreeMap<String, i32>, LinkerError> {
        let topics: Vec<&String> = topics.collect::<BTreeSet<_>>().into_iter().collect();
        if topics.is_empty() {
            return Ok(BTreeMap::new());
        }
        let metadata = self.client.metadata(&topics).await;
        let metadata = metadata.map_err(|error| self.failed("see the partitions of its topics", error))?;
        Ok(metadata.topics.into_iter().map(|(name, topic)| (name, topic.partitions.len() as i32)).collect())
    }

    /// Takes partitions from members that go on with others, as [`Holder::gives`] says: they finish what they have polled and
    /// commit. Whoever takes longer than `patience` loses its place.
    ///
    /// # Errors
    /// The coordinator cannot be asked, or refuses.
    pub async fn narrow(
        &self,
        hold: &FenceHold,
        patience: Duration,
        removed: &mut Removed,
    ) -> Result<FenceHold, LinkerError> {
        let _joining = self.joining.lock().await;
        self.withdraw(&self.present(hold), None, patience, &mut removed.late).await
    }

    /// Leads generations until nobody owns more than it is given; one may have been `dealt` already. Whoever takes longer than `patience`
    /// loses its place, and is added to `late`.
    pub(super) async fn withdraw(
        &self,
        leader: &FenceHold,
        mut dealt: Option<FenceHold>,
        patience: Duration,
        late: &mut Vec<GroupMember>,
    ) -> Result<FenceHold, LinkerError> {
        let until = self.env.elapsed() + patience;
        loop {
            if let Some(hold) = dealt {
                let Dealt { revoking, idle, .. } = self.kept.lock().dealt.clone().unwrap_or_default();
                if revoking.is_empty() {
                    return Ok(hold);
                }
                if !self.next_rebalance(&hold, until).await? {
                    late.extend(self.evict_some(&revoking).await?);
                }
                // They have nothing to lose, and would notice this rebalance only with their next heartbeat.
                self.evict_some(&idle).await?;
            }
            self.hush().await?;
            let connection = self.connection().await?;
            let joined =
                self.begin(&connection, self.join(&leader.member_id, &leader.assignors, self.led())).await?;
            let joined = self.answered(joined, Some(until.saturating_sub(self.env.elapsed())), late).await?;
            if joined.error_code == 0 && joined.leader != joined.member_id {
                return Err(LinkerError::Answer {
                    side: Side::Source,
                    problem: format!(
                        "the holder has lost the lead of group {}: its coordinator has changed",
                        self.group
                    ),
                    fix: "try again".into(),
                });
            }
            dealt = self.assign(&joined, &connection, &leader.assignors).await?;
        }
    }

    /// Who still owns what it was not given in this generation.
    pub(super) fn revoking(&self) -> BTreeSet<String> {
        self.kept.lock().dealt.as_ref().map(|dealt| dealt.revoking.clone()).unwrap_or_default()
    }

    async fn evict_some(&self, ids: &BTreeSet<String>) -> Result<Vec<GroupMember>, LinkerError> {
        let seen = self.look(&self.instance_ids()).await?;
        let evicted: Vec<GroupMember> =
            seen.live.into_iter().filter(|member| ids.contains(&member.member_id)).collect();
        self.evict_these(&evicted).await?;
        Ok(evicted)
    }

    /// Gives new partitions to somebody: members look out for them only if they lead.
    ///
    /// # Errors
    /// The source cannot be asked, or refuses.
    pub async fn follow_topics(&self, hold: &FenceHold) -> Result<(), LinkerError> {
        let dealt = self.kept.lock().dealt.clone().filter(|dealt| dealt.from.is_some());
        let Some(dealt) = dealt else { return Ok(()) };
        if self.partitions_of(dealt.partitions.keys()).await? != dealt.partitions {
            let _joining = self.joining.lock().await;
            let present = self.present(hold);
            self.withhold(&present.member_id, &present.assignors, None).await?;
        }
        Ok(())
    }
}
