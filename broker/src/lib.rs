//! The bundled broker: Apache Kafka's protocol in front, one object store behind.
//!
//! `broker` assembles everything. `server` reads frames from connections and hands each request to its file
//! in `api`. Handlers use `metadata` (topics, configs), `partition` (append, read), `group` (members,
//! offsets) and `transaction`. `storage` makes appends durable; `maintenance` uploads, merges, compacts and
//! deletes in the background. `quota` throttles clients. `forward` sends produce requests for mirror topics
//! to their source. `cluster` shares the partitions of a store among several brokers.

#![forbid(unsafe_code)]

mod acl;
mod address;
mod api;
pub mod audit;
mod authorizer;
mod background;
pub mod backup;
mod bounds;
mod broker;
mod client;
mod cluster;
pub mod config;
mod forward;
mod group;
mod handover;
mod http;
mod inspect;
mod jobs;
mod maintenance;
pub mod metadata;
mod metrics;
mod partition;
mod principal;
mod progress;
mod quota;
mod request;
mod safeguard;
mod security;
mod server;
mod state;
mod storage;
mod topic_use;
mod transaction;
pub mod trash;
mod usage;
mod zones;

pub use background::Panicked;
pub use broker::{Broker, Failed};
pub use config::{BrokerConfig, Limits, SourceConfig};
pub use storage::WalKind;
