//! Compares a starting broker with the running ones. It receives partitions at once, so a mistake in its file
//! would affect clients.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::timeout;
use towpath_env::Problem;

use super::heartbeats::Heartbeat;
use super::{PeerError, PeerRequest, Transport, requests};
use crate::client::Endpoint;
use crate::config::{BrokerConfig, address};
use crate::metadata::{Image, Incarnation, Member};

const RESPONSE_WAIT: Duration = Duration::from_secs(2);

/// Returns the brokers that refuse connections. Brokers that do not respond are skipped: they may have
/// failed.
pub(super) async fn check(
    config: &BrokerConfig,
    endpoints: &[Arc<Endpoint>],
    transport: &dyn Transport,
    image: &Image,
) -> Result<Vec<i32>, Problem> {
    let mut refusing = Vec::new();
    let unregistered = Incarnation { node_id: config.node_id, epoch: -1 };
    let others: Vec<i32> = image.up_brokers().filter(|other| *other != config.node_id).collect();
    let calls = others.clone().into_iter().map(|to| {
        let request = PeerRequest::Heartbeat(Heartbeat { epoch: unregistered.epoch, ..Heartbeat::default() });
        timeout(RESPONSE_WAIT, requests::send::<Heartbeat>(transport, image, unregistered, to, request))
    });
    for (response, other) in join_all(calls).await.into_iter().zip(others) {
        match (response, image.member(other)) {
            (Ok(Err(error @ PeerError::Misconfigured { .. })), _) => {
                return Err(error.problem().within("cannot connect to another broker of the cluster"));
            }
            (Ok(Ok(heartbeat)), _) if heartbeat.has_authorizer && !config.has_authorizer() => {
                return Err(Problem::new(
                    format!("broker {other} enforces ACLs, but this broker would allow every request"),
                    "set `authorizer: acls`; to disable ACLs, stop all brokers first",
                ));
            }
            (Ok(Ok(heartbeat)), _) if config.wal_store.is_some() && !heartbeat.knows_wal_stores => {
                return Err(Problem::new(
                    format!("broker {other} runs a version that cannot recover a WAL from wal_store"),
                    "upgrade all brokers first, and then set wal_store",
                ));
            }
            (Ok(Ok(_)), Some(member)) => check_listeners(endpoints, other, member)?,
            (Ok(Err(PeerError::Refused(_))), _) => refusing.push(other),
            _ => {}
        }
    }
    Ok(refusing)
}

/// A rolling restart may add listeners or remove them, but not both.
fn check_listeners(endpoints: &[Arc<Endpoint>], other: i32, member: &Member) -> Result<(), Problem> {
    if let Some((host, port)) =
        member.listeners.values().find(|theirs| endpoints.iter().any(|own| own.advertised == **theirs))
    {
        return Err(Problem::new(
            format!("broker {other} already advertises {}", address(host, *port)),
            "give each broker its own address, with `advertised` or --advertise-host",
        ));
    }
    let added = endpoints.iter().find(|own| !member.listeners.contains_key(&own.name));
    let missing = member.listeners.keys().find(|name| !endpoints.iter().any(|own| own.name == **name));
    match added.zip(missing) {
        None => Ok(()),
        Some((added, missing)) => Err(Problem::new(
            format!(
                "this broker has listener {:?} where broker {other} has {missing:?}, so clients could not find both",
                added.name
            ),
            "use the same listener names on all brokers",
        )),
    }
}
