//! A member of a classic group: joins, is given its share by the leader or assigns as the leader, and sends
//! heartbeats.
//!
//! Source: KIP-62, KIP-345 and KIP-429. With `cooperative-sticky` alone a member goes on reading while the
//! group changes and gives up only what others get; else it gives up everything before it joins.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::assigning::assign;
use super::{Answer, Joined, Led, Member, Question, Step, Subscribed, is_of_coordinator};
use crate::consumer::settings::{GroupSettings, Strategy};
use crate::{ClientError, ConsumerGroupMetadata};
use milena_wire::model::{ErrorCode, TopicPartition};
use milena_wire::protocol::consumer_protocol::{
    self, MemberAssignment, NamedPartitions, Subscription,
};

/// No generation.
const NONE: i32 = -1;

#[derive(Debug)]
enum Phase {
    /// No member, and not about to be one.
    Away,
    /// To join, or joining.
    Joining,
    /// Has joined; this is to be said or was.
    Syncing(Strategy, Vec<(String, Bytes)>),
    /// The program is giving up partitions. Then these come, if there are any.
    Releasing(Vec<TopicPartition>),
    /// Has its share.
    Stable,
}

/// See the module.
#[derive(Debug)]
pub(crate) struct ClassicMember {
    settings: Rc<GroupSettings>,
    metadata: ConsumerGroupMetadata,
    topics: Vec<Arc<str>>,
    /// Those it said when it joined last.
    told: Vec<Arc<str>>,
    owned: BTreeSet<TopicPartition>,
    phase: Phase,
    steps: Vec<Step>,
    is_asking: bool,
    /// How often it was told to give up partitions and has not yet.
    releasing: usize,
    /// The program does not poll.
    is_out: bool,
    heartbeat_at: Instant,
    not_before: Instant,
    pause: Duration,
    /// How many partitions the topics had when this member assigned them.
    led: BTreeMap<Arc<str>, i32>,
}

impl ClassicMember {
    /// One that wants nothing yet. Asks again after `pause` where the coordinator is not there.
    pub(crate) fn new(settings: Rc<GroupSettings>, pause: Duration, now: Instant) -> ClassicMember {
        let mut metadata = ConsumerGroupMetadata::new(settings.id.clone());
        metadata.instance_id.clone_from(&settings.instance_id);
        ClassicMember {
            settings,
            metadata,
            topics: Vec::new(),
            told: Vec::new(),
            owned: BTreeSet::new(),
            phase: Phase::Away,
            steps: Vec::new(),
            is_asking: false,
            releasing: 0,
            is_out: false,
            heartbeat_at: now,
            not_before: now,
            pause,
            led: BTreeMap::new(),
        }
    }

    /// Whether it keeps its partitions while the group changes.
    fn is_cooperative(&self) -> bool {
        let mut strategies = self.settings.strategies.iter();
        strategies.all(|strategy| *strategy == Strategy::CooperativeSticky)
    }

    /// What it tells the others when it joins.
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

    /// The group changes: joins again, after what others may get is given up.
    fn rejoin(&mut self) {
        if self.is_cooperative() {
            self.phase = Phase::Joining;
        } else {
            self.release(self.owned.clone(), false, Vec::new());
        }
    }

    /// The group has gone on without this member.
    fn lose(&mut self, forgets_id: bool) {
        self.metadata.generation = NONE;
        if forgets_id {
            self.metadata.member_id = String::new();
        }
        self.release(self.owned.clone(), true, Vec::new());
    }

    /// Gives up partitions first, if there are any; then takes others, or joins.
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

    fn question(&mut self, now: Instant) -> Option<Question> {
        let is_member = self.metadata.generation != NONE;
        match &self.phase {
            _ if self.is_asking || now < self.not_before => None,
            Phase::Joining => self.join(),
            Phase::Syncing(strategy, assignments) => {
                Some(Question::Sync(*strategy, assignments.clone()))
            }
            Phase::Stable | Phase::Releasing(_) if is_member && now >= self.heartbeat_at => {
                Some(Question::Heartbeat)
            }
            _ => None,
        }
    }

    fn join(&mut self) -> Option<Question> {
        self.told.clone_from(&self.topics);
        match self.subscription() {
            Ok(bytes) => {
                let strategies = self.settings.strategies.iter();
                let protocols = strategies.map(|strategy| (*strategy, bytes.clone()));
                Some(Question::Join(protocols.collect()))
            }
            Err(error) => {
                self.fail(error);
                None
            }
        }
    }

    fn fail(&mut self, error: ClientError) {
        self.topics.clear();
        self.phase = Phase::Away;
        self.steps.push(Step::Fail(error));
    }

    fn handle_joined(&mut self, joined: Joined) {
        self.metadata.member_id = joined.member_id;
        self.metadata.generation = joined.generation;
        self.led.clear();
        let assignments = match joined.led {
            Some(Led {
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
        let assigned: BTreeSet<_> = assigned.into_iter().collect();
        let gone: BTreeSet<_> = self.owned.difference(&assigned).cloned().collect();
        let new: Vec<_> = assigned.difference(&self.owned).cloned().collect();
        if gone.is_empty() {
            self.phase = Phase::Stable;
            self.take(new);
            if self.told != self.topics {
                self.rejoin();
            }
        } else {
            // The others get what this one gives up when it joins again.
            self.release(gone, false, new);
        }
    }

    fn handle_error(&mut self, error: ClientError, now: Instant) {
        match error.code() {
            Some(ErrorCode::RebalanceInProgress) => match self.phase {
                Phase::Stable => self.rejoin(),
                Phase::Syncing(..) => self.phase = Phase::Joining,
                _ => self.not_before = now + self.pause,
            },
            Some(ErrorCode::UnknownMemberId) => self.lose(true),
            Some(ErrorCode::IllegalGeneration) => self.lose(false),
            _ if is_of_coordinator(&error) => self.not_before = now + self.pause,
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
            Phase::Away => self.phase = Phase::Joining,
            Phase::Stable => self.rejoin(),
            // It says so when it joins, or joins once more.
            Phase::Syncing(..) | Phase::Joining | Phase::Releasing(_) => {}
        }
    }

    fn steps(&mut self, now: Instant) -> Vec<Step> {
        if let Some(question) = self.question(now) {
            self.is_asking = true;
            if question == Question::Heartbeat {
                self.heartbeat_at = now + self.settings.heartbeat_interval;
            }
            self.steps.push(Step::Ask(question));
        }
        std::mem::take(&mut self.steps)
    }

    fn next_timeout(&self) -> Option<Instant> {
        if self.is_asking {
            return None;
        }
        match self.phase {
            Phase::Away => None,
            Phase::Joining | Phase::Syncing(..) => Some(self.not_before),
            Phase::Stable | Phase::Releasing(_) => {
                let is_member = self.metadata.generation != NONE;
                is_member.then(|| self.heartbeat_at.max(self.not_before))
            }
        }
    }

    fn handle_answer(&mut self, answer: Result<Answer, ClientError>, now: Instant) {
        self.is_asking = false;
        if let Phase::Away = self.phase {
            return;
        }
        match (answer, &self.phase) {
            (Ok(Answer::Named(member_id)), _) => self.metadata.member_id = member_id,
            (Ok(Answer::Joined(joined)), Phase::Joining) => self.handle_joined(joined),
            (Ok(Answer::Synced(assigned)), Phase::Syncing(..)) => self.handle_synced(assigned, now),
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
        self.phase = match self.is_out {
            true => Phase::Away,
            false => Phase::Joining,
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

    fn step_out(&mut self) {
        if self.is_out || matches!(self.phase, Phase::Away) {
            return;
        }
        self.is_out = true;
        self.lose(true);
        if matches!(self.phase, Phase::Joining) {
            self.phase = Phase::Away;
        }
    }

    fn come_back(&mut self, _: Instant) {
        if std::mem::take(&mut self.is_out) && matches!(self.phase, Phase::Away) {
            self.phase = Phase::Joining;
        }
    }

    fn metadata(&self) -> &ConsumerGroupMetadata {
        &self.metadata
    }
}

/// Partitions as the protocol has them.
pub(super) fn by_topic<'a>(
    partitions: impl IntoIterator<Item = &'a TopicPartition>,
) -> NamedPartitions {
    let mut topics: BTreeMap<Arc<str>, Vec<i32>> = BTreeMap::new();
    for TopicPartition { topic, partition } in partitions {
        topics
            .entry(Arc::clone(topic))
            .or_default()
            .push(*partition);
    }
    topics.into_iter().collect()
}

/// What a member is told that it gets.
pub(crate) fn parse_assignment(bytes: &[u8]) -> Result<Vec<TopicPartition>, ClientError> {
    // Who joined after the leader had assigned gets nothing, and an empty text says that.
    if bytes.is_empty() {
        return Ok(Vec::new());
    }
    let assignment = MemberAssignment::parse(bytes);
    let assignment = assignment.map_err(|error| ClientError::Invalid(error.to_string()))?;
    let topics = assignment.partitions.into_iter();
    let partitions = topics.flat_map(|(topic, partitions)| {
        let partitions = partitions.into_iter();
        partitions.map(move |partition| TopicPartition::new(Arc::clone(&topic), partition))
    });
    Ok(partitions.collect())
}

#[cfg(test)]
#[path = "classic_tests.rs"]
mod tests;
