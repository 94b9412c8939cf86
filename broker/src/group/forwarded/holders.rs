//! Sends the heartbeats of the link's holders to the source, so that a moved group's old instances stay held while
//! the linking service is down.
//!
//! A heartbeat cannot create a member, so it never undoes a release: a rollback, `towpath fence release` and the
//! recovery sheet all remove the holder. The holder is stored with the route, and ends with any change of the route.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::HeartbeatRequest;
use kafka_protocol::protocol::StrBytes;
use towpath_wire::client::To;
use towpath_wire::private::SourceHolder;

use crate::state::BrokerState;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The session outlasts several lost heartbeats, and a change of either coordinator.
const HEARTBEATS_PER_SESSION: u64 = 10;
/// One source that does not respond delays the heartbeats to the others for this long.
const RESPONSE_WITHIN: Duration = Duration::from_secs(5);

struct Session {
    holder: SourceHolder,
    /// On the monotonic clock. `None` once the source no longer knows the holder.
    heartbeat_at: Option<Duration>,
}

/// Keeps the holders of the groups that this broker coordinates alive, until the task is dropped.
pub async fn keep_holders(broker: Arc<BrokerState>) {
    let mut sessions: BTreeMap<String, Session> = BTreeMap::new();
    loop {
        broker.env.sleep(CHECK_INTERVAL).await;
        let now = broker.env.elapsed();
        let mut earlier = std::mem::take(&mut sessions);
        for group in broker.groups.inner.all() {
            let group = group.lock();
            let Some(holder) = group.route.as_ref().and_then(|route| route.holder.as_ref()) else { continue };
            let known = earlier.remove(&group.name).filter(|known| known.holder == *holder);
            let session =
                known.unwrap_or_else(|| Session { holder: holder.clone(), heartbeat_at: Some(now) });
            sessions.insert(group.name.clone(), session);
        }
        let due = sessions.iter_mut().filter(|(_, session)| session.heartbeat_at.is_some_and(|at| at <= now));
        let heartbeats = Vec::from_iter(due.map(|(group_id, session)| heartbeat(&broker, group_id, session)));
        join_all(heartbeats).await;
    }
}

async fn heartbeat(broker: &BrokerState, group_id: &str, session: &mut Session) {
    let holder = &session.holder;
    // Without an entry in `sources`, only the linking service keeps the hold.
    let Ok(client) = broker.forwarding.client(&holder.source_cluster_id) else { return };
    // A broker that has been replaced does not learn of a change of the route.
    if broker.partitions.lease().check().await.is_err() {
        return;
    }
    let interval = Duration::from_millis(holder.session_timeout_ms / HEARTBEATS_PER_SESSION);
    session.heartbeat_at = Some(broker.env.elapsed() + interval);
    let request = HeartbeatRequest::default()
        .with_group_id(StrBytes::from_string(group_id.to_owned()).into())
        .with_member_id(StrBytes::from_string(holder.member_id.clone()))
        .with_group_instance_id(holder.instance_id.clone().map(StrBytes::from_string))
        .with_generation_id(holder.generation);
    let sending = Box::pin(client.send(To::Coordinator(group_id.to_owned()), request));
    let error = match tokio::time::timeout(RESPONSE_WITHIN, sending).await {
        Ok(Ok(response)) => match ResponseError::try_from_code(response.error_code) {
            // A rebalance waits for the holder, and gives no member a partition meanwhile.
            None | Some(ResponseError::RebalanceInProgress) => return,
            Some(
                ResponseError::UnknownMemberId
                | ResponseError::FencedInstanceId
                | ResponseError::GroupIdNotFound,
            ) => {
                session.heartbeat_at = None;
                return;
            }
            Some(code) => code.to_string(),
        },
        Ok(Err(error)) => error.to_string(),
        Err(_) => "the coordinator did not respond".to_owned(),
    };
    tracing::info!(group = group_id, error, "cannot send the holder's heartbeat to the source; retrying");
}
