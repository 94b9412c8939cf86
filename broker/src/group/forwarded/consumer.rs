//! ConsumerGroupHeartbeat (KIP-848) of a forwarded group.
//!
//! A member changes its coordinator when it gets UNKNOWN_MEMBER_ID: it joins again with its whole
//! subscription. A move has revoked its partitions by then, so the application notices nothing.

use std::collections::HashMap;

use kafka_protocol::ResponseError as E;
use towpath_wire::private::ForwardingProblemKind;
use uuid::Uuid;

use super::problems::Obstacle;
use super::roster::ForwardedMember;
use super::{Forwarder, InFlight, Side};
use crate::group::classic::{Effects, Now};
use crate::group::consumer::{HeartbeatInput, HeartbeatResult, MOVING_INTERVAL_MS, Rejection};
use crate::group::records::PartitionSet;
use crate::group::state::Group;

impl Forwarder<'_> {
    /// `None`: this broker's coordinator responds.
    pub async fn consumer_heartbeat(
        &self,
        input: &HeartbeatInput,
    ) -> Result<Option<HeartbeatResult>, Rejection> {
        input.validate(self.broker.groups.inner.config.consumer_subscription_bytes_max)?;
        self.recheck_foreign_topics().await;
        match self.choose(|group, now, effects| self.consumer_side(group, now, input, effects)).await {
            Side::Target => Ok(None),
            Side::Rejoin => Err(E::UnknownMemberId.into()),
            Side::Source(request) => self.consumer_heartbeat_source(input, &request).await.map(Some),
        }
    }

    fn consumer_side(
        &self,
        group: &mut Group,
        now: Now,
        input: &HeartbeatInput,
        effects: &mut Effects,
    ) -> Side {
        let id = &input.member_id;
        if input.epoch < 0 || !group.forwards() {
            group.roster.moved.remove(id);
            return group.side_of(id);
        }
        if self.may_forward_held(group, now, id) {
            group.send_to_source(now, vec![id.clone()], effects);
        }
        if group.has_member(id) {
            return Side::Target;
        }
        let names = input.topic_names.as_ref().or(group.roster.members.get(id).map(|member| &member.topics));
        let subscribed = self.consumer_topics(names.cloned().unwrap_or_default(), input.regex.as_deref());
        if !self.may_forward(group, now, subscribed) {
            group.roster.moved.remove(id);
            self.remove_from_source(group.roster.members.remove_entry(id));
            return Side::Target;
        }
        if input.joins() { Side::Source(group.roster.begin_request()) } else { group.side_of(id) }
    }

    async fn consumer_heartbeat_source(
        &self,
        input: &HeartbeatInput,
        request: &InFlight,
    ) -> Result<HeartbeatResult, Rejection> {
        let owned = input.owned.as_ref().map(|owned| self.with_source_ids(owned));
        let result = self
            .check_source_result(
                self.source.consumer_heartbeat(&HeartbeatInput { owned, ..input.clone() }).await,
            )
            .await?;
        let returns = self
            .update_roster(request, |roster, _| roster.moved.remove(&input.member_id))
            .flatten()
            .is_some();
        let mut response = result.map_err(|rejection| match rejection.error {
            // The group is a classic one on the source, as while a holder is its only member. Clients treat
            // this error as fatal.
            E::GroupIdNotFound if input.joins() => {
                if !returns {
                    self.raise(Obstacle::Unsupported(
                        "use KIP-848 while the source cannot convert the group to that protocol",
                    ));
                }
                Rejection::from(E::CoordinatorLoadInProgress)
            }
            E::GroupIdNotFound => Rejection::from(E::UnknownMemberId),
            _ => rejection,
        })?;
        if input.epoch < 0 {
            self.update_roster(request, |roster, _| roster.members.remove(&input.member_id));
            return Ok(response);
        }
        let recorded = self.update_roster(request, |roster, now| {
            if input.joins() {
                roster.problems.clear(ForwardingProblemKind::UnsupportedMembers);
            }
            let member =
                roster.record_activity(self.ctx, now, &response.member_id, input.instance_id.as_deref());
            member.uses_consumer_protocol = true;
            if let Some(names) = &input.topic_names {
                member.topics.clone_from(names);
            }
        });
        if recorded.is_none() {
            if input.joins() {
                let member = ForwardedMember { uses_consumer_protocol: true, ..ForwardedMember::default() };
                self.remove_from_source([(response.member_id, member)]);
            }
            return Err(E::UnknownMemberId.into());
        }
        if let Some(assignment) = &mut response.assignment {
            let Some(translated) = self.with_target_ids(assignment) else {
                self.raise(Obstacle::Unsupported(
                    "are assigned a topic whose ID on the source no link knows",
                ));
                self.remove_from_source(self.group.lock().roster.members.remove_entry(&response.member_id));
                return Err(E::CoordinatorLoadInProgress.into());
            };
            *assignment = translated;
        }
        self.announce_client().await;
        response.interval_ms =
            response.interval_ms.min(if self.change(|group, now, _| group.expects_switch(now)) {
                MOVING_INTERVAL_MS
            } else {
                u64::from(self.broker.groups.inner.config.linked_heartbeat_interval_ms)
            });
        Ok(response)
    }

    fn with_source_ids(&self, partitions: &PartitionSet) -> PartitionSet {
        let image = self.broker.metadata.image();
        let source_id = |id: Uuid| Some(image.visible_topic(id)?.mirror.as_ref()?.source_topic_id);
        partitions.iter().map(|(id, index)| (source_id(*id).unwrap_or(*id), *index)).collect()
    }

    /// `None` if one of the topics is not linked.
    fn with_target_ids(&self, partitions: &PartitionSet) -> Option<PartitionSet> {
        let image = self.broker.metadata.image();
        let linked = image.topics_by_name.values().filter(|topic| self.is_linked(topic));
        let ids: HashMap<Uuid, Uuid> =
            linked.filter_map(|topic| Some((topic.mirror.as_ref()?.source_topic_id, topic.id))).collect();
        partitions.iter().map(|(id, index)| Some((*ids.get(id)?, *index))).collect()
    }
}
