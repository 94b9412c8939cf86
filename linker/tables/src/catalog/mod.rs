//! Catalogs: they find a table's current metadata, and replace it atomically. They never retry a commit on
//! newer metadata, because only the writer knows whether that is safe.

mod auth;
mod aws;
#[cfg(test)]
mod aws_mock;
#[cfg(test)]
mod aws_tests;
mod embedded;
mod long_comments;
mod preflight;
mod race;
mod rest;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use async_trait::async_trait;
use futures::future::BoxFuture;
use iceberg::TableUpdate;
use iceberg::spec::{Schema, TableMetadata, UnboundPartitionSpec};

pub use self::auth::{RestAuth, Secret};
use self::aws::Aws;
pub use self::race::Checked;
pub use self::rest::RestSettings;
use crate::rows::Rules;
use crate::state::STATE_KEY;
use crate::storage::{Clients, Storage};
use crate::{Error, Host, Result, State, Table};

#[derive(Clone)]
pub struct Catalog {
    backend: Arc<dyn Backend>,
    clients: Arc<Clients>,
    is_embedded: bool,
    pub(crate) aws: Option<Aws>,
}

#[derive(Clone)]
struct Name {
    namespace: String,
    table: String,
}

#[derive(Clone)]
pub(crate) struct Version {
    name: Name,
    pub metadata: TableMetadata,
    /// The URL of the metadata file.
    pub location: String,
    pub storage: Storage,
}

struct Creation {
    schema: Schema,
    spec: UnboundPartitionSpec,
    properties: std::collections::HashMap<String, String>,
}

#[async_trait]
trait Backend: Send + Sync {
    async fn load(&self, name: &Name) -> Result<Option<Version>>;

    /// The location of a new table, if the catalog leaves the choice to its client.
    async fn new_location(&self, _name: &Name) -> Result<Option<String>> {
        Ok(None)
    }

    async fn create(&self, name: &Name, creation: Creation) -> Result<Version>;

    /// Applies the updates unless the table has changed since `base`. Even a conflict does not prove that
    /// they were not applied: a proxy or the store's client may have sent the request twice.
    async fn commit(&self, base: &Version, updates: Vec<TableUpdate>) -> Result<Version>;

    /// Finishes a commit that reported an error but was applied.
    async fn publish(&self, _current: &Version) -> Result<()> {
        Ok(())
    }

    /// Deletes the metadata files before `current`, if they are ours to delete.
    async fn purge_versions(&self, _current: &Version) -> Result<()> {
        Ok(())
    }

    async fn drop_table(&self, table: &Version) -> Result<()>;
}

impl Name {
    /// Both parts become segments of paths and URLs.
    fn parse(name: &str) -> Result<Name> {
        let is_plain =
            |part: &str| !part.is_empty() && part.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        match name.split_once('.') {
            Some((namespace, table)) if is_plain(namespace) && is_plain(table) => {
                Ok(Name { namespace: namespace.to_owned(), table: table.to_owned() })
            }
            _ => Err(Error::rejected(
                format!("'{name}' is not a table name"),
                "use NAMESPACE.NAME, with letters, digits and underscores",
            )),
        }
    }
}

impl Catalog {
    pub fn embedded(host: Host, warehouse: &str) -> Result<Catalog> {
        let clients = Clients::new(host);
        let backend = Arc::new(embedded::Embedded::new(&clients, warehouse)?);
        Ok(Catalog { backend, clients, is_embedded: true, aws: None })
    }

    pub fn rest(host: Host, settings: RestSettings) -> Result<Catalog> {
        let clients = Clients::new(host);
        let aws = Aws::of(&settings);
        let backend = Arc::new(rest::Rest::new(&clients, settings)?);
        Ok(Catalog { backend, clients, is_embedded: false, aws })
    }

    pub fn is_embedded(&self) -> bool {
        self.is_embedded
    }

    /// Whether the tables are in S3 Tables, where only AWS can list and delete their files.
    pub fn is_table_bucket(&self) -> bool {
        self.aws == Some(Aws::S3Tables)
    }

    /// Whether Towpath can create a table in a namespace that does not exist yet.
    pub fn creates_namespaces(&self) -> bool {
        self.aws != Some(Aws::Glue)
    }

    /// Glue and Athena reject a table of S3 Tables that has capitals in the name of a column.
    pub fn adapt(&self, mut rules: Rules) -> Rules {
        rules.lowers_names = self.is_table_bucket();
        rules
    }

    /// Loads `NAMESPACE.NAME` for reading, without fencing its writer.
    pub fn load<'a>(&'a self, table: &'a str) -> BoxFuture<'a, Result<Option<Table>>> {
        Box::pin(async move {
            let version = self.backend.load(&Name::parse(table)?).await?;
            Ok(version.map(|version| Table::new(self, version)))
        })
    }

    pub(crate) fn host(&self) -> &Host {
        &self.clients.host
    }

    /// The catalog may renumber the fields.
    pub(crate) async fn create(
        &self,
        table: &str,
        schema: Schema,
        spec: UnboundPartitionSpec,
        state: &State,
    ) -> Result<Table> {
        let state = serde_json::to_string(state)?;
        let properties = [
            (STATE_KEY, state.as_str()),
            ("write.parquet.compression-codec", "zstd"),
            ("write.metadata.delete-after-commit.enabled", "true"),
            ("write.metadata.previous-versions-max", "10"),
        ];
        let properties = properties.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let version =
            self.backend.create(&Name::parse(table)?, Creation { schema, spec, properties }).await?;
        Ok(Table::new(self, version))
    }

    pub(crate) async fn commit(&self, base: &Table, updates: Vec<TableUpdate>) -> Result<Table> {
        Ok(Table::new(self, self.backend.commit(base.version(), updates).await?))
    }

    pub(crate) async fn publish(&self, current: &Table) -> Result<()> {
        self.backend.publish(current.version()).await
    }

    pub(crate) async fn purge_versions(&self, current: &Table) -> Result<()> {
        self.backend.purge_versions(current.version()).await
    }
}
