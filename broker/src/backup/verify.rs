//! Verifies all backups at a destination without restoring them, and on request repairs them from the store.

use std::collections::{BTreeMap, HashMap, HashSet};

use futures::{StreamExt, TryStreamExt, stream};
use serde::Serialize;
use towpath_env::Problem;

use super::catalog::{Listed, list_backups, list_sizes, read_either, with_digest, without_digest};
use super::copy::{Item, Kind};
use super::segments::{Direction, find_needed, index_objects};
use super::{Backup, Location, Pin, backup_key};
use crate::storage::is_intact;

/// Each read has a whole object in memory.
const READS_IN_FLIGHT: usize = 8;

#[derive(Debug, Default, Serialize)]
pub struct Verified {
    /// Whether every byte was read. Otherwise segments and files were only listed.
    pub checksums: bool,
    /// The URL of the store that was backed up last.
    pub store: Option<String>,
    /// By name, the number of each backup's objects that are missing or corrupt.
    pub backups: BTreeMap<String, usize>,
    /// The number of objects that the backups need.
    pub objects: usize,
    pub intact_objects: usize,
    /// The keys of the other objects.
    pub damaged: Vec<String>,
    /// The keys of the objects that this command has replaced.
    pub repaired: Vec<String>,
}

impl Verified {
    pub fn is_clean(&self) -> bool {
        !self.backups.is_empty() && self.intact_objects == self.objects
    }
}

struct Verification<'a> {
    at: &'a Location,
    original: Option<&'a Location>,
    checksums: bool,
    sizes: HashMap<String, u64>,
    /// By key. Backups share most of their objects.
    states: BTreeMap<String, State>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Intact,
    /// In the ranges that one backup needs.
    PartlyIntact,
    Repaired,
    Damaged,
}

/// With `original`, the store that was backed up, damaged objects are replaced.
pub async fn verify(
    at: &Location,
    original: Option<&Location>,
    checksums: bool,
) -> Result<Verified, Problem> {
    let Some(newest) = list_backups(at, "").await?.backups.pop() else {
        return verify_listed(at, original, checksums).await;
    };
    // An older backup has only outlived its period for another reader. If it were pinned again, verifications that
    // overlap would keep it forever.
    let oldest_ms = newest.keep_ms.map_or(0, |keep_ms| newest.began_ms.saturating_sub(keep_ms));
    let pin = Pin::place(at, original, oldest_ms..=newest.began_ms, at.env.uuid().as_bytes()).await;
    let verified =
        Pin::renew_during(std::slice::from_ref(&pin), Box::pin(verify_listed(at, original, checksums))).await;
    pin.release().await;
    verified
}

async fn verify_listed(
    at: &Location,
    original: Option<&Location>,
    checksums: bool,
) -> Result<Verified, Problem> {
    let Listed { backups, unreadable } = list_backups(at, "").await?;
    let sizes = list_sizes(at).await?;
    let mut verification = Verification { at, original, checksums, sizes, states: BTreeMap::new() };
    let mut needed = BTreeMap::new();
    // The newest backup needs the fewest ranges of a shared segment, so damage in the others does not count against it.
    for backup in backups.iter().rev() {
        let keys = verification.verify_backup(backup).await?;
        let is_damaged = |key: &String| verification.states[key] == State::Damaged;
        needed.insert(backup.name.clone(), Vec::from_iter(keys.into_iter().filter(is_damaged)));
    }
    for name in unreadable {
        verification.states.insert(format!("backups/{name}"), State::Damaged);
        needed.insert(name.clone(), vec![format!("backups/{name}")]);
    }
    // A backup that has expired meanwhile has lost its objects rightly.
    let remaining = list_backups(at, "").await?;
    needed.retain(|name, _| {
        remaining.unreadable.contains(name) || remaining.backups.iter().any(|it| it.name == *name)
    });
    let damaged: HashSet<&String> = needed.values().flatten().collect();
    let mut states = verification.states;
    states.retain(|key, state| *state != State::Damaged || damaged.contains(key));
    let keys_in = |wanted| {
        Vec::from_iter(states.iter().filter(|(_, state)| **state == wanted).map(|(key, _)| key.clone()))
    };
    Ok(Verified {
        checksums,
        store: backups.last().map(|newest| newest.store.clone()),
        backups: needed.iter().map(|(name, damaged)| (name.clone(), damaged.len())).collect(),
        objects: states.len(),
        intact_objects: states.values().filter(|state| **state != State::Damaged).count(),
        damaged: keys_in(State::Damaged),
        repaired: keys_in(State::Repaired),
    })
}

impl Verification<'_> {
    /// Returns the keys that the backup needs.
    async fn verify_backup(&mut self, backup: &Backup) -> Result<Vec<String>, Problem> {
        let mut keys = Vec::new();
        for pair in backup.own_keys() {
            let copies = if backup.keep_ms.is_some() { 2 } else { 1 };
            for key in &pair[..copies] {
                let state = self.verify_own_object(key, &pair).await?;
                self.states.insert(key.clone(), state);
                keys.push(key.clone());
            }
        }
        if let Some(image) = backup.image(self.at).await? {
            // A repaired index object lists further segments.
            keys.extend(
                self.verify_all(index_objects(&image, Direction::Backup).into_values().collect()).await?,
            );
            let needed = find_needed(&image, Direction::Backup, self.at, backup_key).await?;
            keys.extend(self.verify_all(needed.segments.into_values().collect()).await?);
        }
        let files = backup.contents(self.at).await?.map(|contents| contents.files).unwrap_or_default();
        let file = |(from_key, to_key): (String, String)| {
            let size_bytes = self.sizes.get(&to_key).copied().unwrap_or_default();
            Item { from_key, to_key, size_bytes, kind: Kind::File }
        };
        let files = files.into_iter().map(file).collect();
        keys.extend(self.verify_all(files).await?);
        Ok(keys)
    }

    async fn verify_own_object(&self, key: &str, pair: &[String; 2]) -> Result<State, Problem> {
        if self.at.get(key).await?.as_ref().and_then(without_digest).is_some() {
            return Ok(State::Intact);
        }
        if self.original.is_some()
            && let Some(content) = read_either(self.at, pair).await?
        {
            self.at.put_verified(key, with_digest(&content)).await?;
            return Ok(State::Repaired);
        }
        Ok(State::Damaged)
    }

    /// Returns the keys of the items.
    async fn verify_all(&mut self, mut items: Vec<Item>) -> Result<Vec<String>, Problem> {
        let keys = items.iter().map(|item| item.to_key.clone()).collect();
        items.retain(|item| self.states.get(&item.to_key).is_none_or(|state| *state == State::PartlyIntact));
        let this = &*self;
        let checks = stream::iter(items)
            .map(|item| async move { this.verify_item(&item).await.map(|state| (item.to_key, state)) });
        let states: Vec<_> = checks.buffer_unordered(READS_IN_FLIGHT).try_collect().await?;
        self.states.extend(states);
        Ok(keys)
    }

    async fn verify_item(&self, item: &Item) -> Result<State, Problem> {
        if !self.checksums && !matches!(item.kind, Kind::Index(_)) {
            if self.sizes.get(&item.to_key) == Some(&item.size_bytes) {
                return Ok(State::Intact);
            }
        } else if let Some(content) =
            self.at.get(&item.to_key).await?.filter(|content| item.is_intact(content))
        {
            let has_unread_ranges = matches!(item.kind, Kind::Segment { live: Some(_) });
            let is_whole = !has_unread_ranges || is_intact(&content, |_| true);
            return Ok(if is_whole { State::Intact } else { State::PartlyIntact });
        }
        let Some(original) = self.original else { return Ok(State::Damaged) };
        let content = match item.kind {
            Kind::File => super::service_files::read_version(original, item).await?,
            _ => original.get(&item.from_key).await?.filter(|content| item.is_intact(content)),
        };
        let Some(content) = content else { return Ok(State::Damaged) };
        self.at.put_verified(&item.to_key, content).await?;
        Ok(State::Repaired)
    }
}
