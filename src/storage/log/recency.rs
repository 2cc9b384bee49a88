//! Tracks which of a log's records are recent enough to be in the page cache.

use milena_wire::model::{Offset, Timestamp};

/// The number of bytes at the end of the active segment assumed to be in the page cache.
pub(super) const WARM_BYTES: u64 = 16 << 20;

/// How long appended records count as cached, in milliseconds.
const FRESH_MS: i64 = 250;

/// The start of the last two periods of appends to the active segment. A period covers half of
/// [`FRESH_MS`] or of [`WARM_BYTES`].
#[derive(Debug, Default)]
pub(super) struct FreshRecords([Option<Period>; 2]);

#[derive(Debug, Clone, Copy)]
struct Period {
    offset: Offset,
    position: u64,
    begun: Timestamp,
}

impl Period {
    fn age_ms(&self, now: Timestamp) -> i64 {
        now.0.saturating_sub(self.begun.0).saturating_abs()
    }
}

impl FreshRecords {
    /// Records the append of a batch.
    pub(super) fn note(&mut self, offset: Offset, position: u64, now: Timestamp) {
        let [_, latest] = self.0;
        let is_current = |period: Period| {
            period.age_ms(now) < FRESH_MS / 2 && position < period.position + WARM_BYTES / 2
        };
        if !latest.is_some_and(is_current) {
            let period = Period {
                offset,
                position,
                begun: now,
            };
            self.0 = [latest, Some(period)];
        }
    }

    pub(super) fn contain(&self, offset: Offset, now: Timestamp) -> bool {
        let mut periods = self.0.iter().flatten();
        periods.any(|period| offset >= period.offset && period.age_ms(now) <= FRESH_MS)
    }
}

/// How long a log is not trimmed after a read behind its cached part.
const PAUSE_MS: i64 = 30_000;

/// A segment's base offset, and a position in that segment.
pub(super) type LogPosition = (Offset, u64);

/// The trimming state of a log.
#[derive(Debug, Default)]
pub(super) struct CacheWindow {
    /// The start of the part that stays cached, as of the last flush.
    start: Option<LogPosition>,
    /// The end of the last trim. It is behind `start` during a pause.
    trimmed: Option<LogPosition>,
    has_lagging_read: bool,
    paused_at: Option<Timestamp>,
}

impl CacheWindow {
    /// Records the start of a read.
    pub(super) fn note_read(&mut self, position: LogPosition) {
        self.has_lagging_read |= self.start.is_some_and(|start| position < start);
    }

    /// Moves the window to `start`. Returns the first segment to trim, unless nothing is due.
    pub(super) fn advance(&mut self, start: LogPosition, now: Timestamp) -> Option<Offset> {
        self.start = Some(start);
        let trimmed = *self.trimmed.get_or_insert((start.0, 0));
        if std::mem::take(&mut self.has_lagging_read) {
            self.paused_at = Some(now);
        }
        let is_paused = |at: Timestamp| (0..PAUSE_MS).contains(&now.0.saturating_sub(at.0));
        if trimmed == start || self.paused_at.is_some_and(is_paused) {
            return None;
        }
        self.trimmed = Some(start);
        Some(trimmed.0)
    }
}
