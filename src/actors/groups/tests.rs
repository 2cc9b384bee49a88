//! Tests of group shards and group actors, with paused time and an in-memory disk.

mod appends;
mod compaction;
mod epochs;
mod fixture;
mod lifecycle;
mod members;
mod topic_changes;
mod transactions;
