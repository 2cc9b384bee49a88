//! The write queue of a connection, for responses and for requests to other brokers.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::task::{Context, Poll, ready};

use bytes::Buf;

use super::transport::Transport;
use super::turn::Turn;
use milena_wire::protocol::{FileRange, Response, Segment};

/// The maximum number of slices in one writev(2).
const SLICES_MAX: usize = 32;
/// The maximum length of one sendfile(2).
const SEND_FILE_BYTES: usize = 1024 * 1024;
/// The size of one file read where sendfile(2) is unavailable.
const READ_BYTES: usize = 128 * 1024;

/// The writing half of a connection.
#[derive(Debug, Default)]
pub(super) struct Writer {
    queue: VecDeque<Segment>,
    memory_bytes: usize,
    written: u64,
    /// The transport may hold written bytes that need a flush.
    is_kept: bool,
}

impl Writer {
    /// Whether everything has been written and flushed.
    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty() && !self.is_kept
    }

    /// Bytes in memory that are not written yet.
    pub(super) fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// Bytes written since the connection began.
    pub(super) fn written(&self) -> u64 {
        self.written
    }

    /// Queues a response.
    pub(super) fn push(&mut self, response: Response) {
        response
            .into_segments()
            .for_each(|piece| self.push_piece(piece));
    }

    /// Queues one segment of a message.
    pub(super) fn push_piece(&mut self, piece: Segment) {
        if piece.is_empty() {
            return;
        }
        if let Segment::Bytes(bytes) = &piece {
            self.memory_bytes += bytes.len();
        }
        self.queue.push_back(piece);
    }

    /// Writes until the queue is empty, the transport blocks or the turn ends. The turn is checked
    /// only after some bytes have been written, so every turn makes progress.
    pub(super) fn poll_flush(
        &mut self,
        cx: &mut Context<'_>,
        transport: &mut Transport,
        turn: &mut Turn,
    ) -> Poll<io::Result<()>> {
        let before = self.written;
        while let Some(front) = self.queue.front() {
            if self.written > before && turn.is_over() {
                turn.give_way(cx);
                return Poll::Pending;
            }
            match front {
                Segment::Bytes(_) => ready!(self.poll_write_bytes(cx, transport))?,
                Segment::File(range) => match range.file.fd() {
                    Some(_) if transport.sends_files() => {
                        ready!(self.poll_write_file(cx, transport))?;
                    }
                    _ => ready!(self.poll_copy_file(cx, transport))?,
                },
            }
        }
        self.poll_flush_kept(cx, transport)
    }

    fn poll_flush_kept(
        &mut self,
        cx: &mut Context<'_>,
        transport: &mut Transport,
    ) -> Poll<io::Result<()>> {
        if self.is_kept {
            ready!(transport.poll_flush(cx))?;
            self.is_kept = false;
        }
        Poll::Ready(Ok(()))
    }

    /// Writes the leading in-memory segments with one system call.
    fn poll_write_bytes(
        &mut self,
        cx: &mut Context<'_>,
        transport: &mut Transport,
    ) -> Poll<io::Result<()>> {
        let mut slices = [IoSlice::new(&[]); SLICES_MAX];
        let mut count = 0;
        let mut more = false;
        for segment in self.queue.iter().take(SLICES_MAX + 1) {
            match segment {
                Segment::Bytes(bytes) if count < SLICES_MAX => {
                    slices[count] = IoSlice::new(bytes);
                    count += 1;
                }
                Segment::Bytes(_) => break,
                Segment::File(_) => {
                    more = true;
                    break;
                }
            }
        }
        let written = ready!(transport.poll_write(cx, &slices[..count], more))?;
        if written == 0 {
            return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
        }
        self.is_kept = transport.keeps_bytes();
        self.written += written as u64;
        self.memory_bytes = self.memory_bytes.saturating_sub(written);
        self.drop_front(written);
        Poll::Ready(Ok(()))
    }

    /// Removes `written` bytes of in-memory segments from the front of the queue.
    fn drop_front(&mut self, mut written: usize) {
        while let Some(Segment::Bytes(bytes)) = self.queue.front_mut() {
            if written < bytes.len() {
                bytes.advance(written);
                return;
            }
            written -= bytes.len();
            self.queue.pop_front();
            if written == 0 {
                return;
            }
        }
    }

    /// Sends part of the leading file range with sendfile(2).
    fn poll_write_file(
        &mut self,
        cx: &mut Context<'_>,
        transport: &mut Transport,
    ) -> Poll<io::Result<()>> {
        let Some(Segment::File(range)) = self.queue.front_mut() else {
            return Poll::Ready(Ok(()));
        };
        let Some(file) = range.file.fd() else {
            return Poll::Ready(Ok(()));
        };
        let length = range.length.min(SEND_FILE_BYTES);
        let sent = match ready!(transport.poll_send_file(cx, file, range.position, length)) {
            Ok(0) => return Poll::Ready(Err(cut_short(range))),
            Ok(sent) => sent,
            // Some file systems do not support sendfile(2), so fall back to reading.
            Err(error) if is_unsupported(&error) => return self.poll_copy_file(cx, transport),
            Err(error) => return Poll::Ready(Err(error)),
        };
        self.advance_file(sent);
        Poll::Ready(Ok(()))
    }

    /// Reads and writes part of the leading file range. What the transport does not take is read
    /// again later, so that a blocked connection holds no buffer.
    fn poll_copy_file(
        &mut self,
        cx: &mut Context<'_>,
        transport: &mut Transport,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_flush_kept(cx, transport))?;
        let Some(Segment::File(range)) = self.queue.front() else {
            return Poll::Ready(Ok(()));
        };
        let mut buffer = vec![0; range.length.min(READ_BYTES)];
        range.file.read_exact_at(&mut buffer, range.position)?;
        let written = ready!(transport.poll_write(cx, &[IoSlice::new(&buffer)], false))?;
        if written == 0 {
            return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
        }
        self.is_kept = transport.keeps_bytes();
        self.advance_file(written);
        Poll::Ready(Ok(()))
    }

    /// Removes `sent` bytes from the leading file range.
    fn advance_file(&mut self, sent: usize) {
        self.written += sent as u64;
        if let Some(Segment::File(range)) = self.queue.front_mut() {
            range.position += sent as u64;
            range.length -= sent;
            if range.length == 0 {
                self.queue.pop_front();
            }
        }
    }
}

/// The error for a file that is shorter than the range in the response.
fn cut_short(range: &FileRange) -> io::Error {
    io::Error::new(
        io::ErrorKind::UnexpectedEof,
        format!("a segment ends before position {}", range.position),
    )
}

fn is_unsupported(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported
    )
}
