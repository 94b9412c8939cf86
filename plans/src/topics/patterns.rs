//! Guesses which topics a group's subscription pattern selects.
//!
//! A classic consumer evaluates its pattern itself, against the topics of its own cluster. After its cutover, no
//! cluster therefore shows that the pattern would select a topic that only the source has. Only the names do.

use std::collections::{BTreeMap, BTreeSet};

const SEPARATORS: [char; 3] = ['.', '-', '_'];

/// The `topics` that the group does not subscribe to, in sets of which one pattern would select all or none. The
/// names in a set differ from a subscribed name only in their last part, or have one more part.
pub fn similar_topics<'a, T>(
    subscribed: &BTreeSet<&String>,
    topics: &'a BTreeMap<String, T>,
) -> Vec<Vec<&'a String>> {
    let mut prefixes = BTreeSet::new();
    for name in subscribed {
        prefixes.extend(SEPARATORS.map(|separator| format!("{name}{separator}")));
        if let Some(end) = name.rfind(SEPARATORS).filter(|end| *end > 0) {
            prefixes.insert(name[..=end].to_owned());
        }
        let without_number = name.trim_end_matches(|letter: char| letter.is_ascii_digit());
        if !without_number.is_empty() && without_number.len() < name.len() {
            prefixes.insert(without_number.to_owned());
        }
    }
    let mut sets = Vec::new();
    for prefix in prefixes {
        let with_prefix =
            topics.range(prefix.clone()..).map(|(name, _)| name).take_while(|name| name.starts_with(&prefix));
        let is_similar =
            |name: &&String| !subscribed.contains(name) && !name[prefix.len()..].contains(SEPARATORS);
        let set = Vec::from_iter(with_prefix.filter(is_similar));
        if !set.is_empty() && !sets.contains(&set) {
            sets.push(set);
        }
    }
    sets
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_similar_if_its_last_part_differs_or_is_added() {
        let names =
            ["shard1", "shard2", "shop.eu", "shop.us", "shop.us.audit", "shopping", "views", "views-eu"];
        let topics = BTreeMap::from(names.map(|name| (name.to_owned(), ())));
        for (subscribed, similar) in [
            ("shard1", vec![vec!["shard2"]]),
            ("shop.eu", vec![vec!["shop.us"]]),
            ("views", vec![vec!["views-eu"]]),
            ("shopping", vec![]),
        ] {
            assert_eq!(similar_topics(&BTreeSet::from([&subscribed.to_owned()]), &topics), similar);
        }
    }
}
