//! The Iceberg catalogs in which the service writes tables.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use towpath_plans::model::TopicPattern;
use towpath_wire::client::Secret;
use url::Url;

use super::ServiceConfig;
use crate::error::LinkerError;

/// An embedded catalog, or with `url` a REST catalog.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CatalogConfig {
    /// Without `url`: the folder or bucket of the tables, written like `store` and separate from it. With
    /// `url`: the name of the warehouse, if the REST catalog needs one.
    #[serde(default)]
    pub warehouse: Option<String>,
    /// The base URL of an Iceberg REST catalog, without `/v1`.
    #[serde(default)]
    pub url: Option<String>,
    /// A bearer token for the REST catalog. It is read again for each request.
    #[serde(default)]
    pub token: Option<Secret>,
    /// OAuth client credentials for the REST catalog.
    #[serde(default)]
    pub oauth: Option<CatalogOAuth>,
    /// Signs the requests to the REST catalog with the service's AWS credentials.
    #[serde(default)]
    pub sigv4: Option<CatalogSigV4>,
    /// A PEM file with the CA certificates of the REST catalog. If unset, the system's trust store is used.
    #[serde(default)]
    pub ca: Option<PathBuf>,
    /// The references, as `env:NAME` or `file:PATH`, that a table file may use as its `mask.secret`.
    #[serde(default = "default_mask_secrets")]
    pub mask_secrets: Vec<String>,
    /// Regular expressions for the topics whose tables the role `operator` may draft and apply. Other topics
    /// need an `approver`.
    #[serde(default)]
    pub operator_topics: Vec<TopicPattern>,
}

fn default_mask_secrets() -> Vec<String> {
    vec!["env:MASK_SECRET".to_owned()]
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CatalogOAuth {
    /// The OAuth client ID.
    pub client_id: String,
    /// The client's secret.
    pub client_secret: Secret,
    /// The token endpoint. If unset, the catalog issues the tokens.
    #[serde(default)]
    pub token_url: Option<String>,
    /// The scope to request.
    #[serde(default)]
    pub scope: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CatalogSigV4 {
    /// The AWS region.
    pub region: String,
    /// The signing name, such as `glue` or `s3tables`.
    pub service: String,
}

impl CatalogConfig {
    /// The URL of an embedded catalog's folder or bucket.
    pub fn embedded(&self) -> Option<&str> {
        self.warehouse.as_deref().filter(|_| self.url.is_none())
    }
}

pub(super) fn check(config: &ServiceConfig, place: &str) -> Result<(), LinkerError> {
    let data = std::path::absolute(&config.data).ok().and_then(|path| Url::from_file_path(path).ok());
    let mut taken = vec![("`store`".to_owned(), Url::parse(&config.store).ok()), ("`data`".to_owned(), data)];
    for (name, catalog) in &config.catalogs {
        let invalid = |problem: &str, fix: &str| {
            Err(LinkerError::Config {
                place: format!("{place}: catalogs.{name}"),
                problem: problem.into(),
                fix: fix.into(),
            })
        };
        if !catalog.mask_secrets.iter().all(|it| it.starts_with("env:") || it.starts_with("file:")) {
            return invalid("an entry of `mask_secrets` is not a reference", "use env:NAME or file:PATH");
        }
        let logins = [catalog.token.is_some(), catalog.oauth.is_some(), catalog.sigv4.is_some()];
        if logins.into_iter().filter(|is_set| *is_set).count() > usize::from(catalog.url.is_some()) {
            return invalid(
                "the catalog has a login that it cannot use",
                "set `url`, and only one of `token`, `oauth` and `sigv4`",
            );
        }
        if let Some(url) = &catalog.url {
            if parse(url, &["http", "https"]).is_none_or(|url| url.query().is_some()) {
                return invalid(
                    "`url` is not a base URL",
                    "use http:// or https://, without credentials and without a query",
                );
            }
            continue;
        }
        let Some(warehouse) = catalog.embedded().and_then(|url| parse(url, &["file", "s3", "gs", "az"]))
        else {
            return invalid(
                "`warehouse` is not the URL of a folder or a bucket",
                "use file:///DIR, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX, or set the `url` of a REST catalog",
            );
        };
        // Maintenance deletes every unknown file below a table, so a table named `linker.journal` would
        // destroy the journal.
        if let Some((other, _)) =
            taken.iter().find(|(_, url)| url.as_ref().is_some_and(|url| overlap(url, &warehouse)))
        {
            return invalid(
                &format!("the warehouse overlaps {other}"),
                "give the warehouse a folder or a prefix of its own",
            );
        }
        taken.push((format!("catalog {name}"), Some(warehouse)));
    }
    Ok(())
}

fn parse(url: &str, schemes: &[&str]) -> Option<Url> {
    Url::parse(url).ok().filter(|url| {
        schemes.contains(&url.scheme()) && url.username().is_empty() && url.password().is_none()
    })
}

fn overlap(one: &Url, other: &Url) -> bool {
    let [one_path, other_path] =
        [one, other].map(|url| url.path().split('/').filter(|part| !part.is_empty()));
    (one.scheme(), one.host()) == (other.scheme(), other.host())
        && one_path.zip(other_path).all(|(one, other)| one == other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_catalog_has_one_login_or_a_warehouse_of_its_own() {
        for (catalogs, rejection) in [
            ("a: { warehouse: 's3://b/store2' }, b: { url: 'https://c', token: 'env:T', warehouse: w }", ""),
            ("a: { warehouse: 's3://b' }", "overlaps `store`"),
            ("a: { warehouse: 's3://b/store/lake/' }", "overlaps `store`"),
            ("a: { warehouse: 'file:///var' }", "overlaps `data`"),
            ("a: { warehouse: 's3://c/x' }, b: { warehouse: 's3://c/x/' }", "overlaps catalog a"),
            ("a: { warehouse: 's3://c', mask_secrets: [hunter2] }", "not a reference"),
            ("a: { warehouse: lake }", "not the URL"),
            ("a: { warehouse: 's3://c', token: 'env:T' }", "cannot use"),
            ("a: { url: 'https://ann:secret@c' }", "not a base URL"),
        ] {
            let text =
                format!("clusters: {{}}\nstore: s3://b/store\ndata: /var/data\ncatalogs: {{ {catalogs} }}");
            let error =
                ServiceConfig::parse(&text, "file").err().map(|error| error.to_string()).unwrap_or_default();
            assert!(
                error.contains(rejection) && error.is_empty() == rejection.is_empty(),
                "{catalogs}: {error}"
            );
        }
    }
}
