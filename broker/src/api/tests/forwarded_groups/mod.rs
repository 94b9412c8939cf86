//! Groups that are forwarded to a source, which is another broker. No link runs: the tests send its
//! operations, and the mirror stays empty. The brokers use TCP, so the clock is real.

mod client;
mod moves;
mod rules;

use std::time::Duration;

use kafka_protocol::ResponseError as E;
use tokio::time::timeout;
use towpath_env::Env;
use towpath_wire::private::{
    ForwardingProblemKind as Kind, ForwardingState, GroupForwarding, GroupOp, LinkGroupRequest,
    LinkGroupResponse, LinkGroupState, Route,
};
use uuid::Uuid;

use self::client::Consumer;
use super::*;
use crate::BrokerConfig;
use crate::broker::tests::PATIENCE;
use crate::config::SourceConfig;
use crate::metadata::config::{
    MIRROR_LINK, MIRROR_SOURCE_CLUSTER_ID, MIRROR_SOURCE_TOPIC_ID, MIRROR_STATE, MIRRORING,
};
use crate::metadata::entry::TopicCreated;

const GROUP: &str = "ranker";
const TOPIC: &str = "orders";
const SOURCE_TOPIC_ID: Uuid = Uuid::from_u128(101);
const TARGET_TOPIC_ID: Uuid = Uuid::from_u128(202);

struct Sides {
    source: Broker,
    target: Broker,
    folder: TempDir,
}

async fn until(condition: impl AsyncFn() -> bool) {
    let polling = async {
        while !condition().await {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(PATIENCE, polling).await.expect("the condition becomes true");
}

/// Runs a request, which must not complete before the condition is true.
async fn pending_until(request: &mut (impl Future + Unpin), condition: impl AsyncFn() -> bool) {
    tokio::select! {
        biased;
        _ = request => panic!("the request did not wait"),
        () = until(condition) => {}
    }
}

async fn start_broker(config: BrokerConfig) -> Broker {
    let broker = Box::pin(Broker::start(config, Env::real())).await.unwrap();
    let shared = &broker.shared;
    until(async || {
        shared.groups.describe(GROUP).is_ok()
            && shared.forwarding.source("").err() == Some(crate::forward::NotForwarded::Unknown)
    })
    .await;
    broker
}

impl Sides {
    async fn start() -> Sides {
        Sides::start_with(MIRRORING, |_| {}, |_| {}).await
    }

    async fn start_with(
        mirror_state: &str,
        on_source: fn(&mut BrokerConfig),
        on_target: fn(&mut BrokerConfig),
    ) -> Sides {
        let folder = tempfile::tempdir().unwrap();
        let config = |name: &str, change: fn(&mut BrokerConfig)| {
            let mut config = BrokerConfig {
                listen: "127.0.0.1:0".parse().unwrap(),
                http: None,
                data: folder.path().join(name),
                ..BrokerConfig::default()
            };
            config.groups.offsets_partitions = 1;
            config.groups.initial_rebalance_delay_ms = 0;
            config.groups.fetch_park_max_ms = 10;
            change(&mut config);
            config
        };
        let source = start_broker(config("source", on_source)).await;
        let sources = [(
            "legacy".to_owned(),
            SourceConfig { bootstrap: source.address().to_string(), ..SourceConfig::default() },
        )];
        let target =
            start_broker(BrokerConfig { sources: sources.into(), ..config("target", on_target) }).await;
        let mirror = vec![
            (MIRROR_LINK, "shop".to_owned()),
            (MIRROR_SOURCE_CLUSTER_ID, source.shared.metadata.image().cluster_id.clone()),
            (MIRROR_SOURCE_TOPIC_ID, SOURCE_TOPIC_ID.to_string()),
            (MIRROR_STATE, mirror_state.to_owned()),
        ];
        for (broker, id, configs) in
            [(&source, SOURCE_TOPIC_ID, Vec::new()), (&target, TARGET_TOPIC_ID, mirror)]
        {
            let configs = configs.into_iter().map(|(key, value)| (key.to_owned(), value)).collect();
            let topic = TopicCreated { name: TOPIC.into(), id, partitions: 2, configs, internal: false };
            broker.shared.metadata.propose(topic.into()).await.unwrap();
        }
        let sides = Sides { source, target, folder };
        sides.link(GroupOp::Declare).await;
        sides.forward(&[]).await;
        sides
    }

    async fn restart_target(self) -> Sides {
        let Sides { source, target, folder } = self;
        let config = target.shared.config.clone();
        target.stop().await;
        Sides { source, target: start_broker(config).await, folder }
    }

    async fn try_link(&self, op: GroupOp) -> LinkGroupResponse {
        let request = LinkGroupRequest { link: "shop".into(), group: GROUP.into(), op };
        crate::api::private::link_group::handle(
            &self.target.shared,
            &client::context("shop-link"),
            0,
            request,
        )
        .await
    }

    async fn link(&self, op: GroupOp) -> LinkGroupState {
        let response = self.try_link(op).await;
        assert_eq!(response.error, None);
        response.state.unwrap()
    }

    async fn forward(&self, shifted: &[&str]) {
        let source_cluster_id = self.source.shared.metadata.image().cluster_id.clone();
        let shifted_topics = shifted.iter().map(|name| (*name).to_owned()).collect();
        self.link(GroupOp::Forward { settings: Some(GroupForwarding { source_cluster_id, shifted_topics }) })
            .await;
    }

    async fn route(&self, attempt: u64, from: Route, to: Route) -> LinkGroupState {
        self.link(GroupOp::Route { attempt, from, to, offsets: Vec::new(), share: None }).await
    }

    async fn forwarding(&self) -> ForwardingState {
        self.link(GroupOp::Describe).await.forwarding.unwrap()
    }

    async fn problems(&self) -> Vec<Kind> {
        self.forwarding().await.problems.iter().map(|problem| problem.kind).collect()
    }

    /// The client IDs of the classic members on the source, sorted.
    fn on_source(&self) -> Vec<String> {
        let group = self.source.shared.groups.describe(GROUP).unwrap();
        let mut ids: Vec<_> =
            group.into_iter().flat_map(|group| group.members).map(|member| member.client_id).collect();
        ids.sort();
        ids
    }

    /// The group's only member, which connects through the target and owns partition 0.
    async fn owner(&self) -> Consumer {
        let mut member = Consumer::new(&self.target, "new");
        member.join().await.unwrap();
        assert_eq!(member.sync(&[0]).await, Ok(vec![0]));
        member
    }
}
