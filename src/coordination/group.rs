//! The state machine of one group: its members, whatever its type, and its committed offsets.
//!
//! `actors::groups::group` drives a [`Group`], which dispatches each request to [`classic`],
//! [`consumer`] or [`offsets`] and migrates between the two protocols (KIP-848). Invariant: hard
//! state changes only in `replay`, so it equals the result of replaying the log.

pub mod classic;
pub mod consumer;
mod decisions;
mod epochs;
mod footprint;
mod history;
mod interface;
mod kind;
mod membership;
mod migration;
mod offset_requests;
pub mod offsets;
mod removals;
mod sessions;
pub mod share;
mod sizes;
pub mod streams;
#[cfg(test)]
mod tests;
mod topic_cache;

use std::collections::BTreeSet;
use std::sync::Arc;

use self::interface::Membership;
use milena_wire::model::{Moment, Offset, ProducerId, Recent, Timestamp};
use milena_wire::protocol::consumer_offsets::{GroupRecord, Record};

use classic::ClassicGroup;
use consumer::ConsumerGroup;
use decisions::{Decision, MemberLabel};
use footprint::Footprint;
pub use footprint::Requester;
use kind::{Kind, Kinds};
use migration::Migration;
use offsets::CommittedOffsets;
use removals::Removals;
use share::ShareGroup;
use streams::StreamsGroup;

use super::config::GroupConfig;
use super::messages::{ClassicDescription, GroupError, Reply, Request, Summary};
use super::topic_watch::Interests;
use super::topics::Topics;
use super::work::Outcome;
use super::{GroupStep, Now, Step, Ticket};

/// A group of any type. A group without members, offsets or records ([`Group::is_gone`]) is
/// equivalent to one that never existed.
pub struct Group {
    id: Arc<str>,
    config: Arc<GroupConfig>,
    kinds: Kinds,
    migration: Migration,
    offsets: CommittedOffsets,
    footprint: Footprint,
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
            kinds: Kinds::default(),
            migration: Migration::default(),
            offsets: CommittedOffsets::default(),
            footprint: Footprint::default(),
            removals: Removals::default(),
            decisions: Recent::default(),
            loaded: None,
        }
    }

    pub fn committed_offsets(&self) -> &CommittedOffsets {
        &self.offsets
    }

    /// Returns the topics that the current members subscribe to. A share group returns none,
    /// because it commits no offsets.
    pub fn consumed_topics(&self) -> BTreeSet<Arc<str>> {
        let kind = self.kinds.current().filter(|kind| !kind.is_empty());
        kind.map(Membership::consumed_topics).unwrap_or_default()
    }

    pub fn member_count(&self) -> usize {
        self.kinds.current().map_or(0, Membership::member_count)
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
    ) -> GroupStep {
        self.debug_assert_invariants();
        let step = match request {
            Request::Join(join) => {
                let id = join.member_id.clone();
                let client = join.client.clone();
                let label = || MemberLabel::new(&id, &client);
                let step = self.join(now, join, ticket, topics);
                self.record_rejected_join(now, label, &step);
                step
            }
            Request::Sync(sync) => self.sync(now, sync, ticket, topics).widen(),
            Request::Heartbeat(identity) => self.heartbeat(now, identity, ticket).widen(),
            Request::Leave(leaving) => self.leave(now, leaving, ticket, topics).widen(),
            Request::ConsumerHeartbeat(heartbeat) => {
                let step = self.consumer_heartbeat(now, &heartbeat, ticket, topics);
                let label = || MemberLabel::new(&heartbeat.member_id, &heartbeat.client);
                self.record_rejected_join(now, label, &step);
                step
            }
            Request::Share(request) => self.handle_share(now, request, ticket, topics),
            Request::CommitOffsets(request) => {
                self.commit_offsets(now, &request, ticket, topics).widen()
            }
            Request::FetchOffsets(request) => Step::reply(
                ticket,
                Reply::FetchOffsets(self.fetch_offsets(&request, topics)),
            ),
            Request::DeleteOffsets(requested) => self.delete_offsets(&requested, ticket).widen(),
            Request::DescribeClassic => {
                Step::reply(ticket, Reply::DescribeClassic(self.describe_classic()))
            }
            Request::DescribeConsumer => {
                let description = match self.kinds.get::<ConsumerGroup>() {
                    Some(consumer) => Ok(consumer.describe(&self.config)),
                    None => Err(self.not_found("consumer group")),
                };
                Step::reply(ticket, Reply::DescribeConsumer(description))
            }
            Request::StreamsHeartbeat(heartbeat) => {
                self.streams_heartbeat(now, &heartbeat, ticket, topics)
            }
            Request::DescribeStreams => Step::reply(
                ticket,
                Reply::DescribeStreams(self.describe_streams(topics)),
            ),
            Request::Summarize => Step::reply(ticket, Reply::Summarize(self.summary())),
            Request::Delete => self
                .delete_share_group(now, ticket, topics)
                .unwrap_or_else(|| self.delete(now, ticket)),
            Request::Explain => Step::reply(ticket, self.explain_reply(self.explain(now), topics)),
        };
        self.finish_step(now, step)
    }

    /// Handles a request that the caller has refused for lack of memory.
    pub fn handle_refused(&mut self, now: Now, request: &Request) -> GroupStep {
        let step = match (request, self.kinds.get_mut::<ClassicGroup>()) {
            (Request::Join(join), Some(group)) => {
                group.handle_join_refused(now, &join.member_id).widen()
            }
            _ => Step::none(),
        };
        self.finish_step(now, step)
    }

    /// Handles the outcome of work that an earlier step requested.
    pub fn handle_outcome(&mut self, now: Now, outcome: Outcome, topics: &dyn Topics) -> GroupStep {
        let step = match self.kinds.current_mut() {
            Some(kind) => kind.handle_outcome(now, &self.config, outcome, topics),
            None => Step::none(),
        };
        self.finish_step(now, step)
    }

    fn debug_assert_invariants(&self) {
        if cfg!(debug_assertions)
            && let Some(kind) = self.kinds.current()
        {
            kind.assert_invariants();
        }
    }

    fn finish_step(&mut self, now: Now, step: GroupStep) -> GroupStep {
        self.collect_decisions(now);
        // The state of a new type stays empty until the step's records are replayed.
        if step.records.is_empty() {
            self.kinds.drop_gone();
        }
        step
    }

    /// Handles one expired deadline. If more are due, [`Group::next_timeout`] is still at or before
    /// `now` afterwards.
    pub fn handle_timeout(&mut self, now: Now, topics: &dyn Topics) -> GroupStep {
        let is_due = |at: Option<Moment>| at.is_some_and(|at| at <= now.moment);
        let due = self
            .kinds
            .all_mut()
            .find(|kind| is_due(kind.next_timeout()));
        if let Some(kind) = due {
            let step = kind.handle_timeout(now, &self.config, topics);
            self.take_planned_downgrade();
            return self.finish_step(now, step);
        }
        if is_due(self.removals.next_timeout()) {
            self.remove_more(now, topics)
        } else {
            Step::none()
        }
    }

    /// Returns the topics and regexes for which [`Group::handle_topics_changed`] must be called.
    pub fn interests(&self) -> Interests {
        let mut interests = self
            .kinds
            .current()
            .map(Membership::interests)
            .unwrap_or_default();
        let topics = &mut interests.topics;
        topics.extend(self.offsets.names().cloned());
        topics.sort();
        topics.dedup();
        topics.shrink_to_fit();
        interests
    }

    /// Handles created, expanded or deleted topics. `topics` is the current metadata. `deleted`
    /// lists the deleted topics, including those that have been recreated since.
    pub fn handle_topics_changed(
        &mut self,
        now: Now,
        topics: &dyn Topics,
        deleted: &[Arc<str>],
    ) -> GroupStep {
        self.queue_deleted_topics(now, deleted);
        let step = match self.kinds.current_mut() {
            Some(kind) => kind.handle_topics_changed(now, &self.config, topics),
            None => Step::none(),
        };
        self.collect_decisions(now);
        step
    }

    /// Starts the members' sessions. Called once all records are loaded.
    pub fn handle_loaded(&mut self, now: Now) -> GroupStep {
        self.loaded = self.exists().then_some(now.wall);
        // A release that skipped the records of an unknown type may have reused their group id.
        let mut step = Step::append(self.kinds.replaced_tombstones());
        if let Some(kind) = self.kinds.current_mut() {
            step = step.then(kind.handle_loaded(now, &self.config));
        }
        self.collect_decisions(now);
        step
    }

    /// Rolls back the soft state of the last step after its append failed. Pending requests get a
    /// retriable error.
    pub fn handle_append_failed(&mut self, now: Now) -> GroupStep {
        self.record_append_failure(now);
        let mut step = self.removals.handle_append_failed(now);
        step = step.then(self.drop_migration(now).widen());
        if let Some(kind) = self.kinds.current_mut() {
            step = step.then(kind.handle_append_failed(now, &self.config));
        }
        self.collect_decisions(now);
        step = step.then(self.cancel_change_to_classic().widen());
        self.kinds.drop_gone();
        step
    }

    /// Returns when [`Group::handle_timeout`] must be called next.
    pub fn next_timeout(&self) -> Option<Moment> {
        let kinds = self.kinds.all().filter_map(Membership::next_timeout);
        kinds.chain(self.removals.next_timeout()).min()
    }

    /// Applies a record to the hard state. The record must belong to this group.
    pub fn replay(&mut self, record: &GroupRecord) {
        self.footprint.replay(record);
        let id = &self.id;
        let is_tombstone = record.is_tombstone();
        match record {
            GroupRecord::Base(Record::Offset {
                topic,
                partition,
                value,
                ..
            }) => self.offsets.replay(topic, *partition, value.as_ref()),
            GroupRecord::Base(Record::ClassicGroup { value, .. }) => {
                let create = || ClassicGroup::new(Arc::clone(id));
                self.kinds.replay(is_tombstone, create, |classic| {
                    classic.replay(value.as_ref())
                });
                if !is_tombstone {
                    self.finish_downgrade();
                }
            }
            GroupRecord::Streams(record) => {
                let create = || StreamsGroup::new(Arc::clone(id));
                self.kinds
                    .replay(is_tombstone, create, |streams| streams.replay(record));
            }
            GroupRecord::Base(record) => self.replay_consumer(record),
            GroupRecord::Share(record) => {
                let create = || ShareGroup::new(Arc::clone(id));
                self.kinds
                    .replay(is_tombstone, create, |share| share.replay(record));
            }
        }
    }

    /// Applies a transactional record at log offset `at`. Only offset commits can be transactional.
    pub fn replay_in(&mut self, producer: ProducerId, at: Offset, record: &GroupRecord) {
        if let GroupRecord::Base(Record::Offset {
            topic,
            partition,
            value,
            ..
        }) = record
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
        self.kinds.kind().is_none() && self.offsets.is_empty() && self.removals.is_idle()
    }

    /// Returns a snapshot of the hard state for comparison.
    #[cfg(test)]
    fn hard_state(&self) -> impl PartialEq + std::fmt::Debug + use<> {
        (
            self.offsets.to_records(&self.id),
            self.offsets.pending(),
            self.kinds.find().and_then(ClassicGroup::to_record),
            self.kinds.find().map(ConsumerGroup::hard_state),
            self.kinds.find().map(ShareGroup::hard_state),
            self.kinds.find().map(StreamsGroup::hard_state),
        )
    }

    /// Whether the group exists in Kafka's sense, which includes groups that only have offsets.
    fn exists(&self) -> bool {
        self.kinds.kind().is_some() || !self.offsets.is_empty()
    }

    fn not_found(&self, what: &str) -> GroupError {
        GroupError::GroupIdNotFound(if self.exists() {
            format!("Group {} is not a {what}.", self.id)
        } else {
            format!("Group {} not found.", self.id)
        })
    }

    fn describe_classic(&self) -> Result<ClassicDescription, GroupError> {
        match self.kinds.kind() {
            Some(Kind::Classic(classic)) => Ok(classic.describe()),
            None if self.exists() => Ok(ClassicDescription {
                state: "Empty",
                protocol_type: Arc::default(),
                protocol: Arc::default(),
                members: Vec::new(),
            }),
            _ => Err(self.not_found("classic group")),
        }
    }

    fn summary(&self) -> Option<Summary> {
        match self.kinds.current() {
            Some(kind) => Some(kind.summary()),
            None => self.exists().then(|| Summary {
                group_id: Arc::clone(&self.id),
                protocol_type: Arc::default(),
                state: "Empty",
                group_type: "classic",
            }),
        }
    }

    /// Returns the tombstones for the group metadata, excluding offsets.
    fn own_tombstones(&self) -> Vec<GroupRecord> {
        self.kinds.all().flat_map(Membership::tombstones).collect()
    }
}
