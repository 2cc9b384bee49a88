//! A member of the consumer protocol (KIP-848): one heartbeat tells the coordinator what the member wants and
//! has, and brings what it is to have.
//!
//! Invariant: what others are to get is given up before the coordinator hears that it is, and the share of
//! this member is the coordinator's last word.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use tokio::time::Instant;

use super::{Answer, Member, Question, Reconcile, Reconciled, Step, Subscribed, is_of_coordinator};
use crate::consumer::settings::GroupSettings;
use crate::{ClientError, ConsumerGroupMetadata};
use milena_wire::model::{ErrorCode, TopicId, TopicPartition};

/// The epoch of who is to join.
const JOINING: i32 = 0;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// No member, and not about to be one.
    Away,
    /// Joins, or has joined.
    There,
}

/// See the module.
#[derive(Debug)]
pub(crate) struct ReconciledMember {
    metadata: ConsumerGroupMetadata,
    subscribed: Option<Subscribed>,
    owned: BTreeMap<TopicPartition, TopicId>,
    /// What it is to have, as long as it has not.
    target: Option<BTreeMap<TopicPartition, TopicId>>,
    phase: Phase,
    steps: Vec<Step>,
    is_asking: bool,
    /// What the program is giving up, in this order.
    releasing: VecDeque<Vec<TopicPartition>>,
    /// The program does not poll.
    is_out: bool,
    /// What the coordinator has heard of; `None` if that is not known, and everything is said again.
    told: Option<(Subscribed, BTreeSet<TopicPartition>)>,
    interval: Duration,
    heartbeat_at: Instant,
    pause: Duration,
}

impl ReconciledMember {
    /// One that wants nothing yet, under an id that nobody else has. Asks again after `pause` where the
    /// coordinator is not there.
    pub(crate) fn new(
        settings: &Rc<GroupSettings>,
        member_id: String,
        pause: Duration,
        now: Instant,
    ) -> ReconciledMember {
        let mut metadata = ConsumerGroupMetadata::new(settings.id.clone());
        metadata.instance_id.clone_from(&settings.instance_id);
        metadata.member_id = member_id;
        metadata.generation = JOINING;
        ReconciledMember {
            metadata,
            subscribed: None,
            owned: BTreeMap::new(),
            target: None,
            phase: Phase::Away,
            steps: Vec::new(),
            is_asking: false,
            releasing: VecDeque::new(),
            is_out: false,
            told: None,
            interval: settings.heartbeat_interval,
            heartbeat_at: now,
            pause,
        }
    }

    /// Gives up what others get; when that is done, takes what is new.
    fn reconcile(&mut self, now: Instant) {
        let Some(target) = self.target.as_ref().filter(|_| self.releasing.is_empty()) else {
            return;
        };
        let gone = self.owned.keys().filter(|one| !target.contains_key(*one));
        let gone: Vec<_> = gone.cloned().collect();
        if !gone.is_empty() {
            self.release(gone, false);
            return;
        }
        let new = target.keys().filter(|one| !self.owned.contains_key(*one));
        let new: Vec<_> = new.cloned().collect();
        self.owned = self.target.take().unwrap_or_default();
        if !new.is_empty() {
            self.steps.push(Step::Take(new));
        }
        // The coordinator waits for this.
        if self.has_news() {
            self.heartbeat_at = now;
        }
    }

    fn has_news(&self) -> bool {
        match (&self.told, &self.subscribed) {
            (Some((subscribed, owned)), Some(wanted)) => {
                subscribed != wanted || !owned.iter().eq(self.owned.keys())
            }
            _ => true,
        }
    }

    fn release(&mut self, partitions: Vec<TopicPartition>, is_lost: bool) {
        self.releasing.push_back(partitions.clone());
        self.steps.push(Step::Release {
            partitions,
            is_lost,
        });
    }

    /// The group has gone on without this member, which joins again.
    fn lose(&mut self) {
        self.metadata.generation = JOINING;
        (self.told, self.target) = (None, None);
        let is_kept = |one: &&TopicPartition| !self.releasing.iter().any(|gone| gone.contains(one));
        let owned: Vec<_> = self.owned.keys().filter(is_kept).cloned().collect();
        if !owned.is_empty() {
            self.release(owned, true);
        }
    }

    /// Who joins has nothing.
    fn may_ask(&self) -> bool {
        let is_settled = self.metadata.generation != JOINING || self.releasing.is_empty();
        self.phase == Phase::There && !self.is_asking && is_settled
    }

    fn question(&mut self) -> Option<Question> {
        let subscribed = self.subscribed.clone()?;
        let owned: BTreeSet<_> = self.owned.keys().cloned().collect();
        let (told_subscribed, told_owned) = match &self.told {
            Some((subscribed, owned)) => (Some(subscribed), Some(owned)),
            None => (None, None),
        };
        let ids = self.owned.iter().map(|(one, id)| (*id, one.partition));
        let reconcile = Reconcile {
            subscribed: (told_subscribed != Some(&subscribed)).then(|| subscribed.clone()),
            owned: (told_owned != Some(&owned)).then(|| ids.collect()),
        };
        self.told = Some((subscribed, owned));
        Some(Question::Reconcile(reconcile))
    }

    fn handle_reconciled(&mut self, answer: Reconciled, now: Instant) {
        if let Some(member_id) = answer.member_id {
            self.metadata.member_id = member_id;
        }
        self.metadata.generation = answer.epoch;
        self.interval = answer.heartbeat_interval;
        self.heartbeat_at = now + self.interval;
        if !answer.is_whole {
            // Told everything, the coordinator says it again.
            self.told = None;
            return;
        }
        if let Some(assigned) = answer.assigned {
            let assigned = assigned.into_iter().map(|(id, partition)| (partition, id));
            self.target = Some(assigned.collect());
        }
        self.reconcile(now);
    }
}

impl Member for ReconciledMember {
    fn subscribe(&mut self, subscribed: Subscribed, now: Instant) {
        if self.subscribed.as_ref() != Some(&subscribed) {
            self.subscribed = Some(subscribed);
            self.heartbeat_at = now;
            if !self.is_out {
                self.phase = Phase::There;
            }
        }
    }

    fn steps(&mut self, now: Instant) -> Vec<Step> {
        if self.may_ask()
            && now >= self.heartbeat_at
            && let Some(question) = self.question()
        {
            self.is_asking = true;
            self.steps.push(Step::Ask(question));
        }
        std::mem::take(&mut self.steps)
    }

    fn next_timeout(&self) -> Option<Instant> {
        self.may_ask().then_some(self.heartbeat_at)
    }

    fn handle_answer(&mut self, answer: Result<Answer, ClientError>, now: Instant) {
        self.is_asking = false;
        if self.phase == Phase::Away {
            return;
        }
        let error = match answer {
            Ok(Answer::Reconciled(answer)) => return self.handle_reconciled(answer, now),
            Ok(_) => return,
            Err(error) => error,
        };
        self.told = None;
        match error.code() {
            Some(ErrorCode::FencedMemberEpoch | ErrorCode::UnknownMemberId) => self.lose(),
            // An earlier run of this static member is still there for a moment.
            Some(ErrorCode::UnreleasedInstanceId) => self.heartbeat_at = now + self.interval,
            _ if is_of_coordinator(&error) => self.heartbeat_at = now + self.pause,
            _ => {
                self.lose();
                (self.phase, self.subscribed) = (Phase::Away, None);
                self.steps.push(Step::Fail(error));
            }
        }
    }

    fn handle_released(&mut self, now: Instant) {
        for gone in self.releasing.pop_front().unwrap_or_default() {
            self.owned.remove(&gone);
        }
        self.reconcile(now);
    }

    fn handle_topics(&mut self, _: &dyn Fn(&str) -> Option<i32>, _: Instant) {}

    fn step_out(&mut self) {
        if self.phase == Phase::There {
            self.is_out = true;
            self.lose();
            self.phase = Phase::Away;
        }
    }

    fn come_back(&mut self, now: Instant) {
        if std::mem::take(&mut self.is_out) {
            self.phase = Phase::There;
            self.heartbeat_at = now;
        }
    }

    fn metadata(&self) -> &ConsumerGroupMetadata {
        &self.metadata
    }
}

#[cfg(test)]
#[path = "reconciled_tests.rs"]
mod tests;
