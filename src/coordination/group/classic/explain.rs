//! Describes the current state of a classic group for `milena why group`.
//!
//! Called by [`crate::group::Group::explain`].

use super::{ClassicGroup, Deadline, Member, State};
use crate::Now;
use crate::group::decisions::{Decision, MemberLabel, MemberList};
use crate::group::history::CurrentStatus;
use milena_wire::model::{Moment, ShortDuration};

impl ClassicGroup {
    /// Returns the decisions made since the last call.
    pub(in crate::group) fn take_decisions(&mut self) -> Vec<Decision> {
        std::mem::take(&mut self.decisions)
    }

    /// Returns a description of the current state, and advice if there is any.
    pub(in crate::group) fn explain(&self, now: Now) -> CurrentStatus {
        match self.state {
            State::Empty => ("no members".to_owned(), None),
            State::Stable => {
                let members = member_list(self.members.iter());
                (format!("stable with {members:#}"), None)
            }
            State::CompletingRebalance => {
                let leader = self
                    .members
                    .leader()
                    .and_then(|id| self.members.get(id))
                    .map_or_else(String::new, |leader| label(leader).to_string());
                let sentence =
                    format!("rebalancing: waiting for the assignment from leader {leader}");
                (sentence, None)
            }
            State::PreparingRebalance => self.explain_join_phase(now),
        }
    }

    fn explain_join_phase(&self, now: Now) -> CurrentStatus {
        let end = self.deadlines.get(&Deadline::Join).unwrap_or(Moment(0));
        let left = i64::try_from(end.since(now.moment).as_millis()).unwrap_or(i64::MAX);
        let left = ShortDuration(left);
        let missing: Vec<&Member> = self
            .members
            .iter()
            .filter(|one| one.join.is_none())
            .collect();
        if !missing.is_empty() {
            let missing = member_list(missing.into_iter());
            let names = missing.names();
            let sentence = format!("rebalancing: waiting up to {left} for {names:#} to rejoin");
            let advice = "a consumer rejoins on its next poll(); lower max.poll.records if polls are far apart";
            return (sentence, Some(advice));
        }
        let sentence = match self.pending.len() {
            0 => format!(
                "rebalancing: waiting {left} for more members (group.initial.rebalance.delay.ms)"
            ),
            ids => format!(
                "rebalancing: waiting up to {left} for {ids} clients to join with their new member id"
            ),
        };
        (sentence, None)
    }
}

/// Returns the label of a member for the history.
pub(super) fn label(member: &Member) -> MemberLabel {
    MemberLabel::new(&member.id, &member.client)
}

/// Summarizes members for the history.
pub(super) fn member_list<'a>(members: impl ExactSizeIterator<Item = &'a Member>) -> MemberList {
    MemberList::of(members.map(label))
}
