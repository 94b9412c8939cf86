//! Says what will not work for a table in its catalog, before the table's file is applied. It changes
//! nothing.

use futures::future::BoxFuture;
use towpath_plans::model::{format_rounded, format_size};
use towpath_plans::table::{Maintenance, TableFile};

use super::{Aws, Name};
use crate::storage::Storage;
use crate::{Catalog, Error, Result, Table};

/// By default, S3 Tables keeps a snapshot for 120 hours.
const SNAPSHOT_AGE_MS: u64 = 120 * 3_600_000;

/// Estimates what a commit adds to the metadata. A snapshot has the position of each partition.
pub(super) fn snapshot_bytes(partitions: usize) -> u64 {
    1_500 + 60 * partitions as u64
}

impl Catalog {
    /// Returns warnings. `partitions` are those of the topic.
    ///
    /// # Errors
    /// The table does not exist yet, and could not be created or maintained.
    pub fn preflight<'a>(
        &'a self,
        file: &'a TableFile,
        existing: Option<&'a Table>,
        partitions: usize,
    ) -> BoxFuture<'a, Result<Vec<String>>> {
        Box::pin(async move {
            let mut warnings = Vec::new();
            if self.is_table_bucket() {
                warnings = check_table_bucket(file, existing)?;
            } else if !self.is_embedded {
                warnings.extend(self.check_location(file, existing).await?);
            }
            warnings.extend(self.aws.and_then(|aws| check_growth(aws, file, partitions)));
            Ok(warnings)
        })
    }

    async fn check_location(&self, file: &TableFile, existing: Option<&Table>) -> Result<Option<String>> {
        if let Some(table) = existing {
            let access = table.storage().check_access(table.metadata().location()).await;
            return Ok(access.err().map(|error| error.to_string()));
        }
        let Some(location) = self.backend.new_location(&Name::parse(&file.table)?).await? else {
            return Ok(None);
        };
        let storage = Storage::new(self.clients.clone());
        // Maintenance deletes the files that the table does not refer to, and Glue keeps the files of a
        // dropped table.
        if matches!(storage.has_objects(&location).await, Ok(true)) {
            return Err(Error::rejected(
                format!("{location} contains files, but no table of this catalog"),
                "choose another table name, or move those files away",
            ));
        }
        let access = storage.check_access(&location).await;
        Ok(access.err().map(|error| format!("unless the catalog vends other credentials, {error}")))
    }
}

fn check_table_bucket(file: &TableFile, existing: Option<&Table>) -> Result<Vec<String>> {
    if [file.namespace(), file.name()].iter().any(|name| name.starts_with('_') || name.ends_with('_'))
        || file.namespace().starts_with("aws")
    {
        return Err(Error::rejected(
            format!("S3 Tables does not accept the name {}", file.table),
            "begin and end both parts with a letter or digit, and do not begin the namespace with aws",
        ));
    }
    let mut warnings = vec![
        "an erasure in S3 Tables is at best inconclusive, and a stricter mask keeps its alarm, because Towpath \
         cannot check that AWS has deleted the earlier files"
            .to_owned(),
    ];
    if file.maintenance == Maintenance::Towpath {
        let error = Error::rejected(
            "Towpath cannot maintain a table in S3 Tables, which lets no client list or delete objects",
            "set `maintenance: external` in the table's file, which rules out `retention`",
        );
        if existing.is_none() {
            return Err(error);
        }
        warnings.push(error.to_string());
    }
    let mut columns = existing.iter().flat_map(|table| table.schema().field_id_to_name_map().values());
    if columns.any(|name| name.contains(char::is_uppercase)) {
        warnings.push(
            "Athena and Glue cannot read this table, because a column's name has capitals; a new table has none"
                .to_owned(),
        );
    }
    Ok(warnings)
}

/// Towpath's own maintenance expires snapshots before the metadata reaches the limit.
fn check_growth(aws: Aws, file: &TableFile, partitions: usize) -> Option<String> {
    let snapshots = (aws.metadata_bytes_alarm() / snapshot_bytes(partitions)).max(1);
    let lasts_ms = snapshots.saturating_mul(file.commit_interval_ms);
    if file.maintenance == Maintenance::Towpath || lasts_ms >= SNAPSHOT_AGE_MS {
        return None;
    }
    Some(format!(
        "{} limits a table's metadata to {}, which suffices for the snapshots of about {}; let the catalog expire \
         them sooner, or set `commit_interval: {}m` to keep five days",
        aws.name(),
        format_size(aws.metadata_bytes_max()),
        format_rounded(lasts_ms),
        SNAPSHOT_AGE_MS.div_ceil(snapshots).div_ceil(60_000),
    ))
}
