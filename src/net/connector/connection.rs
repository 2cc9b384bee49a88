//! The I/O of one established connection to a peer: writes requests, reads responses, and detects a
//! peer that has stalled or disappeared without closing the connection.

use std::io;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::Instant;

use super::OVERSIZED_RESPONSE;
use super::calls::Calls;
use super::versions::Versions;
use super::{ConnectorOptions, PeerCheck};
use crate::credits::Credits;
use crate::frame::{Cut, FrameReader};
use crate::transport::Transport;
use crate::turn::{TURN, Turn};
use crate::writer::Writer;
use milena_wire::protocol::Segment;

/// The number of bytes that resets a stall timeout. The end of a frame also resets it.
const PROGRESS_BYTES: usize = 16 * 1024;

/// The start of a stall timeout, and the bytes transferred since then.
#[derive(Debug, Clone, Copy)]
struct Progress {
    since: Instant,
    bytes: usize,
}

impl Progress {
    fn from(since: Instant) -> Progress {
        Progress { since, bytes: 0 }
    }

    fn moved(&mut self, bytes: usize, now: Instant) {
        self.bytes += bytes;
        if self.bytes >= PROGRESS_BYTES {
            *self = Progress::from(now);
        }
    }
}

pub(super) struct PeerConnection {
    transport: Transport,
    versions: Versions,
    reader: FrameReader,
    writer: Writer,
    /// Progress of reading.
    received: Progress,
    /// Progress of writing.
    taken: Progress,
    /// When a request was last sent or a response last received.
    used: Instant,
    has_responded: bool,
    /// When to stop sending new requests because the SASL session is about to expire.
    retires: Option<Instant>,
    check: Option<PeerCheck>,
    /// A response came from the wrong node. Requests in flight still get their responses, so that
    /// their outcome is known.
    is_misdirected: bool,
}

impl PeerConnection {
    pub(super) fn new(
        transport: Transport,
        versions: Versions,
        response_bytes_max: usize,
        retires: Option<Instant>,
        now: Instant,
    ) -> PeerConnection {
        PeerConnection {
            transport,
            versions,
            reader: FrameReader::new(response_bytes_max, Credits::unlimited()),
            writer: Writer::default(),
            received: Progress::from(now),
            taken: Progress::from(now),
            used: now,
            has_responded: false,
            retires,
            check: None,
            is_misdirected: false,
        }
    }

    /// Applies a check to every response.
    pub(super) fn checked_by(self, check: Option<PeerCheck>) -> PeerConnection {
        PeerConnection { check, ..self }
    }

    /// The total number of bytes written.
    pub(super) fn written(&self) -> u64 {
        self.writer.written()
    }

    /// Whether the expected peer responded on this connection, so that the next one needs no
    /// backoff.
    pub(super) fn was_useful(&self) -> bool {
        self.has_responded && !self.is_misdirected
    }

    /// Sends queued requests and processes responses. Ready with a reason when the connection must
    /// close.
    pub(super) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        now: Instant,
        calls: &mut Calls,
        options: &ConnectorOptions,
    ) -> Poll<String> {
        loop {
            if self.is_misdirected && !calls.is_in_flight() {
                return Poll::Ready("it reached the wrong node".to_owned());
            }
            let is_retired =
                self.is_misdirected || self.retires.is_some_and(|retires| retires <= now);
            if is_retired && !calls.is_in_flight() {
                // Reconnect without backoff.
                self.has_responded = true;
                return Poll::Ready("its SASL session is about to expire".to_owned());
            }
            while !is_retired && let Some(pieces) = calls.next(&self.versions, &options.client_id) {
                if self.writer.is_empty() {
                    self.taken = Progress::from(now);
                }
                for piece in pieces {
                    self.writer.push_piece(Segment::Bytes(piece));
                }
                self.used = now;
            }
            if let Err(error) = self.flush(cx, now) {
                return Poll::Ready(error.to_string());
            }
            if calls.on_written(self.writer.written()) {
                continue;
            }
            match self.poll_response(cx, now, calls) {
                // The response may have freed an in-flight slot.
                Poll::Ready(Ok(())) => {}
                Poll::Ready(Err(reason)) => return Poll::Ready(reason),
                Poll::Pending => break,
            }
        }
        match self.next_deadline(calls, options) {
            Some((due, reason)) if due <= now => Poll::Ready(reason.to_owned()),
            _ => Poll::Pending,
        }
    }

    fn flush(&mut self, cx: &mut Context<'_>, now: Instant) -> io::Result<()> {
        let before = self.writer.written();
        let mut turn = Turn::new(TURN, now);
        let flushed = self.writer.poll_flush(cx, &mut self.transport, &mut turn);
        let written = self.writer.written() - before;
        self.taken
            .moved(usize::try_from(written).unwrap_or(usize::MAX), now);
        match flushed {
            Poll::Ready(result) => result,
            Poll::Pending => Ok(()),
        }
    }

    /// Reads one complete response and passes it to `calls`.
    fn poll_response(
        &mut self,
        cx: &mut Context<'_>,
        now: Instant,
        calls: &mut Calls,
    ) -> Poll<Result<(), String>> {
        loop {
            match self.reader.cut() {
                Cut::Frame(frame, _) => {
                    self.used = now;
                    self.received = Progress::from(now);
                    self.has_responded = true;
                    if let Some(check) = &self.check {
                        self.is_misdirected |= check.is_from_wrong_node(&frame);
                    }
                    return Poll::Ready(calls.on_response(frame));
                }
                Cut::Refused(claimed) => {
                    return Poll::Ready(Err(format!("{OVERSIZED_RESPONSE} of {claimed} bytes")));
                }
                Cut::Incomplete => {}
            }
            let had_begun = self.reader.has_begun();
            match self.reader.poll_fill(cx, &mut self.transport) {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(Ok(0)) => {
                    return Poll::Ready(Err("the peer closed the connection".into()));
                }
                Poll::Ready(Ok(read)) if had_begun => self.received.moved(read, now),
                Poll::Ready(Ok(_)) => self.received = Progress::from(now),
                Poll::Ready(Err(error)) => return Poll::Ready(Err(error.to_string())),
            }
        }
    }

    /// Returns the time at which the connection closes unless it makes progress, and the reason.
    pub(super) fn next_deadline(
        &self,
        calls: &Calls,
        options: &ConnectorOptions,
    ) -> Option<(Instant, &'static str)> {
        let after = |since: Instant, limit: Duration, reason| {
            // A timeout too large for the clock is treated as infinite.
            since.checked_add(limit).map(|due| (due, reason))
        };
        let taking = (!self.writer.is_empty())
            .then(|| after(self.taken.since, options.stall, "the peer stopped reading"));
        let received = self.received.since;
        let receiving = if self.reader.has_begun() {
            after(received, options.stall, "the peer stalled in mid-response")
        } else if let Some(due) = calls.response_deadline() {
            let since = due.max(received);
            after(since, options.stall, "the peer is not responding")
        } else {
            after(self.used, options.idle, "it was idle")
        };
        let retires = self.retires.filter(|_| !calls.is_in_flight());
        let retiring = retires.map(|retires| (retires, "its SASL session is about to expire"));
        [taking.flatten(), receiving, retiring]
            .into_iter()
            .flatten()
            .min_by_key(|(due, _)| *due)
    }
}
