//! Warnings that anybody on the network can provoke, a few at a time, so that an attack does not fill
//! the disk.
//!
//! Lies beside what it limits: one for all connections of a listener, one for clients that look for a
//! coordinator. Invariants: no line is lost silently, because the next one that is let through tells
//! how many were not; and a line is one line, whatever a client had it say.

use std::fmt;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use log::Level;
use tokio::time::Instant;

use milena_wire::model::shown;

/// Lines in one interval.
const LINES_MAX: u32 = 5;
/// Letters of one line: a sentence of ours and a few names from outside.
const LINE_LETTERS_MAX: usize = 1000;

/// Five lines in so much time; usable from any thread.
#[derive(Debug)]
pub struct RateLimitedWarnings {
    logger: &'static str,
    interval: Duration,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    since: Option<Instant>,
    lines: u32,
    left_out: u64,
}

impl RateLimitedWarnings {
    /// Lets five lines through in each `interval`, in the name of `logger`: the module they speak of.
    pub fn new(logger: &'static str, interval: Duration) -> RateLimitedWarnings {
        RateLimitedWarnings {
            logger,
            interval,
            state: Mutex::default(),
        }
    }

    /// Whether a line may be written at this moment, and if so how many were left out before it.
    fn admit(&self, now: Instant) -> Option<u64> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let over = |since| now.saturating_duration_since(since) >= self.interval;
        if state.since.is_none_or(over) {
            state.since = Some(now);
            state.lines = 0;
        }
        if state.lines >= LINES_MAX {
            state.left_out += 1;
            return None;
        }
        state.lines += 1;
        Some(std::mem::take(&mut state.left_out))
    }

    /// Writes a warning if it is let through.
    pub fn warn(&self, line: fmt::Arguments<'_>) {
        self.log(Level::Warn, line);
    }

    /// Writes a line of any level if it is let through.
    pub fn log(&self, level: Level, line: fmt::Arguments<'_>) {
        let line = shown(line).up_to(LINE_LETTERS_MAX);
        match self.admit(Instant::now()) {
            None => {}
            Some(0) => log::log!(target: self.logger, level, "{line}"),
            Some(left_out) => log::log!(
                target: self.logger,
                level,
                "{line} ({left_out} lines like it were left out)"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_beyond_the_rate_are_counted_and_told_with_the_next() {
        let warnings = RateLimitedWarnings::new("milena", Duration::from_secs(1));
        let start = Instant::now();
        let after = |ms| warnings.admit(start + Duration::from_millis(ms));
        assert_eq!([0; 5].map(after), [Some(0); 5]);
        assert_eq!(
            [0, 999, 1000, 1000].map(after),
            [None, None, Some(2), Some(0)]
        );
    }
}
