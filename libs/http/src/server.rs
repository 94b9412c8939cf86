//! Connections: limits their number and the time to receive a request's headers, encrypts them, and closes
//! them gracefully.

use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use axum::http::{StatusCode, header};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper::upgrade::Upgraded;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use prometheus::{IntCounter, IntGauge};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use towpath_env::files;
use towpath_env::rate_limit::RateLimit;

use crate::Certificate;
use crate::peers::{Peer, Unauthenticated};

/// Delay after a failed accept, for example when too many files are open.
const ACCEPT_AGAIN: Duration = Duration::from_millis(100);
/// Refused connections, and failed accepts, are logged once in this time.
const LOG_EVERY: Duration = Duration::from_secs(60);
/// The first byte that a client of TLS sends (RFC 8446, `ContentType.handshake`).
const HANDSHAKE: u8 = 22;
/// What a client reads that speaks HTTP where HTTPS is served, in the shape of the API's errors.
const NOT_ENCRYPTED: &str = r#"{"schema":"towpath/error/v1","error":{"kind":"caller","message":"this address speaks HTTPS and not HTTP","fix":"begin the URL with https://"}}"#;

/// What a server may use.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// Open connections. One more replaces an unauthenticated one, or is closed at once.
    pub connections_max: usize,
    /// How long a connection may take until its TLS handshake is done, and then until the head of its next
    /// request is complete.
    pub head_max: Duration,
    /// What to do when there are too many connections.
    pub fix: &'static str,
}

/// What a server counts. Whoever makes them registers them.
#[derive(Clone, Debug)]
pub struct Counters {
    /// Open connections.
    pub open: IntGauge,
    /// Connections closed because too many were open.
    pub refused: IntCounter,
}

/// Accepts connections within its bounds.
pub struct Server {
    /// For the log: `the API`.
    what: &'static str,
    bounds: Bounds,
    slots: Arc<Semaphore>,
    certificate: Option<Certificate>,
    counters: Counters,
    refusals: RateLimit,
    failures: RateLimit,
    handshakes: Arc<RateLimit>,
}

impl Server {
    /// A server of `what`, as the log names it; with a certificate it speaks HTTPS.
    pub fn new(
        what: &'static str,
        bounds: Bounds,
        counters: Counters,
        certificate: Option<Certificate>,
    ) -> Server {
        let most = bounds.connections_max.min(Semaphore::MAX_PERMITS);
        Server {
            what,
            bounds,
            slots: Arc::new(Semaphore::new(most)),
            certificate,
            counters,
            refusals: RateLimit::every(LOG_EVERY),
            failures: RateLimit::every(LOG_EVERY),
            handshakes: Arc::new(RateLimit::every(LOG_EVERY)),
        }
    }

    /// Serves `router` on `socket` until `stop`; then takes no connection, and waits until the requests under
    /// way are answered.
    pub async fn serve(&self, socket: TcpListener, router: Router, stop: CancellationToken) {
        let connections = TaskTracker::new();
        let mut builder = http1::Builder::new();
        builder.timer(TokioTimer::new()).header_read_timeout(self.bounds.head_max);
        let unauthenticated = Unauthenticated::default();
        for number in 0.. {
            let accepted = tokio::select! {
                () = stop.cancelled() => break,
                accepted = socket.accept() => accepted,
            };
            let (stream, peer) = match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    if let Some(repeated) = self.failures.due() {
                        let fix = if files::is_exhausted(&error) {
                            files::FIX
                        } else {
                            "resolve the operating system error in this log line"
                        };
                        tracing::warn!(%error, repeated, fix, "cannot accept a connection to {}", self.what);
                    }
                    tokio::time::sleep(ACCEPT_AGAIN).await;
                    continue;
                }
            };
            let Ok(local) = stream.local_addr() else { continue };
            let Some(slot) = self.take_slot(peer, &unauthenticated).await else { continue };
            // An upgraded connection carries small messages, which Nagle's algorithm would delay. The call
            // fails only if the connection is already closed.
            let _ = stream.set_nodelay(true);
            let (client, evicted) = unauthenticated.add(number, local, peer);
            let connection = Connection {
                builder: builder.clone(),
                router: router.clone(),
                stop: stop.clone(),
                peer: client,
            };
            let acceptor =
                self.certificate.as_ref().map(|certificate| TlsAcceptor::from(certificate.config()));
            let (what, handshakes, head_max) = (self.what, self.handshakes.clone(), self.bounds.head_max);
            let (open, stop) = (self.counters.open.clone(), stop.clone());
            open.inc();
            let serving = async move {
                let failed = match acceptor {
                    None => {
                        connection.serve(stream).await;
                        None
                    }
                    Some(acceptor) => tokio::select! {
                        biased;
                        () = stop.cancelled() => None,
                        greeted = tokio::time::timeout(head_max, greet(acceptor, stream)) => match greeted {
                            Ok(Ok(Greeted::Encrypted(stream))) => {
                                connection.serve(*stream).await;
                                None
                            }
                            Ok(Ok(Greeted::Plain(stream))) => {
                                connection.refuse(stream).await;
                                None
                            }
                            Ok(Err(error)) => Some(error),
                            // It sent nothing, or too slowly.
                            Err(_) => None,
                        },
                    },
                };
                if let Some(error) = failed
                    && let Some(repeated) = handshakes.due()
                {
                    tracing::info!(%peer, %error, repeated, "a client of {what} did not complete the TLS handshake");
                }
            };
            let unauthenticated = unauthenticated.clone();
            connections.spawn(async move {
                evicted.run_until_cancelled(serving).await;
                unauthenticated.remove(number);
                open.dec();
                drop(slot);
            });
        }
        drop(socket);
        connections.close();
        connections.wait().await;
    }

    async fn take_slot(
        &self,
        peer: SocketAddr,
        unauthenticated: &Unauthenticated,
    ) -> Option<OwnedSemaphorePermit> {
        if let Ok(slot) = self.slots.clone().try_acquire_owned() {
            return Some(slot);
        }
        self.counters.refused.inc();
        if let Some(repeated) = self.refusals.due() {
            let Bounds { connections_max: open, fix, .. } = self.bounds;
            tracing::warn!(%peer, open, repeated, fix, "connection to {} rejected: too many connections are open", self.what);
        }
        // The evicted connection releases its slot as soon as its task runs.
        if unauthenticated.evict() { self.slots.clone().acquire_owned().await.ok() } else { None }
    }
}

/// The connection of `request`, once its response with status 101 has been sent. The server's bounds no longer
/// apply to that connection, and the caller must close it when the server stops.
pub async fn upgraded(request: Request) -> io::Result<TokioIo<Upgraded>> {
    hyper::upgrade::on(request).await.map(TokioIo::new).map_err(io::Error::other)
}

/// How a client of an encrypted address began.
enum Greeted {
    Encrypted(Box<tokio_rustls::server::TlsStream<TcpStream>>),
    Plain(TcpStream),
}

async fn greet(acceptor: TlsAcceptor, stream: TcpStream) -> io::Result<Greeted> {
    let mut first = [0];
    if stream.peek(&mut first).await? == 1 && first[0] != HANDSHAKE {
        return Ok(Greeted::Plain(stream));
    }
    Ok(Greeted::Encrypted(Box::new(acceptor.accept(stream).await?)))
}

/// What serves one connection.
struct Connection {
    builder: http1::Builder,
    router: Router,
    stop: CancellationToken,
    peer: Peer,
}

impl Connection {
    async fn serve(self, stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) {
        let router = TowerToHyperService::new(self.router);
        let service = service_fn(move |mut request: Request<Incoming>| {
            request.extensions_mut().insert(self.peer.clone());
            router.call(request)
        });
        let mut connection =
            pin!(self.builder.serve_connection(TokioIo::new(stream), service).with_upgrades());
        // An error ends only this connection: the peer went away, or sent no request in time.
        if self.stop.run_until_cancelled(connection.as_mut()).await.is_none() {
            connection.as_mut().graceful_shutdown();
            let _ = connection.await;
        }
    }

    async fn refuse(self, stream: TcpStream) {
        let answer = (StatusCode::BAD_REQUEST, [(header::CONTENT_TYPE, "application/json")], NOT_ENCRYPTED);
        let router = Router::new().fallback(async move || answer);
        Connection { router, ..self }.serve(stream).await;
    }
}

#[cfg(test)]
mod tests {
    use axum::Extension;
    use axum::routing::get;
    use rustls::pki_types::pem::PemObject;
    use rustls::pki_types::{CertificateDer, ServerName};
    use rustls::{ClientConfig, RootCertStore};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio_rustls::TlsConnector;

    use super::*;
    use crate::certificate::tests::write;

    const ASK: &[u8] = b"GET / HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";

    struct Served {
        address: SocketAddr,
        server: Arc<Server>,
        stop: CancellationToken,
        ended: tokio::task::JoinHandle<()>,
    }

    async fn served(connections_max: usize, head_ms: u64, certificate: Option<Certificate>) -> Served {
        let bounds = Bounds { connections_max, head_max: Duration::from_millis(head_ms), fix: "close some" };
        let counters = Counters {
            open: IntGauge::new("open", "open").unwrap(),
            refused: IntCounter::new("refused", "refused").unwrap(),
        };
        let server = Arc::new(Server::new("a test", bounds, counters, certificate));
        let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, stop) = (socket.local_addr().unwrap(), CancellationToken::new());
        let log_in = async |Extension(peer): Extension<Peer>| peer.mark_authenticated();
        let router = Router::new().route("/", get(async || "here")).route("/login", get(log_in));
        let ended = tokio::spawn({
            let (server, stop) = (server.clone(), stop.clone());
            async move { server.serve(socket, router, stop).await }
        });
        Served { address, server, stop, ended }
    }

    async fn read(stream: &mut (impl AsyncRead + Unpin)) -> String {
        let mut answer = Vec::new();
        // A connection that is closed at once may be reset instead.
        let _ = stream.read_to_end(&mut answer).await;
        String::from_utf8(answer).unwrap()
    }

    async fn ask(address: SocketAddr) -> String {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let _ = stream.write_all(ASK).await;
        read(&mut stream).await
    }

    #[tokio::test]
    async fn over_the_limit_a_connection_is_closed_at_once_until_another_one_ends() {
        let served = served(1, 60_000, None).await;
        let counters = &served.server.counters;
        let mut first = TcpStream::connect(served.address).await.unwrap();
        first.write_all(b"GET /login HTTP/1.1\r\nHost: localhost\r\n\r\n").await.unwrap();
        first.read_u8().await.unwrap();
        assert_eq!(ask(served.address).await, "");
        assert_eq!((counters.refused.get(), counters.open.get()), (1, 1));
        first.write_all(ASK).await.unwrap();
        assert!(read(&mut first).await.ends_with("here"));
        while counters.open.get() > 0 {
            tokio::task::yield_now().await;
        }
        assert!(ask(served.address).await.ends_with("here"));
    }

    #[tokio::test]
    async fn the_oldest_unauthenticated_connection_gives_way() {
        let served = served(2, 60_000, None).await;
        let mut oldest = TcpStream::connect(served.address).await.unwrap();
        let mut newer = TcpStream::connect(served.address).await.unwrap();
        assert!(ask(served.address).await.ends_with("here"));
        assert_eq!(read(&mut oldest).await, "");
        newer.write_all(ASK).await.unwrap();
        assert!(read(&mut newer).await.ends_with("here"));
    }

    #[tokio::test]
    async fn a_client_that_sends_no_request_is_disconnected() {
        let folder = tempfile::tempdir().unwrap();
        for certificate in [None, Some(Certificate::open(write(&folder)).unwrap())] {
            let served = served(2, 50, certificate).await;
            let mut silent = TcpStream::connect(served.address).await.unwrap();
            let mut slow = TcpStream::connect(served.address).await.unwrap();
            slow.write_all(b"GET / HTTP/1.1\r\nHost: loc").await.unwrap();
            assert!(!read(&mut silent).await.contains("here"));
            assert!(!read(&mut slow).await.contains("here"));
        }
    }

    #[tokio::test]
    async fn a_request_under_way_is_answered_before_it_ends() {
        let served = served(2, 60_000, None).await;
        let mut idle = TcpStream::connect(served.address).await.unwrap();
        assert!(ask(served.address).await.ends_with("here"));
        served.stop.cancel();
        assert_eq!(read(&mut idle).await, "");
        served.ended.await.unwrap();
    }

    /// The answer to a client that trusts only the certificate in this file.
    async fn ask_encrypted(address: SocketAddr, trusted: &std::path::Path) -> io::Result<String> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(trusted).unwrap()).unwrap();
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config =
            ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
        let config = config.with_root_certificates(roots).with_no_client_auth();
        let stream = TcpStream::connect(address).await?;
        let name = ServerName::try_from("localhost").unwrap();
        let mut stream = TlsConnector::from(Arc::new(config)).connect(name, stream).await?;
        stream.write_all(ASK).await?;
        Ok(read(&mut stream).await)
    }

    #[tokio::test]
    async fn with_a_certificate_it_speaks_https_and_tells_a_client_of_http_so() {
        let (folder, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let files = write(&folder);
        let served = served(2, 60_000, Some(Certificate::open(files.clone()).unwrap())).await;
        let answer = ask_encrypted(served.address, &files.certificate).await.unwrap();
        assert!(answer.ends_with("here"), "{answer}");
        ask_encrypted(served.address, &write(&other).certificate).await.unwrap_err();
        let plain = ask(served.address).await;
        assert!(
            plain.starts_with("HTTP/1.1 400") && plain.contains("begin the URL with https://"),
            "{plain}"
        );
        // Nobody waits for a handshake that is under way.
        let _silent = TcpStream::connect(served.address).await.unwrap();
        served.stop.cancel();
        served.ended.await.unwrap();
    }
}
