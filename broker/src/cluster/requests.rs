//! The requests between brokers, as JSON, and who may send them.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use towpath_env::Problem;
use towpath_wire::private::LinkTopicsRequest;

use super::Cluster;
use super::heartbeats::Heartbeat;
use super::load::Load;
use super::same_store::Tokens;
use super::transport::{Lane, Transport};
use crate::backup::cut::Step;
use crate::client::ClientContext;
use crate::group::Notice;
use crate::metadata::{Image, Incarnation, PartitionId};
use crate::partition::Marker;
use crate::transaction::{Forward, Markers, Verify};
use crate::zones::message::Blob;

/// `api::private::peer` has the handlers, and shows the type of each response.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PeerRequest {
    Heartbeat(Heartbeat),
    /// The load of each partition.
    Loads,
    /// The sender is about to transfer these partitions to the receiver.
    Prepare(Vec<(PartitionId, Load)>),
    /// The controller requests a transfer from the partitions' owner.
    Transfer {
        owners: Vec<(PartitionId, i32)>,
        reason: String,
    },
    /// The encoded commit of a segment, for the next batch.
    Commit(Blob),
    LinkWriters(LinkTopicsRequest),
    LinkReport(LinkTopicsRequest),
    /// Whether these topics, whose producers are paused, have settled.
    LinkSettle(Vec<String>),
    LinkFailOver {
        topics: Vec<String>,
        step: FailoverStep,
    },
    TopicUse(towpath_wire::private::TopicUseRequest),
    FamilyClaims(Vec<towpath_wire::private::FamilyClaim>),
    SourceOffsets(Vec<towpath_wire::private::SourceOffsets>),
    /// Which partitions of the topic with this ID have no records.
    EmptyPartitions(uuid::Uuid),
    /// Of the topics with these IDs, for the lag of groups.
    HighWatermarks(Vec<uuid::Uuid>),
    Forward(Forward),
    ForwardedGroup(Notice),
    /// A request of a front; see `zones::message`.
    Zones(Blob),
    /// The two steps of `api::records::produce::relayed`.
    RelayAppend(Blob),
    RelayCollect(uuid::Uuid),
    BackupCut {
        attempt: uuid::Uuid,
        step: Step,
    },
    Verify(Verify),
    WriteMarkers(Markers),
    AbortForMarker {
        marker: Marker,
        topic: String,
        index: i32,
    },
}

/// See `api::private::link_topics::failover`. Each step is safe to repeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailoverStep {
    EndMirroring,
    AbortTransactions,
}

impl PeerRequest {
    /// The connection for the request, and its timeout.
    fn lane(&self) -> (Lane, Duration) {
        let (lane, seconds) = match self {
            PeerRequest::Heartbeat(_) => (Lane::Heartbeats, 2),
            PeerRequest::Verify(_) | PeerRequest::WriteMarkers(_) => (Lane::Pipelined, 7),
            PeerRequest::LinkWriters(_) | PeerRequest::LinkReport(_) | PeerRequest::LinkSettle(_) => {
                (Lane::Exclusive, 3)
            }
            PeerRequest::LinkFailOver { .. } => (Lane::Exclusive, 3),
            PeerRequest::TopicUse(_) | PeerRequest::EmptyPartitions(_) => (Lane::Exclusive, 3),
            PeerRequest::ForwardedGroup(_) | PeerRequest::FamilyClaims(_) => (Lane::Exclusive, 3),
            PeerRequest::SourceOffsets(_) => (Lane::Exclusive, 1),
            PeerRequest::Commit(_) => (Lane::Exclusive, 1),
            PeerRequest::BackupCut { step: Step::Finish, .. } => (Lane::Exclusive, 100),
            PeerRequest::Forward(_) | PeerRequest::BackupCut { .. } => (Lane::Exclusive, 15),
            PeerRequest::RelayCollect(_) => (Lane::Relays, 30),
            PeerRequest::Zones(_) | PeerRequest::RelayAppend(_) => (Lane::Exclusive, 15),
            PeerRequest::Loads | PeerRequest::Prepare(_) | PeerRequest::HighWatermarks(_) => {
                (Lane::Exclusive, 3)
            }
            PeerRequest::Transfer { .. } | PeerRequest::AbortForMarker { .. } => (Lane::Exclusive, 15),
        };
        (lane, Duration::from_secs(seconds))
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Envelope {
    cluster_id: String,
    pub from: Incarnation,
    /// Another process may have the address by now.
    to: i32,
    #[serde(default)]
    pub(super) tokens: Tokens,
    /// Of the sender's metadata. The receiver reads the log up to there before it handles the request.
    pub version: u64,
    pub request: PeerRequest,
}

#[derive(Clone, Debug, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum PeerError {
    /// No process accepts connections at the address.
    #[error("{0}")]
    Refused(String),
    /// The request may or may not have taken effect.
    #[error("{0}")]
    Unavailable(String),
    #[error("{message}; fix: {fix}")]
    Misconfigured { message: String, fix: String },
    #[error("its store does not have the registration of this broker, so one of the two stores is a copy")]
    OtherStore,
}

impl PeerError {
    pub fn problem(self) -> Problem {
        match self {
            PeerError::Misconfigured { message, fix } => Problem::new(message, fix),
            PeerError::OtherStore => Problem::new(
                self.to_string(),
                "unless this broker is meant to serve a copy, correct its `store`",
            ),
            PeerError::Refused(message) | PeerError::Unavailable(message) => Problem::new(
                message,
                "check the advertised address of the broker's cluster.listener, and the network to it",
            ),
        }
    }
}

fn encode(value: &impl Serialize) -> Bytes {
    // The receiver reports an empty message, which only a map with structured keys could cause.
    serde_json::to_vec(value).unwrap_or_default().into()
}

pub fn encode_response<T: Serialize>(response: &T) -> Bytes {
    encode(&Ok::<_, PeerError>(response))
}

pub fn encode_failure(error: PeerError) -> Bytes {
    encode(&Err::<(), _>(error))
}

fn decode<T: DeserializeOwned>(message: &[u8]) -> Result<T, PeerError> {
    serde_json::from_slice(message).map_err(|error| PeerError::Misconfigured {
        message: format!("cannot decode the message of another broker: {error}"),
        fix: "run the same version of Towpath on all brokers".to_owned(),
    })
}

pub(super) async fn send<T: DeserializeOwned>(
    transport: &dyn Transport,
    image: &Image,
    from: Incarnation,
    to: i32,
    request: PeerRequest,
) -> Result<T, PeerError> {
    decode::<Result<T, PeerError>>(&send_raw(transport, image, from, None, to, request).await?)?
}

async fn send_raw(
    transport: &dyn Transport,
    image: &Image,
    from: Incarnation,
    token: Option<uuid::Uuid>,
    to: i32,
    request: PeerRequest,
) -> Result<Bytes, PeerError> {
    let member = image.member(to).filter(|member| member.state.is_live()).ok_or_else(|| not_running(to))?;
    let (lane, limit) = request.lane();
    let tokens = Tokens { from: token, to: member.token };
    let envelope =
        Envelope { cluster_id: image.cluster_id.clone(), from, to, tokens, version: image.version, request };
    transport.send(&member.peer_address, lane, encode(&envelope), limit).await
}

fn not_running(node_id: i32) -> PeerError {
    PeerError::Unavailable(format!("broker {node_id} is not running"))
}

impl Cluster {
    /// Sends a request once. The call ends early if the broker is declared down.
    pub async fn call<T: DeserializeOwned>(
        &self,
        node_id: i32,
        request: PeerRequest,
    ) -> Result<T, PeerError> {
        decode::<Result<T, PeerError>>(&self.call_raw(node_id, request).await?)?
    }

    /// Returns the encoded response, so that this function is compiled once for all response types.
    async fn call_raw(&self, node_id: i32, request: PeerRequest) -> Result<Bytes, PeerError> {
        let image = self.metadata.image();
        if !matches!(request, PeerRequest::Heartbeat(_)) && !self.shares_store(&image, node_id) {
            return Err(PeerError::Refused(format!(
                "broker {node_id} has not confirmed that it uses this store"
            )));
        }
        let peer = image.incarnation(node_id);
        tokio::select! {
            biased;
            response = send_raw(&*self.transport, &image, self.me, Some(self.token), node_id, request) => response,
            () = self.metadata.wait_for(|image| !image.is_live(peer)) => Err(not_running(node_id)),
        }
    }

    /// Sends a request to every other serving broker. Brokers that fail to respond are missing from the
    /// result.
    pub async fn call_all<T: DeserializeOwned>(&self, request: PeerRequest) -> BTreeMap<i32, T> {
        let image = self.metadata.image();
        let others: Vec<i32> = image
            .brokers
            .keys()
            .copied()
            .filter(|id| *id != self.me.node_id && image.is_serving(*id))
            .collect();
        let responses =
            join_all(others.iter().map(|node_id| self.call(*node_id, request.clone())).collect::<Vec<_>>())
                .await;
        others
            .into_iter()
            .zip(responses)
            .filter_map(|(node_id, response)| Some((node_id, response.ok()?)))
            .collect()
    }

    /// No ACL grants this: a broker can end any transaction.
    pub fn authorize(&self, client: &ClientContext) -> Result<(), PeerError> {
        let allowed = &self.config.broker_principals;
        if client.endpoint.name == self.listener
            && (allowed.is_empty() || allowed.contains(&client.principal))
        {
            return Ok(());
        }
        Err(PeerError::Misconfigured {
            message: format!(
                "{} may not act as a broker on listener {:?}",
                client.principal, client.endpoint.name
            ),
            fix: "add the principal to cluster.broker_principals on every broker".to_owned(),
        })
    }

    /// Decodes a request, and checks that it is meant for this broker.
    pub fn open(&self, message: &[u8]) -> Result<Envelope, PeerError> {
        let envelope: Envelope = decode(message)?;
        let (node_id, image) = (self.me.node_id, self.metadata.image());
        if envelope.cluster_id != image.cluster_id || envelope.to != node_id {
            return Err(PeerError::Refused(format!(
                "its address belongs to broker {node_id} of cluster {}",
                image.cluster_id
            )));
        }
        Ok(envelope)
    }
}
