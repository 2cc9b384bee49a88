//! Zero-copy sends, thresholds for readiness, port reservations and abstract socket addresses.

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

/// Makes a TCP socket report readiness only once `bytes` are unread (`SO_RCVLOWAT`). It still does
/// at the end of the stream and when its buffer is full, and reads return whatever has arrived.
/// This does nothing outside Linux and before Linux 4.18, where lowering the threshold does not
/// signal the bytes that have already arrived.
///
/// # Errors
/// Fails if the descriptor is not a socket.
pub fn set_receive_threshold(socket: BorrowedFd<'_>, bytes: usize) -> io::Result<()> {
    if !crate::is_linux_from(4, 18) {
        return Ok(());
    }
    on_linux!({ set_option(socket, libc::SOL_SOCKET, libc::SO_RCVLOWAT, bytes) });
    Ok(())
}

/// Limits the bytes that a TCP socket queues without having sent them (`TCP_NOTSENT_LOWAT`). It
/// reports room again once half of them are sent. Accepted sockets inherit the limit of their
/// listener. This does nothing outside Linux.
///
/// # Errors
/// Fails if the descriptor is not a TCP socket.
pub fn limit_unsent_bytes(socket: BorrowedFd<'_>, bytes: usize) -> io::Result<()> {
    on_linux!({ set_option(socket, libc::IPPROTO_TCP, libc::TCP_NOTSENT_LOWAT, bytes) });
    Ok(())
}

#[cfg(target_os = "linux")]
#[allow(unsafe_code, reason = "rustix lacks these options")]
fn set_option(
    socket: BorrowedFd<'_>,
    level: libc::c_int,
    name: libc::c_int,
    value: usize,
) -> io::Result<()> {
    use std::os::fd::AsRawFd as _;
    let value = libc::c_int::try_from(value).unwrap_or(libc::c_int::MAX);
    // SAFETY: the descriptor is borrowed, so it is open. The pointer and the length describe
    // `value`, which the kernel only reads during the call.
    let status = unsafe {
        libc::setsockopt(
            socket.as_raw_fd(),
            level,
            name,
            (&raw const value).cast(),
            size_of_val(&value) as libc::socklen_t,
        )
    };
    if status == 0 {
        Ok(())
    } else {
        Err(io::Error::last_os_error())
    }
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

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{TcpListener, TcpStream};
    use std::os::fd::AsFd;

    use rustix::event::{PollFd, PollFlags, Timespec, poll};

    use super::*;

    fn is_readable(socket: &TcpStream) -> bool {
        let mut polled = [PollFd::new(socket, PollFlags::IN)];
        poll(&mut polled, Some(&Timespec::default())).unwrap() == 1
    }

    #[test]
    fn a_socket_is_readable_only_from_its_receive_threshold() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (mut server, _) = listener.accept().unwrap();
        client.write_all(&[7; 10]).unwrap();
        server.read_exact(&mut [0]).unwrap();

        set_receive_threshold(server.as_fd(), 100).unwrap();
        assert_eq!(is_readable(&server), !crate::is_linux_from(4, 18));
        set_receive_threshold(server.as_fd(), 1).unwrap();
        assert!(is_readable(&server));
    }
}
