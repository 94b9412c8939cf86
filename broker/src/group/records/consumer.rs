//! The records of groups that use the consumer protocol (KIP-848), in Apache Kafka's formats.
//!
//! | key version | key | value |
//! | --- | --- | --- |
//! | 3 | group | the group epoch |
//! | 5 | group, member | the member's subscription |
//! | 6 | group | the epoch of the target assignment |
//! | 7 | group, member | the member's target assignment |
//! | 8 | group, member | the member's epoch and current assignment |
//!
//! Towpath adds one tagged field to the values of 3 and 5, which Kafka's readers skip.

use std::collections::BTreeSet;

use bytes::Bytes;
use uuid::Uuid;

use super::codec::{Reader, Writer};
use super::{Record, RecordError};
use crate::group::classic::Protocol;

const EPOCH_KEY_VERSION: i16 = 3;
const METADATA_KEY_VERSION: i16 = 5;
const ASSIGNMENT_EPOCH_KEY_VERSION: i16 = 6;
const TARGET_KEY_VERSION: i16 = 7;
const CURRENT_KEY_VERSION: i16 = 8;
/// The only value version. It is flexible.
const VALUE_VERSION: i16 = 0;
/// The only tag that Kafka defines in these values.
const KAFKA_TAG: u32 = 0;
/// The tag of Towpath's own fields: the API key of LinkGroup, far from Kafka's tags.
const TOWPATH_TAG: u32 = 30_002;

/// Partitions by topic id and index.
pub type PartitionSet = BTreeSet<(Uuid, i32)>;

/// The partition indexes of each topic.
pub fn by_topic(partitions: &PartitionSet) -> Vec<(Uuid, Vec<i32>)> {
    let mut topics: Vec<(Uuid, Vec<i32>)> = Vec::new();
    for &(id, index) in partitions {
        match topics.last_mut().filter(|(last, _)| *last == id) {
            Some((_, indexes)) => indexes.push(index),
            None => topics.push((id, vec![index])),
        }
    }
    topics
}

/// The value of a group's epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GroupEpoch {
    pub epoch: i32,
    /// Identifies the partitions that the epoch's assignment distributes.
    pub metadata_hash: i64,
    /// UTC ms at which the last member left; 0 unknown.
    pub empty_since_ms: i64,
}

/// The value of a member's subscription.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberMetadata {
    pub instance_id: Option<String>,
    pub rack_id: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub topic_names: BTreeSet<String>,
    pub regex: Option<String>,
    /// The topics that match `regex`, and that the member may describe.
    pub matched: BTreeSet<String>,
    pub rebalance_timeout_ms: i32,
    /// The server-side assignor that the member prefers.
    pub assignor: Option<String>,
    /// Set if the member uses the classic protocol.
    pub classic: Option<ClassicMetadata>,
}

/// What a member of the classic protocol sent in its last JoinGroup request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClassicMetadata {
    pub session_timeout_ms: i32,
    pub protocols: Vec<Protocol>,
}

/// How far a member has reconciled its assignment with its target assignment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MemberState {
    /// The member has the target assignment of its epoch.
    #[default]
    Stable = 0,
    /// The member must revoke partitions before it gets a new epoch.
    Unrevoked = 1,
    /// The member waits for partitions that other members have not revoked yet.
    Unreleased = 2,
}

/// The value of a member's current assignment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CurrentAssignment {
    pub epoch: i32,
    /// The epoch that the member still has if it missed the response with `epoch`.
    pub previous_epoch: i32,
    pub state: MemberState,
    pub assigned: PartitionSet,
    /// Partitions that the member owns until it acknowledges their revocation.
    pub revoking: PartitionSet,
}

/// A decoded record of one group, with the member id where it has one. `None` is a tombstone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConsumerEntry {
    Epoch(Option<GroupEpoch>),
    AssignmentEpoch(Option<i32>),
    Metadata(String, Option<Box<MemberMetadata>>),
    Target(String, Option<PartitionSet>),
    Current(String, Option<CurrentAssignment>),
}

impl Record {
    /// A record of a group that uses the consumer protocol.
    pub fn consumer(group: &str, entry: &ConsumerEntry) -> Record {
        let (version, member_id, value) = match entry {
            ConsumerEntry::Epoch(value) => (EPOCH_KEY_VERSION, None, value.as_ref().map(encode_epoch)),
            ConsumerEntry::AssignmentEpoch(epoch) => {
                (ASSIGNMENT_EPOCH_KEY_VERSION, None, epoch.map(|epoch| untagged(|out| out.i32(epoch))))
            }
            ConsumerEntry::Metadata(id, value) => {
                (METADATA_KEY_VERSION, Some(id), value.as_deref().map(encode_metadata))
            }
            ConsumerEntry::Target(id, value) => {
                let value = value.as_ref().map(|target| untagged(|out| write_partitions(out, target)));
                (TARGET_KEY_VERSION, Some(id), value)
            }
            ConsumerEntry::Current(id, value) => {
                (CURRENT_KEY_VERSION, Some(id), value.as_ref().map(encode_current))
            }
        };
        let mut key = Writer::new(version);
        key.string(group);
        if let Some(member_id) = member_id {
            key.string(member_id);
        }
        Record { key: key.finish(), value }
    }
}

/// Decodes a record into its group and entry; `None` for the key version of another kind of record.
pub(super) fn decode(
    key_version: i16,
    mut key: Reader,
    value: Option<&Bytes>,
) -> Result<Option<(String, ConsumerEntry)>, RecordError> {
    if !matches!(key_version, EPOCH_KEY_VERSION | METADATA_KEY_VERSION..=CURRENT_KEY_VERSION) {
        return Ok(None);
    }
    let group = key.string()?;
    let mut value = value.map(|value| Reader::value(value, VALUE_VERSION)).transpose()?;
    let value = value.as_mut().map(|(_, reader)| reader);
    let entry = match key_version {
        EPOCH_KEY_VERSION => ConsumerEntry::Epoch(value.map(decode_epoch).transpose()?),
        ASSIGNMENT_EPOCH_KEY_VERSION => ConsumerEntry::AssignmentEpoch(value.map(Reader::i32).transpose()?),
        METADATA_KEY_VERSION => {
            ConsumerEntry::Metadata(key.string()?, value.map(decode_metadata).transpose()?.map(Box::new))
        }
        TARGET_KEY_VERSION => ConsumerEntry::Target(key.string()?, value.map(read_partitions).transpose()?),
        _ => ConsumerEntry::Current(key.string()?, value.map(decode_current).transpose()?),
    };
    Ok(Some((group, entry)))
}

/// A value without tagged fields.
fn untagged(write: impl FnOnce(&mut Writer)) -> Bytes {
    let mut out = Writer::new(VALUE_VERSION);
    write(&mut out);
    out.tagged_fields(&[]);
    out.finish()
}

fn encode_epoch(value: &GroupEpoch) -> Bytes {
    let mut out = Writer::new(VALUE_VERSION);
    out.i32(value.epoch);
    out.tagged_fields(&[
        (KAFKA_TAG, Writer::field(|out| out.i64(value.metadata_hash))),
        (TOWPATH_TAG, Writer::field(|out| out.i64(value.empty_since_ms))),
    ]);
    out.finish()
}

fn decode_epoch(reader: &mut Reader) -> Result<GroupEpoch, RecordError> {
    let mut value = GroupEpoch { epoch: reader.i32()?, ..GroupEpoch::default() };
    reader.each_tagged_field(|tag, field| {
        match tag {
            KAFKA_TAG => value.metadata_hash = field.i64()?,
            TOWPATH_TAG => value.empty_since_ms = field.i64()?,
            _ => {}
        }
        Ok(())
    })?;
    Ok(value)
}

fn encode_metadata(member: &MemberMetadata) -> Bytes {
    let mut out = Writer::new(VALUE_VERSION);
    out.compact_nullable_string(member.instance_id.as_deref());
    out.compact_nullable_string(member.rack_id.as_deref());
    out.compact_bytes(member.client_id.as_bytes());
    out.compact_bytes(member.client_host.as_bytes());
    write_names(&mut out, &member.topic_names);
    out.compact_nullable_string(member.regex.as_deref());
    out.i32(member.rebalance_timeout_ms);
    out.compact_nullable_string(member.assignor.as_deref());
    let mut fields = Vec::new();
    if let Some(classic) = &member.classic {
        fields.push((KAFKA_TAG, Writer::field(|out| write_classic(out, classic))));
    }
    if !member.matched.is_empty() {
        fields.push((TOWPATH_TAG, Writer::field(|out| write_names(out, &member.matched))));
    }
    out.tagged_fields(&fields);
    out.finish()
}

fn decode_metadata(reader: &mut Reader) -> Result<MemberMetadata, RecordError> {
    let mut member = MemberMetadata {
        instance_id: reader.nullable_string()?,
        rack_id: reader.nullable_string()?,
        client_id: reader.string()?,
        client_host: reader.string()?,
        topic_names: read_names(reader)?,
        regex: reader.nullable_string()?,
        rebalance_timeout_ms: reader.i32()?,
        assignor: reader.nullable_string()?,
        ..MemberMetadata::default()
    };
    reader.each_tagged_field(|tag, field| {
        match tag {
            KAFKA_TAG => member.classic = read_classic(field)?,
            TOWPATH_TAG => member.matched = read_names(field)?,
            _ => {}
        }
        Ok(())
    })?;
    Ok(member)
}

/// The structure is nullable, so its first byte says whether it is present.
fn write_classic(out: &mut Writer, classic: &ClassicMetadata) {
    out.i8(1);
    out.i32(classic.session_timeout_ms);
    out.compact_length(classic.protocols.len());
    for protocol in &classic.protocols {
        out.compact_bytes(protocol.name.as_bytes());
        out.compact_bytes(&protocol.metadata);
        out.tagged_fields(&[]);
    }
    out.tagged_fields(&[]);
}

fn read_classic(reader: &mut Reader) -> Result<Option<ClassicMetadata>, RecordError> {
    if reader.i8()? <= 0 {
        return Ok(None);
    }
    let session_timeout_ms = reader.i32()?;
    let mut protocols = Vec::new();
    for _ in 0..reader.array()? {
        protocols.push(Protocol { name: reader.string()?, metadata: reader.bytes()? });
        reader.tagged_fields()?;
    }
    Ok(Some(ClassicMetadata { session_timeout_ms, protocols }))
}

fn encode_current(current: &CurrentAssignment) -> Bytes {
    untagged(|out| {
        out.i32(current.epoch);
        out.i32(current.previous_epoch);
        out.i8(current.state as i8);
        write_partitions(out, &current.assigned);
        write_partitions(out, &current.revoking);
    })
}

fn decode_current(reader: &mut Reader) -> Result<CurrentAssignment, RecordError> {
    Ok(CurrentAssignment {
        epoch: reader.i32()?,
        previous_epoch: reader.i32()?,
        state: match reader.i8()? {
            0 => MemberState::Stable,
            2 => MemberState::Unreleased,
            // A member in a state of a later version keeps its partitions until it reports what it owns.
            _ => MemberState::Unrevoked,
        },
        assigned: read_partitions(reader)?,
        revoking: read_partitions(reader)?,
    })
}

fn write_names(out: &mut Writer, names: &BTreeSet<String>) {
    out.compact_length(names.len());
    names.iter().for_each(|name| out.compact_bytes(name.as_bytes()));
}

fn read_names(reader: &mut Reader) -> Result<BTreeSet<String>, RecordError> {
    (0..reader.array()?).map(|_| reader.string()).collect()
}

fn write_partitions(out: &mut Writer, partitions: &PartitionSet) {
    let topics = by_topic(partitions);
    out.compact_length(topics.len());
    for (id, indexes) in topics {
        out.uuid(id);
        out.compact_length(indexes.len());
        indexes.into_iter().for_each(|index| out.i32(index));
        out.tagged_fields(&[]);
    }
}

fn read_partitions(reader: &mut Reader) -> Result<PartitionSet, RecordError> {
    let mut partitions = PartitionSet::new();
    for _ in 0..reader.array()? {
        let id = reader.uuid()?;
        for _ in 0..reader.array()? {
            partitions.insert((id, reader.i32()?));
        }
        reader.tagged_fields()?;
    }
    Ok(partitions)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::group::records::Entry;

    fn entries() -> Vec<ConsumerEntry> {
        let partitions = |indexes: &[(u128, i32)]| -> PartitionSet {
            indexes.iter().map(|(id, index)| (Uuid::from_u128(*id), *index)).collect()
        };
        let protocols = vec![Protocol { name: "range".into(), metadata: Bytes::from_static(b"topics") }];
        let metadata = MemberMetadata {
            instance_id: Some("i".into()),
            rack_id: None,
            client_id: "c".into(),
            client_host: "/127.0.0.1".into(),
            topic_names: ["a".into(), "b".into()].into(),
            regex: Some("c.*".into()),
            matched: ["c1".into()].into(),
            rebalance_timeout_ms: 300_000,
            assignor: Some("range".into()),
            classic: Some(ClassicMetadata { session_timeout_ms: 10_000, protocols }),
        };
        let current = CurrentAssignment {
            epoch: 5,
            previous_epoch: 3,
            state: MemberState::Unrevoked,
            assigned: partitions(&[(1, 0), (1, 4), (2, 0)]),
            revoking: partitions(&[(2, 1)]),
        };
        vec![
            ConsumerEntry::Epoch(Some(GroupEpoch { epoch: 7, metadata_hash: -3, empty_since_ms: 9 })),
            ConsumerEntry::AssignmentEpoch(Some(6)),
            ConsumerEntry::Metadata("m".into(), Some(Box::new(metadata))),
            ConsumerEntry::Metadata("m".into(), None),
            ConsumerEntry::Target("m".into(), Some(partitions(&[(1, 2)]))),
            ConsumerEntry::Current("m".into(), Some(current)),
        ]
    }

    #[test]
    fn every_record_survives_a_round_trip() {
        for entry in entries() {
            let Record { key, value } = Record::consumer("g", &entry);
            assert_eq!(Record::decode(&key, value.as_ref()), Ok(Some(Entry::Consumer("g".into(), entry))));
        }
    }

    #[test]
    fn a_target_assignment_has_kafkas_layout() {
        let record = Record::consumer("g", &entries()[4]);
        assert_eq!(&record.key[..], b"\0\x07\0\x01g\0\x01m");
        let expected = [&b"\0\0\x02"[..], &1u128.to_be_bytes(), b"\x02\0\0\0\x02\0\0"].concat();
        assert_eq!(record.value.unwrap(), expected);
    }

    proptest! {
        #[test]
        fn damaged_values_never_make_the_reader_panic(
            entry in proptest::sample::select(entries()),
            changes in proptest::collection::vec((any::<proptest::sample::Index>(), any::<u8>()), 0..4),
            cut: proptest::sample::Index,
        ) {
            let Record { key, value } = Record::consumer("g", &entry);
            let mut value = value.map_or(vec![0], |value| value.to_vec());
            for (at, byte) in changes {
                *at.get_mut(&mut value) = byte;
            }
            let value = Bytes::from(value);
            let _ = Record::decode(&key, Some(&value));
            let _ = Record::decode(&key, Some(&value.slice(..cut.index(value.len()))));
        }
    }
}
