//! Finds the fields that a mask would keep although it hashes the same value elsewhere.

use std::collections::{BTreeMap, BTreeSet};

use arrow_array::StructArray;
use towpath_plans::table::{KEY, Mask};

use super::Rules;
use super::layout::Layout;
use super::stored::visit;

/// The names under which Debezium, Maxwell, Canal, MongoDB and DynamoDB put the versions of one row.
const IMAGES: [&str; 11] = [
    "before",
    "after",
    "data",
    "old",
    "new",
    "fullDocument",
    "fullDocumentBeforeChange",
    "updateDescription",
    "updatedFields",
    "OldImage",
    "NewImage",
];

/// Counts the sampled rows in which a field repeats a hashed field. Without a secret, as in a draft, it
/// compares with the key.
#[derive(Default)]
pub(super) struct Copies {
    rows_with_field: BTreeMap<String, usize>,
    /// By the paths of the original and of the copy.
    rows_with_copy: BTreeMap<(String, String), usize>,
}

impl Copies {
    pub fn add_row(&mut self, rules: &Rules, layout: &Layout, row: &StructArray) {
        let places = layout.places();
        let mut paths_by_text: BTreeMap<Vec<u8>, BTreeSet<&str>> = BTreeMap::new();
        for place in &places {
            let path = place.paths[0].as_str();
            if place.is_reserved && path != KEY && path != "_kafka.headers.value" {
                continue;
            }
            let mut has_value = false;
            visit(row, 0, &place.route, &mut |cell| {
                let text = cell.text();
                if !text.is_empty() {
                    has_value = true;
                    paths_by_text.entry(text.into_owned()).or_default().insert(path);
                }
            });
            *self.rows_with_field.entry(path.to_owned()).or_default() += usize::from(has_value);
        }
        let mut pairs = BTreeSet::new();
        for (text, copies) in &paths_by_text {
            let originals = match rules.hash(text) {
                Some(hash) => paths_by_text.get(&hash).cloned().unwrap_or_default(),
                None => BTreeSet::from_iter(copies.get(KEY).copied()),
            };
            for original in originals {
                pairs.extend(copies.iter().map(|copy| (original.to_owned(), (*copy).to_owned())));
            }
        }
        for pair in pairs {
            *self.rows_with_copy.entry(pair).or_default() += 1;
        }
    }

    /// Each original with its copy. Two small numbers can be equal by chance, so most rows must agree.
    pub fn usual(self) -> BTreeSet<(String, String)> {
        let usual = self.rows_with_copy.into_iter().filter(|((original, copy), rows)| {
            rows * 2 > self.rows_with_field[original].min(self.rows_with_field[copy])
        });
        usual.map(|(pair, _)| pair).collect()
    }
}

/// Each hashed path with a kept path that is another version of the same field.
pub(super) fn kept_images(mask: &Mask) -> BTreeSet<(String, String)> {
    let mut pairs = BTreeSet::new();
    for hashed in &mask.hash {
        let kept = mask.keep.iter().filter(|kept| without_images(kept) == without_images(hashed));
        pairs.extend(kept.map(|kept| (hashed.clone(), kept.clone())));
    }
    pairs
}

fn without_images(path: &str) -> Vec<&str> {
    let mut names = path.rsplit('.');
    names.next().into_iter().chain(names.filter(|name| !IMAGES.contains(name))).collect()
}
