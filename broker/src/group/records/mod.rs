//! The records of `__consumer_offsets`, in Apache Kafka's formats, and one of Towpath's.
//!
//! | key version | key | value |
//! | --- | --- | --- |
//! | 0, 1 | group, topic, partition | a committed offset (value versions 0 to 4) |
//! | 2 | group | the group's generation and members (value versions 0 to 4) |
//! | 3, 5 to 8 | group, and member | a group that uses the consumer protocol (`consumer`) |
//! | 30002 | group | its route (Towpath's; Kafka's readers skip unknown key versions) |
//!
//! A tombstone (a record without value) removes what its key names. Offsets and groups are written in value
//! version 3, which every Apache Kafka since 2.1 reads (offsets with an expiry of their own in version 1),
//! and read in all versions.

mod codec;
mod consumer;

use bytes::Bytes;
use towpath_wire::private::{GroupForwarding, Route, SourceHolder};
use uuid::Uuid;

pub use codec::RecordError;
use codec::{Reader, Writer};
pub use consumer::{
    ClassicMetadata, ConsumerEntry, CurrentAssignment, GroupEpoch, MemberMetadata, MemberState, PartitionSet,
    by_topic,
};

/// Key version of the route record: the API key of LinkGroup, far from Kafka's key versions.
const ROUTE_KEY_VERSION: i16 = 30_002;
const ROUTE_VALUE_VERSION: i16 = 0;
/// The value version of a route with a share.
const SHARED_ROUTE_VALUE_VERSION: i16 = 1;
const OFFSET_KEY_VERSION: i16 = 1;
const GROUP_KEY_VERSION: i16 = 2;
/// The value version written for offsets and groups.
const VALUE_VERSION: i16 = 3;
/// The value version of an offset with an expiry of its own (OffsetCommit v2 to v4).
const EXPIRING_OFFSET_VERSION: i16 = 1;
/// The last known value version, and the first flexible one.
const FLEXIBLE_VERSION: i16 = 4;

/// The key of a committed offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetKey {
    pub group: String,
    pub topic: String,
    pub partition: i32,
}

/// The value of a committed offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetRecord {
    /// Next offset to read.
    pub offset: i64,
    /// The leader epoch of the last consumed record; −1 if it is unknown.
    pub leader_epoch: i32,
    /// Metadata that the client stores with the offset.
    pub metadata: String,
    /// UTC ms of the commit.
    pub commit_ms: i64,
    /// UTC ms of its own expiry, if the client set one.
    pub expire_ms: Option<i64>,
    /// The topic that had the key's name at the commit. `None` in the records of version 0.6.
    pub topic_id: Option<Uuid>,
}

/// The value of a group's generation and members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupRecord {
    /// `consumer`, `connect`, ...; empty when it never had members.
    pub protocol_type: String,
    pub generation: i32,
    /// The protocol of the generation.
    pub protocol: Option<String>,
    /// Member id of the leader.
    pub leader: Option<String>,
    /// UTC ms of the last change of state; −1 unknown.
    pub state_since_ms: i64,
    /// Its members, with their assignments.
    pub members: Vec<MemberRecord>,
}

/// One member in a [`GroupRecord`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberRecord {
    pub member_id: String,
    /// `group.instance.id`, if any.
    pub instance_id: Option<String>,
    /// The member's `client.id`.
    pub client_id: String,
    /// The client's address, as Kafka prints it.
    pub client_host: String,
    pub rebalance_timeout_ms: i32,
    pub session_timeout_ms: i32,
    /// Its metadata for the generation's protocol.
    pub subscription: Bytes,
    pub assignment: Bytes,
}

/// The value of a group's route.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouteRecord {
    /// The link that owns the group.
    pub link: String,
    /// Where the group may consume.
    pub route: Route,
    /// Number of the last move; 0 before the first.
    pub attempt: u64,
    /// UTC ms of the last change.
    pub since_ms: i64,
    /// Of the route `target`: only the partitions below this one are read here.
    pub share: Option<i32>,
    /// Set if members are forwarded instead of held while the route is `source`.
    pub forwarding: Option<GroupForwarding>,
    /// Of the route `target`: the member on the source whose session this broker keeps alive.
    pub holder: Option<SourceHolder>,
}

/// A decoded record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Entry {
    /// A committed offset, or its removal.
    Offset(OffsetKey, Option<OffsetRecord>),
    /// A group, or its removal.
    Group(String, Option<GroupRecord>),
    /// A route, or its removal.
    Route(String, Option<RouteRecord>),
    /// A part of a group that uses the consumer protocol, or its removal.
    Consumer(String, ConsumerEntry),
}

/// An encoded record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// Encoded key.
    pub key: Bytes,
    /// Encoded value; `None` for a tombstone.
    pub value: Option<Bytes>,
}

impl Record {
    /// A committed offset.
    pub fn offset(group: &str, topic: &str, partition: i32, value: Option<&OffsetRecord>) -> Record {
        let mut key = Writer::new(OFFSET_KEY_VERSION);
        key.string(group);
        key.string(topic);
        key.i32(partition);
        Record { key: key.finish(), value: value.map(encode_offset) }
    }

    /// A group's metadata.
    pub fn group(group: &str, value: Option<&GroupRecord>) -> Record {
        let mut key = Writer::new(GROUP_KEY_VERSION);
        key.string(group);
        Record { key: key.finish(), value: value.map(encode_group) }
    }

    /// A group's route.
    pub fn route(group: &str, value: Option<&RouteRecord>) -> Record {
        let mut key = Writer::new(ROUTE_KEY_VERSION);
        key.string(group);
        Record { key: key.finish(), value: value.map(encode_route) }
    }

    /// Decodes a record; `None` for an unknown key version.
    pub fn decode(key: &Bytes, value: Option<&Bytes>) -> Result<Option<Entry>, RecordError> {
        let (version, mut reader) = Reader::new(key)?;
        match version {
            0 | OFFSET_KEY_VERSION => {
                let (group, topic) = (reader.string()?, reader.string()?);
                let key = OffsetKey { group, topic, partition: reader.i32()? };
                Ok(Some(Entry::Offset(key, value.map(decode_offset).transpose()?)))
            }
            GROUP_KEY_VERSION => {
                Ok(Some(Entry::Group(reader.string()?, value.map(decode_group).transpose()?)))
            }
            ROUTE_KEY_VERSION => {
                Ok(Some(Entry::Route(reader.string()?, value.map(decode_route).transpose()?)))
            }
            _ => {
                Ok(consumer::decode(version, reader, value)?
                    .map(|(group, entry)| Entry::Consumer(group, entry)))
            }
        }
    }
}

fn encode_offset(offset: &OffsetRecord) -> Bytes {
    let version = if offset.expire_ms.is_some() { EXPIRING_OFFSET_VERSION } else { VALUE_VERSION };
    let mut out = Writer::new(version);
    out.i64(offset.offset);
    if version == VALUE_VERSION {
        out.i32(offset.leader_epoch);
    }
    out.string(&offset.metadata);
    out.i64(offset.commit_ms);
    if let Some(expire_ms) = offset.expire_ms {
        out.i64(expire_ms);
    }
    // Kafka has this field only in version 4, which many monitors cannot read. They ignore bytes after the last field.
    if let Some(topic_id) = offset.topic_id {
        out.uuid(topic_id);
    }
    out.finish()
}

fn decode_offset(value: &Bytes) -> Result<OffsetRecord, RecordError> {
    let (version, mut reader) = Reader::value(value, FLEXIBLE_VERSION)?;
    let offset = reader.i64()?;
    let leader_epoch = if version >= 3 { reader.i32()? } else { -1 };
    let metadata = reader.string()?;
    let commit_ms = reader.i64()?;
    let expire_ms = if version == EXPIRING_OFFSET_VERSION { Some(reader.i64()?) } else { None };
    // Version 4 may have the topic's id as a tagged field. It is ignored, because another cluster has assigned that ID.
    reader.tagged_fields()?;
    let topic_id = reader.uuid().ok();
    let expire_ms = expire_ms.filter(|expire_ms| *expire_ms >= 0);
    Ok(OffsetRecord { offset, leader_epoch, metadata, commit_ms, expire_ms, topic_id })
}

fn encode_group(group: &GroupRecord) -> Bytes {
    let mut out = Writer::new(VALUE_VERSION);
    out.string(&group.protocol_type);
    out.i32(group.generation);
    out.nullable_string(group.protocol.as_deref());
    out.nullable_string(group.leader.as_deref());
    out.i64(group.state_since_ms);
    out.i32(group.members.len() as i32);
    for member in &group.members {
        out.string(&member.member_id);
        out.nullable_string(member.instance_id.as_deref());
        out.string(&member.client_id);
        out.string(&member.client_host);
        out.i32(member.rebalance_timeout_ms);
        out.i32(member.session_timeout_ms);
        out.bytes(&member.subscription);
        out.bytes(&member.assignment);
    }
    out.finish()
}

fn decode_group(value: &Bytes) -> Result<GroupRecord, RecordError> {
    let (version, mut reader) = Reader::value(value, FLEXIBLE_VERSION)?;
    let protocol_type = reader.string()?;
    let generation = reader.i32()?;
    let protocol = reader.nullable_string()?;
    let leader = reader.nullable_string()?;
    let state_since_ms = if version >= 2 { reader.i64()? } else { -1 };
    let count = reader.array()?;
    let mut members = Vec::with_capacity(count);
    for _ in 0..count {
        members.push(decode_member(version, &mut reader)?);
    }
    reader.tagged_fields()?;
    Ok(GroupRecord { protocol_type, generation, protocol, leader, state_since_ms, members })
}

fn decode_member(version: i16, reader: &mut Reader) -> Result<MemberRecord, RecordError> {
    let member_id = reader.string()?;
    let instance_id = if version >= 3 { reader.nullable_string()? } else { None };
    let (client_id, client_host) = (reader.string()?, reader.string()?);
    let rebalance_timeout_ms = if version >= 1 { Some(reader.i32()?) } else { None };
    let session_timeout_ms = reader.i32()?;
    let (subscription, assignment) = (reader.bytes()?, reader.bytes()?);
    reader.tagged_fields()?;
    Ok(MemberRecord {
        member_id,
        instance_id,
        client_id,
        client_host,
        // Version 0 has no rebalance timeout.
        rebalance_timeout_ms: rebalance_timeout_ms.unwrap_or(session_timeout_ms),
        session_timeout_ms,
        subscription,
        assignment,
    })
}

fn encode_route(route: &RouteRecord) -> Bytes {
    let version = if route.share.is_some() { SHARED_ROUTE_VALUE_VERSION } else { ROUTE_VALUE_VERSION };
    let mut out = Writer::new(version);
    out.string(&route.link);
    out.i16(match route.route {
        Route::Source => 0,
        Route::Draining => 1,
        Route::Target => 2,
    });
    out.i64(route.attempt as i64);
    out.i64(route.since_ms);
    if let Some(share) = route.share {
        out.i32(share);
    }
    // These fields have no version of their own, so that an older broker ignores them and holds the members.
    if let Some(forwarding) = &route.forwarding {
        out.string(&forwarding.source_cluster_id);
        out.i32(forwarding.shifted_topics.len() as i32);
        forwarding.shifted_topics.iter().for_each(|topic| out.string(topic));
    } else if route.holder.is_some() {
        // An empty cluster ID means no forwarding. An older broker forwards nothing on the route `target` either.
        out.string("");
        out.i32(0);
    }
    if let Some(holder) = &route.holder {
        out.string(&holder.source_cluster_id);
        out.string(&holder.member_id);
        out.nullable_string(holder.instance_id.as_deref());
        out.i32(holder.generation);
        out.i64(holder.session_timeout_ms as i64);
    }
    out.finish()
}

fn decode_route(value: &Bytes) -> Result<RouteRecord, RecordError> {
    let (version, mut reader) = Reader::value(value, i16::MAX)?;
    let link = reader.string()?;
    let route = match reader.i16()? {
        0 => Route::Source,
        1 => Route::Draining,
        2 => Route::Target,
        other => return Err(RecordError::Route(other)),
    };
    let (attempt, since_ms) = (reader.i64()? as u64, reader.i64()?);
    let share = if version >= SHARED_ROUTE_VALUE_VERSION { Some(reader.i32()?) } else { None };
    let mut forwarding = None;
    if !reader.is_at_end() {
        let source_cluster_id = reader.string()?;
        let shifted_topics = (0..reader.array()?).map(|_| reader.string()).collect::<Result<_, _>>()?;
        if !source_cluster_id.is_empty() {
            forwarding = Some(GroupForwarding { source_cluster_id, shifted_topics });
        }
    }
    let mut holder = None;
    if !reader.is_at_end() {
        holder = Some(SourceHolder {
            source_cluster_id: reader.string()?,
            member_id: reader.string()?,
            instance_id: reader.nullable_string()?,
            generation: reader.i32()?,
            session_timeout_ms: reader.i64()? as u64,
        });
    }
    Ok(RouteRecord { link, route, attempt, since_ms, share, forwarding, holder })
}

#[cfg(test)]
mod tests;
