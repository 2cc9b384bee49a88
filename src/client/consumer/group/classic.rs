//! The member state machine of the classic group protocol: JoinGroup, SyncGroup and Heartbeat
//! (KIP-62, KIP-345, KIP-429).
//!
//! If `cooperative-sticky` is the only strategy, the member keeps consuming during a rebalance and
//! revokes only the partitions that move. Otherwise it revokes all partitions before it rejoins.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::assignors::{assign, by_topic};
use super::{
    GroupRequest, GroupResponse, Joined, LeaderView, Member, Step, Subscribed, is_coordinator_error,
};
use crate::consumer::settings::{GroupSettings, Strategy};
use crate::{ClientError, ConsumerGroupMetadata};
use milena_wire::CollectTree as _;
use milena_wire::model::{ErrorCode, TopicPartition};
use milena_wire::protocol::consumer_protocol::{self, MemberAssignment, Subscription};

/// The generation of a consumer that is not in the group.
const NONE: i32 = -1;

#[derive(Debug)]
enum Phase {
    /// Not in the group and not trying to join.
    Inactive,
    /// JoinGroup is due or in flight.
    Joining,
    /// SyncGroup is due or in flight, with these assignments if this member is the leader.
    Syncing(Strategy, Vec<(String, Bytes)>),
    /// The application is handling a revocation. The listed partitions are assigned afterwards.
    Releasing(Vec<TopicPartition>),
    /// The member has its assignment and sends heartbeats.
    Stable,
}

/// A member of a classic group.
#[derive(Debug)]
pub(crate) struct ClassicMember {
    settings: Rc<GroupSettings>,
    metadata: ConsumerGroupMetadata,
    topics: Vec<Arc<str>>,
    /// The topics sent in the last JoinGroup.
    joined_topics: Vec<Arc<str>>,
    owned: BTreeSet<TopicPartition>,
    phase: Phase,
    steps: Vec<Step>,
    is_in_flight: bool,
    /// The number of revocations that the application has not completed.
    releasing: usize,
    /// The application has exceeded `max.poll.interval.ms`.
    is_poll_expired: bool,
    heartbeat_at: Instant,
    not_before: Instant,
    backoff: Duration,
    /// The partition counts on which this member, as leader, based the current assignment.
    led: BTreeMap<Arc<str>, i32>,
}

impl ClassicMember {
    /// Creates a member with no subscription. `backoff` is the backoff after a coordinator error.
    pub(crate) fn new(
        settings: Rc<GroupSettings>,
        backoff: Duration,
        now: Instant,
    ) -> ClassicMember {
        let mut metadata = ConsumerGroupMetadata::new(settings.id.clone());
        metadata.instance_id.clone_from(&settings.instance_id);
        ClassicMember {
            settings,
            metadata,
            topics: Vec::new(),
            joined_topics: Vec::new(),
            owned: BTreeSet::new(),
            phase: Phase::Inactive,
            steps: Vec::new(),
            is_in_flight: false,
            releasing: 0,
            is_poll_expired: false,
            heartbeat_at: now,
            not_before: now,
            backoff,
            led: BTreeMap::new(),
        }
    }

    /// Returns whether the member keeps its partitions during a rebalance.
    fn is_cooperative(&self) -> bool {
        self.settings
            .strategies
            .iter()
            .all(|strategy| *strategy == Strategy::CooperativeSticky)
    }

    /// Encodes the subscription for JoinGroup.
    fn subscription(&self) -> Result<Bytes, ClientError> {
        let subscription = Subscription {
            version: consumer_protocol::VERSION_MAX,
            topics: self.topics.clone(),
            user_data: None,
            owned: by_topic(&self.owned),
            generation: self.metadata.generation,
            rack_id: Some(&*self.settings.rack)
                .filter(|rack| !rack.is_empty())
                .map(Arc::from),
        };
        let encoded = subscription.encode();
        encoded.map_err(|error| ClientError::Invalid(error.to_string()))
    }

    /// Rejoins for a rebalance. An eager member revokes all its partitions first.
    fn rejoin(&mut self) {
        if self.is_cooperative() {
            self.phase = Phase::Joining;
        } else {
            self.release(self.owned.clone(), false, Vec::new());
        }
    }

    /// Handles removal from the group: all partitions are lost.
    fn lose(&mut self, forgets_id: bool) {
        self.metadata.generation = NONE;
        if forgets_id {
            self.metadata.member_id = String::new();
        }
        self.release(self.owned.clone(), true, Vec::new());
    }

    /// Revokes `partitions`, if there are any. Afterwards the member takes `then` and rejoins.
    fn release(
        &mut self,
        partitions: BTreeSet<TopicPartition>,
        is_lost: bool,
        then: Vec<TopicPartition>,
    ) {
        self.owned
            .retain(|partition| !partitions.contains(partition));
        self.phase = Phase::Releasing(then);
        if partitions.is_empty() {
            if self.releasing == 0 {
                self.phase = Phase::Joining;
            }
            return;
        }
        self.releasing += 1;
        self.steps.push(Step::Release {
            partitions: partitions.into_iter().collect(),
            is_lost,
        });
    }

    fn take(&mut self, partitions: Vec<TopicPartition>) {
        if !partitions.is_empty() {
            self.owned.extend(partitions.iter().cloned());
            self.steps.push(Step::Take(partitions));
        }
    }

    fn next_request(&mut self, now: Instant) -> Option<GroupRequest> {
        let is_member = self.metadata.generation != NONE;
        match &self.phase {
            _ if self.is_in_flight || now < self.not_before => None,
            Phase::Joining => self.join(),
            Phase::Syncing(strategy, assignments) => {
                Some(GroupRequest::Sync(*strategy, assignments.clone()))
            }
            Phase::Stable | Phase::Releasing(_) if is_member && now >= self.heartbeat_at => {
                Some(GroupRequest::Heartbeat)
            }
            _ => None,
        }
    }

    fn join(&mut self) -> Option<GroupRequest> {
        self.joined_topics.clone_from(&self.topics);
        match self.subscription() {
            Ok(bytes) => {
                let protocols = self
                    .settings
                    .strategies
                    .iter()
                    .map(|strategy| (*strategy, bytes.clone()));
                Some(GroupRequest::Join(protocols.collect()))
            }
            Err(error) => {
                self.fail(error);
                None
            }
        }
    }

    fn fail(&mut self, error: ClientError) {
        self.topics.clear();
        self.phase = Phase::Inactive;
        self.steps.push(Step::Fail(error));
    }

    fn handle_joined(&mut self, joined: Joined) {
        self.metadata.member_id = joined.member_id;
        self.metadata.generation = joined.generation;
        self.led.clear();
        let assignments = match joined.led {
            Some(LeaderView {
                members,
                partitions,
            }) => {
                let assignments = assign(joined.strategy, &members, &partitions);
                self.led = partitions;
                assignments
            }
            None => Ok(Vec::new()),
        };
        match assignments {
            Ok(assignments) => self.phase = Phase::Syncing(joined.strategy, assignments),
            Err(error) => self.fail(ClientError::Invalid(error.to_string())),
        }
    }

    fn handle_synced(&mut self, assigned: Vec<TopicPartition>, now: Instant) {
        self.heartbeat_at = now + self.settings.heartbeat_interval;
        let assigned: BTreeSet<_> = assigned.into_iter().collect_tree();
        let revoked: BTreeSet<_> = self.owned.difference(&assigned).cloned().collect_tree();
        let new: Vec<_> = assigned.difference(&self.owned).cloned().collect();
        if revoked.is_empty() {
            self.phase = Phase::Stable;
            self.take(new);
            if self.joined_topics != self.topics {
                self.rejoin();
            }
        } else {
            // The revoked partitions are reassigned when this member rejoins.
            self.release(revoked, false, new);
        }
    }

    fn handle_error(&mut self, error: ClientError, now: Instant) {
        match error.code() {
            Some(ErrorCode::RebalanceInProgress) => match self.phase {
                Phase::Stable => self.rejoin(),
                Phase::Syncing(..) => self.phase = Phase::Joining,
                _ => self.not_before = now + self.backoff,
            },
            Some(ErrorCode::UnknownMemberId) => self.lose(true),
            Some(ErrorCode::IllegalGeneration) => self.lose(false),
            _ if is_coordinator_error(&error) => self.not_before = now + self.backoff,
            _ => {
                self.lose(true);
                self.fail(error);
            }
        }
    }
}

impl Member for ClassicMember {
    fn subscribe(&mut self, subscribed: Subscribed, _: Instant) {
        let Subscribed::Topics(topics) = subscribed else {
            return;
        };
        if topics == self.topics {
            return;
        }
        self.topics = topics;
        match self.phase {
            Phase::Inactive => self.phase = Phase::Joining,
            Phase::Stable => self.rejoin(),
            // The new topics are sent with the next JoinGroup, or trigger a rejoin after SyncGroup.
            Phase::Syncing(..) | Phase::Joining | Phase::Releasing(_) => {}
        }
    }

    fn steps(&mut self, now: Instant) -> Vec<Step> {
        if let Some(next_request) = self.next_request(now) {
            self.is_in_flight = true;
            if next_request == GroupRequest::Heartbeat {
                self.heartbeat_at = now + self.settings.heartbeat_interval;
            }
            self.steps.push(Step::Request(next_request));
        }
        std::mem::take(&mut self.steps)
    }

    fn next_timeout(&self) -> Option<Instant> {
        if self.is_in_flight {
            return None;
        }
        match self.phase {
            Phase::Inactive => None,
            Phase::Joining | Phase::Syncing(..) => Some(self.not_before),
            Phase::Stable | Phase::Releasing(_) => {
                let is_member = self.metadata.generation != NONE;
                is_member.then(|| self.heartbeat_at.max(self.not_before))
            }
        }
    }

    fn handle_response(&mut self, response: Result<GroupResponse, ClientError>, now: Instant) {
        self.is_in_flight = false;
        if let Phase::Inactive = self.phase {
            return;
        }
        match (response, &self.phase) {
            (Ok(GroupResponse::MemberIdRequired(member_id)), _) => {
                self.metadata.member_id = member_id
            }
            (Ok(GroupResponse::Joined(joined)), Phase::Joining) => self.handle_joined(joined),
            (Ok(GroupResponse::Synced(assigned)), Phase::Syncing(..)) => {
                self.handle_synced(assigned, now)
            }
            (Ok(_), _) => {}
            (Err(error), _) => self.handle_error(error, now),
        }
    }

    fn handle_released(&mut self, _: Instant) {
        self.releasing = self.releasing.saturating_sub(1);
        let Phase::Releasing(then) = &mut self.phase else {
            return;
        };
        if self.releasing > 0 {
            return;
        }
        let then = std::mem::take(then);
        self.take(then);
        self.phase = if self.is_poll_expired {
            Phase::Inactive
        } else {
            Phase::Joining
        };
    }

    fn led_topics(&self) -> Vec<Arc<str>> {
        self.led.keys().cloned().collect()
    }

    fn handle_topics(&mut self, partitions: &dyn Fn(&str) -> Option<i32>, _: Instant) {
        let changed = |(topic, before): (&Arc<str>, &i32)| {
            partitions(topic).is_some_and(|partitions| partitions != *before)
        };
        if matches!(self.phase, Phase::Stable) && self.led.iter().any(changed) {
            self.led.clear();
            self.rejoin();
        }
    }

    fn leave_on_poll_timeout(&mut self) {
        if self.is_poll_expired || matches!(self.phase, Phase::Inactive) {
            return;
        }
        self.is_poll_expired = true;
        self.lose(true);
        if matches!(self.phase, Phase::Joining) {
            self.phase = Phase::Inactive;
        }
    }

    fn resume_polling(&mut self, _: Instant) {
        if std::mem::take(&mut self.is_poll_expired) && matches!(self.phase, Phase::Inactive) {
            self.phase = Phase::Joining;
        }
    }

    fn metadata(&self) -> &ConsumerGroupMetadata {
        &self.metadata
    }
}

/// Decodes the assignment of a SyncGroup response.
pub(crate) fn parse_assignment(bytes: &[u8]) -> Result<Vec<TopicPartition>, ClientError> {
    // A member that joined after the leader computed the assignment receives empty bytes.
    if bytes.is_empty() {
        return Ok(Vec::new());
    }
    let assignment = MemberAssignment::parse(bytes);
    let assignment = assignment.map_err(|error| ClientError::Invalid(error.to_string()))?;
    let partitions = assignment
        .partitions
        .into_iter()
        .flat_map(|(topic, partitions)| {
            partitions
                .into_iter()
                .map(move |partition| TopicPartition::new(Arc::clone(&topic), partition))
        });
    Ok(partitions.collect())
}

#[cfg(test)]
mod tests;
