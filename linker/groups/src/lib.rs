//! One consumer group on one cluster: its members, its committed offsets, the fence member on the source, the
//! route on the target. This crate only sends requests and returns responses; the linking service's `moves`
//! decides what to request.

#![forbid(unsafe_code)]

pub mod fence;
mod held_route;
pub mod holder;
mod identity;
pub mod instances;
pub mod kafka_group;
pub mod lost_marker;
pub mod memberless;
pub mod members;
pub mod pause_limit;
pub mod positions;
pub mod route;
pub mod seats;
mod session;
#[cfg(test)]
mod simulation;
pub mod stalls;
mod static_member;
pub mod survey;
mod watch;
