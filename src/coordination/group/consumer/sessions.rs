//! The session and rebalance deadlines of a consumer group. All of this is soft state.
//!
//! A heartbeat only updates the session's end time. The timer is checked against that time when it
//! fires, and rescheduled if necessary, so a heartbeat needs no sorted insertion.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use crate::timers::Timers;
use milena_wire::model::Moment;

/// The timers of a consumer group.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Deadline {
    /// The member must send a heartbeat.
    Session(Arc<str>),
    /// The member must revoke its partitions.
    Revocation(Arc<str>),
    /// A classic member must rejoin.
    Join(Arc<str>),
    /// A classic member must send SyncGroup.
    Sync(Arc<str>),
    /// The regex subscriptions must be resolved again.
    RegexRefresh,
}

/// The deadlines of a group.
#[derive(Debug, Default)]
pub(super) struct Sessions {
    timers: Timers<Deadline>,
    /// When each session ends; the timer may fire earlier.
    ends: HashMap<Arc<str>, Moment>,
}

impl Sessions {
    /// Starts or extends a session.
    pub(super) fn extend(&mut self, member: &Arc<str>, end: Moment) {
        match self.ends.get_mut(member) {
            Some(known) if *known <= end => *known = end,
            _ => {
                self.ends.insert(Arc::clone(member), end);
                self.timers.set(Deadline::Session(Arc::clone(member)), end);
            }
        }
    }

    /// Sets a deadline other than a session deadline.
    pub(super) fn set(&mut self, deadline: Deadline, at: Moment) {
        self.timers.set(deadline, at);
    }

    pub(super) fn set_if_absent(&mut self, deadline: Deadline, at: Moment) {
        if self.timers.get(&deadline).is_none() {
            self.timers.set(deadline, at);
        }
    }

    pub(super) fn stop(&mut self, deadline: &Deadline) {
        self.timers.stop(deadline);
    }

    /// Cancels all deadlines of a member.
    pub(super) fn forget(&mut self, member: &Arc<str>) {
        self.ends.remove(member);
        self.timers.stop(&Deadline::Session(Arc::clone(member)));
        self.timers.stop(&Deadline::Revocation(Arc::clone(member)));
        self.timers.stop(&Deadline::Join(Arc::clone(member)));
        self.timers.stop(&Deadline::Sync(Arc::clone(member)));
    }

    /// Returns the next expired deadline, rescheduling the timers of extended sessions.
    pub(super) fn expire(&mut self, now: Moment) -> Option<Deadline> {
        while let Some(deadline) = self.timers.expire(now) {
            let Deadline::Session(member) = &deadline else {
                return Some(deadline);
            };
            match self.ends.get(member) {
                Some(end) if *end > now => self.timers.set(deadline, *end),
                Some(_) => return Some(deadline),
                None => {}
            }
        }
        None
    }

    /// Returns when the earliest timer fires.
    pub(super) fn next(&self) -> Option<Moment> {
        self.timers.next()
    }

    pub(super) fn clear(&mut self) {
        self.timers.clear();
        self.ends.clear();
    }
}

/// Converts a timeout from a request. Negative values become zero.
pub(super) fn milliseconds(number: i32) -> Duration {
    Duration::from_millis(u64::try_from(number).unwrap_or(0))
}
