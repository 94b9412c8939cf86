//! Assigns partitions to members when the group's leader is not a consumer: the bundled broker, or the holder
//! of the linking service.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::Subscription;
use crate::client::TopicPartition;

/// Gives each partition in `given`, by topic, to one of the members that read the topic.
///
/// Topics with the same readers are divided alike: whoever has a partition of one has that partition of the
/// others, as with Kafka's range assignor. The partition numbers are balanced within one. A member keeps what
/// it owns, as far as the balance allows.
///
/// With a cooperative assignor, members own partitions while they join. One that changes hands is given to
/// nobody in this generation: its owner revokes it and joins again by itself, and the next generation gives
/// it.
pub fn assign(
    members: &BTreeMap<String, Subscription>,
    given: impl Fn(&str) -> Range<i32>,
    is_cooperative: bool,
) -> BTreeMap<String, Vec<TopicPartition>> {
    let mut assigned: BTreeMap<String, Vec<TopicPartition>> =
        members.keys().map(|id| (id.clone(), Vec::new())).collect();
    // How many partition numbers each member has so far.
    let mut load: BTreeMap<&str, usize> = members.keys().map(|id| (id.as_str(), 0)).collect();
    let claims = claims(members);
    for (readers, topics) in topics_by_readers(members) {
        let given: Vec<(&str, Range<i32>)> = topics.into_iter().map(|topic| (topic, given(topic))).collect();
        let numbers: BTreeSet<i32> = given.iter().flat_map(|(_, range)| range.clone()).collect();
        let owner = |number: i32| {
            let owners = given.iter().filter_map(|(topic, _)| claims.get(&(*topic, number)));
            owners.flatten().copied().find(|owner| readers.contains(owner))
        };
        let owners: BTreeMap<i32, Option<&str>> = numbers.iter().map(|n| (*n, owner(*n))).collect();
        for (number, member) in divide(&readers, &owners, &load) {
            *load.entry(member).or_default() += 1;
            for (topic, _) in given.iter().filter(|(_, range)| range.contains(&number)) {
                let others_own =
                    claims.get(&(*topic, number)).is_some_and(|by| by.iter().any(|id| *id != member));
                if is_cooperative && others_own {
                    continue;
                }
                if let Some(partitions) = assigned.get_mut(member) {
                    partitions.push(TopicPartition::new(*topic, number));
                }
            }
        }
    }
    assigned.values_mut().for_each(|partitions| partitions.sort_unstable());
    assigned
}

/// Who says that it owns a partition. A member that was away may claim what another one owns by now.
fn claims(members: &BTreeMap<String, Subscription>) -> BTreeMap<(&str, i32), Vec<&str>> {
    let mut claims: BTreeMap<(&str, i32), Vec<&str>> = BTreeMap::new();
    for (id, member) in members {
        for at in &member.owned {
            claims.entry((&at.topic, at.partition)).or_default().push(id);
        }
    }
    claims
}

/// The topics that the same members read.
fn topics_by_readers(members: &BTreeMap<String, Subscription>) -> BTreeMap<BTreeSet<&str>, Vec<&str>> {
    let mut readers: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for (id, member) in members {
        for topic in &member.topics {
            readers.entry(topic).or_default().insert(id);
        }
    }
    let mut topics: BTreeMap<BTreeSet<&str>, Vec<&str>> = BTreeMap::new();
    for (topic, readers) in readers {
        topics.entry(readers).or_default().push(topic);
    }
    topics
}

/// A reader for each partition number, balanced within one. Who has less of other topics gets the odd ones,
/// unless others own them.
fn divide<'a>(
    readers: &BTreeSet<&'a str>,
    owners: &BTreeMap<i32, Option<&'a str>>,
    load: &BTreeMap<&'a str, usize>,
) -> BTreeMap<i32, &'a str> {
    let owned = |id: &str| owners.values().filter(|owner| **owner == Some(id)).count();
    let mut first: Vec<&str> = readers.iter().copied().collect();
    first.sort_by_key(|id| (std::cmp::Reverse(owned(id)), load.get(id).copied(), *id));
    let (each, odd) = (owners.len() / first.len().max(1), owners.len() % first.len().max(1));
    let mut free: Vec<(&str, usize)> =
        first.into_iter().enumerate().map(|(i, id)| (id, each + usize::from(i < odd))).collect();
    let mut divided = BTreeMap::new();
    for (number, owner) in owners {
        let kept = free.iter_mut().find(|(id, free)| Some(*id) == *owner && *free > 0);
        if let Some((id, free)) = kept {
            *free -= 1;
            divided.insert(*number, *id);
        }
    }
    for number in owners.keys() {
        if divided.contains_key(number) {
            continue;
        }
        if let Some((id, free)) = free.iter_mut().find(|(_, free)| *free > 0) {
            *free -= 1;
            divided.insert(*number, *id);
        }
    }
    divided
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    type Assigned = BTreeMap<String, Vec<TopicPartition>>;

    fn member(topics: &[&str], owned: &[(&str, i32)]) -> Subscription {
        Subscription {
            topics: topics.iter().map(|topic| (*topic).to_owned()).collect(),
            owned: owned.iter().map(|(topic, partition)| TopicPartition::new(*topic, *partition)).collect(),
        }
    }

    fn group(members: &[(&str, Subscription)]) -> BTreeMap<String, Subscription> {
        members.iter().map(|(id, member)| ((*id).to_owned(), member.clone())).collect()
    }

    fn numbers(assigned: &Assigned, id: &str, topic: &str) -> Vec<i32> {
        assigned[id].iter().filter(|at| at.topic == topic).map(|at| at.partition).collect()
    }

    #[test]
    fn topics_of_the_same_readers_are_divided_alike() {
        let both =
            group(&[("a", member(&["views", "clicks"], &[])), ("b", member(&["clicks", "views"], &[]))]);
        let assigned = assign(&both, |_| 3..8, false);
        assert_eq!(numbers(&assigned, "a", "views"), [3, 4, 5]);
        assert_eq!(numbers(&assigned, "b", "views"), [6, 7]);
        for id in ["a", "b"] {
            assert_eq!(numbers(&assigned, id, "views"), numbers(&assigned, id, "clicks"));
        }
    }

    #[test]
    fn a_partition_that_changes_hands_waits_until_its_owner_has_revoked_it() {
        let owned = [("t", 0), ("t", 1), ("t", 2), ("t", 3)];
        let joined = group(&[("new", member(&["t"], &[])), ("old", member(&["t"], &owned))]);
        let assigned = assign(&joined, |_| 0..4, true);
        assert_eq!((numbers(&assigned, "old", "t"), numbers(&assigned, "new", "t")), (vec![0, 1], vec![]));
        let revoked = group(&[("new", member(&["t"], &[])), ("old", member(&["t"], &owned[..2]))]);
        let assigned = assign(&revoked, |_| 0..4, true);
        assert_eq!(
            (numbers(&assigned, "old", "t"), numbers(&assigned, "new", "t")),
            (vec![0, 1], vec![2, 3])
        );
    }

    #[test]
    fn a_member_that_reads_nothing_or_owns_what_it_does_not_read_gets_nothing_of_it() {
        let members = group(&[("a", member(&[], &[("t", 0)])), ("b", member(&["t"], &[]))]);
        let assigned = assign(&members, |_| 0..2, false);
        assert_eq!((assigned["a"].len(), assigned["b"].len()), (0, 2));
        assert!(assign(&BTreeMap::new(), |_| 0..2, false).is_empty());
    }

    const TOPICS: [&str; 3] = ["a", "b", "c"];

    /// Members that read some of the topics, and claim any partitions.
    fn members() -> impl Strategy<Value = BTreeMap<String, Subscription>> {
        let topics = proptest::sample::subsequence(TOPICS.to_vec(), 0..=3);
        let owned = proptest::collection::vec((proptest::sample::select(TOPICS.to_vec()), 0..12), 0..10);
        let one = (topics, owned).prop_map(|(topics, owned)| member(&topics, &owned));
        proptest::collection::btree_map("[a-f]", one, 1..6)
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn nothing_is_given_twice_or_forgotten_in_the_end_and_all_is_balanced(
            mut members in members(),
            from in 0..6,
            ends in proptest::array::uniform3(0..12),
            is_cooperative: bool,
        ) {
            let range = |topic: &str| from..ends[TOPICS.iter().position(|name| *name == topic).unwrap()];
            // Cooperative members revoke what they are not given, and join again.
            let mut rounds = 0;
            let assigned = loop {
                let assigned = assign(&members, range, is_cooperative);
                let mut owners = BTreeMap::new();
                for (id, partitions) in &assigned {
                    for at in partitions {
                        prop_assert!(members[id].topics.contains(&at.topic) && range(&at.topic).contains(&at.partition));
                        prop_assert!(owners.insert(at.clone(), id.clone()).is_none(), "{at:?} is given twice");
                    }
                }
                let mut revoked = false;
                for (id, member) in &mut members {
                    for at in &member.owned {
                        if is_cooperative {
                            let given = owners.get(at).is_none_or(|owner| owner == id);
                            prop_assert!(given, "{at:?} is given to another one while {id} has it");
                        }
                        revoked |= !assigned[id].contains(at);
                    }
                    member.owned = assigned[id].clone();
                }
                if !is_cooperative || !revoked {
                    break assigned;
                }
                rounds += 1;
                prop_assert!(rounds <= 2, "it does not come to an end");
            };
            for topic in TOPICS {
                let readers: Vec<_> = members.iter().filter(|(_, member)| member.topics.contains(&topic.to_owned())).collect();
                let each: Vec<_> = readers.iter().map(|(id, _)| numbers(&assigned, id, topic).len()).collect();
                let (least, most) = (each.iter().min().copied(), each.iter().max().copied());
                if let (Some(least), Some(most)) = (least, most) {
                    prop_assert_eq!(each.iter().sum::<usize>(), range(topic).len(), "all of {}", topic);
                    // Topics with the same readers share their numbers: only the longest of them is balanced
                    // by itself.
                    let alike = TOPICS.iter().filter(|other| {
                        let reads = |name: &str| members.values().map(|m| m.topics.contains(&name.to_owned())).collect::<Vec<_>>();
                        reads(other) == reads(topic)
                    });
                    if alike.map(|other| range(other).len()).max() == Some(range(topic).len()) {
                        prop_assert!(most - least <= 1, "{topic}: {each:?}");
                    }
                }
            }
            let again = assign(&members, range, is_cooperative);
            prop_assert!(!is_cooperative || again == assigned, "members keep what they own");
        }
    }
}
