//! How a classic group is, in a sentence.
//!
//! Called by [`crate::group::Group::explain`].

use super::{ClassicGroup, Deadline, Member, State};
use crate::Now;
use crate::group::decisions::{Decision, Members, Who};
use crate::group::explaining::Present;
use milena_wire::model::{Lasting, Moment};

impl ClassicGroup {
    /// What was decided since this was asked last.
    pub(in crate::group) fn take_decided(&mut self) -> Vec<Decision> {
        std::mem::take(&mut self.decided)
    }

    /// How it is now, and what helps.
    pub(in crate::group) fn explain(&self, now: Now) -> Present {
        match self.state {
            State::Empty => ("no members".to_owned(), None),
            State::Stable => {
                let members = some(self.members.iter());
                (format!("stable with {members:#}"), None)
            }
            State::CompletingRebalance => {
                let leader = self.members.leader().and_then(|id| self.members.get(id));
                let leader = leader
                    .map(who)
                    .map_or_else(String::new, |who| who.to_string());
                let sentence = format!("rebalancing: {leader} is to assign the partitions");
                (sentence, None)
            }
            State::PreparingRebalance => self.explain_join_phase(now),
        }
    }

    fn explain_join_phase(&self, now: Now) -> Present {
        let end = self.deadlines.get(&Deadline::Join).unwrap_or(Moment(0));
        let left = i64::try_from(end.since(now.moment).as_millis()).unwrap_or(i64::MAX);
        let left = Lasting(left);
        let missing: Vec<&Member> = self
            .members
            .iter()
            .filter(|one| one.join.is_none())
            .collect();
        if !missing.is_empty() {
            let missing = some(missing.into_iter());
            let names = missing.names();
            let sentence = format!("rebalancing: waits up to {left} for {names:#} to join again");
            let advice = "a consumer joins again at its next poll(): lower max.poll.records if that takes long";
            return (sentence, Some(advice));
        }
        let sentence = match self.pending.len() {
            0 => format!(
                "rebalancing: waits {left} for more members (group.initial.rebalance.delay.ms)"
            ),
            ids => format!(
                "rebalancing: waits up to {left} for {ids} clients that have asked for a member id"
            ),
        };
        (sentence, None)
    }
}

/// A member as it is remembered.
pub(super) fn who(member: &Member) -> Who {
    Who::new(&member.id, &member.client)
}

/// Members, the first of them by name.
pub(super) fn some<'a>(members: impl ExactSizeIterator<Item = &'a Member>) -> Members {
    Members::of(members.map(who))
}
