//! The client of the linking service's HTTP API: its address, the caller's identity, responses and errors.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use futures::future::join_all;
use reqwest::header::RETRY_AFTER;
use reqwest::{Certificate, ClientBuilder, Method, Response, StatusCode, Url};
use serde::Serialize;
use serde::de::DeserializeOwned;
use towpath_api::{ClusterAnswer, Clusters, ErrorDocument, RequestOptions, exit};
use towpath_env::{Env, Problem};
use towpath_linker::worker::ServiceEndpoint;
use towpath_linker_base::config::resolve_secret;

use crate::failure::Failure;
use crate::output::{Output, note};
use crate::waiting;

/// How long the service may take to answer; what takes longer runs as an operation.
const ANSWER_MAX: Duration = Duration::from_secs(60);
/// How long a connection may take to open. This includes the TLS handshake, which a busy service delays like
/// any response. It is less than [`ANSWER_MAX`], so that a request that was never sent is reported as such.
const CONNECT_MAX: Duration = Duration::from_secs(30);
/// How long an idle connection is used again. The service closes it after `http_head_ms`, 10 s by default,
/// and a request that is just being sent then is lost.
const IDLE_MAX: Duration = Duration::from_secs(5);
/// How long the service may take to say which clusters answer: it asks each for a moment only.
const CLUSTERS_MAX: Duration = Duration::from_millis(1_400);
/// A line of an event stream longer than this is no operation.
const EVENT_BYTES_MAX: usize = 64 << 20;

/// What every verb that talks to the service takes.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Service")]
pub struct Talk {
    /// URL of the linking service
    #[arg(long, value_name = "URL", env = "TOWPATH_SERVICE", default_value = "http://127.0.0.1:8088")]
    pub service: String,
    /// CA certificate (PEM) that signed the service's certificate [default: the system's trust store]
    #[arg(long, value_name = "FILE", env = "TOWPATH_CA")]
    pub ca: Option<PathBuf>,
    /// Reference to the bearer token: env:NAME or file:PATH [default: env:TOWPATH_TOKEN, if set]
    #[arg(long, value_name = "REFERENCE")]
    pub token: Option<String>,
    /// Print one JSON document instead of text
    #[arg(long)]
    pub json: bool,
}

impl Talk {
    /// Where the results of `verb` go.
    pub fn output(&self, verb: &str) -> Output {
        Output::new(verb, self.json)
    }

    /// A client of the service. Does not connect yet.
    ///
    /// # Errors
    /// The URL or the token's reference is wrong.
    pub fn api(&self) -> Result<Api, Failure> {
        let base = service_url(&self.service)?;
        let token = self.bearer_token()?;
        let http = self.client_for(&base)?.build().map_err(|error| {
            let fix = "install the system's CA certificates (Debian: ca-certificates)";
            Failure::caller(format!("HTTP client: {}", root_cause(&error)), fix)
        })?;
        Ok(Api { base, http, token, about: Vec::new(), is_in_batch: false })
    }

    /// For a worker, `--service` lists the service and its standbys, separated by commas.
    pub fn worker_endpoints(&self) -> Result<Vec<ServiceEndpoint>, Failure> {
        let mut endpoints = Vec::new();
        for service in self.service.split(',') {
            let base = service_url(service.trim())?;
            let http = self.client_for(&base)?;
            let endpoint = ServiceEndpoint::new(base, http, self.bearer_token()?);
            endpoints.push(endpoint.map_err(|problem| Failure::new("caller", problem, exit::FAILED))?);
        }
        Ok(endpoints)
    }

    fn bearer_token(&self) -> Result<Option<String>, Failure> {
        Ok(match &self.token {
            Some(reference) => Some(resolve_secret(reference)?),
            None => std::env::var(TOKEN_VARIABLE).ok().filter(|token| !token.is_empty()),
        })
    }

    fn client_for(&self, base: &Url) -> Result<ClientBuilder, Failure> {
        let mut builder = towpath_wire::http_client::builder_for(base)
            .connect_timeout(CONNECT_MAX)
            .pool_idle_timeout(IDLE_MAX)
            .user_agent(concat!("towpath/", env!("CARGO_PKG_VERSION")));
        if base.scheme() != "http"
            && let Some(ca) = &self.ca
        {
            builder = builder.tls_certs_only(authorities(ca)?);
        }
        Ok(builder)
    }
}

fn service_url(service: &str) -> Result<Url, Failure> {
    let example = "specify a URL, for example --service http://127.0.0.1:8088";
    let base: Url = service
        .parse()
        .map_err(|error| Failure::caller(format!("--service {service}: not a URL ({error})"), example))?;
    if base.cannot_be_a_base() || !matches!(base.scheme(), "http" | "https") {
        return Err(Failure::caller(format!("--service {service}: not an http URL"), example));
    }
    Ok(base)
}

/// The certificates in a PEM file.
fn authorities(ca: &Path) -> Result<Vec<Certificate>, Failure> {
    let refuse = |why: &dyn std::fmt::Display| {
        let fix = "specify a PEM file with the CA certificate that signed the service's certificate";
        Failure::caller(format!("--ca {}: {why}", ca.display()), fix)
    };
    let pem = std::fs::read(ca).map_err(|error| refuse(&error))?;
    let certificates = Certificate::from_pem_bundle(&pem).map_err(|error| refuse(&root_cause(&error)))?;
    if certificates.is_empty() { Err(refuse(&"the file contains no certificate")) } else { Ok(certificates) }
}

/// Holds the bearer token when `--token` is not given.
const TOKEN_VARIABLE: &str = "TOWPATH_TOKEN";

/// What every verb that changes something takes besides.
#[derive(Args, Clone, Debug)]
pub struct Asked {
    /// Reason for the change, recorded in the evidence
    #[arg(long, value_name = "TEXT", default_value = "")]
    pub reason: String,
    /// Show what the command would do, and change nothing
    #[arg(long)]
    pub dry_run: bool,
}

impl Asked {
    /// What the service records. Without a token it believes the name.
    pub fn request(&self) -> RequestOptions {
        asked(&self.reason, self.dry_run)
    }
}

/// What the service records of a request: the caller is named as this machine knows them.
pub fn asked(reason: &str, dry_run: bool) -> RequestOptions {
    let name = ["USER", "LOGNAME"].iter().find_map(|name| std::env::var(name).ok());
    let actor = name.unwrap_or_else(|| "unknown".into());
    RequestOptions { actor, reason: reason.into(), dry_run, ..RequestOptions::default() }
}

/// A client of the service's API.
#[derive(Clone, Debug)]
pub struct Api {
    base: Url,
    http: reqwest::Client,
    token: Option<String>,
    /// Which clusters requests are about that name no family.
    about: Vec<(&'static str, String)>,
    /// See [`Api::post_all`].
    is_in_batch: bool,
}

/// Where a family's part of the API is: `["v1", "families", FAMILY, part]`.
pub fn of_family<'a>(family: &'a str, part: &'a str) -> Vec<&'a str> {
    ["v1", "families", family].into_iter().chain(part.split('/')).collect()
}

impl Api {
    /// The same client, for requests about these clusters.
    pub fn about(&self, clusters: &[&str]) -> Api {
        Api { about: vec![("names", clusters.join(","))], ..self.clone() }
    }

    /// The resource at `path`.
    ///
    /// # Errors
    /// The service cannot be reached, or refuses.
    pub async fn get<T: DeserializeOwned>(
        &self,
        path: &[&str],
        query: &[(&str, String)],
    ) -> Result<T, Failure> {
        let request = self.request(Method::GET, path).query(query).timeout(ANSWER_MAX);
        decoded(self.patiently(path, request).await?).await
    }

    /// The resource at `path`, unless that takes too long. Prints nothing while it waits.
    ///
    /// # Errors
    /// As [`Api::get`].
    pub async fn get_within<T: DeserializeOwned>(
        &self,
        limit: Duration,
        path: &[&str],
        query: &[(&str, String)],
    ) -> Result<T, Failure> {
        let request = self.request(Method::GET, path).query(query).timeout(limit);
        decoded(self.answer(request).await?).await
    }

    /// Which clusters answer now: both sides of a family, the clusters that are named, or all (see
    /// `ClustersQuery`). The service itself is listed last, with a problem if it is unreachable or its
    /// response cannot be parsed. A service that rejects the request, or does not have this route, lists no
    /// clusters.
    pub async fn clusters(&self, about: &[(&str, String)]) -> Vec<ClusterAnswer> {
        let request = self.request(Method::GET, &["v1", "clusters"]).query(about).timeout(CLUSTERS_MAX);
        let sent = request.send().await;
        let (clusters, problem) = match sent {
            Ok(answer) if answer.status().is_success() => match decoded::<Clusters>(answer).await {
                Ok(seen) => (seen.clusters, None),
                Err(failure) => (Vec::new(), Some(failure.to_string().replace('\n', "; "))),
            },
            Ok(_) => (Vec::new(), None),
            Err(error) => (Vec::new(), Some(root_cause(&error))),
        };
        let service = ClusterAnswer {
            name: format!("the linking service at {}", self.base),
            answers: problem.is_none(),
            problem: problem.unwrap_or_default(),
        };
        clusters.into_iter().chain([service]).collect()
    }

    /// The text at `path`: a bundle, a report.
    ///
    /// # Errors
    /// As [`Api::get`].
    pub async fn text(&self, path: &[&str]) -> Result<String, Failure> {
        let answer = self.answer(self.request(Method::GET, path)).await?;
        answer.text().await.map_err(|error| cut_short(&error))
    }

    /// Passes the bytes at `path` to `write` as they arrive.
    ///
    /// # Errors
    /// As [`Api::get`], or `write` fails.
    pub async fn download(
        &self,
        path: &[&str],
        mut write: impl FnMut(&[u8]) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let mut response = self.answer(self.request(Method::GET, path)).await?;
        while let Some(chunk) = response.chunk().await.map_err(|error| cut_short(&error))? {
            write(&chunk)?;
        }
        Ok(())
    }

    /// Sends a request that may change something.
    ///
    /// # Errors
    /// As [`Api::get`]; when the service may have heard it, the exit code says that the outcome is not known.
    pub async fn post<T: DeserializeOwned>(
        &self,
        path: &[&str],
        body: &impl Serialize,
    ) -> Result<T, Failure> {
        let request = self.request(Method::POST, path).json(body).timeout(ANSWER_MAX);
        let answer = self.patiently(path, request).await?;
        decoded(answer).await.map_err(|failure| Failure { exit_code: exit::UNKNOWN, ..failure })
    }

    /// Sends the requests concurrently, so that the service lists each cluster once for all of them. A
    /// request is repeated while the service rejects it as one too many.
    pub async fn post_all<T: DeserializeOwned>(
        &self,
        requests: &[(Vec<&str>, impl Serialize)],
    ) -> Vec<Result<T, Failure>> {
        if let [(path, body)] = requests {
            return vec![self.post(path, body).await];
        }
        let api = Api { is_in_batch: true, ..self.clone() };
        let responses = join_all(requests.iter().map(|(path, body)| api.post(path, body)));
        waiting::saying(self, &self.about, note, responses).await
    }

    /// The lines at `path`, as they come.
    ///
    /// # Errors
    /// As [`Api::get`].
    pub async fn lines(&self, path: &[&str]) -> Result<Lines, Failure> {
        let answer = self.answer(self.request(Method::GET, path)).await?;
        Ok(Lines { answer, rest: Vec::new() })
    }

    fn request(&self, method: Method, path: &[&str]) -> reqwest::RequestBuilder {
        let mut url = self.base.clone();
        if let Ok(mut segments) = url.path_segments_mut() {
            segments.pop_if_empty().extend(path);
        }
        let request = self.http.request(method, url);
        match &self.token {
            Some(token) => request.bearer_auth(token),
            None => request,
        }
    }

    /// The answer; while it does not come, a person reads what the service waits for.
    async fn patiently(&self, path: &[&str], request: reqwest::RequestBuilder) -> Result<Response, Failure> {
        if self.is_in_batch {
            return self.once_admitted(request).await;
        }
        let about = match path {
            ["v1", "families", family, ..] => vec![("family", (*family).to_owned())],
            _ => self.about.clone(),
        };
        waiting::saying(self, &about, note, self.answer(request)).await
    }

    async fn once_admitted(&self, request: reqwest::RequestBuilder) -> Result<Response, Failure> {
        const RETRY_DELAY: Duration = Duration::from_millis(250);
        let env = Env::real();
        let until = env.elapsed() + ANSWER_MAX;
        while env.elapsed() < until
            && let Some(attempt) = request.try_clone()
        {
            let response = attempt.send().await.map_err(|error| self.unreachable(&error))?;
            if response.status() != StatusCode::SERVICE_UNAVAILABLE
                || !response.headers().contains_key(RETRY_AFTER)
            {
                return Api::successful(response).await;
            }
            env.sleep(RETRY_DELAY).await;
        }
        self.answer(request).await
    }

    async fn answer(&self, request: reqwest::RequestBuilder) -> Result<Response, Failure> {
        let answer = request.send().await.map_err(|error| self.unreachable(&error))?;
        Api::successful(answer).await
    }

    async fn successful(answer: Response) -> Result<Response, Failure> {
        if answer.status().is_success() {
            return Ok(answer);
        }
        let status = answer.status();
        let text = answer.text().await.unwrap_or_default();
        Err(refusal(status, &text))
    }

    fn unreachable(&self, error: &reqwest::Error) -> Failure {
        let base = &self.base;
        let cause = root_cause(error);
        // A connection whose handshake failed has carried no request.
        if error.is_connect() {
            let start = "start the service with `towpath serve --config FILE`, or specify its address with --service URL";
            let message = format!("no linking service responds at {base}");
            let fix = if error.is_timeout() {
                "check the address, the firewall and the load of the service's machine, then retry; the request was not sent"
            } else if base.scheme() == "http" {
                return failed(message, start, exit::FAILED);
            } else if cause.contains("certificate") {
                "pass the service's CA certificate with --ca FILE, and use a host name that is in its certificate"
            } else {
                "check the address, and that the service runs with `http_tls`; its log reports rejected connections"
            };
            return failed(format!("{message}: {cause}"), fix, exit::FAILED);
        }
        failed(
            format!("{base} did not respond: {cause}; the outcome of the request is unknown"),
            "check `towpath status`, then retry the command; retrying is safe",
            exit::UNKNOWN,
        )
    }
}

/// A stream of lines, each a JSON document; blank lines only keep the connection alive.
pub struct Lines {
    answer: Response,
    rest: Vec<u8>,
}

impl Lines {
    /// The next document; `None`: the service has ended the stream.
    ///
    /// # Errors
    /// The connection was lost, or the line is not what was expected.
    pub async fn next<T: DeserializeOwned>(&mut self) -> Result<Option<T>, Failure> {
        loop {
            while let Some(end) = self.rest.iter().position(|&byte| byte == b'\n') {
                let line: Vec<u8> = self.rest.drain(..=end).collect();
                if line.len() > 1 {
                    return Ok(Some(serde_json::from_slice(&line).map_err(|error| not_understood(&error))?));
                }
            }
            match self.answer.chunk().await.map_err(|error| cut_short(&error))? {
                Some(chunk) if self.rest.len() + chunk.len() <= EVENT_BYTES_MAX => {
                    self.rest.extend_from_slice(&chunk);
                }
                Some(_) => return Err(not_understood(&"a line is too long")),
                None => return Ok(None),
            }
        }
    }
}

async fn decoded<T: DeserializeOwned>(answer: Response) -> Result<T, Failure> {
    let bytes = answer.bytes().await.map_err(|error| cut_short(&error))?;
    serde_json::from_slice(&bytes).map_err(|error| not_understood(&error))
}

/// What the service refused, in its own words where it is Towpath's.
fn refusal(status: StatusCode, text: &str) -> Failure {
    let exit_code = if status == StatusCode::INTERNAL_SERVER_ERROR { exit::UNKNOWN } else { exit::FAILED };
    match serde_json::from_str::<ErrorDocument>(text) {
        Ok(document) => told(document.error, exit_code),
        Err(_) => failed(
            format!("the server returned {status}, and the response is not from a linking service"),
            "check --service: another program listens on that address",
            exit_code,
        ),
    }
}

/// What the service says of a failure.
pub fn told(towpath_api::Problem { kind, message, fix }: towpath_api::Problem, exit_code: u8) -> Failure {
    Failure::new(&kind, Problem { message, fixes: fix.into_iter().collect() }, exit_code)
}

fn failed(message: String, fix: &str, exit_code: u8) -> Failure {
    Failure::new("service", Problem::new(message, fix), exit_code)
}

fn cut_short(error: &reqwest::Error) -> Failure {
    failed(
        format!("the connection to the service was lost: {}", root_cause(error)),
        "check `towpath status`; operations that have started continue in the service",
        exit::UNKNOWN,
    )
}

/// A response that this version cannot parse.
pub fn not_understood(error: &dyn std::fmt::Display) -> Failure {
    failed(
        format!("cannot parse the service's response: {error}"),
        "use the same version of towpath for the command and the service",
        exit::FAILED,
    )
}

fn root_cause(error: &reqwest::Error) -> String {
    let mut cause: &dyn std::error::Error = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_keeps_the_words_of_the_service() {
        let text = r#"{"schema":"towpath/error/v1","error":{"kind":"caller","message":"no","fix":"yes"}}"#;
        let failure = refusal(StatusCode::CONFLICT, text);
        assert_eq!(failure.problem, Problem::new("no", "yes"));
        assert_eq!(failure.exit_code, exit::FAILED);
    }

    #[test]
    fn a_response_of_another_server_is_reported_as_such() {
        let failure = refusal(StatusCode::NOT_FOUND, "<html>");
        assert!(failure.to_string().contains("another program listens"), "{failure}");
    }

    #[test]
    fn a_name_with_a_slash_stays_one_part_of_the_path() {
        let talk = Talk { service: "http://127.0.0.1:1/base".into(), ca: None, token: None, json: false };
        let request = talk.api().unwrap().request(Method::GET, &of_family("a/b", "evidence/bundle"));
        let url = request.build().unwrap().url().to_string();
        assert_eq!(url, "http://127.0.0.1:1/base/v1/families/a%2Fb/evidence/bundle");
    }

    #[test]
    fn a_service_that_is_no_url_says_what_one_looks_like() {
        let talk = Talk { service: "127.0.0.1:8088".into(), ca: None, token: None, json: false };
        assert!(talk.api().unwrap_err().to_string().contains("http://127.0.0.1:8088"));
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_handshake_is_awaited_and_its_timeout_does_not_blame_the_certificate() {
        let busy = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let service = format!("https://{}", busy.local_addr().unwrap());
        let api = Talk { service, ca: None, token: None, json: false }.api().unwrap();
        let began = tokio::time::Instant::now();
        let failure = api.text(&["healthz"]).await.unwrap_err();
        assert!(began.elapsed() >= Duration::from_secs(30));
        assert!(failure.to_string().contains("the request was not sent"), "{failure}");
        assert_eq!(failure.exit_code, exit::FAILED);
    }
}
