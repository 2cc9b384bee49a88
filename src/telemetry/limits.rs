//! Turns the [`Level`] of a limit into the problems `limit-nearly-reached` and `limit-reached`.
//!
//! Components only count, so state machines need no clock for it. A level that any thread can read
//! is [watched](Limit::watch), and an actor reports its own through a [`LimitAlarm`]. Invariant: a
//! problem ends without an operator once the use has dropped and the refusals have stopped.

#[cfg(test)]
mod tests;

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use crate::problems::{Alarm, Problems};
use milena_wire::model::health::{Kind, Problem, Severity};
use milena_wire::model::ledger::Level;

const WARNING_PERCENT: usize = 80;
/// How long the use must stay high before it is a problem.
const PEAK_DURATION_MAX: Duration = Duration::from_secs(10);
/// How long a limit counts as reached after its last refusal.
const REFUSAL_DURATION: Duration = Duration::from_secs(60);

/// The name and the amount of a limit's largest holder, if it has any.
pub type Largest = Option<(String, usize)>;

/// The description of a limit, and its recent history.
#[derive(Debug, Clone)]
pub struct Limit {
    key: String,
    unit: &'static str,
    remedy: &'static str,
    needs_restart: bool,
    is_quota: bool,
    previous: Option<Level>,
    high_since: Option<Instant>,
    /// The time of the last refusal, and the use at that time.
    refused: Option<(Instant, usize)>,
}

impl Limit {
    /// Describes the limit of a dynamic key. `remedy` is the alternative to raising it.
    pub fn new(key: &str, unit: &'static str, remedy: &'static str) -> Limit {
        Limit {
            key: key.to_owned(),
            unit,
            remedy,
            needs_restart: false,
            is_quota: false,
            previous: None,
            high_since: None,
            refused: None,
        }
    }

    /// Marks a key that is read only at startup.
    pub fn needing_restart(mut self) -> Limit {
        self.needs_restart = true;
        self
    }

    /// Marks a limit that an operator sets to restrain single clients. Its problems are notices.
    pub fn quota(mut self) -> Limit {
        self.is_quota = true;
        self
    }

    /// Adds a [check](Problems::add_check) of this limit, whose rules apply to both functions.
    pub fn watch(
        self,
        problems: &Problems,
        level: impl Fn() -> Level + Send + Sync + 'static,
        largest: impl Fn() -> Largest + Send + Sync + 'static,
    ) {
        let name = self.key.clone();
        let limit = Mutex::new(self);
        problems.add_check(&name, move || {
            let mut limit = limit.lock().unwrap_or_else(PoisonError::into_inner);
            Vec::from_iter(limit.observe(level(), &largest))
        });
    }

    pub fn alarm(self, problems: &Problems) -> LimitAlarm {
        LimitAlarm {
            limit: self,
            alarm: problems.alarm(),
        }
    }

    /// Records a level, and returns its problem. `largest` is called only if there is one.
    fn observe(&mut self, level: Level, largest: &dyn Fn() -> Largest) -> Option<Problem> {
        let now = Instant::now();
        let previous = self.previous.replace(level);
        if level.refusals > previous.map_or(0, |it| it.refusals) {
            self.refused = Some((now, level.used));
        }
        let is_raised = previous.is_some_and(|it| level.max > it.max);
        self.refused.take_if(|(at, used)| {
            is_raised || now >= *at + REFUSAL_DURATION || level.used < *used - *used / 4
        });
        let is_high = level.is_blocking || level.percent() >= WARNING_PERCENT;
        self.high_since = is_high.then(|| self.high_since.unwrap_or(now));
        let stays_high = self
            .high_since
            .is_some_and(|at| now >= at + PEAK_DURATION_MAX);
        let is_reached = self.refused.is_some() || (stays_high && level.is_blocking);
        (is_reached || stays_high).then(|| self.problem(level, is_reached, largest()))
    }

    fn problem(&self, level: Level, is_reached: bool, largest: Largest) -> Problem {
        let Limit { key, unit, .. } = self;
        let Level { used, max, .. } = level;
        let (severity, kind, state) = if is_reached {
            (Severity::Critical, Kind::LimitReached, "refuses requests")
        } else {
            (
                Severity::Warning,
                Kind::LimitNearlyReached,
                "is nearly reached",
            )
        };
        let mut message = format!("{key} {state}: {used} of {max} {unit} are in use");
        if let Some((holder, amount)) = largest {
            message += &format!(", {amount} of them by {holder}");
        }
        let value = level.setting.saturating_mul(2 * (used / max.max(1)).max(1));
        let change = if self.needs_restart {
            format!("set {key}={value} in the node's file and restart it")
        } else {
            format!(
                "raise the limit: milena configs --alter --entity-type brokers --entity-default --add-config {key}={value}"
            )
        };
        let severity = if self.is_quota {
            Severity::Notice
        } else {
            severity
        };
        Problem::new(
            severity,
            kind,
            message,
            &format!("{}, or {change}", self.remedy),
        )
        .about(key)
    }
}

/// Raises the problems of a limit whose owner reports its level. Dropping it clears them.
#[derive(Debug)]
pub struct LimitAlarm {
    limit: Limit,
    alarm: Alarm,
}

impl LimitAlarm {
    /// Reports the current level. Call it periodically.
    pub fn report(&mut self, level: Level, largest: &dyn Fn() -> Largest) {
        self.alarm.set(self.limit.observe(level, largest));
    }

    /// Clears the problem, because the owner no longer enforces the limit.
    pub fn clear(&mut self) {
        self.limit.high_since = None;
        self.limit.refused = None;
        self.alarm.clear();
    }
}
