//! Records a group's history and builds the response to `milena why group`.
//!
//! The history is soft state and never affects the group's behaviour.

use super::Group;
use super::decisions::{Decision, MemberLabel, RequestKind, TimeoutKind, rejection_reason};
use crate::messages::{GroupError, Reply};
use crate::topics::Topics;
use crate::{GroupStep, Now};
use milena_wire::model::{Explanation, RECENT_MAX, RecentCount, Timestamp};

/// How long after a failure the explanation still gives advice about it.
const ADVICE_MS: i64 = 60 * 60 * 1_000;

/// A description of the current state, and advice if the group is waiting for a member.
pub(super) type CurrentStatus = (String, Option<&'static str>);

impl Group {
    /// Charges this history to a budget that is shared with other groups.
    pub fn count_decisions_in(&mut self, count: RecentCount) {
        self.decisions.count_in(count);
    }

    /// Describes the recent history and the current state.
    ///
    /// # Errors
    /// Fails if the group does not exist.
    pub fn explain(&self, now: Now) -> Result<Explanation, GroupError> {
        if !self.exists() && self.decisions.iter().next().is_none() {
            return Err(self.not_found("group"));
        }
        let (present, advice) = match self.kinds.current() {
            Some(kind) => kind.explain(now),
            None => ("no members".to_owned(), None),
        };
        Ok(Explanation {
            known_since: self.known_since(),
            decisions: self
                .decisions
                .iter()
                .map(|(at, decision)| (*at, decision.to_string()))
                .collect(),
            present,
            advice: advice.or_else(|| self.advice(now)).map(str::to_owned),
        })
    }

    /// Returns the reply to `milena why group` with this explanation.
    pub fn explain_reply(
        &self,
        explanation: Result<Explanation, GroupError>,
        topics: &dyn Topics,
    ) -> Reply {
        let shared = self.used_share_partitions(topics).into_iter().flatten();
        let shared = shared.map(|(_, topic)| topic.name);
        Reply::Explain {
            explanation,
            topics: self.offsets.topics().cloned().chain(shared).collect(),
        }
    }

    fn known_since(&self) -> Option<(Timestamp, String)> {
        if self.decisions.has_forgotten()
            && let Some((at, _)) = self.decisions.iter().next()
        {
            let reason = format!("because only the last {RECENT_MAX} decisions are kept");
            return Some((*at, reason));
        }
        self.loaded
            .map(|at| (at, "when this broker became the coordinator".to_owned()))
    }

    /// Returns advice about the latest failure, if it is recent.
    fn advice(&self, now: Now) -> Option<&'static str> {
        const SESSION_EXPIRED: &str = "the client exited without close(), was paused, or could not reach the broker; check its log for that time";
        const SLOW_POLL: &str = "processing took longer than max.poll.interval.ms; lower max.poll.records or raise the interval";
        self.decisions
            .iter()
            .rev()
            .take_while(|(at, _)| now.wall.0 - at.0 < ADVICE_MS)
            .find_map(|(_, decision)| match decision {
                Decision::TimedOut(_, TimeoutKind::Heartbeat, _) => Some(SESSION_EXPIRED),
                Decision::TimedOut(_, TimeoutKind::Join | TimeoutKind::Revoke, _) => {
                    Some(SLOW_POLL)
                }
                Decision::Left(_, Some(reason)) if reason.contains("poll timeout") => {
                    Some(SLOW_POLL)
                }
                _ => None,
            })
    }

    /// Records a failed append. Consecutive failures share one entry.
    pub(super) fn record_append_failure(&mut self, now: Now) {
        let last = self.decisions.iter().next_back().map(|(_, last)| last);
        if last != Some(&Decision::AppendFailed) {
            self.decisions.note(now.wall, Decision::AppendFailed);
        }
    }

    /// Moves the decisions of the step that was just planned into the history.
    pub(super) fn collect_decisions(&mut self, now: Now) {
        for decision in self.kinds.all_mut().flat_map(|kind| kind.take_decisions()) {
            self.decisions.note(now.wall, decision);
        }
    }

    /// Records a rejected request. Repeated rejections for the same reason share one entry.
    pub(super) fn record_rejection(
        &mut self,
        now: Now,
        label: MemberLabel,
        kind: RequestKind,
        error: &GroupError,
    ) {
        let Some(why) = rejection_reason(kind, error) else {
            return;
        };
        for (_, decision) in self.decisions.iter_mut().rev() {
            let Decision::Rejected(other, what, reason, times) = decision else {
                break;
            };
            if *other == label && (*what, *reason) == (kind, why) {
                *times = times.saturating_add(1);
                return;
            }
        }
        let refused = Decision::Rejected(label, kind, why, 1);
        self.decisions.note(now.wall, refused);
    }

    /// Records the rejection if `step` rejects a JoinGroup or a ConsumerGroupHeartbeat.
    pub(super) fn record_rejected_join(
        &mut self,
        now: Now,
        label: impl FnOnce() -> MemberLabel,
        step: &GroupStep,
    ) {
        let error = match step.replies.last() {
            Some((_, Reply::Join(Err(refused)))) => &refused.error,
            Some((_, Reply::ConsumerHeartbeat(Err(error)))) => error,
            Some((_, Reply::StreamsHeartbeat(Err(error)))) => error,
            _ => return,
        };
        self.record_rejection(now, label(), RequestKind::Join, error);
    }

    /// Looks up a member in the history, which also contains members that have left.
    pub(super) fn label(&self, member_id: &std::sync::Arc<str>) -> MemberLabel {
        self.decisions
            .iter()
            .rev()
            .filter_map(|(_, decision)| decision.label())
            .find(|label| label.is(member_id))
            .cloned()
            .unwrap_or_else(|| MemberLabel::unknown(member_id))
    }
}
