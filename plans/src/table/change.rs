//! Which edits of a table file can be applied to an existing table, and what they mean for its rows.

use serde::{Deserialize, Serialize};

use super::{Column, ColumnType, Mask, TableFile, Treatment};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The mask hides something that existing rows contain, so their files must be rewritten.
    pub stricter: bool,
    /// The columns or the event types differ, or the mask allows another field. Only later rows are affected.
    pub wider: bool,
}

/// An edit that needs a new table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Conflict {
    pub message: String,
    pub fix: String,
}

impl TableFile {
    /// Does not compare `cluster`, because a table may have moved since its file was written.
    pub fn change_from(&self, applied: &TableFile) -> Result<Change, Conflict> {
        let conflict = |cause: String| Conflict {
            message: format!("table {} exists, and {cause}", self.table),
            fix: "undo this edit, or change `table` to create a second table from the topic".to_owned(),
        };
        let fixed = [
            ("topic", self.topic == applied.topic),
            ("catalog", self.catalog == applied.catalog),
            ("mode", self.mode == applied.mode),
            ("format", self.format == applied.format),
            ("partition_by", self.partition_by == applied.partition_by),
            ("erase.column", self.erase.column == applied.erase.column),
        ];
        if let Some((key, _)) = fixed.iter().find(|(_, is_same)| !is_same) {
            return Err(conflict(format!("its {key} cannot change")));
        }
        if let Some(removed) =
            applied.erase.other_columns.iter().find(|it| !self.erase.other_columns.contains(it))
        {
            return Err(conflict(format!("{removed} cannot be removed from its erase.column")));
        }
        // Applying an old copy of the file must not start to store personal data.
        if applied.mask.is_some() && self.mask.is_none() {
            return Err(conflict("its mask cannot be removed".to_owned()));
        }
        let mut change = Change {
            stricter: applied.mask.is_none() && self.mask.is_some(),
            wider: self.columns != applied.columns || self.event_types() != applied.event_types(),
        };
        for path in self.allowed().chain(applied.allowed()) {
            let (before, now) = (applied.treatment(path), self.treatment(path));
            if (before, now) == (Treatment::Hash, Treatment::Keep) {
                return Err(conflict(format!("{path} is hashed in its rows, so it cannot be kept")));
            }
            if before != now && self.partition_by.iter().any(|field| field.column == *path) {
                return Err(conflict(format!("{path} determines its partitions, so it cannot be masked")));
            }
            change.stricter |= now > before;
            change.wider |= now < before;
        }
        Ok(change)
    }

    /// The rules that describe rows which were written with this file, and rewritten for the mask of `later`.
    pub fn restricted_by(&self, later: &TableFile) -> TableFile {
        let Some(mask) = &later.mask else { return self.clone() };
        let with = |treatment: Treatment| {
            let paths = later.allowed();
            paths
                .filter(|path| self.treatment(path).max(later.treatment(path)) == treatment)
                .cloned()
                .collect()
        };
        let mask = Mask {
            secret: mask.secret.clone(),
            hash: with(Treatment::Hash),
            keep: with(Treatment::Keep),
            event_types: self.event_types().cloned().unwrap_or_default(),
        };
        TableFile { mask: Some(mask), ..self.clone() }
    }

    /// Removes the `columns` of which the mask stores nothing. The rows stay the same, and a name can be
    /// personal data.
    pub fn forget_dropped_columns(&mut self) {
        if self.mask.is_some() {
            let allowed = Vec::from_iter(self.allowed().map(|path| format!("{path}.")));
            retain_allowed(&mut self.columns, "", &allowed);
        }
    }

    /// The paths that the mask lists.
    pub fn allowed(&self) -> impl Iterator<Item = &String> {
        self.mask.iter().flat_map(|mask| mask.hash.iter().chain(&mask.keep))
    }
}

/// `parent` and the `allowed` paths end with a dot.
fn retain_allowed(columns: &mut Vec<Column>, parent: &str, allowed: &[String]) {
    columns.retain_mut(|column| {
        let (mut path, mut kind) = (format!("{parent}{}.", column.name), &mut column.kind);
        let is_allowed = allowed.iter().any(|allowed| allowed.starts_with(&path));
        loop {
            match kind {
                ColumnType::List(element) => kind = element,
                ColumnType::Map(value) => {
                    path += "value.";
                    kind = value;
                }
                ColumnType::Struct(fields) => break retain_allowed(fields, &path, allowed),
                _ => break,
            }
        }
        is_allowed
    });
}
