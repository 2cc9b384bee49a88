//! Fails a test in which a simulated node stays busy without waiting for anything.
//!
//! Simulated time advances only when all tasks are idle, so such a node would stop the simulation
//! for ever. A real node would keep a thread at full CPU.

use std::future::poll_fn;
use std::pin::pin;

use tokio::time::Instant;

/// Each poll runs many tasks. The busiest steps of a trial need a few hundred polls.
const POLLS_PER_INSTANT_MAX: u32 = 20_000;

/// Runs the tasks of the node `name`.
///
/// # Panics
/// If they keep waking each other at one instant of simulated time.
pub(super) async fn guard<F: Future>(name: String, tasks: F) -> F::Output {
    let mut tasks = pin!(tasks);
    let mut instant = Instant::now();
    let mut polls = 0;
    poll_fn(|context| {
        let now = Instant::now();
        polls = if now == instant { polls + 1 } else { 0 };
        instant = now;
        assert!(
            polls < POLLS_PER_INSTANT_MAX,
            "{name} is in a busy loop; look for a timer whose deadline stays in the past"
        );
        tasks.as_mut().poll(context)
    })
    .await
}

#[test]
#[should_panic(expected = "broker-1 is in a busy loop")]
fn a_timer_that_is_always_due_is_reported() {
    super::Simulation::run(0, async |_| {
        let deadline = Instant::now();
        let spin = async {
            loop {
                tokio::time::sleep_until(deadline).await;
            }
        };
        guard("broker-1".to_owned(), spin).await
    })
}
