//! The client for Azure Blob Storage, configured by the usual environment variables. Its put-if-absent is
//! `If-None-Match: *`.

use std::fmt;

use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use object_store::azure::{AzureConfigKey, MicrosoftAzure, MicrosoftAzureBuilder};
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetRange, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    ObjectStoreExt, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use towpath_credentials::renewed_from;
use towpath_env::Problem;

use super::{Connector, http};
use crate::advice;

/// The domain of the storage accounts in each national cloud, by the domain of that cloud's login.
const NATIONAL_CLOUDS: [(&str, &str); 3] = [
    ("chinacloudapi.cn", "core.chinacloudapi.cn"),
    ("microsoftonline.cn", "core.chinacloudapi.cn"),
    ("microsoftonline.us", "core.usgovcloudapi.net"),
];

/// A container. It emulates reads of an object's last bytes, which Azure does not offer.
#[derive(Debug)]
pub(super) struct Container(MicrosoftAzure);

/// The client of `container`. Sends nothing yet.
pub(super) fn client(
    url: &str,
    container: &str,
    environment: &[(String, String)],
    connector: Connector,
) -> Result<Container, Problem> {
    let mut builder = builder(environment)?.with_container_name(container).with_http_connector(connector);
    if let Some(kind) = Login::of(&builder, environment)?.kind {
        builder = builder.with_config(AzureConfigKey::CredentialType, kind);
    }
    let client = builder.clone().build();
    let client = client.and_then(|plain| builder.with_credentials(renewed_from(plain.credentials())).build());
    client.map(Container).map_err(|error| {
        let fix =
            "set AZURE_STORAGE_ACCOUNT, and AZURE_STORAGE_KEY unless an identity provides the credentials";
        Problem::new(format!("store '{url}': {error}"), fix)
    })
}

pub(super) async fn identity(url: &str, environment: &[(String, String)]) -> Result<String, Problem> {
    let identity = describe_login(environment)?;
    let Container(client) = client(url, "unused", environment, Connector::default())?;
    match client.credentials().get_credential().await {
        Ok(_) => Ok(identity),
        Err(error) => Err(advice::problem(&error).within(identity)),
    }
}

fn describe_login(environment: &[(String, String)]) -> Result<String, Problem> {
    Ok(Login::of(&builder(environment)?, environment)?.identity)
}

struct Login {
    /// `None` if the variables leave the choice to `object_store`.
    kind: Option<&'static str>,
    identity: String,
}

impl Login {
    /// `object_store` would use the machine's identity if the settings of another one are incomplete, and would prefer the
    /// identity that AKS injects to a shared access signature.
    fn of(builder: &MicrosoftAzureBuilder, environment: &[(String, String)]) -> Result<Login, Problem> {
        let setting = |key| builder.get_config_value(&key);
        let login = |kind, identity: String| Ok(Login { kind, identity });
        let client_id = setting(AzureConfigKey::ClientId);
        let application = |variable: &str| match (&client_id, setting(AzureConfigKey::AuthorityId)) {
            (Some(id), Some(tenant)) => Ok(format!("the client {id} of tenant {tenant}")),
            _ => Err(Problem::new(
                format!("{variable} is set, but the client or its tenant is not"),
                "set AZURE_CLIENT_ID and AZURE_TENANT_ID; on AKS, give the service account the annotation \
                 azure.workload.identity/client-id",
            )),
        };
        if let Some(kind) = setting(AzureConfigKey::CredentialType) {
            login(None, format!("the credential of the type {kind}"))
        } else if setting(AzureConfigKey::Token).is_some() {
            login(None, "the token in AZURE_STORAGE_TOKEN".to_owned())
        } else if setting(AzureConfigKey::AccessKey).is_some() {
            login(None, "the key of the storage account".to_owned())
        } else if setting(AzureConfigKey::SasKey).is_some() {
            login(Some("sas_token"), "a shared access signature".to_owned())
        } else if setting(AzureConfigKey::FederatedTokenFile).is_some() {
            login(None, format!("{}, with a workload identity", application("AZURE_FEDERATED_TOKEN_FILE")?))
        } else if setting(AzureConfigKey::ClientSecret).is_some() {
            login(None, format!("{}, with its secret", application("AZURE_CLIENT_SECRET")?))
        } else if http::variable(environment, "AZURE_CLIENT_CERTIFICATE_PATH").is_some() {
            Err(Problem::new(
                "a client certificate is not supported as the login to Azure",
                "replace AZURE_CLIENT_CERTIFICATE_PATH with AZURE_CLIENT_SECRET, or use a managed or workload identity",
            ))
        } else if http::variable(environment, "AZURE_USE_AZURE_CLI") == Some("true") {
            login(None, "the user of the Azure CLI".to_owned())
        } else if let Some(id) = client_id {
            login(None, format!("the managed identity {id}"))
        } else {
            login(None, "the managed identity of the machine".to_owned())
        }
    }
}

fn builder(environment: &[(String, String)]) -> Result<MicrosoftAzureBuilder, Problem> {
    let mut builder = MicrosoftAzureBuilder::new();
    let mut is_plain_http = false;
    let set = environment
        .iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|(name, value)| (name.as_str(), value.as_str()));
    // Single variables take precedence over the connection string.
    let connection = http::variable(environment, "AZURE_STORAGE_CONNECTION_STRING").unwrap_or_default();
    let parts = connection.split(';').filter_map(|part| part.trim().split_once('='));
    for (name, value) in parts.clone().chain(set) {
        // The names in a connection string and of the Azure CLI, then those of `object_store`.
        let key = match name {
            "AccountName" | "AZURE_STORAGE_ACCOUNT" => Some(AzureConfigKey::AccountName),
            "AccountKey" | "AZURE_STORAGE_KEY" => Some(AzureConfigKey::AccessKey),
            "SharedAccessSignature" => Some(AzureConfigKey::SasKey),
            _ if name.eq_ignore_ascii_case("BlobEndpoint") => Some(AzureConfigKey::Endpoint),
            "IDENTITY_ENDPOINT" => Some(AzureConfigKey::MsiEndpoint),
            _ => name.to_ascii_lowercase().parse().ok().filter(|_| name.starts_with("AZURE_")),
        };
        let Some(key) = key else { continue };
        if key == AzureConfigKey::Endpoint {
            is_plain_http = http::endpoint(name, value)?.scheme() == "http";
        }
        let value = match key {
            // The portal also offers the signature as a whole URL.
            AzureConfigKey::SasKey => value.rsplit('?').next().unwrap_or(value),
            AzureConfigKey::AuthorityHost => value.trim_end_matches('/'),
            _ => value,
        };
        builder = builder.with_config(key, value);
    }
    // The portal's connection string with a signature has the account's name only in its endpoint.
    if builder.get_config_value(&AzureConfigKey::AccountName).is_none()
        && let Some(endpoint) = builder.get_config_value(&AzureConfigKey::Endpoint)
        && let Some((account, _)) = endpoint.split_once("://").and_then(|(_, host)| host.split_once(".blob."))
    {
        builder = builder.with_account(account);
    }
    // An account with the same name in another Azure cloud belongs to somebody else.
    let part =
        |key: &str| parts.clone().find(|(name, _)| name.eq_ignore_ascii_case(key)).map(|(_, value)| value);
    let authority = builder.get_config_value(&AzureConfigKey::AuthorityHost).unwrap_or_default();
    let national =
        NATIONAL_CLOUDS.iter().find(|(login, _)| authority.ends_with(login)).map(|(_, suffix)| *suffix);
    let (protocol, suffix) = (part("DefaultEndpointsProtocol"), part("EndpointSuffix").or(national));
    if protocol.or(suffix).is_some()
        && builder.get_config_value(&AzureConfigKey::Endpoint).is_none()
        && let Some(account) = builder.get_config_value(&AzureConfigKey::AccountName)
    {
        let (protocol, suffix) = (protocol.unwrap_or("https"), suffix.unwrap_or("core.windows.net"));
        let endpoint = format!("{protocol}://{account}.blob.{suffix}");
        is_plain_http = http::endpoint("BlobEndpoint", &endpoint)?.scheme() == "http";
        builder = builder.with_endpoint(endpoint);
    }
    Ok(builder.with_client_options(http::options(is_plain_http)?).with_retry(http::retry()))
}

#[async_trait::async_trait]
impl ObjectStore for Container {
    async fn put_opts(&self, location: &Path, payload: PutPayload, opts: PutOptions) -> Result<PutResult> {
        self.0.put_opts(location, payload, opts).await
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        opts: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.0.put_multipart_opts(location, opts).await
    }

    async fn get_opts(&self, location: &Path, mut options: GetOptions) -> Result<GetResult> {
        if let Some(GetRange::Suffix(bytes)) = options.range {
            let ObjectMeta { size, e_tag, .. } = self.0.head(location).await?;
            options.range = (bytes < size).then(|| GetRange::Offset(size - bytes));
            options.if_match = options.if_match.or(e_tag);
        }
        self.0.get_opts(location, options).await
    }

    fn delete_stream(&self, locations: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        self.0.delete_stream(locations)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.0.list(prefix)
    }

    fn list_with_offset(
        &self,
        prefix: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        // A service that does not know the parameter `startFrom` ignores it.
        let after = offset.clone();
        self.0
            .list_with_offset(prefix, offset)
            .try_filter(move |object| std::future::ready(object.location > after))
            .boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.0.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.0.copy_opts(from, to, options).await
    }
}

impl fmt::Display for Container {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn environment(variables: &[(&str, &str)]) -> Vec<(String, String)> {
        variables.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect()
    }

    #[test]
    fn each_signature_of_the_portal_replaces_the_workload_identity() {
        let of_aks = [
            ("AZURE_CLIENT_ID", "pod"),
            ("AZURE_TENANT_ID", "shop"),
            ("AZURE_FEDERATED_TOKEN_FILE", "/token"),
            ("AZURE_AUTHORITY_HOST", "https://login.chinacloudapi.cn/"),
        ];
        assert_eq!(
            describe_login(&environment(&of_aks)).unwrap(),
            "the client pod of tenant shop, with a workload identity"
        );
        let (account, endpoint) =
            (("AZURE_STORAGE_ACCOUNT", "lake"), "https://lake.blob.core.chinacloudapi.cn");
        for variables in [
            &[account, ("AZURE_STORAGE_SAS_TOKEN", "?sv=1&sig=a")][..],
            &[account, ("AZURE_STORAGE_SAS_TOKEN", &format!("{endpoint}/c?sv=1&sig=a"))],
            &[(
                "AZURE_STORAGE_CONNECTION_STRING",
                &format!("BlobEndpoint={endpoint};SharedAccessSignature=sv=1&sig=a"),
            )],
        ] {
            let environment = environment(&[&of_aks, variables].concat());
            let builder = builder(&environment).unwrap();
            let keys = [AzureConfigKey::AccountName, AzureConfigKey::Endpoint, AzureConfigKey::SasKey];
            assert_eq!(
                keys.map(|key| builder.get_config_value(&key).unwrap()),
                ["lake", endpoint, "sv=1&sig=a"]
            );
            assert_eq!(Login::of(&builder, &environment).unwrap().kind, Some("sas_token"));
        }
    }

    #[test]
    fn an_incomplete_login_does_not_select_the_identity_of_the_machine() {
        for name in ["AZURE_FEDERATED_TOKEN_FILE", "AZURE_CLIENT_SECRET", "AZURE_CLIENT_CERTIFICATE_PATH"] {
            let error =
                describe_login(&environment(&[("AZURE_CLIENT_ID", "app"), (name, "set")])).unwrap_err();
            assert!(error.to_string().contains(name), "{error}");
        }
    }

    #[test]
    fn a_connection_string_selects_the_cloud() {
        let endpoint = |more: &str| {
            let connection = format!("DefaultEndpointsProtocol=http;AccountName=shop;{more}");
            let builder = builder(&[("AZURE_STORAGE_CONNECTION_STRING".to_owned(), connection)]).unwrap();
            builder.get_config_value(&AzureConfigKey::Endpoint).unwrap()
        };
        assert_eq!(endpoint("EndpointSuffix=cloud.example"), "http://shop.blob.cloud.example");
        assert_eq!(
            endpoint("BlobEndpoint=http://own.example;EndpointSuffix=cloud.example"),
            "http://own.example"
        );
    }
}
