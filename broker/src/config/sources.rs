//! The key `sources:`: the clusters to which the broker forwards clients.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use towpath_wire::client::Security;

/// A cluster that topics are mirrored from, as the broker's file names it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SourceConfig {
    /// The source's bootstrap servers: `HOST:PORT`, separated by commas. It may be omitted if `properties`
    /// has them.
    #[serde(default)]
    pub bootstrap: String,
    /// A `client.properties` file of a Java or librdkafka client, instead of `security`. Rotated credentials
    /// take effect without a restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub properties: Option<PathBuf>,
    /// The broker's principal in this cluster's ACLs, as `User:NAME`. Set it if the SASL login does not
    /// determine that name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub principal: Option<String>,
    /// How the broker connects and authenticates to the source.
    #[serde(default)]
    pub security: Security,
}
