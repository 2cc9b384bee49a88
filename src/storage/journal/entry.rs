//! The format of a journal entry: a range of a segment file, with its bytes.
//!
//! An entry has the magic `MJNL`, a CRC-32C of the rest, the journal id (u64), the segment's base
//! offset (i64), the position (u64), the length of the range (u32), the length of the partition
//! directory's name (u8), that name and the bytes. Numbers are big-endian. A reader skips everything
//! that is not a complete entry, so damage to one entry does not hide the others.

use bytes::{Buf, BufMut};

use super::{ENTRY_BYTES_MAX, WRITE_BYTES_MAX};
use crate::StorageError;
use crate::disk::DiskFile;
use crate::log::UnflushedTail;
use milena_wire::codec::digest;
use milena_wire::model::Offset;

const MAGIC: [u8; 4] = *b"MJNL";
/// The position of the first byte that the checksum covers.
const CHECKED_FROM: usize = 8;
const HEADER_BYTES: usize = CHECKED_FROM + 8 + 8 + 8 + 4 + 1;
const SIZE_MAX: usize = HEADER_BYTES + u8::MAX as usize + ENTRY_BYTES_MAX as usize;

/// An entry whose checksum is correct.
pub(super) struct Entry<'a> {
    pub(super) id: u64,
    /// The name of the partition directory.
    pub(super) name: &'a str,
    pub(super) segment: Offset,
    pub(super) position: u64,
    pub(super) bytes: &'a [u8],
}

pub(super) fn size(tail: &UnflushedTail<'_>) -> u64 {
    (HEADER_BYTES + tail.link.name().len()) as u64 + u64::from(tail.length)
}

/// Reads a tail from its segment, and appends its entry to `buffer`. An error leaves that unchanged.
pub(super) fn encode(tail: &UnflushedTail<'_>, buffer: &mut Vec<u8>) -> Result<(), StorageError> {
    let start = buffer.len();
    let name = tail.link.name();
    buffer.put_slice(&MAGIC);
    buffer.put_u32(0);
    buffer.put_u64(tail.link.id());
    buffer.put_i64(tail.segment.0);
    buffer.put_u64(tail.position);
    buffer.put_u32(tail.length);
    buffer.put_u8(name.len() as u8);
    buffer.put_slice(name.as_bytes());
    let data = buffer.len();
    buffer.resize(data + tail.length as usize, 0);
    tail.file
        .read_exact_at(&mut buffer[data..], tail.position)
        .inspect_err(|_| buffer.truncate(start))?;
    let checked = start + CHECKED_FROM;
    let crc = digest(&buffer[checked..]) as u32;
    buffer[start + MAGIC.len()..checked].copy_from_slice(&crc.to_be_bytes());
    Ok(())
}

/// Returns the entry at the start of `bytes` and its size, if there is one.
fn decode(bytes: &[u8]) -> Option<(Entry<'_>, usize)> {
    let mut header = bytes.get(..HEADER_BYTES)?.strip_prefix(&MAGIC)?;
    let crc = header.get_u32();
    let id = header.get_u64();
    let segment = Offset(header.get_i64());
    let position = header.get_u64();
    let length = Some(header.get_u32()).filter(|it| u64::from(*it) <= ENTRY_BYTES_MAX)?;
    let data = HEADER_BYTES + usize::from(header.get_u8());
    let whole = bytes.get(..data + length as usize)?;
    if digest(&whole[CHECKED_FROM..]) as u32 != crc {
        return None;
    }
    let entry = Entry {
        id,
        name: str::from_utf8(&whole[HEADER_BYTES..data]).ok()?,
        segment,
        position,
        bytes: &whole[data..],
    };
    Some((entry, whole.len()))
}

/// Passes each entry that ends after position `after` to `visit`, in the order of the file.
pub(super) fn read_after(
    file: &dyn DiskFile,
    after: u64,
    visit: &mut dyn FnMut(Entry<'_>) -> Result<(), StorageError>,
) -> Result<(), StorageError> {
    let length = file.length()?;
    let mut position = after.saturating_sub(SIZE_MAX as u64);
    let step = length.saturating_sub(position).min(WRITE_BYTES_MAX) as usize;
    let mut buffer = vec![0; step + SIZE_MAX];
    while position < length {
        // An entry that starts in the first `step` bytes also ends in the buffer.
        let read = file.read_at(&mut buffer, position)?;
        let mut at = 0;
        while at < step {
            let rest = buffer.get(at..read).unwrap_or_default();
            if let Some((entry, size)) = decode(rest) {
                at += size;
                if position + at as u64 > after {
                    visit(entry)?;
                }
            } else {
                let next = rest.iter().skip(1).position(|byte| *byte == MAGIC[0]);
                at = next.map_or(step, |skipped| step.min(at + 1 + skipped));
            }
        }
        position += at as u64;
    }
    Ok(())
}
