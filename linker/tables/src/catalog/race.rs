//! Checks that a catalog accepts only one of several commits on the same base. Fencing depends on that.

use futures::future::{BoxFuture, join_all};
use iceberg::TableUpdate;
use iceberg::spec::{NestedField, PrimitiveType, Schema, UnboundPartitionSpec};

use super::Aws;
use crate::snapshot::{self, Change};
use crate::{Catalog, Error, ErrorKind, Result, State, Table};

const RACES: usize = 5;
const COMMITS_PER_RACE: usize = 6;

/// What else a catalog with atomic commits has shown.
#[derive(Debug)]
pub struct Checked {
    /// Whether the service can list and delete the files of a table.
    pub file_access: Result<()>,
}

impl Catalog {
    /// Races commits on a scratch table in `namespace`, and drops that table.
    pub fn check_commits<'a>(&'a self, namespace: &'a str) -> BoxFuture<'a, Result<Checked>> {
        Box::pin(async move {
            let name = format!("{namespace}.towpath_doctor_{:016x}", self.host().env.random_u64());
            let column = NestedField::optional(1, "unused", PrimitiveType::Int.into());
            let schema = Schema::builder().with_fields([column.into()]).build()?;
            let table =
                self.create(&name, schema, UnboundPartitionSpec::default(), &State::default()).await?;
            let file_access = table.storage().check_access(table.metadata().location()).await;
            let raced = self.race(table.clone(), file_access.is_ok()).await;
            let dropped = self.backend.drop_table(table.version()).await;
            // Glue cannot purge a table. Towpath has chosen the location, which ends in the table's random
            // name.
            if self.aws == Some(Aws::Glue) && dropped.is_ok() && file_access.is_ok() {
                for (url, _) in table.storage().list(table.metadata().location()).await? {
                    table.storage().delete(&url).await?;
                }
            }
            raced.and(dropped.map_err(|error| {
                Error::unavailable(
                    format!("cannot drop the scratch table: {}", error.message),
                    format!("drop {name} in the catalog"),
                )
            }))?;
            Ok(Checked { file_access })
        })
    }

    async fn race(&self, mut base: Table, can_delete: bool) -> Result<()> {
        for _ in 0..RACES {
            let mut attempts = Vec::new();
            for _ in 0..COMMITS_PER_RACE {
                attempts.push(snapshot::prepare(&base, &Change::default(), &State::default()).await?);
            }
            let commits: Vec<_> =
                attempts.iter().map(|updates| self.commit(&base, updates.clone())).collect();
            let (mut accepted, mut failure) = (Vec::new(), Error::conflict());
            for (outcome, updates) in join_all(commits).await.into_iter().zip(attempts) {
                match outcome {
                    Ok(table) => accepted.push(table),
                    Err(error) if error.kind != ErrorKind::Conflict => failure = error,
                    Err(_) if !can_delete => {}
                    // A purge would not find the manifest list of a commit that lost.
                    Err(_) => {
                        for update in updates {
                            if let TableUpdate::AddSnapshot { snapshot } = update {
                                base.storage().delete(snapshot.manifest_list()).await?;
                            }
                        }
                    }
                }
            }
            if accepted.len() > 1 {
                return Err(Error::rejected(
                    format!(
                        "the catalog accepted {} of {COMMITS_PER_RACE} conflicting commits, so it can lose commits and cannot fence a writer",
                        accepted.len()
                    ),
                    "use a catalog with atomic commits; the embedded catalog needs a store with conditional writes",
                ));
            }
            base = accepted.pop().ok_or(failure)?;
        }
        Ok(())
    }
}
