//! One file per Kafka API, each with one entry point:
//!
//! ```text
//! pub async fn handle(broker: &Shared, ctx: &ClientContext, version: i16, request: XRequest) -> XResponse
//! ```
//!
//! A handler gets a request that passed the version check and the wire guard, and reports errors as Kafka
//! error codes in the response; it never fails. Only a delayed request of a transactional producer closes its
//! connection. Produce, Fetch and MirrorAppend have other entry points: they pass record bytes on without a
//! copy, and appends keep the order of requests. `dispatch` calls the handlers.

pub mod add_offsets_to_txn;
pub mod add_partitions_to_txn;
mod admission;
pub mod alter_client_quotas;
pub mod alter_configs;
pub mod alter_partition_reassignments;
pub mod alter_user_scram_credentials;
pub mod api_error;
pub mod api_versions;
pub mod consumer_group_describe;
pub mod consumer_group_heartbeat;
pub mod cost;
pub mod create_acls;
pub mod create_partitions;
pub mod create_topics;
pub mod delete_acls;
pub mod delete_groups;
pub mod delete_records;
pub mod delete_topics;
pub mod describe_acls;
pub(crate) mod describe_brokers;
pub mod describe_client_quotas;
pub mod describe_cluster;
pub mod describe_configs;
pub mod describe_groups;
pub mod describe_log_dirs;
pub mod describe_producers;
pub mod describe_quorum;
pub mod describe_topic_partitions;
pub mod describe_transactions;
pub mod describe_user_scram_credentials;
pub mod dispatch;
pub mod elect_leaders;
pub mod end_txn;
pub mod fetch;
pub mod find_coordinator;
mod fronts;
pub mod heartbeat;
pub mod incremental_alter_configs;
pub mod init_producer_id;
pub mod inspect_store;
pub mod join_group;
pub mod leave_group;
pub mod link_group;
pub mod link_topics;
pub mod list_config_resources;
pub mod list_groups;
pub mod list_offsets;
pub mod list_partition_reassignments;
pub mod list_transactions;
pub mod metadata;
pub mod mirror_append;
pub mod offset_commit;
pub mod offset_delete;
pub mod offset_fetch;
pub mod offset_for_leader_epoch;
mod old_versions;
mod partition_limits;
mod peer;
pub mod produce;
mod refused;
mod relay;
mod repeats;
mod replication_factor;
mod routing;
pub mod sasl_authenticate;
pub mod sasl_handshake;
pub mod sync_group;
mod throttle;
pub mod topic_use;
pub mod topics;
mod transactions;
pub mod txn_offset_commit;
pub mod write_txn_markers;

pub use dispatch::Dispatch;

#[cfg(test)]
pub(crate) mod tests;
