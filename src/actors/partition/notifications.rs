//! Notifies the readers of a partition of its changes: through the published bounds, and by waking
//! the fetches and fetch sessions that wait.
//!
//! Invariant: the bounds are published before a write is acknowledged, so a consumer that fetches
//! after the acknowledgement finds the records.

use super::delayed_fetches::{End, Ends};
use super::published_bounds::{Bounds, PublishedBounds, Publisher};
use super::{PartitionActor, consumer_watches};
use milena_replication::Reader;
use milena_wire::model::Offset;

impl PartitionActor {
    /// Returns the published bounds. A partition publishes them only from the first call on.
    pub(super) fn published_bounds(&mut self) -> PublishedBounds {
        let publisher = self
            .publisher
            .get_or_insert_with(|| Box::new(Publisher::new(self.key)));
        let shared = publisher.shared();
        self.publish_bounds();
        self.wake_fetches();
        shared
    }

    /// Publishes the bounds if they have changed. [`Self::wake_fetches`] must follow.
    pub(super) fn publish_bounds(&mut self) {
        let Some(published) = self.publisher.as_ref().map(|it| it.bounds()) else {
            return;
        };
        match self.current_bounds() {
            current if current == published => {}
            None => self.wake_all(),
            current => self.replace_bounds(current),
        }
    }

    /// Returns `None` unless a consumer at the end of the log gets an empty response.
    fn current_bounds(&self) -> Option<Bounds> {
        let partition = &self.partition;
        let is_leader = partition.check_leader(None).is_ok();
        let high_watermark = partition.read_bound_anywhere(Reader::Consumer, None).ok()?;
        let (local_start, log_end) = self.reader.bounds();
        if partition.has_stale_high_watermark()
            || !(local_start..=log_end).contains(&high_watermark)
        {
            return None;
        }
        Some(Bounds {
            high_watermark,
            last_stable_offset: partition.last_stable_offset().max(local_start),
            log_start_offset: self.log_start_for(local_start),
            leader_epoch: partition.leader_epoch(),
            is_leader,
            last_epoch: self.reader.epoch_for(high_watermark + -1),
        })
    }

    /// Publishes new bounds, and takes over the consumers that wait at the previous ones.
    fn replace_bounds(&mut self, bounds: Option<Bounds>) {
        let Some(publisher) = &mut self.publisher else {
            return;
        };
        let seen = publisher.bounds();
        let waiters = publisher.publish(bounds);
        let Some(seen) = seen else {
            return;
        };
        let Bounds {
            high_watermark,
            last_stable_offset,
            ..
        } = seen;
        for (session, committed_only) in waiters.sessions {
            let seen = consumer_watches::Bounds {
                high_watermark,
                last_stable_offset,
            };
            self.consumer_watches
                .push(self.key, session, committed_only, seen);
        }
        let mut ends = None;
        for (waker, committed_only) in waiters.fetches {
            if !waker.is_over() {
                let offsets = [high_watermark, high_watermark, last_stable_offset];
                let seen = *ends.get_or_insert_with(|| self.ends_at(offsets));
                let reader = if committed_only {
                    Reader::CommittedConsumer
                } else {
                    Reader::Consumer
                };
                self.delayed_fetches.push(reader, waker, seen);
            }
        }
    }

    /// Notifies delayed fetches and fetch sessions of the current read bounds.
    pub(super) fn wake_fetches(&mut self) {
        if !self.delayed_fetches.is_empty() {
            let ends = self.ends();
            self.delayed_fetches.advance(self.bytes_uncommitted, ends);
        }
        if !self.consumer_watches.is_empty() {
            let bounds = self.consumer_bounds();
            self.consumer_watches.advance(bounds);
        }
        if !self.watches.is_empty() {
            let log_end = self.partition.log_end_offset();
            let ends = (self.partition.high_watermark(), log_end);
            self.watches.advance(self.key, ends);
        }
        // Until everything is committed, all these bytes are counted again at each step. A fetch
        // that is woken too early just waits again.
        if self.partition.log_end_offset() <= self.partition.high_watermark() {
            self.bytes_uncommitted = 0;
        }
    }

    pub(super) fn consumer_bounds(&self) -> consumer_watches::Bounds {
        consumer_watches::Bounds {
            high_watermark: self.partition.high_watermark(),
            last_stable_offset: self.last_stable_offset(),
        }
    }

    /// Wakes all delayed fetches and fetch sessions.
    pub(super) fn wake_all(&mut self) {
        self.replace_bounds(self.current_bounds());
        self.consumer_watches.wake_all();
        self.delayed_fetches.wake_all();
        self.watches.wake_all(self.key);
    }

    pub(super) fn ends(&self) -> Ends {
        let log = self.partition.log_end_offset();
        let committed = self.partition.high_watermark();
        self.ends_at([log, committed, self.last_stable_offset()])
    }

    fn ends_at(&self, offsets: [Offset; 3]) -> Ends {
        let segments = self.reader.segments_of(offsets);
        let end = |at: usize| End {
            offset: offsets[at],
            segment: segments[at],
        };
        Ends {
            log: end(0),
            committed: end(1),
            stable: end(2),
        }
    }
}
