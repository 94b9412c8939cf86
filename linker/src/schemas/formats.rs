//! How records name their schemas in the formats of Apicurio Registry and AWS Glue. `towpath_wire::schema_id`
//! has Confluent's.

use std::fmt;

use towpath_wire::schema_id::SchemaRef;

/// A record's reference to a schema, which Confluent's API cannot resolve.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum OtherRef {
    GlobalId(u64),
    ContentId(u64),
    /// Byte 0 and an 8-byte id of Apicurio. The clients' setting `apicurio.registry.use-id` says which kind
    /// it is.
    EitherId(u64),
    /// Apicurio's headers name an artifact or a hash instead of an id.
    Artifact,
    /// Byte 3, a byte for the compression, and the UUID of a schema version.
    Glue([u8; 16]),
}

impl OtherRef {
    /// Plain binary data can begin in the same way.
    pub fn of_payload(bytes: &[u8]) -> Option<OtherRef> {
        match bytes {
            [0, 0, 0, 0, 0, rest @ ..] => Some(u32::from_be_bytes(*rest.first_chunk()?))
                .filter(|id| *id > 0)
                .map(|id| OtherRef::EitherId(id.into())),
            [3, 0 | 5, rest @ ..] => Some(OtherRef::Glue(*rest.first_chunk()?)),
            _ => None,
        }
    }

    /// `field` is `key` or `value`.
    pub fn of_header(field: &str, name: &[u8], value: &[u8]) -> Option<OtherRef> {
        let id = || {
            (!value.is_empty() && value.len() <= 8)
                .then(|| value.iter().fold(0, |id, byte| (id << 8) | u64::from(*byte)))
        };
        match name.strip_prefix(b"apicurio.")?.strip_prefix(field.as_bytes())? {
            b".globalId" => id().map(OtherRef::GlobalId),
            b".contentId" => id().map(OtherRef::ContentId),
            b".artifactId" | b".contentHash" => Some(OtherRef::Artifact),
            _ => None,
        }
    }

    /// A small 64-bit key with a timestamp after it, as in a window of Kafka Streams, reads as an id that
    /// ends in a zero byte.
    pub fn may_be_windowed_key(self) -> bool {
        matches!(self, OtherRef::EitherId(id) if id.to_be_bytes()[7] == 0)
    }

    /// Whether it has the version and variant bits of the random UUIDs that Glue assigns.
    pub(super) fn is_random_uuid(self) -> bool {
        matches!(self, OtherRef::Glue(uuid) if uuid[6] >> 4 == 4 && uuid[8] >> 6 == 2)
    }
}

impl fmt::Display for OtherRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            OtherRef::GlobalId(id) => write!(f, "{id} (Apicurio globalId)"),
            OtherRef::ContentId(id) => write!(f, "{id} (Apicurio contentId)"),
            OtherRef::EitherId(id) => write!(f, "{id} (Apicurio)"),
            OtherRef::Artifact => f.write_str("without an id (Apicurio)"),
            OtherRef::Glue(uuid) => write!(f, "{} (AWS Glue)", SchemaRef::Guid(*uuid)),
        }
    }
}
