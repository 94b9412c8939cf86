//! Whole brokers of a cluster on a simulated clock, network and store.

mod backup_workload;
mod backups;
mod client;
mod copies;
mod damage;
mod deleted_topics;
mod failures;
mod faults;
mod front_catch_up;
mod fronts;
mod links;
mod lost_markers;
mod nemesis;
mod network;
mod planned;
mod replay;
mod safeguards;
mod scale;
mod seeds;
mod stalls;
mod store_client;
mod transactions;
mod usage;
mod wal_store;
mod workloads;
mod world;
