mod authorization;
pub(crate) mod fixture;
mod replication;
