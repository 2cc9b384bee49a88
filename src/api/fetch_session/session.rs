//! One fetch session: its partitions in read order, and the offsets last sent to the client.
//!
//! Owned by the session cache. Invariant: `places` and `entries` hold the same partitions.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use milena_actors::partition::session_watch::SessionWatch;
use milena_wire::model::{ErrorCode, LeaderEpoch, Moment, Offset, TopicId};
use milena_wire::protocol::TopicKey;

/// A consumer's session reads all its partitions this often. That reports what partitions do not
/// notify it of: a revoked permission, an expired leader lease, or new offsets without new records.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// A partition as the request identifies it: by topic name before Fetch v13, by topic id from then
/// on.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct PartitionKey {
    pub topic: TopicKey,
    pub partition: i32,
}

impl PartitionKey {
    pub(super) fn of_id(topic: TopicId, partition: i32) -> PartitionKey {
        let topic = TopicKey::Id(topic);
        PartitionKey { topic, partition }
    }
}

/// The fetch parameters of one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FetchParams {
    /// The leader epoch known to the client, or `LeaderEpoch::NONE`.
    pub current_leader_epoch: LeaderEpoch,
    /// The offset to read from. It is not validated and may be negative.
    pub fetch_offset: Offset,
    /// The epoch of the client's last record, or `LeaderEpoch::NONE`.
    pub last_fetched_epoch: LeaderEpoch,
    /// A follower's log start offset; `Offset::NONE` from consumers.
    pub log_start_offset: Offset,
    pub max_bytes: i32,
}

/// The result of reading one partition, as far as the session needs it.
#[derive(Debug, Clone, Copy)]
pub struct PartitionOutcome {
    /// The size of the records in the response.
    pub records_bytes: usize,
    pub high_watermark: Offset,
    pub log_start_offset: Offset,
    pub error: ErrorCode,
    /// Whether the result has a preferred read replica or a diverging epoch, and so must be sent.
    pub redirects: bool,
    /// The partition will notify the session of changes, and need not be read until then.
    pub is_watched: bool,
}

#[derive(Debug)]
struct Entry {
    key: PartitionKey,
    params: FetchParams,
    /// The value last sent to the client. `Offset::NONE` forces the partition into the next
    /// response.
    high_watermark: Offset,
    log_start_offset: Offset,
}

#[derive(Debug)]
pub(super) struct Session {
    pub(super) privileged: bool,
    pub(super) uses_topic_ids: bool,
    pub(super) created: Moment,
    pub(super) used: Moment,
    /// The epoch the next request must carry.
    pub(super) epoch: i32,
    /// The partitions, keyed by position in the read order.
    entries: BTreeMap<u64, Entry>,
    places: HashMap<PartitionKey, u64>,
    next_place: u64,
    /// The channel through which partitions report changes.
    pub(super) watch: Option<SessionWatch>,
    /// With a watch: the positions of the partitions that must be read.
    due: BTreeSet<u64>,
    /// When all partitions were last made due.
    refreshed: Moment,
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
            refreshed: now,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns the partitions to read, in read order.
    pub(super) fn to_read(&self) -> Vec<(PartitionKey, FetchParams)> {
        let params = |entry: &Entry| (entry.key.clone(), entry.params);
        match &self.watch {
            None => self.entries.values().map(params).collect(),
            Some(_) => self
                .due
                .iter()
                .filter_map(|place| self.entries.get(place))
                .map(params)
                .collect(),
        }
    }

    /// Returns the high watermark that the client last received for a partition.
    pub(super) fn sent_high_watermark(&self, key: &PartitionKey) -> Option<Offset> {
        let entry = self.entries.get(self.places.get(key)?)?;
        Some(entry.high_watermark)
    }

    /// Starts, continues or ends the watch of a consumer's session at the start of a fetch.
    pub(super) fn update_consumer_watch(&mut self, is_watching: bool, now: Moment) {
        if !is_watching {
            self.watch = None;
            self.due.clear();
        } else if self.watch.is_none() || now.since(self.refreshed) >= REFRESH_INTERVAL {
            self.watch.get_or_insert_default();
            self.refresh(now);
        }
    }

    /// Makes every partition due, whether or not it has reported a change.
    pub(super) fn refresh(&mut self, now: Moment) {
        if self.watch.is_some() {
            self.due = self.entries.keys().copied().collect();
        }
        self.refreshed = now;
    }

    /// Marks a partition as changed. Returns its fetch parameters unless it was already due.
    pub(super) fn mark_changed(
        &mut self,
        key: PartitionKey,
    ) -> Option<(PartitionKey, FetchParams)> {
        let place = self.places.get(&key)?;
        let entry = self.entries.get(place)?;
        self.due.insert(*place).then_some((key, entry.params))
    }

    /// Applies an incremental request: updates partitions, appends new ones and removes forgotten
    /// ones.
    pub(super) fn update(
        &mut self,
        updates: &[(PartitionKey, FetchParams)],
        forgotten: &[PartitionKey],
    ) {
        for (key, params) in updates {
            let place = self.places.get(key).copied();
            match place.and_then(|place| Some((place, self.entries.get_mut(&place)?))) {
                Some((place, entry)) => {
                    entry.params = *params;
                    self.note_due(place, true);
                }
                None => self.add(key.clone(), *params, None),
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
        if is_due {
            self.due.insert(place);
        } else {
            self.due.remove(&place);
        }
    }

    /// Appends a new partition. `sent` is the result that the client has already received, if any.
    pub(super) fn add(
        &mut self,
        key: PartitionKey,
        params: FetchParams,
        sent: Option<&PartitionOutcome>,
    ) {
        let key = detached(key);
        let entry = Entry {
            key: key.clone(),
            params,
            high_watermark: sent.map_or(Offset::NONE, |outcome| outcome.high_watermark),
            log_start_offset: sent.map_or(Offset::NONE, |outcome| outcome.log_start_offset),
        };
        let place = self.take_place();
        self.places.insert(key, place);
        self.entries.insert(place, entry);
        self.note_due(place, sent.is_none_or(|outcome| !outcome.is_watched));
    }

    /// Records the result of a read, and returns whether the response must include the partition. A
    /// partition that returned data moves to the end, so that all partitions get a turn under a
    /// small limit.
    pub(super) fn finish(&mut self, key: &PartitionKey, outcome: &PartitionOutcome) -> bool {
        let Some(place) = self.places.get(key).copied() else {
            return false;
        };
        let Some(entry) = self.entries.get_mut(&place) else {
            return false;
        };
        let failed = outcome.error != ErrorCode::None;
        let changed = outcome.records_bytes > 0
            || outcome.redirects
            || failed
            || entry.high_watermark != outcome.high_watermark
            || entry.log_start_offset != outcome.log_start_offset;
        // After an error, the partition must be included again when it recovers.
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
        changed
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

/// Copies the topic name, because a slice would keep the whole request frame alive.
fn detached(key: PartitionKey) -> PartitionKey {
    match key.topic {
        TopicKey::Id(_) => key,
        TopicKey::Name(name) => PartitionKey {
            topic: TopicKey::Name(name.as_str().into()),
            partition: key.partition,
        },
    }
}
