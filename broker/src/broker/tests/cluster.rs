//! Whole brokers of a cluster on a simulated clock, network and store.

mod client;
mod failures;
mod links;
mod network;
mod planned;
mod seeds;
mod stalls;
mod store_client;
mod transactions;
mod wal_store;
mod workloads;
mod world;
