//! LinkGroup: a link's operations on a consumer group. Request and response are a JSON document in a BYTES
//! field, since they are rare and small and must be extensible: unknown fields are ignored, new ones have
//! defaults.

use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{ForwardingState, GroupForwarding, PartitionEnd, PrivateError};

/// One operation on one group by one link.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkGroupRequest {
    /// The link's name.
    pub link: String,
    /// The group id.
    pub group: String,
    /// What to do.
    pub op: GroupOp,
}

/// What to do with a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "lowercase")]
pub enum GroupOp {
    /// Assigns the group to this link, with route `source` if it had none. No-op if it belongs to this link
    /// already, LINK_CONFLICT if it belongs to another.
    Declare,
    /// Sets committed offsets and removes none. Only of partitions that the group does not read on the
    /// target.
    Sync {
        /// The positions, in the target's offsets.
        offsets: Vec<GroupOffset>,
    },
    /// Changes offsets, route and attempt atomically, in one batch of `__consumer_offsets`. Repeating an
    /// attempt (same number, same `to`) is a no-op that returns the state; a lower attempt, or another
    /// `from`, is ROUTE_CONFLICT.
    Route {
        /// Number of the attempt, counted up by the link.
        attempt: u64,
        /// The route that the group must have.
        from: Route,
        /// The new route.
        to: Route,
        /// The new positions, in the target's offsets.
        offsets: Vec<GroupOffset>,
        /// With the route `target`: the group reads only the partitions below this one here, and its
        /// coordinator assigns them. `None`: all of them. A share may grow in one step, from `target` to
        /// `target`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        share: Option<i32>,
    },
    /// Takes the partitions of all members in order: they finish what they have polled, commit, and wait for
    /// their next assignment. Asked again until [`LinkGroupState::is_withdrawn`]; then the route may change
    /// to `draining`. Without that they go on after some seconds. Only while the route is `target`.
    Withdraw,
    /// Starts the rebalance of the held members, whose joins then wait for the switch. Repeated until
    /// [`LinkGroupState::unparked_members`] is 0. The route `draining` parks them too. No-op unless the group
    /// is held.
    Park,
    /// Sets the tasks that held Kafka Streams instances run as standby tasks. The broker does not store them,
    /// so the link repeats this.
    Standby {
        /// All tasks of the application, sorted.
        tasks: Vec<crate::consumer::streams::Task>,
    },
    /// Sets whether members are forwarded to the source's coordinator while the route is `source`.
    Forward {
        /// `None`: they are held.
        settings: Option<GroupForwarding>,
    },
    /// Confirms offsets of written-back topics. The broker forwards no later offset in either direction. It
    /// does not store these offsets, so the link repeats them.
    Confirm {
        /// Both clusters have the same records at the same offsets before these.
        identical: Vec<PartitionEnd>,
    },
    /// Buffers the requests of a stable group whose members are all forwarded. If this attempt then switches
    /// the route to `target`, the broker adopts the members with their assignments. See
    /// [`ForwardingState::is_frozen`].
    Freeze {
        /// The attempt of the cutover.
        attempt: u64,
        /// The freeze ends after this time, or after half of the members' shortest session timeout.
        for_ms: u64,
    },
    /// Ends a freeze without adopting the members.
    Thaw,
    /// Sets whether clients other than members get the synced offsets while the route is `source`. The broker
    /// forgets the setting when the route or the coordinator changes, so the link repeats it.
    ServeOffsets {
        /// `false`: their OffsetFetch requests are held, because they may be consumers that use `assign()`.
        serves: bool,
    },
    /// Sets the holder whose heartbeats the broker also sends to the source, so that its session outlasts an outage
    /// of the linking service. No-op unless the route is `target`. The broker stores the holder until the route changes.
    KeepHolder {
        /// `None`: the broker sends no heartbeats.
        holder: Option<SourceHolder>,
    },
    /// Removes the route: the group becomes an ordinary one and keeps its offsets.
    Forget,
    /// Changes nothing and returns the state.
    Describe,
}

/// The link's member of a moved group on the source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceHolder {
    /// Selects the entry of the broker's `sources:`.
    pub source_cluster_id: String,
    pub member_id: String,
    /// `None` if the source has no static membership.
    pub instance_id: Option<String>,
    pub generation: i32,
    pub session_timeout_ms: u64,
}

/// On which side a group consumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, strum::IntoStaticStr)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "lowercase")]
pub enum Route {
    /// On the source: members that join early are held here.
    Source,
    /// On neither: fenced at the source, not yet switched.
    Draining,
    /// On the target.
    Target,
}

impl Route {
    /// The route's name as configs and tools show it.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// A committed position: the next record to read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupOffset {
    /// Topic name.
    pub topic: String,
    /// Partition index.
    pub partition: i32,
    /// The offset; a negative one removes the position.
    pub offset: i64,
    /// −1, since leader epochs of one cluster mean nothing on the other.
    #[serde(default = "no_epoch")]
    pub leader_epoch: i32,
    /// The commit's metadata string.
    #[serde(default)]
    pub metadata: Option<String>,
}

fn no_epoch() -> i32 {
    -1
}

/// The response: an error, or the state after the operation (also with an error, where that helps).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkGroupResponse {
    /// Why it was refused.
    #[serde(default)]
    pub error: Option<LinkGroupError>,
    /// The group after the operation.
    #[serde(default)]
    pub state: Option<LinkGroupState>,
}

/// Why an operation was refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkGroupError {
    /// A Kafka error code or one of [`super::code`].
    pub code: i16,
    /// What failed.
    pub message: String,
    /// What to do; in `message` from brokers that do not send it.
    #[serde(default)]
    pub fix: Option<String>,
}

/// A group as its coordinator sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkGroupState {
    /// The group id.
    pub group: String,
    /// The link it belongs to.
    #[serde(default)]
    pub link: Option<String>,
    /// Its route; `None` for an ordinary group.
    #[serde(default)]
    pub route: Option<Route>,
    /// With the route `target`: the partitions below this one are read here, the others on the source;
    /// `None`: all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub share: Option<i32>,
    /// The last attempt that changed the route; 0 before the first.
    #[serde(default)]
    pub attempt: u64,
    /// The name of the group's state in its protocol (`Empty`, `Stable`, …).
    #[serde(default)]
    pub classic_state: String,
    /// Whether no member owns a partition, and all wait for their next assignment.
    #[serde(default)]
    pub is_withdrawn: bool,
    /// The generation, or the group epoch of KIP-848.
    #[serde(default)]
    pub generation: i32,
    /// Its members, held ones included.
    #[serde(default)]
    pub members: Vec<LinkGroupMember>,
    /// Held members without a parked join. They would notice a switch only with their next heartbeat. After
    /// the rollback of a forwarded group: the members whose join has not been sent to the source yet.
    #[serde(default)]
    pub unparked_members: u32,
    /// Client connections whose OffsetFetch was held in the last 30 s: consumers that use `assign()`.
    #[serde(default)]
    pub held_fetchers: u32,
    /// Whether an open transaction has committed offsets, which replace some of `offsets` if that transaction
    /// commits.
    #[serde(default)]
    pub has_pending_offsets: bool,
    /// Committed positions.
    #[serde(default)]
    pub offsets: Vec<GroupOffset>,
    /// When each of `offsets` was committed, in ms since the epoch, in the same order.
    #[serde(default)]
    pub commit_times_ms: Vec<i64>,
    /// The coordinator's clock when it answered, in ms since the epoch; 0 from brokers that do not send it.
    #[serde(default)]
    pub now_ms: i64,
    /// `None` unless [`GroupOp::Forward`] has switched forwarding on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forwarding: Option<ForwardingState>,
    /// A member whose fetch this broker rejected in the last ten minutes, because the client is older than
    /// Kafka 0.11.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outdated_member: Option<String>,
    /// Whether a consumer without a membership has tried to commit its progress in the last ten minutes,
    /// although the group is held.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_unheld_consumer: bool,
    /// See [`GroupOp::ServeOffsets`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub serves_offsets: bool,
    /// See [`GroupOp::KeepHolder`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept_holder: Option<SourceHolder>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkGroupMember {
    pub member_id: String,
    /// The static instance id.
    #[serde(default)]
    pub instance_id: Option<String>,
    #[serde(default)]
    pub client_id: String,
    /// The address that it connects from.
    #[serde(default)]
    pub client_host: String,
    /// Whether it gets no partitions until the route is `target`.
    #[serde(default)]
    pub held: bool,
    /// Since when it is in this state, in ms since the epoch.
    #[serde(default)]
    pub since_ms: i64,
    /// The topics that the member subscribes to; empty if they are unknown, and for a forwarded member.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub topics: Vec<String>,
}

impl LinkGroupRequest {
    /// The body without a header.
    pub fn encode(&self) -> Bytes {
        encode(self)
    }

    /// Reads a body without a header.
    pub fn decode(body: &[u8]) -> Result<LinkGroupRequest, PrivateError> {
        decode("LinkGroupRequest", body)
    }
}

impl LinkGroupResponse {
    /// The body without a header.
    pub fn encode(&self) -> Bytes {
        encode(self)
    }

    /// Reads a body without a header.
    pub fn decode(body: &[u8]) -> Result<LinkGroupResponse, PrivateError> {
        decode("LinkGroupResponse", body)
    }
}

pub(super) fn encode(message: &impl Serialize) -> Bytes {
    // Cannot fail: these types have only string keys and infallible Serialize impls, and the writer is
    // memory.
    let json = serde_json::to_vec(message).unwrap_or_default();
    let mut out = BytesMut::with_capacity(4 + json.len());
    out.put_u32(json.len() as u32);
    out.put_slice(&json);
    out.freeze()
}

pub(super) fn decode<T: DeserializeOwned>(api: &'static str, body: &[u8]) -> Result<T, PrivateError> {
    let malformed =
        |position, reason: &str| PrivateError::Malformed { api, position, reason: reason.to_owned() };
    let Some((size, json)) = body.split_first_chunk::<4>() else {
        return Err(malformed(0, "it has no size"));
    };
    if u32::from_be_bytes(*size) as usize != json.len() {
        return Err(malformed(0, "its size field does not match the document"));
    }
    serde_json::from_slice(json).map_err(|error| malformed(4 + error.column(), &error.to_string()))
}
