//! Splits a byte stream into frames: a four-byte size followed by that many bytes.
//!
//! Each connection owns a [`FrameReader`]. Memory is allocated as bytes arrive, not according to
//! the size prefix. Frames up to 64 KiB are read into a buffer that adapts to the client's usual
//! read size. Larger frames grow in steps, are charged for the bytes received, and are read only
//! while [`Credits`] admits them. When memory is scarce, every frame above [`FREE_BYTES`] is read
//! that way. Frames are slices of the buffer, so small frames share one allocation. An idle
//! connection holds no buffer.

use std::io;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use tokio::task::coop::has_budget_remaining;

use super::credits::{Charge, Credits, FREE_BYTES, LARGE_FRAME_BYTES};
use super::transport::Transport;

/// The length of the size prefix.
const SIZE_BYTES: usize = 4;
/// The bounds of the buffer for small frames. The maximum holds all in-flight requests of a
/// producer, so that they are appended together and few are split across buffers and copied.
const BUFFER_BYTES_MIN: usize = 512;
const BUFFER_BYTES_MAX: usize = 2 * LARGE_FRAME_BYTES;
/// The initial allocation for a large frame, capped at its size. The buffer then grows to four
/// times the bytes received, so that copying costs a fraction of reading.
const LARGE_STEP_BYTES: usize = 1024 * 1024;

/// Whether a size prefix is really the start of a TLS handshake or alert record.
pub(crate) fn is_tls(claimed: i32) -> bool {
    let [kind, version, ..] = claimed.to_be_bytes();
    matches!(kind, 0x15 | 0x16) && version == 3
}

/// The result of looking for a frame in the buffer.
#[derive(Debug)]
pub(crate) enum Cut {
    /// A complete frame without its size prefix, and its memory charge.
    Frame(Bytes, Charge),
    /// More bytes must be read.
    Incomplete,
    /// The size prefix is negative or too large. The stream cannot be read any further.
    Refused(i32),
}

/// The reading half of a connection.
#[derive(Debug)]
pub(crate) struct FrameReader {
    buffer: BytesMut,
    frame_bytes_max: usize,
    credits: Credits,
    /// The size of the next buffer, estimated from recent reads.
    usual_bytes: usize,
    /// Whether the last read filled the buffer, so that the next may return only the rest of a burst.
    was_full: bool,
    /// The charge for the large frame that is being received.
    charge: Option<Charge>,
    /// The size of the buffer's allocation, if it is not for one charged frame alone.
    read_ahead_bytes: usize,
    /// The charge for that allocation, while the connection waits with bytes in it.
    read_ahead: Charge,
    /// Whether the transport has been empty since the last read.
    was_drained: bool,
}

impl FrameReader {
    pub(crate) fn new(frame_bytes_max: usize, credits: Credits) -> FrameReader {
        FrameReader {
            buffer: BytesMut::new(),
            frame_bytes_max,
            credits,
            usual_bytes: BUFFER_BYTES_MIN,
            was_full: false,
            charge: None,
            read_ahead_bytes: 0,
            read_ahead: Charge::default(),
            was_drained: true,
        }
    }

    /// The budget that frames are charged to.
    pub(crate) fn credits(&self) -> &Credits {
        &self.credits
    }

    /// Stops charging the frames that follow.
    pub(crate) fn exempt(&mut self) {
        self.credits = Credits::unlimited();
    }

    /// Charges the buffer if it holds bytes. Call it before the connection waits, so that a buffer
    /// that is emptied in the same turn costs no atomic operation.
    pub(crate) fn charge_buffer(&mut self) {
        let is_held = self.has_begun() && self.read_ahead_bytes > FREE_BYTES;
        let bytes = if is_held { self.read_ahead_bytes } else { 0 };
        if bytes != self.read_ahead.bytes() {
            self.read_ahead = self.credits.charge(0, bytes);
        }
    }

    /// The charge for bytes that were read ahead.
    pub(crate) fn read_ahead(&self) -> &Charge {
        &self.read_ahead
    }

    /// Sets the maximum frame size.
    pub(crate) fn limit(&mut self, frame_bytes_max: usize) {
        self.frame_bytes_max = frame_bytes_max;
    }

    /// Whether the buffer holds the start of another frame.
    pub(crate) fn has_begun(&self) -> bool {
        !self.buffer.is_empty()
    }

    /// The capacity of the buffer.
    #[cfg(test)]
    pub(crate) fn capacity(&self) -> usize {
        self.buffer.capacity()
    }

    /// The charge for a partially received large frame.
    pub(crate) fn large(&self) -> Option<&Charge> {
        self.charge.as_ref()
    }

    /// Whether the memory budget allows reading more. Only a charged frame waits.
    pub(crate) fn has_room(&mut self, cx: &mut Context<'_>, transport: &Transport) -> bool {
        let (arrived, size) = self.progress();
        let Some(charge) = &mut self.charge else {
            return true;
        };
        if charge.poll_room(cx).is_pending() {
            let unread = size.saturating_sub(arrived);
            let has_arrived = || (unread..usize::MAX).contains(&transport.unread_bytes());
            self.credits.admit_to_reserve(charge, unread, has_arrived);
        }
        charge.has_room()
    }

    /// Whether the client could send more of the current frame, but has left fewer than `bytes` of
    /// it in the transport.
    ///
    /// The kernel frees a buffer only when all of it is read. A few bytes that the last read left
    /// behind can therefore keep the receive window closed, which is not the client's fault.
    pub(crate) fn is_starved(&mut self, transport: &Transport, bytes: usize) -> bool {
        let (arrived, size) = self.progress();
        let unread = transport.unread_bytes();
        self.was_drained |= unread == 0;
        self.was_drained && unread < bytes.min(size.saturating_sub(arrived))
    }

    /// Discards the buffered bytes after the connection has stopped reading.
    pub(crate) fn forget(&mut self) {
        self.buffer = BytesMut::new();
        self.charge = None;
        self.read_ahead = Charge::default();
    }

    /// The unvalidated size prefix of the current frame.
    fn claimed(&self) -> Option<i32> {
        self.buffer
            .first_chunk::<SIZE_BYTES>()
            .map(|size| i32::from_be_bytes(*size))
    }

    /// Returns the received bytes and the announced size of the current frame.
    pub(crate) fn progress(&self) -> (usize, usize) {
        let claimed = self.claimed().and_then(|size| usize::try_from(size).ok());
        let arrived = self.buffer.len().saturating_sub(SIZE_BYTES);
        (arrived, claimed.unwrap_or(0))
    }

    /// Takes the next frame from the buffer if it is complete.
    pub(crate) fn cut(&mut self) -> Cut {
        let Some(claimed) = self.claimed() else {
            return Cut::Incomplete;
        };
        let size = match usize::try_from(claimed) {
            Ok(size) if size <= self.frame_bytes_max => size,
            _ => return Cut::Refused(claimed),
        };
        let arrived = self.buffer.len() - SIZE_BYTES;
        if arrived >= size {
            self.buffer.advance(SIZE_BYTES);
            let frame = if self.buffer.len() == size {
                std::mem::take(&mut self.buffer)
            } else {
                self.buffer.split_to(size)
            };
            let charge = self
                .charge
                .take()
                .unwrap_or_else(|| self.credits.charge_received(size, size));
            return Cut::Frame(frame.freeze(), charge);
        }
        if self.charge.is_none() && self.needs_admission(size) {
            self.charge = Some(self.credits.charge_received(size, arrived));
        }
        Cut::Incomplete
    }

    /// Whether the rest of a frame of `size` bytes may only be read with admission.
    fn needs_admission(&self, size: usize) -> bool {
        let needs_buffer = size + SIZE_BYTES > self.buffer.capacity().max(FREE_BYTES);
        size > LARGE_FRAME_BYTES || needs_buffer && !self.credits.allows_read_ahead()
    }

    /// Reads once into the buffer and returns the byte count; 0 means end of stream.
    pub(crate) fn poll_fill(
        &mut self,
        cx: &mut Context<'_>,
        transport: &mut Transport,
    ) -> Poll<io::Result<usize>> {
        let read = self.poll_read(cx, transport);
        // The runtime also suspends a task that has read too often, although bytes remain.
        self.was_drained = read.is_pending() && has_budget_remaining();
        read
    }

    fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        transport: &mut Transport,
    ) -> Poll<io::Result<usize>> {
        if self.buffer.is_empty() && transport.poll_readable(cx)?.is_pending() {
            self.buffer = BytesMut::new();
            return Poll::Pending;
        }
        self.reserve();
        let room = self.buffer.capacity() - self.buffer.len();
        let read = transport.poll_read(cx, &mut self.buffer);
        if read.is_pending() && self.buffer.is_empty() {
            self.buffer = BytesMut::new();
        }
        let read = ready!(read)?;
        if let Some(charge) = &mut self.charge {
            charge.add(read);
        }
        self.adapt_buffer_size(read, room);
        Poll::Ready(Ok(read))
    }

    /// Grows the buffer for the rest of the current frame, or to the usual read size.
    fn reserve(&mut self) {
        let total = self
            .claimed()
            .and_then(|size| usize::try_from(size).ok())
            .map_or(0, |size| size.saturating_add(SIZE_BYTES));
        let length = self.buffer.len();
        let capacity = self.buffer.capacity();
        let (enough, wanted) = if self.charge.is_some() {
            let first_step = total.min(LARGE_STEP_BYTES);
            let next_step = total.min(LARGE_STEP_BYTES.max(length.saturating_mul(4)));
            (capacity >= first_step, next_step)
        } else {
            let total = total.min(LARGE_FRAME_BYTES + SIZE_BYTES);
            let usual = if self.credits.allows_read_ahead() {
                self.usual_bytes
            } else {
                self.usual_bytes.min(FREE_BYTES)
            };
            (capacity >= total, total.max(usual))
        };
        if enough && length < capacity {
            return;
        }
        let mut larger = BytesMut::with_capacity(wanted.max(length + 1));
        larger.extend_from_slice(&self.buffer);
        self.read_ahead_bytes = if self.charge.is_some() { 0 } else { wanted };
        self.buffer = larger;
    }

    /// Adapts the buffer size to the last read, so that the next burst needs only one system call.
    fn adapt_buffer_size(&mut self, read: usize, room: usize) {
        let continues_burst = std::mem::replace(&mut self.was_full, read == room);
        if self.charge.is_some() {
            // The next frame is probably large too.
            self.usual_bytes = FREE_BYTES;
        } else if read == room {
            self.usual_bytes = (self.usual_bytes * 2).min(BUFFER_BYTES_MAX);
        } else if !continues_burst {
            let fitting = (read + 1).next_power_of_two();
            self.usual_bytes = fitting
                .max(self.usual_bytes / 2)
                .clamp(BUFFER_BYTES_MIN, BUFFER_BYTES_MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::io::AsyncWriteExt;

    use super::*;

    fn framed(size: usize) -> Vec<u8> {
        let mut bytes = u32::try_from(size).expect("small").to_be_bytes().to_vec();
        bytes.extend((0..size).map(|i| i as u8));
        bytes
    }

    async fn fill(reader: &mut FrameReader, transport: &mut Transport) -> usize {
        poll_fn(|cx| reader.poll_fill(cx, transport))
            .await
            .expect("a pipe does not fail")
    }

    #[tokio::test]
    async fn steady_frames_of_any_small_size_need_one_read_each() {
        for size in [100, 600, 1167, 2044, 5000, 20_000] {
            let (mut client, server) = tokio::io::duplex(100_000);
            let mut transport = Transport::Pipe(server);
            let mut reader = FrameReader::new(100_000, Credits::unlimited());
            let mut reads = [0; 20];
            for reads in &mut reads {
                client.write_all(&framed(size)).await.expect("it fits");
                while matches!(reader.cut(), Cut::Incomplete) {
                    fill(&mut reader, &mut transport).await;
                    *reads += 1;
                }
            }
            assert_eq!(reads[10..], [1; 10], "{size} bytes");
        }
    }

    #[tokio::test]
    async fn frames_are_reassembled_from_reads_of_any_size() {
        for piece in [1, 3, 700, 100_000] {
            let (client, server) = tokio::io::duplex(piece);
            let mut transport = Transport::Pipe(server);
            let sizes = [0usize, 1, 600, 5, 70_000, 3, 3_000_000, 64 * 1024, 9];
            let sizes = if piece < 700 { &sizes[..4] } else { &sizes[..] };
            let stream: Vec<u8> = sizes.iter().flat_map(|size| framed(*size)).collect();
            let writing = tokio::spawn(async move {
                let mut client = client;
                client.write_all(&stream).await.expect("read to the end");
            });
            let mut reader = FrameReader::new(10_000_000, Credits::unlimited());
            let mut frames = Vec::new();
            while frames.len() < sizes.len() {
                match reader.cut() {
                    Cut::Frame(frame, _) => frames.push(frame),
                    Cut::Refused(claimed) => panic!("{claimed} bytes"),
                    Cut::Incomplete => assert!(fill(&mut reader, &mut transport).await > 0),
                }
            }
            for (frame, size) in frames.iter().zip(sizes) {
                assert_eq!(frame[..], framed(*size)[4..], "pieces of {piece}");
            }
            writing.await.expect("all was written");
        }
    }

    #[tokio::test]
    async fn a_size_prefix_alone_is_neither_allocated_nor_charged() {
        let (mut client, server) = tokio::io::duplex(1 << 20);
        let mut transport = Transport::Pipe(server);
        let credits = Credits::new(1 << 30);
        let mut reader = FrameReader::new(100 << 20, credits.clone());
        client
            .write_all(&(90u32 << 20).to_be_bytes())
            .await
            .expect("room");
        fill(&mut reader, &mut transport).await;
        assert!(matches!(reader.cut(), Cut::Incomplete));
        assert!(reader.capacity() <= BUFFER_BYTES_MIN);
        assert_eq!(credits.held(), 0);
        client.write_all(&vec![7; 600]).await.expect("room");
        assert_eq!(fill(&mut reader, &mut transport).await, 600);
        assert!(matches!(reader.cut(), Cut::Incomplete));
        assert!(reader.capacity() <= 2 * LARGE_STEP_BYTES);
        assert_eq!(reader.progress(), (600, 90 << 20));
        assert_eq!(credits.held(), 600);
        drop(reader);
        assert_eq!(credits.held(), 0);
    }

    #[test]
    fn invalid_sizes_are_rejected() {
        for size in [-1i32, 101] {
            let mut reader = FrameReader::new(100, Credits::unlimited());
            reader.buffer.extend_from_slice(&size.to_be_bytes());
            assert!(matches!(reader.cut(), Cut::Refused(claimed) if claimed == size));
        }
    }

    #[tokio::test]
    async fn an_idle_connection_holds_no_buffer() {
        let (mut client, server) = tokio::io::duplex(1 << 20);
        let mut transport = Transport::Pipe(server);
        let mut reader = FrameReader::new(1 << 20, Credits::unlimited());
        client.write_all(&framed(10_000)).await.expect("room");
        while !matches!(reader.cut(), Cut::Frame(..)) {
            fill(&mut reader, &mut transport).await;
        }
        poll_fn(|cx| {
            assert!(reader.poll_fill(cx, &mut transport).is_pending());
            Poll::Ready(())
        })
        .await;
        assert_eq!(reader.capacity(), 0);
    }
}
