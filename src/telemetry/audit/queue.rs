//! The lines that wait for the writer, and the counts of repeated events.
//!
//! A change that may have taken effect always gets its own line. Of any other event, the first is
//! written at once, and its repetitions are summarized once per interval. Each class of such events
//! has a budget, which limits both their memory and the bytes that they add to the log.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

use super::event::{Entry, Event, EventType, Outcome};

/// The size of the queue, and the part of it that other events than changes may use.
const QUEUE_BYTES_MAX: usize = 8 << 20;
const SHARED_BYTES_MAX: usize = 2 << 20;
/// The budgets of the classes that need a permission, and of those that anybody can cause.
const SUCCESS_BYTES_MAX: usize = 1 << 20;
const FAILURE_BYTES_MAX: usize = 256 << 10;

/// The number of changes at the start of a series that have their own line, such as a few resets.
const SERIES_LINES: u8 = 10;

/// The distinct events of one type that have succeeded, or of those that have not.
#[derive(Default)]
struct Class {
    /// The latest occurrence of each, with the count of those that were not written.
    known: HashMap<u64, Known>,
    bytes: usize,
}

struct Known {
    entry: Entry,
    /// The number of occurrences that have their own line.
    lines: u8,
}

#[derive(Default)]
pub(super) struct Queue {
    entries: Vec<Entry>,
    bytes: usize,
    classes: HashMap<(EventType, bool), Class>,
    hasher: RandomState,
    dropped: u64,
    pub(super) is_closed: bool,
}

impl Queue {
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns `false` if the event is dropped.
    pub(super) fn add(&mut self, event: &Event, entry: Entry) -> bool {
        let is_kept = if event.may_have_changed() && event.series.is_none() {
            self.push(entry, QUEUE_BYTES_MAX)
        } else {
            self.aggregate(event, entry)
        };
        self.dropped += u64::from(!is_kept);
        is_kept
    }

    fn push(&mut self, entry: Entry, bytes_max: usize) -> bool {
        let has_room = self.bytes + entry.fields.len() <= bytes_max;
        if has_room {
            self.bytes += entry.fields.len();
            self.entries.push(entry);
        }
        has_room
    }

    fn aggregate(&mut self, event: &Event, entry: Entry) -> bool {
        let key = match &event.series {
            Some(series) => self
                .hasher
                .hash_one((&entry.fields[..entry.head_bytes], series)),
            None => self.hasher.hash_one(&entry.fields),
        };
        let is_success = event.outcome == Outcome::Success && !event.validate_only;
        let class = self.classes.entry((event.kind, is_success)).or_default();
        let budget = if is_success {
            SUCCESS_BYTES_MAX
        } else {
            FAILURE_BYTES_MAX
        };
        let known = class.known.get_mut(&key);
        let bytes =
            class.bytes + entry.fields.len() - known.as_ref().map_or(0, |it| it.entry.fields.len());
        if bytes > budget {
            return false;
        }
        class.bytes = bytes;
        let lines = known.as_ref().map_or(0, |it| it.lines);
        let count = known.as_ref().map_or(0, |it| it.entry.count);
        if let Some(known) = known
            && (lines == SERIES_LINES || known.entry.fields == entry.fields)
        {
            known.entry = Entry {
                count: count + 1,
                ..entry
            };
            return true;
        }
        class.known.insert(
            key,
            Known {
                entry: Entry {
                    count,
                    ..entry.clone()
                },
                lines: lines + 1,
            },
        );
        let bytes_max = if event.may_have_changed() {
            QUEUE_BYTES_MAX
        } else {
            SHARED_BYTES_MAX
        };
        self.push(entry, bytes_max)
    }

    pub(super) fn take(&mut self) -> Vec<Entry> {
        self.bytes = 0;
        std::mem::take(&mut self.entries)
    }

    /// Ends an interval. Returns the summaries, and the number of dropped events.
    pub(super) fn summarize(&mut self) -> (Vec<Entry>, u64) {
        let mut summaries = Vec::new();
        for class in self.classes.values_mut() {
            class.known.retain(|_, it| it.entry.count > 0);
            class.known.shrink_to_fit();
            class.bytes = class.known.values().map(|it| it.entry.fields.len()).sum();
            for Known { entry, .. } in class.known.values_mut() {
                summaries.push(entry.clone());
                entry.count = 0;
            }
        }
        summaries.sort_by(|a, b| (a.time, &a.fields).cmp(&(b.time, &b.fields)));
        (summaries, std::mem::take(&mut self.dropped))
    }
}
