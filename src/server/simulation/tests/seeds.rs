//! Runs many trials on all cores, and continues after a seed fails.

use std::cell::Cell;
use std::ops::Range;
use std::sync::{Mutex, Once};
use std::{panic, thread};

use super::reach::ReachReport;
use super::trial::{self, DrawPlan};
use crate::simulation::Simulation;

thread_local! {
    static HAS_PANICKED: Cell<bool> = const { Cell::new(false) };
}

/// Returns the numeric value of an environment variable, or `default` if it is not set.
pub(super) fn env_number(variable: &str, default: u64) -> u64 {
    std::env::var(variable)
        .ok()
        .map_or(default, |text| text.parse().expect("a number"))
}

/// Returns `count` seeds from 0, unless `MILENA_SEEDS` or `MILENA_SEED_FROM` selects others.
pub(super) fn seeds(count: u64) -> Range<u64> {
    let from = env_number("MILENA_SEED_FROM", 0);
    from..from + env_number("MILENA_SEEDS", count)
}

/// Runs this many trials of this many minutes, unless the environment overrides the numbers, and
/// prints the reach report.
pub(super) fn try_seeds(plan: DrawPlan, count: u64, minutes: u64) {
    let minutes = env_number("MILENA_MINUTES", minutes);
    let seeds = Mutex::new(seeds(count));
    let next_seed = || seeds.lock().unwrap().next();
    let failed = Mutex::new(Vec::new());
    let report = Mutex::new(ReachReport::default());
    let work = || {
        while let Some(seed) = next_seed() {
            match run_catching_panics(seed, move || trial::run(seed, plan, minutes)) {
                Some(it) if it.operations > 0 => report.lock().unwrap().add(&it.reach),
                _ => {
                    eprintln!("seed {seed} failed");
                    failed.lock().unwrap().push(seed);
                }
            }
        }
    };
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(work);
        }
    });
    eprintln!("{}", report.into_inner().unwrap());
    let failed = failed.into_inner().unwrap();
    assert!(failed.is_empty(), "seeds that failed: {failed:?}");
}

/// Runs a scenario with this many seeds, unless the environment overrides the number.
pub(super) fn try_scenario(count: u64, scenario: fn(u64)) {
    let fails = |seed: &u64| {
        let seed = *seed;
        run_catching_panics(seed, move || scenario(seed)).is_none()
    };
    let failed: Vec<_> = seeds(count).filter(fails).collect();
    assert!(failed.is_empty(), "seeds that failed: {failed:?}");
}

/// Ends the trial on this thread if an actor or a client has panicked.
pub(super) fn assert_no_panic() {
    assert!(!HAS_PANICKED.get(), "the trial ends after the panic above");
}

/// Calls `run` on a thread named after the seed, and returns `None` if any task on it panicked. A
/// broker recovers from an actor's panic, perhaps unnoticed by clients, but it is still a bug.
fn run_catching_panics<T: Send + 'static>(
    seed: u64,
    run: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    static INSTALL_HOOK: Once = Once::new();
    INSTALL_HOOK.call_once(|| {
        let previous_hook = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            HAS_PANICKED.set(true);
            previous_hook(panic);
        }));
    });
    let thread = thread::Builder::new().name(format!("seed {seed}"));
    thread
        .spawn(|| {
            let result = run();
            (!HAS_PANICKED.get()).then_some(result)
        })
        .unwrap()
        .join()
        .ok()
        .flatten()
}

#[test]
fn a_panic_in_a_detached_task_fails_the_seed() {
    let run = |panics: bool| {
        run_catching_panics(0, move || {
            Simulation::run(0, async |_| {
                let _ = milena_net::spawn(async move { assert!(!panics) }).await;
            });
        })
    };
    assert_eq!((run(false), run(true)), (Some(()), None));
}
