//! Many connections on one thread.

use std::net::TcpStream;
use std::time::Duration;

use rustix::buffer::spare_capacity;
use rustix::event::{PollFd, PollFlags, Timespec, epoll};
use rustix::fd::OwnedFd;
use rustix::io::Errno;

use crate::Failure;

/// An epoll instance that reports readable connections.
pub(crate) struct Poll(OwnedFd);

/// Timeouts below this limit use microsecond precision.
const EXACTLY_BELOW: Duration = Duration::from_millis(20);
/// The maximum number of events per wait.
const EVENTS: usize = 128;

impl Poll {
    pub(crate) fn new() -> Result<Poll, Failure> {
        Ok(Poll(epoll::create(epoll::CreateFlags::CLOEXEC)?))
    }

    /// Registers a stream and makes it non-blocking.
    pub(crate) fn add(&self, stream: &TcpStream, number: usize) -> Result<(), Failure> {
        stream.set_nonblocking(true)?;
        self.watch(stream, number)
    }

    pub(crate) fn watch(
        &self,
        source: impl rustix::fd::AsFd,
        number: usize,
    ) -> Result<(), Failure> {
        let data = epoll::EventData::new_u64(number as u64);
        Ok(epoll::add(&self.0, source, data, epoll::EventFlags::IN)?)
    }

    /// Waits up to `timeout` and returns the numbers of the readable connections.
    pub(crate) fn wait(&self, timeout: Duration) -> Result<Vec<usize>, Failure> {
        let mut left = Timespec::try_from(timeout)?;
        if timeout < EXACTLY_BELOW {
            // epoll timeouts have millisecond resolution, so poll the epoll descriptor itself.
            let mut queue = [PollFd::new(&self.0, PollFlags::IN)];
            match rustix::event::poll(&mut queue, Some(&left)) {
                Ok(_) | Err(Errno::INTR) => left = Timespec::default(),
                Err(error) => return Err(error.into()),
            }
        }
        let mut events = Vec::with_capacity(EVENTS);
        match epoll::wait(&self.0, spare_capacity(&mut events), Some(&left)) {
            Ok(_) | Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
        let numbers = events.iter().map(|event| event.data.u64() as usize);
        Ok(numbers.collect())
    }
}
