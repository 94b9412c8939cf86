//! The Kafka protocol as Towpath speaks it, shared by broker, linker and tests.
//!
//! Owns everything between a socket and a decoded message: length-prefixed [`frame`]s, the [`guard`] that
//! checks every message before `kafka-protocol` decodes it, views over record [`batch`]es, which are never
//! decoded and re-encoded, up-conversion of message formats v0 and v1 ([`convert`]), the API [`versions`]
//! that the broker supports, the group protocol of [`consumer`]s, Towpath's [`private`] APIs, the raw
//! [`client`], the computations of [`scram`], and the [`varint`]s of all of them. [`legacy_tls`] verifies old
//! certificates for the client and for the broker's listeners. [`schema_id`] reads how a record names its
//! schema, and [`distinguished_name`] how a certificate names its principal.
//!
//! It never decides anything about topics, groups or offsets, and keeps no state beyond a connection.
#![forbid(unsafe_code)]

pub mod batch;
pub mod client;
pub mod consumer;
pub mod convert;
pub mod distinguished_name;
pub mod frame;
pub mod guard;
pub mod http_client;
pub mod legacy_tls;
pub mod private;
pub mod schema_id;
pub mod scram;
pub mod varint;
pub mod versions;
