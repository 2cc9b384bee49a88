//! Answers why a group is as it is: what it decided lately, and how it is now.
//!
//! Called by the group's actor for `milena why group`. Nothing changes.

use super::Group;
use super::decisions::{Asked, Decision, Late, Who, why_refused};
use crate::messages::{GroupError, Reply};
use crate::{Now, Step};
use milena_wire::model::{Explanation, RECENT_MAX, RecentCount, Timestamp};

/// How long there is advice against something that went wrong.
const ADVICE_MS: i64 = 60 * 60 * 1_000;

/// How it is now, and what helps if something is to be waited for.
pub(super) type Present = (String, Option<&'static str>);

impl Group {
    /// Counts what is remembered here together with that of other groups.
    pub fn count_decisions_in(&mut self, count: RecentCount) {
        self.decisions.count_in(count);
    }

    /// Why it is as it is.
    ///
    /// # Errors
    /// When there is no such group.
    pub fn explain(&self, now: Now) -> Result<Explanation, GroupError> {
        if !self.exists() && self.decisions.iter().next().is_none() {
            return Err(self.not_found("group"));
        }
        let (present, advice) = match (&self.consumer, &self.classic) {
            (Some(consumer), _) => consumer.explain(),
            (None, Some(classic)) => classic.explain(now),
            (None, None) => ("no members".to_owned(), None),
        };
        let decisions = self.decisions.iter();
        Ok(Explanation {
            known_since: self.known_since(),
            decisions: decisions.map(|(at, one)| (*at, one.to_string())).collect(),
            present,
            advice: advice.or_else(|| self.advice(now)).map(str::to_owned),
        })
    }

    fn known_since(&self) -> Option<(Timestamp, String)> {
        let oldest = self.decisions.iter().next().map(|(at, _)| *at);
        let forgotten = oldest.filter(|_| self.decisions.has_forgotten());
        let forgotten =
            forgotten.map(|at| (at, format!("for the last {RECENT_MAX} decisions are kept")));
        let since = self
            .loaded
            .map(|at| (at, "when this broker became the coordinator".to_owned()));
        forgotten.or(since)
    }

    /// What helps against the last thing that went wrong, unless that is long ago.
    fn advice(&self, now: Now) -> Option<&'static str> {
        let decisions = self.decisions.iter().rev();
        let mut decisions = decisions.take_while(|(at, _)| now.wall.0 - at.0 < ADVICE_MS);
        decisions.find_map(|(_, decision)| match decision {
            Decision::Out(_, Late::Heartbeat, _) => Some(
                "a client that is silent has ended without close(), stands still, or does not reach the broker: its own log of that time tells",
            ),
            Decision::Out(_, Late::Join | Late::Revoke, _) => Some(
                "records took longer than max.poll.interval.ms: lower max.poll.records, or raise the interval",
            ),
            Decision::Left(_, Some(reason)) if reason.contains("poll timeout") => Some(
                "records took longer than max.poll.interval.ms: lower max.poll.records, or raise the interval",
            ),
            _ => None,
        })
    }

    /// Remembers that the log did not take a step, once for as long as it takes none.
    pub(super) fn remember_not_stored(&mut self, now: Now) {
        let last = self.decisions.iter().next_back().map(|(_, last)| last);
        if last != Some(&Decision::NotStored) {
            self.decisions.note(now.wall, Decision::NotStored);
        }
    }

    /// Remembers what was decided in the step that was just planned.
    pub(super) fn remember(&mut self, now: Now) {
        let classic = self.classic.as_mut().map(|it| it.take_decided());
        let consumer = self.consumer.as_mut().map(|it| it.take_decided());
        for decision in classic.into_iter().chain(consumer).flatten() {
            self.decisions.note(now.wall, decision);
        }
    }

    /// Remembers that a member was refused, once for as long as it asks the same.
    pub(super) fn remember_refusal(
        &mut self,
        now: Now,
        who: Who,
        asked: Asked,
        error: &GroupError,
    ) {
        let Some(why) = why_refused(asked, error) else {
            return;
        };
        for (_, decision) in self.decisions.iter_mut().rev() {
            let Decision::Refused(other, what, reason, times) = decision else {
                break;
            };
            if *other == who && (*what, *reason) == (asked, why) {
                *times = times.saturating_add(1);
                return;
            }
        }
        let refused = Decision::Refused(who, asked, why, 1);
        self.decisions.note(now.wall, refused);
    }

    /// The same of a step that refuses whoever has just asked to join, or to stay.
    pub(super) fn remember_refused_join(
        &mut self,
        now: Now,
        who: impl FnOnce() -> Who,
        step: &Step,
    ) {
        let error = match step.replies.last() {
            Some((_, Reply::Join(Err(refused)))) => &refused.error,
            Some((_, Reply::ConsumerHeartbeat(Err(error)))) => error,
            _ => return,
        };
        self.remember_refusal(now, who(), Asked::Join, error);
    }

    /// The member with this id, as it was when something was last decided about it.
    pub(super) fn who(&self, member_id: &std::sync::Arc<str>) -> Who {
        let known = self.decisions.iter().rev().filter_map(|(_, one)| one.who());
        let known = { known }.find(|who| who.is(member_id));
        known.cloned().unwrap_or_else(|| Who::unknown(member_id))
    }
}
