//! Waits for a rebalance, and shows its progress with an estimate of the remaining time.

use std::time::Duration;

use serde_json::json;
use tokio::time::{Instant, sleep};

use super::report;
use crate::session::{Done, Failure, Session};
use crate::signals::StopSignals;
use crate::terminal::Progress;
use milena_wire::model::ShortDuration;
use milena_wire::model::operations::{
    ClusterRebalance, ClusterRebalanceState, Goal, OperationsStatus,
};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The interval between progress lines when standard error is not a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(10);
/// An obstacle is shown once it has lasted this long. A shorter one is part of a restart or a step.
const OBSTACLE_DELAY: Duration = Duration::from_secs(5);
/// The progress of a finished rebalance.
const COMPLETE: u64 = 10_000;
/// A move takes about as long as copying this many bytes, in addition to its own.
const BYTES_PER_MOVE: u64 = 64 << 10;

/// Runs `milena balance wait`.
pub(super) async fn for_latest(session: &Session) -> Done {
    let mut status = session.admin.describe_operations().await?;
    let id = status.rebalance.as_ref().map(|rebalance| rebalance.id);
    if let Some(id) = id {
        status = until_ended(session, id, status).await?;
    }
    session.print_result(report::rebalance(&status).trim_end(), &json!(status));
    id.map_or(Ok(()), |id| outcome(id, &status))
}

/// Polls until the rebalance `id` has ended, and returns the status at that time.
pub(super) async fn until_ended(
    session: &Session,
    id: u64,
    status: OperationsStatus,
) -> Result<OperationsStatus, Failure> {
    let mut signals =
        StopSignals::listen().map_err(|error| format!("cannot listen for signals: {error}"))?;
    let (_, exit_status) = tokio::select! {
        ended = poll(session, id, status) => return ended,
        signal = signals.next() => signal,
    };
    session.note(&format!(
        "Rebalance {id} continues. Follow it with `milena balance wait`, or end it with `milena balance cancel`."
    ));
    Err(Failure::stopped(exit_status))
}

async fn poll(
    session: &Session,
    id: u64,
    mut status: OperationsStatus,
) -> Result<OperationsStatus, Failure> {
    let mut display = ProgressDisplay::new();
    loop {
        match &status.rebalance {
            Some(rebalance) if rebalance.id == id && rebalance.is_running() => {
                display.show(session, rebalance, &status);
            }
            Some(rebalance) if rebalance.id >= id => return Ok(status),
            // This broker has not seen the start yet.
            _ => {}
        }
        sleep(POLL_INTERVAL).await;
        status = session.admin.describe_operations().await.map_err(|error| {
            Failure::undecided(format!(
                "cannot follow rebalance {id}, which may still be running: {error}"
            ))
        })?;
    }
}

/// Fails unless the rebalance `id` is running or has reached its goal.
pub(super) fn outcome(id: u64, status: &OperationsStatus) -> Done {
    let Some(rebalance) = status.rebalance.as_ref().filter(|it| it.id >= id) else {
        return Ok(());
    };
    // A decommission plans its skipped moves again.
    let is_decommission = matches!(rebalance.goal, Goal::Decommission { .. });
    match rebalance.state {
        _ if rebalance.id > id => Err(Failure::undecided(format!(
            "rebalance {id} has ended and another one has replaced it, so its outcome is unknown"
        ))),
        ClusterRebalanceState::Cancelled => Err(Failure::stopped(1)),
        ClusterRebalanceState::Completed if rebalance.moves_skipped > 0 && !is_decommission => {
            Err("some moves were skipped; run the command again to plan them anew".into())
        }
        _ => Ok(()),
    }
}

/// Returns the finished share of a rebalance, up to [`COMPLETE`].
fn share(rebalance: &ClusterRebalance, bytes_copied: u64) -> u64 {
    let work =
        |moves: u64, bytes: u64| u128::from(moves) * u128::from(BYTES_PER_MOVE) + u128::from(bytes);
    let done = work(
        rebalance.moves_done.saturating_add(rebalance.moves_skipped),
        bytes_copied,
    );
    let share = (done * u128::from(COMPLETE)).checked_div(work(rebalance.moves, rebalance.bytes));
    share.map_or(COMPLETE, |share| share.min(COMPLETE.into()) as u64)
}

/// Extrapolates the remaining time from the progress that was made in `elapsed`.
fn time_left(from: u64, to: u64, elapsed: Duration) -> Option<ShortDuration> {
    let progress = to.checked_sub(from).filter(|progress| *progress > 0)?;
    let seconds = elapsed.as_secs_f64() * (COMPLETE - to) as f64 / progress as f64;
    (elapsed.as_secs() >= 2 && to < COMPLETE).then(|| ShortDuration(seconds.ceil() as i64 * 1000))
}

struct ProgressDisplay {
    bar: Progress,
    /// The time and the share from which the estimate is extrapolated, and the throttle since then.
    origin: Option<(Instant, u64, Option<u64>)>,
    /// The highest count so far. A new controller reports less until it has the brokers' sizes.
    bytes_copied: u64,
    next_line: Instant,
    /// The current obstacle, and the time at which to show it unless that has happened.
    obstacle: Option<(String, Option<Instant>)>,
}

impl ProgressDisplay {
    fn new() -> ProgressDisplay {
        ProgressDisplay {
            bar: Progress::new(COMPLETE, ""),
            origin: None,
            bytes_copied: 0,
            next_line: Instant::now() + LINE_INTERVAL,
            obstacle: None,
        }
    }

    fn show(&mut self, session: &Session, rebalance: &ClusterRebalance, status: &OperationsStatus) {
        let now = Instant::now();
        self.show_obstacle(session, status.obstacle.as_ref(), now);
        self.bytes_copied = self.bytes_copied.max(status.bytes_copied());
        let share = share(rebalance, self.bytes_copied);
        self.origin
            .take_if(|(_, _, throttle)| *throttle != rebalance.throttle);
        let (since, from, _) = *self.origin.get_or_insert((now, share, rebalance.throttle));
        let mut text = report::progress(rebalance, self.bytes_copied);
        // Records that were written after the plan are copied too, which takes an unknown time.
        let is_predictable = status.obstacle.is_none()
            && (self.bytes_copied < rebalance.bytes || rebalance.bytes == 0);
        if let Some(left) = time_left(from, share, now - since).filter(|_| is_predictable) {
            text += &format!(", {left} left");
        }
        if self.bar.is_seen() {
            self.bar.show_with(share, || text);
        } else if now >= self.next_line {
            self.next_line = now + LINE_INTERVAL;
            session.note(&text);
        }
    }

    fn show_obstacle(&mut self, session: &Session, obstacle: Option<&String>, now: Instant) {
        if self.obstacle.as_ref().map(|(text, _)| text) != obstacle {
            self.obstacle = obstacle.map(|text| (text.clone(), Some(now + OBSTACLE_DELAY)));
        }
        if let Some((text, due)) = &mut self.obstacle
            && due.take_if(|due| *due <= now).is_some()
        {
            self.bar.hide();
            session.note(&format!("waiting: {text}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_estimate_extrapolates_the_progress_since_the_start() {
        let left = |from, to| time_left(from, to, Duration::from_secs(30)).map(|it| it.to_string());
        assert_eq!(left(2_000, 4_000).as_deref(), Some("1 min 30 s"));
        assert_eq!(left(2_000, 2_000), None);
        assert_eq!(left(2_000, 1_000), None);
    }
}
