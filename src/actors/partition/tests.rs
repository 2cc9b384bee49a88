//! Tests of one partition with its log, with paused time and an in-memory disk.

mod following;
mod leading;
mod serving;
mod transactions;
mod verification;
