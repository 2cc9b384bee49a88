//! Rate-limits log lines that remote clients can trigger, so that they cannot fill the disk.
//!
//! Each source has its own limiter: for example, one for all connections of a listener, and one for
//! coordinator lookups. The next admitted line reports how many were suppressed. Client text is
//! escaped, so a message is always a single line.

use std::fmt;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use log::Level;
use tokio::time::Instant;

use milena_wire::model::shown;

/// The maximum lines per interval.
const LINES_MAX: u32 = 5;
/// The maximum characters per line: enough for a message with a few client-supplied names.
const LINE_CHARS_MAX: usize = 1000;

/// A thread-safe limiter that admits five log lines per interval.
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
    suppressed: u64,
}

impl RateLimitedWarnings {
    /// Creates a limiter whose lines are logged with the target `logger`.
    pub fn new(logger: &'static str, interval: Duration) -> RateLimitedWarnings {
        RateLimitedWarnings {
            logger,
            interval,
            state: Mutex::default(),
        }
    }

    /// Admits a line and returns the number suppressed before it, or returns `None` to suppress it.
    fn admit(&self, now: Instant) -> Option<u64> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let over = |since| now.saturating_duration_since(since) >= self.interval;
        if state.since.is_none_or(over) {
            state.since = Some(now);
            state.lines = 0;
        }
        if state.lines >= LINES_MAX {
            state.suppressed += 1;
            return None;
        }
        state.lines += 1;
        Some(std::mem::take(&mut state.suppressed))
    }

    /// Logs a warning, unless the rate limit is exceeded.
    pub fn warn(&self, line: fmt::Arguments<'_>) {
        self.log(Level::Warn, line);
    }

    /// Logs a line at `level`, unless the rate limit is exceeded.
    pub fn log(&self, level: Level, line: fmt::Arguments<'_>) {
        let line = shown(line).up_to(LINE_CHARS_MAX);
        match self.admit(Instant::now()) {
            None => {}
            Some(0) => log::log!(target: self.logger, level, "{line}"),
            Some(suppressed) => log::log!(
                target: self.logger,
                level,
                "{line} ({suppressed} similar lines were suppressed)"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suppressed_lines_are_counted_and_reported_with_the_next() {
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
