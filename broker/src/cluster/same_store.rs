//! Proves that two brokers use the same store.
//!
//! A plain copy of the store has the same IDs and addresses as the original, and its epochs rise in the same
//! steps. So each registration has a random token, and a request carries the tokens of both brokers. A broker
//! on a copy has registered after the copy was made, so the original does not have its token.
//!
//! The brokers that were registered before this one are *unproven* until they confirm its token, or write to
//! its log. They receive only heartbeats, and clients do not learn their addresses.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::heartbeats::Heartbeat;
use super::{Cluster, Envelope, PeerError};
use crate::metadata::Image;
use crate::state::BrokerState;

/// An older version sends no tokens, and omits them from its checkpoints. Only the epoch is compared then.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Tokens {
    pub from: Option<Uuid>,
    pub to: Option<Uuid>,
}

impl BrokerState {
    /// False for an unproven broker.
    pub(crate) fn shares_store(&self, image: &Image, node_id: i32) -> bool {
        self.cluster.as_ref().is_none_or(|cluster| cluster.shares_store(image, node_id))
    }
}

impl Cluster {
    pub(super) fn shares_store(&self, image: &Image, node_id: i32) -> bool {
        self.unproven.lock().get(&node_id).zip(image.member(node_id)).is_none_or(|(before, now)| {
            before.token != now.token || (now.state.is_serving() && !before.state.is_serving())
        })
    }

    pub(super) fn record_proof(&self, node_id: i32) {
        self.unproven.lock().remove(&node_id);
    }

    /// Whether a response to a heartbeat counts. An older version responds to every broker, but lists only
    /// those in `hears` whose epoch is in its metadata.
    pub(super) fn accepts_response(&self, node_id: i32, response: &Heartbeat) -> bool {
        if response.checks_tokens || response.hears.contains(&self.me.node_id) {
            self.record_proof(node_id);
            // This broker may be unable to reach the others itself.
            response.hears.iter().for_each(|other| self.record_proof(*other));
        }
        self.shares_store(&self.metadata.image(), node_id)
    }

    /// Reads the log only for the first request of a new broker.
    pub async fn check_sender(&self, envelope: &Envelope) -> Result<(), PeerError> {
        let Envelope { from, tokens, version, .. } = *envelope;
        let is_registered = |image: &Image| match image.member(from.node_id).and_then(|member| member.token) {
            Some(token) => tokens.from == Some(token),
            None => image.incarnation(from.node_id) == from,
        };
        let mut image = self.metadata.image();
        if !is_registered(&image) && image.version < version {
            // The version is not announced, because this log may never reach it.
            tokio::select! {
                biased;
                () = self.metadata.wait_for(is_registered) => {}
                read = self.await_next_read() => read?,
            }
            image = self.metadata.image();
        }
        let is_for_this_process = match tokens.to {
            Some(token) => token == self.token,
            None => self.shares_store(&image, from.node_id),
        };
        if is_registered(&image) && is_for_this_process {
            self.record_proof(from.node_id);
            Ok(())
        } else if !is_registered(&image) && tokens.from.is_some() {
            Err(PeerError::OtherStore)
        } else {
            Err(PeerError::Refused("its address belongs to another registration".to_owned()))
        }
    }
}
