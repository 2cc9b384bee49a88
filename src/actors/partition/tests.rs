//! Tests of one partition with its log, with paused time and an in-memory disk.

mod follower;
mod follower_fetch;
mod leader;
mod transactions;
mod verification;
