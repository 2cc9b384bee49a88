//! Looking over a segment in which something may be damaged, and saying what was found.
//!
//! Whoever meets an impossible batch asks for it ([`LogReader::suspect`]), and the scrubber looks
//! over all segments in turn. Nothing is cut off: the bytes stay as they are, for somebody to restore
//! or to look at.

use std::path::PathBuf;
use std::sync::Arc;

use crate::StorageError;
use crate::disk::OpenMode;
use crate::scrub::damage::Damage;
use crate::scrub::walk::{Extent, Gap, Step, Walk};
use crate::segment::SegmentInfo;
use crate::segment::names::{FileKind, FileName};
use milena_wire::model::Offset;
use milena_wire::record::{batches, verify_crc};

use super::shared::{DamageWatch, Suspect};
use super::{Log, LogReader};

/// Ranges of one segment that are told apart; what is damaged behind them is one range with the
/// last.
const RANGES_MAX: usize = 256;

impl Suspect {
    /// The log, unless it is gone meanwhile, and the offset in the segment's name.
    pub fn upgrade(&self) -> Option<(LogReader, Offset)> {
        let shared = self.log.upgrade()?;
        Some((LogReader { shared }, self.segment))
    }

    /// Whether both name the same segment.
    pub fn is(&self, other: &Suspect) -> bool {
        self.segment == other.segment && self.log.ptr_eq(&other.log)
    }
}

/// What came of an inspection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// What was known of the segment is still so.
    AsKnown,
    /// Damage was found, or is gone.
    Changed,
    /// The segment was replaced, cut or deleted meanwhile.
    Outdated,
}

/// A segment being looked over, step by step. It reads through a handle of its own; the log goes on
/// meanwhile.
#[derive(Debug)]
pub struct Inspection {
    reader: LogReader,
    info: SegmentInfo,
    is_active: bool,
    readings: u32,
    walk: Walk,
    found: Vec<Damage>,
}

impl Inspection {
    /// Goes on, for about a megabyte; whether it is at its end. Work for a disk thread.
    ///
    /// # Errors
    /// When the file cannot be read at all.
    pub fn step(&mut self) -> Result<bool, StorageError> {
        loop {
            match self.walk.next()? {
                Step::Batch(_) => {}
                Step::Gap(gap) => self.note(&gap),
                Step::Pause => return Ok(false),
                Step::End => return Ok(true),
            }
        }
    }

    fn note(&mut self, gap: &Gap) {
        let damage = Damage::of(self.info.base_offset, gap);
        let is_full = self.found.len() == RANGES_MAX;
        match self.found.last_mut() {
            Some(last) if is_full => {
                last.end = damage.end;
                last.next_offset = damage.next_offset;
            }
            _ => self.found.push(damage),
        }
    }

    /// Bytes read so far.
    pub fn bytes_read(&self) -> u64 {
        self.walk.bytes_read()
    }

    /// Says in the log what was found, when the walk is at its end. Short.
    pub fn conclude(self) -> Verdict {
        let base = self.info.base_offset;
        let path = self.walk.file().path().to_owned();
        let mut view = self.reader.shared.view();
        let now = view.segments.iter().find(|info| info.base_offset == base);
        let same = now.is_some_and(|now| match self.is_active {
            true => now.size >= self.info.size,
            false => now.size == self.info.size,
        });
        if !same || view.readings != self.readings {
            return Verdict::Outdated;
        }
        let known = view.damages.of(base).to_vec();
        if known == self.found {
            return Verdict::AsKnown;
        }
        view.damages.replace(base, self.found.clone());
        drop(view);
        tell(&path, &known, &self.found);
        Verdict::Changed
    }
}

fn tell(path: &std::path::Path, known: &[Damage], found: &[Damage]) {
    for damage in found.iter().filter(|damage| !known.contains(damage)) {
        log::error!(
            "{}: bytes {} to {} are damaged: {}; offsets from {} up to {} are answered with CORRUPT_MESSAGE until the file is restored",
            path.display(),
            damage.position,
            damage.end,
            damage.why,
            damage.first_offset,
            damage.next_offset
        );
    }
    if found.is_empty() {
        log::info!("{}: nothing is damaged any more", path.display());
    }
}

impl LogReader {
    /// What is known to be damaged, in order.
    pub fn damages(&self) -> Vec<Damage> {
        self.shared.view().damages.ranges.clone()
    }

    /// How many ranges are known to be damaged.
    pub fn damages_count(&self) -> usize {
        self.shared.view().damages.ranges.len()
    }

    /// Has the segment inspected that has, or would have, this offset: something in it cannot be.
    /// For the cleaner, for readers, for whoever meets it; any thread, any number of times.
    pub fn suspect(&self, offset: Offset) {
        self.shared.suspect(offset);
    }

    /// Reads the batches from an offset on, and has their segment inspected if one is damaged. Work for a
    /// disk thread.
    pub fn check(&self, from: Offset, bytes_max: usize) {
        let chunk = self.chunk(from, bytes_max);
        let damaged = chunk.is_ok_and(|chunk| {
            let mut found = batches(&chunk.bytes);
            found.any(|batch| !batch.is_ok_and(|(_, bytes)| verify_crc(bytes)))
        });
        if damaged {
            self.suspect(from);
        }
    }

    /// The first rolled segment whose base offset is above `behind`, for the scrubber.
    pub fn rolled_segment_behind(&self, behind: Option<Offset>) -> Option<Offset> {
        let view = self.shared.view();
        let from = view
            .segments
            .partition_point(|info| behind.is_some_and(|behind| info.base_offset <= behind));
        let rolled = &view.segments[..view.segments.len().saturating_sub(1)];
        rolled.get(from).map(|info| info.base_offset)
    }

    /// Begins to look over a segment; none when it is not there any more.
    ///
    /// # Errors
    /// When its file cannot be opened.
    pub fn inspect(&self, segment: Offset) -> Result<Option<Inspection>, StorageError> {
        let (info, extent, is_active, readings) = {
            let view = self.shared.view();
            let found = view
                .segments
                .binary_search_by_key(&segment, |info| info.base_offset);
            let Some((at, info)) = found.ok().and_then(|at| Some((at, view.segments.get(at)?)))
            else {
                return Ok(None);
            };
            let next = view.segments.get(at + 1).map(|next| next.base_offset);
            let extent = Extent {
                base_offset: segment,
                length: info.size,
                next: Some(next.unwrap_or(view.log_end_offset)),
                epochs: view.epochs.clone(),
            };
            (*info, extent, next.is_none(), view.readings)
        };
        let name = FileName::live(segment, FileKind::Log).to_string();
        let path = self.shared.directory.join(name);
        // While a compacted segment gets its place, the name may be that of the one before.
        let lent = self.shared.handles.lent(segment, FileKind::Log);
        let opened = lent.map_or_else(|| self.shared.disk.open(&path, OpenMode::Read), Ok);
        let file = match opened {
            Err(error) if error.is_not_found() => return Ok(None),
            file => file?,
        };
        Ok(Some(Inspection {
            reader: self.clone(),
            info,
            is_active,
            readings,
            walk: Walk::new(file, extent),
            found: Vec::new(),
        }))
    }

    /// Takes over what an earlier run knew to be damaged, until the segments were inspected anew.
    pub fn expect_damages(&self, ranges: &[Damage]) {
        let mut segments = Vec::new();
        {
            let mut view = self.shared.view();
            for range in ranges {
                let info = view
                    .segments
                    .iter()
                    .find(|info| info.base_offset == range.segment);
                let inside = info.is_some_and(|info| range.end <= info.size);
                if !inside || range.next_offset > view.log_end_offset {
                    continue;
                }
                log::error!(
                    "{}/{range}; known since before the start, and looked at again now",
                    self.shared.directory.display()
                );
                let mut known = view.damages.of(range.segment).to_vec();
                if !known.iter().any(|known| known.position == range.position) {
                    known.push(range.clone());
                    view.damages.replace(range.segment, known);
                }
                segments.push(range.segment);
            }
        }
        segments.dedup();
        segments
            .into_iter()
            .for_each(|segment| self.suspect(segment));
    }

    /// Where the log is, to tell it from others.
    pub fn directory(&self) -> &PathBuf {
        &self.shared.directory
    }
}

impl Log {
    /// From now on `watch` is told of segments that must be inspected, those met so far included.
    pub fn watch_damage(&self, watch: Arc<dyn DamageWatch>) {
        // Set once, when the log is opened.
        let _ = self.shared.watch.set(watch);
        let suspected = std::mem::take(&mut self.shared.view().damages.suspected);
        for segment in suspected {
            self.shared.suspect(segment);
        }
    }
}
