//! Which metadata of a committed offset may be copied to the other cluster.
//!
//! The metadata is an opaque string, and some clients store offsets in it. Confluent's Parallel Consumer lists
//! the finished records by their distance from the committed offset, and an application may store absolute
//! offsets. Beside a translated offset, either form names other records, which the client then skips. Even a
//! constant shift breaks the second form. Without its metadata, such a client only repeats records.
//!
//! The plans apply these rules to moves, and the broker applies them to the commits that it forwards.

#![forbid(unsafe_code)]

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE};

const UUID_LENGTH: usize = 36;

/// What the metadata of a committed offset contains, according to its format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetadataKind {
    /// Nothing, or a known format without offsets. It is always copied.
    Portable,
    /// The member ID, which franz-go commits and never reads. It is copied like unknown metadata, so that a
    /// lookalike cannot cause a skip, but its loss is not reported.
    MemberId,
    /// Anything else. It is copied only if the following offsets are identical on both clusters.
    Unknown,
}

impl MetadataKind {
    pub fn of(metadata: Option<&str>) -> MetadataKind {
        let metadata = metadata.unwrap_or_default();
        // Brod commits its Erlang node and process. Storm commits its topology ID, without which a restarted
        // spout may begin at the log end.
        let names_client = metadata.starts_with("+1/") || metadata.starts_with("{\"topologyId\":");
        if metadata.is_empty() || names_client || has_stream_time(metadata) {
            MetadataKind::Portable
        } else if is_classic_member_id(metadata) || is_generated_member_id(metadata) {
            MetadataKind::MemberId
        } else {
            MetadataKind::Unknown
        }
    }
}

/// Whether `metadata` is valid beside the translated offset. `is_identical` returns whether the committed offset,
/// and every later record that the group may have read, has the same offset on both clusters.
pub fn may_copy(metadata: Option<&str>, is_identical: impl FnOnce() -> bool) -> bool {
    MetadataKind::of(metadata) == MetadataKind::Portable || is_identical()
}

/// Kafka Streams commits, in Base64, a version byte and the partition's stream time, which is -1 if unknown
/// (`TopicPartitionMetadata`). The processor metadata that may follow has only timestamps.
pub fn has_stream_time(metadata: &str) -> bool {
    let decoded = STANDARD.decode(metadata).unwrap_or_default();
    let [1 | 2, rest @ ..] = decoded.as_slice() else { return false };
    rest.first_chunk().is_some_and(|time| (-1..1 << 48).contains(&i64::from_be_bytes(*time)))
}

/// A coordinator appends a hyphen and a UUID to the client ID or the instance ID.
fn is_classic_member_id(metadata: &str) -> bool {
    let Some(start) = metadata.len().checked_sub(UUID_LENGTH) else { return false };
    let Some((client, uuid)) = metadata.split_at_checked(start) else { return false };
    client.ends_with('-')
        && uuid.split('-').map(str::len).eq([8, 4, 4, 4, 12])
        && uuid.chars().all(|c| c == '-' || c.is_ascii_hexdigit())
}

/// With KIP-848, franz-go encodes 16 random bytes. About one ID in 50,000 looks like a list of offsets.
fn is_generated_member_id(metadata: &str) -> bool {
    let bytes = URL_SAFE.decode(metadata).unwrap_or_default();
    bytes.len() == 16 && !may_list_offsets(&bytes)
}

/// The Parallel Consumer's first byte names the encoding (`OffsetEncoding`). Its run lengths have 2 or 4 bytes
/// each, so they never fill the other 15 bytes.
fn may_list_offsets(bytes: &[u8]) -> bool {
    match bytes {
        // Binary offsets, a bit set after its 32-bit length, or any encoding as a zstd frame.
        [0, 0, ..] | [b'o', 0, 0, 0, ..] | [_, 0x28, 0xb5, 0x2f, 0xfd, ..] => true,
        // A bit set after its 16-bit length.
        [b'l', 0, length, bits @ ..] => usize::from(*length) <= bits.len() * 8,
        // One byte for each record.
        [b'L', flags @ ..] => flags.iter().all(|flag| *flag <= 1),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_commit_metadata_of_kafka_streams_has_a_stream_time() {
        assert_eq!(["AQAAAXTQsRgA", "AgAAAZtbAAAA", "Av//////////"].map(has_stream_time), [true; 3]);
        assert_eq!(["", "host-1", "AgAA", "AwAAAZtbAAAA", "AkFCQ0RFRkdI"].map(has_stream_time), [false; 5]);
    }

    #[test]
    fn sixteen_bytes_are_a_member_id_unless_they_are_a_valid_list_of_offsets() {
        let kind = |start: &[u8], rest: u8| {
            let mut bytes = [rest; 16];
            bytes[..start.len()].copy_from_slice(start);
            MetadataKind::of(Some(&URL_SAFE.encode(bytes)))
        };
        for first in 0..=u8::MAX {
            assert_eq!(kind(&[first], 0x9d), MetadataKind::MemberId, "{first}");
        }
        let lists: [&[u8]; 5] = [b"\0\0", b"l\0\x64", b"o\0\0\0\x55", b"J\x28\xb5\x2f\xfd", b"L\0"];
        for start in lists {
            assert_eq!(kind(start, 1), MetadataKind::Unknown, "{start:?}");
        }
    }

    #[test]
    fn only_known_formats_are_copied_beside_a_translated_offset() {
        let with_processor_metadata = "AgAAAZtbAAAAAAAAAQAAAAFrAAABm1sAAAA=";
        let portable = ["", with_processor_metadata, "+1/node@host/<0.1.0>", r#"{"topologyId":"t-1"}"#];
        let member_ids = ["kgo-0b5e1c52-7f0e-4c57-9d4e-3f1b2a6c8d90", "q83vEjRWeJCrze8SNFZ4kA=="];
        // A run-length encoding and a bit set of the Parallel Consumer, binary offsets, and text.
        let unknown =
            ["bgABAAU=", "bABoAAAAAAAAAAAAAAAAAQ==", "AAAAAAAAAAUAAAAAAAAACQ==", "42", &"é".repeat(37)];
        for (all, kind) in [
            (&portable[..], MetadataKind::Portable),
            (&member_ids[..], MetadataKind::MemberId),
            (&unknown[..], MetadataKind::Unknown),
        ] {
            for metadata in all {
                assert_eq!(MetadataKind::of(Some(metadata)), kind, "{metadata}");
                assert_eq!(may_copy(Some(metadata), || false), kind == MetadataKind::Portable);
                assert!(may_copy(Some(metadata), || true));
            }
        }
    }
}
