//! Measures what a family with steady traffic and without a move adds to the service's store.

use std::collections::BTreeMap;

use futures::TryStreamExt;
use object_store::{ObjectMeta, ObjectStore};

use crate::history::note;
use crate::producer::produce_for;
use crate::storage;

/// A young log gets more entries, because few older records protect the new ones from retention.
const WARM_UP_S: u64 = 240;
const MEASURED_S: u64 = 720;
/// An entry in each minute would make twelve objects.
const EVIDENCE_OBJECTS_MAX: u64 = 6;
const EVIDENCE_BYTES_MAX: u64 = 8_000;

#[derive(Clone, Copy, Debug, Default)]
struct Size {
    objects: u64,
    bytes: u64,
}

async fn list() -> Vec<ObjectMeta> {
    let store = storage::store("memory://service");
    ObjectStore::list(&*store, None).try_collect().await.unwrap()
}

pub async fn run() {
    produce_for(WARM_UP_S).await;
    let before = list().await;
    produce_for(MEASURED_S).await;
    let mut added = BTreeMap::<String, Size>::new();
    for object in list().await {
        if before.iter().all(|earlier| earlier.location != object.location) {
            let path = object.location.to_string();
            let (folder, _) = path.rsplit_once('/').unwrap_or_default();
            let size = added.entry(folder.to_owned()).or_default();
            size.objects += 1;
            size.bytes += object.size;
        }
    }
    note(format_args!("the store has grown in {MEASURED_S} s by {added:?}"));
    assert!(before.iter().any(|object| object.location.as_ref().starts_with("evidence/")), "{before:?}");
    for (folder, size) in added.iter().filter(|(folder, _)| folder.starts_with("evidence/")) {
        let is_small = size.objects <= EVIDENCE_OBJECTS_MAX && size.bytes <= EVIDENCE_BYTES_MAX;
        assert!(is_small, "{folder} has grown by {size:?}");
    }
}
