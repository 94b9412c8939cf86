//! Encodes requests to frames and decodes frames to responses, with the `kafka-protocol` crate.
//!
//! The guard checks a response before the crate decodes it (the crate trusts counts). Byte fields are slices
//! of the frame, not copies.

use bytes::{Buf, Bytes, BytesMut};
use kafka_protocol::messages::RequestHeader;
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request, StrBytes};

use super::error::ClientError;
use super::{downgrade, version_0};
use crate::guard::check_response;
use crate::varint;

/// Position of the correlation id in a request: after key (2) and version (2).
const CORRELATION_AT: usize = 4;
/// Memory that a decoded response may take, besides the frame.
const DECODED_BYTES_MAX: usize = 512 << 20;

/// An encoded request that only lacks its correlation id.
pub(super) struct Frame {
    head: BytesMut,
    body: Vec<Bytes>,
}

impl Frame {
    /// A SASL message after SaslHandshake version 0. Neither it nor its response has a header.
    pub(super) fn token(message: Bytes) -> Frame {
        Frame { head: BytesMut::new(), body: vec![message] }
    }

    pub(super) fn is_token(&self) -> bool {
        self.head.is_empty()
    }

    /// Sets the correlation id and returns the parts to write, in order.
    pub(super) fn into_parts(mut self, correlation: i32) -> Vec<Bytes> {
        if self.is_token() {
            return self.body;
        }
        self.head[CORRELATION_AT..CORRELATION_AT + 4].copy_from_slice(&correlation.to_be_bytes());
        self.body.insert(0, self.head.freeze());
        self.body
    }
}

/// The API's name of a request type, for messages: `Metadata` for `MetadataRequest`.
pub(super) fn api_name<R: Request>() -> &'static str {
    let path = std::any::type_name::<R>();
    let name = path.rsplit("::").next().unwrap_or(path);
    name.strip_suffix("Request").unwrap_or(name)
}

/// Encodes a request of the `kafka-protocol` crate.
pub(super) fn encode<R: Request + 'static>(
    request: &R,
    version: i16,
    client_id: &str,
) -> Result<Frame, ClientError> {
    let wrong = |error: &dyn std::fmt::Display| ClientError::Encode {
        api: api_name::<R>(),
        version,
        reason: error.to_string(),
    };
    let header = request_header(R::KEY, version, client_id);
    let mut head = BytesMut::with_capacity(256);
    header.encode(&mut head, R::header_version(version)).map_err(|error| wrong(&error))?;
    let fitted = downgrade::request(request, version);
    let request = fitted.as_ref().unwrap_or(request);
    if let Some(layouts) = version_0::layouts(R::KEY, version) {
        let mut body = BytesMut::new();
        request.encode(&mut body, 1).map_err(|error| wrong(&error))?;
        let body = version_0::rewrite(layouts.request, &body).map_err(|error| wrong(&error))?;
        return Ok(Frame { head, body: vec![body.into()] });
    }
    request.encode(&mut head, version).map_err(|error| wrong(&error))?;
    Ok(Frame { head, body: Vec::new() })
}

/// Adds a request header of version 1 (not flexible) to a body that is already encoded.
pub(super) fn frame_body(
    key: i16,
    version: i16,
    client_id: &str,
    body: Vec<Bytes>,
) -> Result<Frame, &'static str> {
    let mut head = BytesMut::with_capacity(64);
    // Header v1 of our own client id always fits.
    request_header(key, version, client_id).encode(&mut head, 1).map_err(|_| "header cannot be written")?;
    Ok(Frame { head, body })
}

fn request_header(key: i16, version: i16, client_id: &str) -> RequestHeader {
    RequestHeader::default()
        .with_request_api_key(key)
        .with_request_api_version(version)
        .with_client_id(Some(StrBytes::from_string(client_id.to_owned())))
}

/// Decodes the response to an `R` of `version`; `frame` starts after the correlation id.
///
/// # Errors
/// What is wrong with the response.
pub(super) fn decode<R: Request + 'static>(
    mut version: i16,
    mut frame: Bytes,
) -> Result<R::Response, String> {
    if R::Response::header_version(version) >= 1 {
        skip_tagged_fields(&mut frame).ok_or("response header is truncated")?;
    }
    if let Some(layouts) = version_0::layouts(R::KEY, version) {
        (version, frame) = (1, version_0::rewrite(layouts.response, &frame)?.into());
    }
    check_response(R::KEY, version, &frame, DECODED_BYTES_MAX).map_err(|error| error.to_string())?;
    let mut response = R::Response::decode(&mut frame, version).map_err(|error| error.to_string())?;
    downgrade::response(&mut response);
    Ok(response)
}

/// `None` for a response that does not begin with its throttle time, such as that of Produce.
pub(super) fn throttle_time_ms<R: Request>(version: i16, mut frame: Bytes) -> Option<i32> {
    if R::Response::header_version(version) >= 1 {
        skip_tagged_fields(&mut frame)?;
    }
    frame.try_get_i32().ok().filter(|_| crate::guard::begins_with_throttle_time(R::KEY, version))
}

/// Response header version 1 is the correlation id and tagged fields (KIP-482), of which none is defined yet.
fn skip_tagged_fields(frame: &mut Bytes) -> Option<()> {
    for _ in 0..unsigned_varint(frame)? {
        unsigned_varint(frame)?;
        let size = unsigned_varint(frame)? as usize;
        if frame.len() < size {
            return None;
        }
        frame.advance(size);
    }
    Some(())
}

fn unsigned_varint(bytes: &mut Bytes) -> Option<u32> {
    let value = varint::read_unsigned(|| bytes.try_get_u8()).ok()??;
    u32::try_from(value).ok()
}
