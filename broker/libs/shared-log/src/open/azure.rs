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
use towpath_env::Problem;

use super::credentials::refreshed;
use super::{Connector, http};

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
    let builder = builder(environment)?.with_container_name(container).with_http_connector(connector);
    let client = builder.clone().build();
    let client = client.and_then(|plain| builder.with_credentials(refreshed(plain.credentials())).build());
    client.map(Container).map_err(|error| {
        let fix =
            "set AZURE_STORAGE_ACCOUNT, and AZURE_STORAGE_KEY unless an identity provides the credentials";
        Problem::new(format!("store '{url}': {error}"), fix)
    })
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
        if key == Some(AzureConfigKey::Endpoint) {
            is_plain_http = http::endpoint(name, value)?.scheme() == "http";
        }
        if let Some(key) = key {
            builder = builder.with_config(key, value);
        }
    }
    // An account with the same name in another Azure cloud belongs to somebody else.
    let part =
        |key: &str| parts.clone().find(|(name, _)| name.eq_ignore_ascii_case(key)).map(|(_, value)| value);
    let (protocol, suffix) = (part("DefaultEndpointsProtocol"), part("EndpointSuffix"));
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
