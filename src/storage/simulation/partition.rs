//! One log under test and its model.
//!
//! Each method applies one operation to the log and checks the result against the model. Afterwards
//! the model holds the log's required content or, after a crash during the operation, its possible
//! content.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use super::journal::TestJournal;
use super::model::{BuiltBatch, Fault, Model, ProducerModel, StoredBatch, producer_epoch};
use super::script::{CrashKind, Flaw};
use crate::disk::seeded::SeededDisk;
use crate::producer_state::ProducerEntry;
use crate::{AppendError, Appended, DeletedFiles, FlushJob, Log, ReadPlan, StorageError};
use milena_wire::model::{
    LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp, TopicId, TopicPartition, Uuid,
};
use milena_wire::record::{BatchBuilder, Codec, EndTransactionMarker, ValidBatch, next_sequence};

/// The lowest producer id that is transactional.
pub(super) const TRANSACTIONAL: i64 = 4;
const CODECS: [Codec; 4] = [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];

/// A flush in flight.
#[derive(Debug)]
pub(super) struct Flushing {
    pub(super) job: FlushJob,
    upto: i64,
    cuts: u64,
}

/// A partition's log, its model and its pending operations.
#[derive(Debug)]
pub(super) struct TestLog {
    pub(super) name: TopicPartition,
    pub(super) path: PathBuf,
    pub(super) topic_id: TopicId,
    /// Whether the directory of an earlier topic may still be in place.
    pub(super) has_predecessor: bool,
    /// `None` while the log is offline.
    pub(super) log: Option<Log>,
    pub(super) model: Model,
    pub(super) epoch: i32,
    pub(super) flushing: Option<Flushing>,
    pub(super) deleted: Vec<DeletedFiles>,
    /// Read plans that were not executed yet, with their expected bytes.
    pub(super) held: Vec<(ReadPlan, Vec<u8>)>,
    /// The most severe crash since the log was last open.
    pub(super) ended: CrashKind,
    /// A counter that makes every record unique.
    records: u64,
    /// The producers that have begun their sequence, with the epoch in which they did.
    begun: BTreeSet<(i64, ProducerEpoch)>,
}

/// The parameters of a generated batch.
#[derive(Debug, Clone, Copy)]
pub(super) struct BatchSpec {
    pub(super) producer: i64,
    pub(super) records: usize,
    pub(super) bytes: usize,
    pub(super) codec: usize,
    pub(super) flaw: Flaw,
}

/// The expected outcome of an append.
#[derive(Debug, Clone, PartialEq)]
enum Verdict {
    Append,
    Duplicate(i64),
    Refused,
}

impl TestLog {
    pub(super) fn new(name: TopicPartition, path: PathBuf) -> TestLog {
        TestLog {
            name,
            path,
            topic_id: Uuid([1; 16]),
            has_predecessor: false,
            log: None,
            model: Model::default(),
            epoch: 0,
            flushing: None,
            deleted: Vec::new(),
            held: Vec::new(),
            ended: CrashKind::Kill,
            records: 0,
            begun: BTreeSet::new(),
        }
    }

    /// Replaces the partition with that of a new topic, whose log is not open yet.
    pub(super) fn recreate(&mut self) {
        if let Some(log) = &mut self.log {
            log.retire();
        }
        *self = TestLog {
            topic_id: Uuid([self.topic_id.0[0] + 1; 16]),
            has_predecessor: true,
            ..TestLog::new(self.name.clone(), self.path.clone())
        };
    }

    fn make(
        &mut self,
        spec: &BatchSpec,
        known: Option<&ProducerModel>,
        sequence: i32,
        now: i64,
    ) -> BuiltBatch {
        let mut builder = BatchBuilder::new();
        if spec.producer > 0 {
            let epoch = match spec.flaw {
                Flaw::OldEpoch => ProducerEpoch(producer_epoch(known).0 - 1),
                Flaw::NewEpoch => ProducerEpoch(producer_epoch(known).0 + 1),
                _ => producer_epoch(known),
            };
            self.begun.insert((spec.producer, epoch));
            builder = builder.producer(ProducerId(spec.producer), epoch, sequence);
        }
        if spec.producer >= TRANSACTIONAL {
            builder = builder.transactional();
        }
        if let Some(codec) = CODECS.get(spec.codec) {
            builder = builder.codec(*codec);
        }
        let mut timestamps = Vec::new();
        for _ in 0..spec.records.max(1) {
            self.records += 1;
            let skew = i64::try_from(self.records * 37 % 400).unwrap_or(0);
            let timestamp = now + skew;
            timestamps.push(timestamp);
            let mut value = format!("{}-{}-", self.name.partition, self.records).into_bytes();
            // Mix compressible and incompressible bytes.
            value.extend((0..spec.bytes).map(|at| match at % 2 {
                0 => b'x',
                _ => (self.records as usize * 131 + at * at) as u8,
            }));
            builder.append(Timestamp(timestamp), None, Some(&value), &[]);
        }
        BuiltBatch {
            batch: valid(builder.build().expect("small")),
            timestamps,
            commits: None,
        }
    }

    /// Generates a producer's next batch and its expected outcome.
    fn next_batch(&mut self, spec: &BatchSpec, now: i64) -> (BuiltBatch, Verdict) {
        let known = self.model.producer(spec.producer);
        let log_knows = self.log_knows(spec.producer);
        let last = known.as_ref().map_or(-1, |known| known.last_sequence);
        // If a producer's records were deleted, the log may know it only from a marker.
        let last = self
            .log
            .as_ref()
            .and_then(|log| log.producers().get(ProducerId(spec.producer)))
            .map_or(last, ProducerEntry::last_sequence);
        let next = match last {
            -1 => 0,
            last => next_sequence(last, 1),
        };
        let is_known = spec.producer > 0 && log_knows && known.is_some();
        match spec.flaw {
            Flaw::Retry(back) if is_known => {
                if let Some(again) = self.sent_before(known.as_ref(), back) {
                    return again;
                }
            }
            Flaw::Gap if is_known && last >= 0 => {
                let made = self.make(spec, known.as_ref(), next + 3, now);
                return (made, Verdict::Refused);
            }
            Flaw::OldEpoch if is_known && producer_epoch(known.as_ref()).0 > 0 => {
                let made = self.make(spec, known.as_ref(), next, now);
                return (made, Verdict::Refused);
            }
            // Bump the epoch only outside a transaction.
            Flaw::NewEpoch if is_known && known.as_ref().is_some_and(|k| k.open.is_none()) => {
                let made = self.make(spec, known.as_ref(), 0, now);
                return (made, Verdict::Append);
            }
            _ => {}
        }
        // Like a client, a producer whose batches were deleted does not repeat its sequence numbers in
        // the same epoch. A truncation can make the log remember them.
        let would_repeat = last == -1
            && self.model.start > 0
            && (self.begun).contains(&(spec.producer, producer_epoch(known.as_ref())));
        let plain = BatchSpec {
            flaw: if would_repeat {
                Flaw::NewEpoch
            } else {
                Flaw::Valid
            },
            ..*spec
        };
        (
            self.make(&plain, known.as_ref(), next, now),
            Verdict::Append,
        )
    }

    fn sent_before(
        &self,
        known: Option<&ProducerModel>,
        back: usize,
    ) -> Option<(BuiltBatch, Verdict)> {
        let recent = &known?.recent;
        // The log retains five batches per producer.
        let at = recent.len().checked_sub(1 + back.min(4))?;
        let (_, base) = recent[at];
        let kept = self.model.batches.iter().find(|kept| kept.base() == base)?;
        if kept.base() < self.model.start {
            return None;
        }
        let made = BuiltBatch {
            batch: valid(kept.bytes.clone()),
            timestamps: kept.timestamps.clone(),
            commits: None,
        };
        Some((made, Verdict::Duplicate(base)))
    }

    fn log_knows(&self, producer: i64) -> bool {
        let log = self.log.as_ref();
        log.is_some_and(|log| log.producers().get(ProducerId(producer)).is_some())
    }

    pub(super) fn append(
        &mut self,
        spec: &BatchSpec,
        now: i64,
        disk: &SeededDisk,
    ) -> Result<(), Fault> {
        if self.log.is_none() {
            return Ok(());
        }
        let (made, verdict) = self.next_batch(spec, now);
        self.append_made(&made, &verdict, now, disk)
    }

    fn append_made(
        &mut self,
        made: &BuiltBatch,
        verdict: &Verdict,
        now: i64,
        disk: &SeededDisk,
    ) -> Result<(), Fault> {
        let Some(log) = &mut self.log else {
            return Ok(());
        };
        let kept = StoredBatch::stored(made, self.model.end, self.epoch);
        let was_poisoned = log.is_poisoned();
        let epoch = LeaderEpoch(self.epoch);
        let result = log.append_as_leader(&made.batch, epoch, Timestamp(now));
        if disk.has_ended() {
            self.model.maybe.push(kept);
            return Ok(());
        }
        if was_poisoned {
            return match result {
                Err(_) => Ok(()),
                Ok(_) => Err("a poisoned log accepted a batch".to_owned()),
            };
        }
        self.check_append(kept, result, verdict)
    }

    fn check_append(
        &mut self,
        kept: StoredBatch,
        result: Result<Appended, AppendError>,
        verdict: &Verdict,
    ) -> Result<(), Fault> {
        let poisoned = self.log.as_ref().is_some_and(Log::is_poisoned);
        match (result, verdict) {
            (Ok(appended), Verdict::Append) if !appended.duplicate => {
                let placed = (appended.first_offset.0, appended.last_offset.0 + 1);
                if placed != (kept.base(), kept.next()) {
                    return Err(format!("{placed:?} was given to {:?}", kept.header));
                }
                self.model.push(kept)
            }
            (Ok(appended), Verdict::Duplicate(first))
                if appended.duplicate && appended.first_offset.0 == *first =>
            {
                Ok(())
            }
            (Err(AppendError::Sequence(_)), Verdict::Refused) => Ok(()),
            (Err(AppendError::LargerThanSegment { .. }), Verdict::Append) => Ok(()),
            (Err(AppendError::Storage(error)), Verdict::Append) => {
                if poisoned {
                    self.model.maybe.push(kept);
                } else if !error.is_passing() {
                    return Err(format!("the log is not poisoned after: {error}"));
                }
                Ok(())
            }
            (result, verdict) => Err(format!(
                "expected {verdict:?}, got {result:?}, for {:?}",
                kept.header
            )),
        }
    }

    pub(super) fn run(
        &mut self,
        spec: &BatchSpec,
        batches: usize,
        now: i64,
        disk: &SeededDisk,
    ) -> Result<(), Fault> {
        if self.log.as_ref().is_none_or(Log::is_poisoned) {
            return Ok(());
        }
        let known = self.model.producer(spec.producer);
        let entry = self
            .log
            .as_ref()
            .and_then(|log| log.producers().get(ProducerId(spec.producer)));
        let last = known.as_ref().map_or(-1, |known| known.last_sequence);
        let mut sequence = entry.map_or(last, ProducerEntry::last_sequence);
        let mut made = Vec::new();
        for _ in 0..batches {
            let first = match sequence {
                -1 => 0,
                last => next_sequence(last, 1),
            };
            made.push(self.make(spec, known.as_ref(), first, now));
            sequence = first + i32::try_from(spec.records.max(1)).unwrap_or(1) - 1;
        }
        let epoch = LeaderEpoch(self.epoch);
        let given: Vec<(&ValidBatch, LeaderEpoch)> =
            made.iter().map(|made| (&made.batch, epoch)).collect();
        let Some(log) = &mut self.log else {
            return Ok(());
        };
        let results = log.append_run_as_leader(&given, Timestamp(now));
        let mut base = self.model.end;
        let mut stored = Vec::new();
        for made in &made {
            let kept = StoredBatch::stored(made, base, self.epoch);
            base = kept.next();
            stored.push(kept);
        }
        if disk.has_ended() {
            self.model.maybe.extend(stored);
            return Ok(());
        }
        let failed = results.iter().any(Result::is_err);
        let answered = results.len();
        for (kept, result) in stored.iter().zip(results) {
            self.check_append(kept.clone(), result, &Verdict::Append)?;
        }
        if failed && self.log.as_ref().is_some_and(Log::is_poisoned) {
            // The batches shared one write, so any of them may be on disk.
            self.model.maybe.extend(stored.into_iter().skip(answered));
        }
        Ok(())
    }

    pub(super) fn end_transaction(
        &mut self,
        (producer, commit, bumps): (i64, bool, bool),
        now: i64,
        disk: &SeededDisk,
    ) -> Result<(), Fault> {
        let Some(known) = self.model.producer(producer) else {
            return Ok(());
        };
        let marker = EndTransactionMarker {
            committed: commit,
            coordinator_epoch: 1,
        };
        let epoch = ProducerEpoch(known.epoch + i16::from(bumps));
        let batch = marker.batch(ProducerId(producer), epoch, Timestamp(now));
        let made = BuiltBatch {
            batch: valid(batch.expect("small")),
            timestamps: vec![now],
            commits: Some(commit),
        };
        self.append_made(&made, &Verdict::Append, now, disk)
    }

    pub(super) fn follow(
        &mut self,
        spec: &BatchSpec,
        batches: usize,
        now: i64,
        disk: &SeededDisk,
    ) -> Result<(), Fault> {
        if self.log.as_ref().is_none_or(Log::is_poisoned) {
            return Ok(());
        }
        let mut sent = Vec::new();
        let mut base = self.model.end;
        for _ in 0..batches {
            let made = self.make(spec, None, 0, now);
            let kept = StoredBatch::stored(&made, base, self.epoch);
            base = kept.next();
            sent.push(kept);
        }
        let bytes: Vec<u8> = sent.iter().flat_map(|kept| kept.bytes.to_vec()).collect();
        let Some(log) = &mut self.log else {
            return Ok(());
        };
        let start = self.model.end;
        let at_once = batches.is_multiple_of(2);
        let result = if at_once {
            log.append_run_as_follower(&bytes, Timestamp(now)).map(drop)
        } else {
            log.append_as_follower(&bytes, Timestamp(now)).map(drop)
        };
        if disk.has_ended() {
            self.model.maybe.extend(sent);
            return Ok(());
        }
        let end = log.log_end_offset().0;
        let poisoned = log.is_poisoned();
        match &result {
            // On a full disk a follower appends a prefix and fetches the rest again.
            Ok(()) if at_once && start < end && end < base => {}
            Ok(()) if end != base => return Err(format!("it ends at {end}, not at {base}")),
            Ok(_) | Err(AppendError::LargerThanSegment { .. }) => {}
            Err(AppendError::Storage(error)) if error.is_passing() || poisoned => {}
            Err(error) => return Err(format!("a leader's batches were refused: {error}")),
        }
        for kept in sent {
            if kept.next() <= end {
                self.model.push(kept)?;
            } else if poisoned {
                self.model.maybe.push(kept);
            }
        }
        Ok(())
    }

    pub(super) fn roll(&mut self, now: i64) {
        if let Some(log) = &mut self.log {
            // The checks after each step catch any wrong effect.
            let _ = log.roll(Timestamp(now));
        }
    }

    pub(super) fn begin_flush(&mut self, journal: &TestJournal) {
        if self.flushing.is_some() {
            return;
        }
        if let Some(log) = self.log.as_mut().filter(|_| journal.is_open()) {
            log.join_journal();
        }
        if let Some(job) = self.log.as_mut().and_then(Log::flush_job) {
            self.flushing = Some(Flushing {
                job,
                upto: self.model.end,
                cuts: self.model.cuts,
            });
        }
    }

    pub(super) fn end_flush(
        &mut self,
        disk: &SeededDisk,
        journal: &mut TestJournal,
    ) -> Result<(), Fault> {
        let (Some(flushing), Some(log)) = (self.flushing.take(), self.log.as_mut()) else {
            return Ok(());
        };
        match journal.flush(&flushing.job) {
            Ok(done) => {
                if done.upto.0 != flushing.upto {
                    return Err(format!("{done:?}, expected {}", flushing.upto));
                }
                log.flushed(&done);
                if flushing.cuts == self.model.cuts && !disk.has_ended() {
                    self.model.flushed = self.model.flushed.max(flushing.upto);
                }
            }
            Err(_) => log.flush_failed(),
        }
        Ok(())
    }

    /// Makes the model expect what an operation has flushed by itself, in order to leave the journal.
    pub(super) fn adopt_recovery_point(&mut self, journal: &TestJournal) {
        let point = self.log.as_ref().map(|log| log.recovery_point().0);
        if let Some(point) = point.filter(|point| journal.is_open() && *point > self.model.start) {
            self.model.flushed = self.model.flushed.max(point);
        }
    }

    pub(super) fn truncate(
        &mut self,
        offset: i64,
        now: i64,
        disk: &SeededDisk,
    ) -> Result<(), Fault> {
        let Some(log) = self.log.as_mut().filter(|log| !log.is_poisoned()) else {
            return Ok(());
        };
        self.held.clear();
        self.model.cut = Some(offset);
        match log.truncate_to(Offset(offset), Timestamp(now)) {
            Ok(deleted) if !disk.has_ended() => {
                self.deleted.extend(deleted);
                self.model.cut = None;
                self.model.cut(offset);
                let start = log.log_start_offset().0;
                let end = log.log_end_offset().0;
                if end != self.model.end {
                    let want = self.model.end;
                    return Err(format!(
                        "truncated to {offset}, it ends at {end}, not at {want}"
                    ));
                }
                self.model.start = start;
                self.epoch += 1;
                log.assign_epoch(LeaderEpoch(self.epoch));
            }
            Err(error) if error.is_passing() && !log.is_poisoned() => self.model.cut = None,
            // A flush of this log by the journal has failed, and the log learns of it only now.
            Err(StorageError::Poisoned { .. }) if log.is_poisoned() && disk.failed_to_flush() => {
                self.set_offline();
            }
            Err(error) if !error.is_of_device() && !disk.has_ended() => {
                return Err(format!("a truncation failed on a working disk: {error}"));
            }
            _ => self.set_offline(),
        }
        Ok(())
    }

    pub(super) fn truncate_fully(&mut self, offset: i64, disk: &SeededDisk) {
        let Some(log) = self.log.as_mut().filter(|log| !log.is_poisoned()) else {
            return;
        };
        self.held.clear();
        self.model.cut = Some(0);
        self.model.start_max = self.model.start_max.max(self.model.end).max(offset);
        match log.truncate_fully(Offset(offset)) {
            Ok(deleted) if !disk.has_ended() => {
                self.deleted.extend(deleted);
                self.model.cut(0);
                self.model.batches.clear();
                self.model.cut = None;
                (self.model.start, self.model.end) = (offset, offset);
                (self.model.flushed, self.model.high_watermark) = (0, offset);
                self.epoch += 1;
                log.assign_epoch(LeaderEpoch(self.epoch));
            }
            _ => self.set_offline(),
        }
    }

    /// Takes the log offline until the next startup, after a failed truncation.
    fn set_offline(&mut self) {
        self.log = None;
        self.flushing = None;
    }

    pub(super) fn delete_records(&mut self, before: i64) -> Result<(), Fault> {
        let Some(log) = &mut self.log else {
            return Ok(());
        };
        let moved = log.advance_log_start_offset(Offset(before));
        if moved != (before > self.model.start) {
            return Err(format!("the start moved: {moved}"));
        }
        self.model.start = self.model.start.max(before);
        Ok(())
    }

    pub(super) fn raise_high_watermark(&mut self, offset: i64) {
        self.model.high_watermark = self.model.high_watermark.max(offset);
        if let Some(log) = &mut self.log {
            log.advance_high_watermark(Offset(self.model.high_watermark));
        }
    }

    pub(super) fn apply_retention(&mut self, now: i64, disk: &SeededDisk) -> Result<(), Fault> {
        let Some(log) = self.log.as_mut().filter(|log| !log.is_poisoned()) else {
            return Ok(());
        };
        let high_watermark = self.model.high_watermark;
        log.advance_high_watermark(Offset(high_watermark));
        self.model.start_max = self.model.start_max.max(high_watermark);
        let deleted = log.delete_retained(Timestamp(now), Offset(high_watermark));
        if disk.has_ended() {
            return Ok(());
        }
        let start = log.log_start_offset().0;
        self.deleted.extend(deleted.unwrap_or_default());
        if start < self.model.start || start > high_watermark.max(self.model.start) {
            let was = self.model.start;
            let bound = high_watermark;
            return Err(format!(
                "retention moved the start from {was} to {start} of {bound}"
            ));
        }
        self.model.start = start;
        Ok(())
    }

    pub(super) fn unlink(&mut self, disk: &SeededDisk) {
        for files in self.deleted.drain(..) {
            // The next startup deletes any that remain.
            let _ = files.unlink(disk);
        }
    }

    pub(super) fn next_epoch(&mut self) {
        self.epoch += 1;
        if let Some(log) = &mut self.log {
            log.assign_epoch(LeaderEpoch(self.epoch));
        }
    }

    /// Closes the log for a clean shutdown and returns its summary.
    pub(super) fn close(
        &mut self,
        together: bool,
        disk: &SeededDisk,
    ) -> Result<Option<crate::ClosedLog>, StorageError> {
        let Some(log) = &mut self.log else {
            let path = self.path.clone();
            return Err(StorageError::Poisoned { path });
        };
        if together {
            log.close_unflushed()?;
        } else {
            log.close()?;
            // An empty log's start offset is durable only through the checkpoint.
            if !disk.has_ended() && self.model.visible().next().is_some() {
                self.model.flushed = self.model.flushed.max(self.model.end);
            }
        }
        log.closed()
    }
}

fn valid(bytes: bytes::Bytes) -> ValidBatch {
    let valid = ValidBatch::from_builder(bytes, &mut Default::default());
    let mut valid = valid.expect("a freshly built batch is valid");
    // A retried batch was copied from the log and still has its assigned offset.
    valid.header.base_offset = Offset::ZERO;
    valid
}

/// Returns the partition name of the log at index `at`.
pub(super) fn name(at: usize) -> TopicPartition {
    TopicPartition::new(Arc::from("t"), i32::try_from(at).unwrap_or(0))
}
