//! The timeouts between nodes, which grow with the delays that this node measures.
//!
//! One [`Timeouts`] is shared by a node's quorum, its connections to other nodes, and its health
//! check. Invariants: no timeout falls below its setting, and every one is bounded. Safety never
//! depends on these values, so nodes need not agree on them.

#[cfg(test)]
mod tests;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use milena_metadata::{ConfigTables, EffectiveConfig};
use milena_settings::key;
use milena_settings::keys::KeyName;

/// The interval between the heartbeats of the quorum's leader, unless the leader timeout is short.
pub(crate) const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(200);
/// A voter that has not responded to its leader for this long counts as unreachable.
const VOTER_SILENCE_MAX: Duration = Duration::from_secs(1);
/// A leader that its majority has not confirmed for this long accepts no change, as in Kafka's
/// quorum check.
const MAJORITY_SILENCE_MAX: Duration = Duration::from_secs(3);

/// The highest delay to which the timeouts adapt.
const DELAY_MAX: Duration = Duration::from_secs(5);
/// The most that a first stall raises an estimate to.
const FIRST_STEP: Duration = Duration::from_millis(250);
/// The most by which each further stall multiplies it.
const GROWTH_MAX: u32 = 4;
/// The time in which an estimate falls to zero without new samples.
const MEMORY: Duration = Duration::from_secs(60);

/// The timeouts of a fast cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimeoutSettings {
    /// A voter starts an election after this long without its leader.
    pub leader: Duration,
    /// A voter waits this long for the outcome of an election in which it has voted.
    pub election: Duration,
    /// The most that a voter delays an election at random, so that voters start at different times.
    pub jitter: Duration,
    /// The timeout of a small request to a controller.
    pub request: Duration,
    /// The first delay before a failed connection to a controller is retried.
    pub backoff: Duration,
}

impl Default for TimeoutSettings {
    fn default() -> TimeoutSettings {
        TimeoutSettings {
            leader: Duration::from_millis(700),
            election: Duration::from_millis(100),
            jitter: Duration::from_millis(120),
            request: Duration::from_secs(2),
            backoff: Duration::from_millis(20),
        }
    }
}

impl TimeoutSettings {
    /// Reads the keys that the configuration sets. The defaults of the keys are Kafka's, which
    /// would slow down a fail-over.
    pub fn new(tables: &ConfigTables) -> TimeoutSettings {
        let file = EffectiveConfig::of_file(tables);
        let explicit = tables.static_broker.load();
        // Kafka allows 0, with which a timer would spin.
        let read = |name: KeyName, least_ms| {
            let is_set = explicit.contains_key(&*name);
            is_set.then(|| file.millis(name).max(Duration::from_millis(least_ms)))
        };
        let default = TimeoutSettings::default();
        TimeoutSettings {
            leader: read(key!("controller.quorum.fetch.timeout.ms"), 100).unwrap_or(default.leader),
            election: read(key!("controller.quorum.election.timeout.ms"), 10)
                .unwrap_or(default.election),
            jitter: read(key!("controller.quorum.election.backoff.max.ms"), 10)
                .unwrap_or(default.jitter),
            request: read(key!("controller.quorum.request.timeout.ms"), 100)
                .unwrap_or(default.request),
            backoff: read(key!("controller.quorum.retry.backoff.ms"), 1).unwrap_or(default.backoff),
        }
    }

    /// Returns the interval between the leader's heartbeats. Two can be lost without an election.
    pub fn heartbeat(&self) -> Duration {
        HEARTBEAT_INTERVAL.min(self.leader * 2 / 7)
    }
}

/// The highest recent delay. One stall raises it by a limited step, however long the stall was, so
/// only repeated delays make it large.
#[derive(Debug, Clone, Copy, Default)]
struct Estimate(Option<Peak>);

#[derive(Debug, Clone, Copy)]
struct Peak {
    delay: Duration,
    at: Instant,
}

impl Estimate {
    fn get(self, now: Instant) -> Duration {
        self.0.map_or(Duration::ZERO, |peak| {
            let remaining = MEMORY.saturating_sub(now - peak.at);
            peak.delay.mul_f64(remaining.div_duration_f64(MEMORY))
        })
    }

    /// Records a delay that ends now.
    fn record(&mut self, delay: Duration, now: Instant) {
        let current = self.get(now);
        let limit = match self.0 {
            // All requests that were in flight during one stall count as one.
            Some(peak) if now - peak.at < delay => current.max(FIRST_STEP),
            _ => (current * GROWTH_MAX).clamp(FIRST_STEP, DELAY_MAX),
        };
        let delay = delay.min(limit);
        if delay > current {
            self.0 = Some(Peak { delay, at: now });
        }
    }
}

#[derive(Debug, Default)]
struct Delays {
    /// By how much the leader's requests arrive late. It excludes this node's disk.
    lateness: Estimate,
    /// The response time of other controllers, which can include a flush.
    response: Estimate,
    /// The durations of the last two writes to the metadata log. They do not expire, because an
    /// idle cluster writes nothing.
    writes: [Duration; 2],
}

/// A node's timeouts. Clones share their measurements.
#[derive(Debug, Clone, Default)]
pub struct Timeouts {
    settings: TimeoutSettings,
    delays: Arc<Mutex<Delays>>,
}

impl Timeouts {
    pub fn new(settings: TimeoutSettings) -> Timeouts {
        let delays = Arc::default();
        Timeouts { settings, delays }
    }

    pub fn settings(&self) -> &TimeoutSettings {
        &self.settings
    }

    fn delays(&self) -> MutexGuard<'_, Delays> {
        self.delays.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the time of one step between nodes: a round trip, a flush, or a wait for the CPU.
    pub fn delay(&self) -> Duration {
        let delays = self.delays();
        let now = Instant::now();
        let [last, previous] = delays.writes;
        let write = last.min(previous).min(DELAY_MAX);
        let remote = delays.lateness.get(now).max(delays.response.get(now));
        remote.max(write)
    }

    /// Returns the timeout of an operation that takes at most `base` in a fast cluster, and needs
    /// this many steps between nodes.
    pub fn extend(&self, base: Duration, steps: u32) -> Duration {
        base + self.delay() * steps
    }

    /// Returns how long a voter waits for its leader. Slow disks do not raise it.
    pub(crate) fn leader(&self) -> Duration {
        let lateness = self.delays().lateness.get(Instant::now());
        self.settings.leader.max(HEARTBEAT_INTERVAL + lateness * 3)
    }

    /// Returns how long a voter waits for the outcome of an election, if it took `vote_took` to
    /// flush its vote. Another voter flushes its vote, and then the winner its victory.
    pub(crate) fn election(&self, vote_took: Duration) -> Duration {
        let step = self.delay().max(vote_took.min(DELAY_MAX));
        self.settings.election + step * 4
    }

    /// Returns the timeout of a small request, which may need a new connection and a flush.
    pub(crate) fn request(&self) -> Duration {
        self.extend(self.settings.request, 4)
    }

    /// Returns how long the responses of a running voter can be apart.
    pub(crate) fn voter_silence(&self) -> Duration {
        self.extend(VOTER_SILENCE_MAX, 3)
    }

    /// Returns how long a leader may go without the confirmation of a majority.
    pub(crate) fn majority_silence(&self) -> Duration {
        self.extend(MAJORITY_SILENCE_MAX.max(self.settings.leader), 3)
    }

    /// Records by how much a request of the leader has arrived later than a heartbeat was due.
    pub(crate) fn record_lateness(&self, lateness: Duration) {
        self.delays().lateness.record(lateness, Instant::now());
    }

    /// Records how long a controller took to respond to a small request, or to accept a connection.
    pub(crate) fn record_response(&self, time: Duration) {
        self.delays().response.record(time, Instant::now());
    }

    /// Records the duration of a write to the metadata log.
    pub(crate) fn record_write(&self, time: Duration) {
        let writes = &mut self.delays().writes;
        *writes = [time, writes[0]];
    }

    /// Doubles the expected delay after an election without a winner. The responses that would
    /// show the real one may have timed out.
    pub(crate) fn back_off(&self) {
        let delay = (self.delay() * 2).clamp(self.settings.election.min(FIRST_STEP), DELAY_MAX);
        let at = Instant::now();
        self.delays().response = Estimate(Some(Peak { delay, at }));
    }
}
