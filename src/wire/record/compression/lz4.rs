//! Decompresses LZ4 frames, restricted to those that Kafka's Java client can read.
//!
//! Kafka's `Lz4BlockInputStream` requires version 1, independent blocks, no dictionary and an end
//! mark. Storing any other frame would block every Java consumer. Invariant: the block structure of
//! the whole input is checked before any of it is decompressed.

use std::io::Read;

use lz4_flex::frame::FrameDecoder;

const MAGIC: [u8; 4] = 0x184d_2204u32.to_le_bytes();
/// Version 1 (bits 6-7), independent blocks (bit 5), no reserved bit, no dictionary (bit 0).
const FLAGS_MASK: u8 = 0b1110_0011;
const FLAGS_WANTED: u8 = 0b0110_0000;
const BLOCK_CHECKSUMS: u8 = 0b0001_0000;
const CONTENT_SIZE: u8 = 0b0000_1000;
const CONTENT_CHECKSUM: u8 = 0b0000_0100;

/// Reads one frame.
pub(crate) struct Lz4Reader<'a> {
    decoder: FrameDecoder<&'a [u8]>,
    checked: bool,
}

impl<'a> Lz4Reader<'a> {
    pub(super) fn new(input: &'a [u8]) -> Self {
        Lz4Reader {
            decoder: FrameDecoder::new(input),
            checked: false,
        }
    }

    /// Decompresses the next bytes; 0 at the end.
    pub(super) fn read(&mut self, out: &mut [u8]) -> Result<usize, String> {
        if !self.checked {
            check_frame(self.decoder.get_ref())?;
            self.checked = true;
        }
        let count = self.decoder.read(out).map_err(|error| error.to_string())?;
        // The decoder reports an empty block as the end of the stream.
        if count == 0 && !self.decoder.get_ref().is_empty() {
            return Err("a block is empty".to_owned());
        }
        Ok(count)
    }
}

/// Checks the frame's flags and block structure without decompressing it.
fn check_frame(input: &[u8]) -> Result<(), &'static str> {
    let rest = input.strip_prefix(&MAGIC).ok_or("it is not a frame")?;
    let &flags = rest.first().ok_or("the frame is truncated")?;
    if flags & FLAGS_MASK != FLAGS_WANTED {
        return Err("only frames of version 1 with independent blocks are supported");
    }
    let content_size = if flags & CONTENT_SIZE == 0 { 0 } else { 8 };
    let block_checksum = if flags & BLOCK_CHECKSUMS == 0 { 0 } else { 4 };
    let content_checksum = if flags & CONTENT_CHECKSUM == 0 { 0 } else { 4 };
    // Flags, block size and header checksum.
    let mut rest = rest
        .get(3 + content_size..)
        .ok_or("the frame is truncated")?;
    loop {
        let (size, tail) = rest
            .split_first_chunk()
            .ok_or("the frame has no end mark")?;
        // The top bit marks an uncompressed block.
        let size = (u32::from_le_bytes(*size) & 0x7fff_ffff) as usize;
        if size == 0 {
            if tail.len() != content_checksum {
                return Err("bytes follow the frame, or its checksum is missing");
            }
            return Ok(());
        }
        rest = tail
            .get(size + block_checksum..)
            .ok_or("a block is truncated")?;
    }
}
