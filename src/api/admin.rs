//! The handlers that describe and change topics, configurations, replicas, log directories,
//! features and the metadata quorum. Most changes are validated here and decided by the controller.

pub(crate) mod alter_configs;
pub(crate) mod alter_partition_reassignments;
pub mod alter_replica_log_dirs;
pub(crate) mod config_changes;
pub(crate) mod config_resource;
pub(crate) mod create_partitions;
pub(crate) mod create_topics;
pub(crate) mod delete_topics;
pub(crate) mod deleted_topics;
pub(crate) mod describe_cluster;
pub(crate) mod describe_configs;
pub(crate) mod describe_log_dirs;
pub(crate) mod describe_quorum;
pub(crate) mod describe_topic_partitions;
pub(crate) mod elect_leaders;
pub(crate) mod explain;
mod explain_tier;
pub(crate) mod list_config_resources;
pub(crate) mod list_partition_reassignments;
pub(crate) mod mirrors;
pub(crate) mod operations;
pub(crate) mod raft_voters;
mod table_keys;
#[cfg(test)]
mod tests;
pub(crate) mod unregister_broker;
pub(crate) mod unregister_controller;
pub(crate) mod update_features;
