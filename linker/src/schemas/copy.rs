//! `schemas: copy`: imports subjects from the source's registry into the target's, with their ids and
//! versions.
//!
//! Two registries that both assign ids would sooner or later give one id to two schemas. So an imported
//! subject stays in the mode IMPORT until the family ends: clients can look up its versions on the target,
//! and register new ones only on the source. The source's registry is never written to, and has every schema
//! that a rollback needs.
//!
//! A family's records can also need a subject that the target's own producers already write to, such as one
//! of a completed family. Such a subject is *open*: it keeps its mode and its settings.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::BoxFuture;
use serde_json::{Map, Value};
use towpath_linker_base::error::LinkerError;
use towpath_plans::Plan;
use towpath_wire::schema_id::SchemaRef;

use super::Registries;
use super::registry::{REFERENCE_DEPTH_MAX, Registry, Schema, belongs_to, is_topic_subject};

const PRESERVE_IDS_FIX: &str =
    "use a registry that keeps ids in the mode IMPORT, or let both clusters share one registry";

/// The inputs of one round of copying.
pub(super) struct CopyRound<'a> {
    pub registries: &'a Registries,
    pub plan: &'a Plan,
    /// The subjects that the source's registry lists.
    pub source_subjects: BTreeSet<String>,
    /// Whether a family with the same target has been completed.
    pub has_completed_family: bool,
    /// Also checks that the target still has the older versions, and copies settings and soft deletes.
    pub is_full_sync: bool,
}

/// What has been copied since the service started.
#[derive(Default)]
pub(super) struct Copier {
    /// The id of each version that was read back from the target, by subject. This includes referenced
    /// subjects.
    verified_ids: BTreeMap<String, BTreeMap<u32, u32>>,
    /// The subjects that have the mode IMPORT only until the end of the round.
    temporarily_importing: BTreeSet<String>,
    /// The subjects that are in the family's list in the store.
    pub saved: BTreeSet<String>,
    /// The subjects whose latest copy has not failed or been interrupted.
    synced_subjects: BTreeSet<String>,
    /// What was changed on the target and is not in the evidence yet, each in a sentence.
    pub changes: Vec<String>,
    /// The ids that the target could not resolve before this round.
    pub new_ids: BTreeSet<SchemaRef>,
    /// Whether the family has ended. Another copy would restore the mode IMPORT.
    pub is_released: bool,
}

impl Copier {
    /// The subjects of which a version is on the target.
    pub fn subjects(&self) -> BTreeSet<String> {
        self.verified_ids.keys().chain(&self.temporarily_importing).cloned().collect()
    }

    /// Imports the new versions of a subject, or of the subject that it is an alias for.
    pub async fn sync_subject(&mut self, round: &CopyRound<'_>, subject: &str) -> Result<(), LinkerError> {
        if !round.is_full_sync
            && self.synced_subjects.contains(subject)
            && !self.has_changed(round, subject).await?
        {
            return Ok(());
        }
        self.synced_subjects.remove(subject);
        let Registries { source, target, .. } = round.registries;
        let mut settings = source.settings(subject).await?;
        match settings.remove("alias") {
            // The source redirects the requests for an alias, so the target would get a second subject with
            // the same versions.
            Some(Value::String(original)) => {
                self.copy_subject(round, &original, source.settings(&original).await?).await?;
                self.copy_settings(target, subject, Map::from_iter([("alias".to_owned(), original.into())]))
                    .await?;
            }
            _ => self.copy_subject(round, subject, settings).await?,
        }
        self.synced_subjects.insert(subject.to_owned());
        Ok(())
    }

    /// Restores the mode of the open subjects that have received a version.
    pub async fn end_round(&mut self, target: &Registry) -> Result<(), LinkerError> {
        while let Some(subject) = self.temporarily_importing.first() {
            target.end_import(subject).await?;
            self.temporarily_importing.pop_first();
        }
        Ok(())
    }

    /// After a permanent delete, the next schema gets the same version number. So only the id shows that it
    /// is new.
    async fn has_changed(&self, round: &CopyRound<'_>, subject: &str) -> Result<bool, LinkerError> {
        if !self.verified_ids.contains_key(subject) && !round.source_subjects.contains(subject) {
            return Ok(false);
        }
        let latest = round.registries.source.latest(subject).await?;
        Ok(latest.is_some_and(|latest| self.id_of(subject, latest.version) != Some(latest.id)))
    }

    fn id_of(&self, subject: &str, version: u32) -> Option<u32> {
        self.verified_ids.get(subject)?.get(&version).copied()
    }

    async fn copy_subject(
        &mut self,
        round: &CopyRound<'_>,
        subject: &str,
        settings: Map<String, Value>,
    ) -> Result<(), LinkerError> {
        let Registries { source, target, .. } = round.registries;
        let versions = source.versions(subject, true).await?;
        if versions.is_empty() {
            return Ok(());
        }
        let on_target = target.versions(subject, true).await?;
        if let Some(verified_ids) = self.verified_ids.get_mut(subject) {
            verified_ids.retain(|version, _| on_target.contains(version));
        }
        // A registry reuses only the highest version numbers, so the search ends at the first version that is
        // unchanged.
        let mut reused = BTreeSet::new();
        for &version in versions.iter().rev() {
            let Some(id) = self.id_of(subject, version) else { continue };
            if source.version(subject, version).await?.is_some_and(|schema| schema.id == id) {
                break;
            }
            reused.insert(version);
        }
        for &version in &versions {
            if self.id_of(subject, version).is_none() || reused.contains(&version) {
                self.import(round, subject, version, 0).await?;
            }
        }
        if self.is_open(round, subject).await? {
            return Ok(());
        }
        // The target may have had every version already, or another family may have released the subject.
        self.begin_import(target, subject, false).await?;
        self.copy_settings(target, subject, settings).await?;
        // A version that the source has deleted permanently is only soft-deleted, so its id still resolves.
        let copied =
            BTreeSet::from_iter(self.verified_ids.get(subject).cloned().unwrap_or_default().into_keys());
        let deleted = &copied - &source.versions(subject, false).await?;
        if !deleted.is_empty() {
            for version in &deleted & &target.versions(subject, false).await? {
                target.soft_delete(subject, version).await?;
            }
        }
        Ok(())
    }

    async fn copy_settings(
        &mut self,
        target: &Registry,
        subject: &str,
        settings: Map<String, Value>,
    ) -> Result<(), LinkerError> {
        if differing_key(&settings, &target.settings(subject).await?).is_none() {
            return Ok(());
        }
        target.set_settings(subject, settings.clone()).await?;
        if let Some(key) = differing_key(&settings, &target.settings(subject).await?) {
            let fix = "upgrade the target's registry, or remove the setting from the source's registry";
            return Err(target.rest().error(format!("the registry does not keep the setting {key}"), fix));
        }
        // Rules and metadata can contain secrets.
        let redacted = settings
            .into_iter()
            .map(|(key, value)| (key, if value.is_object() { "copied".into() } else { value }));
        self.changes
            .push(format!("subject {subject} has the settings {}", Value::Object(redacted.collect())));
        Ok(())
    }

    async fn is_open(&self, round: &CopyRound<'_>, subject: &str) -> Result<bool, LinkerError> {
        let target = &round.registries.target;
        if belongs_to(subject, round.plan) || !(round.has_completed_family || is_topic_subject(subject)) {
            return Ok(false);
        }
        Ok(self.temporarily_importing.contains(subject)
            || !(target.is_importing(subject, true).await?
                || target.versions(subject, true).await?.is_empty()))
    }

    async fn begin_import(
        &mut self,
        target: &Registry,
        subject: &str,
        is_open: bool,
    ) -> Result<(), LinkerError> {
        if is_open {
            self.temporarily_importing.insert(subject.to_owned());
        } else {
            self.verified_ids.entry(subject.to_owned()).or_default();
        }
        if target.is_importing(subject, true).await? { Ok(()) } else { target.begin_import(subject).await }
    }

    /// Whether the target's version is the copy of one that the source has since deleted permanently.
    async fn is_outdated(
        &self,
        round: &CopyRound<'_>,
        subject: &str,
        version: u32,
        on_target: &Schema,
        successor: &Schema,
    ) -> Result<bool, LinkerError> {
        let Registries { source, target, .. } = round.registries;
        // After a restart, the evidence is that only imports have written the subject, and that the source
        // has forgotten the older id.
        Ok(self.id_of(subject, version) == Some(on_target.id)
            || (on_target.id < successor.id
                && target.is_importing(subject, false).await?
                && source.lookup(SchemaRef::Id(on_target.id), subject).await?.is_none()))
    }

    /// Frees a version number. The target may have the last copy of a schema that records use, so another
    /// subject keeps its id.
    async fn archive_version(
        &mut self,
        target: &Registry,
        subject: &str,
        version: u32,
        on_target: &Schema,
    ) -> Result<(), LinkerError> {
        let (archive, id) = (format!("towpath-replaced-{}", on_target.id), on_target.id);
        if target.version(&archive, 1).await?.is_none() {
            self.begin_import(target, &archive, true).await?;
            target.import(&archive, 1, on_target).await?;
        }
        if target.version(&archive, 1).await?.is_none_or(|archived| archived.id != id) {
            return Err(target
                .rest()
                .error(format!("subject {archive} does not have id {id}"), PRESERVE_IDS_FIX));
        }
        target.delete_permanently(subject, version).await?;
        self.changes.push(format!("id {id} is now in subject {archive}, because the source has reused version {version} of {subject}"));
        Ok(())
    }

    /// Imports one version after the versions that it references, and reads it back.
    fn import<'a>(
        &'a mut self,
        round: &'a CopyRound<'a>,
        subject: &'a str,
        version: u32,
        depth: usize,
    ) -> BoxFuture<'a, Result<(), LinkerError>> {
        Box::pin(async move {
            let Registries { source, target, .. } = round.registries;
            if depth > REFERENCE_DEPTH_MAX {
                return Err(source.reference_depth_error(subject));
            }
            // The version may have been deleted permanently since it was listed.
            let Some(schema) = source.version(subject, version).await? else { return Ok(()) };
            if self.id_of(subject, version) == Some(schema.id) {
                return Ok(());
            }
            for reference in schema.references() {
                self.import(round, &reference.subject, reference.version, depth + 1).await?;
            }
            let (id, what) = (SchemaRef::Id(schema.id), format!("version {version} of subject {subject}"));
            let conflict = |problem: String| {
                let fix = "give the target's clients a registry or context without these subjects and ids, and set it \
                           as the target's `schema_registry.url`";
                Err(target.rest().error(problem, fix))
            };
            let (expected, resolved, on_target) = tokio::try_join!(
                source.resolve(id, subject),
                target.resolve(id, subject),
                target.version(subject, version)
            )?;
            if resolved.is_some() && resolved != expected {
                return conflict(format!("id {id} has another schema, so {what} cannot be imported"));
            }
            let is_on_target = on_target.as_ref().is_some_and(|on_target| on_target.id == schema.id);
            let is_open = !is_on_target && self.is_open(round, subject).await?;
            // A record needs only the id, but a reference needs the version.
            if !(is_on_target || (is_open && resolved.is_some() && depth == 0)) {
                if let Some(on_target) = &on_target {
                    if is_open || !self.is_outdated(round, subject, version, on_target, &schema).await? {
                        return conflict(format!("{what} has id {} instead of {id}", on_target.id));
                    }
                    self.archive_version(target, subject, version, on_target).await?;
                }
                self.begin_import(target, subject, is_open).await?;
                target.import(subject, version, &schema).await?;
                self.new_ids.extend(resolved.is_none().then_some(id));
                let (read, resolved) =
                    tokio::try_join!(target.version(subject, version), target.resolve(id, subject))?;
                if read.is_none_or(|read| read.id != schema.id) || resolved != expected {
                    return Err(target.rest().error(
                        format!("{what} was accepted, but id {id} does not resolve to it"),
                        PRESERVE_IDS_FIX,
                    ));
                }
                self.changes.push(format!("{what} has id {id}"));
            }
            self.verified_ids.entry(subject.to_owned()).or_default().insert(version, schema.id);
            Ok(())
        })
    }
}

/// A registry omits the flags that it does not know, and behaves as if they were false.
fn differing_key(wanted: &Map<String, Value>, on_target: &Map<String, Value>) -> Option<String> {
    wanted
        .iter()
        .find(|(key, value)| on_target.get(*key).unwrap_or(&Value::Bool(false)) != *value)
        .map(|(key, _)| key.clone())
}
