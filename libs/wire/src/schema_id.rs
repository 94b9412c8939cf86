//! How a record names its schema, in the wire format of Confluent Schema Registry's serializers.
//!
//! A key or value begins with byte 0 and a 4-byte id, or with byte 1 and a 16-byte GUID. A serializer can put
//! the same bytes into a header instead. Plain binary data can begin in the same way: the 8-byte integer 2^24
//! looks like schema 1. So the result of [`of_payload`] is only a candidate until a registry knows the id.

/// The header that names the schema of a record's key.
pub const KEY_HEADER: &[u8] = b"__key_schema_id";
/// The header that names the schema of a record's value.
pub const VALUE_HEADER: &[u8] = b"__value_schema_id";

/// A record's reference to a schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SchemaRef {
    /// The number that one registry has assigned, from 1 to `i32::MAX`.
    Id(u32),
    /// A digest of the schema, which is the same in every registry.
    Guid([u8; 16]),
}

/// The schema that the prefix of a key or value names. Registries assign positive 32-bit ids, so a prefix
/// with any other id is plain data, such as a small 8-byte integer.
pub fn of_payload(bytes: &[u8]) -> Option<SchemaRef> {
    match bytes.split_first()? {
        (0, rest) => {
            let id = i32::from_be_bytes(*rest.first_chunk()?);
            (id > 0).then_some(SchemaRef::Id(id.unsigned_abs()))
        }
        (1, rest) => Some(SchemaRef::Guid(*rest.first_chunk()?)),
        _ => None,
    }
}

/// The schema that a record header names. Protobuf's message indexes may follow the id.
pub fn of_header(name: &[u8], value: &[u8]) -> Option<SchemaRef> {
    (name == KEY_HEADER || name == VALUE_HEADER).then(|| of_payload(value))?
}

/// The id or GUID as the registry's REST API spells it.
impl std::fmt::Display for SchemaRef {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            SchemaRef::Id(id) => write!(f, "{id}"),
            SchemaRef::Guid(bytes) => bytes.iter().enumerate().try_for_each(|(index, byte)| {
                let dash = if matches!(index, 4 | 6 | 8 | 10) { "-" } else { "" };
                write!(f, "{dash}{byte:02x}")
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_names_an_id_or_a_guid() {
        assert_eq!(of_payload(&[0, 0, 0, 1, 2, 9]), Some(SchemaRef::Id(258)));
        // An Avro record without fields has no bytes of its own.
        assert_eq!(of_payload(&[0, 0, 0, 0, 7]), Some(SchemaRef::Id(7)));
        let framed: Vec<u8> = (1..=18).collect();
        assert_eq!(of_payload(&framed).unwrap().to_string(), "02030405-0607-0809-0a0b-0c0d0e0f1011");
    }

    #[test]
    fn plain_data_names_no_schema() {
        for plain in [&b""[..], b"{}", &[0, 0, 0, 7], &7i64.to_be_bytes(), &[0, 0x80, 0, 0, 1], &[1; 16]] {
            assert_eq!(of_payload(plain), None, "{plain:?}");
        }
    }

    #[test]
    fn only_the_two_headers_name_a_schema() {
        let value = [0, 0, 0, 0, 7];
        assert_eq!(of_header(b"__key_schema_id", &value), Some(SchemaRef::Id(7)));
        assert_eq!(of_header(b"__value_schema_id", &value), Some(SchemaRef::Id(7)));
        assert_eq!(of_header(b"trace", &value), None);
    }
}
