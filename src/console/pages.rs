//! The pages and changes of the console, one module per subject.

pub(crate) mod acls;
pub(crate) mod balance;
pub(crate) mod brokers;
pub(crate) mod configs;
pub(crate) mod deleted_topics;
mod group_parts;
pub(crate) mod groups;
pub(crate) mod health;
mod lag;
pub(crate) mod login;
pub(crate) mod manual;
pub(crate) mod mirrors;
pub(crate) mod offset_reset;
pub(crate) mod overview;
pub(crate) mod produce;
pub(crate) mod quotas;
pub(crate) mod reassignments;
pub(crate) mod record;
pub(crate) mod record_exports;
pub(crate) mod record_skip;
pub(crate) mod record_streams;
pub(crate) mod records;
pub(crate) mod redrive;
#[cfg(feature = "registry")]
pub(crate) mod schema_registration;
#[cfg(feature = "registry")]
pub(crate) mod schemas;
mod share_groups;
pub(crate) mod single_sign_on;
mod streams_groups;
pub(crate) mod topic_changes;
pub(crate) mod topics;
pub(crate) mod transactions;
pub(crate) mod users;
pub(crate) mod why;
