//! One file per Kafka API, each with one entry point:
//!
//! ```text
//! pub async fn handle(broker: &BrokerState, ctx: &ClientContext, version: i16, request: XRequest) -> XResponse
//! ```
//!
//! A handler gets a request that passed the version check and the wire guard, and reports errors as Kafka
//! error codes in the response; it never fails. Only a delayed request of a transactional producer closes its
//! connection. Produce, Fetch and MirrorAppend have other entry points: they pass record bytes on without a
//! copy, and appends keep the order of requests. `dispatch` calls the handlers.

pub mod admin;
mod admission;
pub mod api_error;
pub mod bootstrap;
pub mod cost;
pub mod dispatch;
pub mod groups;
mod old_versions;
pub mod private;
pub mod records;
mod refused;
mod relay;
mod repeats;
mod replication_factor;
mod routing;
mod throttle;
pub mod topics;
mod transactions;

pub use dispatch::Dispatch;

#[cfg(test)]
pub(crate) mod tests;
