//! Throttles followers that are catching up, so that their fetches do not delay clients.
//!
//! Without it, such a follower sends full-size fetches back to back. They occupy the data threads of
//! both brokers, and share a connection with the follower's in-sync partitions. Driven by
//! `actors::fetcher`. Invariants:
//!
//! - Only bytes that take a partition's lag to a new minimum are charged. The backlog therefore
//!   shrinks at the configured rate whatever the produce rate is, and every catch-up ends.
//! - A partition that has reached the high watermark is never delayed.
//! - Nothing is delayed while no records are being produced.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::messages::PartitionKey;
use milena_wire::model::{Moment, Offset};

/// The smallest fetch size of a throttled partition. Copying it takes about as long as a produce
/// request.
const FETCH_BYTES_MIN: i32 = 256 << 10;
/// How long the throttle stays on after the last sign of a producer.
const IDLE_AFTER: Duration = Duration::from_secs(1);
/// How much unused rate may be spent later. It covers the duration of the fetches themselves, and
/// of those that only make up for a pause.
const CREDIT_MS: u64 = 100;
/// The longest delay for one fetch, so that a new rate takes effect soon.
const DELAY_MAX_MICROS: u64 = 1_000_000;

/// The rate limit that all fetchers of a broker share.
#[derive(Debug, Default)]
pub struct CatchUpRate {
    /// In bytes per second; 0 is unlimited.
    rate: AtomicU64,
    /// The moment until which producers count as active.
    active_until: AtomicU64,
    /// The time at which the rate covers the bytes charged so far, in microseconds.
    paid_at: AtomicU64,
}

impl CatchUpRate {
    /// Sets the rate in bytes per second. 0 disables the throttle.
    pub fn set(&self, rate: u64) {
        self.rate.store(rate, Ordering::Relaxed);
    }

    fn note_produced(&self, now: Moment) {
        let until = (now + IDLE_AFTER).0;
        // Most calls only read, so that the fetchers' threads do not contend for the cache line.
        if self.active_until.load(Ordering::Relaxed) < until {
            self.active_until.store(until, Ordering::Relaxed);
        }
    }

    /// Charges `bytes`, and returns when the next fetch may begin.
    fn charge(&self, bytes: u64, now: Moment) -> Moment {
        let rate = self.rate.load(Ordering::Relaxed);
        if rate == 0 || self.active_until.load(Ordering::Relaxed) <= now.0 {
            return now;
        }
        let cost = (bytes.saturating_mul(1_000_000) / rate).min(DELAY_MAX_MICROS);
        let earliest = now.0.saturating_sub(CREDIT_MS).saturating_mul(1000);
        let after = |paid_at: u64| paid_at.max(earliest).saturating_add(cost);
        let before = self
            .paid_at
            .update(Ordering::Relaxed, Ordering::Relaxed, after);
        Moment(after(before) / 1000)
    }
}

/// The result of appending one fetch response to a partition's log.
#[derive(Debug, Clone, Copy)]
pub struct Appended {
    pub bytes: usize,
    /// The follower's new log end offset.
    pub log_end: Offset,
    /// The leader's high watermark in the response.
    pub high_watermark: Offset,
}

/// The state of one partition that is catching up.
#[derive(Debug)]
struct Progress {
    previous: Option<Appended>,
    lag_min: i64,
    fetch_bytes: i32,
}

/// Decides when, and how much, the lagging partitions of one fetcher may fetch.
#[derive(Debug)]
pub struct CatchUp {
    rate: Arc<CatchUpRate>,
    /// `replica.fetch.max.bytes`.
    fetch_bytes_max: i32,
    partitions: BTreeMap<PartitionKey, Progress>,
    /// The paused partitions with their uncharged bytes, in the order in which they resume.
    paused: VecDeque<(PartitionKey, u64)>,
    /// The partition that has been charged, and when it resumes.
    next: Option<(PartitionKey, Moment)>,
}

impl CatchUp {
    pub fn new(rate: Arc<CatchUpRate>, fetch_bytes_max: i32) -> CatchUp {
        CatchUp {
            rate,
            fetch_bytes_max,
            partitions: BTreeMap::new(),
            paused: VecDeque::new(),
            next: None,
        }
    }

    /// Throttles a partition until it reaches the high watermark.
    pub fn start(&mut self, key: PartitionKey) {
        self.partitions.entry(key).or_insert(Progress {
            previous: None,
            lag_min: i64::MAX,
            fetch_bytes: self.fetch_bytes_max,
        });
    }

    /// Stops throttling a partition. The caller resumes it, in case it is paused.
    pub fn end(&mut self, key: &PartitionKey) {
        self.partitions.remove(key);
    }

    /// Returns the maximum bytes for the next fetch of a partition.
    pub fn fetch_bytes(&self, key: &PartitionKey) -> i32 {
        let progress = self.partitions.get(key);
        progress.map_or(self.fetch_bytes_max, |progress| progress.fetch_bytes)
    }

    /// Records an append to any partition. Returns whether the partition must pause until
    /// [`Self::due`] returns it.
    pub fn handle_appended(&mut self, key: PartitionKey, appended: Appended, now: Moment) -> bool {
        let lag = appended.high_watermark.0.saturating_sub(appended.log_end.0);
        let Some(progress) = self.partitions.get_mut(&key) else {
            if appended.bytes > 0 && lag <= 0 {
                self.rate.note_produced(now);
            }
            return false;
        };
        if lag <= 0 {
            self.partitions.remove(&key);
            return false;
        }
        let gained = progress.lag_min.saturating_sub(lag);
        progress.lag_min = progress.lag_min.min(lag);
        let previous = progress.previous.replace(appended);
        if previous.is_some_and(|it| it.high_watermark < appended.high_watermark) {
            self.rate.note_produced(now);
        }
        let fetched = previous.map_or(0, |it| appended.log_end.0.saturating_sub(it.log_end.0));
        if gained <= 0 || fetched <= 0 {
            self.resize(&key, false);
            return false;
        }
        let share = gained.min(fetched) as f64 / fetched as f64;
        let charged = (appended.bytes as f64 * share) as u64;
        self.paused.push_back((key, charged));
        true
    }

    /// Returns the paused partitions that may fetch again.
    pub fn due(&mut self, now: Moment) -> Vec<PartitionKey> {
        let mut due = Vec::new();
        if let Some((key, _)) = self.next.take_if(|(_, at)| *at <= now) {
            self.resize(&key, true);
            due.push(key);
        }
        while self.next.is_none()
            && let Some((key, bytes)) = self.paused.pop_front()
        {
            if !self.partitions.contains_key(&key) {
                continue;
            }
            let at = self.rate.charge(bytes, now);
            if at > now {
                self.next = Some((key, at));
            } else {
                self.resize(&key, false);
                due.push(key);
            }
        }
        due
    }

    /// Returns the time at which to call [`Self::due`] again.
    pub fn next_timeout(&self) -> Option<Moment> {
        self.next.map(|(_, at)| at)
    }

    /// Halves the fetch size after a delay, and doubles it otherwise. Small fetches keep the data
    /// threads responsive, but must not limit the rate on a link with a long round trip.
    fn resize(&mut self, key: &PartitionKey, was_delayed: bool) {
        if let Some(progress) = self.partitions.get_mut(key) {
            let bytes = if was_delayed {
                (progress.fetch_bytes / 2).max(FETCH_BYTES_MIN)
            } else {
                progress.fetch_bytes.saturating_mul(2)
            };
            progress.fetch_bytes = bytes.min(self.fetch_bytes_max);
        }
    }
}

#[cfg(test)]
mod tests;
