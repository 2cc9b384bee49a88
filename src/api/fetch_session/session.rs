//! One fetch session: its partitions in the order in which they are served, and what the client
//! was last told of each.
//!
//! Owned by the cache in `fetch_session`. Invariant: `places` and `entries` hold the same
//! partitions.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use milena_actors::partition::replica_watch::ReplicaWatch;
use milena_wire::model::{ErrorCode, LeaderEpoch, Moment, Offset, TopicId};
use milena_wire::protocol::TopicKey;

/// A partition as the request names it: its topic by name before Fetch v13, by id since.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct PartitionKey {
    /// The topic.
    pub topic: TopicKey,
    /// The partition's index.
    pub partition: i32,
}

impl PartitionKey {
    /// A partition of a topic that is named by its id.
    pub(super) fn of_id(topic: TopicId, partition: i32) -> PartitionKey {
        let topic = TopicKey::Id(topic);
        PartitionKey { topic, partition }
    }
}

/// What is asked of one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartitionAsk {
    /// The leader epoch the client believes in; `LeaderEpoch::NONE` when it does not say.
    pub current_leader_epoch: LeaderEpoch,
    /// Where to read from. Unchecked: it may be negative.
    pub fetch_offset: Offset,
    /// The epoch of the last record the client has; `LeaderEpoch::NONE` when it does not say.
    pub last_fetched_epoch: LeaderEpoch,
    /// A follower's log start offset; `Offset::NONE` from consumers.
    pub log_start_offset: Offset,
    /// The most bytes wanted of this partition.
    pub max_bytes: i32,
}

/// What came of reading one partition.
#[derive(Debug, Clone, Copy)]
pub struct PartitionOutcome {
    /// How many bytes of records the answer carries.
    pub records_bytes: usize,
    /// The answer's high watermark.
    pub high_watermark: Offset,
    /// The answer's log start offset.
    pub log_start_offset: Offset,
    /// The answer's error.
    pub error: ErrorCode,
    /// Whether the answer must be sent whatever else: it names a preferred replica or a diverging
    /// epoch.
    pub redirects: bool,
    /// The partition tells when there is more: it need not be read before.
    pub is_watched: bool,
}

#[derive(Debug)]
struct Entry {
    key: PartitionKey,
    ask: PartitionAsk,
    /// What the client was told last; `Offset::NONE` makes the next answer differ.
    high_watermark: Offset,
    log_start_offset: Offset,
}

/// One session.
#[derive(Debug)]
pub(super) struct Session {
    pub(super) privileged: bool,
    pub(super) uses_topic_ids: bool,
    pub(super) created: Moment,
    pub(super) used: Moment,
    /// The epoch the next request must carry.
    pub(super) epoch: i32,
    /// By place in the order of service.
    entries: BTreeMap<u64, Entry>,
    places: HashMap<PartitionKey, u64>,
    next_place: u64,
    /// Through it partitions tell of news, if the session is a follower's.
    pub(super) watch: Option<ReplicaWatch>,
    /// With a watch: the places of those that are to be read.
    due: BTreeSet<u64>,
}

impl Session {
    pub(super) fn new(privileged: bool, uses_topic_ids: bool, now: Moment) -> Session {
        Session {
            privileged,
            uses_topic_ids,
            created: now,
            used: now,
            epoch: 0,
            entries: BTreeMap::new(),
            places: HashMap::new(),
            next_place: 0,
            watch: None,
            due: BTreeSet::new(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// What to read, in the order of service.
    pub(super) fn asks(&self) -> Vec<(PartitionKey, PartitionAsk)> {
        let ask = |entry: &Entry| (entry.key.clone(), entry.ask);
        match &self.watch {
            None => self.entries.values().map(ask).collect(),
            Some(_) => {
                let due = self.due.iter().filter_map(|place| self.entries.get(place));
                due.map(ask).collect()
            }
        }
    }

    /// A partition has news: what to read of it, unless it is to be read anyway.
    pub(super) fn note_news(&mut self, key: PartitionKey) -> Option<(PartitionKey, PartitionAsk)> {
        let place = self.places.get(&key)?;
        let entry = self.entries.get(place)?;
        self.due.insert(*place).then_some((key, entry.ask))
    }

    /// Changes what is asked, adds partitions at the end, forgets others.
    pub(super) fn update(
        &mut self,
        asks: &[(PartitionKey, PartitionAsk)],
        forgotten: &[PartitionKey],
    ) {
        for (key, ask) in asks {
            let place = self.places.get(key).copied();
            match place.and_then(|place| Some((place, self.entries.get_mut(&place)?))) {
                Some((place, entry)) => {
                    entry.ask = *ask;
                    self.note_due(place, true);
                }
                None => self.add(key.clone(), *ask, None),
            }
        }
        for key in forgotten {
            if let Some(place) = self.places.remove(key) {
                self.entries.remove(&place);
                self.due.remove(&place);
            }
        }
    }

    fn note_due(&mut self, place: u64, is_due: bool) {
        if self.watch.is_none() {
            return;
        }
        match is_due {
            true => self.due.insert(place),
            false => self.due.remove(&place),
        };
    }

    /// Adds a partition that the session does not have yet, and what its client was told of it.
    pub(super) fn add(
        &mut self,
        key: PartitionKey,
        ask: PartitionAsk,
        told: Option<&PartitionOutcome>,
    ) {
        let key = detached(key);
        let entry = Entry {
            key: key.clone(),
            ask,
            high_watermark: told.map_or(Offset::NONE, |outcome| outcome.high_watermark),
            log_start_offset: told.map_or(Offset::NONE, |outcome| outcome.log_start_offset),
        };
        let place = self.take_place();
        self.places.insert(key, place);
        self.entries.insert(place, entry);
        self.note_due(place, told.is_none_or(|outcome| !outcome.is_watched));
    }

    /// Notes what came of reading a partition; tells whether its client must hear of it. Who got
    /// data goes to the end, so that small limits serve everybody in turn.
    pub(super) fn finish(&mut self, key: &PartitionKey, outcome: &PartitionOutcome) -> bool {
        let Some(place) = self.places.get(key).copied() else {
            return false;
        };
        let Some(entry) = self.entries.get_mut(&place) else {
            return false;
        };
        let failed = outcome.error != ErrorCode::None;
        let news = outcome.records_bytes > 0
            || outcome.redirects
            || failed
            || entry.high_watermark != outcome.high_watermark
            || entry.log_start_offset != outcome.log_start_offset;
        // After an error the client must hear of the partition again once it is well.
        entry.high_watermark = if failed {
            Offset::NONE
        } else {
            outcome.high_watermark
        };
        entry.log_start_offset = outcome.log_start_offset;
        self.note_due(place, !outcome.is_watched);
        if outcome.records_bytes > 0 {
            self.move_to_end(place);
        }
        news
    }

    fn move_to_end(&mut self, place: u64) {
        if let Some(entry) = self.entries.remove(&place) {
            let end = self.take_place();
            self.places.insert(entry.key.clone(), end);
            self.entries.insert(end, entry);
            if self.due.remove(&place) {
                self.due.insert(end);
            }
        }
    }

    fn take_place(&mut self) -> u64 {
        let place = self.next_place;
        self.next_place = self.next_place.wrapping_add(1);
        place
    }
}

/// A name is a slice of the request's frame; kept as it is it would keep all of the frame.
fn detached(key: PartitionKey) -> PartitionKey {
    match key.topic {
        TopicKey::Id(_) => key,
        TopicKey::Name(name) => PartitionKey {
            topic: TopicKey::Name(name.as_str().into()),
            partition: key.partition,
        },
    }
}
