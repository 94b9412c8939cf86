//! The requests of a front to an owner. They are all that crosses a zone, so they travel as compressed JSON.

use std::io::Read;
use std::net::SocketAddr;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use kafka_protocol::protocol::{Decodable, Encodable};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::Zones;
use super::inbox::Delivery;
use crate::client::Library;
use crate::cluster::PeerRequest;
use crate::partition::Isolation;
use crate::principal::Principal;
use crate::request::fetch::RequestedPartition;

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
    /// A Kafka request without records; see `api/relay`.
    Relay {
        sender: Sender,
        body: Blob,
    },
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Locate {
    pub isolation: Isolation,
    /// Topics are named by their IDs.
    pub partitions: Vec<RequestedPartition>,
}

/// Bytes in a JSON document.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Blob(String);

/// The client on whose behalf a front acts, and the header of its request. The owner authorizes the client,
/// not the front.
#[derive(Serialize, Deserialize)]
pub(crate) struct Sender {
    pub principal: Principal,
    pub address: SocketAddr,
    pub client_id: String,
    pub library: Option<Library>,
    pub api_key: i16,
    pub api_version: i16,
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

    pub(crate) fn pack(message: &impl Serialize) -> Blob {
        // Neither step fails for these types, and the receiver would reject an empty message.
        Blob::new(
            &zstd::bulk::compress(&serde_json::to_vec(message).unwrap_or_default(), 1).unwrap_or_default(),
        )
    }

    pub(crate) fn unpack<T: DeserializeOwned>(&self) -> Result<T, String> {
        let (bytes, mut json) = (self.bytes().unwrap_or_default(), Vec::new());
        zstd::Decoder::with_buffer(&bytes[..])
            .and_then(|decoder| decoder.take(UNPACKED_BYTES_MAX).read_to_end(&mut json))
            .and_then(|_| Ok(serde_json::from_slice(&json)?))
            .map_err(|error| format!("a peer's message is malformed: {error}"))
    }
}

/// Sends a request once. After an error, its outcome is unknown.
pub(crate) async fn call<T: DeserializeOwned>(
    zones: &Zones,
    owner: i32,
    request: &Request,
) -> Result<T, String> {
    let (request, counter) = (Blob::pack(request), &zones.traffic.control_bytes);
    counter.inc_by(request.0.len() as u64);
    let cluster = zones.cluster.as_ref().ok_or("this broker is not in a cluster")?;
    let response: Blob =
        cluster.call(owner, PeerRequest::Zones(request)).await.map_err(|error| error.to_string())?;
    counter.inc_by(response.0.len() as u64);
    response.unpack::<Result<T, String>>()?
}
