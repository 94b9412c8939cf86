//! IAM authentication of Amazon MSK. The access token is a presigned URL for the action
//! `kafka-cluster:Connect`.

mod chain;
mod profile;
mod signature;

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use serde::{Deserialize, Serialize};
use towpath_env::Env;

use self::chain::Chain;
use self::signature::Request;
use super::token::AccessToken;
use crate::client::ClientError;

/// How long the signature is valid, as in AWS's own libraries.
const SIGNATURE_LIFETIME_S: u32 = 900;
/// A token is invalid once its temporary credentials expire. AWS replaces those at least five minutes before.
const TOKEN_LIFETIME_MS: i64 = 300_000;

/// Which AWS identity signs. The credentials come from the environment, a profile, or the role of the pod,
/// task or instance.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AwsIam {
    /// The cluster's region. If unset, it is taken from the broker's host name, from `AWS_REGION`, or from
    /// the profile.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// The profile in `~/.aws/credentials` or `~/.aws/config` to use instead of the default credential chain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub profile: Option<String>,
    /// A role to assume with those credentials, for example in the cluster's account.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role_arn: Option<String>,
    /// The session name of the assumed role. If unset, it is `towpath`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role_session_name: Option<String>,
    /// The external ID that the role's trust policy requires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external_id: Option<String>,
}

/// Environment variables that are set and not empty.
type Variables = BTreeMap<String, String>;

impl AwsIam {
    pub(super) async fn sign_token(&self, address: &str, env: &Env) -> Result<AccessToken, ClientError> {
        let variables = std::env::vars_os().filter(|(_, value)| !value.is_empty());
        let variables =
            variables.filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
        self.sign_token_with(address, variables.collect(), env).await
    }

    async fn sign_token_with(
        &self,
        address: &str,
        variables: Variables,
        env: &Env,
    ) -> Result<AccessToken, ClientError> {
        let chain = Chain::new(self, region_in(address), variables, env)?;
        let credential = chain.credential().await?;
        let request = Request {
            host: &format!("kafka.{}.amazonaws.com", chain.region),
            service: "kafka-cluster",
            region: &chain.region,
            parameters: &[("Action", "kafka-cluster:Connect")],
            lifetime_s: SIGNATURE_LIFETIME_S,
        };
        let now_ms = env.now_ms();
        let query = request.presigned_query(&credential, now_ms);
        let url =
            format!("https://{}/?{query}&User-Agent=towpath%2F{}", request.host, env!("CARGO_PKG_VERSION"));
        Ok(AccessToken {
            text: BASE64.encode(url),
            subject: None,
            expires_at_ms: Some(now_ms + TOKEN_LIFETIME_MS),
        })
    }
}

/// The region in a host name such as `b-1.NAME.c2.kafka.eu-west-1.amazonaws.com`.
fn region_in(address: &str) -> Option<&str> {
    address
        .split_once(".amazonaws.com")?
        .0
        .rsplit('.')
        .next()
        .filter(|label| label.ends_with(|c: char| c.is_ascii_digit()))
}

#[cfg(test)]
mod tests;
