//! Seeded runs of one share-partition with random members, failed and delayed writes, reloads and
//! compaction. A model with one entry per record checks the queue semantics.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::once;

use super::CONFIG;
use crate::share_partition::*;
use milena_random::SplitMix64;
use milena_wire::protocol::share_fetch::AcquiredRange;

const MEMBERS: [&str; 3] = ["a", "b", "c"];

/// The share coordinator's state of the share-partition, with one entry per offset.
#[derive(Default)]
struct Coordinator {
    start: Option<Offset>,
    records: BTreeMap<i64, (i16, DeliveryState)>,
}

impl Coordinator {
    fn apply(&mut self, write: &StateWrite) {
        self.start = self.start.max(write.start_offset);
        for batch in &write.batches {
            assert_ne!(batch.state, DeliveryState::Acquired);
            for offset in batch.first_offset.0..=batch.last_offset.0 {
                let new = (batch.delivery_count, batch.state);
                let stored = self.records.entry(offset).or_insert(new);
                *stored = new.max(*stored);
            }
        }
    }

    fn state(&self) -> ShareState {
        let records = self.records.range(self.start.map_or(0, |start| start.0)..);
        let batches = records.map(|(offset, (delivery_count, state))| StateBatch {
            first_offset: Offset(*offset),
            last_offset: Offset(*offset),
            state: *state,
            delivery_count: *delivery_count,
        });
        ShareState {
            state_epoch: 1,
            start_offset: self.start,
            batches: batches.collect(),
            log_epoch: None,
        }
    }
}

struct Run {
    random: SplitMix64,
    config: DeliveryConfig,
    partition: SharePartition,
    now: Moment,
    log: Vec<LogBatch>,
    coordinator: Coordinator,
    in_flight: Option<StateWrite>,
    /// Writes with an unknown outcome, which may still arrive.
    delayed: Vec<StateWrite>,
    /// The holder and the deadline of each lock.
    locks: BTreeMap<i64, (&'static str, Moment)>,
    unconfirmed: Vec<(WriteNumber, Vec<i64>)>,
    /// The records whose acceptance or rejection was confirmed.
    confirmed: BTreeSet<i64>,
    /// The records that were accepted or rejected, or had their last delivery.
    may_finish: BTreeSet<i64>,
    rejected: BTreeSet<i64>,
    /// The end of each backoff. It survives a reload if a release of the record is stored.
    backoffs: BTreeMap<i64, Moment>,
    dead_letters: BTreeSet<i64>,
}

impl Run {
    fn new(seed: u64) -> Run {
        let mut random = SplitMix64::new(seed);
        let config = DeliveryConfig {
            delivery_count_limit: random.pick(&[2, 3, 5, 10]),
            record_locks_max: random.pick(&[5, 30, 100]),
            has_dead_letter_topic: random.percent(50),
            backoff: Backoff {
                first: Duration::from_millis(random.pick(&[0, 300])),
                max: Duration::from_secs(2),
            },
            is_scheduled: random.percent(50),
            ..CONFIG
        };
        let mut end = Offset(0);
        let log = std::iter::repeat_with(|| {
            let start = end + random.pick(&[0, 0, 0, 7]);
            end = start + 1 + random.below(8) as i64;
            LogBatch {
                offsets: start..end,
                is_deliverable: random.percent(85),
                due: (config.is_scheduled && random.percent(50))
                    .then(|| Moment(random.below(30_000))),
            }
        });
        let log = log.take(40).collect();
        let coordinator = Coordinator::default();
        Run {
            partition: SharePartition::load(
                config,
                LeaderEpoch(0),
                &coordinator.state(),
                Offset(0),
            ),
            random,
            config,
            now: Moment(0),
            log,
            coordinator,
            in_flight: None,
            delayed: Vec::new(),
            locks: BTreeMap::new(),
            unconfirmed: Vec::new(),
            confirmed: BTreeSet::new(),
            may_finish: BTreeSet::new(),
            rejected: BTreeSet::new(),
            backoffs: BTreeMap::new(),
            dead_letters: BTreeSet::new(),
        }
    }

    fn step(&mut self) {
        let member = self.random.pick(&MEMBERS);
        match self.random.below(100) {
            0..25 => self.deliver(member),
            25..28 => {
                let acquired = self.acquire(member);
                self.partition.undo_acquisition(member, &acquired);
            }
            28..53 => self.acknowledge_randomly(member),
            53..78 => {
                let is_stored = self.random.percent(85);
                self.advance_write(is_stored);
            }
            78..85 => self.pass_time(),
            85..88 => {
                self.partition.release_member(member);
                self.locks.retain(|_, (holder, _)| *holder != member);
            }
            88..92 => self.write_dead_letters(),
            92..96 if !self.delayed.is_empty() => {
                let index = self.random.index(self.delayed.len());
                self.coordinator.apply(&self.delayed.swap_remove(index));
            }
            96 if self.log.len() > 1 => {
                // Compaction keeps the last batch.
                let index = self.random.index(self.log.len() - 1);
                self.log.remove(index);
            }
            97..100 => self.reload(),
            _ => {}
        }
    }

    fn acquire(&mut self, member: &str) -> Vec<AcquiredRange> {
        let Some(from) = self.partition.next_offset() else {
            return Vec::new();
        };
        let modes = [AcquireMode::BatchOptimized, AcquireMode::RecordLimit];
        let request = AcquireRequest {
            member: member.into(),
            mode: self.random.pick(&modes),
            records_max: self.random.pick(&[1, 4, 20]),
            range_size: 4,
        };
        let batches = self.log.iter().filter(|batch| batch.offsets.end > from);
        let batches = batches
            .take(1 + self.random.index(6))
            .map(|batch| LogBatch {
                due: batch.due.filter(|due| *due > self.now),
                ..batch.clone()
            });
        let acquired = self.partition.acquire(&request, from, batches, self.now);
        let records: i64 = acquired.iter().map(AcquiredRange::count).sum();
        assert!(request.mode == AcquireMode::BatchOptimized || records <= request.records_max);
        acquired
    }

    fn deliver(&mut self, member: &'static str) {
        for range in self.acquire(member) {
            assert!((1..=self.config.delivery_count_limit).contains(&range.delivery_count));
            for offset in range.first_offset.0..range.end_offset.0 {
                assert!(self.is_deliverable(offset), "{offset} is not in the log");
                assert!(!self.confirmed.contains(&offset), "{offset} was finished");
                let batch = self
                    .log
                    .iter()
                    .find(|batch| batch.offsets.contains(&Offset(offset)));
                let due = batch.unwrap().due.max(self.backoffs.remove(&offset));
                assert!(due <= Some(self.now), "{offset} is early");
                let lock = (member, self.now + self.config.lock_duration);
                assert_eq!(self.locks.insert(offset, lock), None, "{offset} is locked");
                if range.delivery_count == self.config.delivery_count_limit {
                    self.may_finish.insert(offset);
                }
            }
        }
    }

    fn is_deliverable(&self, offset: i64) -> bool {
        let contains = |it: &LogBatch| it.is_deliverable && it.offsets.contains(&Offset(offset));
        self.log.iter().any(contains)
    }

    fn acknowledge_randomly(&mut self, member: &'static str) {
        let locked: Vec<i64> = self.locks.keys().copied().collect();
        if !locked.is_empty() {
            let first = self.random.pick(&locked);
            let types = (0..=self.random.below(5)).map(|_| self.random.pick(&[1, 1, 2, 2, 3, 4]));
            let types: Vec<i8> = types.collect();
            self.acknowledge(member, first, &types);
        }
    }

    fn acknowledge(&mut self, member: &'static str, first: i64, types: &[i8]) {
        let offsets = first..first + types.len() as i64;
        let batch = (first, offsets.end - 1, types);
        let parsed = Acknowledgements::parse(once(batch), true).unwrap();
        let result = self.partition.acknowledge(member, &parsed, self.now);
        let is_held = |offset| self.locks.get(&offset).is_some_and(|(it, _)| *it == member);
        assert_eq!(result.is_ok(), offsets.clone().all(is_held), "{offsets:?}");
        let Ok(write) = result else {
            return;
        };
        let mut finished = Vec::new();
        for (offset, kind) in offsets.zip(types) {
            self.locks.remove(&offset);
            match kind {
                1 | 3 => finished.push(offset),
                2 => drop(
                    self.backoffs
                        .insert(offset, self.now + self.config.backoff.first),
                ),
                4 => {
                    let lock = (member, self.now + self.config.lock_duration);
                    self.locks.insert(offset, lock);
                }
                _ => {}
            }
            if *kind == 3 {
                self.rejected.insert(offset);
            }
        }
        self.may_finish.extend(&finished);
        self.unconfirmed.push((write, finished));
    }

    /// Completes the write in flight, or starts the next one.
    fn advance_write(&mut self, is_stored: bool) {
        let Some(write) = self.in_flight.take() else {
            self.in_flight = self.partition.next_write();
            return;
        };
        if is_stored {
            self.coordinator.apply(&write);
        } else {
            self.delayed.push(write);
        }
        self.partition.handle_write_result(is_stored);
        for (write, offsets) in &self.unconfirmed {
            if self.partition.is_stored(*write) {
                self.confirmed.extend(offsets);
            }
        }
    }

    fn pass_time(&mut self) {
        self.now = self.now + Duration::from_millis(self.random.below(700));
        if self
            .partition
            .next_timeout()
            .is_some_and(|at| at <= self.now)
        {
            self.partition.handle_timeout(self.now);
        }
        self.locks.retain(|_, (_, expires)| *expires > self.now);
    }

    fn write_dead_letters(&mut self) {
        let letters = self.partition.next_dead_letters(5);
        let offsets = |it: &DeadLetters| it.offsets.start.0..it.offsets.end.0;
        self.dead_letters.extend(letters.iter().flat_map(offsets));
        self.partition.handle_dead_letters_done(&letters);
    }

    /// Restarts the share-partition in the same leader epoch, so that no earlier write is fenced.
    fn reload(&mut self) {
        self.delayed.extend(self.in_flight.take());
        self.locks.clear();
        self.unconfirmed.clear();
        self.rejected.clear();
        let state = self.coordinator.state();
        self.backoffs
            .retain(|offset, _| self.coordinator.records.contains_key(offset));
        self.partition = SharePartition::load(self.config, LeaderEpoch(0), &state, Offset(0));
        self.partition.resume_backoff(self.now, self.now);
    }

    /// Accepts all remaining records, and checks that none was skipped.
    fn finish(&mut self) {
        let end = self.log.last().unwrap().offsets.end;
        for _ in 0..2_000 {
            if self.coordinator.start == Some(end) {
                break;
            }
            self.deliver("a");
            for (offset, (member, _)) in self.locks.clone() {
                self.acknowledge(member, offset, &[1]);
            }
            self.write_dead_letters();
            self.advance_write(true);
            self.pass_time();
        }
        assert_eq!(self.coordinator.start, Some(end));
        for offset in (0..end.0).filter(|offset| self.is_deliverable(*offset)) {
            assert!(self.may_finish.contains(&offset), "{offset} was lost");
        }
        assert!(self.dead_letters.is_subset(&self.may_finish));
        if self.config.has_dead_letter_topic {
            assert!(self.rejected.is_subset(&self.dead_letters));
        }
    }
}

#[test]
fn no_record_is_lost_locked_twice_delivered_early_or_after_its_confirmation() {
    for seed in 0..200 {
        println!("seed {seed}");
        let mut run = Run::new(seed);
        for _ in 0..500 {
            run.step();
        }
        run.finish();
    }
}
