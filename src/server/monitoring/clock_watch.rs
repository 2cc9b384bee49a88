//! Compares the broker's wall clock with those of other brokers, and so permits deletion by age.
//! It also supplies the majority's time, which records get if the clock is behind.
//!
//! Invariant: after a start or a jump, the clock is trusted only if a majority of the compared
//! clocks agrees with it, or if there is no other clock.

use std::sync::Arc;
use std::time::Duration;

use super::{BrokerView, Reporter, Stage};
use milena_actors::deletion_hold::{CLOCK_TOLERANCE_MS, ClockTrust};
use milena_wire::model::Timestamp;
use milena_wire::model::health::{Kind, Problem, Severity};

/// How often the clock is checked for a jump, and compared while it is not trusted.
const INTERVAL: Duration = Duration::from_secs(1);
/// How often a trusted clock is compared.
const TRUSTED_INTERVAL: Duration = Duration::from_secs(300);
/// The last broker that runs trusts its clock after this long, or its disk would fill.
const ALONE_TIME: Duration = Duration::from_secs(600);
/// A comparison that fails for this long is a problem.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// The timeout of a comparison doubles from the first value to the second while no broker responds.
/// It stays well below the tolerance, because it adds to the measured difference.
const TIMEOUTS: [Duration; 2] = [Duration::from_millis(1_500), Duration::from_secs(12)];
const PEERS_MAX: usize = 4;

#[derive(Debug, PartialEq, Eq)]
enum Comparison {
    Agrees,
    /// The clock is ahead by this many milliseconds, or behind if that is negative.
    Differs(i64),
    NoResponse,
}

/// Compares `own` with the times in the responses. Earlier releases send none.
fn compare(own: Timestamp, others: &[Option<Timestamp>]) -> Comparison {
    let leads = || {
        others
            .iter()
            .flatten()
            .map(|other| own.0.saturating_sub(other.0))
    };
    let far = Vec::from_iter(leads().filter(|lead| lead.unsigned_abs() > CLOCK_TOLERANCE_MS));
    match far.first() {
        _ if others.is_empty() => Comparison::NoResponse,
        Some(lead) if 2 * far.len() > leads().count() => Comparison::Differs(*lead),
        _ => Comparison::Agrees,
    }
}

/// Returns the median of all clocks. Two have none, so an earlier result stays if one `is_known`.
/// Otherwise the later clock counts, with which nothing expires early.
fn median(own: Timestamp, others: &[Option<Timestamp>], is_known: bool) -> Option<Timestamp> {
    let mut times = Vec::from_iter(others.iter().flatten().copied().chain([own]));
    times.sort_unstable();
    (times.len() > 2 || !is_known).then(|| times[times.len() / 2])
}

/// Compares the clock that has `origin` with those of other brokers, and sets the majority's time.
async fn compare_with_peers(
    reporter: &Reporter,
    view: &BrokerView,
    origin: Timestamp,
    timeout: Duration,
) -> Comparison {
    let mut peers = view.other_brokers();
    peers.truncate(PEERS_MAX);
    let times = reporter.times(peers, timeout).await;
    let own = view.clock.wall_from(origin);
    let comparison = compare(own, &times);
    let majority = view.hold.majority_time();
    let right = match comparison {
        Comparison::Agrees => Some(own),
        Comparison::Differs(_) => median(own, &times, majority.is_known()),
        Comparison::NoResponse => None,
    };
    if let Some(right) = right {
        let origin = origin.0.saturating_add(right.0.saturating_sub(own.0));
        majority.set(Some(Timestamp(origin)), view.clock);
    }
    comparison
}

/// Sets the majority's time during a start. [`run`] tries again if no broker responds.
pub(super) async fn learn_majority_time(reporter: &Reporter, view: &BrokerView) {
    if !view.other_brokers().is_empty() {
        // The first request also has to connect and to authenticate.
        let timeout = view.extend(INTERVAL, 6);
        compare_with_peers(reporter, view, view.clock.origin(), timeout).await;
    }
}

/// Runs until the future is dropped.
pub(super) async fn run(reporter: Reporter, view: Arc<BrokerView>) {
    let clock = view.clock;
    let mut alarm = reporter.metrics.problems.alarm();
    let mut next_comparison = clock.now();
    let mut alone_since = clock.now();
    let mut rejected_origin: Option<Timestamp> = None;
    let [shortest, longest] = TIMEOUTS;
    let mut timeout = shortest;
    loop {
        tokio::time::sleep(INTERVAL).await;
        view.hold.majority_time().refresh(clock);
        let is_trusted = view.hold.confirmed_time(clock).is_some();
        let is_serving = view.is_broker && reporter.health.stage() == Stage::Serving;
        let has_peers = !view.other_brokers().is_empty();
        if is_trusted || !is_serving || has_peers || view.lease.is_expired() {
            alone_since = clock.now();
        }
        if is_trusted {
            alarm.clear();
        }
        if !is_serving || is_trusted && clock.now() < next_comparison {
            continue;
        }
        if view.image.load().brokers.len() == 1 {
            view.hold.set_clock_trust(ClockTrust::Always);
            view.hold.majority_time().set(None, clock);
            continue;
        }
        let origin = clock.origin();
        let was_rejected =
            rejected_origin.is_some_and(|it| it.0.abs_diff(origin.0) <= CLOCK_TOLERANCE_MS);
        let comparison = compare_with_peers(&reporter, &view, origin, timeout).await;
        timeout = match comparison {
            Comparison::NoResponse if has_peers => (timeout * 2).min(longest),
            _ => shortest,
        };
        match comparison {
            Comparison::Differs(lead_ms) => {
                view.hold.set_clock_trust(ClockTrust::None);
                rejected_origin = Some(origin);
                let side = if lead_ms > 0 { "ahead of" } else { "behind" };
                let seconds = lead_ms.unsigned_abs() / 1000;
                alarm.raise(problem(&format!("is {seconds} s {side} the other brokers")));
            }
            Comparison::NoResponse if is_trusted || was_rejected => {}
            Comparison::NoResponse if clock.now().since(alone_since) < ALONE_TIME => {
                alarm.raise_after(
                    SILENCE_MAX,
                    problem("cannot be compared with another broker's"),
                );
            }
            Comparison::Agrees | Comparison::NoResponse => {
                view.hold.set_clock_trust(ClockTrust::Confirmed(origin));
                rejected_origin = None;
                next_comparison = clock.now() + TRUSTED_INTERVAL;
            }
        }
    }
}

fn problem(state: &str) -> Problem {
    let message = format!("its clock {state}, so it deletes nothing by age and does not compact");
    let advice = "synchronize the clocks, for example with NTP, and start brokers that are down; the node resumes by itself";
    Problem::new(Severity::Warning, Kind::WrongClock, message, advice)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_needs_a_majority_of_those_that_respond() {
        let near = Some(Timestamp(60_000));
        let far = Some(Timestamp(60_001));
        let compare = |others: &[_]| compare(Timestamp(0), others);
        assert_eq!(compare(&[near, far]), Comparison::Agrees);
        assert_eq!(compare(&[None]), Comparison::Agrees);
        assert_eq!(compare(&[far, None]), Comparison::Differs(-60_001));
        assert_eq!(compare(&[near, far, far]), Comparison::Differs(-60_001));
        assert_eq!(compare(&[]), Comparison::NoResponse);
    }

    #[test]
    fn one_other_clock_does_not_replace_a_known_time() {
        let [early, own, late] = [1, 2, 3].map(Timestamp);
        assert_eq!(median(early, &[Some(late), Some(own)], true), Some(own));
        assert_eq!(median(own, &[Some(late), None], true), None);
        assert_eq!(median(own, &[Some(late)], false), Some(late));
        assert_eq!(median(own, &[Some(early)], false), Some(own));
    }
}
