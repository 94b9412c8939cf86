//! The settings of a separate WAL store or of a destination of backups, which may be in another account or at
//! another endpoint than the broker's main store.

use std::collections::BTreeMap;

use super::process_environment;

const WAL: &str = "TOWPATH_WAL_";
const BACKUP: &str = "TOWPATH_BACKUP_";
const AZURE_CONNECTION: &str = "AZURE_STORAGE_CONNECTION_STRING";
const AZURE_ACCOUNTS: [&str; 2] = ["AZURE_STORAGE_ACCOUNT_NAME", "AZURE_STORAGE_ACCOUNT"];
const AZURE_ENDPOINTS: [&str; 2] = ["AZURE_STORAGE_ENDPOINT", "AZURE_ENDPOINT"];
/// Unlike an identity, these credentials are valid for only one account.
const AZURE_KEYS: [&str; 6] = [
    "AZURE_STORAGE_KEY",
    "AZURE_STORAGE_ACCOUNT_KEY",
    "AZURE_STORAGE_ACCESS_KEY",
    "AZURE_STORAGE_MASTER_KEY",
    "AZURE_STORAGE_SAS_KEY",
    "AZURE_STORAGE_SAS_TOKEN",
];

/// The process's environment, in which each `TOWPATH_WAL_NAME` replaces `NAME`. An empty value removes the
/// variable.
pub fn wal_store_environment(url: &str) -> Vec<(String, String)> {
    with_overrides(WAL, url, process_environment())
}

/// As [`wal_store_environment`], with `TOWPATH_BACKUP_NAME`.
pub fn backup_environment(url: &str) -> Vec<(String, String)> {
    with_overrides(BACKUP, url, process_environment())
}

fn with_overrides(prefix: &str, url: &str, environment: Vec<(String, String)>) -> Vec<(String, String)> {
    let mut all = BTreeMap::from_iter(environment.clone());
    if let Some(bucket) = url.strip_prefix("s3://").and_then(|rest| rest.split('/').next()) {
        // AWS reserves this suffix for directory buckets, which need sessions and a zonal endpoint.
        let is_express = bucket.ends_with("--x-s3");
        all.insert("AWS_S3_EXPRESS".to_owned(), is_express.to_string());
        if is_express {
            all.retain(|name, _| !name.starts_with("AWS_ENDPOINT"));
        }
    }
    if url.starts_with("az://") {
        leave_azure_account(prefix, &mut all);
    }
    for (name, value) in environment {
        all.extend(name.strip_prefix(prefix).map(|name| (name.to_owned(), value)));
    }
    all.into_iter().filter(|(name, value)| !value.is_empty() && !name.starts_with(prefix)).collect()
}

/// If the store has its own account, removes the endpoint and the keys of the main account. The store
/// stays in the same Azure cloud, because an account with its name in another cloud belongs to somebody else.
fn leave_azure_account(prefix: &str, all: &mut BTreeMap<String, String>) {
    let account = azure_setting(all, prefix, &AZURE_ACCOUNTS, "AccountName");
    if account.is_none() || account == azure_setting(all, "", &AZURE_ACCOUNTS, "AccountName") {
        return;
    }
    let endpoint = azure_setting(all, "", &AZURE_ENDPOINTS, "BlobEndpoint").unwrap_or_default();
    let suffix = match endpoint.split_once(".blob.") {
        Some((_, suffix)) => Some(suffix.trim_end_matches('/').to_owned()),
        None => azure_setting(all, "", &[], "EndpointSuffix"),
    };
    for name in AZURE_ACCOUNTS.into_iter().chain(AZURE_ENDPOINTS).chain(AZURE_KEYS).chain([AZURE_CONNECTION])
    {
        all.remove(name);
    }
    if let Some(suffix) = suffix {
        all.insert(AZURE_CONNECTION.to_owned(), format!("EndpointSuffix={suffix}"));
    }
}

/// The first of the variables `names` that is set, or else the part `key` of the connection string.
fn azure_setting(all: &BTreeMap<String, String>, prefix: &str, names: &[&str], key: &str) -> Option<String> {
    let variable =
        |name: &str| all.get(&format!("{prefix}{name}")).filter(|value| !value.is_empty()).cloned();
    if let Some(value) = names.iter().copied().find_map(variable) {
        return Some(value);
    }
    let connection = variable(AZURE_CONNECTION)?;
    let mut parts = connection.split(';').filter_map(|part| part.trim().split_once('='));
    parts.find(|(name, _)| name.eq_ignore_ascii_case(key)).map(|(_, value)| value.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_azure_account_inherits_the_cloud_but_not_the_endpoint_or_the_key() {
        let owned = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
        for main in [
            ("AZURE_STORAGE_ENDPOINT", "https://main.blob.cloud.example/"),
            (
                AZURE_CONNECTION,
                "AccountName=main;AccountKey=a2V5;BlobEndpoint=https://main.blob.cloud.example",
            ),
            (AZURE_CONNECTION, "AccountName=main;EndpointSuffix=cloud.example"),
        ] {
            let given = [main, ("AZURE_STORAGE_KEY", "a2V5"), ("TOWPATH_WAL_AZURE_STORAGE_ACCOUNT", "fast")];
            assert_eq!(
                with_overrides(WAL, "az://wal/shop", given.map(owned).into()),
                [("AZURE_STORAGE_ACCOUNT", "fast"), (AZURE_CONNECTION, "EndpointSuffix=cloud.example")]
                    .map(owned)
            );
            assert_eq!(with_overrides(WAL, "az://wal/shop", vec![owned(main)]), [owned(main)]);
        }
    }

    #[test]
    fn prefixed_variables_replace_or_remove_others_and_a_directory_bucket_is_recognized() {
        let owned = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
        let given = [
            ("TOWPATH_WAL_B", "wal"),
            ("B", "main"),
            ("C", "both"),
            ("D", "main"),
            ("TOWPATH_WAL_D", ""),
            ("AWS_ENDPOINT_URL", "regional"),
        ];
        assert_eq!(
            with_overrides(WAL, "s3://wal--use1-az4--x-s3/shop", given.map(owned).into()),
            [("AWS_S3_EXPRESS", "true"), ("B", "wal"), ("C", "both")].map(owned)
        );
    }
}
