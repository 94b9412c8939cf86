//! The members that a move removed from their group.

use towpath_linker_base::error::Side;
use towpath_linker_groups::members::is_same_client;
use towpath_wire::client::admin::GroupMember;

#[derive(Default)]
pub struct Evictions {
    /// Removed from the group on the source to make room for the fence member.
    by_fence: Vec<GroupMember>,
    /// Removed by a holder before they had stopped gracefully. These members rejoin by themselves.
    by_holder: Vec<(Side, GroupMember)>,
    /// Whether a member in `by_holder` may not have noticed its removal yet.
    pub has_late: bool,
}

impl Evictions {
    /// A member that rejoined under another member id is counted once.
    pub fn add_by_fence(&mut self, members: &[GroupMember]) {
        for member in members {
            let same = |known: &GroupMember| is_same_client(known, member);
            // Several members may share a client ID, so count as many as were in the group at once.
            let at_once = members.iter().filter(|other| same(other)).count();
            if self.by_fence.iter().filter(|known| same(known)).count() < at_once {
                self.by_fence.push(member.clone());
            }
        }
    }

    pub(super) fn add_by_holder(&mut self, side: Side, members: impl Iterator<Item = GroupMember>) {
        self.by_holder.extend(members.map(|member| (side, member)));
    }

    pub fn by_fence(&self) -> &[GroupMember] {
        &self.by_fence
    }

    pub fn all(&self) -> impl Iterator<Item = (Side, &GroupMember)> {
        let by_fence = self.by_fence.iter().map(|member| (Side::Source, member));
        by_fence.chain(self.by_holder.iter().map(|(side, member)| (*side, member)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(member_id: &str, client_id: &str) -> GroupMember {
        GroupMember {
            member_id: member_id.into(),
            instance_id: None,
            client_id: client_id.into(),
            client_host: "/10.0.0.1".into(),
            ..GroupMember::default()
        }
    }

    #[test]
    fn a_member_that_comes_back_before_the_fence_is_evicted_again_and_named_once() {
        let mut evictions = Evictions::default();
        // Two processes share a client id.
        evictions.add_by_fence(&[member("a-1", "a"), member("a-2", "a"), member("b-1", "b")]);
        evictions.add_by_fence(&[member("a-3", "a"), member("c-1", "c")]);
        let names: Vec<&str> = evictions.by_fence().iter().map(|member| member.client_id.as_str()).collect();
        assert_eq!(names, ["a", "a", "b", "c"]);
    }
}
