//! Fits requests to the negotiated version, so that callers fill them as for the newest one.
//!
//! The `kafka-protocol` crate omits the fields that Kafka declares ignorable, and rejects any other field
//! that the version lacks. This module removes the fields without which a request is still useful. A caller
//! that relies on one tests its [`super::Capability`].

use std::any::Any;
use std::collections::BTreeSet;

use bytes::{BufMut, BytesMut};
use kafka_protocol::messages::describe_groups_response::DescribedGroupMember;
use kafka_protocol::messages::{
    DescribeGroupsRequest, DescribeGroupsResponse, FetchRequest, HeartbeatRequest, JoinGroupRequest,
    LeaveGroupRequest, MetadataRequest, OffsetCommitRequest, OffsetFetchRequest, SyncGroupRequest,
};
use kafka_protocol::protocol::StrBytes;

use crate::consumer::{PROTOCOL_TYPE, read_assignment};

/// The first version of LeaveGroup that has a list of members (KIP-345).
pub(super) const LEAVE_MANY_SINCE: i16 = 3;

/// A copy of `request` that `version` can express; `None` if the request needs no change.
pub(super) fn request<R: 'static>(request: &R, version: i16) -> Option<R> {
    fitted_request(request, version)?.downcast().ok().map(|fitted| *fitted)
}

/// This function is not generic, because the compiler would repeat every rule for every type of request.
fn fitted_request(request: &dyn Any, version: i16) -> Option<Box<dyn Any>> {
    let mut fit = Fit { request, version, fitted: None };
    fit.below(8, |it: &mut MetadataRequest| {
        it.include_topic_authorized_operations = false;
        it.include_cluster_authorized_operations = false;
    });
    fit.below(3, |it: &mut DescribeGroupsRequest| it.include_authorized_operations = false);
    fit.below(7, |it: &mut OffsetFetchRequest| it.require_stable = false);
    fit.below(5, |it: &mut JoinGroupRequest| it.group_instance_id = None);
    fit.below(3, |it: &mut SyncGroupRequest| it.group_instance_id = None);
    fit.below(3, |it: &mut HeartbeatRequest| it.group_instance_id = None);
    fit.below(7, |it: &mut OffsetCommitRequest| it.group_instance_id = None);
    fit.below(LEAVE_MANY_SINCE, |it: &mut LeaveGroupRequest| {
        if it.members.len() == 1 {
            it.member_id = it.members.remove(0).member_id;
        }
    });
    fit.below(12, |it: &mut FetchRequest| {
        let partitions = it.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
        partitions.for_each(|partition| partition.last_fetched_epoch = -1);
        if version < 7 {
            it.forgotten_topics_data.clear();
        }
    });
    fit.fitted
}

/// Replaces what an old broker expresses differently.
pub(super) fn response(response: &mut dyn Any) {
    let Some(described) = response.downcast_mut::<DescribeGroupsResponse>() else { return };
    for group in &mut described.groups {
        // Kafka 1.0 renamed the state.
        if group.group_state.as_str() == "AwaitingSync" {
            group.group_state = StrBytes::from_static_str("CompletingRebalance");
        }
        if group.protocol_type.as_str() == PROTOCOL_TYPE
            && group.members.iter().all(|member| member.member_metadata == member.member_assignment)
        {
            infer_subscriptions(&mut group.members);
        }
    }
}

/// Kafka 2.3 returns each member's assignment in place of its subscription (KAFKA-9150). A member is taken to
/// subscribe to the topics of its partitions, or to those of the whole group if it has none.
fn infer_subscriptions(members: &mut [DescribedGroupMember]) {
    let assigned = |member: &DescribedGroupMember| -> BTreeSet<String> {
        read_assignment(&member.member_assignment).into_iter().map(|id| id.topic).collect()
    };
    let subscription = |topics: BTreeSet<String>| {
        let mut bytes = BytesMut::new();
        bytes.put_i16(0);
        bytes.put_i32(topics.len() as i32);
        for topic in &topics {
            bytes.put_i16(topic.len() as i16);
            bytes.put_slice(topic.as_bytes());
        }
        // The user data is null.
        bytes.put_i32(-1);
        (!topics.is_empty()).then(|| bytes.freeze())
    };
    let Some(of_group) = subscription(members.iter().flat_map(assigned).collect()) else { return };
    for member in members {
        member.member_metadata = subscription(assigned(member)).unwrap_or_else(|| of_group.clone());
    }
}

struct Fit<'a> {
    request: &'a dyn Any,
    version: i16,
    fitted: Option<Box<dyn Any>>,
}

impl Fit<'_> {
    /// Changes a request of type `T` whose version is lower than `since`.
    fn below<T: Clone + 'static>(&mut self, since: i16, change: impl FnOnce(&mut T)) {
        if let Some(mut fitted) = self.request.downcast_ref::<T>().filter(|_| self.version < since).cloned() {
            change(&mut fitted);
            self.fitted = Some(Box::new(fitted));
        }
    }
}
