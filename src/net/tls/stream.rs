//! A connection under TLS, and the plain one below it.
//!
//! rustls reads 4 KiB at a time. Below it a busy connection is read in larger steps, into memory that is given
//! back as soon as it was taken, so that an idle connection has none.

use std::io::{self, IoSlice};
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncBufRead, AsyncRead, AsyncWrite, ReadBuf};

use crate::transport::{Stream, Transport};

/// How much is read at once from a busy connection.
const AHEAD_BYTES: usize = 64 * 1024;

/// The connection below TLS.
#[derive(Debug)]
pub(super) struct Below {
    transport: Transport,
    /// What was read and not taken yet.
    ahead: BytesMut,
    /// The last read filled all the room it had.
    is_busy: bool,
}

impl Below {
    pub(super) fn new(transport: Transport) -> Below {
        Below {
            transport,
            ahead: BytesMut::new(),
            is_busy: false,
        }
    }
}

impl AsyncRead for Below {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.ahead.is_empty() && !this.is_busy {
            ready!(Pin::new(&mut this.transport).poll_read(cx, buffer))?;
            this.is_busy = buffer.remaining() == 0;
            return Poll::Ready(Ok(()));
        }
        if this.ahead.is_empty() {
            this.is_busy = false;
            ready!(this.transport.poll_readable(cx))?;
            let mut ahead = BytesMut::with_capacity(AHEAD_BYTES);
            ready!(Transport::poll_read(&mut this.transport, cx, &mut ahead))?;
            this.ahead = ahead;
            this.is_busy = true;
        }
        let taken = this.ahead.len().min(buffer.remaining());
        buffer.put_slice(&this.ahead[..taken]);
        this.ahead.advance(taken);
        if this.ahead.is_empty() {
            this.ahead = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Below {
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

/// See the module.
#[derive(Debug)]
pub(super) struct TlsStream {
    inner: tokio_rustls::TlsStream<Below>,
    /// Says what an error means. Clients hear only after the handshake that their certificate is not taken.
    explain: fn(&io::Error) -> String,
    peer: SocketAddr,
    local: SocketAddr,
}

impl TlsStream {
    /// The handshake is done.
    pub(super) fn new(
        inner: tokio_rustls::TlsStream<Below>,
        explain: fn(&io::Error) -> String,
    ) -> TlsStream {
        const NOWHERE: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);
        let below = &inner.get_ref().0.transport;
        TlsStream {
            peer: below.peer_address().unwrap_or(NOWHERE),
            local: below.local_address().unwrap_or(NOWHERE),
            inner,
            explain,
        }
    }

    fn explained(&self, error: io::Error) -> io::Error {
        match error
            .get_ref()
            .is_some_and(|cause| cause.is::<rustls::Error>())
        {
            true => io::Error::new(error.kind(), (self.explain)(&error)),
            false => error,
        }
    }
}

/// Many clients end a connection without the word that TLS has for it. What they sent has its length in
/// front, so nobody can cut it short unnoticed.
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
        let below = self.inner.get_ref().0;
        below
            .ahead
            .len()
            .saturating_add(below.transport.unread_bytes())
    }
}

impl AsyncRead for TlsStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match ready!(Pin::new(&mut self.inner).poll_read(cx, buffer)) {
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

    /// Says that nothing more comes, if the other end takes that at once: nobody waits for it.
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match Pin::new(&mut self.inner).poll_shutdown(cx) {
            Poll::Pending => {
                let below = self.inner.get_mut().0;
                Pin::new(below).poll_shutdown(cx)
            }
            done => done,
        }
    }
}
