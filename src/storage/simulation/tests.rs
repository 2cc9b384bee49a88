mod quorum;
mod regression;

use super::script::{script, script_with_any_recreation};
use super::shrink::{as_test, shrink};
use super::*;

/// The number of seeds that `cargo test` runs by default.
const SEEDS: u64 = 64;
/// The number of failing seeds to collect before stopping.
const FAILURES_MAX: usize = 5;

pub(super) fn number(variable: &str, otherwise: u64) -> u64 {
    std::env::var(variable).map_or(otherwise, |text| text.parse().expect("a number"))
}

/// Shrinks a failing script and formats the failure.
fn report(seed: u64, found: &Script) -> String {
    let short = shrink(found, &|script| run(script, InjectedBug::Nothing).is_err());
    let (at, fault) = run(&short, InjectedBug::Nothing).expect_err("it still fails");
    format!("seed {seed}: at step {at}: {fault}\n{}", as_test(&short))
}

#[test]
fn log_invariants_hold_under_random_faults() {
    let from = number("MILENA_SEED_FROM", 0);
    let mut failures = Vec::new();
    for seed in from..from + number("MILENA_SEEDS", SEEDS) {
        let script = script_with_any_recreation(seed);
        if run(&script, InjectedBug::Nothing).is_err() {
            failures.push(report(seed, &script));
        }
        if failures.len() >= FAILURES_MAX {
            break;
        }
    }
    assert!(failures.is_empty(), "\n{}", failures.join("\n"));
}

/// Returns whether any of the first `seeds` seeds detects an injected bug.
fn is_detected(bug: InjectedBug, seeds: u64) -> bool {
    (0..seeds).any(|seed| run(&script(seed), bug).is_err())
}

#[test]
fn skipped_file_flushes_are_detected() {
    assert!(is_detected(InjectedBug::FileFlushes, 40));
}

#[test]
fn skipped_directory_flushes_are_detected() {
    assert!(is_detected(InjectedBug::DirectoryFlushes, 40));
}

#[test]
fn acknowledgement_before_the_flush_is_detected() {
    assert!(is_detected(InjectedBug::EarlyFlushAck, 200));
}

#[test]
fn unclean_start_without_a_new_epoch_is_detected() {
    assert!(is_detected(InjectedBug::NoNewEpoch, 200));
}

#[test]
fn checkpoints_that_outlive_their_topic_are_detected() {
    let fails = |seed| {
        run(
            &script_with_any_recreation(seed),
            InjectedBug::StaleCheckpoints,
        )
        .is_err()
    };
    assert!((0..400).any(fails));
}
