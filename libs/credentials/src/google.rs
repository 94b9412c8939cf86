//! Finds Google's application default credentials.
//!
//! `object_store` uses the keys of service accounts, the logins of users, and the metadata server. The files of workload
//! identity federation and of impersonation have no key of their own, and it rejects them.

use bytes::Bytes;
use futures::FutureExt;
use object_store::gcp::GcpCredential;
use reqsign_google::StaticCredentialProvider;
use serde_json::Value;
use towpath_env::Env;

use crate::issuers::Issuers;
use crate::{Error, Issued, Provider, Variables, renewed};

const FILE_VARIABLES: [&str; 3] =
    ["GOOGLE_SERVICE_ACCOUNT", "GOOGLE_SERVICE_ACCOUNT_PATH", "GOOGLE_APPLICATION_CREDENTIALS"];
const FILE_FIX: &str = "set GOOGLE_APPLICATION_CREDENTIALS to the key of a service account, or to the file of a workload identity pool";

/// Where the credentials come from.
pub enum Source {
    BearerToken,
    File { name: String, content: Value },
    MetadataServer,
}

impl Source {
    /// # Errors
    /// The file that a variable names is not readable JSON.
    pub fn of(variables: &Variables) -> Result<Source, Error> {
        if variables.get("GOOGLE_BEARER_TOKEN").is_some() {
            return Ok(Source::BearerToken);
        }
        if let Some(key) = variables.get("GOOGLE_SERVICE_ACCOUNT_KEY") {
            return Source::parse("GOOGLE_SERVICE_ACCOUNT_KEY".to_owned(), key);
        }
        let named = FILE_VARIABLES.into_iter().find_map(|name| variables.get(name)).map(str::to_owned);
        let of_gcloud = variables
            .get("HOME")
            .map(|home| format!("{home}/.config/gcloud/application_default_credentials.json"));
        let Some(path) = named.or(of_gcloud.filter(|path| std::path::Path::new(path).exists())) else {
            return Ok(Source::MetadataServer);
        };
        match std::fs::read_to_string(&path) {
            Ok(text) => Source::parse(path, &text),
            Err(error) => Err(Error::configuration(format!("{path} cannot be read: {error}"), FILE_FIX)),
        }
    }

    fn parse(name: String, text: &str) -> Result<Source, Error> {
        match serde_json::from_str(text.trim_start_matches('\u{feff}')) {
            Ok(content) => Ok(Source::File { name, content }),
            Err(error) => Err(Error::configuration(format!("{name} is not JSON: {error}"), FILE_FIX)),
        }
    }

    /// `None` if `object_store` can use this source itself.
    pub fn provider(&self, variables: &Variables, env: &Env) -> Option<Provider<GcpCredential>> {
        let Source::File { content, .. } = self else { return None };
        if !matches!(content["type"].as_str(), Some("external_account" | "impersonated_service_account")) {
            return None;
        }
        let file = StaticCredentialProvider::new(content.to_string());
        let (identity, variables, env) = (self.description(), variables.clone(), env.clone());
        Some(renewed(move || {
            let (file, identity, env) = (file.clone(), identity.clone(), env.clone());
            let issuers = Issuers::new(&variables, None);
            async move {
                let fix = "check the audience and the attribute condition of the pool's provider, and that the identity has \
                           roles/iam.workloadIdentityUser on the service account, if the file names one";
                let credential = issuers.provide(file, &identity, fix).await?;
                let token = credential.token().ok_or_else(|| Error::configuration("Google returned no token", FILE_FIX))?;
                let bearer = GcpCredential { bearer: token.access_token().to_owned() };
                Ok(Issued::until(bearer, token.expires_at().map(|time| time.as_second() * 1_000), env.now_ms()))
            }
            .boxed()
        }))
    }

    /// Whose credentials these are, and where they come from.
    pub async fn identity(&self, variables: &Variables) -> String {
        let description = self.description();
        if !matches!(self, Source::MetadataServer) {
            return description;
        }
        let host = variables.get("GCE_METADATA_HOST").or(variables.get("GCE_METADATA_ROOT"));
        let host = host.unwrap_or("metadata.google.internal");
        let request = http::Request::get(format!(
            "http://{host}/computeMetadata/v1/instance/service-accounts/default/email"
        ));
        let Ok(request) = request.header("Metadata-Flavor", "Google").body(Bytes::new()) else {
            return description;
        };
        match Issuers::new(variables, None).request(request, &description, FILE_FIX).await {
            Ok(email) => format!("{}, {description}", email.trim()),
            Err(_) => description,
        }
    }

    fn description(&self) -> String {
        let (name, content) = match self {
            Source::BearerToken => return "the token in GOOGLE_BEARER_TOKEN".to_owned(),
            Source::MetadataServer => return "the service account of the pod or machine".to_owned(),
            Source::File { name, content } => (name, content),
        };
        // The URL ends with `/serviceAccounts/EMAIL:generateAccessToken`.
        let impersonation = content["service_account_impersonation_url"].as_str();
        let impersonated = impersonation.and_then(|url| url.rsplit('/').next()?.split(':').next());
        match (impersonated.or(content["client_email"].as_str()), content["audience"].as_str()) {
            (Some(email), _) => format!("the service account {email} in {name}"),
            (None, Some(audience)) => format!("the federated identity for {audience} in {name}"),
            (None, None) => format!("the user in {name}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::mock::HttpMock;

    async fn bearer(
        google: &HttpMock,
        subject_token: &str,
        impersonates: bool,
    ) -> object_store::Result<String> {
        let folder = tempfile::tempdir().unwrap();
        let [token, file] = ["token", "file.json"].map(|name| folder.path().join(name));
        std::fs::write(&token, subject_token).unwrap();
        let mut content = json!({
            "type": "external_account",
            "audience": "//iam.googleapis.com/projects/1/locations/global/workloadIdentityPools/p/providers/eks",
            "subject_token_type": "urn:ietf:params:oauth:token-type:jwt",
            "token_url": format!("{}/v1/token", google.url),
            "credential_source": { "file": token, "format": { "type": "text" } },
        });
        if impersonates {
            let url =
                format!("{}/v1/projects/-/serviceAccounts/lake@shop.example:generateAccessToken", google.url);
            content["service_account_impersonation_url"] = json!(url);
        }
        std::fs::write(&file, format!("\u{feff}{content}")).unwrap();
        let variables = Variables::new(&[("GOOGLE_APPLICATION_CREDENTIALS", file.to_str().unwrap())]);
        let provider = Source::of(&variables).unwrap().provider(&variables, &Env::real()).unwrap();
        Ok(provider.get_credential().await?.bearer.clone())
    }

    #[tokio::test]
    async fn a_file_without_a_key_exchanges_its_token_and_a_rejection_has_googles_reason() {
        let google = HttpMock::start(|request| match request {
            _ if request.contains("subject_token=right&") => {
                (200, r#"{"access_token":"federated","token_type":"Bearer","expires_in":3600}"#.into())
            }
            _ if request.contains("authorization: Bearer federated") => {
                (200, r#"{"accessToken":"impersonated","expireTime":"2999-01-01T00:00:00Z"}"#.into())
            }
            _ => (
                400,
                r#"{"error":"invalid_grant","error_description":"The audience of hunter2 is wrong."}"#.into(),
            ),
        });
        assert_eq!(bearer(&google, "right", false).await.unwrap(), "federated");
        assert_eq!(bearer(&google, "right", true).await.unwrap(), "impersonated");
        let error = bearer(&google, "hunter2", true).await.unwrap_err().to_string();
        assert!(
            error.contains("lake@shop.example") && error.contains("The audience of TOKEN is wrong"),
            "{error}"
        );
    }
}
