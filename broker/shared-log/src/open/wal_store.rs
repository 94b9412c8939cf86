//! The settings of a broker's separate WAL store, which may be in another account or at another endpoint than its main store.

use std::collections::BTreeMap;

use super::process_environment;

const PREFIX: &str = "TOWPATH_WAL_";

/// The process's environment, in which each `TOWPATH_WAL_NAME` replaces `NAME`. An empty value removes the variable.
pub fn wal_store_environment(url: &str) -> Vec<(String, String)> {
    with_overrides(url, process_environment())
}

fn with_overrides(url: &str, environment: Vec<(String, String)>) -> Vec<(String, String)> {
    let mut all = BTreeMap::from_iter(environment.clone());
    if let Some(bucket) = url.strip_prefix("s3://").and_then(|rest| rest.split('/').next()) {
        // AWS reserves this suffix for directory buckets, which need sessions and a zonal endpoint.
        let is_express = bucket.ends_with("--x-s3");
        all.insert("AWS_S3_EXPRESS".to_owned(), is_express.to_string());
        if is_express {
            all.retain(|name, _| !name.starts_with("AWS_ENDPOINT"));
        }
    }
    for (name, value) in environment {
        all.extend(name.strip_prefix(PREFIX).map(|name| (name.to_owned(), value)));
    }
    all.into_iter().filter(|(name, value)| !value.is_empty() && !name.starts_with(PREFIX)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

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
            with_overrides("s3://wal--use1-az4--x-s3/shop", given.map(owned).into()),
            [("AWS_S3_EXPRESS", "true"), ("B", "wal"), ("C", "both")].map(owned)
        );
    }
}
