//! The requests of a front to an owner. They are all that crosses a zone, so they travel as compressed JSON.

use std::io::Read;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use kafka_protocol::protocol::{Decodable, Encodable};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use towpath_wire::frame::RequestHead;
use uuid::Uuid;

use super::inbox::Delivery;
use super::watch;
use crate::api::dispatch::Call;
use crate::api::fetch::collect::owner::{Locate, locate};
use crate::api::{Shared, relay};
use crate::cluster::PeerRequest;
use crate::security::Principal;
use crate::server::ClientContext;

/// How long an owner holds a request that waits for something.
pub(super) const LONG_POLL: Duration = Duration::from_secs(2);
const UNPACKED_BYTES_MAX: u64 = 64 << 20;

#[derive(Serialize, Deserialize)]
pub(crate) enum Request {
    Locate(Locate),
    Watch {
        after: u64,
    },
    Deliver(Delivery),
    Collect {
        object: Uuid,
    },
    /// A Kafka request without records; see [`relay`].
    Relay {
        sender: Sender,
        body: Blob,
    },
}

/// Bytes in a JSON document.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Blob(String);

/// The client on whose behalf a front acts, and the header of its request. The owner authorizes the client, not the front.
#[derive(Serialize, Deserialize)]
pub(crate) struct Sender {
    principal: Principal,
    address: SocketAddr,
    client_id: String,
    api_key: i16,
    api_version: i16,
}

impl Sender {
    pub fn of(Call { client, head, .. }: &Call) -> Sender {
        Sender {
            principal: client.principal.clone(),
            address: client.peer,
            client_id: client.client_id.to_string(),
            api_key: head.api_key,
            api_version: head.api_version,
        }
    }

    /// The request as if the client had sent it over the connection of `peer`. The front has charged the quotas.
    pub fn call(self, broker: &Arc<Shared>, peer: &ClientContext) -> Call {
        let Sender { principal, address, client_id, api_key, api_version } = self;
        let client = ClientContext::through(
            peer.endpoint.clone(),
            peer.connection_id,
            address,
            broker.stopping.clone(),
        );
        let client = ClientContext { principal, client_id: client_id.as_str().into(), ..client };
        let head = RequestHead {
            api_key,
            api_version,
            correlation_id: 0,
            client_id: Some(client_id),
            body_start: 0,
        };
        Call { broker: broker.clone(), client, head, stopwatch: None }
    }
}

impl Blob {
    pub(crate) fn new(bytes: &[u8]) -> Blob {
        Blob(BASE64_STANDARD.encode(bytes))
    }

    pub(crate) fn bytes(&self) -> Option<Bytes> {
        BASE64_STANDARD.decode(&self.0).ok().map(Bytes::from)
    }

    pub(crate) fn encode(message: &impl Encodable, version: i16) -> Option<Blob> {
        let mut bytes = bytes::BytesMut::new();
        message.encode(&mut bytes, version).ok().map(|()| Blob::new(&bytes))
    }

    pub(crate) fn decode_response<R: Decodable>(&self, api_key: i16, version: i16) -> Option<R> {
        let mut bytes = self.bytes()?;
        towpath_wire::guard::check_response(api_key, version, &bytes, UNPACKED_BYTES_MAX as usize).ok()?;
        R::decode(&mut bytes, version).ok()
    }

    fn pack(message: &impl Serialize) -> Blob {
        // Neither step fails for these types, and the receiver would reject an empty message.
        Blob::new(
            &zstd::bulk::compress(&serde_json::to_vec(message).unwrap_or_default(), 1).unwrap_or_default(),
        )
    }

    fn unpack<T: DeserializeOwned>(&self) -> Result<T, String> {
        let (bytes, mut json) = (self.bytes().unwrap_or_default(), Vec::new());
        zstd::Decoder::with_buffer(&bytes[..])
            .and_then(|decoder| decoder.take(UNPACKED_BYTES_MAX).read_to_end(&mut json))
            .and_then(|_| Ok(serde_json::from_slice(&json)?))
            .map_err(|error| format!("a peer's message is malformed: {error}"))
    }
}

/// Sends a request once. After an error, its outcome is unknown.
pub(crate) async fn call<T: DeserializeOwned>(
    broker: &Shared,
    owner: i32,
    request: &Request,
) -> Result<T, String> {
    let (request, counter) = (Blob::pack(request), &broker.zones.traffic.control_bytes);
    counter.inc_by(request.0.len() as u64);
    let cluster = broker.cluster.as_ref().ok_or("this broker is not in a cluster")?;
    let response: Blob =
        cluster.call(owner, PeerRequest::Zones(request)).await.map_err(|error| error.to_string())?;
    counter.inc_by(response.0.len() as u64);
    response.unpack::<Result<T, String>>()?
}

/// Responds to a front, which has connected as `peer`.
pub(crate) async fn respond(broker: &Arc<Shared>, peer: &ClientContext, request: Blob) -> Blob {
    let inbox = &broker.zones.inbox;
    match request.unpack() {
        Ok(Request::Locate(request)) => packed(Ok(locate(broker, request).await)),
        Ok(Request::Watch { after }) => packed(Ok(watch::respond(broker, after).await)),
        Ok(Request::Deliver(delivery)) => packed(inbox.deliver(broker, peer, delivery).await),
        Ok(Request::Collect { object }) => packed(inbox.collect(object).await),
        Ok(Request::Relay { sender, body }) => {
            packed(Ok(relay::respond(&sender.call(broker, peer), &body).await))
        }
        Err(error) => packed::<()>(Err(error)),
    }
}

fn packed<T: Serialize>(response: Result<T, String>) -> Blob {
    Blob::pack(&response)
}
