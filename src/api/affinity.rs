//! Decides on which data thread a connection is served. A request for a partition on another thread
//! wakes two threads more, so a connection moves to the thread that gets most of its messages.
//!
//! Produce and Fetch report their messages. Invariants: a connection moves at most once per
//! `WINDOW`, and clients do not stay on a saturated thread that they have moved to.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use milena_wire::model::Moment;

/// The least time and the fewest messages from which a connection's thread is chosen.
const WINDOW: Duration = Duration::from_secs(1);
const WINDOW_MESSAGES: u32 = 16;
/// The least time over which a thread's load is measured. One client may arrive or leave per
/// measurement, so that the next one sees its effect.
const LOAD_INTERVAL: Duration = Duration::from_millis(100);
/// The busy fraction below which a thread takes clients, and above which it sends them back.
const LOAD_LOW: f64 = 0.5;
const LOAD_HIGH: f64 = 0.8;
/// How long a client that was sent back stays on its first thread.
const BACKOFF: Duration = Duration::from_secs(300);

/// Returns how long a thread has been busy since its start.
pub type BusyTime = Box<dyn Fn() -> Duration + Send>;

/// The loads of a broker's data threads, by index. Clones share them.
#[derive(Clone, Default)]
pub struct ThreadLoads(Arc<[Mutex<Load>]>);

struct Load {
    busy_time: BusyTime,
    /// The time of the last measurement, and the busy time then.
    measured: (Moment, Duration),
    /// Its result, until a client has moved because of it.
    fraction: Option<f64>,
}

impl ThreadLoads {
    pub fn new(threads: Vec<BusyTime>, now: Moment) -> ThreadLoads {
        let loads = threads.into_iter().map(|busy_time| Load {
            measured: (now, busy_time()),
            fraction: None,
            busy_time,
        });
        ThreadLoads(loads.map(Mutex::new).collect())
    }

    /// Returns the number of threads.
    pub(crate) fn count(&self) -> usize {
        self.0.len()
    }

    /// Whether a client may move because the busy fraction of `thread` meets the condition.
    fn allows_move(&self, thread: usize, now: Moment, condition: fn(f64) -> bool) -> bool {
        let mut load = self.measure(thread, now);
        load.fraction.take_if(|it| condition(*it)).is_some()
    }

    fn measure(&self, thread: usize, now: Moment) -> MutexGuard<'_, Load> {
        let mut load = self.0[thread]
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let (since, busy_before) = load.measured;
        let elapsed = now.since(since);
        if elapsed >= LOAD_INTERVAL {
            let busy = (load.busy_time)();
            load.fraction = Some(busy.saturating_sub(busy_before).div_duration_f64(elapsed));
            load.measured = (now, busy);
        }
        load
    }
}

/// The recent traffic of one connection.
#[derive(Debug, Clone, Default)]
pub(crate) struct Affinity {
    /// The thread to which the connection must move.
    pub(crate) destination: Option<usize>,
    /// The thread that accepted the connection, once it has moved.
    first_thread: Option<usize>,
    window_end: Option<Moment>,
    messages: u32,
    /// The only thread that can have most of the messages, and its lead (Boyer-Moore majority vote).
    candidate: usize,
    lead: u32,
}

impl Affinity {
    /// Counts a message to a partition on `thread`.
    pub(crate) fn count(&mut self, thread: usize) {
        if self.lead == 0 {
            self.candidate = thread;
        }
        let vote = if thread == self.candidate { 1 } else { -1 };
        self.lead = self.lead.saturating_add_signed(vote);
        self.messages = self.messages.saturating_add(1);
    }

    /// Sets the destination if a window has ended. A follower moves whatever the load is, because its
    /// requests cost less than the messages between threads.
    pub(crate) fn decide(&mut self, here: usize, is_node: bool, loads: &ThreadLoads, now: Moment) {
        let window_end = *self.window_end.get_or_insert(now + WINDOW);
        if now < window_end || self.messages < WINDOW_MESSAGES || self.destination.is_some() {
            return;
        }
        self.window_end = Some(now + WINDOW);
        let has_majority = std::mem::take(&mut self.lead) >= std::mem::take(&mut self.messages) / 2;
        let is_guest = !is_node && self.first_thread.is_some_and(|first| first != here);
        if is_guest && loads.allows_move(here, now, |load| load > LOAD_HIGH) {
            self.destination = self.first_thread;
            self.window_end = Some(now + BACKOFF);
        } else if has_majority
            && self.candidate != here
            && (is_node || loads.allows_move(self.candidate, now, |load| load < LOAD_LOW))
        {
            self.first_thread.get_or_insert(here);
            self.destination = Some(self.candidate);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

    use super::*;

    /// A connection that starts on thread 0 of three, all of which have the same load.
    struct Fixture {
        affinity: Affinity,
        thread: usize,
        is_node: bool,
        loads: ThreadLoads,
        busy_ms: Arc<AtomicU64>,
        now: Moment,
    }

    impl Fixture {
        fn new(is_node: bool) -> Fixture {
            let busy_ms = Arc::<AtomicU64>::default();
            let threads = vec![Arc::clone(&busy_ms); 3].into_iter();
            let threads = threads.map(|ms| -> BusyTime {
                Box::new(move || Duration::from_millis(ms.load(Relaxed)))
            });
            Fixture {
                affinity: Affinity::default(),
                thread: 0,
                is_node,
                loads: ThreadLoads::new(threads.collect(), Moment(0)),
                busy_ms,
                now: Moment(0),
            }
        }

        /// Sends messages to `threads` ten times a second, and returns the moves.
        fn run(&mut self, seconds: u64, load_percent: u64, threads: &[usize]) -> Vec<usize> {
            let mut moves = Vec::new();
            for _ in 0..10 * seconds {
                self.now.0 += 100;
                self.busy_ms.fetch_add(load_percent, Relaxed);
                threads.iter().for_each(|it| self.affinity.count(*it));
                self.affinity
                    .decide(self.thread, self.is_node, &self.loads, self.now);
                if let Some(thread) = self.affinity.destination.take() {
                    self.thread = thread;
                    moves.push(thread);
                }
            }
            moves
        }
    }

    #[test]
    fn a_connection_follows_only_a_clear_majority() {
        let mut client = Fixture::new(false);
        assert!(client.run(60, 10, &[1, 1, 2, 1, 2]).is_empty());
        assert_eq!(client.run(60, 10, &[2, 2, 1, 2, 2]), [2]);
        assert_eq!(client.run(60, 10, &[1]), [1]);
    }

    #[test]
    fn a_busy_thread_takes_followers_but_no_clients() {
        assert!(Fixture::new(false).run(60, 60, &[1]).is_empty());
        assert_eq!(Fixture::new(true).run(60, 100, &[1]), [1]);
    }

    #[test]
    fn a_saturated_thread_sends_a_client_back_for_minutes() {
        let mut client = Fixture::new(false);
        assert_eq!(client.run(10, 10, &[1]), [1]);
        assert!(client.run(10, 70, &[1]).is_empty());
        assert_eq!(client.run(10, 90, &[1]), [0]);
        assert!(client.run(280, 10, &[1]).is_empty());
        assert_eq!(client.run(30, 10, &[1]), [1]);
    }

    #[test]
    fn one_client_arrives_per_measurement() {
        let loads = Fixture::new(false).loads;
        let arrivals = [1000, 1050, 1100].map(|ms| loads.allows_move(1, Moment(ms), |_| true));
        assert_eq!(arrivals, [true, false, true]);
    }
}
