//! A seeded simulation that runs random operations on a few logs, on a disk with injected faults,
//! and compares each log with a reference model.
//!
//! After every step and restart it checks that:
//!
//! - data that was flushed, or written before a `kill -9`, is intact, and no other data appears
//! - an (epoch, offset) pair is never used for two different batches
//! - producer state, epochs, the log start offset and index lookups equal those of a log recovered
//!   from the batches alone
//! - readers get whole batches
//! - a full disk changes nothing, and a poisoned log rejects appends
//! - a crash during startup changes nothing
//! - the log start offset never falls below its checkpoint
//! - a recreated topic gets none of the stored offsets of its predecessor
//!
//! `tests.rs` runs a few seeds, or those selected by `MILENA_SEEDS` and `MILENA_SEED_FROM`. A
//! failing script is shrunk and printed as a regression test.

mod checkpoints;
mod checks;
mod journal;
mod model;
mod outcome;
mod partition;
mod script;
mod shrink;
#[cfg(test)]
mod tests;
mod world;

use std::panic::{AssertUnwindSafe, catch_unwind};

use model::Fault;
use script::Script;
use world::{InjectedBug, World};

/// Runs a script. On failure, returns the index of the step and the failed check.
fn run(script: &Script, bug: InjectedBug) -> Result<(), (usize, Fault)> {
    let mut at = 0;
    let ran = catch_unwind(AssertUnwindSafe(|| {
        let mut world = World::new(script.disk, &script.settings, bug)?;
        for step in &script.steps {
            world.step(step)?;
            at += 1;
        }
        world.finish()
    }));
    match ran {
        Ok(result) => result.map_err(|fault| (at, fault)),
        Err(panic) => {
            let text = panic.downcast_ref::<String>().cloned();
            let text = text.or_else(|| panic.downcast_ref::<&str>().map(|&text| text.to_owned()));
            Err((at, format!("panicked: {}", text.unwrap_or_default())))
        }
    }
}
