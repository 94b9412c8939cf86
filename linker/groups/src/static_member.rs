//! The requests of a static member, as the fence member and the holder send them.

use bytes::Bytes;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{GroupId, HeartbeatRequest, JoinGroupRequest, SyncGroupRequest};
use kafka_protocol::protocol::StrBytes;
use towpath_plans::transition::FenceHold;

/// The first version of JoinGroup with static membership (KIP-345).
pub(crate) const JOIN_VERSION: i16 = 5;
/// First version of SyncGroup with static membership.
pub(crate) const SYNC_VERSION: i16 = 3;

/// The parameters of a JoinGroup request.
pub(crate) struct Join<'a> {
    pub group: &'a str,
    /// Empty unless an existing member rejoins.
    pub member_id: &'a str,
    pub instance_id: &'a str,
    pub session_ms: i32,
    pub rebalance_ms: i32,
    pub protocol_type: &'static str,
    /// Each protocol's name, with the metadata for the group's leader.
    pub protocols: Vec<(&'a str, Bytes)>,
}

impl Join<'_> {
    pub fn request(self) -> JoinGroupRequest {
        let protocol = |(name, metadata): (&str, Bytes)| {
            JoinGroupRequestProtocol::default().with_name(text(name)).with_metadata(metadata)
        };
        JoinGroupRequest::default()
            .with_group_id(id(self.group))
            .with_member_id(text(self.member_id))
            .with_session_timeout_ms(self.session_ms)
            .with_rebalance_timeout_ms(self.rebalance_ms)
            .with_group_instance_id(Some(text(self.instance_id)))
            .with_protocol_type(StrBytes::from_static_str(self.protocol_type))
            .with_protocols(self.protocols.into_iter().map(protocol).collect())
    }
}

/// Builds a SyncGroup request. Only the leader passes `assignments`.
pub(crate) fn sync(group: &str, hold: &FenceHold, assignments: Vec<(StrBytes, Bytes)>) -> SyncGroupRequest {
    let assignment = |(member_id, assignment)| {
        SyncGroupRequestAssignment::default().with_member_id(member_id).with_assignment(assignment)
    };
    SyncGroupRequest::default()
        .with_group_id(id(group))
        .with_generation_id(hold.generation)
        .with_member_id(text(&hold.member_id))
        .with_group_instance_id(Some(text(&hold.instance_id)))
        .with_assignments(assignments.into_iter().map(assignment).collect())
}

pub(crate) fn heartbeat(group: &str, hold: &FenceHold) -> HeartbeatRequest {
    HeartbeatRequest::default()
        .with_group_id(id(group))
        .with_generation_id(hold.generation)
        .with_member_id(text(&hold.member_id))
        .with_group_instance_id(Some(text(&hold.instance_id)))
}

fn id(group: &str) -> GroupId {
    GroupId(text(group))
}

pub(crate) fn text(value: &str) -> StrBytes {
    StrBytes::from_string(value.to_owned())
}
