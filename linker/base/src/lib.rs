//! The linking service's lowest layer: configuration, clients of clusters, journal and evidence.

#![forbid(unsafe_code)]

pub mod changes;
pub mod cluster;
pub mod config;
pub mod error;
pub mod evidence;
pub mod failpoint;
pub mod files;
pub mod metrics;
pub mod operation;
pub mod outage;
pub mod own_delay;
pub mod safeguard;
pub mod schedule;
pub mod state;
pub mod text;
