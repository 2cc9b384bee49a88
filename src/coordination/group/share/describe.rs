//! Read-only views of a share group: ShareGroupDescribe and `milena why group`.

use std::sync::Arc;

use super::ShareGroup;
use super::messages::{ShareDescription, ShareMemberDescription};
use crate::group::decisions::{MemberLabel, MemberList, counted};
use crate::group::history::CurrentStatus;
use crate::member::Client;
use milena_wire::model::ErrorCode;
use milena_wire::protocol::consumer_offsets::share::ShareMemberValue;

const STATE_ADVICE: &str =
    "check that every partition of __share_group_state has a leader and enough in-sync replicas";
const FULL_ADVICE: &str = "the share coordinator may be full; deleted share groups count against milena.group.state.bytes.max for at least five minutes, so wait or raise it";

impl ShareGroup {
    pub(super) fn state_name(&self) -> &'static str {
        if self.state.members.is_empty() {
            "Empty"
        } else {
            "Stable"
        }
    }

    pub(super) fn describe(&self) -> ShareDescription {
        let members = self.state.members.iter().map(|(id, value)| {
            let current = self.state.current(id);
            ShareMemberDescription {
                member_id: Arc::clone(id),
                rack_id: value.rack_id.clone(),
                member_epoch: current.member_epoch,
                client: client(value),
                subscribed_topics: value.subscribed_topics.clone(),
                assigned: current.assigned.clone(),
            }
        });
        ShareDescription {
            state: self.state_name(),
            epoch: self.state.epoch(),
            assignment_epoch: self.state.target_epoch(),
            members: members.collect(),
        }
    }

    /// Returns a description of the current state, and advice if there is any.
    pub(super) fn status(&self) -> CurrentStatus {
        let state = &self.state;
        let advice = self.work.error.map(|error| match error {
            ErrorCode::InvalidRequest => FULL_ADVICE,
            _ => STATE_ADVICE,
        });
        if !state.partitions.deleting.is_empty() {
            let sentence = "waiting for the share coordinator to delete offsets";
            return (sentence.to_owned(), advice);
        }
        if state.members.is_empty() {
            return ("no members".to_owned(), None);
        }
        let subscribed = state.subscribed_topics();
        let initializing: usize = state
            .partitions
            .initializing
            .values()
            .filter(|topic| subscribed.contains(&topic.name))
            .map(|topic| topic.partitions.len())
            .sum();
        if initializing > 0 && (advice.is_some() || !self.work.is_idle()) {
            let partitions = counted(initializing, "partition");
            let sentence = format!("waiting for the share coordinator to initialize {partitions}");
            return (sentence, advice);
        }
        if state.epoch() > state.target_epoch() {
            let sentence = "rebalancing: a new assignment is computed at the next heartbeat";
            return (sentence.to_owned(), None);
        }
        let members = MemberList::of(state.members.iter().map(|(id, value)| label(id, value)));
        let has_partitions = state.targets.values().any(|target| !target.is_empty());
        let advice = (!has_partitions).then_some(
            "none of the subscribed topics exists; create them, or correct the subscription",
        );
        (format!("share group, stable with {members:#}"), advice)
    }
}

fn client(value: &ShareMemberValue) -> Client {
    Client {
        id: Arc::clone(&value.client_id),
        host: Arc::clone(&value.client_host),
    }
}

/// Returns the label of a member for the history.
pub(super) fn label(id: &Arc<str>, value: &ShareMemberValue) -> MemberLabel {
    MemberLabel::new(id, &client(value))
}
