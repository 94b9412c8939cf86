//! The HTTP client for large and for paced uploads.
//!
//! The client of `object_store` suits neither. Its read timeout includes sending the request, and cannot be set for
//! one request. It also sends a body as fast as the connection allows.

use bytes::Bytes;
use futures::{Stream, stream};
use http_body_util::BodyExt;
use object_store::client::{HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse};
use object_store::{ClientConfigKey, ClientOptions};
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::tls::Certificate;
use reqwest::{Body, Client};
use towpath_env::Env;

use super::http::CONNECT_TIMEOUT;
use crate::write_pace::{PacedWrite, WritePace};

#[derive(Debug)]
pub(super) struct UploadClient(Client);

impl UploadClient {
    /// Trusts the same authorities as a client with `options`, which do not reveal their `ca_bundle`.
    pub(super) fn new(options: &ClientOptions, ca_bundle: Option<&[u8]>) -> Result<UploadClient, HttpError> {
        let is_set = |key| options.get_config_value(&key).as_deref() == Some("true");
        let certificates = Certificate::from_pem_bundle(ca_bundle.unwrap_or_default()).map_err(http_error)?;
        let builder = Client::builder()
            .user_agent(concat!("towpath/", env!("CARGO_PKG_VERSION")))
            .connect_timeout(CONNECT_TIMEOUT)
            .https_only(!is_set(ClientConfigKey::AllowHttp))
            .dns_resolver(SpreadingResolver)
            .http1_only();
        let builder = if is_set(ClientConfigKey::NoSystemCertificates) {
            builder.tls_certs_only(certificates)
        } else {
            builder.tls_certs_merge(certificates)
        };
        builder.build().map(UploadClient).map_err(http_error)
    }

    /// Has no time limit. The returned response is complete.
    pub(super) async fn send(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (head, body) = request.into_parts();
        let body = match head.extensions.get::<WritePace>() {
            Some(pace) => Body::wrap_stream(paced(body, pace.begin())),
            None => Body::wrap(body),
        };
        let request = self.0.request(head.method, head.uri.to_string()).headers(head.headers).body(body);
        let received = request.send().await.map_err(http_error)?;
        let status = received.status();
        let headers = received.headers().clone();
        let mut response = HttpResponse::new(received.bytes().await.map_err(http_error)?.into());
        *response.status_mut() = status;
        *response.headers_mut() = headers;
        Ok(response)
    }
}

/// Begins with a random address of the host, so that uploads are spread over the nodes of a store.
struct SpreadingResolver;

impl Resolve for SpreadingResolver {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move {
            let mut addresses = Vec::from_iter(tokio::net::lookup_host((name.as_str(), 0)).await?);
            let first = Env::real().random_u64() as usize % addresses.len().max(1);
            addresses.rotate_left(first);
            let addresses: Addrs = Box::new(addresses.into_iter());
            Ok(addresses)
        })
    }
}

struct PacedBody {
    body: HttpRequestBody,
    pace: PacedWrite,
    /// The unsent part of the body's current chunk.
    chunk: Bytes,
    /// The bytes that may be sent before the next wait.
    allowed_bytes: usize,
}

impl PacedBody {
    async fn next(&mut self) -> Result<Option<Bytes>, HttpError> {
        while self.chunk.is_empty() {
            let Some(frame) = self.body.frame().await else { return Ok(None) };
            self.chunk = frame?.into_data().unwrap_or_default();
        }
        if self.allowed_bytes == 0 {
            self.allowed_bytes = self.pace.next_piece().await;
        }
        let piece = self.chunk.split_to(self.allowed_bytes.min(self.chunk.len()));
        self.allowed_bytes -= piece.len();
        Ok(Some(piece))
    }
}

fn paced(body: HttpRequestBody, pace: PacedWrite) -> impl Stream<Item = Result<Bytes, HttpError>> + Send {
    let body = PacedBody { body, pace, chunk: Bytes::new(), allowed_bytes: 0 };
    stream::try_unfold(body, async |mut body| Ok(body.next().await?.map(|piece| (piece, body))))
}

/// `object_store` repeats each request that has not connected, and an interrupted one if it is idempotent.
fn http_error(error: reqwest::Error) -> HttpError {
    let kind = if error.is_connect() {
        HttpErrorKind::Connect
    } else if error.is_builder() {
        HttpErrorKind::Unknown
    } else {
        HttpErrorKind::Interrupted
    };
    HttpError::new(kind, error.without_url())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::StreamExt;
    use object_store::PutPayload;
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_paced_body_is_whole_and_takes_longer_only_beside_appends() {
        let content = Bytes::from_iter((0..8_000_000_u32).map(|index| (index % 251) as u8));
        let chunks = [content.slice(..100), Bytes::new(), content.slice(100..)];
        for is_appending in [false, true] {
            let pace = WritePace::default();
            pace.appended(u64::from(is_appending));
            let mut pieces = Box::pin(paced(PutPayload::from_iter(chunks.clone()).into(), pace.begin()));
            let began = Instant::now();
            let mut sent = Vec::new();
            while let Some(piece) = pieces.next().await {
                sent.extend_from_slice(&piece.unwrap());
                pace.appended(u64::from(is_appending));
            }
            assert!(sent == content);
            assert_eq!(began.elapsed() > Duration::from_millis(300), is_appending, "{:?}", began.elapsed());
        }
    }
}
