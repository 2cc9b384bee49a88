//! Zero-copy sends, port reservations and abstract socket addresses.

use std::io;
use std::os::fd::BorrowedFd;
use std::os::unix::net::SocketAddr;

/// Returns whether [`send_file`] is supported. Otherwise the caller copies files through memory.
pub fn can_send_files() -> bool {
    crate::is_linux()
}

/// Sends part of a file range with sendfile(2), and returns the number of bytes sent.
///
/// # Errors
/// Fails like a write to the socket, or if the call is unsupported.
pub fn send_file(
    socket: BorrowedFd<'_>,
    file: BorrowedFd<'_>,
    position: u64,
    length: usize,
) -> io::Result<usize> {
    on_linux!({
        let send = || rustix::fs::sendfile(socket, file, Some(&mut { position }), length);
        rustix::io::retry_on_intr(send).map_err(Into::into)
    });
    Err(io::ErrorKind::Unsupported.into())
}

/// Sends bytes that the kernel may combine with the next write, and returns the number sent.
///
/// # Errors
/// Fails like a write to the socket.
pub fn send_more(socket: BorrowedFd<'_>, bytes: &[u8]) -> io::Result<usize> {
    on_linux!({
        use rustix::net::{SendFlags, send};
        let flags = SendFlags::MORE | SendFlags::NOSIGNAL;
        rustix::io::retry_on_intr(|| send(socket, bytes, flags)).map_err(Into::into)
    });
    rustix::io::retry_on_intr(|| rustix::io::write(socket, bytes)).map_err(Into::into)
}

/// Returns whether a listener with `SO_REUSEADDR` can bind an address to which another socket is
/// bound without listening. BSD systems refuse that.
pub fn can_listen_on_bound_port() -> bool {
    crate::is_linux()
}

/// Returns the address of a Unix socket in Linux's abstract namespace.
///
/// # Errors
/// Fails if the name is too long, or the system has no such namespace.
pub fn abstract_address(name: &str) -> io::Result<SocketAddr> {
    on_linux!({
        use std::os::linux::net::SocketAddrExt as _;
        SocketAddr::from_abstract_name(name)
    });
    Err(io::ErrorKind::Unsupported.into())
}
