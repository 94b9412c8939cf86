//! The names of Towpath's members in a KIP-848 group. A name states the member's purpose, so no other record
//! of it is needed.

use towpath_plans::transition::FenceHold;
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::GroupMember;

/// The assignor `range` serves static members first, in the order of their instance IDs. `!` precedes every
/// character that the Java client allows in one.
const PREFIX: &str = FenceHold::SEATS_PREFIX;
/// The voter that requests no assignor. Kafka downgrades a group without KIP-848 members, in which a seat's
/// JoinGroup would block.
pub(super) const ABSTAINER: usize = 0;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Role {
    /// Subscribes to nothing, and commits offsets. The journal records its membership.
    Anchor,
    /// Owns this partition.
    Seat(TopicPartition),
    /// Subscribes to all topics and sorts after the seats, so a new partition is assigned to it instead of a
    /// consumer.
    Spare(usize),
    /// A KIP-848 member without topics that requests the assignor `range`. All other roles are static classic
    /// members, which may have a long session.
    Voter(usize),
}

impl Role {
    /// The instance ID, or the member ID of a voter.
    pub(super) fn name(&self, anchor_id: &str) -> String {
        match self {
            Role::Anchor => anchor_id.to_owned(),
            Role::Seat(id) => format!("{anchor_id}/seat/{}/{:06}", id.topic, id.partition),
            Role::Spare(number) => format!("{anchor_id}/spare/{number}"),
            Role::Voter(number) => format!("{anchor_id}/voter/{number}"),
        }
    }

    /// `None` for a consumer, and for a member of another family.
    pub(super) fn of(anchor_id: &str, member: &GroupMember) -> Option<Role> {
        match name_of(member).strip_prefix(anchor_id)?.split('/').collect::<Vec<_>>()[..] {
            [""] => Some(Role::Anchor),
            ["", "seat", topic, index] => Some(Role::Seat(TopicPartition::new(topic, index.parse().ok()?))),
            ["", "spare", number] => number.parse().ok().map(Role::Spare),
            ["", "voter", number] => number.parse().ok().map(Role::Voter),
            _ => None,
        }
    }
}

pub(super) fn anchor_id(family: &str) -> String {
    format!("{PREFIX}{family}")
}

/// Whether this is a seat, a spare, a voter or an anchor, of any family.
pub fn is_seat_member(member: &GroupMember) -> bool {
    name_of(member).starts_with(PREFIX)
}

/// Like [`is_seat_member`], but only for the family whose anchor has this instance ID.
pub fn belongs_to(anchor_id: &str, member: &GroupMember) -> bool {
    is_seat_member(member) && Role::of(anchor_id, member).is_some()
}

/// Whether this is a spare of any family.
pub fn is_spare(member: &GroupMember) -> bool {
    is_seat_member(member) && name_of(member).split('/').nth(1) == Some("spare")
}

fn name_of(member: &GroupMember) -> &str {
    member.instance_id.as_deref().unwrap_or(&member.member_id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_sort_by_partition_and_before_spares_and_consumers() {
        let seat = |index| Role::Seat(TopicPartition::new("views", index));
        let names = [seat(2), seat(10), Role::Spare(0)].map(|role| role.name(&anchor_id("views")));
        assert!(names.iter().map(String::as_str).chain(["-", "0", "app"]).is_sorted());
    }

    #[test]
    fn a_family_recognizes_only_its_own_members() {
        for role in [Role::Anchor, Role::Seat(TopicPartition::new("a.b", 7)), Role::Spare(1), Role::Voter(2)]
        {
            let member =
                GroupMember { member_id: role.name(&anchor_id("views-target")), ..GroupMember::default() };
            assert_eq!(Role::of(&anchor_id("views-target"), &member), Some(role));
            assert_eq!(Role::of(&anchor_id("views"), &member), None);
        }
    }
}
