//! `towpath broker`: the bundled broker as a daemon.

pub mod audit;
pub mod backup;
mod connection;
mod destinations;
pub mod restore;
pub mod status;
mod stores;
pub mod unpin;

use std::collections::BTreeMap;
use std::net::{SocketAddr, ToSocketAddrs};
use std::path::{Path, PathBuf};

use anyhow::Result;
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand, ValueEnum};
use serde::de::IgnoredAny;
use tokio_util::sync::CancellationToken;
use towpath_api::exit;
use towpath_broker::config::both_forms;
use towpath_broker::{Broker, BrokerConfig, Failed, WalKind};
use towpath_env::{Env, Problem, signal};
use towpath_linker_base::error::LinkerError;
use towpath_plans::model::decode;

use crate::failure::{ExitResult, Failure};
use crate::help;

/// Arguments of `towpath broker`. Each overrides the key of the configuration file.
#[derive(Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct Arguments {
    /// What to do instead of running it
    #[command(subcommand)]
    pub verb: Option<Command>,
    /// Address of the Kafka listener [default: 127.0.0.1:9092]
    #[arg(long, value_name = "HOST:PORT")]
    listen: Option<String>,
    /// Allow a listener without authentication on an address other than loopback
    #[arg(long)]
    trust_network: bool,
    /// Address that clients connect to [default: the listening address; for 0.0.0.0 or ::, the host name]
    #[arg(long, value_name = "HOST:PORT")]
    advertise: Option<String>,
    /// Host name that clients connect to, for every listener without an advertised address
    #[arg(long, value_name = "HOST", conflicts_with = "advertise", value_parser = NonEmptyStringValueParser::new())]
    advertise_host: Option<String>,
    /// Form a cluster with the other brokers on the same store; implies --wal object
    #[arg(long)]
    cluster: bool,
    /// Broker ID, which must be unique in a cluster [default: 1]
    #[arg(long, value_name = "ID", value_parser = clap::value_parser!(i32).range(0..))]
    node_id: Option<i32>,
    /// Rack or availability zone of the broker
    #[arg(long, value_name = "ZONE", value_parser = NonEmptyStringValueParser::new())]
    rack: Option<String>,
    /// Directory of the disk WAL, and of the store unless --store is given [default: towpath-data]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Object store for records and metadata: file:///DIR, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or
    /// az://CONTAINER/PREFIX [default: DATA/store]
    #[arg(long, value_name = "URL")]
    store: Option<String>,
    /// Location of the write-ahead log (WAL), which makes records durable before they are acknowledged
    /// [default: object for a bucket, disk for a folder]
    #[arg(long)]
    wal: Option<Wal>,
    /// Faster store for the WAL, such as an S3 Express bucket; implies --wal object [default: the main store]
    #[arg(long, value_name = "URL")]
    wal_store: Option<String>,
    /// Address that serves /healthz, /readyz and /metrics [default: disabled]
    #[arg(long, value_name = "HOST:PORT")]
    http: Option<String>,
    /// Start even if the previous WAL is missing or damaged, or the metadata is an old copy; the affected records are lost
    #[arg(long)]
    accept_wal_loss: bool,
    /// YAML configuration file; command-line options override its keys
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Exit code to use when another broker takes over, so that a supervisor does not restart this broker
    #[arg(long, value_name = "CODE", default_value_t = exit::FAILED)]
    exit_code_if_taken_over: u8,
    /// Print one JSON document on exit, with the cause of a failure
    #[arg(long)]
    pub json: bool,
}

/// What can be done with a broker or its store.
#[derive(Subcommand)]
pub enum Command {
    /// Check the objects in a broker's store against its metadata, and repair damage on request
    #[command(after_help = help::AUDIT)]
    Audit(audit::Arguments),
    /// Copy a running or stopped cluster to another bucket or folder
    #[command(after_help = help::BROKER_BACKUP)]
    Backup(backup::Arguments),
    /// Make a new cluster from a backup, or restore a deleted topic
    #[command(after_help = help::BROKER_RESTORE)]
    Restore(restore::Arguments),
    /// Show the brokers, their load and the latest transfers of partitions
    #[command(after_help = help::BROKER_STATUS)]
    Status(status::Arguments),
    /// Let the balancer move partitions that a reassignment has pinned
    #[command(after_help = help::BROKER_UNPIN)]
    Unpin(unpin::Arguments),
}

#[derive(Clone, Copy, ValueEnum)]
enum Wal {
    /// On the broker's local disk
    Disk,
    /// In the object store
    Object,
}

/// Runs until SIGTERM or SIGINT, then drains.
pub fn run(arguments: Arguments) -> ExitResult {
    let exit_code_if_taken_over = arguments.exit_code_if_taken_over;
    let config = configuration(arguments)?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(async {
        let mut asked = std::pin::pin!(signal::shutdown());
        let broker = tokio::select! {
            biased;
            // A start may be interrupted at any point: the next one continues from what is in the store.
            asked = &mut asked => {
                asked?;
                tracing::info!("received a stop signal during startup");
                return Ok(exit::DONE);
            }
            started = Broker::start(config, Env::real().with_bulk_threads()?) => started.map_err(anyhow::Error::from)?,
        };
        let stop = CancellationToken::new();
        let mut running = broker.run_until(stop.clone());
        let failed = tokio::select! {
            asked = &mut asked => {
                asked?;
                stop.cancel();
                running.await.err()
            }
            ended = &mut running => ended.err(),
        };
        match failed {
            None => Ok(exit::DONE),
            Some(failed) if failed.is_taken_over() => {
                Err(Failure { exit_code: exit_code_if_taken_over, ..stopped_itself("the broker", &failed) })
            }
            Some(failed) => Err(stopped_itself("the broker", &failed)),
        }
    })
}

/// The failure of a broker that stopped by itself.
pub fn stopped_itself(which: &str, failed: &Failed) -> Failure {
    let kind = match failed {
        Failed::Wal(_)
        | Failed::DeclaredDown
        | Failed::WalStoreReturned
        | Failed::Start(_)
        | Failed::Store(_) => "store",
        Failed::Panicked(_) => "bug",
    };
    Failure::new(kind, failed.problem().within(format!("{which} shut down")), exit::FAILED)
}

pub fn read_config(path: &Path) -> Result<BrokerConfig> {
    let bytes = std::fs::read(path).map_err(|error| {
        let message = format!("cannot read {}: {error}", path.display());
        Problem::new(message, "specify the path of the broker configuration file")
    })?;
    let text = decode(&path.display().to_string(), bytes).map_err(LinkerError::Plan)?;
    let config: BrokerConfig = serde_saphyr::from_str(&text).map_err(|error| {
        // After its first line comes an excerpt of the file.
        let text = error.to_string();
        let message = text.lines().next().unwrap_or_default().trim_start_matches("error: ");
        Problem::new(format!("{}: {message}", path.display()), KEYS)
    })?;
    // A key that is set to its default is set all the same.
    let keys: BTreeMap<String, IgnoredAny> = serde_saphyr::from_str(&text).unwrap_or_default();
    let is_single = |key: &str| keys.contains_key(key);
    if !config.listeners.is_empty() && (is_single("listen") || is_single("advertised")) {
        return Err(both_forms().within(path.display()).into());
    }
    Ok(config)
}

fn configuration(arguments: Arguments) -> Result<BrokerConfig> {
    let mut config = match &arguments.config {
        Some(path) => read_config(path)?,
        None => BrokerConfig::default(),
    };
    if !config.listeners.is_empty() && (arguments.listen.is_some() || arguments.advertise.is_some()) {
        let message = "--listen and --advertise apply to a single listener, but the configuration file sets `listeners`";
        return Err(Problem::new(message, "change the addresses under `listeners` instead").into());
    }
    if let Some(listen) = &arguments.listen {
        config.listen = address("--listen", listen)?;
    }
    if let Some(advertise) = &arguments.advertise {
        config.advertised = Some(host_and_port("--advertise", advertise)?);
    } else if let Some(host) = &arguments.advertise_host {
        advertise_host(&mut config, host)?;
    } else if let (None, Some(listen)) = (&config.advertised, &arguments.listen) {
        // A name that was given to listen on is a name that clients can use.
        let (host, port) = host_and_port("--listen", listen)?;
        if port != 0 && !config.listen.ip().is_unspecified() {
            config.advertised = Some((host, port));
        }
    }
    if let Some(http) = &arguments.http {
        config.http = Some(address("--http", http)?);
    }
    config.data = arguments.data.unwrap_or(config.data);
    config.store = arguments.store.or(config.store);
    config.node_id = arguments.node_id.unwrap_or(config.node_id);
    config.rack = arguments.rack.or(config.rack);
    if arguments.wal_store.is_some() {
        (config.wal_store, config.wal) = (arguments.wal_store, Some(WalKind::Object));
    }
    if arguments.cluster {
        config.cluster.get_or_insert_default();
        config.wal = Some(WalKind::Object);
    }
    if config.cluster.is_some() && config.store.is_none() && !config.data.join("store").exists() {
        let message = "a broker without a store would form a cluster of its own";
        return Err(Problem::new(message, "give all brokers of the cluster the same --store").into());
    }
    config.trust_network |= arguments.trust_network;
    config.accept_wal_loss |= arguments.accept_wal_loss;
    config.wal = match arguments.wal {
        Some(Wal::Disk) => Some(WalKind::Disk),
        Some(Wal::Object) => Some(WalKind::Object),
        None => config.wal,
    };
    Ok(config)
}

/// Lets brokers share one configuration file.
fn advertise_host(config: &mut BrokerConfig, host: &str) -> Result<(), Problem> {
    if host.contains(':') && host.parse::<std::net::Ipv6Addr>().is_err() {
        return Err(Problem::new(
            format!("--advertise-host {host}: not a host name"),
            "omit the port; each listener keeps its own",
        ));
    }
    let single = config.listeners.is_empty().then_some((config.listen, &mut config.advertised));
    let listeners = config.listeners.iter_mut().map(|listener| (listener.address, &mut listener.advertised));
    let unadvertised = Vec::from_iter(listeners.chain(single).filter(|(_, advertised)| advertised.is_none()));
    if unadvertised.is_empty() {
        tracing::warn!("--advertise-host has no effect, because every listener has an advertised address");
    }
    for (address, advertised) in unadvertised {
        if address.port() == 0 {
            return Err(Problem::new(
                format!("--advertise-host needs the port of {address}"),
                "listen on a fixed port",
            ));
        }
        *advertised = Some((host.to_owned(), address.port()));
    }
    Ok(())
}

/// The fix for a configuration file that cannot be parsed.
const KEYS: &str = "correct the file at that line and column; docs/reference/broker-config.md lists every key with its default";
/// The fix for an address that does not resolve.
const ADDRESS: &str = "specify an address of this host, for example 127.0.0.1:9092";

fn host_and_port(option: &str, text: &str) -> Result<(String, u16), Problem> {
    let parts = text.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
    let Some((host, port)) = parts else {
        return Err(Problem::new(
            format!("{option} {text}: not HOST:PORT"),
            "specify host and port, for example 127.0.0.1:9092",
        ));
    };
    Ok((host.trim_matches(['[', ']']).to_owned(), port))
}

fn address(option: &str, text: &str) -> Result<SocketAddr, Problem> {
    let (host, port) = host_and_port(option, text)?;
    let none = |why: &str| Problem::new(format!("{option} {text}: cannot resolve the host{why}"), ADDRESS);
    let found = (host.as_str(), port).to_socket_addrs();
    found.map_err(|error| none(&format!(": {error}")))?.next().ok_or_else(|| none(""))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        arguments: Arguments,
    }

    fn parsed(line: &[&str]) -> Result<BrokerConfig> {
        configuration(Line::try_parse_from(["broker"].iter().chain(line)).unwrap().arguments)
    }

    #[test]
    fn the_command_line_overrides_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("broker.yaml");
        std::fs::write(&file, "node_id: 7\nlisten: 127.0.0.1:1000\nlimits: { connections_max: 5 }\n")
            .unwrap();
        let config =
            parsed(&["--config", file.to_str().unwrap(), "--listen", "127.0.0.1:2000", "--wal", "object"])
                .unwrap();
        assert_eq!((config.node_id, config.limits.connections_max), (7, 5));
        assert_eq!(config.listen, "127.0.0.1:2000".parse().unwrap());
        assert_eq!(config.wal_kind(), WalKind::Object);
    }

    #[test]
    fn a_file_with_listeners_takes_no_single_address_besides() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("broker.yaml");
        let listeners = "listeners: [{ name: A, address: '127.0.0.1:1000', protocol: PLAINTEXT }]\n";
        std::fs::write(&file, listeners).unwrap();
        let line = ["--config", file.to_str().unwrap()];
        assert_eq!(parsed(&line).unwrap().listeners.len(), 1);
        let refused = parsed(&[&line[..], &["--listen", "127.0.0.1:2000"]].concat()).unwrap_err().to_string();
        assert!(refused.contains("--listen"), "{refused}");
        std::fs::write(&file, format!("listen: 127.0.0.1:9092\n{listeners}")).unwrap();
        let refused = parsed(&line).unwrap_err().to_string();
        assert!(refused.contains("broker.yaml: `listeners` cannot be combined with `listen`"), "{refused}");
    }

    #[test]
    fn the_brokers_of_a_cluster_can_share_a_file() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("broker.yaml");
        let text = "listeners:
  - { name: A, address: '0.0.0.0:1000', protocol: PLAINTEXT }
  - { name: B, address: '0.0.0.0:2000', advertised: 'outside:3000', protocol: PLAINTEXT }";
        std::fs::write(&file, text).unwrap();
        let line = [
            "--config",
            file.to_str().unwrap(),
            "--cluster",
            "--node-id=4",
            "--store=s3://bucket",
            "--rack=b",
            "--advertise-host=four",
        ];
        let config = parsed(&line).unwrap();
        assert_eq!(
            (config.node_id, config.rack.as_deref(), config.wal_kind()),
            (4, Some("b"), WalKind::Object)
        );
        assert!(config.cluster.is_some());
        assert!(parsed(&["--cluster"]).unwrap_err().to_string().contains("the same --store"));
        let advertised: Vec<_> =
            config.listeners.into_iter().filter_map(|listener| listener.advertised).collect();
        assert_eq!(advertised, [("four".to_owned(), 1000), ("outside".to_owned(), 3000)]);
        assert!(parsed(&["--advertise-host=four:1"]).unwrap_err().to_string().contains("omit the port"));
    }

    #[test]
    fn a_mistyped_key_is_reported_with_its_file() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("broker.yaml");
        std::fs::write(&file, "node_idd: 7\n").unwrap();
        let error = parsed(&["--config", file.to_str().unwrap()]).unwrap_err().to_string();
        assert!(error.contains("broker.yaml: line 1 column 1: unknown field `node_idd`"), "{error}");
        assert!(!error.contains('\n') && error.contains("; fix: correct the file at that line"), "{error}");
    }

    #[test]
    fn an_address_without_a_port_says_what_one_looks_like() {
        let error = parsed(&["--listen", "localhost"]).unwrap_err().to_string();
        assert!(error.contains("127.0.0.1:9092"), "{error}");
    }
}
