//! The types of the linking service's HTTP API, shared by the service and its clients. No I/O.
//!
//! The JSON form of these types is a released interface. Fields may be added; none is removed or renamed, and
//! a field that is sent as `null` is never omitted instead. Doc comments become the descriptions in the
//! OpenAPI document.

#![forbid(unsafe_code)]

mod catch_up;
mod connectors;
mod direct_writes;
mod discovery;
pub mod doctor;
pub mod exit;
mod handbook;
mod migration;
mod name_switch;
mod offsets;
pub mod openapi;
mod operation;
pub mod outcome;
mod problem;
mod readiness;
mod redeploy;
mod request;
mod response;
mod source_watch;
mod status;
mod tables;
mod throttling;
mod unplanned;
mod workers;

pub use catch_up::*;
pub use connectors::*;
pub use direct_writes::*;
pub use discovery::*;
pub use handbook::*;
pub use migration::*;
pub use name_switch::*;
pub use offsets::*;
pub use operation::*;
pub use outcome::Outcome;
pub use problem::*;
pub use readiness::*;
pub use redeploy::*;
pub use request::*;
pub use response::*;
pub use source_watch::*;
pub use status::*;
pub use tables::*;
pub use throttling::*;
pub use unplanned::*;
pub use workers::*;
