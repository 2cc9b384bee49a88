//! Rewrites a group of segments into one that holds only the retained records (Kafka's
//! `Cleaner.cleanSegments`).
//!
//! A fully retained batch is copied unchanged. A group of one fully retained segment is not
//! rewritten.

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::LogConfig;
use crate::StorageError;
use crate::disk::{Disk, DiskFile};
use crate::offset_index::trusted_entries;
use crate::segment::SegmentInfo;
use crate::segment::names::{FileKind, FileName};
use crate::transaction_index::AbortedTransaction;
use milena_wire::model::{LeaderEpoch, Offset, Timestamp};
use milena_wire::record::{BatchHeader, RecordView, empty_batch};

use super::batch_reader::BatchReader;
use super::decoder::{Decoder, InputBatch};
use super::rules::{BatchVerdict, RecordVerdict, Rules, delete_horizon};
use super::segment_writer::{CleanedSegment, SegmentWriter};
use super::transactions::{Marker, Transactions};
use super::{CleaningError, CleaningStats, Pace};

/// Buffers reused across batches and groups.
#[derive(Debug, Default)]
pub(crate) struct Buffers {
    pub(crate) decoder: Decoder,
    pub(crate) input: Vec<u8>,
    out: Vec<u8>,
    copied: Vec<u8>,
}

/// The location and settings of the output segment.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Destination<'a> {
    pub(crate) disk: &'a Arc<dyn Disk>,
    pub(crate) directory: &'a Path,
    pub(crate) config: &'a LogConfig,
}

/// The rewrite of one group of segments.
pub(crate) struct GroupRewriter<'a> {
    pub(crate) place: Destination<'a>,
    pub(crate) rules: Rules<'a>,
    pub(crate) transactions: &'a mut Transactions,
    pub(crate) buffers: &'a mut Buffers,
    pub(crate) stats: &'a mut CleaningStats,
    base_offset: Offset,
    /// The output. For a single-segment group it is created only when the first batch changes.
    target: Option<SegmentWriter>,
    /// The aborted transactions whose markers are retained.
    aborted: Vec<AbortedTransaction>,
    /// The leader epoch of the previous batch.
    leader_epoch: Option<LeaderEpoch>,
}

/// The part of a batch that is written to the output.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Retain {
    Unchanged,
    Header,
    /// Only the header, to mark the end of the group or the start of a leader epoch. Its timestamp
    /// is cleared, so that it matches no timestamp lookup and revives no expired producer.
    Bound,
    /// The retained records, with a new delete horizon if one is given.
    Records(Option<Timestamp>),
    Nothing,
}

/// A segment being read.
struct InputSegment {
    file: Arc<dyn DiskFile>,
    path: PathBuf,
    info: SegmentInfo,
    /// Whether this is the last non-empty segment of the group.
    is_last: bool,
}

impl<'a> GroupRewriter<'a> {
    /// Starts the rewrite of a group of `segments` segments at `base_offset`.
    pub(crate) fn begin(
        place: Destination<'a>,
        rules: Rules<'a>,
        transactions: &'a mut Transactions,
        buffers: &'a mut Buffers,
        stats: &'a mut CleaningStats,
        (base_offset, segments): (Offset, usize),
    ) -> Result<GroupRewriter<'a>, CleaningError> {
        let mut rewriter = GroupRewriter {
            place,
            rules,
            transactions,
            buffers,
            stats,
            base_offset,
            target: None,
            aborted: Vec::new(),
            leader_epoch: None,
        };
        if segments > 1 {
            rewriter.target = Some(rewriter.new_target()?);
        }
        Ok(rewriter)
    }

    fn new_target(&mut self) -> Result<SegmentWriter, StorageError> {
        let Destination {
            disk,
            directory,
            config,
        } = self.place;
        let out = std::mem::take(&mut self.buffers.out);
        SegmentWriter::create(disk, directory, self.base_offset, config, out)
    }

    /// Rewrites the next segment of the group. The group's last batch is always kept at least as a
    /// header, so that recovery knows which segments the output replaces and sees no hole.
    pub(crate) fn add_segment(
        &mut self,
        file: &Arc<dyn DiskFile>,
        (info, is_last): (&SegmentInfo, bool),
        pace: &mut dyn Pace,
    ) -> Result<(), CleaningError> {
        let mut input = std::mem::take(&mut self.buffers.input);
        let segment = InputSegment {
            file: Arc::clone(file),
            path: file.path().to_owned(),
            info: *info,
            is_last,
        };
        let mut source = BatchReader::new(Arc::clone(file), info, 0, &mut input);
        let name = FileName::live(info.base_offset, FileKind::Log).to_string();
        let path = self.place.directory.join(name);
        source.trusted = trusted_entries(&**self.place.disk, &path, info.base_offset, info.size);
        let result = self.add_batches(&mut source, &segment, pace);
        self.buffers.input = input;
        self.stats.segments_read += 1;
        result
    }

    fn add_batches(
        &mut self,
        source: &mut BatchReader<'_>,
        segment: &InputSegment,
        pace: &mut dyn Pace,
    ) -> Result<(), CleaningError> {
        while let Some((located, bytes)) = source.next(pace)? {
            let header = &located.header;
            let records = u64::try_from(header.records_count).unwrap_or(0);
            self.stats.bytes_read += bytes.len() as u64;
            self.stats.batches_read += 1;
            self.stats.records_read += records;
            let batch = InputBatch {
                located: &located,
                bytes,
                path: &segment.path,
            };
            let (verdict, index_changed) = self.batch_verdict(batch)?;
            let mut retain = self.pick(batch, verdict)?;
            let ends_group = segment.is_last && located.end() == segment.info.size;
            let epoch = header.partition_leader_epoch;
            let begins_epoch = self.leader_epoch.replace(epoch) != Some(epoch);
            let is_bound = ends_group || begins_epoch && self.rules.keeps_for_replicas;
            if retain == Retain::Nothing && is_bound {
                retain = match header.records_count {
                    0 => Retain::Unchanged,
                    _ => Retain::Bound,
                };
            }
            if self.target.is_none() && (index_changed || retain != Retain::Unchanged) {
                let mut target = self.new_target()?;
                self.copy_before(&mut target, segment, located.position, pace)?;
                self.target = Some(target);
            }
            self.stats.batches_kept += u64::from(retain != Retain::Nothing);
            self.write(batch, retain, pace)?;
        }
        Ok(())
    }

    /// Returns the verdict for a batch, and whether its transaction index entry is dropped.
    fn batch_verdict(
        &mut self,
        batch: InputBatch<'_>,
    ) -> Result<(BatchVerdict, bool), CleaningError> {
        let header = &batch.located.header;
        if !header.is_control() {
            let aborted = self.transactions.on_records(header);
            return Ok((self.rules.of_records(header, aborted), false));
        }
        let control = self.buffers.decoder.control_type(batch)?;
        let marker = self.transactions.on_control(header, control);
        if let Marker::Retain(Some(transaction)) = marker {
            self.aborted.push(transaction);
        }
        let index_changed = marker == Marker::Removable { was_indexed: true };
        Ok((self.rules.of_control(header, marker), index_changed))
    }

    /// Decides how to write the batch.
    fn pick(
        &mut self,
        batch: InputBatch<'_>,
        verdict: BatchVerdict,
    ) -> Result<Retain, CleaningError> {
        let header = &batch.located.header;
        let (kept, tombstones) = if verdict.discards_records {
            (0, false)
        } else {
            self.count_retained(batch)?
        };
        self.stats.records_kept += u64::from(kept.unsigned_abs());
        let all = kept == header.records_count;
        if kept == 0 {
            return Ok(if !verdict.keep_header {
                Retain::Nothing
            } else if all {
                Retain::Unchanged
            } else {
                Retain::Header
            });
        }
        let begins_horizon =
            (tombstones || verdict.is_removable_marker) && delete_horizon(header).is_none();
        Ok(if begins_horizon {
            let retention_ms = self.place.config.delete_retention_ms;
            let horizon = self.rules.now.0.saturating_add(retention_ms);
            Retain::Records(Some(Timestamp(horizon)))
        } else if all {
            Retain::Unchanged
        } else {
            Retain::Records(None)
        })
    }

    /// Returns the number of records to retain, and whether they include tombstones.
    fn count_retained(&mut self, batch: InputBatch<'_>) -> Result<(i32, bool), CleaningError> {
        let header = &batch.located.header;
        let verdict_of = record_rule(&self.rules, header);
        let mut kept = 0;
        let mut tombstones = false;
        self.buffers.decoder.visit(batch, |record| {
            match verdict_of(record) {
                RecordVerdict::Retain => {
                    // A tombstone beyond the map's range is not yet known to be its key's latest
                    // record.
                    tombstones |= record.value.is_none()
                        && header.base_offset + i64::from(record.offset_delta)
                            <= self.rules.map_until;
                    kept += 1;
                }
                RecordVerdict::Discard => {}
                RecordVerdict::HasNoKey => self.stats.records_without_key += 1,
            }
            ControlFlow::<()>::Continue(())
        })?;
        Ok((kept, tombstones))
    }

    /// Writes the retained part of a batch.
    fn write(
        &mut self,
        batch: InputBatch<'_>,
        retain: Retain,
        pace: &mut dyn Pace,
    ) -> Result<(), CleaningError> {
        let InputBatch { located, bytes, .. } = batch;
        let Some(target) = &mut self.target else {
            return Ok(());
        };
        let header = match retain {
            Retain::Nothing => return Ok(()),
            Retain::Unchanged => {
                target.out.extend_from_slice(bytes);
                located.header
            }
            Retain::Header | Retain::Bound => {
                let mut header = located.header;
                if retain == Retain::Bound {
                    header.max_timestamp = Timestamp::NONE;
                }
                let (header, bytes) = empty_batch(&header);
                target.out.extend_from_slice(&bytes);
                header
            }
            Retain::Records(horizon) => {
                let verdict_of = record_rule(&self.rules, &located.header);
                let is_kept = |it: &RecordView<'_>| verdict_of(it) == RecordVerdict::Retain;
                let decoder = &mut self.buffers.decoder;
                decoder.filter(batch, is_kept, horizon, &mut target.out)?
            }
        };
        target.added(header, pace)
    }

    /// Copies the fully retained batches before position `end` to a newly created output.
    fn copy_before(
        &mut self,
        target: &mut SegmentWriter,
        segment: &InputSegment,
        end: u64,
        pace: &mut dyn Pace,
    ) -> Result<(), CleaningError> {
        let before = SegmentInfo {
            size: end,
            ..segment.info
        };
        let copied = &mut self.buffers.copied;
        let mut source = BatchReader::new(Arc::clone(&segment.file), &before, 0, copied);
        while let Some((located, bytes)) = source.next(pace)? {
            target.out.extend_from_slice(bytes);
            target.added(located.header, pace)?;
        }
        Ok(())
    }

    /// Finishes the output. Returns `None` if the group needs no change.
    pub(crate) fn finish(
        mut self,
        modified: Option<Timestamp>,
        pace: &mut dyn Pace,
    ) -> Result<Option<CleanedSegment>, CleaningError> {
        let Some(target) = self.target.take() else {
            return Ok(None);
        };
        let (finished, out) = target.finish(&self.aborted, modified, pace)?;
        self.buffers.out = out;
        self.stats.bytes_written += finished.info.size;
        self.stats.segments_written += 1;
        Ok(Some(finished))
    }
}

/// Returns the rule for the records of a batch that is not discarded as a whole.
fn record_rule<'a>(
    rules: &'a Rules<'_>,
    header: &'a BatchHeader,
) -> impl Fn(&RecordView<'_>) -> RecordVerdict + 'a {
    let horizon_passed = rules.horizon_passed(header);
    move |record| {
        if header.is_control() {
            RecordVerdict::Retain
        } else {
            rules.of_record(header, horizon_passed, record)
        }
    }
}
