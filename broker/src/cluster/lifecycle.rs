//! How a broker joins its cluster, begins to serve, drains and leaves.

use std::sync::Arc;
use std::time::Duration;

use object_store::ObjectStore;
use parking_lot::Mutex;
use prometheus::Registry;
use tokio::sync::oneshot;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use towpath_env::{Env, Problem};
use towpath_shared_log::Polling;

use super::heartbeats::HEARTBEAT_INTERVAL;
use super::membership::stop_when_evicted;
use super::metrics::ClusterMetrics;
use super::{Cluster, Membership, Transport, balancer, detector, load, placement, preflight, transfer};
use crate::background::Background;
use crate::client::Endpoint;
use crate::config::{BrokerConfig, address};
use crate::metadata::entry::{BrokerJoined, StateChange};
use crate::metadata::{BrokerRegistered, Entry, Format, Image, MemberState, Metadata};
use crate::state::BrokerState;

/// How long a starting broker lets the takeover of its previous process continue. Otherwise a crash loop
/// would keep interrupting it.
const TAKEOVER_WAIT: Duration = Duration::from_secs(5);
/// How long a drained broker keeps redirecting clients before it closes their connections.
const REDIRECT_FOR: Duration = Duration::from_millis(500);
/// The limit for steps that only make something faster or clearer.
const OPTIONAL_STEP: Duration = Duration::from_secs(2);

impl Cluster {
    /// Registers the broker, which voids the entries of its previous process, and starts its heartbeats.
    #[allow(clippy::too_many_arguments)]
    pub async fn join(
        broker: &BrokerConfig,
        endpoints: &[Arc<Endpoint>],
        transport: Arc<dyn Transport>,
        membership: Arc<Membership>,
        metadata: Metadata,
        store: Arc<dyn ObjectStore>,
        env: Env,
        registry: &Registry,
    ) -> Result<Arc<Cluster>, Problem> {
        let (config, node_id) = (broker.cluster.clone().unwrap_or_default(), broker.node_id);
        let listener = config.check(broker, endpoints)?;
        let metrics = ClusterMetrics::register(registry)
            .map_err(|error| Problem::without_fix(format!("bug: {error}")))?;
        let refusing = preflight::check(broker, endpoints, &*transport, &metadata.image()).await?;
        let is_taken_over = |image: &Image| match image.member(node_id).map(|member| member.state) {
            Some(MemberState::Down { taker }) => image.is_live(taker) && !refusing.contains(&taker.node_id),
            _ => false,
        };
        let polling = Polling::Adaptive { first: HEARTBEAT_INTERVAL, max: HEARTBEAT_INTERVAL };
        metadata.set_polling(polling).await.map_err(|error| error.problem())?;
        let _ = timeout(TAKEOVER_WAIT, metadata.wait_for(|image| !is_taken_over(image))).await;
        metadata.set_polling(Polling::Never).await.map_err(|error| error.problem())?;

        // A broker has at least one listener.
        let (host, port) = endpoints[0].advertised.clone();
        let token = env.uuid();
        let joined = BrokerJoined {
            broker: BrokerRegistered { node_id, host, port, rack: broker.rack.clone(), alone: false },
            listeners: endpoints
                .iter()
                .map(|endpoint| (endpoint.name.clone(), endpoint.advertised.clone()))
                .collect(),
            peer_address: address(&listener.advertised.0, listener.advertised.1),
            format: Format::LATEST,
            token: Some(token),
        };
        membership.claim(&metadata.image(), node_id)?;
        let image = metadata.propose(Entry::BrokerJoined(joined)).await;
        let image = image.map_err(|error| error.problem().within("the broker could not join the cluster"))?;
        membership.registered(image.incarnation(node_id), metadata.clone());
        let is_recovering = image.members().any(|(other, member)| match member.state {
            MemberState::Starting => other != node_id && image.broker_epoch(other) > 0,
            state => matches!(state, MemberState::Down { .. }),
        });
        let others = image.members().filter(|(other, _)| *other != node_id);
        let cluster = Arc::new(Cluster {
            token,
            unproven: Mutex::new(others.map(|(other, member)| (other, member.clone())).collect()),
            lost_peer_at: is_recovering.then(|| env.elapsed()).into(),
            me: image.incarnation(node_id),
            listener: listener.name.clone(),
            has_authorizer: broker.has_authorizer(),
            env,
            metadata,
            config,
            transport,
            crashed_at: Default::default(),
            introduced: CancellationToken::new(),
            evicted: CancellationToken::new(),
            metrics,
            peers: Default::default(),
            commits: Default::default(),
            reads: Default::default(),
            loads: Default::default(),
            frozen_since: Default::default(),
            tasks: Background::new(),
            left: CancellationToken::new(),
        });
        cluster.spawn("the follower of brokers", Arc::clone(&cluster).follow_members());
        cluster.spawn("the reader of the metadata log", Arc::clone(&cluster).follow_log(store));
        cluster.spawn("the responder to challenges", Arc::clone(&cluster).respond_to_challenges());
        cluster.spawn("the introduction to other brokers", Arc::clone(&cluster).introduce());
        Ok(cluster)
    }

    /// Records the stop, so that other brokers need not detect it, and ends the heartbeats.
    pub async fn leave(&self) {
        if !self.evicted.is_cancelled()
            && let Ok(Ok(_)) = timeout(OPTIONAL_STEP, self.change_state(self.me, StateChange::Stopped)).await
        {
            // The heartbeats announce the entry.
            self.await_confirmations(HEARTBEAT_INTERVAL).await;
        }
        self.left.cancel();
        self.tasks.ended().await;
    }
}

/// Declares a broker that has recovered its WAL up, and starts its work for the cluster.
pub async fn serve(broker: &Arc<BrokerState>) -> Result<(), Problem> {
    let Some(cluster) = &broker.cluster else { return Ok(()) };
    cluster.await_running_peers().await;
    if let Err(error) = cluster.change_state(cluster.me, StateChange::Up).await {
        cluster.evicted.cancel();
        broker.partitions.shared.wal.abort();
        return Err(error.problem().within("the broker could not join the cluster"));
    }
    cluster.await_confirmations(HEARTBEAT_INTERVAL).await;
    cluster.spawn(
        "the watcher of the broker's epoch",
        stop_when_evicted(Arc::clone(broker), Arc::clone(cluster)),
    );
    cluster.spawn("the failure detector", detector::watch_members(Arc::clone(broker), Arc::clone(cluster)));
    cluster
        .spawn("the sampler of the load", load::sample_periodically(Arc::clone(broker), Arc::clone(cluster)));
    cluster.spawn(
        "the follower of reassignments",
        balancer::follow_pins(Arc::clone(broker), Arc::clone(cluster)),
    );
    cluster.spawn("the follower of producer pauses", Arc::clone(&broker.handover).follow_holds());
    cluster.start_batching();
    if cluster.config.balance {
        cluster.spawn("the balancer", balancer::balance(Arc::clone(broker), Arc::clone(cluster)));
    }
    Ok(())
}

/// Transfers all partitions to other brokers. Those that are left after `limit` are taken over once this
/// broker has stopped.
pub async fn drain(broker: &Arc<BrokerState>, limit: Duration) {
    let Some(cluster) = broker.cluster.clone().filter(|_| !broker.partitions.shared.wal.has_failed()) else {
        return;
    };
    let (broker, (done, drained)) = (Arc::clone(broker), oneshot::channel::<()>());
    // In a task, because a transfer must not be cancelled.
    Arc::clone(&cluster).spawn("the drain", async move {
        let _done = done;
        if cluster.change_state(cluster.me, StateChange::Draining).await.is_err() {
            return;
        }
        let mut moved = 0;
        while !broker.stopping.is_cancelled() && !broker.partitions.shared.wal.has_failed() {
            let (image, owned) = (cluster.metadata.image(), cluster.partition_loads());
            if owned.is_empty() || image.controller().is_none() {
                break;
            }
            let owners = placement::spread(&image, owned, &cluster.receivers());
            match transfer(&broker, &cluster, owners, format!("drain of broker {}", cluster.me.node_id)).await
            {
                0 => cluster.env.sleep(HEARTBEAT_INTERVAL).await,
                count => moved += count,
            }
        }
        if moved > 0 {
            cluster.env.sleep(REDIRECT_FOR).await;
        }
    });
    if timeout(limit, drained).await.is_err() {
        tracing::info!("could not transfer all partitions in time; another broker takes them over");
    }
}
