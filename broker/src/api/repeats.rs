//! Removes the repetitions from a request, each of which could multiply a large result.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::hash::Hash;

/// Removes each item whose key an earlier item has.
pub fn retain_first<T, K: Eq + Hash>(items: &mut Vec<T>, mut key: impl FnMut(&T) -> K) {
    if items.len() > 1 {
        let mut seen = HashSet::new();
        items.retain(|item| seen.insert(key(item)));
    }
}

/// Removes each partition that an earlier entry of its topic has.
pub fn retain_first_partitions<'a, N: Eq + Hash>(topics: impl IntoIterator<Item = (N, &'a mut Vec<i32>)>) {
    let mut seen: HashMap<N, HashSet<i32>> = HashMap::new();
    for (name, partitions) in topics {
        let seen = seen.entry(name).or_default();
        partitions.retain(|index| seen.insert(*index));
    }
}

/// Merges the items of each key into the first of them. Each item has a list of the parts that it requests, in which
/// `None` means all parts.
pub fn merge<T, K: Eq + Hash, P>(
    items: Vec<T>,
    key: impl Fn(&T) -> K,
    parts: impl Fn(&mut T) -> &mut Option<Vec<P>>,
) -> Vec<T> {
    let mut merged: Vec<T> = Vec::new();
    let mut positions = HashMap::new();
    for mut item in items {
        match positions.entry(key(&item)) {
            Entry::Vacant(position) => {
                position.insert(merged.len());
                merged.push(item);
            }
            Entry::Occupied(position) => match (parts(&mut merged[*position.get()]), parts(&mut item).take())
            {
                (Some(earlier), Some(later)) => earlier.extend(later),
                (earlier, _) => *earlier = None,
            },
        }
    }
    merged
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_merged_item_requests_what_any_of_its_repetitions_did() {
        let items = vec![
            ("a", Some(vec![1])),
            ("b", Some(vec![2])),
            ("a", Some(vec![3])),
            ("b", None),
            ("b", Some(vec![4])),
        ];
        assert_eq!(merge(items, |item| item.0, |item| &mut item.1), [("a", Some(vec![1, 3])), ("b", None)]);
    }
}
