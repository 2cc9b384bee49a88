//! Walks a segment that may be damaged and splits it into valid batches and gaps.
//!
//! Used by inspections, recovery and `milena storage verify`. The walk checks each batch's framing
//! and CRC, and the two fields that the CRC does not cover: offsets must increase and stay below
//! the next segment, and the leader epoch must match the checkpoint. After invalid bytes it
//! searches for the next valid batch.
//!
//! Every byte of the file is reported in exactly one batch or gap, in order. Memory use is one read
//! window.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::StorageError;
use crate::disk::DiskFile;
use crate::leader_epochs::LeaderEpochs;
use crate::offset_index::{self, OffsetEntry};
use crate::segment::fits_relative;
use crate::segment::scan::Located;
use milena_wire::model::{LeaderEpoch, Offset};
use milena_wire::record::{BatchChecksum, BatchError, BatchHeader, HEADER_SIZE};

use super::window::Window;

/// The number of bytes read after which a step pauses.
const STEP_BYTES: u64 = 1 << 20;
/// The positions of the magic byte and the batch length, which a search checks first.
const MAGIC_AT: usize = 16;
const LENGTH_AT: usize = 8;
/// The total size of false candidates checked per segment before the rest is treated as damaged.
/// Without it, records crafted to look like batches could keep a search busy for hours.
const SEARCHED_BYTES_MAX: u64 = 4 << 30;

/// The reason why a batch is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Fault {
    /// The header cannot be parsed.
    #[error("no batch: {0}")]
    Frame(BatchError),
    /// The batch extends beyond the end of the file.
    #[error("the batch claims {size} bytes where the file has {left} left")]
    Partial { size: u64, left: u64 },
    /// The CRC does not match.
    #[error("the checksum of the batch at offset {0} is wrong")]
    Checksum(Offset),
    /// The offsets overlap the previous batch or belong to the next segment.
    #[error(
        "the batch claims the offsets {first} to {last}, where {expected} or more was expected"
    )]
    Offsets {
        first: Offset,
        last: Offset,
        /// The lowest offset allowed.
        expected: Offset,
    },
    /// The last offset differs from the entry of an intact offset index.
    #[error("the batch claims to end at offset {claimed}, but the offset index has {indexed}")]
    Moved { claimed: Offset, indexed: Offset },
    /// The leader epoch differs from the checkpoint's epoch for that offset.
    #[error("the batch at offset {offset} claims leader epoch {claimed}, but the checkpoint has {known}", claimed = .claimed.0, known = .known.0)]
    Epoch {
        offset: Offset,
        claimed: LeaderEpoch,
        /// The epoch according to the checkpoint.
        known: LeaderEpoch,
    },
    /// The device returned a read error.
    #[error("{0}")]
    Unreadable(String),
}

/// A byte range that does not contain valid batches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Gap {
    /// The position of the first invalid byte.
    pub(crate) position: u64,
    /// The position of the next valid batch, or the end of the segment.
    pub(crate) end: u64,
    /// The first offset that the gap may have contained.
    pub(crate) first_offset: Offset,
    /// The first offset after the gap, or `first_offset` if that is unknown.
    pub(crate) next_offset: Offset,
    /// The fault found at the start of the gap.
    pub(crate) fault: Fault,
}

/// The next item of a walk.
#[derive(Debug)]
pub(crate) enum Step {
    /// A valid batch.
    Batch(Located),
    Gap(Gap),
    /// The read budget of this step is used up. Call again to continue.
    Pause,
    End,
}

/// The expectations that a segment is validated against.
#[derive(Debug, Clone)]
pub(crate) struct Extent {
    pub(crate) base_offset: Offset,
    /// The size of the segment in bytes.
    pub(crate) length: u64,
    /// The base offset of the next segment or the log end offset, if known.
    pub(crate) next: Option<Offset>,
    /// The log's leader epochs. Offsets that they do not cover are not checked.
    pub(crate) epochs: LeaderEpochs,
}

/// A resumable, validating scan of one segment.
#[derive(Debug)]
pub(crate) struct Walk {
    extent: Extent,
    /// The entries of an offset index that is known to be intact.
    trusted: Vec<OffsetEntry>,
    window: Window,
    position: u64,
    /// The lowest offset allowed for the next batch, ignoring the held one.
    expected: Offset,
    /// A valid batch that is withheld until the next one is known not to overlap it.
    held: Option<Held>,
    search: Option<Search>,
    searched: u64,
    ready: VecDeque<Step>,
}

#[derive(Debug, Clone, Copy)]
struct Held {
    located: Located,
    /// The lowest offset that was allowed for this batch.
    expected: Offset,
}

#[derive(Debug)]
struct Search {
    gap: Gap,
    at: u64,
}

struct Checked {
    header: Option<BatchHeader>,
    fault: Option<Fault>,
}

impl Walk {
    /// Starts a walk at the beginning of a segment file.
    pub(crate) fn new(file: Arc<dyn DiskFile>, extent: Extent) -> Walk {
        Walk {
            trusted: Vec::new(),
            window: Window::new(file, extent.length),
            position: 0,
            expected: extent.base_offset,
            held: None,
            search: None,
            searched: 0,
            ready: VecDeque::new(),
            extent,
        }
    }

    /// Also compares the batches with the entries of an intact offset index.
    pub(crate) fn trusting(self, trusted: Vec<OffsetEntry>) -> Walk {
        Walk { trusted, ..self }
    }

    /// Verifies the batches from `position` on, and loads them into the page cache. Returns the
    /// first and the last one before any damage.
    pub(crate) fn intact_batches(
        mut self,
        position: u64,
    ) -> Result<Option<(Located, Located)>, StorageError> {
        self.position = position;
        self.window.caches = true;
        let mut found = None;
        loop {
            match self.next()? {
                Step::Batch(batch) => found.get_or_insert((batch, batch)).1 = batch,
                Step::Pause => {}
                Step::Gap(_) | Step::End => return Ok(found),
            }
        }
    }

    pub(crate) fn bytes_read(&self) -> u64 {
        self.window.bytes_read()
    }

    pub(crate) fn file(&self) -> &Arc<dyn DiskFile> {
        self.window.file()
    }

    /// Returns the next item, reading about a megabyte at most.
    ///
    /// # Errors
    /// Fails if the file is gone or completely unreadable.
    pub(crate) fn next(&mut self) -> Result<Step, StorageError> {
        let until = self.window.bytes_read() + STEP_BYTES;
        loop {
            if let Some(step) = self.ready.pop_front() {
                return Ok(step);
            }
            if self.window.bytes_read() > until {
                return Ok(Step::Pause);
            }
            if let Some(search) = self.search.take() {
                self.continue_search(search)?;
            } else if self.position < self.extent.length {
                self.check_next()?;
            } else {
                let held = self.held.take();
                return Ok(held.map_or(Step::End, |held| Step::Batch(held.located)));
            }
        }
    }

    /// Validates the batch at the current position.
    fn check_next(&mut self) -> Result<(), StorageError> {
        let expected = self.expected_now();
        let checked = self.check_at(self.position, expected)?;
        let Some(fault) = checked.fault else {
            if let Some(header) = checked.header {
                self.hold(header, expected);
            }
            return Ok(());
        };
        if let (Fault::Offsets { .. }, Some(header), Some(held)) =
            (&fault, &checked.header, self.held)
            && self.may_contradict(header, &held)
        {
            self.resolve_overlap(held, *header, fault);
            return Ok(());
        }
        self.release_held();
        self.begin_search(self.position, expected, fault, checked.header)
    }

    fn expected_now(&self) -> Offset {
        let behind = |held: Held| held.located.header.next_offset();
        self.held.map_or(self.expected, behind)
    }

    fn hold(&mut self, header: BatchHeader, expected: Offset) {
        self.release_held();
        let located = Located {
            header,
            position: self.position,
        };
        self.position = located.end();
        self.held = Some(Held { located, expected });
    }

    /// Emits the held batch as valid.
    fn release_held(&mut self) {
        if let Some(held) = self.held.take() {
            self.expected = held.located.header.next_offset();
            self.ready.push_back(Step::Batch(held.located));
        }
    }

    /// Returns whether an overlap may be the held batch's fault. That is possible if the held batch
    /// skipped offsets and `header` would be valid without it.
    fn may_contradict(&self, header: &BatchHeader, held: &Held) -> bool {
        let free = held.expected;
        held.located.header.base_offset > free
            && header.base_offset >= free
            && self.offsets_fault(header, free).is_none()
    }

    /// Resolves an offset overlap between two adjacent batches. If the first would end exactly at
    /// the second had it started at its expected offset, only the first is damaged. Otherwise both
    /// are reported as one gap.
    fn resolve_overlap(&mut self, held: Held, second: BatchHeader, fault: Fault) {
        self.held = None;
        let first = held.located.header;
        let fits = held.expected + (first.next_offset() - first.base_offset) == second.base_offset;
        let gap = Gap {
            position: held.located.position,
            end: self.position,
            first_offset: held.expected,
            next_offset: second.base_offset,
            fault: Fault::Offsets {
                first: first.base_offset,
                last: first.last_offset(),
                expected: held.expected,
            },
        };
        self.expected = held.expected;
        if fits {
            self.ready.push_back(Step::Gap(gap));
            return;
        }
        let at = self.position + second.size() as u64;
        self.search = Some(Search {
            gap: Gap { fault, ..gap },
            at,
        });
    }

    /// Starts the search for the end of a gap. The invalid batch's length is trusted if it leads to
    /// a valid batch with the next consecutive offset.
    fn begin_search(
        &mut self,
        position: u64,
        first_offset: Offset,
        fault: Fault,
        header: Option<BatchHeader>,
    ) -> Result<(), StorageError> {
        let framed = header
            .filter(|header| header.base_offset == first_offset)
            .map(|header| (position + header.size() as u64, header.next_offset()));
        let gap = Gap {
            position,
            end: position,
            first_offset,
            next_offset: first_offset,
            fault,
        };
        self.expected = first_offset;
        let mut at = position + 1;
        if let Some((end, next_offset)) = framed.filter(|(end, _)| *end <= self.extent.length) {
            let ends_with = end == self.extent.length && self.extent.next == Some(next_offset);
            let behind = self.check_at(end, first_offset)?;
            let follows = behind.fault.is_none()
                && behind
                    .header
                    .is_some_and(|header| header.base_offset == next_offset);
            if ends_with || follows {
                at = end;
            }
        }
        self.search = Some(Search { gap, at });
        Ok(())
    }

    /// Searches the next window for a plausible header and validates that candidate.
    fn continue_search(&mut self, mut search: Search) -> Result<(), StorageError> {
        let end = self.extent.length;
        if end.saturating_sub(search.at) < HEADER_SIZE as u64 || self.searched > SEARCHED_BYTES_MAX
        {
            let next_offset = self.extent.next.unwrap_or(search.gap.first_offset);
            self.end_gap(search.gap, end, next_offset);
            return Ok(());
        }
        let extent = &self.extent;
        let first = search.gap.first_offset;
        let bytes = self.window.get(search.at, HEADER_SIZE)?;
        let starts = bytes.len().saturating_sub(HEADER_SIZE - 1);
        let left = end - search.at;
        let found = (0..starts).find(|at| {
            let bytes = &bytes[*at..];
            bytes[MAGIC_AT] == 2 && may_be_batch(bytes, left - *at as u64, first, extent)
        });
        let Some(skipped) = found else {
            // Nothing was read, so the file has been truncated. End the search.
            search.at = if starts == 0 {
                end
            } else {
                search.at + starts as u64
            };
            self.search = Some(search);
            return Ok(());
        };
        search.at += skipped as u64;
        let checked = self.check_at(search.at, first)?;
        match (checked.fault, checked.header) {
            (None, Some(header)) => self.end_gap(search.gap, search.at, header.base_offset),
            (_, header) => {
                self.searched += header.map_or(1, |header| header.size() as u64);
                search.at += 1;
                self.search = Some(search);
            }
        }
        Ok(())
    }

    fn end_gap(&mut self, gap: Gap, end: u64, next_offset: Offset) {
        self.position = end;
        self.ready.push_back(Step::Gap(Gap {
            end,
            next_offset: next_offset.max(gap.first_offset),
            ..gap
        }));
    }

    /// Parses and validates the batch at `position`.
    fn check_at(&mut self, position: u64, expected: Offset) -> Result<Checked, StorageError> {
        let left = self.extent.length.saturating_sub(position);
        let head = self.window.get(position, HEADER_SIZE)?;
        let header = match BatchHeader::parse(head) {
            Ok(header) => header,
            Err(error) => {
                let fault = self.read_error_or(Fault::Frame(error));
                return Ok(Checked {
                    header: None,
                    fault: Some(fault),
                });
            }
        };
        let size = header.size() as u64;
        let fault = if size > left {
            Some(self.read_error_or(Fault::Partial { size, left }))
        } else if !self.checksum_matches(position, &header)? {
            Some(self.read_error_or(Fault::Checksum(header.base_offset)))
        } else {
            self.index_fault(position, &header)
                .or_else(|| self.offsets_fault(&header, expected))
                .or_else(|| self.epoch_fault(&header))
        };
        Ok(Checked {
            // A length beyond the end of the file cannot be used to find the next batch.
            header: (size <= left).then_some(header),
            fault,
        })
    }

    fn read_error_or(&mut self, fault: Fault) -> Fault {
        self.window
            .take_read_error()
            .map_or(fault, Fault::Unreadable)
    }

    fn checksum_matches(
        &mut self,
        position: u64,
        header: &BatchHeader,
    ) -> Result<bool, StorageError> {
        let mut checksum = BatchChecksum::new();
        let mut at = position + BatchChecksum::COVERS_FROM as u64;
        let end = position + header.size() as u64;
        while at < end {
            let left = usize::try_from(end - at).unwrap_or(usize::MAX);
            let bytes = self.window.get(at, 1)?;
            let bytes = &bytes[..bytes.len().min(left)];
            if bytes.is_empty() {
                return Ok(false);
            }
            checksum.update(bytes);
            at += bytes.len() as u64;
        }
        Ok(checksum.fits(header))
    }

    fn offsets_fault(&self, header: &BatchHeader, expected: Offset) -> Option<Fault> {
        let first = header.base_offset;
        let last = header.last_offset();
        let rises = first >= expected && header.last_offset_delta >= 0;
        let inside = self.extent.next.is_none_or(|next| last < next)
            && fits_relative(self.extent.base_offset, last);
        (!rises || !inside).then_some(Fault::Offsets {
            first,
            last,
            expected,
        })
    }

    fn index_fault(&self, position: u64, header: &BatchHeader) -> Option<Fault> {
        let indexed = offset_index::contradiction(&self.trusted, position, header)?;
        let claimed = header.last_offset();
        Some(Fault::Moved { claimed, indexed })
    }

    fn epoch_fault(&self, header: &BatchHeader) -> Option<Fault> {
        // The epochs begin at the log start offset, which can be inside a batch.
        let epochs = &self.extent.epochs;
        let known = epochs.epoch_for(header.base_offset);
        let known = known.or_else(|| epochs.epoch_for(header.last_offset()))?;
        let claimed = header.partition_leader_epoch;
        (known != claimed).then_some(Fault::Epoch {
            offset: header.base_offset,
            claimed,
            known,
        })
    }
}

/// Returns whether `bytes` start like a batch of this segment. Cheap, with few false positives.
fn may_be_batch(bytes: &[u8], left: u64, first: Offset, extent: &Extent) -> bool {
    let (Some(offset), Some(length)) = (
        bytes.first_chunk::<8>().copied().map(i64::from_be_bytes),
        bytes.get(LENGTH_AT..).and_then(<[u8]>::first_chunk::<4>),
    ) else {
        return false;
    };
    let size = u64::from(u32::from_be_bytes(*length)) + 12;
    let offset = Offset(offset);
    (HEADER_SIZE as u64..=left).contains(&size)
        && offset >= first
        && extent.next.is_none_or(|next| offset < next)
        && fits_relative(extent.base_offset, offset)
}

#[cfg(test)]
mod tests;
