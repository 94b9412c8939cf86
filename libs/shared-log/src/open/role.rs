//! The settings of a separate WAL store or of a destination of backups, which may be in another account or at
//! another endpoint than the broker's main store.

use std::collections::BTreeMap;

use towpath_env::Problem;

use super::process_environment;

const WAL: &str = "TOWPATH_WAL_";
const BACKUP: &str = "TOWPATH_BACKUP_";
const AWS_KEYS: [&str; 4] = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_TOKEN"];
const GOOGLE_KEYS: [&str; 4] = [
    "GOOGLE_SERVICE_ACCOUNT",
    "GOOGLE_SERVICE_ACCOUNT_PATH",
    "GOOGLE_SERVICE_ACCOUNT_KEY",
    "GOOGLE_BEARER_TOKEN",
];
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

/// Each variable that names an identity, with the variables that would take precedence over it, or mix with it.
const DISPLACED: [(&str, &[&str]); 12] = [
    ("AWS_ACCESS_KEY_ID", &AWS_KEYS),
    ("AWS_ROLE_ARN", &AWS_KEYS),
    ("AWS_PROFILE", &AWS_KEYS),
    ("AWS_PROFILE", &["AWS_ROLE_ARN", "AWS_WEB_IDENTITY_TOKEN_FILE"]),
    ("AWS_SHARED_CREDENTIALS_FILE", &AWS_KEYS),
    ("AWS_SHARED_CREDENTIALS_FILE", &["AWS_ROLE_ARN", "AWS_WEB_IDENTITY_TOKEN_FILE"]),
    ("GOOGLE_APPLICATION_CREDENTIALS", &GOOGLE_KEYS),
    ("GOOGLE_SERVICE_ACCOUNT_KEY", &GOOGLE_KEYS),
    ("AZURE_STORAGE_SAS_TOKEN", &AZURE_KEYS),
    ("AZURE_CLIENT_ID", &AZURE_KEYS),
    ("AZURE_CLIENT_SECRET", &AZURE_KEYS),
    ("AZURE_CLIENT_SECRET", &["AZURE_FEDERATED_TOKEN_FILE"]),
];

/// What a store is used for. This selects its environment variables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreRole {
    Main,
    /// `TOWPATH_WAL_NAME` replaces the variable `NAME`. An empty value removes that variable.
    Wal,
    /// Likewise, with `TOWPATH_BACKUP_NAME`.
    Backup,
}

impl StoreRole {
    /// The environment of the store at `url`, derived from that of the process.
    pub fn environment(self, url: &str) -> Vec<(String, String)> {
        match self.prefix() {
            Some(prefix) => with_overrides(prefix, url, process_environment()),
            None => process_environment(),
        }
    }

    /// Makes the fix name the variables of this store. Those without the prefix would also change the main store.
    pub fn adapt(self, mut problem: Problem) -> Problem {
        let Some(prefix) = self.prefix() else { return problem };
        let is_variable =
            |word: &str| ["AWS_", "GOOGLE_", "AZURE_"].iter().any(|cloud| word.starts_with(cloud));
        for fix in &mut problem.fixes {
            let words = fix.split_inclusive([' ', '(']);
            *fix = words
                .map(|word| if is_variable(word) { format!("{prefix}{word}") } else { word.to_owned() })
                .collect();
        }
        problem
    }

    fn prefix(self) -> Option<&'static str> {
        match self {
            StoreRole::Main => None,
            StoreRole::Wal => Some(WAL),
            StoreRole::Backup => Some(BACKUP),
        }
    }
}

fn with_overrides(prefix: &str, url: &str, environment: Vec<(String, String)>) -> Vec<(String, String)> {
    let mut all = BTreeMap::from_iter(environment.clone());
    if let Some(bucket) = url.strip_prefix("s3://").and_then(|rest| rest.split('/').next()) {
        // AWS reserves this suffix for directory buckets, which need sessions and a zonal endpoint.
        let is_express = bucket.ends_with("--x-s3");
        all.insert("AWS_S3_EXPRESS".to_owned(), is_express.to_string());
        if is_express {
            // A directory bucket rejects any encryption that differs from its own default.
            let of_main_store = ["AWS_ENDPOINT", "AWS_SERVER_SIDE_ENCRYPTION", "AWS_SSE_"];
            all.retain(|name, _| {
                name.ends_with("_STS") || !of_main_store.iter().any(|setting| name.starts_with(setting))
            });
        }
        if prefix == BACKUP {
            // A bucket with Object Lock rejects a put without a checksum.
            all.entry("AWS_CHECKSUM_ALGORITHM".to_owned()).or_insert_with(|| "sha256".to_owned());
        }
    }
    for (identity, displaced) in DISPLACED {
        if all.get(&format!("{prefix}{identity}")).is_some_and(|value| !value.is_empty()) {
            all.retain(|name, _| !displaced.contains(&name.as_str()));
            if displaced == AZURE_KEYS {
                all.entry(AZURE_CONNECTION.to_owned())
                    .and_modify(|connection| *connection = without_keys(connection));
            }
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

fn without_keys(connection: &str) -> String {
    let is_key = |part: &&str| {
        ["AccountKey=", "SharedAccessSignature="].iter().any(|key| part.trim().starts_with(key))
    };
    Vec::from_iter(connection.split(';').filter(|part| !is_key(part))).join(";")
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
    fn the_identity_of_a_second_store_replaces_that_of_the_main_store() {
        let owned = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
        let given = [
            ("AWS_ACCESS_KEY_ID", "main"),
            ("AWS_SESSION_TOKEN", "main"),
            ("AWS_ROLE_ARN", "main"),
            ("TOWPATH_BACKUP_AWS_PROFILE", "vault"),
        ];
        assert_eq!(
            with_overrides(BACKUP, "s3://vault", given.map(owned).into()),
            [("AWS_CHECKSUM_ALGORITHM", "sha256"), ("AWS_PROFILE", "vault"), ("AWS_S3_EXPRESS", "false")]
                .map(owned)
        );
        let given = [
            (AZURE_CONNECTION, "AccountName=main;AccountKey=a2V5"),
            ("TOWPATH_BACKUP_AZURE_CLIENT_ID", "vault"),
        ];
        assert_eq!(
            with_overrides(BACKUP, "az://vault", given.map(owned).into()),
            [("AZURE_CLIENT_ID", "vault"), (AZURE_CONNECTION, "AccountName=main")].map(owned)
        );
        let adapted =
            StoreRole::Backup.adapt(Problem::new("AWS_REGION", "set AWS_REGION (AZURE_X), and HTTPS_PROXY"));
        assert_eq!(
            adapted,
            Problem::new(
                "AWS_REGION",
                "set TOWPATH_BACKUP_AWS_REGION (TOWPATH_BACKUP_AZURE_X), and HTTPS_PROXY"
            )
        );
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
            ("AWS_SERVER_SIDE_ENCRYPTION", "aws:kms"),
            ("AWS_SSE_KMS_KEY_ID", "main"),
        ];
        assert_eq!(
            with_overrides(WAL, "s3://wal--use1-az4--x-s3/shop", given.map(owned).into()),
            [("AWS_S3_EXPRESS", "true"), ("B", "wal"), ("C", "both")].map(owned)
        );
    }
}
