//! The invariants that compare a log with its model, checked after steps and restarts.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use bytes::BytesMut;

use super::model::{Aborted, Fault, Model, StoredBatch};
use super::partition::TestLog;
use crate::disk::Disk;
use crate::disk::seeded::SeededDisk;
use crate::{Log, LogConfig, LogReader, ReadError, RecoveryInput};
use milena_random::SplitMix64;
use milena_wire::model::{LeaderEpoch, Offset, ProducerId, Timestamp};
use milena_wire::record::{BatchHeader, batches, verify_crc};

/// Returns an error with the formatted message unless the condition holds.
macro_rules! ensure {
    ($holds:expr, $($message:tt)*) => {
        if !$holds {
            return Err(format!($($message)*));
        }
    };
}
pub(super) use ensure;

/// An upper bound above every offset.
const NO_BOUND: Offset = Offset(i64::MAX);

/// Checks the log's offsets and recovery point. Cheap enough to run after every step.
pub(super) fn offsets_match(partition: &TestLog) -> Result<(), Fault> {
    let (Some(log), model) = (&partition.log, &partition.model) else {
        return Ok(());
    };
    let offsets = (log.log_start_offset().0, log.log_end_offset().0);
    let want = (model.start, model.end);
    ensure!(offsets == want, "the log is {offsets:?}, not {want:?}");
    let shown = (
        log.reader().log_start_offset().0,
        log.reader().log_end_offset().0,
    );
    ensure!(shown == want, "readers see {shown:?}, not {want:?}");
    let known = log.recovery_point().0;
    let flushed = model.flushed.max(model.start);
    ensure!(
        known <= flushed,
        "the recovery point is {known}, flushed is {flushed}"
    );
    Ok(())
}

/// Reads the whole log with randomly sized fetches.
pub(super) fn read_all(
    reader: &LogReader,
    random: &mut SplitMix64,
) -> Result<Vec<StoredBatch>, Fault> {
    let mut from = reader.log_start_offset();
    let mut found: Vec<StoredBatch> = Vec::new();
    while from < reader.log_end_offset() {
        let bytes_max = random.pick(&[1, 100, 1_000, 100_000]);
        let plan = reader
            .plan(from, bytes_max, NO_BOUND, true)
            .map_err(|error| format!("reading at {from}: {error}"))?;
        ensure!(
            plan.next_offset() > from,
            "a read at {from} made no progress"
        );
        let mut bytes = BytesMut::new();
        let read = plan.read(&mut bytes);
        read.map_err(|error| format!("reading at {from}: {error}"))?;
        found.extend(parse(&bytes)?);
        from = plan.next_offset();
    }
    Ok(found)
}

/// Parses the result of a read, which must consist of whole, valid batches.
fn parse(bytes: &[u8]) -> Result<Vec<StoredBatch>, Fault> {
    let mut found = Vec::new();
    let mut walk = batches(bytes);
    for batch in walk.by_ref() {
        let (header, bytes) = batch.map_err(|error| format!("a reader got garbage: {error}"))?;
        let offset = header.base_offset;
        ensure!(
            verify_crc(bytes),
            "a reader got a damaged batch at {offset}"
        );
        found.push(bare(header, bytes));
    }
    ensure!(walk.rest().is_empty(), "a reader got a part of a batch");
    Ok(found)
}

fn bare(header: BatchHeader, bytes: &[u8]) -> StoredBatch {
    StoredBatch {
        header,
        bytes: bytes.to_vec().into(),
        timestamps: Vec::new(),
        commits: None,
    }
}

/// Checks that readers get exactly the batches of the model.
pub(super) fn content(partition: &TestLog, random: &mut SplitMix64) -> Result<(), Fault> {
    let Some(log) = &partition.log else {
        return Ok(());
    };
    let found = read_all(&log.reader(), random)?;
    same(&found, partition.model.visible())
}

fn same<'a>(
    found: &[StoredBatch],
    want: impl Iterator<Item = &'a StoredBatch>,
) -> Result<(), Fault> {
    let mut found = found.iter();
    for kept in want {
        let at = (kept.base(), kept.next());
        match found.next() {
            Some(found) if found.bytes == kept.bytes => {}
            Some(found) => return Err(format!("at {at:?} there is {:?}", found.header)),
            None => return Err(format!("{at:?} is not there")),
        }
    }
    match found.next() {
        None => Ok(()),
        Some(more) => Err(format!("{:?} was never appended", more.header)),
    }
}

/// Checks that a bounded read at `from` returns the right whole batches.
pub(super) fn read(partition: &TestLog, from: i64, bytes_max: usize) -> Result<(), Fault> {
    let Some(log) = &partition.log else {
        return Ok(());
    };
    let bound = partition.model.high_watermark;
    for bound in [NO_BOUND, Offset(bound)] {
        let plan = log
            .reader()
            .plan(Offset(from), bytes_max, bound, true)
            .map_err(|error| format!("reading at {from}: {error}"))?;
        let mut bytes = BytesMut::new();
        let read = plan.read(&mut bytes);
        read.map_err(|error| format!("reading at {from}: {error}"))?;
        let found = parse(&bytes)?;
        let inside = |kept: &&StoredBatch| kept.next() > from && kept.base() < bound.0;
        let want = partition.model.visible().filter(inside).take(found.len());
        same(&found, want)?;
        let more = partition
            .model
            .visible()
            .find(inside)
            .is_some_and(|kept| kept.next() <= bound.0);
        ensure!(
            !found.is_empty() || !more,
            "nothing is read at {from} below {bound}"
        );
        let small = found.len() < 2 || bytes.len() <= bytes_max;
        ensure!(
            small,
            "read {} bytes with a limit of {bytes_max}",
            bytes.len()
        );
    }
    let behind = Offset(partition.model.end + 1);
    let refused = log.reader().plan(behind, bytes_max, NO_BOUND, true);
    let refused = matches!(refused, Err(ReadError::OffsetOutOfRange { .. }));
    ensure!(refused, "a read beyond the log end was accepted");
    Ok(())
}

/// Checks lookups of epochs, timestamps, aborted transactions and producers.
pub(super) fn lookups(partition: &TestLog, random: &mut SplitMix64) -> Result<(), Fault> {
    let (Some(log), model) = (&partition.log, &partition.model) else {
        return Ok(());
    };
    let reader = log.reader();
    epochs(&reader, model)?;
    let times: Vec<(i64, i64)> = model
        .visible()
        .flat_map(|kept| {
            let offsets = kept.base()..;
            kept.timestamps.iter().copied().zip(offsets)
        })
        .filter(|(_, offset)| *offset >= model.start)
        .collect();
    for _ in 0..3 {
        let Some((time, _)) = times.get(random.index(times.len())) else {
            break;
        };
        let target = time + 1 - 2 * i64::from(random.percent(50));
        let want = times.iter().find(|(time, _)| *time >= target);
        let found = reader
            .offset_for_timestamp(Timestamp(target))
            .map_err(|error| format!("searching {target}: {error}"))?;
        let found = found.map(|found| (found.timestamp.0, found.offset.0));
        ensure!(
            found.as_ref() == want,
            "{target} is at {want:?}, found at {found:?}"
        );
    }
    if !log.is_poisoned() {
        transactions(&reader, model, random)?;
    }
    producers(log, model)
}

fn epochs(reader: &LogReader, model: &Model) -> Result<(), Fault> {
    let known: BTreeSet<i32> = model.visible().map(StoredBatch::epoch).collect();
    for epoch in known {
        let want = model.end_of_epoch(epoch).max(model.start);
        let found = reader
            .end_offset_for_epoch(LeaderEpoch(epoch))
            .map(|(epoch, end)| (epoch.0, end.0));
        ensure!(
            found == Some((epoch, want)),
            "epoch {epoch} ends at {want}, {found:?} was found"
        );
    }
    for kept in model.visible() {
        let offset = Offset(kept.base().max(model.start));
        let found = reader.epoch_for(offset);
        let want = kept.epoch();
        ensure!(
            found == Some(LeaderEpoch(want)),
            "{offset} was written in {want}, {found:?} was found"
        );
    }
    Ok(())
}

fn transactions(reader: &LogReader, model: &Model, random: &mut SplitMix64) -> Result<(), Fault> {
    let aborted = model.producers().1;
    let length = (model.end - model.start).unsigned_abs();
    let from = model.start + i64::try_from(random.below(length + 1)).unwrap_or(0);
    let upper = from + i64::try_from(random.below(length + 1)).unwrap_or(0);
    let found = reader
        .aborted_transactions(Offset(from), Offset(upper))
        .map_err(|error| format!("aborted transactions: {error}"))?;
    let seen = |aborted: &&Aborted| {
        aborted
            .records
            .iter()
            .any(|(base, next)| *base < upper && *next > from)
    };
    for want in aborted.iter().filter(seen) {
        let reported = found.iter().any(|found| {
            let exact = found.first_offset.0 == want.first || want.first < model.start;
            exact && found.producer_id.0 == want.producer && found.last_offset.0 == want.last
        });
        ensure!(
            reported,
            "{want:?} is not reported between {from} and {upper}"
        );
    }
    // An index entry is written before its marker, whose write may then fail.
    for reported in found
        .iter()
        .filter(|reported| reported.last_offset.0 < model.end)
    {
        let known = aborted.iter().any(|aborted| {
            aborted.producer == reported.producer_id.0 && aborted.last == reported.last_offset.0
        });
        ensure!(known, "{reported:?} was never aborted");
    }
    Ok(())
}

/// Checks that the state of each producer with batches in the log matches those batches.
fn producers(log: &Log, model: &Model) -> Result<(), Fault> {
    for (id, want) in model.producers().0 {
        let Some(found) = log.producers().get(ProducerId(id)) else {
            let gone = want.end <= model.start;
            ensure!(gone, "producer {id} is forgotten: {want:?}");
            continue;
        };
        let sequence = found.last_sequence();
        let same = found.producer_epoch.0 == want.epoch
            && (sequence == want.last_sequence || want.records_end <= model.start);
        ensure!(same, "producer {id} is {want:?}, not {found:?}");
        let open = found.transaction_first_offset.map(|offset| offset.0);
        let begun_below = want.open.is_some_and(|first| first < model.start);
        ensure!(
            open == want.open || begun_below,
            "the transaction of {id} is {:?}, not {open:?}",
            want.open
        );
    }
    Ok(())
}

/// Returns the base offset of a `.log` file.
fn base_of(path: &Path) -> Option<i64> {
    let name = path.file_name()?.to_str()?;
    name.strip_suffix(".log")?.parse().ok()
}

fn first_needed(partition: &TestLog, disk: &SeededDisk) -> i64 {
    let listed = without_faults(disk, || disk.list(&partition.path)).unwrap_or_default();
    listed
        .iter()
        .filter_map(|entry| base_of(Path::new(&entry.name)))
        .filter(|base| *base <= partition.model.start)
        .max()
        .unwrap_or(0)
}

/// Runs a check with fault injection suspended.
pub(super) fn without_faults<T>(disk: &SeededDisk, look: impl FnOnce() -> T) -> T {
    disk.pause_faults(true);
    let seen = look();
    disk.pause_faults(false);
    seen
}

/// Recovers a copy of the log from its `.log` files alone and checks it against the model.
pub(super) fn replay(
    partition: &TestLog,
    disk: &SeededDisk,
    config: &Arc<LogConfig>,
    now: i64,
    random: &mut SplitMix64,
) -> Result<(), Fault> {
    let (Some(log), model) = (&partition.log, &partition.model) else {
        return Ok(());
    };
    // Segments entirely below the log start offset are no longer flushed, so they may be torn.
    let first = first_needed(partition, disk);
    let is_batches = |path: &Path| {
        let base = base_of(path).filter(|_| path.starts_with(&partition.path));
        base.is_some_and(|base| base >= first)
    };
    let copy: Arc<dyn Disk> = Arc::new(disk.copy(is_batches));
    let input = RecoveryInput {
        log_start_offset: log.log_start_offset(),
        ..RecoveryInput::unknown()
    };
    let opened = Log::open(
        copy,
        partition.path.clone(),
        Arc::clone(config),
        &input,
        Timestamp(now),
    );
    let (mut again, report) = opened.map_err(|error| format!("replay: {error}"))?;
    ensure!(report.set_aside.is_empty(), "replay: {report:?}");
    again.advance_high_watermark(Offset(model.high_watermark));
    let offsets = (again.log_start_offset().0, again.log_end_offset().0);
    let want = (model.start, model.end);
    ensure!(offsets == want, "a replay makes {offsets:?} of {want:?}");
    let open = |log: &Log| log.producers().first_undecided_offset();
    let now = open(log);
    let then = open(&again);
    let begun_below = now.is_some_and(|first| first.0 < model.start);
    ensure!(
        now == then || begun_below,
        "the oldest transaction begins at {now:?}, not {then:?}"
    );
    let mut replayed = TestLog::new(partition.name.clone(), partition.path.clone());
    (replayed.model, replayed.log) = (model.clone(), Some(again));
    lookups(&replayed, random).map_err(|fault| format!("after a replay {fault}"))
}
