//! The linking service: mirrors, compares, moves consumer groups.
//!
//! Executes what the `towpath_plans` crate decides. Speaks the Kafka protocol to both clusters and never
//! depends on the broker's crate.

#![forbid(unsafe_code)]

mod claims;
pub mod commands;
mod connections;
pub mod connectors;
pub mod discovery;
pub mod doctor;
mod evidence;
mod failover;
pub mod family;
mod handles;
pub mod http;
pub mod link;
pub mod load;
mod migration;
pub mod moves;
mod plan_check;
pub mod producers;
pub mod readiness;
pub mod rest;
mod runner;
mod sampling;
pub mod schemas;
pub mod service;
mod source_watch;
mod starvation;
pub mod status;
mod supervisor;
mod surveys;
pub mod tables;
mod tasks;
mod throttling;
pub mod worker;
