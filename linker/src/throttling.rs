//! Lists the clients of a family that a cluster throttles: the service's own, and the producers that the
//! bundled broker forwards.

use std::collections::BTreeMap;

use towpath_api::ThrottledClient;
use towpath_linker_base::cluster::Cluster;
use towpath_wire::client::Throttle;
use towpath_wire::private::LinkTopicState;

use crate::link::Link;

/// A client is listed for this long after its throttle time has ended.
const LISTED_FOR_MS: i64 = 60_000;

fn is_recent(throttle: Throttle, now_ms: i64) -> bool {
    now_ms < throttle.at_ms + i64::from(throttle.time_ms) + LISTED_FOR_MS
}

/// The service's clients on one cluster.
pub(crate) fn own_clients(cluster: &Cluster, now_ms: i64) -> Vec<ThrottledClient> {
    let mut clients = Vec::new();
    for (client_id, request, throttle) in cluster.config.throttle_log.iter().flat_map(|log| log.latest()) {
        if is_recent(throttle, now_ms) {
            clients.push(ThrottledClient {
                cluster: cluster.name.clone(),
                client_id,
                is_forwarded: false,
                request: request.to_owned(),
                throttle_ms: throttle.time_ms.into(),
            });
        }
    }
    clients
}

/// The producers of these topics that the source throttles.
pub(crate) fn forwarded_producers(link: &Link, topics: &[LinkTopicState]) -> Vec<ThrottledClient> {
    let now_ms = link.env.now_ms();
    let mut latest: BTreeMap<&str, Throttle> = BTreeMap::new();
    for producer in topics.iter().flat_map(|topic| &topic.producers) {
        if let Some(throttle) = producer.throttle.filter(|throttle| is_recent(*throttle, now_ms)) {
            let known = latest.entry(&producer.client_id).or_insert(throttle);
            *known = throttle.max(*known);
        }
    }
    let client = |(client_id, throttle): (&str, Throttle)| ThrottledClient {
        cluster: link.source.name.clone(),
        client_id: client_id.to_owned(),
        is_forwarded: true,
        request: "Produce".to_owned(),
        throttle_ms: throttle.time_ms.into(),
    };
    latest.into_iter().map(client).collect()
}
