use proptest::prelude::*;

use super::*;

fn topic(id: u128, partitions: i32) -> Topic {
    Topic { id: Uuid::from_u128(id), partitions }
}

/// Assigns to members that are given as their subscription's index and their previous partitions.
fn assign(
    assignor: Assignor,
    subscriptions: &[Vec<Topic>],
    members: &[(usize, PartitionSet)],
) -> Vec<PartitionSet> {
    let members = members.iter().map(|(subscription, previous)| Assignee {
        member_id: "",
        instance_id: None,
        subscription: *subscription,
        previous,
    });
    assignor.assign(subscriptions, &members.collect::<Vec<_>>())
}

#[test]
fn range_co_partitions_topics_and_serves_static_members_first() {
    let none = PartitionSet::new();
    let member =
        |member_id, instance_id| Assignee { member_id, instance_id, subscription: 0, previous: &none };
    let members = [member("a", None), member("b", Some("2")), member("c", Some("1"))];
    let assigned = Assignor::Range.assign(&[vec![topic(1, 7), topic(2, 7), topic(3, 1)]], &members);
    let of = |id| -> Vec<Vec<i32>> {
        let indexes =
            |set: &PartitionSet| set.iter().filter(|at| at.0.as_u128() == id).map(|at| at.1).collect();
        assigned.iter().map(indexes).collect()
    };
    assert_eq!(of(1), [vec![5, 6], vec![3, 4], vec![0, 1, 2]]);
    assert_eq!(of(2), of(1));
    assert_eq!(of(3), [vec![], vec![], vec![0]]);
}

#[test]
fn uniform_moves_only_the_partitions_that_a_new_member_needs() {
    let subscriptions = [(0..20).map(|id| topic(id, 50)).collect::<Vec<_>>()];
    let mut members: Vec<(usize, PartitionSet)> = Vec::new();
    for count in 1..=12 {
        members.push((0, PartitionSet::new()));
        let assigned = assign(Assignor::Uniform, &subscriptions, &members);
        assert_eq!(assigned[count - 1].len(), 1_000 / count);
        for ((_, previous), now) in members.iter().zip(&assigned).take(count - 1) {
            assert!(now.is_subset(previous) && now.len() <= 1_000_usize.div_ceil(count));
        }
        members = assigned.into_iter().map(|partitions| (0, partitions)).collect();
    }
}

/// Members with any of four topics, whose previous partitions may be invalid or claimed twice.
fn members() -> impl Strategy<Value = Vec<(Vec<u128>, PartitionSet)>> {
    let previous = proptest::collection::btree_set(((0..5u128).prop_map(Uuid::from_u128), 0..14), 0..20);
    proptest::collection::vec((proptest::sample::subsequence(vec![0, 1, 2, 3], 0..=4), previous), 1..7)
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn every_partition_has_one_subscriber_and_uniform_is_balanced_and_stable(
        members in members(),
        counts in proptest::array::uniform4(1..12),
        assignor in proptest::sample::select(vec![Assignor::Uniform, Assignor::Range]),
    ) {
        let topics = |ids: &Vec<u128>| ids.iter().map(|id| topic(*id, counts[*id as usize])).collect();
        let subscriptions: Vec<Vec<Topic>> = members.iter().map(|(ids, _)| topics(ids)).collect();
        let members: Vec<_> = members.into_iter().map(|(_, previous)| previous).enumerate().collect();
        let assigned = assign(assignor, &subscriptions, &members);

        let all = subscriptions.iter().flatten().flat_map(|topic| (0..topic.partitions).map(|index| (topic.id, index)));
        let mut given: Vec<_> = assigned.iter().flatten().copied().collect();
        given.sort_unstable();
        prop_assert_eq!(given, Vec::from_iter(all.collect::<PartitionSet>()));
        let subscribes = |member: usize, id: Uuid| subscriptions[member].iter().any(|topic| topic.id == id);
        for (owner, partitions) in assigned.iter().enumerate() {
            for (id, _) in partitions {
                prop_assert!(subscribes(owner, *id));
                let is_fair = |other: usize| !subscribes(other, *id) || assigned[other].len() + 1 >= partitions.len();
                prop_assert!(assignor == Assignor::Range || (0..assigned.len()).all(is_fair));
            }
        }
        let again: Vec<_> = assigned.iter().cloned().enumerate().collect();
        prop_assert_eq!(assign(assignor, &subscriptions, &again), assigned);
    }
}
