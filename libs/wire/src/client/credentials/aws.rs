//! IAM authentication of Amazon MSK. The access token is a presigned URL for the action
//! `kafka-cluster:Connect`.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use serde::{Deserialize, Serialize};
use towpath_credentials::aws::{Chain, Request, Role};
use towpath_credentials::{ErrorKind, Variables};
use towpath_env::Env;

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

impl AwsIam {
    pub(super) async fn sign_token(&self, address: &str, env: &Env) -> Result<AccessToken, ClientError> {
        self.sign_token_with(address, Variables::of_process(), env).await
    }

    async fn sign_token_with(
        &self,
        address: &str,
        variables: Variables,
        env: &Env,
    ) -> Result<AccessToken, ClientError> {
        let role = self.role_arn.clone().map(|arn| Role {
            arn,
            session_name: self.role_session_name.clone(),
            external_id: self.external_id.clone(),
        });
        let region = self.region.as_deref().or(region_in(address)).map(str::to_owned);
        let chain = Chain { variables, profile: self.profile.clone(), role, region, env: env.clone() };
        let Some(region) = chain.region().map_err(|error| self.failure(error))? else {
            return Err(ClientError::config(
                "the AWS region is unknown",
                "set AWS_REGION or `sasl.aws.region`",
            ));
        };
        let credential = chain.credential().await.map_err(|error| self.failure(error))?.keys;
        let request = Request {
            host: &format!("kafka.{region}.amazonaws.com"),
            service: "kafka-cluster",
            region: &region,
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

    fn failure(&self, error: towpath_credentials::Error) -> ClientError {
        let towpath_credentials::Error { kind, message: reason, fix } = error;
        match (kind, &self.role_arn) {
            (ErrorKind::Configuration, _) => ClientError::config(reason, fix),
            (ErrorKind::Denied, Some(arn)) => ClientError::Authentication {
                address: "AWS".to_owned(),
                mechanism: "AssumeRole",
                username: arn.clone(),
                reason,
                fix,
            },
            // A new role or association takes some seconds to reach all of AWS's servers.
            (ErrorKind::Denied | ErrorKind::NoIdentity | ErrorKind::Unavailable, _) => {
                ClientError::Unreachable {
                    address: "a provider of AWS credentials".to_owned(),
                    is_advertised: false,
                    reason,
                    fix,
                }
            }
        }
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
mod tests {
    use super::*;

    /// The URL in the token.
    async fn signed(variables: &[(&str, &str)]) -> Result<String, ClientError> {
        let variables = Variables::new(&[&[("AWS_EC2_METADATA_DISABLED", "true")], variables].concat());
        let broker = "b-1.shop.abc.c2.kafka.eu-west-1.amazonaws.com:9098";
        let token = AwsIam::default().sign_token_with(broker, variables, &Env::real()).await?;
        Ok(String::from_utf8(BASE64.decode(token.text).unwrap()).unwrap())
    }

    #[tokio::test]
    async fn a_token_is_signed_for_the_region_of_the_broker() {
        let keys =
            [("AWS_ACCESS_KEY_ID", "ENV"), ("AWS_SECRET_ACCESS_KEY", "s"), ("AWS_SESSION_TOKEN", "a+b/=")];
        let url = signed(&[&keys[..], &[("AWS_REGION", "us-east-2")]].concat()).await.unwrap();
        assert!(
            url.starts_with("https://kafka.eu-west-1.amazonaws.com/?Action=kafka-cluster%3AConnect&"),
            "{url}"
        );
        assert!(
            url.contains("Credential=ENV%2F") && url.contains("X-Amz-Security-Token=a%2Bb%2F%3D&"),
            "{url}"
        );
        assert!(signed(&[]).await.unwrap_err().fix().unwrap().contains("AWS_ACCESS_KEY_ID"));
    }
}
