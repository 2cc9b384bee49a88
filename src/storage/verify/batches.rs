//! Verifies the batches of a segment: framing, CRCs, offsets, epochs and every record.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use crate::StorageError;
use crate::disk::{Disk, OpenMode};
use crate::offset_index;
use crate::scrub::walk::{Extent, Step, Walk};
use crate::segment::scan::Located;
use milena_wire::model::{Offset, Timestamp};
use milena_wire::record::{Scratch, records};

use super::{Finding, FindingSink};

/// A safety limit for corrupt data. The real decompression limit was enforced on append.
const DECOMPRESSED_BYTES_MAX: usize = 1 << 30;

/// The fields of a batch that index entries are checked against.
#[derive(Debug, Clone, Copy)]
pub(super) struct BatchSummary {
    pub(super) first_offset: Offset,
    pub(super) last_offset: Offset,
    pub(super) max_timestamp: Timestamp,
    /// The largest timestamp up to and including this batch.
    pub(super) max_so_far: Timestamp,
}

/// The result of verifying a segment's batches.
#[derive(Debug, Default)]
pub(super) struct Batches {
    /// The batches that index entries refer to, by position.
    pub(super) by_position: BTreeMap<u64, BatchSummary>,
    /// The lowest offset at which the next segment may start.
    pub(super) next_offset: Option<Offset>,
    pub(super) records: u64,
    /// The start and end position of each damaged range.
    pub(super) gaps: Vec<(u64, u64)>,
}

/// The positions and offsets that index entries refer to. Only those batches are kept in memory.
pub(super) struct IndexTargets<'a> {
    pub(super) positions: &'a [u64],
    pub(super) offsets: &'a [Offset],
}

/// Verifies every batch of one segment.
pub(super) fn check_batches(
    disk: &Arc<dyn Disk>,
    path: &Path,
    extent: Extent,
    targets: &IndexTargets<'_>,
    scratch: &mut Scratch,
    report: FindingSink<'_>,
) -> Result<Batches, StorageError> {
    let file = disk.open(path, OpenMode::Read)?;
    let trusted = offset_index::trusted_entries(&**disk, path, extent.base_offset, extent.length);
    let mut walk = Walk::new(file, extent).trusting(trusted);
    let mut found = Batches::default();
    let mut max_so_far = Timestamp::NONE;
    let mut bytes = Vec::new();
    loop {
        match walk.next()? {
            Step::Batch(located) => {
                let header = &located.header;
                max_so_far = max_so_far.max(header.max_timestamp);
                found.next_offset = Some(header.next_offset());
                found.records += u64::try_from(header.records_count).unwrap_or(0);
                if targets.has(&located) {
                    found.by_position.insert(
                        located.position,
                        BatchSummary {
                            first_offset: header.base_offset,
                            last_offset: header.last_offset(),
                            max_timestamp: header.max_timestamp,
                            max_so_far,
                        },
                    );
                }
                bytes.resize(header.size(), 0);
                walk.file().read_exact_at(&mut bytes, located.position)?;
                if let Err(what) = check_records(&located, &bytes, scratch) {
                    report(
                        Finding::damage(path, what)
                            .at(located.position, located.end())
                            .of_offsets(header.base_offset, header.next_offset()),
                    );
                }
            }
            Step::Gap(gap) => {
                found.gaps.push((gap.position, gap.end));
                found.next_offset = found.next_offset.max(Some(gap.next_offset));
                report(
                    Finding::damage(path, gap.fault.to_string())
                        .at(gap.position, gap.end)
                        .of_offsets(gap.first_offset, gap.next_offset),
                );
            }
            Step::Pause => {}
            Step::End => return Ok(found),
        }
    }
}

impl IndexTargets<'_> {
    fn has(&self, located: &Located) -> bool {
        let header = &located.header;
        let pointed_at = self.positions.binary_search(&located.position).is_ok();
        let below = self
            .offsets
            .partition_point(|offset| *offset < header.base_offset);
        let named = self.offsets.get(below);
        pointed_at || named.is_some_and(|offset| *offset <= header.last_offset())
    }
}

/// Decodes every record of a batch with a valid CRC. This finds corruption that predates the CRC,
/// and malformed batches from a faulty writer.
fn check_records(located: &Located, bytes: &[u8], scratch: &mut Scratch) -> Result<(), String> {
    let header = &located.header;
    let of_batch = |what: String| format!("the batch at offset {}: {what}", header.base_offset);
    let mut reader = records(header, bytes, DECOMPRESSED_BYTES_MAX, scratch)
        .map_err(|fault| of_batch(fault.to_string()))?;
    let mut before = -1;
    loop {
        let record = reader.next().map_err(|fault| of_batch(fault.to_string()))?;
        let Some(record) = record else {
            break;
        };
        let delta = record.offset_delta;
        if delta <= before || delta > header.last_offset_delta {
            return Err(of_batch(format!(
                "a record has offset delta {delta} after {before}, and the batch's last is {}",
                header.last_offset_delta
            )));
        }
        before = delta;
    }
    scratch.trim();
    Ok(())
}
