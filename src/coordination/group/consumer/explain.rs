//! Records the membership events of a consumer group and describes its current state for
//! `milena why group`.

use std::sync::Arc;

use super::sessions::Deadline;
use super::state::Member;
use super::{ConsumerGroup, session_timeout};
use crate::config::GroupConfig;
use crate::group::decisions::{Decision, MemberLabel, MemberList, TimeoutKind};
use crate::group::history::CurrentStatus;
use crate::group::sessions::milliseconds;
use crate::member::Client;
use milena_wire::protocol::consumer_offsets::{MemberState, MemberValue};

impl ConsumerGroup {
    /// Returns the decisions made since the last call.
    pub(in crate::group) fn take_decisions(&mut self) -> Vec<Decision> {
        std::mem::take(&mut self.decisions)
    }

    /// Records a decision about a member, if the member exists.
    pub(super) fn record_decision(
        &mut self,
        id: &Arc<str>,
        decision: impl FnOnce(MemberLabel) -> Decision,
    ) {
        if let Some(member) = self.state.members.get(id) {
            let decision = decision(label(id, &member.value));
            self.decisions.push(decision);
        }
    }

    /// Records that a member is removed because `deadline` expired.
    pub(super) fn record_timeout(
        &mut self,
        config: &GroupConfig,
        deadline: &Deadline,
        id: &Arc<str>,
    ) {
        let Some(member) = self.state.members.get(id) else {
            return;
        };
        let rebalance = milliseconds(member.value.rebalance_timeout_ms);
        let (timeout_kind, time) = match deadline {
            Deadline::Revocation(_) => (TimeoutKind::Revoke, rebalance),
            Deadline::Join(_) => (TimeoutKind::Join, rebalance),
            Deadline::Sync(_) => (TimeoutKind::Sync, rebalance),
            Deadline::Session(_) | Deadline::RegexRefresh => {
                (TimeoutKind::Heartbeat, session_timeout(config, member))
            }
        };
        self.record_decision(id, |label| Decision::TimedOut(label, timeout_kind, time));
    }

    /// Returns a description of the current state, and advice if there is any.
    pub(in crate::group) fn explain(&self) -> CurrentStatus {
        let state = &self.state;
        let revoking = |member: &Member| member.state == MemberState::UnrevokedPartitions;
        if state.members.is_empty() {
            return ("no members".to_owned(), None);
        }
        if state.epoch > state.target_epoch {
            let sentence = "rebalancing: a new assignment is computed at the next heartbeat";
            return (sentence.to_owned(), None);
        }
        if state.members.values().any(revoking) {
            let members = self.members(revoking);
            let sentence = format!(
                "rebalancing: waiting for {:#} to revoke partitions",
                members.names()
            );
            let advice = "a consumer revokes partitions on its next poll(); lower max.poll.records if polls are far apart";
            return (sentence, Some(advice));
        }
        let is_behind = |member: &Member| !member.is_reconciled_to(state.target_epoch);
        if state.members.values().any(is_behind) {
            let members = self.members(is_behind);
            let sentence = format!(
                "rebalancing: waiting for the next heartbeat from {:#}",
                members.names()
            );
            return (sentence, None);
        }
        (format!("stable with {:#}", self.members(|_| true)), None)
    }

    fn members(&self, include: impl Fn(&Member) -> bool) -> MemberList {
        let members: Vec<MemberLabel> = self
            .state
            .members
            .iter()
            .filter(|(_, member)| include(member))
            .map(|(id, member)| label(id, &member.value))
            .collect();
        MemberList::of(members.into_iter())
    }
}

/// Returns the label of a member for the history.
pub(super) fn label(id: &Arc<str>, value: &MemberValue) -> MemberLabel {
    let client = Client {
        id: Arc::clone(&value.client_id),
        host: Arc::clone(&value.client_host),
    };
    MemberLabel::new(id, &client)
}
