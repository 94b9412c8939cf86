//! The client for S3 and compatible stores, configured by the usual environment variables.

use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use towpath_env::Problem;
use url::Url;

use super::credentials::refreshed;
use super::{Connector, http};

/// The client of `bucket`. Sends nothing yet.
pub(super) fn client(
    url: &str,
    bucket: &str,
    environment: &[(String, String)],
    connector: Connector,
) -> Result<AmazonS3, Problem> {
    let builder = builder(bucket, environment)?.with_http_connector(connector);
    let client = builder.clone().build();
    let client = client.and_then(|plain| builder.with_credentials(refreshed(plain.credentials())).build());
    client.map_err(|error| {
        let fix = "check AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and AWS_ENDPOINT_URL";
        Problem::new(format!("store '{url}': {error}"), fix)
    })
}

pub(super) fn builder(bucket: &str, environment: &[(String, String)]) -> Result<AmazonS3Builder, Problem> {
    let mut builder = AmazonS3Builder::new();
    let mut endpoints = Vec::new();
    for (name, value) in environment {
        let lower = name.to_ascii_lowercase();
        if !lower.starts_with("aws_") || value.is_empty() {
            continue;
        }
        let Ok(key) = lower.parse::<AmazonS3ConfigKey>() else { continue };
        if matches!(key, AmazonS3ConfigKey::Endpoint | AmazonS3ConfigKey::S3Endpoint) {
            endpoints.push((key, http::endpoint(name, value)?));
        } else {
            builder = builder.with_config(key, value);
        }
    }
    let virtual_hosted = builder.get_config_value(&AmazonS3ConfigKey::VirtualHostedStyleRequest);
    let virtual_hosted = virtual_hosted.is_some_and(|set| ["true", "1"].contains(&set.as_str()));
    let plain_http = endpoints.iter().any(|(_, endpoint)| endpoint.scheme() == "http");
    for (key, endpoint) in endpoints {
        let endpoint = if virtual_hosted { hosted(endpoint, bucket) } else { endpoint };
        builder = builder.with_config(key, endpoint.as_str().trim_end_matches('/'));
    }
    let client = match http::variable(environment, "AWS_CA_BUNDLE") {
        Some(path) => http::options_trusting("AWS_CA_BUNDLE", path, plain_http)?,
        None => http::options(plain_http)?,
    };
    Ok(builder.with_bucket_name(bucket).with_client_options(client).with_retry(http::retry()))
}

/// The client expects the bucket in the endpoint's host name; people configure the store's own host, as they
/// do for other tools.
fn hosted(mut endpoint: Url, bucket: &str) -> Url {
    let host = endpoint.host_str().unwrap_or_default();
    if !host.starts_with(&format!("{bucket}.")) {
        let named = format!("{bucket}.{host}");
        // Fails only for a name that cannot be part of a host name, and the store refuses such a bucket
        // itself.
        let _ = endpoint.set_host(Some(&named));
    }
    endpoint
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(environment: &[(&str, &str)], key: AmazonS3ConfigKey) -> Option<String> {
        let environment = environment.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let builder = builder("bucket", &environment.collect::<Vec<_>>()).unwrap();
        let value = builder.get_config_value(&key);
        builder.build().unwrap();
        value
    }

    const KEYS: [(&str, &str); 3] =
        [("AWS_ACCESS_KEY_ID", "key"), ("AWS_SECRET_ACCESS_KEY", "secret"), ("HOME", "/")];

    #[test]
    fn region_endpoint_style_and_credentials_come_from_the_usual_environment() {
        let more = [
            ("AWS_REGION", "eu-central-1"),
            ("AWS_ENDPOINT_URL", "http://127.0.0.1:9"),
            ("AWS_SESSION_TOKEN", "token"),
        ];
        let all = [&KEYS[..], &more].concat();
        assert_eq!(value(&all, AmazonS3ConfigKey::Region).as_deref(), Some("eu-central-1"));
        assert_eq!(value(&all, AmazonS3ConfigKey::Endpoint).as_deref(), Some("http://127.0.0.1:9"));
        assert_eq!(value(&all, AmazonS3ConfigKey::Token).as_deref(), Some("token"));
        assert_eq!(value(&all, AmazonS3ConfigKey::AccessKeyId).as_deref(), Some("key"));
        assert_eq!(value(&all, AmazonS3ConfigKey::VirtualHostedStyleRequest).as_deref(), Some("false"));
    }

    #[test]
    fn a_virtual_hosted_style_puts_the_bucket_into_the_host_once() {
        let style = ("AWS_VIRTUAL_HOSTED_STYLE_REQUEST", "true");
        for (given, host) in [
            ("https://s3.example:9000", "https://bucket.s3.example:9000"),
            ("https://bucket.s3.example", "https://bucket.s3.example"),
        ] {
            let all = [&KEYS[..], &[style, ("AWS_ENDPOINT_URL_S3", given)]].concat();
            assert_eq!(value(&all, AmazonS3ConfigKey::S3Endpoint).as_deref(), Some(host));
        }
    }

    #[test]
    fn plain_http_is_allowed_only_for_an_http_endpoint() {
        let allowed = |endpoint: &str| {
            let all = [&KEYS[..], &[("AWS_ENDPOINT_URL", endpoint), ("AWS_ALLOW_HTTP", "true")]].concat();
            let key = "aws_allow_http".parse().unwrap();
            value(&all, key)
        };
        assert_eq!(allowed("http://127.0.0.1:9").as_deref(), Some("true"));
        assert_eq!(allowed("https://127.0.0.1:9").as_deref(), Some("false"));
    }

    #[test]
    fn an_endpoint_without_a_scheme_is_refused_with_an_example() {
        for text in ["127.0.0.1:9000", "localhost:9000", "s3.example", "http://"] {
            let environment = [("AWS_ENDPOINT_URL".to_owned(), text.to_owned())];
            let error = builder("bucket", &environment).unwrap_err();
            assert!(
                error.to_string().contains("AWS_ENDPOINT_URL")
                    && error.to_string().contains("http://HOST:PORT")
            );
        }
    }
}
