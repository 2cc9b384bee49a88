//! The byte stream of a connection: a TCP socket, an in-memory pipe for embedding and tests, or a
//! custom stream.
//!
//! Only a plain socket on Linux supports sendfile(2); otherwise, file ranges are read into memory.
//! Readiness can be polled without a buffer, so that an idle connection holds none.

use std::fmt::Debug;
use std::future::Future;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use bytes::BytesMut;
use milena_platform::socket;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, DuplexStream, Interest, ReadBuf};
use tokio::net::TcpStream;

/// One end of a connection.
#[derive(Debug)]
pub enum Transport {
    /// A TCP socket.
    Tcp(TcpStream),
    /// One end of an in-memory pipe.
    Pipe(DuplexStream),
    /// Any other stream, such as a TLS stream or a simulated connection.
    Stream(Box<dyn Stream>),
}

/// A byte stream between two addresses that is not a plain socket.
pub trait Stream: AsyncRead + AsyncWrite + Debug + Send + Unpin {
    /// The remote address.
    fn peer_address(&self) -> SocketAddr;

    /// The local address.
    fn local_address(&self) -> SocketAddr;

    /// Ready when a read may succeed. The default is always ready.
    fn poll_readable(&mut self, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    /// The number of received bytes that have not been read. The default, `usize::MAX`, means
    /// unknown.
    fn unread_bytes(&self) -> usize {
        usize::MAX
    }

    /// Announces that the caller cannot proceed before `bytes` more have arrived, so the stream may
    /// briefly delay its readiness. It must follow every pending read. The default ignores it.
    fn expect_bytes(&mut self, _cx: &mut Context<'_>, _bytes: usize) -> io::Result<()> {
        Ok(())
    }

    /// Registers the underlying socket, if there is one, with the current runtime.
    fn register_here(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Transport {
    /// Registers an accepted socket, possibly from another thread, with the current runtime. Sets
    /// TCP_NODELAY, as Kafka does.
    ///
    /// # Errors
    /// If the socket cannot be configured or registered.
    pub fn from_accepted(stream: std::net::TcpStream) -> io::Result<Transport> {
        stream.set_nonblocking(true)?;
        stream.set_nodelay(true)?;
        Ok(Transport::Tcp(TcpStream::from_std(stream)?))
    }

    /// Moves a socket from another thread's runtime to the current one. A failure closes it.
    pub(crate) fn register_here(&mut self) -> io::Result<()> {
        let closed = Transport::Pipe(tokio::io::duplex(1).0);
        *self = match std::mem::replace(self, closed) {
            Transport::Tcp(stream) => Transport::Tcp(TcpStream::from_std(stream.into_std()?)?),
            Transport::Pipe(pipe) => Transport::Pipe(pipe),
            Transport::Stream(mut stream) => {
                stream.register_here()?;
                Transport::Stream(stream)
            }
        };
        Ok(())
    }

    /// The remote address; `None` for a pipe.
    pub fn peer_address(&self) -> Option<SocketAddr> {
        match self {
            Transport::Tcp(stream) => stream.peer_addr().ok(),
            Transport::Pipe(_) => None,
            Transport::Stream(stream) => Some(stream.peer_address()),
        }
    }

    /// The local address; `None` for a pipe.
    pub fn local_address(&self) -> Option<SocketAddr> {
        match self {
            Transport::Tcp(stream) => stream.local_addr().ok(),
            Transport::Pipe(_) => None,
            Transport::Stream(stream) => Some(stream.local_address()),
        }
    }

    /// Ready when a read may succeed. A pipe is always ready.
    pub(crate) fn poll_readable(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Transport::Tcp(stream) => stream.poll_read_ready(cx),
            Transport::Pipe(_) => Poll::Ready(Ok(())),
            Transport::Stream(stream) => stream.poll_readable(cx),
        }
    }

    /// The number of received bytes that have not been read, or `usize::MAX` if it is unknown.
    pub(crate) fn unread_bytes(&self) -> usize {
        let unread = match self {
            Transport::Tcp(stream) => rustix::io::ioctl_fionread(stream).ok(),
            Transport::Pipe(_) => None,
            Transport::Stream(stream) => return stream.unread_bytes(),
        };
        unread.map_or(usize::MAX, |bytes| {
            usize::try_from(bytes).unwrap_or(usize::MAX)
        })
    }

    /// See [`Stream::expect_bytes`]. Plain sockets ignore it, because clients pass them whole
    /// requests.
    pub(crate) fn expect_bytes(&mut self, cx: &mut Context<'_>, bytes: usize) -> io::Result<()> {
        match self {
            Transport::Tcp(_) | Transport::Pipe(_) => Ok(()),
            Transport::Stream(stream) => stream.expect_bytes(cx, bytes),
        }
    }

    /// Reads into the spare capacity of `buffer`, which must not be zero. Returns 0 at end of
    /// stream.
    pub(crate) fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut BytesMut,
    ) -> Poll<io::Result<usize>> {
        match self {
            Transport::Tcp(stream) => pin!(stream.read_buf(buffer)).poll(cx),
            Transport::Pipe(pipe) => pin!(pipe.read_buf(buffer)).poll(cx),
            Transport::Stream(stream) => pin!(stream.read_buf(buffer)).poll(cx),
        }
    }

    /// Writes a prefix of `slices`. `more` indicates that a file range follows, so that the
    /// response header is not sent in a packet of its own.
    pub(crate) fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
        more: bool,
    ) -> Poll<io::Result<usize>> {
        match self {
            Transport::Tcp(stream) => match slices {
                [slice] if more => poll_send_more(stream, cx, slice),
                [slice] => Pin::new(stream).poll_write(cx, slice),
                _ => Pin::new(stream).poll_write_vectored(cx, slices),
            },
            Transport::Pipe(pipe) => Pin::new(pipe).poll_write_vectored(cx, slices),
            Transport::Stream(stream) => Pin::new(stream).poll_write_vectored(cx, slices),
        }
    }

    /// Whether the transport supports sendfile(2).
    pub(crate) fn sends_files(&self) -> bool {
        matches!(self, Transport::Tcp(_)) && socket::can_send_files()
    }

    /// Sends part of a file range with sendfile(2). Returns 0 at end of file.
    pub(crate) fn poll_send_file(
        &mut self,
        cx: &mut Context<'_>,
        file: BorrowedFd<'_>,
        position: u64,
        length: usize,
    ) -> Poll<io::Result<usize>> {
        let Transport::Tcp(stream) = self else {
            return Poll::Ready(Err(io::ErrorKind::Unsupported.into()));
        };
        loop {
            ready!(stream.poll_write_ready(cx))?;
            let sent = stream.try_io(Interest::WRITABLE, || {
                socket::send_file(stream.as_fd(), file, position, length)
            });
            match sent {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                sent => return Poll::Ready(sent),
            }
        }
    }

    /// Whether the transport buffers writes and needs a flush.
    pub(crate) fn keeps_bytes(&self) -> bool {
        matches!(self, Transport::Stream(_))
    }

    /// Flushes buffered writes.
    pub(crate) fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Transport::Tcp(_) | Transport::Pipe(_) => Poll::Ready(Ok(())),
            Transport::Stream(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    /// Closes the sending side.
    pub(crate) fn poll_shutdown(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Transport::Tcp(stream) => Pin::new(stream).poll_shutdown(cx),
            Transport::Pipe(pipe) => Pin::new(pipe).poll_shutdown(cx),
            Transport::Stream(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }
}

/// Allows wrapping a transport in another layer, such as TLS.
impl AsyncRead for Transport {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Transport::Tcp(stream) => Pin::new(stream).poll_read(cx, buffer),
            Transport::Pipe(pipe) => Pin::new(pipe).poll_read(cx, buffer),
            Transport::Stream(stream) => Pin::new(stream).poll_read(cx, buffer),
        }
    }
}

impl AsyncWrite for Transport {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Transport::poll_write(self.get_mut(), cx, &[IoSlice::new(bytes)], false)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Transport::poll_write(self.get_mut(), cx, slices, false)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Transport::poll_flush(self.get_mut(), cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Transport::poll_shutdown(self.get_mut(), cx)
    }
}

/// Sends with MSG_MORE, so that the kernel combines these bytes with the next write.
fn poll_send_more(
    stream: &TcpStream,
    cx: &mut Context<'_>,
    slice: &[u8],
) -> Poll<io::Result<usize>> {
    loop {
        ready!(stream.poll_write_ready(cx))?;
        let sent = stream.try_io(Interest::WRITABLE, || {
            socket::send_more(stream.as_fd(), slice)
        });
        match sent {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            sent => return Poll::Ready(sent),
        }
    }
}
