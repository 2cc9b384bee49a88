//! The handlers of the group coordinator: the classic and consumer protocols, committed offsets
//! and group administration. FindCoordinator also serves transactional ids.

pub(crate) mod commit_path;
pub(crate) mod common;
pub(crate) mod consumer_group_describe;
pub(crate) mod consumer_group_heartbeat;
pub(crate) mod delete_groups;
pub(crate) mod describe_groups;
pub(crate) mod find_coordinator;
pub(crate) mod heartbeat;
pub(crate) mod join_group;
pub(crate) mod leave_group;
pub(crate) mod list_groups;
pub(crate) mod offset_commit;
pub(crate) mod offset_delete;
pub(crate) mod offset_fetch;
pub(crate) mod share;
pub(crate) mod share_state;
pub(crate) mod streams;
pub(crate) mod sync_group;
#[cfg(test)]
mod tests;
