//! `table draft` and `table apply`: checks a file against the topic and the existing table, and makes it the
//! table's file.

use std::sync::Arc;

use towpath_api::{Request, TableDraft, TableDraftBody, TablePreview};
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::Operation;
use towpath_linker_base::state::tables::{TableActivity, TableChange, TableRecord};
use towpath_plans::OperationKind;
use towpath_plans::table::TableFile;
use towpath_plans::transition::LinkState;
use towpath_tables::{Error, Result};

use super::{Context, ManagedTable, Tables, refused};

impl Tables {
    /// Whether `operator_topics` of the catalog, or without a name of any catalog, has the topic.
    pub(crate) fn is_open_to_operators(&self, catalog: Option<&str>, topic: &str) -> bool {
        self.context.connections.config.catalogs.iter().any(|(name, config)| {
            catalog.is_none_or(|wanted| wanted == name)
                && config.operator_topics.iter().any(|pattern| pattern.matches(topic))
        })
    }

    pub async fn draft(&self, body: TableDraftBody) -> Result<TableDraft, LinkerError> {
        let context = self.context.clone();
        self.context
            .isolated(Box::pin(async move { context.connections.draft(&body).await }))
            .await
            .map_err(refused)
    }

    pub async fn preview(&self, file: TableFile) -> Result<TablePreview, LinkerError> {
        let context = self.context.clone();
        self.context
            .isolated(Box::pin(async move { Ok(context.check(file).await?.1) }))
            .await
            .map_err(refused)
    }
}

impl Context {
    /// Returns the file with the cluster that the table really reads.
    async fn check(&self, mut file: TableFile) -> Result<(TableFile, TablePreview)> {
        let (name, mut notes) = (file.table.clone(), Vec::new());
        if self.families.was_linked(&name) {
            return Err(Error::rejected(
                format!("{name} is the name of a family and of its evidence"),
                "give the table another name",
            ));
        }
        let existing = self.existing(&name).await?;
        if let Some(applied) = &existing {
            keep_event_types(&mut file, applied);
            let change = file.change_from(&applied.file).map_err(|it| {
                let again = "to start from scratch, remove the table, and delete its folder or drop it from its REST catalog";
                Error::rejected(it.message, format!("{}; {again}", it.fix))
            })?;
            if change.stricter {
                notes.push(
                    "the mask is stricter: existing files are rewritten, which cannot be undone".to_owned(),
                );
            }
            if change.wider {
                notes.push("only later rows have the added fields and event types".to_owned());
            }
            if file.retention_ms.is_some_and(|new| applied.file.retention_ms.is_none_or(|old| new < old)) {
                notes.push(
                    "the retention is shorter: older rows are deleted, which cannot be undone".to_owned(),
                );
            }
            notes.extend(keep_cluster(&mut file, applied));
        }
        notes.extend(self.journal.with(|recorded| {
            let completed =
                recorded.families.values().filter(|family| family.link.state == LinkState::Completed);
            let plan = completed
                .map(|it| &it.linked.plan)
                .find(|plan| plan.source == file.cluster && plan.mirrors(&file.topic))?;
            Some(format!(
                "warning: family {} has migrated this topic from {} to {}",
                plan.family, plan.source, plan.target
            ))
        }));
        let mut preview = self.connections.preview(&file, existing.as_ref().map(|it| &*it.file)).await?;
        if file.keeps_any_event_type()
            && let Some(mask) = &mut file.mask
        {
            mask.event_types.extend(preview.event_types.iter().cloned());
        }
        if let Some(types) = file.event_types() {
            let types = Vec::from_iter(types.iter().map(String::as_str)).join(", ");
            notes.push(format!(
                "the mask applies to {types}; list other types in mask.event_types to store them"
            ));
        }
        preview.notes.extend(notes);
        Ok((file, preview))
    }

    /// `None` if the name is free: the table was never created, or it was removed and its data is gone.
    async fn existing(&self, name: &str) -> Result<Option<TableRecord>> {
        let Some(record) = self.journal.with(|recorded| recorded.tables.get(name).cloned()) else {
            return Ok(None);
        };
        if record.activity != TableActivity::Removed && record.location.is_some() {
            return Ok(Some(record));
        }
        if !self.connections.config.catalogs.contains_key(&record.file.catalog) {
            return Ok(None);
        }
        Ok(self.connections.catalog(&record.file.catalog)?.load(name).await?.map(|_| record))
    }
}

/// A file in version control still names the source after a migration, and applying it must not move the
/// table back.
fn keep_cluster(file: &mut TableFile, applied: &TableRecord) -> Option<String> {
    let named = std::mem::replace(&mut file.cluster, applied.file.cluster.clone());
    (named != file.cluster).then(|| {
        format!("the table reads {}, not {named}; only `towpath table move` changes that", file.cluster)
    })
}

/// Applying the same file again must not admit the event types that have appeared since.
fn keep_event_types(file: &mut TableFile, applied: &TableRecord) {
    if let (Some(mask), Some(types)) = (&mut file.mask, applied.file.event_types())
        && mask.event_types.is_empty()
    {
        mask.event_types.clone_from(types);
    }
}

impl ManagedTable {
    /// Journals the file. Returns whether it differs from the table's file.
    pub(super) async fn apply(
        &self,
        file: TableFile,
        request: &Request,
        operation: &Operation,
    ) -> Result<bool> {
        if let Ok(applied) = self.unless_removed() {
            let mut kept = file.clone();
            let note = applied.location.as_ref().and_then(|_| keep_cluster(&mut kept, &applied));
            keep_event_types(&mut kept, &applied);
            if kept == *applied.file && !kept.keeps_any_event_type() {
                note.into_iter().for_each(|note| operation.step(None, note));
                return Ok(false);
            }
        }
        // A diff must not compare one file's rules with the rows of another.
        let _scanning = self.scanning.lock().await;
        let mut turn = self.turn().await;
        let (file, preview) = self.context.check(file).await?;
        preview.notes.iter().for_each(|note| operation.step(None, note));
        if self.unless_removed().is_ok_and(|applied| *applied.file == file) {
            return Ok(false);
        }
        if request.dry_run {
            return Ok(true);
        }
        let cluster_id = self.reader(&file.cluster, &file).await?.client.cluster_id();
        let mut secret = [0; 32];
        self.context.env.fill(&mut secret);
        self.record_request(OperationKind::TableApply, request).await?;
        turn.close();
        self.journal(TableChange::Applied {
            file: Arc::new(file),
            actor: request.actor.clone(),
            cluster_id,
            secret,
        })
        .await?;
        self.observed.lock().schedule.write_now();
        turn.writer().await.map_err(|error| Error {
            message: format!("the file is applied, but the table cannot be opened yet: {}", error.message),
            ..error
        })?;
        Ok(true)
    }
}
