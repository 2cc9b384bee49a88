//! Many trials, on every core, and on to the last one whichever fail.

use std::cell::Cell;
use std::sync::{Mutex, Once};
use std::{panic, thread};

use super::trial;
use crate::simulation::Simulation;

thread_local! {
    static HAS_PANICKED: Cell<bool> = const { Cell::new(false) };
}

/// What a variable of the environment says.
pub(super) fn number(variable: &str, otherwise: u64) -> u64 {
    let told = std::env::var(variable).ok();
    told.map_or(otherwise, |text| text.parse().expect("a number"))
}

/// Runs so many trials of so many minutes, unless the environment asks for others.
pub(super) fn try_seeds(machines: usize, seeds: u64, minutes: u64) {
    let from = number("MILENA_SEED_FROM", 0);
    let minutes = number("MILENA_MINUTES", minutes);
    let seeds = Mutex::new(from..from + number("MILENA_SEEDS", seeds));
    let next_seed = || seeds.lock().unwrap().next();
    let failed = Mutex::new(Vec::new());
    let work = || {
        while let Some(seed) = next_seed() {
            match unless_anything_panics(seed, move || trial::run(seed, machines, minutes)) {
                Some(it) if it.operations > 0 => eprintln!("seed {seed}: {} troubles", it.troubles),
                _ => failed.lock().unwrap().push(seed),
            }
        }
    };
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(work);
        }
    });
    let failed = failed.into_inner().unwrap();
    assert!(failed.is_empty(), "seeds that failed: {failed:?}");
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
