//! Runs random appends, compactions and crashes, and compares the log with a list of every record
//! ever appended.

use std::io::IoSlice;
use std::path::Path;

use super::*;
use crate::disk::seeded::SeededDisk;
use crate::disk::{OpenMode, SystemDisk};
use crate::producer_state::{ProducerEntry, ProducerStates};
use milena_random::SplitMix64;

const RETENTION_MS: i64 = 5_000;

/// A record as it was appended.
#[derive(Debug, Clone)]
struct Appended {
    record: ReadRecord,
    /// The producer id, while the record's transaction is open.
    open: Option<i64>,
    aborted: bool,
    /// The time of the first completed round that covered the record.
    cleaned_at: Option<i64>,
    /// The time of the first round that may have covered it, including interrupted ones.
    begun_at: Option<i64>,
}

struct World {
    random: SplitMix64,
    disk: SeededDisk,
    table: Table,
    now: i64,
    all: Vec<Appended>,
    /// Each producer's next sequence and whether it has an open transaction. Ids from 10 on are
    /// transactional.
    producers: BTreeMap<i64, (i32, bool)>,
}

impl World {
    fn new(seed: u64) -> World {
        let mut random = SplitMix64::new(seed);
        let disk = SeededDisk::new(random.next_u64());
        let config = LogConfig {
            segment_bytes: random.pick(&[500, 900, 2500, 10_000]),
            index_interval_bytes: random.pick(&[1, 100, 4096]),
            min_compaction_lag_ms: random.pick(&[0, 0, 700]),
            max_compaction_lag_ms: random.pick(&[i64::MAX, i64::MAX, 3000]),
            delete_retention_ms: RETENTION_MS,
            compacts: true,
            deletes: false,
            ..LogConfig::default()
        };
        let mut table = Table::new(Arc::new(disk.clone()), config);
        table.map = OffsetMap::new(24 * random.pick(&[12, 40, 4000]), 0.9, [7; 16]);
        World {
            random,
            disk,
            table,
            now: 1_000_000,
            all: Vec::new(),
            producers: BTreeMap::new(),
        }
    }

    fn append(&mut self) {
        let random = &mut self.random;
        let mut builder = BatchBuilder::new().codec(random.pick(&Codec::ALL));
        let producer = random.pick(&[-1, -1, 1, 2, 10, 11, 12]);
        let mut open = None;
        if producer > 0 {
            let (sequence, inside) = self.producers.entry(producer).or_default();
            builder = builder.producer(ProducerId(producer), ProducerEpoch(0), *sequence);
            if producer >= 10 {
                builder = builder.transactional();
                *inside = true;
                open = Some(producer);
            }
        }
        if random.percent(10) {
            builder = builder.log_append_time(Timestamp(self.now));
        }
        let count = 1 + random.index(6);
        for _ in 0..count {
            let key = format!("key {}", random.index(9));
            let value = vec![b'v'; random.index(60)];
            let value = (!random.percent(25)).then_some(&value[..]);
            let headers: [(&[u8], Option<&[u8]>); 2] = [(b"h", Some(b"1")), (b"i", None)];
            let headers = &headers[..random.index(3)];
            let key = (!random.percent(2)).then_some(key.as_bytes());
            let time = Timestamp(self.now - random.below(50).cast_signed());
            builder.append(time, key, value, headers);
        }
        if let Some((sequence, _)) = self.producers.get_mut(&producer) {
            *sequence += i32::try_from(count).unwrap();
        }
        let batch = valid(builder);
        let appended = self.table.append(&batch, self.now);
        let header = BatchHeader {
            base_offset: appended.first_offset,
            ..batch.header
        };
        let records = records_of(&header, &batch.bytes).into_iter();
        self.all.extend(records.map(|record| Appended {
            record,
            open,
            aborted: false,
            cleaned_at: None,
            begun_at: None,
        }));
    }

    fn end_transaction(&mut self) {
        let inside: Vec<i64> = self
            .producers
            .iter()
            .filter(|(_, p)| p.1)
            .map(|(id, _)| *id)
            .collect();
        if inside.is_empty() {
            return;
        }
        let producer = self.random.pick(&inside);
        let committed = self.random.percent(50);
        self.table
            .append(&marker(producer, committed, self.now), self.now);
        self.producers.get_mut(&producer).unwrap().1 = false;
        for record in self.all.iter_mut().filter(|r| r.open == Some(producer)) {
            record.open = None;
            record.aborted = !committed;
        }
    }

    fn clean(&mut self) {
        match self.table.clean(self.now) {
            Ok(Some(round)) => {
                self.note_cleaned(round.until.0);
                self.check_gone(round.until.0);
            }
            Ok(None) => {}
            Err(CleaningError::MapTooSmall { .. }) => {
                self.table.map = OffsetMap::new(24 * 4000, 0.9, [7; 16]);
            }
            Err(error) => panic!("{error}"),
        }
    }

    fn note_begun(&mut self, until: i64) {
        for record in self.all.iter_mut().filter(|r| r.record.offset < until) {
            record.begun_at.get_or_insert(self.now);
        }
    }

    fn note_cleaned(&mut self, until: i64) {
        self.note_begun(until);
        for record in self.all.iter_mut().filter(|r| r.record.offset < until) {
            record.cleaned_at.get_or_insert(self.now);
        }
    }

    /// Returns each key's latest committed or non-transactional record below `until`.
    fn latest(&self, until: i64) -> BTreeMap<Vec<u8>, &Appended> {
        let mut latest = BTreeMap::new();
        for record in self.all.iter().filter(|r| r.record.offset < until) {
            if record.aborted || record.open.is_some() {
                continue;
            }
            if let Some(key) = &record.record.key {
                latest.insert(key.clone(), record);
            }
        }
        latest
    }

    /// Checks that the round removed all expired tombstones.
    fn check_gone(&self, until: i64) {
        let retained = self.table.read_all();
        for record in self
            .latest(until)
            .values()
            .filter(|r| r.record.value.is_none())
        {
            let over = record
                .cleaned_at
                .is_some_and(|at| at + RETENTION_MS <= self.now);
            let found = retained
                .iter()
                .any(|seen| seen.offset == record.record.offset);
            assert!(
                !over || !found,
                "a tombstone at {} stays",
                record.record.offset
            );
        }
    }

    fn check(&mut self) {
        let retained = self.table.read_all();
        self.check_records(&retained);
        self.check_tombstones(&retained);
        self.check_tables(&retained);
        let from = self
            .random
            .below(self.table.log.log_end_offset().0.unsigned_abs() + 1);
        let from = Offset(from.cast_signed());
        let bytes_max = self.random.pick(&[1, 100, 700, 100_000]);
        let expected: Vec<ReadRecord> = retained
            .iter()
            .filter(|r| r.offset >= from.0)
            .cloned()
            .collect();
        assert_eq!(self.table.read(from, bytes_max), expected);
        let time = self.now - self.random.below(3000).cast_signed();
        let found = self
            .table
            .log
            .reader()
            .offset_for_timestamp(Timestamp(time))
            .unwrap();
        let found = found.map(|found| found.offset.0);
        let data = retained
            .iter()
            .find(|r| r.timestamp >= time)
            .map(|r| r.offset);
        // The lookup may find a marker that precedes the record.
        assert!(
            found <= data || data.is_none(),
            "{found:?} is after {data:?}"
        );
    }

    /// Checks that every retained record equals the one appended at its offset.
    fn check_records(&self, retained: &[ReadRecord]) {
        let by_offset: BTreeMap<i64, &ReadRecord> = self
            .all
            .iter()
            .map(|r| (r.record.offset, &r.record))
            .collect();
        for record in retained {
            assert_eq!(by_offset[&record.offset], record);
        }
    }

    fn check_tombstones(&self, retained: &[ReadRecord]) {
        for record in self.latest(i64::MAX).values() {
            let time_left = record
                .begun_at
                .is_none_or(|at| self.now < at + RETENTION_MS);
            let must_be = record.record.value.is_some() || time_left;
            let found = retained
                .iter()
                .any(|seen| seen.offset == record.record.offset);
            assert!(found || !must_be, "{:?} is gone at {}", record, self.now);
        }
    }

    fn check_tables(&self, retained: &[ReadRecord]) {
        let aborted = |seen: &ReadRecord| {
            let known = self.all.iter().find(|r| r.record.offset == seen.offset);
            known.is_none_or(|known| known.aborted)
        };
        let uncommitted: Vec<ReadRecord> = retained
            .iter()
            .filter(|seen| !aborted(seen))
            .cloned()
            .collect();
        let all = self
            .all
            .iter()
            .filter(|r| !r.aborted)
            .map(|r| r.record.clone());
        assert_eq!(table_of(&uncommitted), table_of(&all.collect::<Vec<_>>()));
        let stable = self.table.stable().0;
        let committed: Vec<ReadRecord> = self
            .table
            .read_committed(600)
            .into_iter()
            .filter(|seen| seen.offset < stable)
            .collect();
        assert!(!committed.iter().any(aborted), "an aborted record is read");
        let all: Vec<ReadRecord> = self
            .all
            .iter()
            .filter(|r| !r.aborted && r.record.offset < stable)
            .map(|r| r.record.clone())
            .collect();
        assert_eq!(table_of(&committed), table_of(&all));
    }

    /// Checks that producer state is restored both from snapshots and from the retained batches.
    fn reopen(&mut self) {
        let before = self.table.log.producers().clone();
        let clean = self.random.percent(50);
        self.table.flush();
        self.table.reopen(clean, self.now);
        assert_eq!(known(self.table.log.producers()), known(&before));
        if self.random.percent(50) {
            self.table.log.close().unwrap();
            // An empty log has no directory.
            for entry in self.disk.list(&directory()).unwrap_or_default() {
                if entry.name.ends_with(".snapshot") {
                    self.disk
                        .remove_file(&directory().join(&entry.name))
                        .unwrap();
                }
            }
            self.table.reopen(true, self.now);
            let after = self.table.log.producers();
            for (id, known) in before.iter() {
                let found = after.get(id).unwrap();
                assert_eq!(found.last_sequence(), known.last_sequence());
                assert_eq!(found.producer_epoch, known.producer_epoch);
                assert_eq!(
                    found.transaction_first_offset,
                    known.transaction_first_offset
                );
                let last =
                    |entry: &ProducerEntry| entry.last_batch().map(|batch| batch.last_offset);
                assert_eq!(last(found), last(known));
            }
        }
    }

    /// Crashes during a round and restarts.
    fn crash(&mut self) {
        self.table.flush();
        let before = self.table.log.producers().clone();
        // An interrupted round records no progress, so assume that it covered its whole range.
        let cleanable = self.table.cleanable(self.now);
        let until = if cleanable.rolls {
            Offset(i64::MAX)
        } else {
            cleanable.first_uncleanable_offset
        };
        self.disk.end_after(self.random.below(120));
        let round = self.table.clean(self.now);
        if !matches!(round, Ok(None)) {
            self.note_begun(until.0);
        }
        if self.random.percent(50) {
            self.disk.lose_power();
        } else {
            self.disk.end_process();
        }
        self.table.reopen(false, self.now);
        let after = self.table.log.producers();
        let mut expected = last_known(&before);
        for (id, entry) in before.iter() {
            let found = after.get(id).unwrap().last_timestamp.0;
            if self.compacted_timestamp(entry) == Some(found) {
                *expected.get_mut(&id).unwrap().last_mut().unwrap() = found;
            }
        }
        assert_eq!(last_known(after), expected);
    }

    /// Returns the newest timestamp that compaction has left in a producer's last batch, unless a
    /// marker has followed. Recovery finds this one if it has no later snapshot.
    fn compacted_timestamp(&self, entry: &ProducerEntry) -> Option<i64> {
        let batch = entry.last_batch()?;
        let offsets = batch.first_offset().0..=batch.last_offset.0;
        let is_in_batch = |record: &&ReadRecord| offsets.contains(&record.offset);
        let appended = self.all.iter().map(|it| &it.record);
        appended
            .filter(is_in_batch)
            .find(|record| record.timestamp == entry.last_timestamp.0)?;
        let retained = self.table.read_all();
        let left = retained.iter().filter(is_in_batch);
        left.map(|record| record.timestamp).max()
    }

    /// Checks that repeated cleaning reaches a fixed point.
    fn settle(&mut self) {
        let mut rounds = 0;
        loop {
            self.table.map = OffsetMap::new(24 * 4000, 0.9, [9; 16]);
            self.table.checkpoint = None;
            let Some(round) = self.table.clean(self.now).unwrap() else {
                return;
            };
            self.note_cleaned(round.until.0);
            self.check();
            if round.replaced == 0 {
                return;
            }
            rounds += 1;
            assert!(rounds < 12, "cleaning does not converge");
        }
    }

    /// Copies the log to a real directory, so that Kafka's tools can read it.
    fn keep(&mut self, kept: &Path) {
        let real = SystemDisk;
        self.table.log.close().unwrap();
        real.create_dir_all(kept).unwrap();
        for entry in self.disk.list(&directory()).unwrap() {
            let bytes = self.disk.read_file(&directory().join(&entry.name), 1 << 30);
            let file = real.open(&kept.join(&entry.name), OpenMode::Truncate);
            let bytes = bytes.unwrap();
            file.unwrap().write_at(&[IoSlice::new(&bytes)], 0).unwrap();
        }
    }

    fn step(&mut self) {
        self.now += self.random.below(200).cast_signed();
        match self.random.below(100) {
            0..60 => self.append(),
            60..75 => self.end_transaction(),
            75..80 => drop(self.table.log.roll(Timestamp(self.now)).unwrap()),
            80..90 => {
                self.clean();
                self.check();
            }
            90..93 => {
                self.now += self
                    .random
                    .below(2 * RETENTION_MS.unsigned_abs())
                    .cast_signed()
            }
            93..97 => {
                self.reopen();
                self.check();
            }
            _ => {
                self.crash();
                self.check();
            }
        }
    }
}

/// Returns the producer state without batch timestamps, which snapshots do not fully preserve.
fn known(states: &ProducerStates) -> BTreeMap<ProducerId, Vec<i64>> {
    let of = |entry: &ProducerEntry| {
        let mut all: Vec<i64> = entry
            .recent()
            .iter()
            .flat_map(|b| [b.last_sequence.into(), b.last_offset.0])
            .collect();
        all.push(entry.producer_epoch.0.into());
        all.push(entry.coordinator_epoch.into());
        all.extend(entry.transaction_first_offset.map(|offset| offset.0));
        all.push(entry.last_timestamp.0);
        all
    };
    states.iter().map(|(id, entry)| (id, of(entry))).collect()
}

/// Like [`known`], with only each producer's last batch. Older ones depend on snapshots, which a
/// crash may lose.
fn last_known(states: &ProducerStates) -> BTreeMap<ProducerId, Vec<i64>> {
    let mut all = known(states);
    for (id, known) in &mut all {
        let older = states
            .get(*id)
            .map_or(0, |entry| entry.recent().len().saturating_sub(1));
        known.drain(..2 * older);
    }
    all
}

fn run(seed: u64) {
    let mut world = World::new(seed);
    for _ in 0..150 {
        world.step();
    }
    world.settle();
    if let Ok(kept) = std::env::var("MILENA_KEPT_LOGS") {
        world.keep(&PathBuf::from(kept).join(format!("table{seed}-0")));
    }
}

#[test]
fn compaction_preserves_the_latest_value_of_each_key() {
    let number = |name| std::env::var(name).ok().and_then(|text| text.parse().ok());
    let from = number("MILENA_SEED_FROM").unwrap_or(0);
    for seed in from..from + number("MILENA_SEEDS").unwrap_or(8) {
        let ran = std::panic::catch_unwind(|| run(seed));
        assert!(ran.is_ok(), "seed {seed} failed");
    }
}
