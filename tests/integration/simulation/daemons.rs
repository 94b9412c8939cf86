//! The main functions of the brokers and the linking services, and calls into the active service.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use prometheus::Registry;
use tokio::runtime::Handle;
use towpath_broker::{Broker, BrokerConfig, SourceConfig, WalKind};
use towpath_linker::service::{Service, Standby};
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_base::error::LinkerError;
use towpath_plans::Side;

use crate::estate::{ESTATE, INPUT, SHORT_HOLD_MS, Services, Target};
use crate::history::note;
use crate::network::address;
use crate::worker_cases::WorkerCase;
use crate::world::{self, Host, sleep};
use crate::{alarm_watch, topics, worker_faults, workers};

/// The service that has opened the journal last.
static ACTIVE: Mutex<Option<(Host, Handle, Weak<Service>)>> = Mutex::new(None);

/// Returns when the brokers accept connections.
pub async fn start() {
    write_signing_key();
    world::restart(Host::Source, 0);
    world::restart(Host::Target, 0);
    world::restart(Host::ServiceA, 500);
    if ESTATE.services == Services::Standby {
        world::restart(Host::ServiceB, 1_000);
    }
    if workers::are_selected() {
        workers::start();
    }
    sleep(300).await;
}

pub fn main(host: Host) -> BoxFuture<'static, ()> {
    match host {
        Host::Source => broker(Side::Source).boxed(),
        Host::Target => broker(Side::Target).boxed(),
        Host::WorkerA | Host::WorkerB | Host::WorkerC => workers::main(host).boxed(),
        _ => {
            service(host).map(|ended| note(format_args!("exits: {}", ended.unwrap_err().one_line()))).boxed()
        }
    }
}

async fn broker(side: Side) {
    let mut config = BrokerConfig {
        listen: address(side).parse().unwrap(),
        data: side.to_string().into(),
        store: Some(format!("memory://{side}")),
        wal: Some(WalKind::Object),
        ..BrokerConfig::default()
    };
    config.storage.wal_flush_interval_ms = Some(1);
    config.transactions.state_partitions = 1;
    config.groups.offsets_partitions = 1;
    config.groups.initial_rebalance_delay_ms = ESTATE.initial_rebalance_delay_ms;
    config.groups.consumer_heartbeat_interval_min_ms = 1_000;
    config.groups.consumer_heartbeat_interval_ms = 1_500;
    if ESTATE.services == Services::ShortHolds {
        config.groups.session_timeout_max_ms = SHORT_HOLD_MS as i32;
    }
    if topics::is_compacted(INPUT) {
        // Only uploaded segments are compacted.
        config.storage.segment_age_max = Duration::from_secs(8);
        config.storage.compact_interval = Duration::from_secs(5);
    }
    if side == Side::Target && ESTATE.target == Target::Bundled {
        let source = SourceConfig { bootstrap: address(Side::Source).into(), ..SourceConfig::default() };
        config.sources.insert("old".into(), source);
    } else {
        config.producer_ids_from_zero = true;
    }
    if side == Side::Target
        && let Some(case) = WorkerCase::named()
    {
        case.configure_target(&mut config);
    }
    crate::access::configure(&mut config);
    let broker = Broker::start(config, world::env()).await.unwrap();
    let failed = broker.failed().await;
    panic!("the {side} failed: {failed}");
}

async fn service(host: Host) -> Result<(), LinkerError> {
    let text = format!(
        "clusters: {{ old: {{ bootstrap: '{}' }}, new: {{ bootstrap: '{}' }} }}\n\
         store: 'memory://service'\ndata: {host:?}\nsigning_key: 'file:key.pem'\n\
         limits: {{ fetch_wait_ms: 2000, topic_check_ms: {} }}\n",
        address(Side::Source),
        address(Side::Target),
        ESTATE.topic_check_ms(),
    );
    let config = ServiceConfig::parse(&text, "service.yaml").unwrap();
    let service = if ESTATE.services == Services::Standby {
        Standby::open(config, world::env(), Registry::new()).await?.service().await
    } else {
        Service::open(config, world::env(), Registry::new()).await?
    };
    note("is active");
    if workers::are_selected() {
        tokio::spawn(workers::accept(service.workers().clone()));
        if ACTIVE.lock().as_ref().is_some_and(|(previous, ..)| *previous != host) {
            tokio::spawn(worker_faults::strike_during_takeover());
        }
    }
    *ACTIVE.lock() = Some((host, Handle::current(), Arc::downgrade(&service)));
    tokio::spawn(alarm_watch::run(Arc::downgrade(&service)));
    tokio::select! {
        error = service.superseded() => Err(error),
        error = service.failed() => panic!("{error}"),
    }
}

/// Both services sign with one key.
fn write_signing_key() {
    let key = openssl::pkey::PKey::private_key_from_raw_bytes(&[7; 32], openssl::pkey::Id::ED25519).unwrap();
    std::fs::write("key.pem", key.private_key_to_pem_pkcs8().unwrap()).unwrap();
}

pub fn active_host() -> Host {
    ACTIVE.lock().as_ref().map_or(Host::ServiceA, |(host, ..)| *host)
}

/// Runs `work` in the active service's process. `None`: no service is active, or it has crashed meanwhile.
pub async fn call<T: Send + 'static>(
    work: impl FnOnce(Arc<Service>) -> BoxFuture<'static, T> + Send + 'static,
) -> Option<T> {
    let (host, runtime, service) = ACTIVE.lock().clone()?;
    let task = runtime.spawn(async move {
        let result = work(service.upgrade()?).await;
        world::is_up(host).then_some(result)
    });
    task.await.ok()?
}
