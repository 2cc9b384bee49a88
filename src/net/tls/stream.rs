//! A TLS stream and the transport underneath it.
//!
//! rustls reads 4 KiB at a time. To save system calls, a busy connection is read ahead in larger
//! chunks. The buffer is freed as soon as it is consumed, so an idle connection holds none.

use std::io::{self, IoSlice};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::AsFd as _;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use milena_platform::socket::set_receive_threshold;
use tokio::io::{AsyncBufRead, AsyncRead, AsyncWrite, ReadBuf};

use super::receive_threshold::ReceiveThreshold;
use crate::transport::{Stream, Transport};

/// The size of a read-ahead on a busy connection.
const AHEAD_BYTES: usize = 64 * 1024;

/// The transport underneath TLS, with read-ahead.
#[derive(Debug)]
pub(super) struct ReadAhead {
    transport: Transport,
    /// Bytes that were read but not yet consumed.
    ahead: BytesMut,
    /// The last read filled its buffer.
    is_busy: bool,
    threshold: ReceiveThreshold,
}

impl ReadAhead {
    pub(super) fn new(transport: Transport) -> ReadAhead {
        ReadAhead {
            transport,
            ahead: BytesMut::new(),
            is_busy: false,
            threshold: ReceiveThreshold::default(),
        }
    }

    fn poll_next_bytes(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.ahead.is_empty() && !self.is_busy {
            ready!(Pin::new(&mut self.transport).poll_read(cx, buffer))?;
            self.is_busy = buffer.remaining() == 0;
            return Poll::Ready(Ok(()));
        }
        if self.ahead.is_empty() {
            self.is_busy = false;
            ready!(self.transport.poll_readable(cx))?;
            let mut ahead = BytesMut::with_capacity(AHEAD_BYTES);
            ready!(Transport::poll_read(&mut self.transport, cx, &mut ahead))?;
            self.ahead = ahead;
            self.is_busy = true;
        }
        let taken = self.ahead.len().min(buffer.remaining());
        buffer.put_slice(&self.ahead[..taken]);
        self.ahead.advance(taken);
        if self.ahead.is_empty() {
            self.ahead = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for ReadAhead {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(self.poll_next_bytes(cx, buffer))?;
        self.threshold.count(&buffer.filled()[before..]);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ReadAhead {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.transport).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.transport).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.transport).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.transport).poll_shutdown(cx)
    }
}

/// An established TLS connection.
#[derive(Debug)]
pub(super) struct TlsStream {
    inner: tokio_rustls::TlsStream<ReadAhead>,
    /// Describes a TLS error. A client learns only after the handshake that its certificate was
    /// rejected.
    explain: fn(&io::Error) -> String,
    peer: SocketAddr,
    local: SocketAddr,
    /// The bytes that rustls has decrypted, and that have not been read.
    decrypted_bytes: usize,
}

impl TlsStream {
    /// Wraps a stream whose handshake has completed.
    pub(super) fn new(
        inner: tokio_rustls::TlsStream<ReadAhead>,
        explain: fn(&io::Error) -> String,
    ) -> TlsStream {
        const NOWHERE: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);
        let transport = &inner.get_ref().0.transport;
        TlsStream {
            peer: transport.peer_address().unwrap_or(NOWHERE),
            local: transport.local_address().unwrap_or(NOWHERE),
            inner,
            explain,
            decrypted_bytes: 0,
        }
    }

    fn count_decrypted_bytes(&mut self) {
        if self.inner.get_ref().1.wants_read() {
            self.decrypted_bytes = 0;
            return;
        }
        // rustls has processed all complete records, so this only returns its state.
        let state = match &mut self.inner {
            tokio_rustls::TlsStream::Client(stream) => stream.get_mut().1.process_new_packets(),
            tokio_rustls::TlsStream::Server(stream) => stream.get_mut().1.process_new_packets(),
        };
        self.decrypted_bytes = state.map_or(0, |state| state.plaintext_bytes_to_read());
    }

    fn explained(&self, error: io::Error) -> io::Error {
        if error
            .get_ref()
            .is_some_and(|cause| cause.is::<rustls::Error>())
        {
            io::Error::new(error.kind(), (self.explain)(&error))
        } else {
            error
        }
    }
}

/// Treats a close without `close_notify` as end of stream, because many clients omit it. Frames are
/// length-prefixed, so truncation is still detected.
fn is_end(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::UnexpectedEof
}

impl Stream for TlsStream {
    fn peer_address(&self) -> SocketAddr {
        self.peer
    }

    fn local_address(&self) -> SocketAddr {
        self.local
    }

    fn poll_readable(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match ready!(Pin::new(&mut self.inner).poll_fill_buf(cx)) {
            Err(error) if !is_end(&error) => Poll::Ready(Err(self.explained(error))),
            _ => Poll::Ready(Ok(())),
        }
    }

    fn unread_bytes(&self) -> usize {
        let read_ahead = self.inner.get_ref().0;
        let in_rustls = self.decrypted_bytes + read_ahead.threshold.partial_record_bytes();
        let buffered = in_rustls + read_ahead.ahead.len();
        buffered.saturating_add(read_ahead.transport.unread_bytes())
    }

    fn register_here(&mut self) -> io::Result<()> {
        self.inner.get_mut().0.transport.register_here()
    }

    fn expect_bytes(&mut self, cx: &mut Context<'_>, bytes: usize) -> io::Result<()> {
        let read_ahead = self.inner.get_mut().0;
        let Transport::Tcp(socket) = &read_ahead.transport else {
            return Ok(());
        };
        let bytes = bytes.saturating_sub(read_ahead.ahead.len());
        match read_ahead.threshold.update(cx, bytes) {
            Some(threshold) => set_receive_threshold(socket.as_fd(), threshold),
            None => Ok(()),
        }
    }
}

impl AsyncRead for TlsStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = ready!(Pin::new(&mut self.inner).poll_read(cx, buffer));
        self.count_decrypted_bytes();
        match read {
            Err(error) if !is_end(&error) => Poll::Ready(Err(self.explained(error))),
            _ => Poll::Ready(Ok(())),
        }
    }
}

impl AsyncWrite for TlsStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    /// Sends `close_notify` if that does not block, and shuts the transport down in any case.
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match Pin::new(&mut self.inner).poll_shutdown(cx) {
            Poll::Pending => {
                let transport = self.inner.get_mut().0;
                Pin::new(transport).poll_shutdown(cx)
            }
            done => done,
        }
    }
}
