//! Many trials, on every core, and on to the last one whichever fail.

use std::cell::Cell;
use std::sync::{Mutex, Once};
use std::{panic, thread};

use super::reach::ReachReport;
use super::trial::{self, DrawPlan};
use crate::simulation::Simulation;

thread_local! {
    static HAS_PANICKED: Cell<bool> = const { Cell::new(false) };
}

/// What a variable of the environment says.
pub(super) fn number(variable: &str, otherwise: u64) -> u64 {
    let told = std::env::var(variable).ok();
    told.map_or(otherwise, |text| text.parse().expect("a number"))
}

/// Runs this many trials of this many minutes, unless the environment overrides the numbers, and prints the reach report.
pub(super) fn try_seeds(plan: DrawPlan, seeds: u64, minutes: u64) {
    let from = number("MILENA_SEED_FROM", 0);
    let minutes = number("MILENA_MINUTES", minutes);
    let seeds = Mutex::new(from..from + number("MILENA_SEEDS", seeds));
    let next_seed = || seeds.lock().unwrap().next();
    let failed = Mutex::new(Vec::new());
    let report = Mutex::new(ReachReport::default());
    let work = || {
        while let Some(seed) = next_seed() {
            match unless_anything_panics(seed, move || trial::run(seed, plan, minutes)) {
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

/// Ends the trial on this thread if an actor or a client has panicked.
pub(super) fn assert_no_panic() {
    assert!(!HAS_PANICKED.get(), "the trial ends after the panic above");
}

/// Runs it on a thread that is named after the seed. A broker gets over the panic of an actor, and no client may notice;
/// it is a fault all the same.
fn unless_anything_panics<T: Send + 'static>(
    seed: u64,
    run: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    static WATCH: Once = Once::new();
    WATCH.call_once(|| {
        let tell = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            HAS_PANICKED.set(true);
            tell(panic);
        }));
    });
    let thread = thread::Builder::new().name(format!("seed {seed}"));
    let running = thread.spawn(|| Some(run()).filter(|_| !HAS_PANICKED.get()));
    running.unwrap().join().ok().flatten()
}

#[test]
fn a_panic_that_nobody_waits_for_fails_the_seed() {
    let run = |panics: bool| {
        unless_anything_panics(0, move || {
            Simulation::run(0, async |_| {
                let _ = actix_rt::spawn(async move { assert!(!panics) }).await;
            });
        })
    };
    assert_eq!((run(false), run(true)), (Some(()), None));
}
