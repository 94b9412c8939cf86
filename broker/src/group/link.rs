//! LinkGroup: a link declares, syncs and switches the groups that it moves.

use kafka_protocol::ResponseError;
use towpath_wire::consumer::Subscription;
use towpath_wire::private::{
    GroupOffset, GroupOp, LinkGroupError, LinkGroupMember, LinkGroupRequest, LinkGroupResponse,
    LinkGroupState, Route, code,
};

use super::classic::{Effects, Now, State, Timing};
use super::coordinator::{Groups, Inner};
use super::records::{OffsetRecord, Record, RouteRecord};
use super::route::{RouteChange, decide};
use super::state::Group;

/// A connection counts as a waiting consumer for this long after its last parked OffsetFetch.
const HELD_FETCHER_EXPIRY_MS: u64 = 30_000;
/// How long members stay parked if the route does not change: the move was undone, or its linking service has
/// died.
const PARK_TIMEOUT_MS: u64 = 300_000;

impl Groups {
    /// Executes one operation of a link on a group, and returns the state after it once that is durable.
    pub async fn link_group(&self, request: LinkGroupRequest) -> LinkGroupResponse {
        match self.try_link_group(&request).await {
            Ok(response) => response,
            Err(error) => {
                let message = format!("group {:?}: {error}", request.group);
                let error = LinkGroupError { code: error.code(), message, fix: Some("retry".to_owned()) };
                LinkGroupResponse { error: Some(error), state: None }
            }
        }
    }

    async fn try_link_group(&self, request: &LinkGroupRequest) -> Result<LinkGroupResponse, ResponseError> {
        let inner = &self.inner;
        if request.group.is_empty() {
            return Err(ResponseError::InvalidGroupId);
        }
        inner.require_all_offsets(&request.group)?;
        let found = if request.op == GroupOp::Declare {
            let partition = inner.writable_partition(&request.group).await?;
            Some(inner.find_or_create(&request.group, partition)?)
        } else {
            inner.lookup(&request.group)?
        };
        let Some(group) = found else { return Ok(unknown_group_response(request)) };
        let (rejection, state, write) = inner.change(&group, |group, now, effects| {
            if group.is_dead() {
                return Err(ResponseError::CoordinatorNotAvailable);
            }
            let decided = decide(group.route.as_ref(), &request.link, &request.op, now.wall_ms);
            let rejection = match group.check_forwarded(&request.op, now).and(decided) {
                Ok(change) => {
                    let offsets = match &request.op {
                        GroupOp::Sync { offsets } | GroupOp::Route { offsets, .. } => offsets.as_slice(),
                        GroupOp::Declare
                        | GroupOp::Forget
                        | GroupOp::Describe
                        | GroupOp::Withdraw
                        | GroupOp::Standby { .. }
                        | GroupOp::Forward { .. }
                        | GroupOp::Freeze { .. }
                        | GroupOp::Thaw
                        | GroupOp::Confirm { .. }
                        | GroupOp::ServeOffsets { .. }
                        | GroupOp::KeepHolder { .. }
                        | GroupOp::Park => &[],
                    };
                    inner.apply_route_change(group, change, offsets, now, effects)?;
                    if request.op == GroupOp::Withdraw && group.can_return_in_one_join() {
                        group.classic.withdraw_eager(now, effects);
                    } else if request.op == GroupOp::Withdraw {
                        group.classic.withdraw(now, effects);
                    } else if request.op == GroupOp::Park && group.is_held() {
                        group.classic.park_members(now.mono_ms + PARK_TIMEOUT_MS);
                    } else if let GroupOp::Standby { tasks } = &request.op {
                        group.classic.set_standby_tasks(tasks);
                    } else if let GroupOp::ServeOffsets { serves } = &request.op {
                        group.set_serves_offsets(*serves);
                    }
                    let routing = group.routing();
                    if let Some(consumer) = &mut group.consumer {
                        let cx = inner.context(&request.group, now);
                        consumer.follow(&cx, routing, effects);
                        if request.op == GroupOp::Withdraw {
                            consumer.withdraw(&cx);
                        }
                    }
                    None
                }
                Err(rejection) => Some(rejection),
            };
            Ok((rejection, state_of(group, now), group.pending_write()))
        })?;
        inner.await_durable(write).await?;
        let error = rejection.map(|error| LinkGroupError {
            message: format!("group {:?}: {}", request.group, error.message),
            ..error
        });
        Ok(LinkGroupResponse { error, state: Some(state) })
    }
}

/// The response for a group that does not exist.
fn unknown_group_response(request: &LinkGroupRequest) -> LinkGroupResponse {
    let state = LinkGroupState {
        group: request.group.clone(),
        classic_state: State::Dead.name().to_owned(),
        ..LinkGroupState::default()
    };
    let error = match request.op {
        GroupOp::Describe | GroupOp::Forget => None,
        _ => Some(LinkGroupError {
            code: code::ROUTE_CONFLICT,
            message: format!("group {:?} does not exist", request.group),
            fix: Some("declare the group first".to_owned()),
        }),
    };
    LinkGroupResponse { error, state: Some(state) }
}

impl Inner {
    /// Writes the change as one batch, then applies it to the group.
    fn apply_route_change(
        &self,
        group: &mut Group,
        change: RouteChange,
        offsets: &[GroupOffset],
        now: Now,
        effects: &mut Effects,
    ) -> Result<(), ResponseError> {
        let (route, rewrites_unchanged) = match change {
            RouteChange::None => return Ok(()),
            RouteChange::OffsetsOnly => (group.route.clone(), false),
            // Unchanged offsets are written again too, so that their retention starts with the move.
            RouteChange::To(record) => (Some(record), true),
            RouteChange::Forget => (None, false),
        };
        let values = offsets_to_write(self, group, offsets, rewrites_unchanged, now.wall_ms);
        let mut records: Vec<_> = values
            .iter()
            .map(|(at, value)| Record::offset(&group.name, &at.topic, at.partition, value.as_ref()))
            .collect();
        if route != group.route {
            records.push(Record::route(&group.name, route.as_ref()));
        }
        if route != group.route && group.has_forwarded_members() && group.member_count() == 0 {
            // Classic members cannot be added to an empty group that once used the consumer protocol.
            group.downgrade(&self.context(&group.name, now), effects);
        }
        let adopted = route.as_ref().and_then(|route| group.adoption(route));
        records.extend(adopted.iter().map(|record| Record::group(&group.name, Some(record))));
        let releases = !is_held_route(route.as_ref()) && group.is_held();
        let evicts = is_held_route(route.as_ref()) && !group.is_held();
        if evicts && group.classic.state() != State::Empty {
            records.push(Record::group(&group.name, Some(&group.classic.evicted_record(now))));
            group.has_classic_record = true;
        }
        if !records.is_empty() {
            group.append(&*self.backing, &records)?;
        }
        self.metrics.commits.inc_by(values.len() as u64);
        for (at, value) in values {
            let partitions = group.offsets.entry(at.topic.clone()).or_default();
            match value {
                Some(value) => drop(partitions.insert(at.partition, value)),
                None => drop(partitions.remove(&at.partition)),
            }
            if partitions.is_empty() {
                group.offsets.remove(&at.topic);
            }
        }
        let share = group.share();
        let was_draining = group.is_draining();
        let (was_forwarding, is_changed) = (group.forwards(), route != group.route);
        group.route = route;
        if is_changed {
            group.serves_offsets = false;
        }
        if let Some(record) = adopted {
            group.adopt(Timing::from(&self.config), now, record);
        } else if is_changed {
            group.follow_forwarding(was_forwarding, now, effects);
        }
        if group.is_draining() {
            group.classic.park_members(u64::MAX);
        } else if was_draining && group.is_held() {
            group.classic.unpark_members(now, effects);
        }
        group.classic.set_coordinator_assigns(group.share().is_some());
        if evicts {
            group.classic.hold(now, effects);
        } else if releases {
            group.held_fetch_connections.clear();
            group.rejected_commits = Default::default();
            group.classic.release(now, effects);
        } else if group.share() != share {
            group.classic.reassign(now, effects);
        }
        if !evicts {
            group.released.notify_waiters();
        }
        Ok(())
    }
}

/// Whether a group with this route is held.
fn is_held_route(route: Option<&RouteRecord>) -> bool {
    route.is_some_and(|route| route.route != Route::Target)
}

/// The committed offsets to write; without `rewrites_unchanged` only those that changed. A negative offset
/// removes one: `None`.
fn offsets_to_write<'a>(
    inner: &Inner,
    group: &Group,
    offsets: &'a [GroupOffset],
    rewrites_unchanged: bool,
    now_ms: i64,
) -> Vec<(&'a GroupOffset, Option<OffsetRecord>)> {
    let mut values = Vec::with_capacity(offsets.len());
    for at in offsets {
        let current = group.offsets.get(&at.topic).and_then(|partitions| partitions.get(&at.partition));
        if at.offset < 0 {
            values.extend(current.map(|_| (at, None)));
            continue;
        }
        let value = OffsetRecord {
            offset: at.offset,
            leader_epoch: at.leader_epoch,
            metadata: at.metadata.clone().unwrap_or_default(),
            commit_ms: now_ms,
            expire_ms: None,
            topic_id: inner.topic_id(&at.topic),
        };
        let same = current.is_some_and(|current| {
            (current.offset, current.leader_epoch, &current.metadata, current.topic_id)
                == (value.offset, value.leader_epoch, &value.metadata, value.topic_id)
        });
        if rewrites_unchanged || !same {
            values.push((at, Some(value)));
        }
    }
    values
}

fn state_of(group: &mut Group, now: Now) -> LinkGroupState {
    let recent = now.mono_ms.saturating_sub(HELD_FETCHER_EXPIRY_MS);
    group.held_fetch_connections.retain(|_, seen_ms| *seen_ms >= recent);
    let forwarding = group.forwarding_state(now);
    let held = group.is_held();
    let is_consumer = group.classic.is_consumer();
    let members = group.classic.members().map(|member| LinkGroupMember {
        member_id: member.id.clone(),
        instance_id: member.instance_id.clone(),
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        held,
        since_ms: member.since_ms,
        topics: match member.protocols.first() {
            Some(protocol) if is_consumer => {
                Subscription::read(&protocol.metadata).unwrap_or_default().topics
            }
            _ => Vec::new(),
        },
    });
    let mut offsets = Vec::new();
    let mut commit_times_ms = Vec::new();
    for (topic, partitions) in &group.offsets {
        for (index, value) in partitions {
            offsets.push(GroupOffset {
                topic: topic.clone(),
                partition: *index,
                offset: value.offset,
                leader_epoch: value.leader_epoch,
                metadata: (!value.metadata.is_empty()).then(|| value.metadata.clone()),
            });
            commit_times_ms.push(value.commit_ms);
        }
    }
    let state = LinkGroupState {
        group: group.name.clone(),
        link: group.route.as_ref().map(|route| route.link.clone()),
        route: group.route.as_ref().map(|route| route.route),
        share: group.share(),
        attempt: group.route.as_ref().map_or(0, |route| route.attempt),
        classic_state: group.state_name().to_owned(),
        is_withdrawn: group.classic.is_withdrawn() || !group.classic.can_withdraw(),
        generation: group.classic.generation(),
        members: members.collect(),
        unparked_members: (group.classic.unparked_count() + group.returning_count()) as u32,
        held_fetchers: group.held_fetch_connections.len() as u32,
        has_pending_offsets: !group.pending.is_empty(),
        offsets,
        commit_times_ms,
        now_ms: now.wall_ms,
        forwarding,
        outdated_member: None,
        serves_offsets: group.serves_offsets,
        kept_holder: group.route.as_ref().and_then(|route| route.holder.clone()),
        has_unheld_consumer: group.rejected_commits.indicates_consumer(now.mono_ms),
    };
    let Some(consumer) = &group.consumer else { return state };
    let present = consumer.members().iter().filter(|(_, member)| !member.has_left_temporarily());
    let members = present.map(|(id, member)| LinkGroupMember {
        member_id: id.clone(),
        instance_id: member.metadata.instance_id.clone(),
        client_id: member.metadata.client_id.clone(),
        client_host: member.metadata.client_host.clone(),
        held,
        since_ms: member.since_ms,
        topics: member.metadata.topic_names.union(&member.metadata.matched).cloned().collect(),
    });
    LinkGroupState {
        is_withdrawn: consumer.is_withdrawn(),
        generation: consumer.epoch(),
        members: members.collect(),
        unparked_members: (consumer.unparked_count() + group.returning_count()) as u32,
        ..state
    }
}
