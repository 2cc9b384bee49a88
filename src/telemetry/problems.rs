//! The table of a node's problems. Health checks, the console, `milena why`, the metric
//! `milena_problem` and the log all show it.
//!
//! A component that knows when its problem starts and ends holds an [`Alarm`]. One that only sees
//! failures calls [`Problems::raise_for`], and a level that must be sampled gets a
//! [check](Problems::add_check). Invariant: no problem outlives its source, so a component that
//! stops needs no cleanup.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use log::Level;
use tokio::time::Instant;

use milena_wire::model::health::{Problem, Severity};
use milena_wire::model::{BrokerId, Timestamp, shown};

/// The maximum length of a message or an advice, which can contain text from clients.
const TEXT_CHARS_MAX: usize = 1_000;

type Check = Arc<dyn Fn() -> Vec<Problem> + Send + Sync>;

/// A problem as one component has raised it.
#[derive(Clone)]
struct Raised {
    problem: Arc<Problem>,
    start: Instant,
    /// How long it stays hidden.
    delay: Duration,
}

#[derive(Default)]
struct Sources {
    awaited_nodes: Option<String>,
    alarms: BTreeMap<u64, Raised>,
    next_alarm: u64,
    /// The problems that end by themselves, each with its deadline.
    expiring: Vec<(Raised, Instant)>,
    checks: BTreeMap<String, Check>,
}

/// The problems that the components of a node raise. Clones share them.
///
/// The table adds the node to each problem and to its message, and escapes its text. Problems with
/// the same kind and subject become one entry, which counts their partitions.
#[derive(Clone, Default)]
pub struct Problems(Arc<Mutex<Sources>>);

impl fmt::Debug for Problems {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Problems").finish_non_exhaustive()
    }
}

impl Problems {
    /// Returns an alarm that is not raised.
    pub fn alarm(&self) -> Alarm {
        Alarm {
            problems: self.clone(),
            id: None,
        }
    }

    /// Raises a problem until it has not been raised again for `duration`.
    pub fn raise_for(&self, duration: Duration, problem: Problem) {
        let now = Instant::now();
        let expiring = &mut self.sources().expiring;
        expiring.retain(|(_, deadline)| *deadline > now);
        let known = expiring
            .iter()
            .position(|it| it.0.problem.is_same(&problem));
        let raised = Raised {
            start: known.map_or(now, |index| expiring.remove(index).0.start),
            problem: Arc::new(problem),
            delay: Duration::ZERO,
        };
        expiring.push((raised, now + duration));
    }

    /// Adds a function that returns current problems, in place of one with the same name.
    ///
    /// It is called on any thread, for each health check and every few seconds. It must be quick,
    /// and must not keep the actors, files or metrics of a stopped broker alive.
    pub fn add_check(&self, name: &str, check: impl Fn() -> Vec<Problem> + Send + Sync + 'static) {
        self.sources()
            .checks
            .insert(name.to_owned(), Arc::new(check));
    }

    /// Records which other nodes this one is waiting for. The service manager is told during a start.
    pub fn set_awaited_nodes(&self, description: String) {
        self.sources().awaited_nodes = Some(description);
    }

    /// Returns the description that was set since the last call.
    pub fn take_awaited_nodes(&self) -> Option<String> {
        self.sources().awaited_nodes.take()
    }

    /// Returns the current problems of `node`, whose wall clock shows `wall`.
    pub fn current(&self, node: BrokerId, wall: Timestamp) -> Vec<Problem> {
        self.current_matching(node, wall, &|_| true)
    }

    /// Returns the current problems of one partition, named as `topic-index`.
    pub fn of_partition(&self, node: BrokerId, wall: Timestamp, name: &str) -> Vec<Problem> {
        let is_affected = |problem: &Problem| problem.partitions.iter().any(|it| it == name);
        self.current_matching(node, wall, &is_affected)
    }

    fn current_matching(
        &self,
        node: BrokerId,
        wall: Timestamp,
        is_wanted: &dyn Fn(&Problem) -> bool,
    ) -> Vec<Problem> {
        let mut groups: BTreeMap<_, Vec<&Raised>> = BTreeMap::new();
        let all = self.visible();
        for raised in all.iter().filter(|it| is_wanted(&it.problem)) {
            let key = (&raised.problem.kind, &raised.problem.subject);
            groups.entry(key).or_default().push(raised);
        }
        let merged = groups.values().filter_map(|same| merge(same, node, wall));
        merged.collect()
    }

    fn visible(&self) -> Vec<Raised> {
        let now = Instant::now();
        let sources = self.sources();
        let expiring = sources.expiring.iter().filter(|it| it.1 > now);
        let raised = sources.alarms.values().chain(expiring.map(|it| &it.0));
        let mut visible = Vec::from_iter(raised.filter(|it| it.start + it.delay <= now).cloned());
        let checks = Vec::from_iter(sources.checks.values().cloned());
        drop(sources);
        let found = checks.iter().flat_map(|check| check());
        visible.extend(found.map(|problem| Raised {
            problem: Arc::new(problem),
            start: now,
            delay: Duration::ZERO,
        }));
        visible
    }

    fn sources(&self) -> MutexGuard<'_, Sources> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Combines the problems of one kind and subject. The most severe one provides the text.
fn merge(same: &[&Raised], node: BrokerId, wall: Timestamp) -> Option<Problem> {
    let worst = &same.iter().min_by_key(|it| it.problem.severity)?.problem;
    let age = same.iter().map(|it| it.start.elapsed()).max()?;
    let age_ms = i64::try_from(age.as_millis()).unwrap_or(0);
    let partitions = || same.iter().flat_map(|it| &it.problem.partitions);
    let message = shown(&worst.message).up_to(TEXT_CHARS_MAX);
    Some(Problem {
        message: match partitions().count() {
            0 | 1 => format!("node {node}: {message}"),
            count => format!("node {node}, {count} partitions: {message}"),
        },
        partitions: Vec::from_iter(partitions().take(Problem::PARTITIONS_MAX).cloned()),
        advice: shown(&worst.advice).up_to(TEXT_CHARS_MAX).to_string(),
        node: Some(node),
        since: Some(Timestamp(wall.0.saturating_sub(age_ms))),
        ..Problem::clone(worst)
    })
}

/// The place of one component's problem in the table. Dropping it clears the problem.
#[derive(Debug)]
pub struct Alarm {
    problems: Problems,
    id: Option<u64>,
}

impl Alarm {
    /// Raises the problem, or replaces the raised one and keeps its start.
    pub fn raise(&mut self, problem: Problem) {
        self.raise_after(Duration::ZERO, problem);
    }

    /// Like [`raise`](Alarm::raise), but hides the problem until `delay` after its start. This
    /// suits a failure that a retry may end, and work that may hang.
    pub fn raise_after(&mut self, delay: Duration, problem: Problem) {
        let mut sources = self.problems.sources();
        sources.next_alarm += 1;
        let id = *self.id.get_or_insert(sources.next_alarm);
        let known = sources.alarms.get(&id);
        let raised = Raised {
            problem: Arc::new(problem),
            start: known.map_or_else(Instant::now, |it| it.start),
            delay,
        };
        sources.alarms.insert(id, raised);
    }

    /// Clears the problem. It takes no lock if none is raised.
    pub fn clear(&mut self) {
        if let Some(id) = self.id.take() {
            self.problems.sources().alarms.remove(&id);
        }
    }

    /// Raises or clears the problem.
    pub fn set(&mut self, problem: Option<Problem>) {
        match problem {
            Some(problem) => self.raise(problem),
            None => self.clear(),
        }
    }

    /// Whether a problem is raised, even if it is still hidden.
    pub fn is_raised(&self) -> bool {
        self.id.is_some()
    }
}

impl Drop for Alarm {
    fn drop(&mut self) {
        self.clear();
    }
}

/// The problems that a node has last recorded. It keeps their starts, and logs each change.
#[derive(Debug, Default)]
pub struct ProblemLog(Vec<Problem>);

impl ProblemLog {
    /// Returns the recorded problems.
    pub fn problems(&self) -> &[Problem] {
        &self.0
    }

    /// Replaces the recorded problems.
    pub fn record(&mut self, problems: Vec<Problem>, wall: Timestamp) {
        for (level, line) in self.replace(problems, wall) {
            log::log!(level, "{line}");
        }
    }

    /// Returns a line for each problem that has started, ended or changed its severity.
    fn replace(&mut self, mut problems: Vec<Problem>, wall: Timestamp) -> Vec<(Level, String)> {
        let mut lines = Vec::new();
        for problem in &mut problems {
            let index = self.0.iter().position(|it| it.is_same(problem));
            let known = index.map(|index| self.0.remove(index));
            let since = known.as_ref().map_or(problem.since, |it| it.since);
            problem.since = since.or(Some(wall));
            if known.is_none_or(|it| it.severity != problem.severity) {
                lines.push(raised_line(problem));
            }
        }
        let ended = std::mem::replace(&mut self.0, problems).into_iter();
        lines.extend(ended.map(|it| {
            (
                Level::Info,
                format!("cleared [{}]: {}", it.kind, it.message),
            )
        }));
        lines
    }
}

fn raised_line(problem: &Problem) -> (Level, String) {
    let level = match problem.severity {
        Severity::Critical | Severity::Warning => Level::Warn,
        Severity::Notice => Level::Info,
    };
    let text = Problem {
        since: None,
        ..problem.clone()
    };
    (level, text.to_string().trim_end().replace("\n  ", "; "))
}
