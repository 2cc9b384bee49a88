//! The timeouts of one connection: idle, authentication, stalled reads and writes, memory pressure
//! and shutdown.
//!
//! All of them share one timer. It is reset only when an earlier deadline appears, so ordinary
//! traffic does not touch it.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::{Instant, Sleep};

use super::super::limits::ConnectionLimits;

/// The minimum number of bytes that counts as progress. Without a minimum, a client could keep a
/// connection open by moving one byte at a time.
pub(super) const PROGRESS_BYTES: usize = 16 * 1024;
/// Under memory pressure, a client must move 1/`PARTS` of the memory it holds between two checks.
const PARTS: usize = 8;
/// A waiting request checks for memory at doubling intervals within these bounds, because only its
/// own pool wakes it.
const RECHECK_INTERVAL_MIN: Duration = Duration::from_millis(5);
const RECHECK_INTERVAL_MAX: Duration = Duration::from_millis(250);

/// Which deadline was missed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Timeout {
    Idle,
    Frame,
    /// The client has not authenticated.
    Login,
    Write,
    /// A request is still waiting for memory.
    Room,
    /// The client is stalled while other connections wait for the memory it holds.
    Needed,
    ShutdownGrace,
}

/// The start of a wait, and the bytes transferred since then.
#[derive(Debug, Clone, Copy)]
struct Progress {
    since: Instant,
    bytes: u64,
}

impl Progress {
    fn new(since: Instant) -> Progress {
        Progress { since, bytes: 0 }
    }
}

/// The state of a connection that determines which deadlines apply.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct WaitState {
    /// The connection is idle, waiting for the next request.
    pub(super) idle: bool,
    /// The client has not authenticated yet.
    pub(super) login: bool,
    /// A request is waiting for memory.
    pub(super) room: bool,
    /// The memory that is held until the client makes progress.
    pub(super) held_bytes: usize,
    /// Other connections are waiting for that memory.
    pub(super) is_needed: bool,
}

#[derive(Debug)]
pub(super) struct Deadlines {
    limits: Arc<ConnectionLimits>,
    opened: Instant,
    last_active: Instant,
    frame: Option<Progress>,
    write: Option<Progress>,
    /// When the current request started to wait for memory.
    room: Option<Instant>,
    /// Progress since the last memory pressure check.
    pressure_check: Option<Progress>,
    /// When a pause in reading ends.
    pause_end: Option<Instant>,
    ending: Option<Instant>,
    stopping: bool,
    timer: Option<Pin<Box<Sleep>>>,
}

impl Deadlines {
    pub(super) fn new(limits: Arc<ConnectionLimits>, now: Instant) -> Deadlines {
        Deadlines {
            limits,
            opened: now,
            last_active: now,
            frame: None,
            write: None,
            room: None,
            pressure_check: None,
            pause_end: None,
            ending: None,
            stopping: false,
            timer: None,
        }
    }

    /// Drops the timer, which belongs to one thread. The next poll creates another.
    pub(super) fn drop_timer(&mut self) {
        self.timer = None;
    }

    /// Resets the idle timeout and the wait for memory when a request starts.
    pub(super) fn active(&mut self, now: Instant) {
        self.room = None;
        self.last_active = now;
    }

    /// Starts the frame timeout, unless it is running: the rest of a partial frame is outstanding.
    pub(super) fn start_frame_timeout(&mut self, now: Instant) {
        self.frame.get_or_insert(Progress::new(now));
    }

    pub(super) fn frame_read(&mut self, bytes: usize, now: Instant) {
        self.last_active = now;
        self.moved(bytes as u64);
        if let Some(frame) = &mut self.frame {
            frame.bytes += bytes as u64;
        }
    }

    /// Stops the frame timeout: the frame is complete, or the broker itself has paused reading.
    pub(super) fn stop_frame_timeout(&mut self) {
        self.frame = None;
    }

    /// Records a write that blocked after `written` bytes.
    pub(super) fn write_blocked(&mut self, written: u64, now: Instant) {
        self.moved(written);
        let write = self.write.get_or_insert(Progress::new(now));
        write.bytes += written;
        if write.bytes >= PROGRESS_BYTES as u64 {
            *write = Progress::new(now);
        }
    }

    /// Records that all queued responses were written.
    pub(super) fn write_ended(&mut self, now: Instant) {
        self.write = None;
        self.last_active = now;
    }

    fn moved(&mut self, bytes: u64) {
        if let Some(pressure_check) = &mut self.pressure_check {
            pressure_check.bytes += bytes;
        }
    }

    /// Pauses reading until `end`.
    pub(super) fn pause(&mut self, end: Instant) {
        self.pause_end = Some(end);
    }

    /// Ends the pause if it is over.
    pub(super) fn resume(&mut self, now: Instant) {
        self.pause_end.take_if(|end| *end <= now);
    }

    pub(super) fn is_paused(&self) -> bool {
        self.pause_end.is_some()
    }

    /// Starts the grace period for the requests in flight on a closing connection.
    pub(super) fn end(&mut self, grace_start: Instant) {
        self.ending = Some(grace_start);
    }

    /// Shortens the timeouts, so that a client that is throttled or does not read cannot delay
    /// shutdown.
    pub(super) fn stop(&mut self, now: Instant) {
        self.ending = self.ending.map(|start| start.min(now));
        self.stopping = true;
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.stopping
    }

    /// Runs the periodic memory pressure check. Returns `true` if other connections need the held
    /// memory and the client has made too little progress since the last check.
    fn is_stalled_under_pressure(&mut self, awaited: WaitState, now: Instant) -> bool {
        if awaited.held_bytes == 0 {
            self.pressure_check = None;
            return false;
        }
        let pressure_check = self.pressure_check.get_or_insert(Progress::new(now));
        if now.saturating_duration_since(pressure_check.since) < self.limits.needed_stall {
            return false;
        }
        let enough = PROGRESS_BYTES.max(awaited.held_bytes / PARTS);
        let too_slow = pressure_check.bytes < enough as u64;
        *pressure_check = Progress::new(now);
        awaited.is_needed && too_slow
    }

    /// Returns the earliest deadline and its kind.
    fn earliest(&self, awaited: WaitState) -> Option<(Instant, Timeout)> {
        let limits = &self.limits;
        let since = |progress: Option<Progress>| progress.map(|progress| progress.since);
        let arrived = self.frame.map_or(0, |frame| frame.bytes);
        let frame_time = Duration::from_secs(arrived / limits.frame_bytes_per_second_min.max(1));
        let write_stall = if self.stopping {
            limits.write_stall.min(limits.stopping_write_stall)
        } else {
            limits.write_stall
        };
        [
            (
                awaited.idle.then_some(self.last_active),
                limits.idle,
                Timeout::Idle,
            ),
            (
                awaited.login.then_some(self.opened),
                limits.login,
                Timeout::Login,
            ),
            (
                since(self.frame),
                limits.frame_stall + frame_time,
                Timeout::Frame,
            ),
            (since(self.write), write_stall, Timeout::Write),
            (self.room, limits.frame_stall, Timeout::Room),
            (
                since(self.pressure_check),
                limits.needed_stall,
                Timeout::Needed,
            ),
            (self.ending, limits.shutdown_grace, Timeout::ShutdownGrace),
        ]
        .into_iter()
        // A timeout too large for the clock is treated as infinite.
        .filter_map(|(since, limit, kind)| Some((since?.checked_add(limit)?, kind)))
        .min_by_key(|(due, _)| *due)
    }

    pub(super) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        now: Instant,
        awaited: WaitState,
    ) -> Poll<Timeout> {
        self.room = awaited.room.then(|| self.room.unwrap_or(now));
        if self.is_stalled_under_pressure(awaited, now) {
            return Poll::Ready(Timeout::Needed);
        }
        let earliest = self.earliest(awaited);
        if let Some((_, kind)) = earliest.filter(|(due, _)| *due <= now) {
            return Poll::Ready(kind);
        }
        let recheck = self.room.map(|since| {
            let waited = now.saturating_duration_since(since);
            now + waited.clamp(RECHECK_INTERVAL_MIN, RECHECK_INTERVAL_MAX)
        });
        let wake_ups = [earliest.map(|(due, _)| due), recheck, self.pause_end];
        let Some(due) = wake_ups.into_iter().flatten().min() else {
            return Poll::Pending;
        };
        let timer = self
            .timer
            .get_or_insert_with(|| Box::pin(tokio::time::sleep_until(due)));
        if due < timer.deadline() {
            timer.as_mut().reset(due);
        }
        while timer.as_mut().poll(cx).is_ready() {
            if due <= Instant::now() {
                // Poll again, so that the deadline is evaluated with the current time.
                cx.waker().wake_by_ref();
                break;
            }
            // The timer was set for an earlier deadline that no longer applies.
            timer.as_mut().reset(due);
        }
        Poll::Pending
    }
}
