//! Cluster metadata: the log records, the image built from them, and the controller state machine.
//!
//! `quorum::controller` drives the state machine, `quorum::raft` replicates the records,
//! and `quorum::metadata` replays them into an [`Image`] that it publishes to all readers.
//! Invariant: this crate uses no actors, files or clocks.

pub mod access_rules;
pub mod balance;
pub mod client_metrics;
pub mod config_check;
pub mod config_layers;
pub mod controller;
pub mod deleted_topics;
pub mod deletion_hold;
pub mod delta;
pub mod dynamic_limits;
pub mod effective_config;
pub mod health;
pub mod image;
pub mod internal_topics;
pub mod listener_keys;
pub mod lost_directory;
pub mod min_isr;
pub mod mirrors;
pub mod operations_image;
pub mod operations_status;
pub mod partition_history;
pub mod partition_status;
mod read_access;
pub mod records;
pub mod recovery;
pub mod refusal;
pub mod schema_ids;
pub mod security_image;
pub mod share_settings;
pub mod special_replicas;
pub mod table_settings;
pub mod topic_defaults;
pub mod topic_policy;
pub mod topic_settings;
pub mod waiting_moves;

pub use config_layers::{
    ConfigLayers, ConfigSource, ConfigSynonym, ConfigTables, EffectiveValue, FileValues,
};
pub use delta::{Delta, PartitionDelta, Touched};
pub use effective_config::EffectiveConfig;
pub use image::{
    BrokerImage, BrokerRoute, ConfigValues, Endpoint, Image, PartitionImage, TopicImage,
};
pub use partition_history::{PartitionChanges, PartitionHistory};
pub use records::{ConfigResource, MetadataRecord, ResourceKind};
pub use refusal::Refusal;
pub use security_image::SecurityImage;
pub use special_replicas::SpecialReplicas;
pub use topic_settings::{CompressionType, ThrottledReplicas, TopicSettings, is_tiered};
