//! Backs up the objects that the broker's metadata does not describe, such as the linking service's journal and
//! evidence. The service keeps appending to those logs, and trims them.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use object_store::ObjectMeta;
use towpath_env::Problem;

use super::Location;
use super::catalog::with_digest;
use super::copy::{Copier, Item, Kind};
use super::location::WriteError;
use crate::storage::attributes_of;

const FOLDERS: [&str; 5] = ["linker", "evidence", "evidence-secrets", "sources", "topic-use"];
/// Each attempt copies only what has changed during the previous one.
const ATTEMPTS_MAX: usize = 10;
/// In the name of an entry, a checkpoint or a trim boundary.
const INDEX_DIGITS: usize = 20;

/// Returns the key of each copy, by the key of its original.
pub(super) async fn back_up(copier: &Arc<Copier>) -> Result<BTreeMap<String, String>, WriteError> {
    let mut attempted = HashSet::new();
    let mut earlier = list(&copier.from).await?;
    for _ in 0..ATTEMPTS_MAX {
        let listed = list(&copier.from).await?;
        let mut items: Vec<_> = without_holes(&earlier, &listed).map(item).collect();
        let files = items.iter().map(|item| (item.from_key.clone(), item.to_key.clone())).collect();
        items.retain(|item| attempted.insert(item.to_key.clone()));
        let deleted = copier.copy_all(items).await?.damaged;
        if deleted.is_empty() {
            return Ok(files);
        }
        // A trim has replaced the deleted entries with a checkpoint, which this listing may lack.
        for key in deleted {
            attempted.remove(&files[&key]);
        }
        earlier = listed;
    }
    Err(Problem::new(
        "the linking service's objects were deleted faster than they were copied",
        "run the backup again",
    )
    .into())
}

async fn list(store: &Location) -> Result<Vec<ObjectMeta>, Problem> {
    let mut objects = Vec::new();
    for folder in FOLDERS {
        objects.extend(store.list(folder).await?);
    }
    Ok(objects)
}

/// A listing can show a new entry without its predecessor, or a new trim boundary without its checkpoint. But
/// whatever an object of an earlier listing depends on was written before the later listing began.
fn without_holes<'a>(
    earlier: &'a [ObjectMeta],
    later: &'a [ObjectMeta],
) -> impl Iterator<Item = &'a ObjectMeta> {
    let mut ends = HashMap::new();
    for (folder, index) in earlier.iter().filter_map(log_index) {
        let end = ends.entry(folder).or_insert(index);
        *end = index.max(*end);
    }
    later.iter().filter(move |object| match log_index(object) {
        Some((folder, index)) => folder.ends_with("/checkpoint") || ends.get(folder) >= Some(&index),
        None => true,
    })
}

fn log_index(object: &ObjectMeta) -> Option<(&str, u64)> {
    let (folder, name) =
        object.location.as_ref().rsplit_once('/').filter(|(_, name)| name.len() == INDEX_DIGITS)?;
    Some((folder, name.parse().ok()?))
}

/// The content for the copy, if the store still has that version of the object.
pub(super) async fn read_version(store: &Location, copy: &Item) -> Result<Option<Bytes>, Problem> {
    let content = store.get(&copy.from_key).await?;
    let is_same = store.head(&copy.from_key).await?.is_some_and(|object| item(&object).to_key == copy.to_key);
    Ok(content.filter(|_| is_same).map(|content| with_digest(&content)))
}

/// The service overwrites some objects, so each version has its own copy.
fn item(object: &ObjectMeta) -> Item {
    let ObjectMeta { location, size, .. } = object;
    let version = format!("{location} {size} {}", attributes_of(object));
    Item {
        from_key: location.to_string(),
        to_key: format!("files/{}", blake3::hash(version.as_bytes())),
        size_bytes: size + blake3::OUT_LEN as u64,
        kind: Kind::File,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_ends_where_the_earlier_listing_has_seen_it_end() {
        let object = |(folder, index): (&str, u64)| ObjectMeta {
            location: format!("linker/{folder}/{index:020}").into(),
            last_modified: Default::default(),
            size: 1,
            e_tag: None,
            version: None,
        };
        let earlier = [("log", 0), ("log", 2), ("log/trim", 1)].map(object);
        let kept = [("log", 0), ("log", 1), ("log", 2), ("log/trim", 1), ("log/checkpoint", 2)].map(object);
        let later = [&kept[..], &[("log", 4), ("log/trim", 3), ("new", 1)].map(object)].concat();
        assert!(without_holes(&earlier, &later).eq(&kept));
    }
}
