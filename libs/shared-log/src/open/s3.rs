//! The client for S3 and compatible stores, configured by the usual environment variables.

use std::sync::Arc;

use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Key, Checksum};
use object_store::client::{HttpClient, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService};
use towpath_credentials::Variables;
use towpath_credentials::aws::{Chain, Endpoints};
use towpath_env::{Env, Problem};
use url::Url;

use super::express::Sessions;
use super::location::REGION;
use super::{Connector, http, without_credentials};

const DEFAULT_REGION: &str = "us-east-1";
/// The errors with which STS rejects the key itself.
const INVALID_KEY_CODES: [&str; 3] = ["InvalidClientTokenId", "SignatureDoesNotMatch", "ExpiredToken"];

/// The client of `bucket`. Sends nothing yet.
pub(super) fn client(
    url: &str,
    bucket: &str,
    environment: &[(String, String)],
    connector: Connector,
) -> Result<AmazonS3, Problem> {
    let invalid = |error| {
        let fix = "check AWS_REGION, AWS_ENDPOINT_URL and the other variables that the message names";
        Problem::new(format!("store '{url}': {error}"), fix)
    };
    let variables = Variables::new(environment);
    let region = region(&variables)?;
    let address = Address::of(bucket, &region, &variables)?;
    let (options, ca_bundle) = match variables.get("AWS_CA_BUNDLE") {
        Some(path) => {
            let (options, pem) = http::options_trusting("AWS_CA_BUNDLE", path, address.is_plain_http())?;
            (options, Some(pem))
        }
        None => (http::options(address.is_plain_http())?, None),
    };
    let credentials = Chain::new(variables.clone(), Env::real()).provider();
    let mut builder = builder(environment, &address)
        .with_bucket_name(bucket)
        .with_region(&region)
        .with_credentials(Arc::clone(&credentials))
        .with_client_options(options.clone())
        .with_retry(http::retry());
    let mut sessions = None;
    if variables.is_true("AWS_S3_EXPRESS") {
        // The client's own sessions are renewed by the requests that need them.
        builder = builder.with_skip_signature(true).with_checksum_algorithm(Checksum::SHA256);
        let client = http::client(&options, ca_bundle.clone()).map_err(invalid)?;
        sessions = Some(Sessions::new(client, address.bucket_url(bucket), region, credentials));
    }
    let connector = connector.with_ca_bundle(ca_bundle).with_layer(move |client| {
        let client = HttpClient::new(NamingRegion(client));
        match &sessions {
            Some(sessions) => sessions.signing(client),
            None => client,
        }
    });
    builder.with_http_connector(connector).build().map_err(invalid)
}

pub(super) fn region(variables: &Variables) -> Result<String, Problem> {
    let region = Chain::new(variables.clone(), Env::real()).region().map_err(without_credentials)?;
    Ok(region.unwrap_or_else(|| DEFAULT_REGION.to_owned()))
}

pub(super) async fn identity(environment: &[(String, String)]) -> Result<String, Problem> {
    let variables = Variables::new(environment);
    if variables.is_true("AWS_SKIP_SIGNATURE") {
        return Ok("anonymous, because of AWS_SKIP_SIGNATURE".to_owned());
    }
    // The credentials of another store must not be sent to AWS.
    let has_sts = endpoint_variable(&variables).is_none() || variables.get("AWS_ENDPOINT_URL_STS").is_some();
    let chain = Chain::new(variables, Env::real());
    let credential = chain.credential().await.map_err(without_credentials)?;
    if has_sts {
        match chain.caller(&credential).await {
            Ok(Some(arn)) => return Ok(format!("{arn}, which is {}", credential.identity)),
            Err(error) if INVALID_KEY_CODES.iter().any(|code| error.message.contains(code)) => {
                return Err(Problem::new(error.message, "replace the key, and check this machine's clock"));
            }
            // A private network may reach S3, but not STS, and the STS of another store may lack this request.
            Ok(None) | Err(_) => {}
        }
    }
    Ok(format!("{}; only the probe shows whether the store accepts it", credential.identity))
}

/// Applies the variables that `object_store` knows, such as those for encryption.
fn builder(environment: &[(String, String)], address: &Address) -> AmazonS3Builder {
    let mut builder = AmazonS3Builder::new();
    if address.is_of_aws {
        // The signature needs the same hash, so it costs nothing. Not every compatible store accepts it.
        builder = builder.with_checksum_algorithm(Checksum::SHA256);
    }
    for (name, value) in environment.iter().filter(|(_, value)| !value.is_empty()) {
        let name = name.to_ascii_lowercase();
        if name.starts_with("aws_")
            && let Ok(key) = name.parse()
        {
            builder = builder.with_config(key, value);
        }
    }
    builder
        .with_config(Key::S3Endpoint, address.endpoint())
        .with_virtual_hosted_style_request(address.has_bucket_in_host)
}

/// Where the requests to a bucket go.
struct Address {
    endpoint: Url,
    has_bucket_in_host: bool,
    is_of_aws: bool,
}

impl Address {
    fn of(bucket: &str, region: &str, variables: &Variables) -> Result<Address, Problem> {
        let mut has_bucket_in_host = variables.is_true("AWS_VIRTUAL_HOSTED_STYLE_REQUEST");
        let configured = endpoint_variable(variables);
        let endpoint = match configured {
            Some((name, value)) => http::endpoint(name, value)?,
            None => {
                // The name of a directory bucket is `NAME--ZONE--x-s3`.
                let zone = bucket.rsplit("--").nth(1).filter(|_| variables.is_true("AWS_S3_EXPRESS"));
                let endpoints = Endpoints::new(region, variables);
                has_bucket_in_host |= zone.is_some() || endpoints.needs_bucket_in_host();
                Url::parse(&format!("https://{}", endpoints.s3(zone))).map_err(|_| {
                    Problem::new(
                        format!("'{region}' is no AWS region"),
                        "set AWS_REGION to a name such as eu-west-1",
                    )
                })?
            }
        };
        let endpoint = if has_bucket_in_host { hosted(endpoint, bucket) } else { endpoint };
        Ok(Address { endpoint, has_bucket_in_host, is_of_aws: configured.is_none() })
    }

    fn endpoint(&self) -> &str {
        self.endpoint.as_str().trim_end_matches('/')
    }

    fn bucket_url(&self, bucket: &str) -> String {
        if self.has_bucket_in_host {
            format!("{}/", self.endpoint())
        } else {
            format!("{}/{bucket}", self.endpoint())
        }
    }

    fn is_plain_http(&self) -> bool {
        self.endpoint.scheme() == "http"
    }
}

/// The name and the value of the variable that selects another endpoint than AWS's.
fn endpoint_variable(variables: &Variables) -> Option<(&'static str, &str)> {
    let names = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"];
    names.into_iter().find_map(|name| Some((name, variables.get(name)?)))
}

/// S3 names the region of a bucket only in a header of its redirect, which `object_store` discards.
#[derive(Debug)]
struct NamingRegion(HttpClient);

#[async_trait::async_trait]
impl HttpService for NamingRegion {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let response = self.0.execute(request).await?;
        let region = response.headers().get(REGION).and_then(|region| region.to_str().ok());
        match region {
            Some(region) if response.status().as_u16() == 301 => {
                Err(HttpError::new(HttpErrorKind::Unknown, OtherRegion(region.to_owned())))
            }
            _ => Ok(response),
        }
    }
}

#[derive(Debug, thiserror::Error)]
#[error("PermanentRedirect: the bucket is in another region, expecting '{0}'")]
struct OtherRegion(String);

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

    #[test]
    fn the_variables_select_the_address_of_a_bucket() {
        let style = ("AWS_VIRTUAL_HOSTED_STYLE_REQUEST", "true");
        let (generic, of_s3) = ("AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3");
        for (bucket, variables, expected) in [
            ("b", &[][..], "https://s3.us-east-1.amazonaws.com/b"),
            ("b", &[("AWS_DEFAULT_REGION", "cn-north-1")], "https://s3.cn-north-1.amazonaws.com.cn/b"),
            ("b", &[("AWS_USE_FIPS_ENDPOINT", "true")], "https://b.s3-fips.us-east-1.amazonaws.com/"),
            (
                "b--z--x-s3",
                &[("AWS_S3_EXPRESS", "true")],
                "https://b--z--x-s3.s3express-z.us-east-1.amazonaws.com/",
            ),
            ("b", &[(generic, "http://127.0.0.1:9/")], "http://127.0.0.1:9/b"),
            (
                "b",
                &[(generic, "http://other"), (of_s3, "https://s3.example:9000"), style],
                "https://b.s3.example:9000/",
            ),
            ("b", &[(of_s3, "https://b.s3.example"), style], "https://b.s3.example/"),
        ] {
            let variables = Variables::new(variables);
            let address = Address::of(bucket, &region(&variables).unwrap(), &variables).unwrap();
            assert_eq!(address.bucket_url(bucket), expected);
            assert_eq!(address.is_plain_http(), expected.starts_with("http:"));
        }
    }

    #[test]
    fn an_endpoint_without_a_scheme_is_refused_with_an_example() {
        for text in ["127.0.0.1:9000", "localhost:9000", "s3.example", "http://"] {
            let variables = Variables::new(&[("AWS_ENDPOINT_URL", text)]);
            let error = Address::of("bucket", DEFAULT_REGION, &variables).err().unwrap().to_string();
            assert!(error.contains("AWS_ENDPOINT_URL") && error.contains("http://HOST:PORT"));
        }
    }
}
