//! Decides when a metadata image is published to readers, and when waiters are released.
//!
//! The metadata actor reports when an image has been delivered to all listeners, and when the work
//! that they started for it (such as opening logs) has finished. The rules:
//!
//! - An image is never published before it has been delivered to all listeners.
//! - During startup, an image waits without a timeout for its own work and for that of all earlier
//!   images, so the broker is ready only when its partitions are open.
//! - After startup, an image waits only for its own work, and only briefly. It does not wait for
//!   older images, so one slow log does not delay unrelated changes. A partition that is not open
//!   yet returns NOT_LEADER_OR_FOLLOWER, which clients retry.
//! - The caller that requested a change is released only when that change's work has finished, so a
//!   newly created topic is usable.

use std::sync::Arc;

use arc_swap::ArcSwap;
use tokio::sync::oneshot;

use milena_metadata::Image;

/// The published image, the images that await publication, and the waiters for them.
pub(super) struct Publications {
    published: Arc<ArcSwap<Image>>,
    /// Delivered images that are not yet both published and finished, oldest first.
    pending: Vec<Publication>,
    /// The waiters, each with the log index that it waits for.
    waiting: Vec<(u64, oneshot::Sender<()>)>,
    has_started: bool,
}

struct Publication {
    image: Arc<Image>,
    /// The version of the previous image.
    before: u64,
    is_finished: bool,
    /// Whether the wait for its work has timed out. Ignored during startup.
    timed_out: bool,
}

impl Publication {
    fn has(&self, index: u64) -> bool {
        (self.before + 1..=self.image.version).contains(&index)
    }
}

impl Publications {
    /// Creates the state of a starting broker. `published` holds the empty image.
    pub(super) fn new(published: Arc<ArcSwap<Image>>) -> Publications {
        Publications {
            published,
            pending: Vec::new(),
            waiting: Vec::new(),
            has_started: false,
        }
    }

    /// Switches from the startup rules to the normal ones.
    pub(super) fn start(&mut self) {
        self.has_started = true;
        self.publish();
    }

    /// Records that an image was delivered to all listeners. `before` is the previous image's
    /// version.
    pub(super) fn delivered(&mut self, image: Arc<Image>, before: u64) {
        self.pending.push(Publication {
            image,
            before,
            is_finished: false,
            timed_out: false,
        });
    }

    /// Records that the work for this version has finished.
    pub(super) fn finish(&mut self, version: u64) {
        self.change(version, |publication| publication.is_finished = true);
    }

    /// Records that the wait for this version's work has timed out.
    pub(super) fn fall_due(&mut self, version: u64) {
        self.change(version, |publication| publication.timed_out = true);
    }

    /// Completes `waiter` once this index is published and its work has finished.
    pub(super) fn wait_for(&mut self, index: u64, waiter: oneshot::Sender<()>) {
        // Drop the waiters that timed out behind a slow log.
        self.waiting.retain(|(_, waiter)| !waiter.is_closed());
        self.waiting.push((index, waiter));
        self.release_waiters();
    }

    fn change(&mut self, version: u64, change: impl FnOnce(&mut Publication)) {
        if let Some(publication) = self
            .pending
            .iter_mut()
            .find(|other| other.image.version == version)
        {
            change(publication);
        }
        self.publish();
    }

    fn publish(&mut self) {
        let ready = if self.has_started {
            self.pending
                .iter()
                .rfind(|other| other.is_finished || other.timed_out)
        } else {
            self.pending
                .iter()
                .take_while(|other| other.is_finished)
                .last()
        };
        if let Some(ready) = ready
            && ready.image.version > self.published.load().version
        {
            self.published.store(Arc::clone(&ready.image));
        }
        let published = self.published.load().version;
        let is_done = |other: &Publication| other.is_finished && other.image.version <= published;
        self.pending.retain(|other| !is_done(other));
        self.release_waiters();
    }

    fn release_waiters(&mut self) {
        let published = self.published.load().version;
        let pending = &self.pending;
        let is_done = |index: u64| {
            index <= published && !pending.iter().any(|publication| publication.has(index))
        };
        for (_, waiter) in self.waiting.extract_if(.., |(index, _)| is_done(*index)) {
            // The waiter may have timed out.
            let _ = waiter.send(());
        }
    }
}
