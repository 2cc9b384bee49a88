//! The queue of segments in which a reader found invalid data.
//!
//! The logs of a directory add to it, and the directory's scrubber drains it. Invariant: the queue
//! is bounded and contains each segment at most once.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard};

use tokio::sync::Notify;

use crate::log::device::lock;
use milena_storage::{DamageWatch, Suspect};

/// The capacity of the queue. A dropped segment is reported again by its next reader.
const SUSPECTS_MAX: usize = 1024;

/// The segments that await inspection. Shared by all logs of a directory.
#[derive(Debug, Default)]
pub struct Suspects {
    /// The flag forces an inspection even if the segment was inspected recently.
    queue: Mutex<VecDeque<(Suspect, bool)>>,
    noticed: Notify,
}

impl Suspects {
    fn queue(&self) -> MutexGuard<'_, VecDeque<(Suspect, bool)>> {
        lock(&self.queue)
    }

    /// Waits until a segment is queued, or returns at once if one was queued since the last call.
    pub(super) async fn wait(&self) {
        self.noticed.notified().await;
    }

    /// Wakes the scrubber for other work.
    pub(crate) fn wake(&self) {
        self.noticed.notify_one();
    }

    /// Removes the next segment, with the flag that forces its inspection.
    pub(crate) fn take(&self) -> Option<(Suspect, bool)> {
        self.queue().pop_front()
    }

    /// Queues a repaired segment for a forced inspection, ahead of the others.
    pub(crate) fn reinspect(&self, suspect: Suspect) {
        let mut queue = self.queue();
        queue.retain(|(other, _)| !other.is(&suspect));
        queue.push_front((suspect, true));
        self.noticed.notify_one();
    }
}

impl DamageWatch for Suspects {
    fn suspect(&self, suspect: Suspect) {
        let mut queue = self.queue();
        if queue.len() < SUSPECTS_MAX && !queue.iter().any(|(other, _)| other.is(&suspect)) {
            queue.push_back((suspect, false));
            self.noticed.notify_one();
        }
    }
}
