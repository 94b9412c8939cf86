//! The raw Kafka client of the linker and the tests: connections, routing, retries, admin operations.
//!
//! It implements the protocol and nothing above it: no consumer, no producer, no offsets of its own. Requests
//! and responses are the `kafka-protocol` crate's structs; record batches in them stay bytes. [`Client`]
//! routes each request to the right broker and retries as Kafka's error codes prescribe. [`Connection`] is a
//! single pipelined connection, for long polls and ordered requests. [`admin`] has the operations of Kafka's
//! admin client.
//!
//! It never retries a request that may have been carried out, unless it is idempotent (it returns
//! [`ClientError::OutcomeUnknown`] instead), and never hides an error code inside a response.

pub mod admin;
mod advertised;
mod buffers;
mod cache;
mod capability;
mod cluster;
mod codec;
mod config;
mod connection;
mod contact;
mod credentials;
mod dial;
mod downgrade;
mod error;
mod fetch_size;
mod learned;
mod managed;
mod observer;
mod pace;
mod parallel_fetch;
mod pin;
mod pipe;
mod pool;
mod produce;
mod properties;
mod retriable;
mod rotation;
mod route;
mod routed;
mod sasl;
mod scram;
mod spares;
mod throttle;
mod tls;
mod version_0;
mod versions;

pub use capability::Capability;
pub use cluster::{Broker, ClusterMetadata, PartitionMetadata, TopicMetadata, TopicPartition};
pub use config::{
    ClientConfig, InlinePem, Mechanism, Network, Protocol, Secret, Security, Tls, split_address,
};
pub use connection::{Connection, DISTANT_ROUND_TRIP, Pending, PendingRaw};
pub use contact::BrokerContact;
pub use credentials::{AccessToken, AwsIam, Credentials, Kerberos, OauthClient, Redactor, Sasl};
pub use error::{ClientError, code_name};
pub use fetch_size::FetchSize;
pub use managed::ManagedService;
pub use observer::{ClusterObserver, OwnConnections, Urgency};
pub use parallel_fetch::FetchConnections;
pub use pin::{ClusterPin, SavedPin, cluster_id_at};
pub use produce::Records;
pub use properties::ClientProperties;
pub use routed::{Client, To};
pub use spares::SpareConnections;
pub use throttle::{Throttle, ThrottleLog, ThrottleWatch};
pub use tls::{PartialChains, TlsPem};
pub use versions::{ApiVersions, client_versions};

#[cfg(test)]
mod tests;
