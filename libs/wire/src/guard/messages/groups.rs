//! Group membership.

use super::super::schema::*;

api! {
    name: FIND_COORDINATOR, key: 10;
    request: find_coordinator_request::FindCoordinatorRequest, versions: 0..=6, flexible_from: 3 {
        key: TEXT, to 3;
        key_type: I8, from 1;
        coordinator_keys: [TEXT], from 4;
    }
    response: find_coordinator_response::FindCoordinatorResponse, versions: 0..=6, flexible_from: 3 {
        throttle_time_ms: I32, from 1;
        error_code: I16, to 3;
        error_message: TEXT, nullable, from 1, to 3;
        node_id: I32, to 3;
        host: TEXT, to 3;
        port: I32, to 3;
        coordinators: [Coordinator {
            key: TEXT, from 4;
            node_id: I32, from 4;
            host: TEXT, from 4;
            port: I32, from 4;
            error_code: I16, from 4;
            error_message: TEXT, nullable, from 4;
        }], from 4;
    }
}

api! {
    name: JOIN_GROUP, key: 11;
    request: join_group_request::JoinGroupRequest, versions: 0..=9, flexible_from: 6 {
        group_id: TEXT;
        session_timeout_ms: I32;
        rebalance_timeout_ms: I32, from 1;
        member_id: TEXT;
        group_instance_id: TEXT, nullable, from 5;
        protocol_type: TEXT;
        protocols: [JoinGroupRequestProtocol {
            name: TEXT;
            metadata: BLOB;
        }];
        reason: TEXT, nullable, from 8;
    }
    response: join_group_response::JoinGroupResponse, versions: 0..=9, flexible_from: 6 {
        throttle_time_ms: I32, from 2;
        error_code: I16;
        generation_id: I32;
        protocol_type: TEXT, nullable, from 7;
        protocol_name: TEXT, nullable;
        leader: TEXT;
        skip_assignment: BOOL, from 9;
        member_id: TEXT;
        members: [JoinGroupResponseMember {
            member_id: TEXT;
            group_instance_id: TEXT, nullable, from 5;
            metadata: BLOB;
        }];
    }
}

api! {
    name: HEARTBEAT, key: 12;
    request: heartbeat_request::HeartbeatRequest, versions: 0..=4, flexible_from: 4 {
        group_id: TEXT;
        generation_id: I32;
        member_id: TEXT;
        group_instance_id: TEXT, nullable, from 3;
    }
    response: heartbeat_response::HeartbeatResponse, versions: 0..=4, flexible_from: 4 {
        throttle_time_ms: I32, from 1;
        error_code: I16;
    }
}

api! {
    name: LEAVE_GROUP, key: 13;
    request: leave_group_request::LeaveGroupRequest, versions: 0..=5, flexible_from: 4 {
        group_id: TEXT;
        member_id: TEXT, to 2;
        members: [MemberIdentity {
            member_id: TEXT, from 3;
            group_instance_id: TEXT, nullable, from 3;
            reason: TEXT, nullable, from 5;
        }], from 3;
    }
    response: leave_group_response::LeaveGroupResponse, versions: 0..=5, flexible_from: 4 {
        throttle_time_ms: I32, from 1;
        error_code: I16;
        members: [MemberResponse {
            member_id: TEXT, from 3;
            group_instance_id: TEXT, nullable, from 3;
            error_code: I16, from 3;
        }], from 3;
    }
}

api! {
    name: SYNC_GROUP, key: 14;
    request: sync_group_request::SyncGroupRequest, versions: 0..=5, flexible_from: 4 {
        group_id: TEXT;
        generation_id: I32;
        member_id: TEXT;
        group_instance_id: TEXT, nullable, from 3;
        protocol_type: TEXT, nullable, from 5;
        protocol_name: TEXT, nullable, from 5;
        assignments: [SyncGroupRequestAssignment {
            member_id: TEXT;
            assignment: BLOB;
        }];
    }
    response: sync_group_response::SyncGroupResponse, versions: 0..=5, flexible_from: 4 {
        throttle_time_ms: I32, from 1;
        error_code: I16;
        protocol_type: TEXT, nullable, from 5;
        protocol_name: TEXT, nullable, from 5;
        assignment: BLOB;
    }
}

api! {
    name: DESCRIBE_GROUPS, key: 15;
    request: describe_groups_request::DescribeGroupsRequest, versions: 0..=6, flexible_from: 5 {
        groups: [TEXT];
        include_authorized_operations: BOOL, from 3;
    }
    response: describe_groups_response::DescribeGroupsResponse, versions: 0..=6, flexible_from: 5 {
        throttle_time_ms: I32, from 1;
        groups: [DescribedGroup {
            error_code: I16;
            error_message: TEXT, nullable, from 6;
            group_id: TEXT;
            group_state: TEXT;
            protocol_type: TEXT;
            protocol_data: TEXT;
            members: [DescribedGroupMember {
                member_id: TEXT;
                group_instance_id: TEXT, nullable, from 4;
                client_id: TEXT;
                client_host: TEXT;
                member_metadata: BLOB;
                member_assignment: BLOB;
            }];
            authorized_operations: I32, from 3;
        }];
    }
}

api! {
    name: LIST_GROUPS, key: 16;
    request: list_groups_request::ListGroupsRequest, versions: 0..=5, flexible_from: 3 {
        states_filter: [TEXT], from 4;
        types_filter: [TEXT], from 5;
    }
    response: list_groups_response::ListGroupsResponse, versions: 0..=5, flexible_from: 3 {
        throttle_time_ms: I32, from 1;
        error_code: I16;
        groups: [ListedGroup {
            group_id: TEXT;
            protocol_type: TEXT;
            group_state: TEXT, from 4;
            group_type: TEXT, from 5;
        }];
    }
}

api! {
    name: DELETE_GROUPS, key: 42;
    request: delete_groups_request::DeleteGroupsRequest, versions: 0..=2, flexible_from: 2 {
        groups_names: [TEXT];
    }
    response: delete_groups_response::DeleteGroupsResponse, versions: 0..=2, flexible_from: 2 {
        throttle_time_ms: I32;
        results: [DeletableGroupResult {
            group_id: TEXT;
            error_code: I16;
        }];
    }
}
