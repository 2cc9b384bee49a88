//! The deadlines of a consumer, share or streams group. All of this is soft state.
//!
//! A heartbeat only updates the session's end time. The timer is checked against that time when it
//! fires, and rescheduled if necessary, so a heartbeat needs no sorted insertion.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use crate::timers::Timers;
use milena_wire::model::Moment;

/// The timer keys of a group type.
pub(super) trait MemberDeadline: Ord + Clone + 'static {
    /// The constructors of all deadlines that belong to one member, including its session.
    const OF_MEMBER: &[fn(Arc<str>) -> Self];

    /// Returns the deadline by which a member must send a heartbeat.
    fn session(member: Arc<str>) -> Self;

    /// Returns the member if this is a session deadline.
    fn as_session(&self) -> Option<&Arc<str>>;
}

/// The deadlines of a group.
#[derive(Debug)]
pub(super) struct Sessions<Deadline> {
    timers: Timers<Deadline>,
    /// When each session ends; the timer may fire earlier.
    ends: HashMap<Arc<str>, Moment>,
}

impl<Deadline> Default for Sessions<Deadline> {
    fn default() -> Self {
        Sessions {
            timers: Timers::default(),
            ends: HashMap::new(),
        }
    }
}

impl<Deadline: MemberDeadline> Sessions<Deadline> {
    /// Starts or extends a session.
    pub(super) fn extend(&mut self, member: &Arc<str>, end: Moment) {
        match self.ends.get_mut(member) {
            Some(known) if *known <= end => *known = end,
            _ => {
                self.ends.insert(Arc::clone(member), end);
                self.timers.set(Deadline::session(Arc::clone(member)), end);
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
        for deadline in Deadline::OF_MEMBER {
            self.timers.stop(&deadline(Arc::clone(member)));
        }
    }

    /// Returns the next expired deadline, rescheduling the timers of extended sessions.
    pub(super) fn expire(&mut self, now: Moment) -> Option<Deadline> {
        while let Some(deadline) = self.timers.expire(now) {
            let Some(member) = deadline.as_session() else {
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

/// Converts an interval for a response.
pub(super) fn as_milliseconds(interval: Duration) -> i32 {
    i32::try_from(interval.as_millis()).unwrap_or(i32::MAX)
}
