//! One partition with its log, in stopped time, on a disk in memory.

mod following;
mod leading;
mod serving;
mod transactions;
mod verification;
