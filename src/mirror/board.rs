//! What one broker has measured for one mirror. Fetchers write it, and reports read it.
//!
//! A fetch session omits the partitions that have not changed, so each response of a connection also
//! confirms its idle partitions. Invariant: a lag that no recent response confirms is unknown.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::status::{MirrorReport, Note};
use milena_actors::deletion_hold::DeletionHold;
use milena_actors::runtime::clock::Clock;
use milena_replication::PartitionKey;
use milena_wire::model::mirror::{Inventory, Progress};
use milena_wire::model::{Moment, Offset, Timestamp};

/// A response confirms the lag for this long.
const FRESH_FOR: Duration = Duration::from_secs(5);
/// A partition is stalled after this long without progress.
pub(crate) const STALLED_AFTER: Duration = Duration::from_secs(30);
/// The weight of the newest sample in the smoothed rates.
const SMOOTHING: f64 = 0.3;

/// Identifies the connection of a fetcher.
pub(crate) type ConnectionId = u64;

pub(crate) struct Board {
    clock: Clock,
    hold: DeletionHold,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    partitions: BTreeMap<PartitionKey, Entry>,
    connections: BTreeMap<ConnectionId, Connection>,
    next_connection: ConnectionId,
    /// Why the source's metadata is unavailable.
    source_error: Option<String>,
    /// The coordinator's notes, by subject.
    notes: BTreeMap<&'static str, Vec<Note>>,
    inventory: Option<Inventory>,
    bytes: u64,
    trend: Trend,
}

#[derive(Default)]
struct Trend {
    /// The time, the bytes and the lag of the previous sample.
    sample: Option<(Moment, u64, Option<i64>)>,
    bytes_per_second: Option<f64>,
    lag_decrease_per_second: Option<f64>,
}

#[derive(Default)]
struct Connection {
    contact: Option<Moment>,
    /// The wall-clock time of that contact, if the clock was right.
    contact_time: Option<Timestamp>,
    error: Option<String>,
    /// Whether it waits for a throttle, and not for the source.
    is_throttled: bool,
}

#[derive(Default, Clone)]
struct Entry {
    /// Whether the partition is expected to make progress.
    is_active: bool,
    connection: Option<ConnectionId>,
    /// Whether the connection's responses would report a change of the partition.
    is_watched: bool,
    log_end: Option<Offset>,
    source_bounds: Option<(Offset, Offset)>,
    contact: Option<Moment>,
    /// The latest time whose records the log is known to have.
    complete_at: Option<Timestamp>,
    /// Whether it has ever had all that the source had.
    has_caught_up: bool,
    /// When it last advanced or was up to date.
    advanced_at: Moment,
    error: Option<String>,
}

impl Entry {
    fn lag(&self) -> Option<i64> {
        let (_, source_end) = self.source_bounds?;
        Some(source_end.0.saturating_sub(self.log_end?.0).max(0))
    }

    /// Adopts the last contact of the connection, if that has confirmed the partition.
    fn confirm(&mut self, connections: &BTreeMap<ConnectionId, Connection>, clock: Clock) {
        let connection = self.connection.and_then(|id| connections.get(&id));
        let Some(connection) = connection.filter(|_| self.is_watched) else {
            return;
        };
        self.contact = self.contact.max(connection.contact);
        if connection.is_throttled {
            self.advanced_at = clock.now();
        }
        if let Some(contact) = self.contact.filter(|_| self.lag() == Some(0)) {
            self.has_caught_up = true;
            self.advanced_at = self.advanced_at.max(contact);
            self.complete_at = self.complete_at.max(connection.contact_time);
        }
    }
}

fn wall_at(moment: Moment, clock: Clock) -> Timestamp {
    let age_ms = i64::try_from(clock.now().since(moment).as_millis()).unwrap_or(0);
    Timestamp(clock.wall().0.saturating_sub(age_ms))
}

impl State {
    fn progress(&self, entry: &Entry, clock: Clock) -> Progress {
        let mut entry = entry.clone();
        entry.confirm(&self.connections, clock);
        let now = clock.now();
        let connection = entry.connection.and_then(|id| self.connections.get(&id));
        let age = entry.contact.map(|contact| now.since(contact));
        let is_fresh =
            age.is_some_and(|age| age < FRESH_FOR) || connection.is_some_and(|it| it.is_throttled);
        let error = entry
            .error
            .as_ref()
            .or(connection.and_then(|it| it.error.as_ref()));
        let lag = entry
            .lag()
            .filter(|_| is_fresh && connection.is_some() && error.is_none());
        let behind =
            |at: Timestamp| u64::try_from(clock.wall().0.saturating_sub(at.0)).unwrap_or(0);
        let is_stalled = entry.is_active && now.since(entry.advanced_at) >= STALLED_AFTER;
        // A partition that is being promoted has no connection, and does not need the source.
        let is_local_error = connection.is_none() && entry.error.is_some();
        let error = self
            .source_error
            .as_ref()
            .filter(|_| lag.is_none() && !is_local_error)
            .or(error);
        let unexplained = "its batches wait for the local disk or for in-sync replicas, or the source does not respond";
        Progress {
            log_end: entry.log_end,
            source_bounds: entry.source_bounds,
            lag,
            lag_ms: match lag {
                Some(0) => Some(0),
                _ => entry.complete_at.map(behind),
            },
            last_contact_ms: age.map(|age| u64::try_from(age.as_millis()).unwrap_or(u64::MAX)),
            error: (error.filter(|_| entry.is_active).cloned())
                .or_else(|| is_stalled.then(|| unexplained.to_owned())),
            is_stalled,
            is_intact: None,
        }
    }
}

impl Board {
    pub(crate) fn new(clock: Clock, hold: DeletionHold) -> Board {
        Board {
            clock,
            hold,
            state: Mutex::default(),
        }
    }

    /// Returns the wall-clock time, unless the other brokers have not confirmed it.
    pub(crate) fn confirmed_time(&self) -> Option<Timestamp> {
        self.hold.confirmed_time(self.clock)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change<T>(&self, key: PartitionKey, change: impl FnOnce(&mut Entry) -> T) -> Option<T> {
        let state = &mut *self.state();
        let entry = state.partitions.get_mut(&key)?;
        entry.confirm(&state.connections, self.clock);
        Some(change(entry))
    }

    /// Sets the partitions that this broker leads, each with whether it should make progress.
    pub(crate) fn lead(&self, led: &BTreeMap<PartitionKey, bool>) {
        let now = self.clock.now();
        let State {
            partitions, trend, ..
        } = &mut *self.state();
        let were_active = partitions.iter().filter(|(_, it)| it.is_active);
        let are_active = led.iter().filter(|(_, is_active)| **is_active);
        // The lag of other partitions shows no trend.
        if let Some((_, _, lag)) = &mut trend.sample
            && !were_active.map(|it| it.0).eq(are_active.map(|it| it.0))
        {
            *lag = None;
        }
        partitions.retain(|key, _| led.contains_key(key));
        for (key, is_active) in led {
            let entry = partitions.entry(*key).or_default();
            if !entry.is_active {
                entry.advanced_at = now;
                entry.error = None;
            }
            entry.is_active = *is_active;
        }
    }

    pub(crate) fn add_connection(&self) -> ConnectionId {
        let mut state = self.state();
        state.next_connection += 1;
        let id = state.next_connection;
        state.connections.insert(id, Connection::default());
        id
    }

    /// Removes a connection, after its partitions have been [moved](Board::assign).
    pub(crate) fn remove_connection(&self, id: ConnectionId) {
        self.state().connections.remove(&id);
    }

    /// Records which connection fetches a partition, if any.
    pub(crate) fn assign(&self, key: PartitionKey, connection: Option<ConnectionId>) {
        self.change(key, |entry| {
            entry.connection = connection;
            entry.is_watched = false;
            entry.error = None;
        });
    }

    pub(crate) fn set_throttled(&self, id: ConnectionId, is_throttled: bool) {
        let state = &mut *self.state();
        let partitions = state.partitions.values_mut();
        for entry in partitions.filter(|it| !is_throttled && it.connection == Some(id)) {
            entry.confirm(&state.connections, self.clock);
        }
        if let Some(connection) = state.connections.get_mut(&id) {
            connection.is_throttled = is_throttled;
        }
    }

    /// Records the outcome of a fetch, after that of each partition in its response.
    pub(crate) fn note_fetch(&self, id: ConnectionId, error: Option<String>) {
        let state = &mut *self.state();
        if error.is_some() {
            for entry in state
                .partitions
                .values_mut()
                .filter(|it| it.connection == Some(id))
            {
                entry.confirm(&state.connections, self.clock);
                entry.is_watched = false;
            }
        }
        if let Some(connection) = state.connections.get_mut(&id) {
            if error.is_none() {
                connection.contact = Some(self.clock.now());
                connection.contact_time = self.confirmed_time();
            }
            connection.error = error;
        }
    }

    /// Records the source's start and end offsets from a response.
    pub(crate) fn note_response(
        &self,
        key: PartitionKey,
        bounds: (Offset, Offset),
        has_records: bool,
    ) {
        self.change(key, |entry| {
            entry.source_bounds = Some(bounds);
            entry.contact = Some(self.clock.now());
            entry.is_watched = !has_records;
            // An error of the log ends only with a successful append.
            entry.error.take_if(|_| !has_records);
        });
    }

    /// Records the log's position after `bytes` were appended.
    pub(crate) fn note_position(&self, key: PartitionKey, log_end: Offset, bytes: usize) {
        self.state().bytes += bytes as u64;
        self.change(key, |entry| {
            entry.log_end = Some(log_end);
            if bytes > 0 {
                entry.advanced_at = self.clock.now();
                entry.is_watched = true;
                entry.error = None;
            }
        });
    }

    /// Records that the log has the source's records up to this time, and returns the latest such time.
    pub(crate) fn note_complete(&self, key: PartitionKey, at: Timestamp) -> Option<Timestamp> {
        let at = Some(at.min(self.clock.wall())).filter(|at| at.0 >= 0);
        let raise = |entry: &mut Entry| {
            entry.complete_at = entry.complete_at.max(at);
            entry.complete_at
        };
        self.change(key, raise).flatten()
    }

    pub(crate) fn note_error(&self, key: PartitionKey, error: String) {
        self.change(key, |entry| {
            entry.is_watched = false;
            entry.error = Some(error);
        });
    }

    pub(crate) fn set_source_error(&self, error: Option<String>) {
        self.state().source_error = error;
    }

    pub(crate) fn set_notes(&self, subject: &'static str, notes: Vec<Note>) {
        self.state().notes.insert(subject, notes);
    }

    /// Forgets all that the coordinator has reported.
    pub(crate) fn clear_notes(&self) {
        let mut state = self.state();
        state.notes.clear();
        state.inventory = None;
    }

    pub(crate) fn set_inventory(&self, inventory: Inventory) {
        self.state().inventory = Some(inventory);
    }

    pub(crate) fn has_caught_up(&self, key: PartitionKey) -> bool {
        self.change(key, |entry| entry.has_caught_up) == Some(true)
    }

    /// Returns the source's end offset at the last contact, and the time of that contact.
    pub(crate) fn last_contact(&self, key: PartitionKey) -> Option<(Offset, Timestamp)> {
        let last =
            |entry: &mut Entry| Some((entry.source_bounds?.1, wall_at(entry.contact?, self.clock)));
        self.change(key, last).flatten()
    }

    /// Updates the rates. Call it about once a second.
    pub(crate) fn sample(&self) {
        let now = self.clock.now();
        let state = &mut *self.state();
        let active = state.partitions.values().filter(|it| it.is_active);
        let lag = active
            .map(Entry::lag)
            .try_fold(0_i64, |sum, lag| Some(sum.saturating_add(lag?)));
        let trend = &mut state.trend;
        let Some((then, bytes, earlier_lag)) = trend.sample.replace((now, state.bytes, lag)) else {
            return;
        };
        let seconds = now.since(then).as_secs_f64().max(0.001);
        let smoothed = |old: Option<f64>, change: f64| {
            let new = change / seconds;
            old.map_or(new, |old| old + SMOOTHING * (new - old))
        };
        trend.bytes_per_second = Some(smoothed(
            trend.bytes_per_second,
            (state.bytes - bytes) as f64,
        ));
        let decrease = earlier_lag
            .zip(lag)
            .map(|(earlier, lag)| (earlier - lag) as f64);
        trend.lag_decrease_per_second =
            decrease.map(|it| smoothed(trend.lag_decrease_per_second, it));
    }

    pub(crate) fn report(&self) -> MirrorReport {
        let state = self.state();
        let partitions = state.partitions.iter();
        MirrorReport {
            partitions: partitions
                .map(|(key, it)| (*key, state.progress(it, self.clock)))
                .collect(),
            notes: state.notes.values().flatten().cloned().collect(),
            inventory: state.inventory.clone(),
            bytes: state.bytes,
            bytes_per_second: state.trend.bytes_per_second.unwrap_or(0.0) as u64,
            lag_decrease_per_second: state.trend.lag_decrease_per_second,
        }
    }
}
