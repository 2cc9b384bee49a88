//! The checksummed frame that wraps the quorum's log entries, vote and snapshots on disk.
//!
//! The layout is big-endian: magic (u32), schema version (u16), kind (u8), zero (u8), index (u64),
//! count (u32), payload length (u32), CRC-32C (u32) of the preceding fields and the payload, then
//! the payload.
//!
//! Each write is one frame, so an interrupted write leaves at most one invalid frame, at the end.

/// The size of the frame header.
pub(super) const HEAD_SIZE: usize = 28;
/// Every frame starts with `MQLG`.
pub(super) const MAGIC: [u8; 4] = *b"MQLG";

const SCHEMA: u16 = 1;
const CRC_POSITION: usize = 24;

/// The type of a frame's payload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum Kind {
    /// Log entries, starting at the frame's index.
    Entries = 1,
    /// A truncation of the entries from the frame's index on.
    Truncation = 2,
    /// The vote.
    Vote = 3,
    /// The purge point: entries up to the frame's index are purged.
    Purged = 4,
    /// A snapshot of the state up to the frame's index.
    Snapshot = 5,
    /// The id of an entry that is known to be committed.
    Committed = 6,
}

impl Kind {
    fn parse(byte: u8) -> Option<Kind> {
        let kinds = [
            Kind::Entries,
            Kind::Truncation,
            Kind::Vote,
            Kind::Purged,
            Kind::Snapshot,
            Kind::Committed,
        ];
        kinds.into_iter().find(|kind| *kind as u8 == byte)
    }
}

/// A parsed frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Frame<'a> {
    pub(super) kind: Kind,
    pub(super) index: u64,
    pub(super) count: u32,
    pub(super) payload: &'a [u8],
}

impl Frame<'_> {
    /// Returns the size of the header and payload.
    pub(super) fn size(&self) -> usize {
        HEAD_SIZE + self.payload.len()
    }
}

/// An error from parsing a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum InvalidFrame {
    #[error("it ends within a frame")]
    Short,
    #[error("no frame starts here")]
    Magic,
    #[error("the frame's checksum does not match its bytes")]
    Checksum,
    #[error("the frame has schema version {0}, which this version does not know")]
    Schema(u16),
    #[error("the frame is of the unknown kind {0}")]
    Kind(u8),
}

/// Encodes a frame. Returns `None` if the payload is too large.
pub(super) fn encode(kind: Kind, index: u64, count: u32, payload: &[&[u8]]) -> Option<Vec<u8>> {
    let length = payload
        .iter()
        .try_fold(0usize, |sum, part| sum.checked_add(part.len()))?;
    let length_field = u32::try_from(length).ok()?;
    let mut bytes = Vec::with_capacity(HEAD_SIZE.checked_add(length)?);
    bytes.extend_from_slice(&MAGIC);
    bytes.extend_from_slice(&SCHEMA.to_be_bytes());
    bytes.extend_from_slice(&[kind as u8, 0]);
    bytes.extend_from_slice(&index.to_be_bytes());
    bytes.extend_from_slice(&count.to_be_bytes());
    bytes.extend_from_slice(&length_field.to_be_bytes());
    bytes.extend_from_slice(&[0; HEAD_SIZE - CRC_POSITION]);
    for part in payload {
        bytes.extend_from_slice(part);
    }
    let crc = checksum(&bytes);
    bytes[CRC_POSITION..HEAD_SIZE].copy_from_slice(&crc.to_be_bytes());
    Some(bytes)
}

/// Parses the frame at the start of `bytes`.
pub(super) fn parse(bytes: &[u8]) -> Result<Frame<'_>, InvalidFrame> {
    let Some((head, rest)) = bytes.split_first_chunk::<HEAD_SIZE>() else {
        return Err(InvalidFrame::Short);
    };
    if head[..4] != MAGIC {
        return Err(InvalidFrame::Magic);
    }
    let length = u32::from_be_bytes([head[20], head[21], head[22], head[23]]);
    let payload = usize::try_from(length)
        .ok()
        .and_then(|length| rest.get(..length))
        .ok_or(InvalidFrame::Short)?;
    let stored = u32::from_be_bytes([head[24], head[25], head[26], head[27]]);
    if checksum(&bytes[..HEAD_SIZE + payload.len()]) != stored {
        return Err(InvalidFrame::Checksum);
    }
    let schema = u16::from_be_bytes([head[4], head[5]]);
    if schema != SCHEMA {
        return Err(InvalidFrame::Schema(schema));
    }
    Ok(Frame {
        kind: Kind::parse(head[6]).ok_or(InvalidFrame::Kind(head[6]))?,
        index: u64::from_be_bytes([
            head[8], head[9], head[10], head[11], head[12], head[13], head[14], head[15],
        ]),
        count: u32::from_be_bytes([head[16], head[17], head[18], head[19]]),
        payload,
    })
}

/// Returns the position of the next intact frame at or after `from`.
pub(super) fn find_next(bytes: &[u8], from: usize) -> Option<usize> {
    bytes
        .get(from..)?
        .windows(MAGIC.len())
        .enumerate()
        .filter(|(_, window)| *window == MAGIC)
        .map(|(at, _)| from + at)
        .find(|at| has_valid_checksum(parse(&bytes[*at..])))
}

/// Returns whether the frame is intact, even if a later release wrote it.
fn has_valid_checksum(parsed: Result<Frame<'_>, InvalidFrame>) -> bool {
    !matches!(
        parsed,
        Err(InvalidFrame::Short | InvalidFrame::Magic | InvalidFrame::Checksum)
    )
}

/// Computes a frame's checksum, skipping the checksum field.
fn checksum(frame: &[u8]) -> u32 {
    let mut digest = crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc32Iscsi);
    digest.update(&frame[..CRC_POSITION]);
    digest.update(&frame[HEAD_SIZE..]);
    // A 32-bit checksum in a 64-bit return value.
    digest.finalize() as u32
}

/// Splits a [`Kind::Entries`] payload into `count` entries, each prefixed with a u32 length.
/// Returns `None` if it is malformed.
pub(super) fn split_entries<'a>(frame: &Frame<'a>) -> Option<Vec<&'a [u8]>> {
    let mut entries = Vec::new();
    let mut rest = frame.payload;
    while let Some((length, remainder)) = rest.split_first_chunk::<4>() {
        let length = usize::try_from(u32::from_be_bytes(*length)).ok()?;
        let (entry, remainder) = remainder.split_at_checked(length)?;
        entries.push(entry);
        rest = remainder;
    }
    let complete = rest.is_empty() && u32::try_from(entries.len()) == Ok(frame.count);
    complete.then_some(entries)
}
