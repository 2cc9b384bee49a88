//! Encoded responses, made of in-memory buffers and file ranges that are sent without a copy.
//!
//! `protocol` builds them and `net` writes them. Each includes its length prefix, so responses can
//! be written back to back.

use std::fmt;
use std::io;
use std::os::fd::BorrowedFd;
use std::sync::Arc;

use bytes::Bytes;

/// A source of positioned reads: a segment file, or an in-memory substitute.
pub trait RangeSource: Send + Sync {
    /// Fills `buffer` with the bytes at `position`. Fails on a short read.
    fn read_exact_at(&self, buffer: &mut [u8], position: u64) -> io::Result<()>;

    /// Returns the descriptor for sendfile(2), if the source is a real file.
    fn fd(&self) -> Option<BorrowedFd<'_>>;
}

/// A byte range of a file. Holding it keeps the file open.
#[derive(Clone)]
pub struct FileRange {
    /// The file that contains the bytes.
    pub file: Arc<dyn RangeSource>,
    /// The first byte's position in the file.
    pub position: u64,
    /// The length in bytes.
    pub length: usize,
}

impl fmt::Debug for FileRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "FileRange({} bytes at {})", self.length, self.position)
    }
}

/// One piece of a response.
#[derive(Debug, Clone)]
pub enum Segment {
    /// Bytes in memory.
    Bytes(Bytes),
    /// Bytes in a file.
    File(FileRange),
}

impl Segment {
    /// How many bytes this piece puts on the wire.
    pub fn len(&self) -> usize {
        match self {
            Segment::Bytes(bytes) => bytes.len(),
            Segment::File(range) => range.length,
        }
    }

    /// Whether there is nothing to write.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// A complete response frame, including its length prefix. A response in a single buffer needs no
/// further allocation.
#[derive(Debug, Clone)]
pub struct Response {
    head: Bytes,
    rest: Vec<Segment>,
}

impl Response {
    /// Creates a response from one buffer, which must start with the length prefix.
    pub fn from_bytes(frame: Bytes) -> Response {
        Response {
            head: frame,
            rest: Vec::new(),
        }
    }

    /// Creates a response from `head`, which starts with the length prefix, and further segments.
    pub fn from_parts(head: Bytes, rest: Vec<Segment>) -> Response {
        Response { head, rest }
    }

    /// Returns the size on the wire, including the length prefix.
    pub fn len(&self) -> usize {
        self.head.len() + self.rest.iter().map(Segment::len).sum::<usize>()
    }

    /// Whether there is nothing to write.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the segments in wire order.
    pub fn into_segments(self) -> impl Iterator<Item = Segment> {
        std::iter::once(Segment::Bytes(self.head)).chain(self.rest)
    }

    /// Copies the whole frame into memory, reading its file ranges. Used by tests and in-process
    /// connections.
    ///
    /// # Errors
    /// If a file range cannot be read.
    pub fn read_to_bytes(self) -> io::Result<Vec<u8>> {
        let mut frame = Vec::with_capacity(self.len());
        for segment in self.into_segments() {
            match segment {
                Segment::Bytes(bytes) => frame.extend_from_slice(&bytes),
                Segment::File(range) => {
                    let start = frame.len();
                    frame.resize(start + range.length, 0);
                    range
                        .file
                        .read_exact_at(&mut frame[start..], range.position)?;
                }
            }
        }
        Ok(frame)
    }
}
