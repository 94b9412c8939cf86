//! `schemas: copy`: imports subjects from the source's registry into the target's, with their ids and versions.
//!
//! Two registries that both assign ids would sooner or later give one id to two schemas. So an imported subject stays in the mode
//! IMPORT until the family ends: clients can look up its versions on the target, and register new ones only on the source. The
//! source's registry is never written to, and has every schema that a rollback needs.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::BoxFuture;
use towpath_wire::schema_id::SchemaRef;

use super::Registries;
use super::registry::REFERENCE_DEPTH_MAX;
use crate::error::LinkerError;

/// What has been copied since the service started. The registries are the only durable state.
#[derive(Default)]
pub(super) struct Copier {
    /// The versions that were read back from the target, by subject. This includes referenced subjects.
    verified: BTreeMap<String, BTreeSet<u32>>,
    /// The subjects whose latest copy has not failed or been interrupted.
    finished: BTreeSet<String>,
    /// What was changed on the target and is not in the evidence yet, each in a sentence.
    pub changes: Vec<String>,
    /// Whether the family has ended. Another copy would restore the mode IMPORT.
    pub is_released: bool,
}

impl Copier {
    /// The subjects of which a version is on the target.
    pub fn subjects(&self) -> BTreeSet<String> {
        self.verified.keys().cloned().collect()
    }

    /// Imports the new versions of a subject. `thorough` also checks that the target still has the older versions, and copies
    /// settings and soft deletes.
    pub async fn follow(
        &mut self,
        registries: &Registries,
        subject: &str,
        thorough: bool,
    ) -> Result<(), LinkerError> {
        let Registries { source, target, .. } = registries;
        let versions = source.versions(subject, true).await?;
        let is_new = self.verified.get(subject).is_none_or(|verified| !versions.is_subset(verified));
        if versions.is_empty() || (!is_new && !thorough && self.finished.contains(subject)) {
            return Ok(());
        }
        self.finished.remove(subject);
        let present = target.versions(subject, true).await?;
        if let Some(verified) = self.verified.get_mut(subject) {
            verified.retain(|version| present.contains(version));
        }
        for version in &versions {
            self.import(registries, subject, *version, 0).await?;
        }
        // The target may have had every version already, or another family may have released the subject.
        if !target.is_importing(subject, true).await? {
            target.begin_import(subject).await?;
        }
        let (settings, present) =
            (source.compatibility(subject).await?, target.compatibility(subject).await?);
        if settings.iter().any(|(key, value)| present.get(key) != Some(value)) {
            let listed = serde_json::Value::from(settings.clone());
            target.set_compatibility(subject, settings).await?;
            self.changes.push(format!("subject {subject} has the settings {listed}"));
        }
        let deleted = &versions - &source.versions(subject, false).await?;
        if !deleted.is_empty() {
            for version in &deleted & &target.versions(subject, false).await? {
                target.soft_delete(subject, version).await?;
            }
        }
        self.finished.insert(subject.to_owned());
        Ok(())
    }

    /// Imports one version after the versions that it references, and reads it back.
    fn import<'a>(
        &'a mut self,
        registries: &'a Registries,
        subject: &'a str,
        version: u32,
        depth: usize,
    ) -> BoxFuture<'a, Result<(), LinkerError>> {
        Box::pin(async move {
            let Registries { source, target, .. } = registries;
            if self.verified.get(subject).is_some_and(|verified| verified.contains(&version)) {
                return Ok(());
            }
            if depth > REFERENCE_DEPTH_MAX {
                return Err(source.too_deep(subject));
            }
            // It has been deleted permanently since it was listed.
            let Some(schema) = source.version(subject, version).await? else { return Ok(()) };
            for reference in schema.references() {
                self.import(registries, &reference.subject, reference.version, depth + 1).await?;
            }
            let (id, what) = (SchemaRef::Id(schema.id), format!("version {version} of subject {subject}"));
            let conflict = |problem: String| {
                let fix = "give the target's clients a registry or context without these subjects and ids, and set it \
                           as the target's `schema_registry.url`";
                Err(target.rest().error(problem, fix))
            };
            let expected = source.resolve(id, subject).await?;
            if target.resolve(id, subject).await?.is_some_and(|present| Some(present) != expected) {
                return conflict(format!("id {id} has another schema, so {what} cannot be imported"));
            }
            match target.version(subject, version).await? {
                Some(present) if present.id == schema.id => {}
                Some(present) => return conflict(format!("{what} has id {} instead of {id}", present.id)),
                None => {
                    if !target.is_importing(subject, true).await? {
                        target.begin_import(subject).await?;
                    }
                    self.verified.entry(subject.to_owned()).or_default();
                    target.import(subject, version, &schema).await?;
                    let has_id =
                        target.version(subject, version).await?.is_some_and(|read| read.id == schema.id);
                    if !has_id || target.resolve(id, subject).await? != expected {
                        return Err(target.rest().error(
                            format!("{what} was accepted, but id {id} does not resolve to it"),
                            "use a registry that keeps ids in the mode IMPORT, or let both clusters share one registry",
                        ));
                    }
                    self.changes.push(format!("{what} has id {id}"));
                }
            }
            self.verified.entry(subject.to_owned()).or_default().insert(version);
            Ok(())
        })
    }
}
