//! The state machine of one group: its members, in either protocol, and its committed offsets.
//!
//! `actors::groups::group` drives a [`Group`], which dispatches each request to [`classic`],
//! [`consumer`] or [`offsets`] and migrates between the two protocols (KIP-848). Invariant: hard
//! state changes only in `replay`, so it equals the result of replaying the log.

pub mod classic;
pub mod consumer;
mod decisions;
mod history;
mod membership;
mod migration;
mod offset_requests;
pub mod offsets;
mod removals;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use milena_wire::model::{Moment, Offset, ProducerId, Recent, Timestamp};
use milena_wire::protocol::consumer_offsets::Record;

use classic::ClassicGroup;
use consumer::ConsumerGroup;
use decisions::{Decision, MemberLabel};
use migration::Migration;
use offsets::CommittedOffsets;
use removals::Removals;

use super::config::GroupConfig;
use super::messages::{ClassicDescription, GroupError, Reply, Request, Summary};
use super::topics::Topics;
use super::{Now, Step, Ticket};

/// A group of either protocol. A group without members, offsets or records ([`Group::is_gone`]) is
/// equivalent to one that never existed.
pub struct Group {
    id: Arc<str>,
    config: Arc<GroupConfig>,
    /// Present while the log has a record of the classic group, or members are joining it.
    classic: Option<Box<ClassicGroup>>,
    /// Likewise for the consumer group. Both are present only until a step is stored, and then this
    /// one takes precedence.
    consumer: Option<Box<ConsumerGroup>>,
    migration: Migration,
    offsets: CommittedOffsets,
    /// Deletions that span several steps.
    removals: Removals,
    /// The history for `milena why group`. Soft state, like `loaded`.
    decisions: Recent<Decision>,
    /// When this coordinator loaded the group. `None` if the group was created here.
    loaded: Option<Timestamp>,
}

impl Group {
    /// Creates a group without any state.
    pub fn new(id: Arc<str>, config: Arc<GroupConfig>) -> Group {
        Group {
            id,
            config,
            classic: None,
            consumer: None,
            migration: Migration::default(),
            offsets: CommittedOffsets::default(),
            removals: Removals::default(),
            decisions: Recent::default(),
            loaded: None,
        }
    }

    pub fn committed_offsets(&self) -> &CommittedOffsets {
        &self.offsets
    }

    pub fn set_config(&mut self, config: Arc<GroupConfig>) {
        self.config = config;
    }

    /// Handles a request. Every ticket gets exactly one reply, in this step or a later one.
    pub fn handle(
        &mut self,
        now: Now,
        request: Request,
        ticket: Ticket,
        topics: &dyn Topics,
    ) -> Step {
        let step = match request {
            Request::Join(join) => {
                let id = join.member_id.clone();
                let client = join.client.clone();
                let label = || MemberLabel::new(&id, &client);
                let step = self.join(now, join, ticket, topics);
                self.record_rejected_join(now, label, &step);
                step
            }
            Request::Sync(sync) => self.sync(now, sync, ticket, topics),
            Request::Heartbeat(identity) => self.heartbeat(now, identity, ticket),
            Request::Leave(leaving) => self.leave(now, leaving, ticket, topics),
            Request::ConsumerHeartbeat(heartbeat) => {
                let step = self.consumer_heartbeat(now, &heartbeat, ticket, topics);
                let label = || MemberLabel::new(&heartbeat.member_id, &heartbeat.client);
                self.record_rejected_join(now, label, &step);
                step
            }
            Request::CommitOffsets(request) => self.commit_offsets(now, &request, ticket),
            Request::FetchOffsets(request) => {
                Step::reply(ticket, Reply::FetchOffsets(self.fetch_offsets(&request)))
            }
            Request::DeleteOffsets(requested) => self.delete_offsets(&requested, ticket),
            Request::DescribeClassic => {
                Step::reply(ticket, Reply::DescribeClassic(self.describe_classic()))
            }
            Request::DescribeConsumer => {
                let description = match &self.consumer {
                    Some(consumer) => Ok(consumer.describe(&self.config)),
                    None => Err(self.not_found("consumer group")),
                };
                Step::reply(ticket, Reply::DescribeConsumer(description))
            }
            Request::Summarize => Step::reply(ticket, Reply::Summarize(self.summary())),
            Request::Delete => self.delete(now, ticket),
            Request::Explain => Step::reply(ticket, Reply::Explain(self.explain(now))),
        };
        self.collect_decisions(now);
        // A newly created protocol state stays empty until the step's records are replayed.
        if step.records.is_empty() {
            self.drop_blank();
        }
        step
    }

    /// Handles one expired deadline. If more are due, [`Group::next_timeout`] is still at or before
    /// `now` afterwards.
    pub fn handle_timeout(&mut self, now: Now, topics: &dyn Topics) -> Step {
        let is_due = |at: Option<Moment>| at.is_some_and(|at| at <= now.moment);
        if let Some(consumer) = &mut self.consumer
            && is_due(consumer.next_timeout())
        {
            let step = consumer.handle_timeout(now, &self.config, topics);
            self.collect_decisions(now);
            self.take_planned_downgrade();
            return step;
        }
        if let Some(classic) = &mut self.classic
            && is_due(classic.next_timeout())
        {
            let step = classic.handle_timeout(now);
            self.collect_decisions(now);
            if step.records.is_empty() {
                self.drop_blank();
            }
            return step;
        }
        if is_due(self.removals.next_timeout()) {
            self.remove_more(now, topics)
        } else {
            Step::none()
        }
    }

    /// Handles created, expanded or deleted topics. `topics` is the current metadata. `deleted`
    /// lists the deleted topics, including those that have been recreated since.
    pub fn handle_topics_changed(
        &mut self,
        now: Now,
        topics: &dyn Topics,
        deleted: &[Arc<str>],
    ) -> Step {
        self.queue_deleted_topics(now, deleted);
        let step = match &mut self.consumer {
            Some(consumer) => consumer.handle_topics_changed(now, &self.config, topics),
            None => Step::none(),
        };
        self.collect_decisions(now);
        step
    }

    /// Starts the members' sessions. Called once all records are loaded.
    pub fn handle_loaded(&mut self, now: Now) -> Step {
        let mut step = Step::none();
        self.loaded = self.exists().then_some(now.wall);
        if let Some(classic) = &mut self.classic {
            step = step.then(classic.handle_loaded(now, &self.config));
        }
        if let Some(consumer) = &mut self.consumer {
            step = step.then(consumer.handle_loaded(now, &self.config));
        }
        self.collect_decisions(now);
        step
    }

    /// Rolls back the soft state of the last step after its append failed. Pending requests get a
    /// retriable error.
    pub fn handle_append_failed(&mut self, now: Now) -> Step {
        self.record_append_failure(now);
        let mut step = self.removals.handle_append_failed(now);
        step = step.then(self.drop_migration(now));
        if let Some(classic) = &mut self.classic {
            step = step.then(classic.handle_append_failed(now));
        }
        if let Some(consumer) = &mut self.consumer {
            step = step.then(consumer.handle_append_failed(now, &self.config));
        }
        self.collect_decisions(now);
        self.drop_blank();
        step
    }

    /// Returns when [`Group::handle_timeout`] must be called next.
    pub fn next_timeout(&self) -> Option<Moment> {
        let classic = self.classic.as_ref().and_then(|it| it.next_timeout());
        let consumer = self.consumer.as_ref().and_then(|it| it.next_timeout());
        let removals = self.removals.next_timeout();
        [classic, consumer, removals].into_iter().flatten().min()
    }

    /// Applies a record to the hard state. The record must belong to this group.
    pub fn replay(&mut self, record: &Record) {
        match record {
            Record::Offset {
                topic,
                partition,
                value,
                ..
            } => self.offsets.replay(topic, *partition, value.as_ref()),
            Record::ClassicGroup { value, .. } => {
                if value.is_some() {
                    self.classic_or_new();
                }
                if let Some(classic) = &mut self.classic {
                    classic.replay(value.as_ref());
                }
                if value.is_some() {
                    self.finish_downgrade();
                }
                self.drop_blank_classic();
            }
            consumer => self.replay_consumer(consumer),
        }
    }

    /// Applies a transactional record at log offset `at`. Only offset commits can be transactional.
    pub fn replay_in(&mut self, producer: ProducerId, at: Offset, record: &Record) {
        if let Record::Offset {
            topic,
            partition,
            value,
            ..
        } = record
        {
            let partition = (topic, *partition);
            self.offsets
                .replay_pending(producer, at, partition, value.as_ref());
        }
    }

    /// Applies a producer's transaction marker at log offset `marker`.
    pub fn end_transaction(&mut self, producer: ProducerId, marker: Offset, committed: bool) {
        self.offsets.end_transaction(producer, marker, committed);
    }

    /// Returns the producers that have pending transactional offsets.
    pub fn open_transactions(&self) -> impl Iterator<Item = ProducerId> {
        self.offsets.open_transactions()
    }

    /// Whether the group has no stored or pending state, so that its actor may stop.
    pub fn is_gone(&self) -> bool {
        self.classic.is_none()
            && self.consumer.is_none()
            && self.offsets.is_empty()
            && self.removals.is_idle()
    }

    /// Returns a snapshot of the hard state for comparison.
    #[cfg(test)]
    fn hard_state(&self) -> impl PartialEq + std::fmt::Debug + use<> {
        (
            self.offsets.to_records(&self.id),
            self.offsets.pending(),
            self.classic.as_ref().and_then(|it| it.to_record()),
            self.consumer.as_ref().map(|it| it.hard_state()),
        )
    }

    fn replay_consumer(&mut self, record: &Record) {
        if !record.is_tombstone() && self.consumer.is_none() {
            self.consumer = Some(Box::new(self.new_consumer_group()));
        }
        if let Some(consumer) = &mut self.consumer {
            consumer.replay(record);
        }
        self.drop_blank_consumer();
    }

    fn classic_or_new(&mut self) -> &mut ClassicGroup {
        self.classic
            .get_or_insert_with(|| Box::new(ClassicGroup::new(Arc::clone(&self.id))))
    }

    fn consumer_or_new(&mut self) -> &mut ConsumerGroup {
        self.consumer
            .get_or_insert_with(|| Box::new(ConsumerGroup::new(Arc::clone(&self.id))))
    }

    /// Drops the state of a protocol that has nothing stored and nothing pending.
    fn drop_blank(&mut self) {
        self.drop_blank_classic();
        self.drop_blank_consumer();
    }

    fn drop_blank_classic(&mut self) {
        if self.classic.as_ref().is_some_and(|it| !it.is_known()) {
            self.classic = None;
        }
    }

    fn drop_blank_consumer(&mut self) {
        if self.consumer.as_ref().is_some_and(|it| it.is_gone()) {
            self.consumer = None;
        }
    }

    /// Whether the group exists in Kafka's sense, which includes groups that only have offsets.
    fn exists(&self) -> bool {
        self.classic.is_some() || self.consumer.is_some() || !self.offsets.is_empty()
    }

    fn not_found(&self, what: &str) -> GroupError {
        GroupError::GroupIdNotFound(if self.exists() {
            format!("Group {} is not a {what}.", self.id)
        } else {
            format!("Group {} not found.", self.id)
        })
    }

    fn describe_classic(&self) -> Result<ClassicDescription, GroupError> {
        match (&self.consumer, &self.classic) {
            (Some(_), _) => Err(self.not_found("classic group")),
            (None, Some(classic)) => Ok(classic.describe()),
            (None, None) if self.exists() => Ok(ClassicDescription {
                state: "Empty",
                protocol_type: Arc::default(),
                protocol: Arc::default(),
                members: Vec::new(),
            }),
            (None, None) => Err(self.not_found("classic group")),
        }
    }

    fn summary(&self) -> Option<Summary> {
        match (&self.consumer, &self.classic) {
            (Some(consumer), _) => Some(consumer.summary()),
            (None, Some(classic)) => Some(classic.summary()),
            (None, None) => self.exists().then(|| Summary {
                group_id: Arc::clone(&self.id),
                protocol_type: Arc::default(),
                state: "Empty",
                group_type: "classic",
            }),
        }
    }

    /// Returns the tombstones for the group metadata, excluding offsets.
    fn own_tombstones(&self) -> Vec<Record> {
        let mut records = match &self.consumer {
            Some(consumer) => consumer.tombstones(),
            None => Vec::new(),
        };
        records.extend(self.classic_tombstone());
        records
    }

    fn classic_tombstone(&self) -> Option<Record> {
        let classic = self.classic.as_ref()?;
        classic.is_stored().then(|| Record::ClassicGroup {
            group: Arc::clone(&self.id),
            value: None,
        })
    }
}
