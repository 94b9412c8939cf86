//! Finds AWS credentials in the order of AWS's SDKs: environment, web identity, profile, container, instance.
//!
//! `object_store` requests the credentials of web identities, containers and instances. It reads no profiles
//! and assumes no roles.

use std::path::Path;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, AwsCredential};
use object_store::client::{HttpClient, HttpConnector};
use object_store::{ClientOptions, RetryConfig};
use reqwest::Url;
use serde_json::Value;
use towpath_env::Env;

use super::signature::Request;
use super::{AwsIam, Variables, profile};
use crate::client::credentials::http;
use crate::client::{ClientError, tls};

const NO_CREDENTIALS_FIX: &str = "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE, or run Towpath where an \
                                  IAM role provides credentials";
/// Ends a cycle of `source_profile` settings.
const SOURCE_PROFILES_MAX: usize = 8;

pub(super) struct Chain<'a> {
    pub region: String,
    iam: &'a AwsIam,
    variables: Variables,
    env: &'a Env,
}

struct Role<'a> {
    arn: &'a str,
    session_name: Option<&'a str>,
    external_id: Option<&'a str>,
}

impl<'a> Chain<'a> {
    pub fn new(
        iam: &'a AwsIam,
        region_of_broker: Option<&str>,
        variables: Variables,
        env: &'a Env,
    ) -> Result<Chain<'a>, ClientError> {
        let chain = Chain { region: String::new(), iam, variables, env };
        let region = iam.region.as_deref().or(region_of_broker);
        let region = match region.or(chain.variable("AWS_REGION")).or(chain.variable("AWS_DEFAULT_REGION")) {
            Some(region) => region.to_owned(),
            None => profile::read(chain.named_profile().unwrap_or("default"), &chain.variables)?
                .remove("region")
                .ok_or_else(|| {
                    ClientError::config("the AWS region is unknown", "set AWS_REGION or `sasl.aws.region`")
                })?,
        };
        Ok(Chain { region, ..chain })
    }

    pub async fn credential(&self) -> Result<AwsCredential, ClientError> {
        let own = self.own_credential().await?;
        let AwsIam { role_arn: Some(arn), role_session_name, external_id, .. } = self.iam else {
            return Ok(own);
        };
        let role =
            Role { arn, session_name: role_session_name.as_deref(), external_id: external_id.as_deref() };
        self.assume(&role, &own).await
    }

    async fn own_credential(&self) -> Result<AwsCredential, ClientError> {
        if self.iam.profile.is_none() {
            if let Some(credential) = self.of_environment() {
                return Ok(credential);
            }
            if self.has_web_identity() {
                return self.of_workload().await;
            }
        }
        match (self.of_profile(self.named_profile().unwrap_or("default"), 0).await?, self.named_profile()) {
            (Some(credential), _) => Ok(credential),
            // Another identity must not replace the one that was named.
            (None, Some(name)) => Err(no_credentials_in(name)),
            (None, None) => self.of_workload().await,
        }
    }

    fn variable(&self, name: &str) -> Option<&str> {
        self.variables.get(name).map(String::as_str)
    }

    fn named_profile(&self) -> Option<&str> {
        self.iam.profile.as_deref().or(self.variable("AWS_PROFILE"))
    }

    fn has_web_identity(&self) -> bool {
        self.variable("AWS_WEB_IDENTITY_TOKEN_FILE").and(self.variable("AWS_ROLE_ARN")).is_some()
    }

    fn of_environment(&self) -> Option<AwsCredential> {
        keys(
            ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"]
                .map(|name| self.variable(name)),
        )
    }

    async fn of_profile(&self, name: &str, depth: usize) -> Result<Option<AwsCredential>, ClientError> {
        let settings = profile::read(name, &self.variables)?;
        let get = |key: &str| settings.get(key).map(String::as_str);
        let own = keys(["aws_access_key_id", "aws_secret_access_key", "aws_session_token"].map(get));
        if let Some(arn) = get("role_arn") {
            let source = match (get("source_profile"), get("credential_source")) {
                (Some(source), _) if source == name => own,
                (Some(source), _) if depth < SOURCE_PROFILES_MAX => {
                    Box::pin(self.of_profile(source, depth + 1)).await?
                }
                (None, Some("Environment")) => self.of_environment(),
                (None, Some(_)) => Some(self.of_workload().await?),
                _ => None,
            };
            let role = Role { arn, session_name: get("role_session_name"), external_id: get("external_id") };
            return self.assume(&role, &source.ok_or_else(|| no_credentials_in(name))?).await.map(Some);
        }
        match (own, get("credential_process")) {
            (Some(own), _) => Ok(Some(own)),
            (None, Some(command)) => of_process(name, command).await.map(Some),
            (None, None) if get("sso_account_id").is_some() => Err(no_credentials_in(name)),
            (None, None) => Ok(None),
        }
    }

    /// The role of the web identity, the container or the instance.
    async fn of_workload(&self) -> Result<AwsCredential, ClientError> {
        let has_container = self.variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI").is_some()
            || (self.variable("AWS_CONTAINER_CREDENTIALS_FULL_URI"))
                .and(self.variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"))
                .is_some();
        // `object_store` would use the instance's role instead, which is another identity.
        if !has_container
            && !self.has_web_identity()
            && self.variable("AWS_CONTAINER_CREDENTIALS_FULL_URI").is_some()
        {
            return Err(ClientError::config(
                "AWS_CONTAINER_CREDENTIALS_FULL_URI is supported only with a token file",
                "set AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE, or use a profile with a credential_process",
            ));
        }
        let is_disabled =
            self.variable("AWS_EC2_METADATA_DISABLED").is_some_and(|set| set.eq_ignore_ascii_case("true"));
        if is_disabled && !has_container && !self.has_web_identity() {
            return Err(ClientError::config("there are no AWS credentials", NO_CREDENTIALS_FIX));
        }
        let mut builder = AmazonS3Builder::new()
            .with_bucket_name("unused")
            .with_region(&self.region)
            .with_config(Key::StsEndpoint, self.sts_endpoint())
            .with_retry(RetryConfig { max_retries: 0, ..RetryConfig::default() })
            .with_http_connector(Connector(self.http()?));
        for (name, key) in [
            ("AWS_WEB_IDENTITY_TOKEN_FILE", Key::WebIdentityTokenFile),
            ("AWS_ROLE_ARN", Key::RoleArn),
            ("AWS_ROLE_SESSION_NAME", Key::RoleSessionName),
            ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", Key::ContainerCredentialsRelativeUri),
            ("AWS_CONTAINER_CREDENTIALS_FULL_URI", Key::ContainerCredentialsFullUri),
            ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", Key::ContainerAuthorizationTokenFile),
            ("AWS_METADATA_ENDPOINT", Key::MetadataEndpoint),
            ("AWS_EC2_METADATA_SERVICE_ENDPOINT", Key::MetadataEndpoint),
        ] {
            if let Some(value) = self.variable(name) {
                builder = builder.with_config(key, value.trim_end_matches('/'));
            }
        }
        let failed = |error: object_store::Error| {
            // The query of a request to STS contains the web identity token.
            let text = http::with_causes(&error);
            let words = text.split_whitespace().filter_map(|word| word.split('?').next());
            ClientError::Unreachable {
                is_advertised: false,
                address: "a provider of AWS credentials".to_owned(),
                reason: words.collect::<Vec<_>>().join(" ").replace("Generic S3 error: ", ""),
                fix: NO_CREDENTIALS_FIX.to_owned(),
            }
        };
        let found = builder.build().map_err(failed)?.credentials().get_credential().await.map_err(failed)?;
        Ok(AwsCredential {
            key_id: found.key_id.clone(),
            secret_key: found.secret_key.clone(),
            token: found.token.clone(),
        })
    }

    /// STS's AssumeRole.
    async fn assume(&self, role: &Role<'_>, own: &AwsCredential) -> Result<AwsCredential, ClientError> {
        let mut url = Url::parse(&self.sts_endpoint()).map_err(|error| {
            ClientError::config(
                format!("the STS endpoint is invalid: {error}"),
                "check AWS_ENDPOINT_URL_STS and the region",
            )
        })?;
        let mut parameters = vec![
            ("Action", "AssumeRole"),
            ("Version", "2011-06-15"),
            ("RoleArn", role.arn),
            ("RoleSessionName", role.session_name.unwrap_or("towpath")),
        ];
        parameters.extend(role.external_id.map(|id| ("ExternalId", id)));
        let request = Request {
            host: url.authority(),
            service: "sts",
            region: &self.region,
            parameters: &parameters,
            lifetime_s: 300,
        };
        let query = request.presigned_query(own, self.env.now_ms());
        url.set_query(Some(&query));
        let fix = "check the network and HTTPS_PROXY, or set AWS_ENDPOINT_URL_STS";
        let (status, body) = http::send(self.http()?.get(url.clone()), &url, fix).await?;
        let body = String::from_utf8_lossy(&body);
        let element = |name: &str| Some(body.split_once(&format!("<{name}>"))?.1.split_once('<')?.0.trim());
        keys(["AccessKeyId", "SecretAccessKey", "SessionToken"].map(element)).ok_or_else(|| ClientError::Authentication {
            address: http::public(&url),
            mechanism: "AssumeRole",
            username: role.arn.to_owned(),
            // Not the message, which may quote the signed request.
            reason: format!("{status} {}", element("Code").unwrap_or_default()),
            fix: "allow sts:AssumeRole in the role's trust policy, and check the external ID and this machine's clock".to_owned(),
        })
    }

    fn sts_endpoint(&self) -> String {
        let domain = if self.region.starts_with("cn-") { "amazonaws.com.cn" } else { "amazonaws.com" };
        self.variable("AWS_ENDPOINT_URL_STS")
            .map_or_else(|| format!("https://sts.{}.{domain}", self.region), str::to_owned)
    }

    fn http(&self) -> Result<reqwest::Client, ClientError> {
        let bundle = self
            .variable("AWS_CA_BUNDLE")
            .map(|path| tls::read_authorities("AWS_CA_BUNDLE", Path::new(path), None));
        http::client(bundle.transpose()?.as_deref())
    }
}

/// Runs a profile's `credential_process`.
async fn of_process(profile: &str, command: &str) -> Result<AwsCredential, ClientError> {
    let failed = |why: String| {
        let message = format!("the credential_process of the AWS profile {profile} failed: {why}");
        ClientError::config(message, "run that command in a shell to see the reason")
    };
    let output = tokio::process::Command::new("sh").args(["-c", command]).kill_on_drop(true).output().await;
    let output = output.map_err(|error| failed(error.to_string()))?;
    let printed: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    keys(["AccessKeyId", "SecretAccessKey", "SessionToken"].map(|key| printed[key].as_str()))
        .filter(|_| output.status.success())
        .ok_or_else(|| failed(format!("it printed no credentials ({})", output.status)))
}

fn keys([key_id, secret_key, token]: [Option<&str>; 3]) -> Option<AwsCredential> {
    Some(AwsCredential {
        key_id: key_id?.to_owned(),
        secret_key: secret_key?.to_owned(),
        token: token.map(str::to_owned),
    })
}

fn no_credentials_in(profile: &str) -> ClientError {
    ClientError::config(
        format!("the AWS profile {profile} does not exist, or has no credentials that Towpath can use"),
        format!(
            "give it access keys, a role_arn with a source_profile, or a credential_process; for single sign-on, use \
             another profile with `credential_process = aws configure export-credentials --profile {profile}`"
        ),
    )
}

/// Gives `object_store` a client that honours `AWS_CA_BUNDLE` and needs no system certificates for plain
/// HTTP.
#[derive(Debug)]
struct Connector(reqwest::Client);

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.0.clone()))
    }
}
