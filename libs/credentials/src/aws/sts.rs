//! The signed requests to AWS's Security Token Service.

use bytes::Bytes;
use url::Url;

use super::{Chain, Credential, Endpoints, Request, keys, parse_time};
use crate::Error;
use crate::issuers::element;

pub(super) const SESSION_NAME: &str = "towpath";
const DEFAULT_REGION: &str = "us-east-1";

#[derive(Clone)]
pub struct Role {
    pub arn: String,
    pub session_name: Option<String>,
    pub external_id: Option<String>,
}

impl Chain {
    /// The ARN as which AWS knows a credential. The request needs no permission.
    ///
    /// # Errors
    /// STS is unreachable, or does not know the credential.
    pub async fn caller(&self, credential: &Credential) -> Result<Option<String>, Error> {
        let parameters = vec![("Action", "GetCallerIdentity")];
        let response =
            self.call_sts(parameters, credential, &credential.identity, "check the credentials").await?;
        Ok(element(&response, "Arn").map(str::to_owned))
    }

    pub(super) async fn assume(&self, role: &Role, own: &Credential) -> Result<Credential, Error> {
        let mut parameters = vec![
            ("Action", "AssumeRole"),
            ("RoleArn", role.arn.as_str()),
            ("RoleSessionName", role.session_name.as_deref().unwrap_or(SESSION_NAME)),
        ];
        parameters.extend(role.external_id.as_deref().map(|id| ("ExternalId", id)));
        let identity = format!("the role {}, assumed by {}", role.arn, own.identity);
        let fix = "allow sts:AssumeRole in the role's trust policy, and check the external ID and this machine's clock";
        let response = self.call_sts(parameters, own, &identity, fix).await?;
        let Some(keys) =
            keys(["AccessKeyId", "SecretAccessKey", "SessionToken"].map(|name| element(&response, name)))
        else {
            return Err(Error::configuration(
                "the response of STS has no credentials",
                "check AWS_ENDPOINT_URL_STS",
            ));
        };
        Ok(Credential {
            keys,
            expires_at_ms: element(&response, "Expiration").and_then(parse_time),
            identity,
        })
    }

    async fn call_sts(
        &self,
        mut parameters: Vec<(&str, &str)>,
        signer: &Credential,
        identity: &str,
        fix: &str,
    ) -> Result<String, Error> {
        let invalid = |reason: String| {
            Error::configuration(
                format!("the STS endpoint is invalid: {reason}"),
                "check AWS_ENDPOINT_URL_STS and AWS_REGION",
            )
        };
        let mut url = Url::parse(&self.sts_endpoint()?).map_err(|error| invalid(error.to_string()))?;
        parameters.push(("Version", "2011-06-15"));
        let region = self.sts_region()?;
        let request = Request {
            host: url.authority(),
            service: "sts",
            region: &region,
            parameters: &parameters,
            lifetime_s: 300,
        };
        let query = request.presigned_query(&signer.keys, self.env.now_ms());
        url.set_query(Some(&query));
        let request = http::Request::get(url.as_str())
            .body(Bytes::new())
            .map_err(|error| invalid(error.to_string()))?;
        self.issuers().request(request, identity, fix).await
    }

    pub(super) fn sts_endpoint(&self) -> Result<String, Error> {
        match self.variables.get("AWS_ENDPOINT_URL_STS") {
            Some(endpoint) => Ok(endpoint.to_owned()),
            None => Ok(format!("https://{}", Endpoints::new(&self.sts_region()?, &self.variables).sts())),
        }
    }

    fn sts_region(&self) -> Result<String, Error> {
        Ok(self.region()?.unwrap_or_else(|| DEFAULT_REGION.to_owned()))
    }
}
