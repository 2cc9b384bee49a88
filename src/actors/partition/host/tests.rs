//! Tests of a partition host with its partitions and logs, with paused time and an in-memory disk.

mod data;
mod directory_switch;
mod failures;
pub(crate) mod fixture;
mod metadata;
mod retention;
mod scrubber;
mod shutdown;
