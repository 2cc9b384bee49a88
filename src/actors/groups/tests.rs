//! Tests of group shards and group actors, with paused time and an in-memory disk.

mod compacting;
mod epochs;
mod fixture;
mod loading;
mod members;
mod storing;
mod transactions;
