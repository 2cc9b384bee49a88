//! Segments that must be looked at soon, because somebody met something impossible in them.
//!
//! Told by all logs of a directory, emptied by its scrubber. Invariant: the queue has a limit, and
//! each segment is in it once.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard};

use tokio::sync::Notify;

use super::device::lock;
use milena_storage::{DamageWatch, Suspect};

/// Segments that wait to be looked at. More are met again by whoever reads them.
const SUSPECTS_MAX: usize = 1024;

/// Segments somebody met something impossible in. Shared by all logs of a directory.
#[derive(Debug, Default)]
pub struct Suspects {
    /// Each with whether it is looked at though it just was.
    queue: Mutex<VecDeque<(Suspect, bool)>>,
    noticed: Notify,
}

impl Suspects {
    fn queue(&self) -> MutexGuard<'_, VecDeque<(Suspect, bool)>> {
        lock(&self.queue)
    }

    /// Returns when there is one to look at, or was meanwhile.
    pub(super) async fn wait(&self) {
        self.noticed.notified().await;
    }

    /// The next one, and whether it is looked at though it just was.
    pub(crate) fn take(&self) -> Option<(Suspect, bool)> {
        self.queue().pop_front()
    }

    /// Has a segment inspected that was repaired.
    pub(crate) fn look_again(&self, suspect: Suspect) {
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
