//! The member state machine of the KIP-848 consumer protocol.
//!
//! Each heartbeat carries the subscription and the owned partitions, and its response carries the
//! target assignment. The member always converges on the latest target, and acknowledges a
//! revocation only after the application has released the partitions.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use tokio::time::Instant;

use super::{
    GroupRequest, GroupResponse, Member, Reconcile, Reconciled, Step, Subscribed,
    is_coordinator_error,
};
use crate::consumer::settings::GroupSettings;
use crate::{ClientError, ConsumerGroupMetadata};
use milena_wire::CollectTree as _;
use milena_wire::model::{ErrorCode, TopicId, TopicPartition};

/// The member epoch used to join the group.
const JOINING: i32 = 0;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Not in the group and not trying to join.
    Inactive,
    /// Joining or joined.
    Active,
}

/// A member of a KIP-848 consumer group.
#[derive(Debug)]
pub(crate) struct ConsumerProtocolMember {
    metadata: ConsumerGroupMetadata,
    subscribed: Option<Subscribed>,
    owned: BTreeMap<TopicPartition, TopicId>,
    /// The target assignment, until it has been reconciled.
    target: Option<BTreeMap<TopicPartition, TopicId>>,
    phase: Phase,
    steps: Vec<Step>,
    is_in_flight: bool,
    /// The revocations that the application has not completed, oldest first.
    releasing: VecDeque<Vec<TopicPartition>>,
    /// The application has exceeded `max.poll.interval.ms`.
    is_poll_expired: bool,
    /// The subscription and owned partitions last sent to the coordinator. `None` makes the next
    /// heartbeat a full one.
    last_sent: Option<(Subscribed, BTreeSet<TopicPartition>)>,
    interval: Duration,
    heartbeat_at: Instant,
    backoff: Duration,
}

impl ConsumerProtocolMember {
    /// Creates a member with no subscription. `member_id` must be unique, and `backoff` is the
    /// backoff after a coordinator error.
    pub(crate) fn new(
        settings: &Rc<GroupSettings>,
        member_id: String,
        backoff: Duration,
        now: Instant,
    ) -> ConsumerProtocolMember {
        let mut metadata = ConsumerGroupMetadata::new(settings.id.clone());
        metadata.instance_id.clone_from(&settings.instance_id);
        metadata.member_id = member_id;
        metadata.generation = JOINING;
        ConsumerProtocolMember {
            metadata,
            subscribed: None,
            owned: BTreeMap::new(),
            target: None,
            phase: Phase::Inactive,
            steps: Vec::new(),
            is_in_flight: false,
            releasing: VecDeque::new(),
            is_poll_expired: false,
            last_sent: None,
            interval: settings.heartbeat_interval,
            heartbeat_at: now,
            backoff,
        }
    }

    /// Moves towards the target assignment: first revokes the removed partitions, then takes the
    /// new ones.
    fn reconcile(&mut self, now: Instant) {
        let Some(target) = self.target.as_ref().filter(|_| self.releasing.is_empty()) else {
            return;
        };
        let revoked: Vec<_> = self
            .owned
            .keys()
            .filter(|item| !target.contains_key(*item))
            .cloned()
            .collect();
        if !revoked.is_empty() {
            self.release(revoked, false);
            return;
        }
        let new: Vec<_> = target
            .keys()
            .filter(|item| !self.owned.contains_key(*item))
            .cloned()
            .collect();
        self.owned = self.target.take().unwrap_or_default();
        if !new.is_empty() {
            self.steps.push(Step::Take(new));
        }
        // The coordinator is waiting for the acknowledgement, so send it immediately.
        if self.has_changes() {
            self.heartbeat_at = now;
        }
    }

    fn has_changes(&self) -> bool {
        match (&self.last_sent, &self.subscribed) {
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

    /// Handles fencing: all partitions are lost and the member rejoins with epoch 0.
    fn lose(&mut self) {
        self.metadata.generation = JOINING;
        self.last_sent = None;
        self.target = None;
        let is_kept =
            |item: &&TopicPartition| !self.releasing.iter().any(|revoked| revoked.contains(item));
        let owned: Vec<_> = self.owned.keys().filter(is_kept).cloned().collect();
        if !owned.is_empty() {
            self.release(owned, true);
        }
    }

    /// Returns whether a heartbeat may be sent. A joining member must first release all its
    /// partitions.
    fn can_send(&self) -> bool {
        let is_settled = self.metadata.generation != JOINING || self.releasing.is_empty();
        self.phase == Phase::Active && !self.is_in_flight && is_settled
    }

    fn next_request(&mut self) -> Option<GroupRequest> {
        let subscribed = self.subscribed.clone()?;
        let owned: BTreeSet<_> = self.owned.keys().cloned().collect_tree();
        let (sent_subscribed, sent_owned) = match &self.last_sent {
            Some((subscribed, owned)) => (Some(subscribed), Some(owned)),
            None => (None, None),
        };
        let ids = self.owned.iter().map(|(item, id)| (*id, item.partition));
        let reconcile = Reconcile {
            subscribed: (sent_subscribed != Some(&subscribed)).then(|| subscribed.clone()),
            owned: (sent_owned != Some(&owned)).then(|| ids.collect()),
        };
        self.last_sent = Some((subscribed, owned));
        Some(GroupRequest::Reconcile(reconcile))
    }

    fn handle_reconciled(&mut self, response: Reconciled, now: Instant) {
        if let Some(member_id) = response.member_id {
            self.metadata.member_id = member_id;
        }
        self.metadata.generation = response.epoch;
        self.interval = response.heartbeat_interval;
        self.heartbeat_at = now + self.interval;
        if !response.is_whole {
            // A full heartbeat makes the coordinator resend the assignment.
            self.last_sent = None;
            return;
        }
        if let Some(assigned) = response.assigned {
            let assigned = assigned.into_iter().map(|(id, partition)| (partition, id));
            self.target = Some(assigned.collect_tree());
        }
        self.reconcile(now);
    }
}

impl Member for ConsumerProtocolMember {
    fn subscribe(&mut self, subscribed: Subscribed, now: Instant) {
        if self.subscribed.as_ref() != Some(&subscribed) {
            self.subscribed = Some(subscribed);
            self.heartbeat_at = now;
            if !self.is_poll_expired {
                self.phase = Phase::Active;
            }
        }
    }

    fn steps(&mut self, now: Instant) -> Vec<Step> {
        if self.can_send()
            && now >= self.heartbeat_at
            && let Some(next_request) = self.next_request()
        {
            self.is_in_flight = true;
            self.steps.push(Step::Request(next_request));
        }
        std::mem::take(&mut self.steps)
    }

    fn next_timeout(&self) -> Option<Instant> {
        self.can_send().then_some(self.heartbeat_at)
    }

    fn handle_response(&mut self, response: Result<GroupResponse, ClientError>, now: Instant) {
        self.is_in_flight = false;
        if self.phase == Phase::Inactive {
            return;
        }
        let error = match response {
            Ok(GroupResponse::Reconciled(response)) => {
                return self.handle_reconciled(response, now);
            }
            Ok(_) => return,
            Err(error) => error,
        };
        self.last_sent = None;
        match error.code() {
            Some(ErrorCode::FencedMemberEpoch | ErrorCode::UnknownMemberId) => self.lose(),
            // The previous instance of this static member has not been removed yet.
            Some(ErrorCode::UnreleasedInstanceId) => self.heartbeat_at = now + self.interval,
            _ if is_coordinator_error(&error) => self.heartbeat_at = now + self.backoff,
            _ => {
                self.lose();
                self.phase = Phase::Inactive;
                self.subscribed = None;
                self.steps.push(Step::Fail(error));
            }
        }
    }

    fn handle_released(&mut self, now: Instant) {
        for revoked in self.releasing.pop_front().unwrap_or_default() {
            self.owned.remove(&revoked);
        }
        self.reconcile(now);
    }

    fn handle_topics(&mut self, _: &dyn Fn(&str) -> Option<i32>, _: Instant) {}

    fn leave_on_poll_timeout(&mut self) {
        if self.phase == Phase::Active {
            self.is_poll_expired = true;
            self.lose();
            self.phase = Phase::Inactive;
        }
    }

    fn resume_polling(&mut self, now: Instant) {
        if std::mem::take(&mut self.is_poll_expired) {
            self.phase = Phase::Active;
            self.heartbeat_at = now;
        }
    }

    fn metadata(&self) -> &ConsumerGroupMetadata {
        &self.metadata
    }
}

#[cfg(test)]
mod tests;
