//! Finds AWS credentials in the order of AWS's SDKs: environment, web identity, profile, container, instance.

mod endpoints;
mod profile;
mod signature;
mod sts;

use std::path::Path;
use std::sync::{Arc, OnceLock};

use futures::FutureExt;
use futures::future::BoxFuture;
use object_store::aws::AwsCredential;
use reqsign_aws_core::{
    AssumeRoleWithWebIdentityCredentialProvider, ECSCredentialProvider, IMDSv2CredentialProvider,
    SSOCredentialProvider,
};
use reqsign_core::ProvideCredential;
use reqsign_core::time::Timestamp;
use serde_json::Value;
use towpath_env::Env;

pub use self::endpoints::Endpoints;
use self::profile::Profile;
pub use self::signature::Request;
pub use self::sts::Role;
use crate::issuers::{self, Issuers};
use crate::{Error, ErrorKind, Issued, Provider, Variables, renewed};

const NO_IDENTITY_FIX: &str = "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE, or run Towpath where an \
                               IAM role provides credentials";
/// Ends a cycle of `source_profile` settings.
const SOURCE_PROFILES_MAX: usize = 8;

/// What selects an identity.
#[derive(Clone)]
pub struct Chain {
    pub variables: Variables,
    /// Takes precedence over all variables.
    pub profile: Option<String>,
    /// Is assumed with the credentials that the chain finds.
    pub role: Option<Role>,
    /// Takes precedence over the variables and the profile.
    pub region: Option<String>,
    pub env: Env,
}

pub struct Credential {
    pub keys: AwsCredential,
    /// In UTC ms.
    pub expires_at_ms: Option<i64>,
    /// Whose credential this is, and where it comes from.
    pub identity: String,
}

impl Credential {
    fn new(found: reqsign_aws_core::Credential, identity: String) -> Credential {
        let keys = AwsCredential {
            key_id: found.access_key_id,
            secret_key: found.secret_access_key,
            token: found.session_token,
        };
        Credential { keys, expires_at_ms: found.expires_in.map(|time| time.as_second() * 1_000), identity }
    }
}

impl Chain {
    pub fn new(variables: Variables, env: Env) -> Chain {
        Chain { variables, profile: None, role: None, region: None, env }
    }

    /// # Errors
    /// A file with profiles cannot be read.
    pub fn region(&self) -> Result<Option<String>, Error> {
        let set = self.region.as_deref().or(self.variables.get("AWS_REGION"));
        match set.or(self.variables.get("AWS_DEFAULT_REGION")) {
            Some(region) => Ok(Some(region.to_owned())),
            None => Ok(self.selected_profile()?.get("region").map(str::to_owned)),
        }
    }

    /// Requests a new credential.
    ///
    /// # Errors
    /// The first source that is configured has failed.
    pub fn credential(&self) -> BoxFuture<'_, Result<Credential, Error>> {
        async move {
            let own = self.own_credential().await?;
            match &self.role {
                Some(role) => self.assume(role, &own).await,
                None => Ok(own),
            }
        }
        .boxed()
    }

    /// A provider that renews the credential in the background, and keeps the identity that it finds first.
    pub fn provider(self) -> Provider<AwsCredential> {
        let first_identity = Arc::new(OnceLock::new());
        renewed(move || {
            let (chain, first_identity) = (self.clone(), Arc::clone(&first_identity));
            async move {
                let credential = chain.credential_of(&first_identity).await?;
                Ok(Issued::until(credential.keys, credential.expires_at_ms, chain.env.now_ms()))
            }
            .boxed()
        })
    }

    /// A file of profiles may be missing for a moment, while somebody replaces it.
    async fn credential_of(&self, first_identity: &OnceLock<String>) -> Result<Credential, Error> {
        let credential = match self.credential().await {
            Err(error) if error.kind == ErrorKind::NoIdentity && first_identity.get().is_some() => {
                return Err(Error { kind: ErrorKind::Unavailable, ..error });
            }
            found => found?,
        };
        let first = first_identity.get_or_init(|| credential.identity.clone());
        if *first == credential.identity {
            return Ok(credential);
        }
        Err(Error::configuration(
            format!("the AWS identity would change from {first} to {}", credential.identity),
            "restore the files of profiles, or restart this process to use the new identity",
        ))
    }

    async fn own_credential(&self) -> Result<Credential, Error> {
        let variable = |name| self.variables.get(name);
        if self.profile.is_none() {
            if let Some(credential) = self.of_environment()? {
                return Ok(credential);
            }
            if let Some((arn, file)) = variable("AWS_ROLE_ARN").zip(variable("AWS_WEB_IDENTITY_TOKEN_FILE")) {
                return self.of_web_identity(arn, file, variable("AWS_ROLE_SESSION_NAME")).await;
            }
        }
        if let Some(credential) = self.of_profile(&self.selected_profile()?, 0).await? {
            return Ok(credential);
        }
        if let Some(name) = self.named_profile() {
            return Err(no_credentials_in(name));
        }
        check_both_or_neither(&self.variables, ["AWS_ROLE_ARN", "AWS_WEB_IDENTITY_TOKEN_FILE"])?;
        for name in ["AWS_SHARED_CREDENTIALS_FILE", "AWS_CONFIG_FILE"] {
            if let Some(path) = variable(name).filter(|path| !Path::new(path).exists()) {
                return Err(Error::configuration(
                    format!("{path} does not exist"),
                    format!("correct or unset {name}"),
                ));
            }
        }
        self.of_container_or_instance().await
    }

    fn named_profile(&self) -> Option<&str> {
        self.profile.as_deref().or(self.variables.get("AWS_PROFILE"))
    }

    fn selected_profile(&self) -> Result<Profile, Error> {
        Profile::read(self.named_profile().unwrap_or("default"), &self.variables)
    }

    fn of_environment(&self) -> Result<Option<Credential>, Error> {
        let variable = |name| self.variables.get(name);
        check_both_or_neither(&self.variables, ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"])?;
        let token = variable("AWS_SESSION_TOKEN").or(variable("AWS_TOKEN"));
        let keys = keys([variable("AWS_ACCESS_KEY_ID"), variable("AWS_SECRET_ACCESS_KEY"), token]);
        Ok(keys.map(|keys| {
            let identity = format!("the access key {} of the environment", abbreviated(&keys.key_id));
            Credential { keys, expires_at_ms: None, identity }
        }))
    }

    async fn of_profile(&self, profile: &Profile, depth: usize) -> Result<Option<Credential>, Error> {
        let (name, identity) = (&profile.name, format!("the AWS profile {}", profile.name));
        let own = keys(
            ["aws_access_key_id", "aws_secret_access_key", "aws_session_token"].map(|key| profile.get(key)),
        );
        let own = own.map(|keys| Credential { keys, expires_at_ms: None, identity: identity.clone() });
        if let Some(arn) = profile.get("role_arn") {
            let session_name = profile.get("role_session_name");
            if let Some(file) = profile.get("web_identity_token_file") {
                return self.of_web_identity(arn, file, session_name).await.map(Some);
            }
            let source = match (profile.get("source_profile"), profile.get("credential_source")) {
                (Some(source), _) if source == name => own,
                (Some(source), _) if depth < SOURCE_PROFILES_MAX => {
                    Box::pin(self.of_profile(&Profile::read(source, &self.variables)?, depth + 1)).await?
                }
                (None, Some("Environment")) => self.of_environment()?,
                (None, Some(_)) => Some(self.of_container_or_instance().await?),
                _ => None,
            };
            let role = Role {
                arn: arn.to_owned(),
                session_name: session_name.map(str::to_owned),
                external_id: profile.get("external_id").map(str::to_owned),
            };
            return self.assume(&role, &source.ok_or_else(|| no_credentials_in(name))?).await.map(Some);
        }
        if own.is_some() {
            return Ok(own);
        }
        if let Some(command) = profile.get("credential_process") {
            return of_process(command, identity).await.map(Some);
        }
        if profile.get("aws_access_key_id").is_some() {
            return Err(no_credentials_in(name));
        }
        if profile.get("sso_account_id").is_none() {
            return Ok(None);
        }
        let mut provider = SSOCredentialProvider::new().with_profile(name);
        if let Some(endpoint) = self.variables.get("AWS_ENDPOINT_URL_SSO") {
            provider =
                provider.with_endpoint(format!("{}/federation/credentials", endpoint.trim_end_matches('/')));
        }
        self.provide(provider, identity, &format!("run `aws sso login --profile {name}`")).await.map(Some)
    }

    async fn of_web_identity(
        &self,
        arn: &str,
        file: &str,
        session_name: Option<&str>,
    ) -> Result<Credential, Error> {
        let provider = AssumeRoleWithWebIdentityCredentialProvider::new()
            .with_role_arn(arn)
            .with_web_identity_token_file(file)
            .with_role_session_name(session_name.unwrap_or(sts::SESSION_NAME).to_owned())
            .with_sts_endpoint(self.sts_endpoint()?);
        let fix = "allow sts:AssumeRoleWithWebIdentity in the role's trust policy, for the cluster's OIDC provider and \
                   the subject system:serviceaccount:NAMESPACE:NAME";
        self.provide(provider, format!("the role {arn} with the web identity in {file}"), fix).await
    }

    async fn of_container_or_instance(&self) -> Result<Credential, Error> {
        let variable = |name| self.variables.get(name);
        let relative_uri = variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI");
        if relative_uri.or(variable("AWS_CONTAINER_CREDENTIALS_FULL_URI")).is_some() {
            let mut provider = ECSCredentialProvider::new();
            if let Some(uri) = relative_uri {
                provider = provider.with_relative_uri(uri);
            }
            if let Some(file) = variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE") {
                provider = provider.with_auth_token_file(file);
            }
            let fix = "check the role of the ECS task, or the EKS Pod Identity association and the role's trust policy";
            return self.provide(provider, "the role of the container".to_owned(), fix).await;
        }
        let no_identity = |reason: &str| Error {
            kind: ErrorKind::NoIdentity,
            message: format!("no AWS credentials were found: {reason}"),
            fix: NO_IDENTITY_FIX.to_owned(),
        };
        if self.variables.is_true("AWS_EC2_METADATA_DISABLED") {
            return Err(no_identity("AWS_EC2_METADATA_DISABLED rules out the role of the instance"));
        }
        let mut provider = IMDSv2CredentialProvider::new();
        if let Some(endpoint) =
            variable("AWS_EC2_METADATA_SERVICE_ENDPOINT").or(variable("AWS_METADATA_ENDPOINT"))
        {
            provider = provider.with_endpoint(endpoint.trim_end_matches('/'));
        }
        if self.variables.is_true("AWS_IMDSV1_FALLBACK") {
            provider = provider.with_imdsv1_fallback();
        }
        let (issuers, identity) = (self.issuers(), "the role of the EC2 instance");
        match issuers.provide(provider, identity, NO_IDENTITY_FIX).await {
            Ok(found) => Ok(Credential::new(found, identity.to_owned())),
            // A metadata service that is overloaded exists at least.
            Err(error) if error.kind == ErrorKind::Unavailable && issuers.has_response() => Err(error),
            Err(error) => Err(no_identity(&error.message)),
        }
    }

    async fn provide(
        &self,
        provider: impl ProvideCredential<Credential = reqsign_aws_core::Credential>,
        identity: String,
        fix: &str,
    ) -> Result<Credential, Error> {
        Ok(Credential::new(self.issuers().provide(provider, &identity, fix).await?, identity))
    }

    fn issuers(&self) -> Issuers {
        Issuers::new(&self.variables, self.variables.get("AWS_CA_BUNDLE"))
    }
}

/// Half of an identity must not select the next one in the chain.
fn check_both_or_neither(variables: &Variables, [first, second]: [&str; 2]) -> Result<(), Error> {
    let (set, missing) = match (variables.get(first), variables.get(second)) {
        (Some(_), None) => (first, second),
        (None, Some(_)) => (second, first),
        _ => return Ok(()),
    };
    Err(Error::configuration(
        format!("{set} is set, but {missing} is not"),
        format!("set {missing}, or unset {set}"),
    ))
}

/// Runs a profile's `credential_process`.
async fn of_process(command: &str, identity: String) -> Result<Credential, Error> {
    let failed = |why: String| {
        let message = format!("the credential_process of {identity} failed: {why}");
        Error::configuration(message, "run that command in a shell to see the reason")
    };
    let output = issuers::run("sh", &["-c", command]).await.map_err(|error| failed(error.to_string()))?;
    let printed: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    let keys = keys(["AccessKeyId", "SecretAccessKey", "SessionToken"].map(|key| printed[key].as_str()));
    match keys {
        Some(keys) if output.status.success() => Ok(Credential {
            keys,
            expires_at_ms: printed["Expiration"].as_str().and_then(parse_time),
            identity,
        }),
        _ => Err(failed(format!("it printed no credentials ({})", output.status))),
    }
}

/// Removes the line break that a value from a file often ends with, because the signer panics on it.
fn keys([key_id, secret_key, token]: [Option<&str>; 3]) -> Option<AwsCredential> {
    Some(AwsCredential {
        key_id: key_id?.trim().to_owned(),
        secret_key: secret_key?.trim_end_matches(['\r', '\n']).to_owned(),
        token: token.map(|token| token.trim().to_owned()),
    })
}

/// From RFC 3339 to UTC ms.
fn parse_time(text: &str) -> Option<i64> {
    text.parse::<Timestamp>().ok().map(|time| time.as_second() * 1_000)
}

/// The last characters, as `aws configure list` shows them.
fn abbreviated(key_id: &str) -> String {
    let hidden = key_id.chars().count().saturating_sub(4);
    format!("****{}", String::from_iter(key_id.chars().skip(hidden)))
}

fn no_credentials_in(profile: &str) -> Error {
    Error::configuration(
        format!(
            "the AWS profile {profile} does not exist, is not readable, or has no credentials that Towpath can use"
        ),
        "correct AWS_PROFILE, or give the profile access keys, single sign-on, a role_arn with its source, or a \
         credential_process",
    )
}

#[cfg(test)]
mod tests;
