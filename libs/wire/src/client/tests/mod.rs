//! Tests of the client against a mock broker that each test scripts.

mod addresses;
mod admin;
mod connection;
mod downgrade;
mod mock;
mod observer;
mod retries;
mod security;
mod spares;
mod versions;
