//! How a group of the consumer protocol is, in a sentence, and what it remembers of its members.
//!
//! Called by [`crate::group::Group::explain`], and where members come and go.

use std::sync::Arc;

use super::sessions::{Deadline, milliseconds};
use super::state::Member;
use super::{ConsumerGroup, session_timeout};
use crate::config::GroupConfig;
use crate::group::decisions::{Decision, Late, Members, Who};
use crate::group::explaining::Present;
use crate::messages::Client;
use milena_wire::protocol::consumer_offsets::{MemberState, MemberValue};

impl ConsumerGroup {
    /// What was decided since this was asked last.
    pub(in crate::group) fn take_decided(&mut self) -> Vec<Decision> {
        std::mem::take(&mut self.decided)
    }

    /// Notes what is decided about a member.
    pub(super) fn note(&mut self, id: &Arc<str>, decision: impl FnOnce(Who) -> Decision) {
        if let Some(member) = self.state.members.get(id) {
            let decision = decision(who(id, &member.value));
            self.decided.push(decision);
        }
    }

    /// Notes that a member is out, because a deadline has passed.
    pub(super) fn note_late(&mut self, config: &GroupConfig, deadline: &Deadline, id: &Arc<str>) {
        let Some(member) = self.state.members.get(id) else {
            return;
        };
        let rebalance = milliseconds(member.value.rebalance_timeout_ms);
        let (late, time) = match deadline {
            Deadline::Revocation(_) => (Late::Revoke, rebalance),
            Deadline::Join(_) => (Late::Join, rebalance),
            Deadline::Sync(_) => (Late::Sync, rebalance),
            Deadline::Session(_) | Deadline::Expressions => {
                (Late::Heartbeat, session_timeout(config, member))
            }
        };
        self.note(id, |who| Decision::Out(who, late, time));
    }

    /// How it is now, and what helps.
    pub(in crate::group) fn explain(&self) -> Present {
        let state = &self.state;
        let revoking = |member: &Member| member.state == MemberState::UnrevokedPartitions;
        if state.members.is_empty() {
            return ("no members".to_owned(), None);
        }
        if state.epoch > state.target_epoch {
            let sentence = "rebalancing: partitions are assigned anew at a member's next heartbeat";
            return (sentence.to_owned(), None);
        }
        if state.members.values().any(revoking) {
            let members = self.members(revoking);
            let sentence = format!(
                "rebalancing: others wait for partitions of {:#}",
                members.names()
            );
            let advice = "a consumer gives partitions up at its next poll(): lower max.poll.records if that takes long";
            return (sentence, Some(advice));
        }
        let is_behind = |member: &Member| !member.is_reconciled_to(state.target_epoch);
        if state.members.values().any(is_behind) {
            let members = self.members(is_behind);
            let sentence = format!(
                "rebalancing: waits for the next heartbeat of {:#}",
                members.names()
            );
            return (sentence, None);
        }
        (format!("stable with {:#}", self.members(|_| true)), None)
    }

    fn members(&self, are_meant: impl Fn(&Member) -> bool) -> Members {
        let members = self.state.members.iter();
        let members = members.filter(|(_, member)| are_meant(member));
        let members: Vec<Who> = members.map(|(id, one)| who(id, &one.value)).collect();
        Members::of(members.into_iter())
    }
}

/// A member as it is remembered.
pub(super) fn who(id: &Arc<str>, value: &MemberValue) -> Who {
    let client = Client {
        id: Arc::clone(&value.client_id),
        host: Arc::clone(&value.client_host),
    };
    Who::new(id, &client)
}
