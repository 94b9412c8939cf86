//! Classifies every object of a store. The names of the classes are part of the audit's JSON document, so
//! they stay as released, and [`Account::label`] has the wording for people.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures::TryStreamExt;
use object_store::{ObjectMeta, ObjectStore};
use towpath_env::Env;
use towpath_shared_log::CHECK_FOLDER;

use super::{Account, AuditError, Finding, FindingKind};
use crate::backup::is_pin;
use crate::metadata::{Contents, Image, ObjectId, ReachedVersion, WalImage};
use crate::partition::{segment_of_snapshot, snapshot_keys};

/// Folders of the linking service in the same store.
const LINKER_FOLDERS: [(&str, &str); 3] = [
    ("linker", "journal of the linking service"),
    ("evidence", "evidence"),
    ("evidence-secrets", "secrets of the evidence"),
];

/// Orphans that were gone, or referenced, when they were checked again.
const SETTLED: &str = "objects deleted meanwhile";
const ORPHANS: &str = "orphans";
const YOUNG: &str = "orphans within the grace";
const UNREFERENCED: &str = "segments that wait for their bar";
const TOMBSTONED: &str = "segments that wait for their deletion";
const TRIMMED_WAL: &str = "WAL slots that wait for their deletion, and fences";
const TRIMMED_LOG: &str = "metadata log, given up";
const OLD_PRODUCER_STATE: &str = "producer state that waits for its deletion";

impl Account {
    /// The name of the class in text output.
    pub fn label(&self) -> &'static str {
        match self.what {
            SETTLED => "objects deleted or referenced during the audit",
            YOUNG => "orphans within the grace period",
            UNREFERENCED => "unreferenced segments, not yet marked for deletion",
            TOMBSTONED => "segments marked for deletion",
            TRIMMED_WAL => "WAL slots pending deletion, and WAL fences",
            TRIMMED_LOG => "trimmed entries of the metadata log",
            OLD_PRODUCER_STATE => "producer state pending deletion",
            what => what,
        }
    }
}

/// All objects of a store.
pub(super) struct Listing {
    segments: HashMap<ObjectId, Listed>,
    rest: Vec<(String, Listed)>,
    /// Those of `rest` that nothing refers to.
    orphans: HashMap<String, Listed>,
    accounts: BTreeMap<&'static str, (u64, u64)>,
}

/// Size and age of a listed object.
#[derive(Clone, Copy, Debug)]
pub(super) struct Listed {
    pub size_bytes: u64,
    /// Old enough that a sweep should have deleted it: one runs at each start of the broker, and another a
    /// grace period later.
    pub old: bool,
}

impl Listing {
    pub async fn read(
        store: &Arc<dyn ObjectStore>,
        env: &Env,
        grace: Duration,
    ) -> Result<Listing, AuditError> {
        let oldest_ms = env.now_ms() - 2 * grace.as_millis() as i64;
        let mut listing = Listing {
            segments: HashMap::new(),
            rest: Vec::new(),
            orphans: HashMap::new(),
            accounts: BTreeMap::new(),
        };
        let mut objects = store.list(None);
        while let Some(found) = objects.try_next().await? {
            let old = found.last_modified.timestamp_millis() < oldest_ms;
            listing.add(&found, Listed { size_bytes: found.size, old });
        }
        Ok(listing)
    }

    fn add(&mut self, found: &ObjectMeta, listed: Listed) {
        let name = found.location.as_ref();
        let segment = name.strip_prefix("segments/").and_then(|id| id.parse().ok());
        match segment {
            Some(id) => drop(self.segments.insert(ObjectId(id), listed)),
            None => self.rest.push((name.to_owned(), listed)),
        }
    }

    /// The object of a segment, if it was listed.
    pub fn segment(&self, object: ObjectId) -> Option<Listed> {
        self.segments.get(&object).copied()
    }

    pub fn young_segments(&self) -> Vec<ObjectId> {
        let mut young =
            Vec::from_iter(self.segments.iter().filter(|(_, listed)| !listed.old).map(|(id, _)| *id));
        young.sort_unstable();
        young
    }

    /// Classifies every object. Returns a finding for each that is an orphan, is unknown, or lies past a hole
    /// in the metadata log.
    pub fn account(&mut self, image: &Image, has_all_ranges: bool) -> Vec<Finding> {
        let mut findings = Vec::new();
        for (object, listed) in std::mem::take(&mut self.segments) {
            let (what, orphan) = match image.objects.get(&object) {
                Some(held) if held.live_ranges > 0 && held.contents == Contents::Index => {
                    ("index objects", false)
                }
                Some(held) if held.live_ranges > 0 => ("segments", false),
                Some(_) => (UNREFERENCED, false),
                None if image.tombstoned.contains_key(&object) => (TOMBSTONED, false),
                None if !has_all_ranges => ("segments that an unreadable index object may refer to", false),
                None if listed.old => (ORPHANS, true),
                None => (YOUNG, false),
            };
            self.count(what, listed);
            if orphan {
                let key = crate::storage::SegmentStore::segment_key(object);
                findings.push(orphan_finding(&key));
            }
            self.segments.insert(object, listed);
        }
        let boundary =
            self.rest.iter().filter_map(|(name, _)| name.strip_prefix("metadata/trim/")?.parse().ok());
        let boundary: u64 = boundary.max().unwrap_or(0);
        let has_recent_commit =
            self.rest.iter().any(|(name, listed)| name.starts_with("metadata/") && !listed.old);
        for (name, listed) in std::mem::take(&mut self.rest) {
            let (what, finding) = classify(&name, listed, image, boundary, has_recent_commit);
            self.count(what, listed);
            if what == ORPHANS {
                self.orphans.insert(name, listed);
            }
            findings.extend(finding);
        }
        findings
    }

    /// Takes an object out of the orphans: it has been deleted, or is referenced by now.
    pub fn settle(&mut self, name: &str) {
        let id = name.strip_prefix("segments/").and_then(|id| id.parse().ok());
        let listed = match id.and_then(|id| self.segment(ObjectId(id))) {
            Some(listed) => Some(listed),
            None => self.orphans.get(name).copied(),
        };
        let Some(Listed { size_bytes, old: true }) = listed else { return };
        let orphans = self.accounts.entry(ORPHANS).or_default();
        *orphans = (orphans.0.saturating_sub(1), orphans.1.saturating_sub(size_bytes));
        self.accounts.retain(|_, (objects, _)| *objects > 0);
        let settled = self.accounts.entry(SETTLED).or_default();
        *settled = (settled.0 + 1, settled.1 + size_bytes);
    }

    pub fn count(&mut self, what: &'static str, listed: Listed) {
        let account = self.accounts.entry(what).or_default();
        *account = (account.0 + 1, account.1 + listed.size_bytes);
    }

    /// Objects and bytes, by kind.
    pub fn accounts(&self) -> Vec<Account> {
        let account = |(what, (objects, bytes)): (&&'static str, &(u64, u64))| Account {
            what,
            objects: *objects,
            bytes: *bytes,
        };
        self.accounts.iter().map(account).collect()
    }
}

fn orphan(name: &str, listed: Listed) -> (&'static str, Option<Finding>) {
    if listed.old { (ORPHANS, Some(orphan_finding(name))) } else { (YOUNG, None) }
}

/// A slot's name does not say since when it is not needed, and a broker that starts begins a new grace
/// period: so no slot is called an orphan. Fences are never deleted.
pub(super) fn slot_of(image: &Image, node_id: i32, epoch: i64, slot: u64) -> &'static str {
    let position = image.wal(node_id).and_then(|wal| wal.position);
    if position.is_some_and(|position| (epoch, slot) >= (position.epoch, position.slot)) {
        "WAL slots"
    } else {
        TRIMMED_WAL
    }
}

fn orphan_finding(name: &str) -> Finding {
    let what = "unreferenced for longer than two grace periods";
    Finding::of(FindingKind::Orphan, name, what)
}

/// Classifies an object that is not a segment.
fn classify(
    name: &str,
    listed: Listed,
    image: &Image,
    boundary: u64,
    has_recent_commit: bool,
) -> (&'static str, Option<Finding>) {
    let parts: Vec<&str> = name.split('/').collect();
    let number = |text: &str| text.parse::<u64>().ok();
    match parts.as_slice() {
        ["metadata", index] if number(index).is_some() => {
            let index = number(index).unwrap_or_default();
            if index >= image.version {
                let what =
                    format!("it is past the end of the log, {}: an earlier entry is missing", image.version);
                return ("metadata log", Some(Finding::of(FindingKind::LogHole, name, what)));
            }
            (if index < boundary { TRIMMED_LOG } else { "metadata log" }, None)
        }
        ["metadata", "spare", index] if number(index).is_some() => ("spares of the metadata log", None),
        ["metadata", "checkpoint" | "trim", upto] if number(upto).is_some() => ("metadata checkpoints", None),
        ["wal", node_id, epoch, slot] => match (node_id.parse(), epoch.parse(), number(slot)) {
            (Ok(node_id), Ok(epoch), Some(slot)) => (slot_of(image, node_id, epoch, slot), None),
            _ => unknown(name),
        },
        ["snapshots", ..] if segment_of_snapshot(name).is_none() => unknown(name),
        ["snapshots", ..] => match wal_of_snapshot(image, name) {
            Some(wal) if needs_snapshot(wal, name) => ("producer state", None),
            Some(_) => (OLD_PRODUCER_STATE, None),
            // The grace period begins with the commit that replaces a snapshot, however old the object is.
            None if has_recent_commit => (OLD_PRODUCER_STATE, None),
            None => orphan(name, listed),
        },
        [_] if is_pin(name) => ("pins of backups that are being read", None),
        _ if name == ReachedVersion::KEY => ("version of the metadata log", None),
        ["wal-claims", _] => ("identities of WAL stores", None),
        ["identity", _] => ("identity of the store", None),
        ["sources", _] => ("what is known about source clusters", None),
        ["topic-use", _] => ("the topics that clients request", None),
        ["staging", _] if listed.old => orphan(name, listed),
        ["staging", _] => ("produce requests in transit between zones", None),
        ["probe", _, ..] if listed.old && !name.starts_with(CHECK_FOLDER) => orphan(name, listed),
        ["probe", _, ..] => ("start-up probes", None),
        [folder, _, ..] => match LINKER_FOLDERS.iter().find(|(known, _)| known == folder) {
            Some((_, what)) => (*what, None),
            None => unknown(name),
        },
        _ => unknown(name),
    }
}

/// The WAL whose producer state this object is, or was until the last commit.
pub(super) fn wal_of_snapshot<'a>(image: &'a Image, name: &str) -> Option<&'a WalImage> {
    image.wals.values().find(|wal| needs_snapshot(wal, name) || wal.former.as_deref() == Some(name))
}

fn needs_snapshot(wal: &WalImage, name: &str) -> bool {
    wal.snapshot.iter().flat_map(snapshot_keys).any(|key| key == name)
}

pub(super) fn unknown(name: &str) -> (&'static str, Option<Finding>) {
    let what = "Towpath does not write objects with this name";
    ("unknown objects", Some(Finding::of(FindingKind::Unknown, name, what)))
}
