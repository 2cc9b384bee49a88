//! Partitions and their logs behind a host, in stopped time, on a disk in memory.

mod closing;
mod data;
mod failures;
pub(crate) mod fixture;
mod following;
mod moving;
mod scrubbing;
mod upkeep;
