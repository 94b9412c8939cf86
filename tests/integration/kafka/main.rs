//! What is shown on a real Apache Kafka: one binary, so that its tests share the clusters that run.
//!
//! `tests/run --full` runs this binary in the JVM test group; CI only lints it.

mod apache_kafka;
mod authorizer_matrix;
mod clients;
mod cluster_logins;
mod compaction;
mod connect;
mod connectors;
mod copied_access;
mod diff_of_a_link;
mod diff_of_real_clusters;
mod discovery;
mod estate;
mod exactly_once;
#[cfg(target_os = "linux")]
mod follower_reads;
mod group_moves;
mod legacy_certificates;
mod login_files;
mod logins;
mod mirror_of_old_formats;
mod mirror_of_real_kafka;
mod mirror_onto_kafka;
mod mirror_survives;
mod mirror_under_changes;
mod mirror_without_ids;
mod oauth;
mod pair;
mod parallel_consumer;
mod printed_permissions;
mod quotas;
mod raw_client;
mod rights;
mod secrets;
mod streams;
mod travel;
