//! The background tasks of a running broker. `broker` starts them, and each ends with its shutdown.

pub mod bootstrap_users;
pub(crate) mod cluster_min_isr;
pub(crate) mod deletion_hold;
pub(crate) mod jwks;
pub(crate) mod load_reports;
pub(crate) mod metadata_expiry;
pub(crate) mod mirrors;
pub(crate) mod tables;
mod tier_guard;
pub(crate) mod tier_tasks;
