//! How fast copies may be made: `replica.alter.log.dirs.io.max.bytes.per.second`, for all together.
//!
//! Used by `carry` after each piece. The rate is asked for each time, so that a change counts at
//! once. Invariant: over any time, no more than the rate and one piece for each move is copied.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use crate::runtime::clock::Clock;
use milena_wire::model::Moment;

/// The rate in bytes per second, as the metadata has it now; `u64::MAX` is no limit.
pub type RateSource = Arc<dyn Fn() -> u64 + Send + Sync>;

/// How often a rate that has changed is noticed while a move waits.
const LOOK: Duration = Duration::from_secs(1);
/// The largest piece.
const PIECE_BYTES_MAX: usize = 1 << 20;

/// Limits the combined rate of all moves.
pub(super) struct Pace {
    clock: Clock,
    rate: RateSource,
    debt: Cell<Debt>,
}

/// The data that was copied ahead of the rate. It is kept as a size rather than a time, so that a new
/// rate also applies to it.
#[derive(Clone, Copy)]
struct Debt {
    /// In thousandths of a byte: a rate in bytes per second repays that many each millisecond.
    millibytes: u64,
    updated: Moment,
    /// The rate at that time.
    rate: u64,
}

impl Pace {
    pub(super) fn new(clock: Clock, rate: RateSource) -> Pace {
        let debt = Debt {
            millibytes: 0,
            updated: clock.now(),
            rate: 0,
        };
        Pace {
            clock,
            rate,
            debt: Cell::new(debt),
        }
    }

    /// How much is copied at once: what a tenth of a second allows, at the most.
    pub(super) fn piece(&self) -> usize {
        let rate = usize::try_from((self.rate)() / 10).unwrap_or(usize::MAX);
        rate.clamp(1, PIECE_BYTES_MAX)
    }

    /// Accounts for a copied piece.
    pub(super) fn pay(&self, bytes: usize) {
        self.update(bytes as u64);
    }

    /// Returns how long to wait before calling this again, or `None` if the next piece may be copied.
    pub(super) fn wait(&self) -> Option<Duration> {
        let debt = self.update(0);
        let Some(millis) = debt.millibytes.checked_div(debt.rate) else {
            return Some(LOOK);
        };
        (millis > 0).then(|| Duration::from_millis(millis).min(LOOK))
    }

    /// Subtracts what has been repaid since the last update, and adds `bytes`.
    fn update(&self, bytes: u64) -> Debt {
        let before = self.debt.get();
        let now = self.clock.now();
        let elapsed_ms = now.0.saturating_sub(before.updated.0);
        let repaid = before.rate.saturating_mul(elapsed_ms);
        let left = before.millibytes.saturating_sub(repaid);
        let rate = (self.rate)();
        let millibytes = match rate {
            u64::MAX => 0,
            _ => left.saturating_add(bytes.saturating_mul(1000)),
        };
        let debt = Debt {
            millibytes,
            updated: now,
            rate,
        };
        self.debt.set(debt);
        debt
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;
    use milena_wire::model::Timestamp;

    #[tokio::test]
    async fn copies_are_paid_for_and_a_new_rate_counts_at_once() {
        tokio::time::pause();
        let rate = Arc::new(AtomicU64::new(1000));
        let asked = Arc::clone(&rate);
        let source: RateSource = Arc::new(move || asked.load(Ordering::Relaxed));
        let pace = Pace::new(Clock::simulated(Timestamp(0)), source);
        assert_eq!((pace.piece(), pace.wait()), (100, None));
        pace.pay(300);
        pace.pay(300);
        assert_eq!(pace.wait(), Some(Duration::from_millis(600)));
        tokio::time::sleep(Duration::from_millis(600)).await;
        assert_eq!(pace.wait(), None);
        pace.pay(10_000);
        assert_eq!(pace.wait(), Some(LOOK), "and then it is asked again");
        rate.store(u64::MAX, Ordering::Relaxed);
        assert_eq!(pace.wait(), None);
        rate.store(0, Ordering::Relaxed);
        assert_eq!(pace.wait(), Some(LOOK), "nothing moves");
    }
}
