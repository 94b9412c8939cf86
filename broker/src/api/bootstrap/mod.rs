//! The APIs with which a client logs in, and finds the brokers and their partitions.

pub mod api_versions;
pub mod metadata;
pub mod sasl_authenticate;
pub mod sasl_handshake;
