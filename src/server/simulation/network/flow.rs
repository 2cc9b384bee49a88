//! One direction of a simulated connection: the packets in flight and the blocked reader and
//! writer.

use std::collections::VecDeque;
use std::io;
use std::task::Waker;
use std::time::Duration;

use bytes::{Buf, Bytes};
use tokio::io::ReadBuf;
use tokio::time::Instant;

use super::ids::LinkId;

/// The maximum number of unread bytes in a flow. Beyond it the writer blocks.
const WINDOW_BYTES: usize = 256 * 1024;

/// An ordered queue of packets, one per write.
pub(super) struct Flow {
    pub(super) link: LinkId,
    packets: VecDeque<Packet>,
    unread: usize,
    /// The reading end is gone. The writer may not have learned that yet.
    is_abandoned: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

struct Packet {
    /// The arrival time, or `None` while the link is cut.
    arrives: Option<Instant>,
    content: Content,
}

/// The payload of one packet.
pub(super) enum Content {
    Bytes(Bytes),
    /// No bytes follow.
    End(End),
}

/// How the sender ended the flow.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    /// It shut down its write half.
    Shutdown,
    /// It closed both halves.
    Closed,
    /// It crashed, or the connection was reset.
    Reset,
}

/// The result of a read or write attempt.
pub(super) enum Progress {
    Done(usize),
    Failed(io::ErrorKind),
    /// Would block. A writer retries at the given time, if any; a reader is always woken.
    WouldBlock(Option<Instant>),
}

impl Flow {
    pub(super) fn new(link: LinkId) -> Flow {
        Flow {
            link,
            packets: VecDeque::new(),
            unread: 0,
            is_abandoned: false,
            reader: None,
            writer: None,
        }
    }

    /// Queues a packet that arrives at `arrives`, but not before earlier packets. Returns the
    /// arrival time if a blocked reader must be woken then.
    pub(super) fn push(&mut self, content: Content, arrives: Option<Instant>) -> Option<Instant> {
        if let Content::Bytes(bytes) = &content {
            self.unread += bytes.len();
        }
        if self.is_abandoned {
            return None;
        }
        let previous = self.packets.back().and_then(|packet| packet.arrives);
        let arrives = arrives.map(|arrives| previous.map_or(arrives, |at| at.max(arrives)));
        self.packets.push_back(Packet { arrives, content });
        // A reader blocked on an earlier packet polls again when that one arrives.
        let is_awaited = self.packets.len() == 1 && self.reader.is_some();
        arrives.filter(|_| is_awaited)
    }

    /// Reads the bytes that have arrived by `now`.
    pub(super) fn read(
        &mut self,
        buffer: &mut ReadBuf<'_>,
        now: Instant,
        waker: &Waker,
    ) -> Progress {
        if self.is_abandoned {
            return Progress::Failed(io::ErrorKind::ConnectionReset);
        }
        let mut read = 0;
        while buffer.remaining() > 0 {
            let Some(packet) = self.packets.front_mut() else {
                break;
            };
            if packet.arrives.is_none_or(|arrives| arrives > now) {
                break;
            }
            match &mut packet.content {
                Content::End(_) if read > 0 => break,
                Content::End(End::Reset) => {
                    return Progress::Failed(io::ErrorKind::ConnectionReset);
                }
                Content::End(_) => return Progress::Done(0),
                Content::Bytes(bytes) => {
                    let part = bytes.len().min(buffer.remaining());
                    buffer.put_slice(&bytes[..part]);
                    bytes.advance(part);
                    read += part;
                    if bytes.is_empty() {
                        self.packets.pop_front();
                    }
                }
            }
        }
        if read == 0 && buffer.remaining() > 0 {
            self.reader = Some(waker.clone());
            return Progress::WouldBlock(self.packets.front().and_then(|packet| packet.arrives));
        }
        self.unread -= read;
        self.wake_writer();
        Progress::Done(read)
    }

    /// Returns how many more bytes fit in the window.
    pub(super) fn window_available(&self) -> usize {
        WINDOW_BYTES.saturating_sub(self.unread)
    }

    pub(super) fn wait_for_window(&mut self, waker: &Waker) {
        self.writer = Some(waker.clone());
    }

    /// Returns how the flow was ended, if it was, and when the reader learns of it.
    pub(super) fn end(&self) -> Option<(End, Option<Instant>)> {
        let last = self.packets.back()?;
        match last.content {
            Content::End(end) => Some((end, last.arrives)),
            Content::Bytes(_) => None,
        }
    }

    /// Holds back the packets that are still in flight, because the link was cut.
    pub(super) fn hold(&mut self, now: Instant) {
        for packet in &mut self.packets {
            packet.arrives = packet.arrives.filter(|arrives| *arrives <= now);
        }
    }

    /// Resumes the delivery of held packets, each after a new delay.
    pub(super) fn release(&mut self, now: Instant, mut delay: impl FnMut() -> Duration) {
        let mut previous = now;
        for packet in &mut self.packets {
            let arrives = packet
                .arrives
                .unwrap_or_else(|| previous.max(now + delay()));
            packet.arrives = Some(arrives);
            previous = arrives;
        }
        self.wake_reader();
    }

    /// Discards all packets, because the reading end is gone.
    pub(super) fn abandon(&mut self) {
        self.is_abandoned = true;
        self.packets = VecDeque::new();
    }

    pub(super) fn is_abandoned(&self) -> bool {
        self.is_abandoned
    }

    /// Discards the unread packets and delivers a reset immediately.
    pub(super) fn reset(&mut self, now: Instant) {
        self.packets.clear();
        self.push(Content::End(End::Reset), Some(now));
        self.wake_reader();
    }

    pub(super) fn wake_reader(&mut self) {
        self.reader.take().into_iter().for_each(Waker::wake);
    }

    pub(super) fn wake_writer(&mut self) {
        self.writer.take().into_iter().for_each(Waker::wake);
    }
}
