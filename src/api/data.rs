//! The handlers that locate, write and read records: Metadata, Produce, Fetch and the offset and
//! producer queries that partitions serve.

pub(crate) mod delete_records;
pub(crate) mod describe_producers;
pub(crate) mod fetch;
mod leader_hints;
pub(crate) mod list_offsets;
pub(crate) mod metadata;
pub(crate) mod offset_for_leader_epoch;
pub(crate) mod partition_queries;
pub(crate) mod produce;
pub(crate) mod share;
mod tiered_lookups;
