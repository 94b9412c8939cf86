//! The parts of the classic consumer protocol that the broker and the linker share.

mod assignor;
mod custom;
pub mod streams;
mod subscription;

use bytes::Bytes;

pub use assignor::assign;
pub use custom::{custom_user_data, is_custom, is_opaque_assignment, subscription_user_data};
pub use subscription::{Subscription, read_assignment, write_assignment};

/// The protocol type of consumers.
pub const PROTOCOL_TYPE: &str = "consumer";
/// An assignment without partitions (`ConsumerProtocolAssignment`, version 0).
pub const NO_PARTITIONS: &[u8] = &[0, 0, 0, 0, 0, 0, 0xff, 0xff, 0xff, 0xff];

/// Assignors of Kafka's clients, whose members read nothing but partitions from an assignment.
pub const ASSIGNORS: [&str; 4] = ["range", "roundrobin", "sticky", "cooperative-sticky"];
/// How assignors are named whose members keep their partitions while they join (KIP-429).
const COOPERATIVE: &str = "cooperative";
/// An assignor of kafka-go. Its user data is the member's rack, which only the leader reads.
const RACK_AFFINITY: &str = "rack-affinity";
/// The assignor of Kafka Streams.
pub const STREAMS: &str = "stream";

/// Whether members take an assignment without partitions: consumers, but for Kafka Streams, whose members
/// read more from it than partitions, and fail without. Both names are empty in a group that has none.
pub fn can_own_nothing(protocol_type: &str, assignor: &str) -> bool {
    (protocol_type.is_empty() || protocol_type == PROTOCOL_TYPE) && assignor != STREAMS
}

/// Whether a member that joins with this assignor and subscription can be expected to accept
/// [`NO_PARTITIONS`]. A custom assignor that sends user data of its own probably expects user data in its
/// assignment, as that of Faust does.
pub fn accepts_empty_assignment(protocol_type: &str, assignor: &str, subscription: &Bytes) -> bool {
    can_own_nothing(protocol_type, assignor) && custom_user_data(assignor, subscription).is_none()
}

/// Whether the members of this assignor keep their partitions while they join, and revoke only those that
/// they lose.
pub fn is_cooperative(assignor: &str) -> bool {
    assignor.starts_with(COOPERATIVE)
}
