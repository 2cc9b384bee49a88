//! Simulates the quorum log on the seeded disk. Acknowledged writes must survive every fault, an
//! interrupted write must be atomic, and the log must open after any crash.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::number;
use crate::StorageError;
use crate::disk::seeded::{self, SeededDisk};
use crate::disk::{Call, Disk};
use crate::quorum_log::QuorumLog;
use crate::simulation::model::Fault;
use milena_random::SplitMix64;

/// The number of seeds that `cargo test` runs by default.
const SEEDS: u64 = 200;

/// The observable state of the log.
#[derive(Debug, Clone, Default, PartialEq)]
struct Content {
    first: u64,
    entries: Vec<Vec<u8>>,
    vote: Option<Vec<u8>>,
    snapshot: Option<Vec<u8>>,
    /// The index below which a snapshot covers the entries. They are never truncated.
    committed: u64,
}

impl Content {
    fn next(&self) -> u64 {
        self.first + self.entries.len() as u64
    }

    fn of(log: &QuorumLog) -> Result<Content, StorageError> {
        Ok(Content {
            first: log.first_index(),
            entries: log.read(0, u64::MAX, usize::MAX)?,
            vote: log.read_vote()?,
            snapshot: log.read_snapshot()?,
            committed: 0,
        })
    }
}

struct Fixture {
    disk: SeededDisk,
    log: QuorumLog,
    content: Content,
    /// The alternative state if the last, interrupted operation took effect.
    instead: Option<Content>,
    random: SplitMix64,
}

/// Compares two states, ignoring `committed`.
fn same_content(found: &Content, want: &Content) -> bool {
    let found = Content {
        committed: want.committed,
        ..found.clone()
    };
    found == *want
}

fn open(disk: &SeededDisk) -> Result<QuorumLog, StorageError> {
    let directory = PathBuf::from("/meta/quorum");
    QuorumLog::open(Arc::new(disk.clone()), directory, 300)
}

impl Fixture {
    fn new(seed: u64) -> Result<Fixture, StorageError> {
        let disk = SeededDisk::new(seed);
        disk.create_dir_all(Path::new("/meta"))?;
        disk.sync_dir(Path::new("/"))?;
        let log = open(&disk)?;
        Ok(Fixture {
            disk,
            log,
            content: Content::default(),
            instead: None,
            random: SplitMix64::new(!seed),
        })
    }

    fn bytes(&mut self) -> Vec<u8> {
        let length = self.random.pick(&[0, 1, 30, 90]);
        (0..length).map(|_| self.random.next_u64() as u8).collect()
    }

    /// Applies a random operation. Returns the state after its success, and its result.
    fn change(&mut self) -> (Content, Result<(), StorageError>) {
        let mut then = self.content.clone();
        let first = then.first;
        let next = then.next();
        let somewhere = first + self.random.below(next - first + 1);
        let done = match self.random.below(10) {
            0..6 => {
                let count = 1 + self.random.index(3);
                let entries: Vec<Vec<u8>> = (0..count).map(|_| self.bytes()).collect();
                then.entries.extend(entries.clone());
                self.log.append(next, &entries)
            }
            6 => {
                let from = somewhere.max(then.committed);
                then.entries.truncate((from - first) as usize);
                self.log.truncate_from(from)
            }
            7 => {
                then.vote = Some(self.bytes());
                self.log.save_vote(then.vote.as_deref().unwrap_or_default())
            }
            8 => {
                then.snapshot = Some(self.bytes());
                then.committed = next;
                let state = then.snapshot.as_deref().unwrap_or_default();
                self.log.save_snapshot(next, state)
            }
            _ => {
                let purged = somewhere.min(next.saturating_sub(1));
                if next > first {
                    then.entries.drain(..=(purged - first) as usize);
                    then.first = purged + 1;
                    self.log.purge_to(purged, b"stamp")
                } else {
                    Ok(())
                }
            }
        };
        (then, done)
    }

    fn step(&mut self) -> Result<(), Fault> {
        match self.random.below(40) {
            0 => return self.restart(),
            1 => self.disk.end_after(self.random.below(12)),
            2 => self.disk.fail(seeded::Fault {
                call: self
                    .random
                    .pick(&[Call::Write, Call::Sync, Call::Name, Call::Truncate]),
                suffix: self.random.pick(&["", ".log", "vote.tmp", "purged.tmp"]),
                after: self.random.below(4),
                lasting: self.random.percent(20),
            }),
            3 => self.disk.limit_space(Some(self.random.below(200))),
            4 => self.disk.repair(),
            _ => {}
        }
        let (then, done) = self.change();
        match done {
            Ok(()) if !self.disk.has_ended() => self.content = then,
            // A transient error leaves the log unchanged and usable.
            Err(error) if error.is_passing() && !self.disk.has_ended() => {}
            Err(StorageError::Poisoned { .. }) => return self.restart(),
            _ => {
                self.instead = Some(then);
                return self.restart();
            }
        }
        self.check("after an operation")
    }

    /// Crashes by a kill or a power loss and restarts, repeating until a startup completes.
    fn restart(&mut self) -> Result<(), Fault> {
        self.disk.repair();
        for _ in 0..20 {
            if self.disk.failed_to_flush() || self.random.percent(60) {
                self.disk.lose_power();
            } else {
                self.disk.end_process();
            }
            if self.random.percent(25) {
                self.disk.end_after(self.random.below(10));
            }
            let opened = open(&self.disk);
            if self.disk.has_ended() {
                continue;
            }
            self.disk.end_after(u64::MAX);
            self.log = opened.map_err(|error| format!("it does not open: {error}"))?;
            return self.check("after a start");
        }
        Ok(())
    }

    fn check(&mut self, when: &str) -> Result<(), Fault> {
        let found =
            crate::simulation::checks::without_faults(&self.disk, || Content::of(&self.log))
                .map_err(|error| format!("{when}: {error}"))?;
        if let Some(instead) = self.instead.take()
            && same_content(&found, &instead)
        {
            self.content = instead;
        }
        if same_content(&found, &self.content) {
            Ok(())
        } else {
            Err(format!("{when}: {found:?}, not {:?}", self.content))
        }
    }
}

fn run(seed: u64, skips_flushes: bool) -> Result<(), Fault> {
    let mut fixture = Fixture::new(seed).map_err(|error| error.to_string())?;
    fixture.disk.lie(skips_flushes, false);
    for step in 0..60 {
        let done = fixture.step();
        done.map_err(|fault| format!("step {step}: {fault}"))?;
    }
    fixture.restart()
}

/// Regression: after a kill, startup saw the newer snapshot's unflushed name and deleted the older
/// snapshot. A power loss then lost the newer one too.
#[test]
fn old_snapshot_is_kept_until_the_new_one_is_durable() {
    assert_eq!(run(1189, false), Ok(()));
}

#[test]
fn quorum_log_keeps_acknowledged_writes_under_random_faults() {
    let from = number("MILENA_SEED_FROM", 0);
    for seed in from..from + number("MILENA_SEEDS", SEEDS) {
        if let Err(fault) = run(seed, false) {
            panic!("seed {seed}: {fault}");
        }
    }
}

#[test]
fn quorum_simulation_detects_skipped_flushes() {
    assert!((0..20).any(|seed| run(seed, true).is_err()));
}
