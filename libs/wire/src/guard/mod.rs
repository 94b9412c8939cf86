//! Validates every message before `kafka_protocol` decodes it.
//!
//! That crate trusts array counts: a 40-byte request can cause a 200 GB allocation and abort the process. So
//! the guard first checks the bytes against the schemas of all supported messages: each count against the
//! remaining bytes, each array against a budget for decoded memory. It rejects null where that is not
//! allowed, strings that are not UTF-8, and tagged fields with a wrong size. It allocates nothing.
//!
//! What passes decodes within the budget, and whatever the crate encodes passes (both tested, for all
//! messages and versions). The guard does not check what a message means.

mod messages;
pub mod repeated;
pub mod sample;
mod schema;
pub mod translate;
mod walk;

use schema::{Api, Kind, Message};
use walk::Stop;

use crate::versions;

/// Why a message was refused before it was decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GuardError {
    /// The guard has no schema for it.
    #[error("API {api_key} version {api_version} is not supported; fix: negotiate with ApiVersions first")]
    Unsupported { api_key: i16, api_version: i16 },
    /// The bytes do not have the shape of the message.
    #[error(
        "API {api_key} version {api_version} is malformed at byte {position} ({field}): {reason}; fix: encode it as the Kafka protocol defines"
    )]
    Malformed {
        api_key: i16,
        api_version: i16,
        /// Offset in the body.
        position: usize,
        /// The field, as the protocol names it.
        field: &'static str,
        /// What is wrong.
        reason: &'static str,
    },
    /// Decoding would take too much memory.
    #[error(
        "API {api_key} version {api_version} would take more than {budget_bytes} bytes to decode; fix: send smaller requests"
    )]
    Budget {
        api_key: i16,
        api_version: i16,
        /// The budget in bytes.
        budget_bytes: usize,
    },
}

/// What a message that has passed the guard contains.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Size {
    /// The most memory that decoding takes.
    pub decoded_bytes: usize,
    /// The elements of all arrays of structures.
    pub structures: usize,
    /// The elements of all arrays of numbers or strings.
    pub values: usize,
    /// A string counts once, and again for each element that it names. For example, a handler may repeat a topic's
    /// name in the error of each partition.
    pub text_bytes: usize,
}

/// Checks a request's body (without its header) before it is decoded.
///
/// `budget_bytes` limits the memory of the decoded structures; strings and blobs are slices of the frame and
/// do not count. Private APIs pass: their decoders do these checks themselves.
pub fn check_request(
    api_key: i16,
    api_version: i16,
    body: &[u8],
    budget_bytes: usize,
) -> Result<Size, GuardError> {
    if versions::is_private(api_key) {
        return Ok(Size::default());
    }
    let message = find(api_key).map(|api| &api.request);
    check(message, api_key, api_version, body, budget_bytes)
}

/// Checks a response's body (without its header) before it is decoded, as [`check_request`].
pub fn check_response(
    api_key: i16,
    api_version: i16,
    body: &[u8],
    budget_bytes: usize,
) -> Result<Size, GuardError> {
    if versions::is_private(api_key) {
        return Ok(Size::default());
    }
    let message = find(api_key).map(|api| &api.response);
    check(message, api_key, api_version, body, budget_bytes)
}

/// The keys of all APIs that the guard has schemas for, in order.
pub fn api_keys() -> impl Iterator<Item = i16> {
    messages::APIS.iter().map(|api| api.key)
}

/// The versions of an API's response that may be decoded, lowest and highest. Requests have the same range,
/// except for [`versions::BELOW_CRATE_MIN`], whose requests begin at 0.
pub fn response_versions(api_key: i16) -> Option<(i16, i16)> {
    find(api_key).map(|api| (*api.response.versions.start(), *api.response.versions.end()))
}

/// The versions of an API's request that may be decoded, lowest and highest.
pub fn request_versions(api_key: i16) -> Option<(i16, i16)> {
    find(api_key).map(|api| (*api.request.versions.start(), *api.request.versions.end()))
}

/// Whether the body of an API's response begins with `throttle_time_ms` in this version.
pub fn begins_with_throttle_time(api_key: i16, api_version: i16) -> bool {
    let Some(Kind::Struct(body)) = find(api_key).map(|api| api.response.root) else { return false };
    let first = body.fields.iter().find(|field| field.tag.is_none() && field.is_in(api_version));
    first.is_some_and(|field| field.name == "throttle_time_ms")
}

fn find(api_key: i16) -> Option<&'static Api> {
    let index = messages::APIS.binary_search_by_key(&api_key, |api| api.key).ok()?;
    messages::APIS.get(index).copied()
}

fn check(
    message: Option<&Message>,
    api_key: i16,
    api_version: i16,
    body: &[u8],
    budget_bytes: usize,
) -> Result<Size, GuardError> {
    let Some(message) = message.filter(|message| message.versions.contains(&api_version)) else {
        return Err(GuardError::Unsupported { api_key, api_version });
    };
    walk::walk(message, api_version, body, budget_bytes).map_err(|stop| match stop {
        Stop::Malformed(position, field, reason) => {
            GuardError::Malformed { api_key, api_version, position, field, reason }
        }
        Stop::Budget => GuardError::Budget { api_key, api_version, budget_bytes },
    })
}
