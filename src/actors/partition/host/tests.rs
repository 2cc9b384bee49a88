//! Tests of a partition host with its partitions and logs, with paused time and an in-memory disk.

mod closing;
mod data;
mod failures;
pub(crate) mod fixture;
mod following;
mod moving;
mod scrubbing;
mod upkeep;
