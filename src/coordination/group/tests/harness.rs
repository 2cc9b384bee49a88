//! The harness for whole-group tests. It acts as the group actor with a synchronous log, and checks
//! that every request gets exactly one reply.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::config::GroupConfig;
use crate::group::Group;
use crate::messages::{
    CommitOffset, CommitOffsets, FetchOffsets, FetchedOffset, GroupError, Identity, Reply, Request,
};
use crate::topics::{TopicMetadata, Topics};
use crate::work::{Outcome, Work};
use crate::{GroupStep, Now, Ticket};
use milena_wire::model::deleted_topics::alias;
use milena_wire::model::{LeaderEpoch, Moment, Offset, ProducerId, Timestamp, TopicId, Uuid};
use milena_wire::protocol::consumer_offsets::{Decoder, GroupRecord};

/// Topic metadata that a test can change.
#[derive(Debug, Default)]
pub(crate) struct Cluster {
    topics: RefCell<BTreeMap<Arc<str>, (TopicId, i32)>>,
    /// The deleted topics that can be restored, with their names.
    pub(crate) retained: RefCell<Vec<(TopicId, String)>>,
    version: RefCell<i64>,
}

impl Cluster {
    /// Creates or expands a topic. The topic id is `id` repeated.
    pub(crate) fn put(&self, name: &str, id: u8, partitions: i32) {
        let facts = (Uuid([id; 16]), partitions);
        self.topics.borrow_mut().insert(Arc::from(name), facts);
        *self.version.borrow_mut() += 1;
    }

    /// Deletes a topic so that `put` can restore it.
    pub(crate) fn retain(&self, name: &str) {
        let id = self.by_name(name).unwrap().id;
        self.retained.borrow_mut().push((id, name.to_owned()));
        self.remove(name);
    }

    pub(crate) fn remove(&self, name: &str) {
        self.topics.borrow_mut().remove(name);
        *self.version.borrow_mut() += 1;
    }
}

impl Topics for Cluster {
    fn by_name(&self, name: &str) -> Option<TopicMetadata> {
        let topics = self.topics.borrow();
        let (name, (id, partitions)) = topics.get_key_value(name)?;
        Some(TopicMetadata {
            id: *id,
            name: Arc::clone(name),
            partitions: *partitions,
            racks: Vec::new(),
        })
    }

    fn by_id(&self, id: &TopicId) -> Option<TopicMetadata> {
        let topics = self.topics.borrow();
        let name = topics.iter().find(|(_, (its, _))| its == id)?.0.clone();
        drop(topics);
        self.by_name(&name)
    }

    fn state_name(&self, id: &TopicId) -> Option<Arc<str>> {
        let is_retained = self.retained.borrow().iter().any(|topic| topic.0 == *id);
        let live = self.by_id(id).map(|topic| topic.name);
        live.or_else(|| is_retained.then(|| alias(*id).into()))
    }

    fn last_deleted_as(&self, name: &str) -> Option<TopicId> {
        Some(
            self.retained
                .borrow()
                .iter()
                .rfind(|topic| topic.1 == name)?
                .0,
        )
    }

    fn for_each_name(&self, visit: &mut dyn FnMut(&Arc<str>)) {
        self.topics.borrow().keys().for_each(visit);
    }

    fn version(&self) -> i64 {
        *self.version.borrow()
    }
}

/// A group with its log and its pending requests.
pub(crate) struct Harness {
    pub(crate) group: Group,
    pub(crate) config: Arc<GroupConfig>,
    pub(crate) cluster: Cluster,
    pub(crate) log: Vec<GroupRecord>,
    /// The producers of transactional records, by log index.
    transactions: BTreeMap<usize, ProducerId>,
    /// Transaction markers: the log index they precede, the producer, and whether they commit.
    ends: Vec<(usize, ProducerId, bool)>,
    pub(crate) moment: Moment,
    pub(crate) wall: Timestamp,
    tickets: u64,
    pub(crate) waiting: BTreeSet<Ticket>,
    /// Makes the next append fail.
    pub(crate) fail_next_append: bool,
    /// Replies that the test has not taken yet.
    pub(crate) replies: BTreeMap<Ticket, Reply>,
    /// Work that has started and has no outcome yet.
    pub(crate) work: Vec<Work>,
}

pub(crate) const GROUP: &str = "g";

impl Harness {
    pub(crate) fn new(config: GroupConfig) -> Harness {
        let config = Arc::new(config);
        Harness {
            group: Group::new(Arc::from(GROUP), Arc::clone(&config)),
            config,
            cluster: Cluster::default(),
            log: Vec::new(),
            transactions: BTreeMap::new(),
            ends: Vec::new(),
            moment: Moment(1_000),
            wall: Timestamp(1_700_000_000_000),
            tickets: 0,
            waiting: BTreeSet::new(),
            fail_next_append: false,
            replies: BTreeMap::new(),
            work: Vec::new(),
        }
    }

    pub(crate) fn now(&self) -> Now {
        Now {
            moment: self.moment,
            wall: self.wall,
        }
    }

    /// Sends a request whose reply may come later.
    pub(crate) fn send(&mut self, request: Request) -> Ticket {
        self.tickets += 1;
        let ticket = Ticket(self.tickets);
        self.waiting.insert(ticket);
        let step = self
            .group
            .handle(self.now(), request, ticket, &self.cluster);
        self.store(step);
        self.run();
        ticket
    }

    /// Sends a request and returns its immediate reply.
    pub(crate) fn call(&mut self, request: Request) -> Reply {
        let ticket = self.send(request);
        self.replies
            .remove(&ticket)
            .expect("the reply is immediate")
    }

    /// Sends a request and fails the append of its records, if it has any.
    pub(crate) fn send_with_failed_append(&mut self, request: Request) -> Ticket {
        self.tickets += 1;
        let ticket = Ticket(self.tickets);
        self.waiting.insert(ticket);
        let step = self
            .group
            .handle(self.now(), request, ticket, &self.cluster);
        self.fail_append(step);
        ticket
    }

    /// Fails the append of a step's records.
    pub(crate) fn fail_append(&mut self, step: GroupStep) {
        if step.records.is_empty() {
            return self.store(step);
        }
        let failed = Reply::Failed(GroupError::CoordinatorNotAvailable);
        for (ticket, _) in step.replies {
            self.deliver_reply(ticket, failed.clone());
        }
        let step = self.group.handle_append_failed(self.now());
        self.store(step);
        self.run();
    }

    /// Advances the clock, handling each deadline at its own time.
    pub(crate) fn pass(&mut self, time: Duration) {
        let end = self.moment + time;
        while let Some(due) = self.group.next_timeout().filter(|due| *due <= end) {
            self.go_to(due.max(self.moment));
            self.run();
        }
        self.go_to(end);
    }

    fn go_to(&mut self, moment: Moment) {
        let passed = moment.since(self.moment).as_millis();
        self.wall.0 += i64::try_from(passed).unwrap();
        self.moment = moment;
    }

    /// Handles all deadlines that are due.
    pub(crate) fn run(&mut self) {
        for _ in 0..1_000 {
            if self.group.next_timeout().is_none_or(|at| at > self.moment) {
                return;
            }
            let step = self.group.handle_timeout(self.now(), &self.cluster);
            self.store(step);
        }
        panic!("the group keeps producing immediate deadlines");
    }

    pub(crate) fn expire(&mut self) {
        let step = self.group.handle_expiry(self.now());
        self.store(step);
        self.run();
    }

    pub(crate) fn delete_topics(&mut self, names: &[&str]) {
        names.iter().for_each(|name| self.cluster.remove(name));
        self.topics_changed(names);
    }

    pub(crate) fn topics_changed(&mut self, deleted: &[&str]) {
        let deleted: Vec<Arc<str>> = deleted.iter().copied().map(Arc::from).collect();
        let now = self.now();
        let step = self
            .group
            .handle_topics_changed(now, &self.cluster, &deleted);
        self.store(step);
        self.run();
    }

    /// Simulates a coordinator change: fails pending requests and reloads the group from its log.
    pub(crate) fn reload(&mut self) {
        for ticket in std::mem::take(&mut self.waiting) {
            self.replies
                .insert(ticket, Reply::Failed(GroupError::NotCoordinator));
        }
        self.work.clear();
        self.group = self.replayed();
        let step = self.group.handle_loaded(self.now());
        self.store(step);
        self.run();
    }

    /// Appends and replays a step's records, and delivers its replies.
    pub(crate) fn store(&mut self, step: GroupStep) {
        if self.fail_next_append && !step.records.is_empty() {
            self.fail_next_append = false;
            return self.fail_append(step);
        }
        for record in step.records {
            let at = self.log.len();
            // The decoded record must equal the one that is replayed directly.
            let encoded = record.encode().unwrap();
            let read = Decoder::default()
                .decode_any(&encoded.key, encoded.value.as_deref())
                .unwrap();
            assert_eq!(read.as_ref(), Some(&record));
            match step.transaction {
                Some(producer) => {
                    self.transactions.insert(at, producer.id);
                    self.group.replay_in(producer.id, place(at), &record);
                }
                None => self.group.replay(&record),
            }
            self.log.push(record);
        }
        self.work.extend(step.work);
        for (ticket, reply) in step.replies {
            self.deliver_reply(ticket, reply);
        }
    }

    /// Passes the outcome of requested work to the group.
    pub(crate) fn finish(&mut self, outcome: Outcome) {
        let step = self
            .group
            .handle_outcome(self.now(), outcome, &self.cluster);
        self.store(step);
        self.run();
    }

    /// Writes a transaction marker.
    pub(crate) fn end_transaction(&mut self, producer: ProducerId, committed: bool) {
        let at = self.log.len();
        self.ends.push((at, producer, committed));
        let marker = place(at) + -1;
        self.group.end_transaction(producer, marker, committed);
    }

    /// Returns a new group built by replaying the whole log.
    fn replayed(&self) -> Group {
        let mut group = Group::new(Arc::from(GROUP), Arc::clone(&self.config));
        let mut ends = self.ends.iter().peekable();
        for at in 0..=self.log.len() {
            while let Some((_, producer, committed)) = ends.next_if(|(end, ..)| *end == at) {
                group.end_transaction(*producer, place(at) + -1, *committed);
            }
            match (self.log.get(at), self.transactions.get(&at)) {
                (Some(record), Some(producer)) => group.replay_in(*producer, place(at), record),
                (Some(record), None) => group.replay(record),
                (None, _) => {}
            }
        }
        group
    }

    fn deliver_reply(&mut self, ticket: Ticket, reply: Reply) {
        let waited = self.waiting.remove(&ticket);
        assert!(waited, "{ticket:?} got a second reply: {reply:?}");
        self.replies.insert(ticket, reply);
    }

    /// Asserts that the hard state equals a replay of the log, and of the compacted log with and
    /// without its tombstones.
    pub(crate) fn assert_state_matches_log(&self) {
        let of = |log: &[GroupRecord]| replayed(log, &self.config).hard_state();
        let state = self.group.hard_state();
        let replayed = self.replayed().hard_state();
        assert_eq!(state, replayed, "the log is {:#?}", self.log);
        if !self.transactions.is_empty() {
            // Compaction of transactional records is covered by the log cleaner's tests.
            return;
        }
        let mut compacted = compact(&self.log);
        assert_eq!(state, of(&compacted), "compacted: {compacted:#?}");
        compacted.retain(|record| !record.is_tombstone());
        assert_eq!(state, of(&compacted), "without tombstones: {compacted:#?}");
    }

    pub(crate) fn commit(&mut self, offsets: &[(&str, i32, i64)]) -> Reply {
        self.call(Request::CommitOffsets(commit_by("", -1, offsets)))
    }

    pub(crate) fn fetch_all(&mut self) -> Vec<(String, i32, i64)> {
        let request = FetchOffsets {
            member: None,
            require_stable: false,
            wanted: None,
        };
        match self.call(Request::FetchOffsets(request)) {
            Reply::FetchOffsets(Ok(offsets)) => offsets.iter().map(short).collect(),
            other => panic!("{other:?}"),
        }
    }
}

/// Maps a log index to an offset, leaving a gap for a marker before each record.
fn place(at: usize) -> Offset {
    Offset(2 * i64::try_from(at).unwrap() + 1)
}

/// Converts a fetched offset to the tuple that tests compare.
pub(crate) fn short(offset: &FetchedOffset) -> (String, i32, i64) {
    (offset.topic.to_string(), offset.partition, offset.offset.0)
}

/// Builds an offset commit from a member.
pub(crate) fn commit_by(
    member_id: &str,
    generation: i32,
    offsets: &[(&str, i32, i64)],
) -> CommitOffsets {
    CommitOffsets {
        identity: Identity {
            member_id: Arc::from(member_id),
            instance_id: None,
            generation,
        },
        retention_ms: None,
        version: 9,
        transaction: None,
        transactional_id: None,
        offsets: offsets
            .iter()
            .map(|(topic, partition, offset)| CommitOffset {
                topic: Arc::from(*topic),
                topic_id: TopicId::ZERO,
                partition: *partition,
                offset: Offset(*offset),
                leader_epoch: LeaderEpoch::NONE,
                metadata: Arc::from(""),
            })
            .collect(),
    }
}

pub(crate) fn replayed(log: &[GroupRecord], config: &Arc<GroupConfig>) -> Group {
    let mut group = Group::new(Arc::from(GROUP), Arc::clone(config));
    log.iter().for_each(|record| group.replay(record));
    group
}

/// Keeps the last record of each key, in log order.
fn compact(log: &[GroupRecord]) -> Vec<GroupRecord> {
    let last: BTreeMap<_, usize> = log
        .iter()
        .enumerate()
        .map(|(at, record)| (record.encode().unwrap().key, at))
        .collect();
    let kept: BTreeSet<usize> = last.into_values().collect();
    kept.into_iter().map(|at| log[at].clone()).collect()
}
