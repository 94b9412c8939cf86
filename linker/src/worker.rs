//! A worker's connection to the linking service: finds the active service, joins it, and reconnects.

use std::error::Error;
use std::time::Duration;

use reqwest::header::{CONNECTION, UPGRADE};
use reqwest::{Client, ClientBuilder, StatusCode, Upgraded, Url};
use tokio::time::timeout;
use towpath_api::{CLIENT_ID_HEADER, ErrorDocument, STANDBY_HEADER, WORKER_PATH, WORKER_PROTOCOL};
use towpath_env::Problem;
use towpath_env::retry::RetryPolicy;
use towpath_linker_mirror::worker_session;
use towpath_linker_mirror::workers::{SessionEnd, WorkerSpec};
use towpath_wire::http_client::is_loopback;

/// A frozen service delays the attempt at its standby for this long.
const JOIN_TIMEOUT: Duration = Duration::from_secs(5);
/// A shorter session does not reset the backoff.
const STABLE_AFTER: Duration = Duration::from_secs(10);
const UNREACHABLE_FIX: &str = "check that the linking service runs, and check --service and --ca";

/// A linking service, which may be a standby.
pub struct ServiceEndpoint {
    http: Client,
    url: Url,
    token: Option<String>,
    /// The last logged reason for which the worker could not join.
    logged: Option<Problem>,
}

struct Joined {
    stream: Upgraded,
    client_id: String,
}

enum JoinError {
    /// Another attempt would have the same result.
    Rejected(Problem),
    Unavailable(Problem),
}

/// The host name and the process ID.
pub fn default_name() -> String {
    let system = rustix::system::uname();
    format!("{}-{}", system.nodename().to_string_lossy(), towpath_env::simulation::process_id())
}

/// Works for the active one of `services`. Returns only if a service that is not a standby rejects the worker,
/// and no other service accepts it.
pub async fn run(mut spec: WorkerSpec, mut services: Vec<ServiceEndpoint>) -> Problem {
    let env = spec.env.clone();
    let mut delays = RetryPolicy::FOREVER.delays(&env);
    loop {
        let mut rejection = None;
        let mut was_accepted = false;
        for service in &mut services {
            let began = env.elapsed();
            match service.work(&mut spec).await {
                Ok(()) => was_accepted = true,
                Err(JoinError::Rejected(problem)) => rejection = Some(problem.within(service.origin())),
                Err(JoinError::Unavailable(problem)) => service.log_once(problem),
            }
            if env.elapsed() >= began + STABLE_AFTER {
                delays.reset();
            }
        }
        if !was_accepted && let Some(problem) = rejection {
            return problem;
        }
        delays.wait().await;
    }
}

impl ServiceEndpoint {
    /// Does not connect yet.
    ///
    /// # Errors
    /// The token would leave this machine unencrypted, or the trust store cannot be loaded.
    pub fn new(mut url: Url, http: ClientBuilder, token: Option<String>) -> Result<ServiceEndpoint, Problem> {
        if token.is_some() && url.scheme() != "https" && !is_loopback(&url) {
            return Err(Problem::new(
                format!("a worker does not send its token to {url} without TLS"),
                "configure `http_tls` in the service, and begin the URL with https://",
            ));
        }
        // A new connection for each attempt lets a load balancer choose another service than the standby.
        let http =
            http.http1_only().tcp_nodelay(true).pool_max_idle_per_host(0).build().map_err(|error| {
                Problem::new(root_cause(&error), "pass the service's CA certificate with --ca FILE")
            })?;
        let path = format!("{}{WORKER_PATH}", url.path().trim_end_matches('/'));
        url.set_path(&path);
        Ok(ServiceEndpoint { http, url, token, logged: None })
    }

    /// Runs one session, until its connection is lost.
    async fn work(&mut self, spec: &mut WorkerSpec) -> Result<(), JoinError> {
        let joined = timeout(JOIN_TIMEOUT, self.join()).await;
        let Joined { stream, client_id } = joined.map_err(|_| unavailable("the request timed out"))??;
        for cluster in spec.clusters.values_mut() {
            cluster.client_id.clone_from(&client_id);
        }
        self.logged = None;
        let service = self.origin();
        tracing::info!(service, worker = spec.name, "connected to the linking service");
        match Box::pin(worker_session::run(spec, stream)).await {
            SessionEnd::Rejected(failure) => {
                Err(JoinError::Rejected(Problem::new(failure.message, failure.fix)))
            }
            SessionEnd::Disconnected(reason) => {
                tracing::info!(service, reason, "lost the connection to the linking service; reconnecting");
                Ok(())
            }
        }
    }

    async fn join(&self) -> Result<Joined, JoinError> {
        let mut request =
            self.http.get(self.url.clone()).header(CONNECTION, "upgrade").header(UPGRADE, WORKER_PROTOCOL);
        if let Some(token) = &self.token {
            request = request.bearer_auth(token);
        }
        let response = request.send().await?;
        let status = response.status();
        if status == StatusCode::SWITCHING_PROTOCOLS
            && let Some(client_id) = response.headers().get(CLIENT_ID_HEADER)
        {
            let client_id = String::from_utf8_lossy(client_id.as_bytes()).into_owned();
            return Ok(Joined { stream: response.upgrade().await?, client_id });
        }
        let is_standby = response.headers().contains_key(STANDBY_HEADER);
        // A proxy can return any status while no service is ready.
        let Ok(ErrorDocument { error, .. }) = response.json::<ErrorDocument>().await else {
            return Err(unavailable(format!("the response {status} is not from a linking service")));
        };
        if status == StatusCode::NOT_FOUND {
            let version = env!("CARGO_PKG_VERSION");
            return Err(JoinError::Rejected(Problem::new(
                "the linking service has no route for workers",
                format!("upgrade the service to towpath {version}, or correct the path in --service"),
            )));
        }
        let problem = Problem { message: error.message, fixes: error.fix.into_iter().collect() };
        Err(if status.is_client_error() && !is_standby {
            JoinError::Rejected(problem)
        } else {
            JoinError::Unavailable(problem)
        })
    }

    fn log_once(&mut self, problem: Problem) {
        if self.logged.as_ref() != Some(&problem) {
            let fix = problem.fixes.join("; ");
            tracing::info!(service = self.origin(), error = problem.message, fix, "cannot join; retrying");
            self.logged = Some(problem);
        }
    }

    fn origin(&self) -> String {
        self.url.origin().ascii_serialization()
    }
}

impl From<reqwest::Error> for JoinError {
    fn from(error: reqwest::Error) -> JoinError {
        if error.is_builder() {
            let fix = "remove line breaks and other control characters from the token";
            return JoinError::Rejected(Problem::new("the token is not a valid HTTP header", fix));
        }
        unavailable(root_cause(&error))
    }
}

fn unavailable(cause: impl Into<String>) -> JoinError {
    JoinError::Unavailable(Problem::new(cause, UNREACHABLE_FIX))
}

fn root_cause(mut error: &dyn Error) -> String {
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}
