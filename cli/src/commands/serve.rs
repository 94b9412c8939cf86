//! `towpath serve --config FILE`: the linking service as a daemon, or a standby of one.

use std::path::PathBuf;
use std::pin::pin;

use clap::Args;
use prometheus::Registry;
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use towpath_api::exit;
use towpath_broker::{Broker, BrokerConfig};
use towpath_env::{Env, Problem, signal};
use towpath_linker::http::Api;
use towpath_linker::service::{Service, Standby};
use towpath_linker_base::config::ServiceConfig;

use crate::broker::{read_config, stopped_itself};
use crate::failure::{ExitResult, Failure};

/// Arguments of `towpath serve`.
#[derive(Args)]
pub struct Arguments {
    /// Service configuration file (YAML): clusters, store, data directory, HTTP address and tokens
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Also run the bundled broker with this configuration file, for a trial on one machine
    #[arg(long, value_name = "FILE", conflicts_with = "standby")]
    broker: Option<PathBuf>,
    /// Wait while another linking service is active on the same store, and take over within 10 s after it
    /// stops. Without this option, the service takes over immediately
    #[arg(long)]
    standby: bool,
    /// Exit code to use when another linking service takes over, so that a supervisor does not restart this
    /// service
    #[arg(long, value_name = "CODE", default_value_t = exit::FAILED)]
    exit_code_if_taken_over: u8,
    /// Print one JSON document on exit, with the cause of a failure
    #[arg(long)]
    pub json: bool,
}

/// Runs until SIGTERM or SIGINT, then drains.
pub fn run(arguments: Arguments) -> ExitResult {
    let mut config = ServiceConfig::read(&arguments.config)?;
    config.has_own_broker = arguments.broker.is_some();
    let broker = arguments.broker.as_deref().map(read_config).transpose()?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .thread_stack_size(super::SERVICE_STACK_BYTES)
        .build()?;
    runtime.block_on(serve(config, broker, arguments.standby, arguments.exit_code_if_taken_over))
}

async fn serve(
    config: ServiceConfig,
    broker: Option<BrokerConfig>,
    standby: bool,
    exit_code_if_taken_over: u8,
) -> ExitResult {
    // Before anything is opened: what is wrong with the file leaves everything as it is, and a service that
    // runs already keeps its journal.
    let registry = Registry::new();
    let api = Api::new(&config, &registry, crate::evidence::report)?.with_console(towpath_console::console());
    let address = config.http;
    // Two services of one file stop each other here, not at the journal.
    let socket = TcpListener::bind(address).await.map_err(|error| {
        let message = format!("cannot listen on {address} (http:): {error}");
        Failure::caller(message, "stop the process that listens on that address, or change `http:`")
    })?;
    let address = socket.local_addr()?;
    let (name, tokens) = (config.name.clone(), config.tokens.len());
    let stop = CancellationToken::new();
    let mut asked = pin!(signal::shutdown());
    // The broker starts first and stops last, so that the service never finds its target missing.
    let broker = match broker {
        None => None,
        Some(broker) => tokio::select! {
            started = Box::pin(Broker::start(broker, Env::real().with_bulk_threads()?)) => Some(started.map_err(anyhow::Error::from)?),
            asked = &mut asked => return Ok(asked.map(|()| exit::DONE)?),
        },
    };
    let stop_broker = CancellationToken::new();
    let mut broker = broker.map(|broker| tokio::spawn(broker.run_until(stop_broker.clone())));
    let (service, mut api) = if standby {
        let waiting = tokio::select! {
            waiting = Standby::open(config, Env::real(), registry) => waiting?,
            asked = &mut asked => return Ok(asked.map(|()| exit::DONE)?),
        };
        let (arrived, arrives) = oneshot::channel();
        let mut api = tokio::spawn(api.serve_standby(waiting.active(), arrives, socket, stop.clone()));
        let service = tokio::select! {
            service = waiting.service() => service,
            ended = &mut api => return Err(api_ended(ended)),
            asked = &mut asked => {
                stop.cancel();
                let _ = tokio::time::timeout(DRAIN_MAX, api).await;
                tracing::info!("standby stopped");
                return Ok(asked.map(|()| exit::DONE)?);
            }
        };
        // Refused only by an API that has ended, which is noticed below.
        let _ = arrived.send(service.clone());
        (service, api)
    } else {
        let service = tokio::select! {
            service = Service::open(config, Env::real(), registry) => service?,
            asked = &mut asked => return Ok(asked.map(|()| exit::DONE)?),
        };
        let api = tokio::spawn(api.serve(service.clone(), socket, stop.clone()));
        (service, api)
    };
    tracing::info!(%address, service = name, tokens, families = service.starting().len(), "linking service ready");
    let failed = tokio::select! {
        asked = asked => asked.err().map(Failure::from),
        error = service.superseded() => {
            Some(Failure { exit_code: exit_code_if_taken_over, ..Failure::from(error) })
        }
        Some(failed) = async { broker.as_mut()?.await.ok()?.err() } => Some(stopped_itself("the broker", &failed)),
        error = service.failed() => Some(Failure::from(error)),
        ended = &mut api => Some(api_ended(ended)),
    };
    stop.cancel();
    service.close().await;
    if !api.is_finished() {
        // It ends by itself now; what is under way has been answered or goes on without a listener.
        let _ = tokio::time::timeout(DRAIN_MAX, api).await;
    }
    tracing::info!("linking service stopped");
    stop_broker.cancel();
    if let Some(broker) = broker.filter(|broker| !broker.is_finished()) {
        // A failure during the shutdown is in the log.
        let _ = broker.await;
    }
    match failed {
        None => Ok(exit::DONE),
        Some(failure) => Err(failure),
    }
}

/// How long requests under way may take to be answered at the end.
const DRAIN_MAX: std::time::Duration = std::time::Duration::from_secs(10);

fn api_ended(ended: Result<(), tokio::task::JoinError>) -> Failure {
    let how = ended.map_or_else(|error| format!(": {error}"), |()| " unexpectedly".into());
    Failure::new("bug", Problem::without_fix(format!("the HTTP API ended{how}")), exit::FAILED)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_token_that_cannot_be_read_fails_before_anything_is_opened() {
        let folder = tempfile::tempdir().unwrap();
        let place = folder.path().display();
        let text = format!(
            "clusters: {{}}\nstore: \"file://{place}/store\"\ndata: \"{place}/data\"\nhttp: 127.0.0.1:0\n\
             tokens: [{{ name: ann, role: operator, token: \"env:TOWPATH_TEST_NO_SUCH_TOKEN\" }}]\n"
        );
        let failure = serve(ServiceConfig::parse(&text, "service.yaml").unwrap(), None, false, exit::FAILED)
            .await
            .unwrap_err();
        assert!(failure.problem.message.contains("TOWPATH_TEST_NO_SUCH_TOKEN"), "{failure}");
        assert_eq!((failure.kind.as_str(), failure.exit_code), ("caller", exit::FAILED));
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0, "something was opened");
    }
}
