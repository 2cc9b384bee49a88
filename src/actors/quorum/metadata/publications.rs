//! Which image readers see, and who may be told that they do.
//!
//! `metadata` says what was told to everybody, and when what it began is finished. The rule:
//!
//! - No image is published before everybody who acts on it was told of it.
//! - While the broker starts, each waits until all that it and those before it began is finished,
//!   however long that takes: the broker is ready when its partitions are open.
//! - Afterwards an image waits only for what it began itself, and not for long. One that is ready is
//!   published, whatever older ones still wait for, so that a slow log holds back no change of others.
//!   A partition that is not open by then answers NOT_LEADER_OR_FOLLOWER, which clients try again.
//! - Who asked for a change is told of it when what it began is finished: a new topic is there.

use std::sync::Arc;

use arc_swap::ArcSwap;
use tokio::sync::oneshot;

use milena_metadata::Image;

/// See the module.
pub(super) struct Publications {
    /// What readers see.
    published: Arc<ArcSwap<Image>>,
    /// What everybody was told and is not published, or not finished. Oldest first.
    under_way: Vec<Publication>,
    /// Who waits for an index of the metadata log.
    waiting: Vec<(u64, oneshot::Sender<()>)>,
    has_started: bool,
}

struct Publication {
    image: Arc<Image>,
    /// The version before it.
    before: u64,
    is_finished: bool,
    /// It has waited long enough for a broker that runs.
    is_due: bool,
}

impl Publication {
    fn has(&self, index: u64) -> bool {
        (self.before + 1..=self.image.version).contains(&index)
    }
}

impl Publications {
    /// Of a broker that starts; `published` holds the empty image.
    pub(super) fn new(published: Arc<ArcSwap<Image>>) -> Publications {
        Publications {
            published,
            under_way: Vec::new(),
            waiting: Vec::new(),
            has_started: false,
        }
    }

    /// The broker has started.
    pub(super) fn start(&mut self) {
        self.has_started = true;
        self.publish();
    }

    /// Everybody was told of this image, and of the one of version `before` before it.
    pub(super) fn told(&mut self, image: Arc<Image>, before: u64) {
        self.under_way.push(Publication {
            image,
            before,
            is_finished: false,
            is_due: false,
        });
    }

    /// What the image of this version began is finished.
    pub(super) fn finish(&mut self, version: u64) {
        self.change(version, |publication| publication.is_finished = true);
    }

    /// The image of this version has waited long enough.
    pub(super) fn fall_due(&mut self, version: u64) {
        self.change(version, |publication| publication.is_due = true);
    }

    /// Answers when the log is published and finished up to this index.
    pub(super) fn wait_for(&mut self, index: u64, told: oneshot::Sender<()>) {
        // Who waited in vain for a slow log has given up.
        self.waiting.retain(|(_, waiter)| !waiter.is_closed());
        self.waiting.push((index, told));
        self.answer();
    }

    fn change(&mut self, version: u64, change: impl FnOnce(&mut Publication)) {
        let mut under_way = self.under_way.iter_mut();
        if let Some(publication) = under_way.find(|other| other.image.version == version) {
            change(publication);
        }
        self.publish();
    }

    fn publish(&mut self) {
        let ready = match self.has_started {
            true => {
                let mut newest_first = self.under_way.iter().rev();
                newest_first.find(|other| other.is_finished || other.is_due)
            }
            false => {
                let finished = self.under_way.iter().take_while(|other| other.is_finished);
                finished.last()
            }
        };
        if let Some(ready) = ready
            && ready.image.version > self.published.load().version
        {
            self.published.store(Arc::clone(&ready.image));
        }
        let published = self.published.load().version;
        let is_over = |other: &Publication| other.is_finished && other.image.version <= published;
        self.under_way.retain(|other| !is_over(other));
        self.answer();
    }

    fn answer(&mut self) {
        let published = self.published.load().version;
        let under_way = &self.under_way;
        let is_over = |index: u64| {
            index <= published && !under_way.iter().any(|publication| publication.has(index))
        };
        for (_, waiter) in self.waiting.extract_if(.., |(index, _)| is_over(*index)) {
            // Who hung up does not wait any more.
            let _ = waiter.send(());
        }
    }
}
