//! What the brokers of a cluster report to each other about forwarded groups.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::Forwarder;
use super::roster::TRANSACTIONAL_FOR_MS;
use crate::client::ClientContext;
use crate::cluster::PeerRequest;
use crate::state::BrokerState;

const ANNOUNCED_FOR: Duration = Duration::from_secs(30);
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(10);
/// A broker that hangs must not delay a client's request for longer.
const DELIVERY_TIMEOUT: Duration = Duration::from_millis(250);

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Notice {
    /// This client is a forwarded member. Its ListOffsets requests name no group, and go to the partitions'
    /// leaders.
    Member { client_id: String, principal: String },
    /// A producer commits this group's offsets in transactions.
    Transactional { group: String },
}

/// Client ID and principal. Behind a load balancer, each broker may see another address of the same client.
type ClientKey = (Arc<str>, Arc<str>);

/// When each client was last announced as a forwarded member, on the monotonic clock.
#[derive(Default)]
pub struct ForwardedClients(Mutex<HashMap<ClientKey, Duration>>);

impl ForwardedClients {
    pub fn contains(&self, ctx: &ClientContext, now: Duration) -> bool {
        self.announced_at(ctx).is_some_and(|at| now < at + ANNOUNCED_FOR)
    }

    fn announced_at(&self, ctx: &ClientContext) -> Option<Duration> {
        self.0.lock().get(&(Arc::clone(&ctx.client_id), ctx.principal.to_string().into())).copied()
    }
}

impl Notice {
    /// Applies the notice to this broker.
    pub fn apply(&self, broker: &BrokerState) {
        match self {
            Notice::Member { client_id, principal } => {
                let (mut clients, now) = (broker.forwarding.members.0.lock(), broker.env.elapsed());
                if clients.insert((client_id.as_str().into(), principal.as_str().into()), now).is_none() {
                    clients.retain(|_, at| now < *at + ANNOUNCED_FOR);
                }
            }
            Notice::Transactional { group } => {
                if let Some(group) = broker.groups.inner.find(group) {
                    group.lock().roster.transactional_until_ms =
                        broker.groups.inner.now().mono_ms + TRANSACTIONAL_FOR_MS;
                }
            }
        }
    }

    /// Applies the notice to every broker that responds.
    pub async fn broadcast(self, broker: &BrokerState) {
        self.apply(broker);
        let Some(cluster) = broker.cluster.clone() else { return };
        let (done, delivered) = oneshot::channel();
        broker.groups.inner.spawn("a notice about a forwarded group", async move {
            cluster.call_all::<()>(PeerRequest::ForwardedGroup(self)).await;
            let _ = done.send(());
        });
        let _ = timeout(DELIVERY_TIMEOUT, delivered).await;
    }
}

impl Forwarder<'_> {
    pub(super) fn member_notice(&self) -> Notice {
        Notice::Member {
            client_id: self.ctx.client_id.to_string(),
            principal: self.ctx.principal.to_string(),
        }
    }

    pub(super) async fn announce_client(&self) {
        let announced_at = self.broker.forwarding.members.announced_at(self.ctx);
        if announced_at.is_none_or(|at| at + ANNOUNCE_INTERVAL <= self.broker.env.elapsed()) {
            self.member_notice().broadcast(self.broker).await;
        }
    }
}
