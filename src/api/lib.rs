//! The handlers of Kafka's requests. Each decodes and authorizes a request, calls the actors and
//! encodes the response.
//!
//! A connection passes its frames to [`dispatch`], which finds the handler in the [`table`].
//! Handlers read cluster metadata from the published image and reach actors through the
//! [`gateway`]. [`errors`] maps the errors of the lower layers to Kafka's error codes.

mod acls;
mod add_offsets_to_txn;
mod add_partitions_to_txn;
mod alter_configs;
mod alter_partition_reassignments;
pub mod alter_replica_log_dirs;
mod api_versions;
pub mod authorization;
mod client_quotas;
mod cluster_view;
mod config_changes;
mod config_resource;
mod consumer_group_describe;
mod consumer_group_heartbeat;
pub mod controller_listener;
mod create_partitions;
mod create_topics;
pub mod data_path;
mod delegation_tokens;
mod delete_groups;
mod delete_records;
mod delete_topics;
mod describe_cluster;
mod describe_configs;
mod describe_groups;
mod describe_log_dirs;
mod describe_producers;
mod describe_quorum;
mod describe_topic_partitions;
mod describe_transactions;
pub mod dispatch;
mod elect_leaders;
mod end_txn;
pub mod errors;
mod explain;
mod fetch;
mod fetch_answer;
mod fetch_limits;
mod fetch_reading;
pub mod fetch_session;
mod find_coordinator;
pub mod gateway;
mod groups;
mod handler;
mod heartbeat;
pub mod impersonation;
mod incremental_alter_configs;
mod init_producer_id;
mod internal_topics;
mod join_group;
mod leaders;
mod leave_group;
mod list_config_resources;
mod list_groups;
mod list_offsets;
mod list_partition_reassignments;
mod list_transactions;
mod metadata;
mod node_request;
mod offset_commit;
mod offset_delete;
mod offset_fetch;
mod offset_for_leader_epoch;
mod partition_queries;
mod produce;
mod producer_ids;
mod quotas;
mod raft_voters;
pub mod request_context;
pub mod sasl;
mod scram_credentials;
mod sync_group;
pub mod table;
pub mod throttling;
mod transactions;
mod txn_offset_commit;
mod unexpected_sasl;
mod unregister_broker;
mod update_features;
mod write_txn_markers;

#[cfg(test)]
mod authorization_tests;
#[cfg(test)]
mod testing_tests;

#[cfg(test)]
mod node_tests;
#[cfg(test)]
mod replication_tests;

#[cfg(test)]
mod consumer_groups_tests;
#[cfg(test)]
mod groups_tests;
#[cfg(test)]
mod transactions_tests;
