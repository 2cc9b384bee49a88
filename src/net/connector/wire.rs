//! One open connection to a peer: writes requests, reads answers, and notices when the peer is gone
//! without a word.

use std::io;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::Instant;

use super::calls::Calls;
use super::versions::Versions;
use super::{ConnectorOptions, PeerCheck};
use crate::credits::Credits;
use crate::frame::{Cut, FrameReader};
use crate::transport::Transport;
use crate::turn::{TURN, Turn};
use crate::writer::Writer;
use milena_wire::protocol::Segment;

/// What counts as progress within the time a peer may stall, in bytes, or the end of a frame.
const PROGRESS_BYTES: usize = 16 * 1024;

/// Since when something moved too little.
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

/// See the module.
pub(super) struct Wire {
    transport: Transport,
    versions: Versions,
    reader: FrameReader,
    writer: Writer,
    /// What the peer sends.
    received: Progress,
    /// What it takes.
    taken: Progress,
    /// When an answer came or a request was sent last.
    used: Instant,
    has_answered: bool,
    /// From when on nothing new is sent, because its login ends.
    retires: Option<Instant>,
    check: Option<PeerCheck>,
    /// A response came from the wrong node. Requests in flight still get their responses, so that their outcome is known.
    is_misdirected: bool,
}

impl Wire {
    pub(super) fn new(
        transport: Transport,
        versions: Versions,
        answer_bytes_max: usize,
        retires: Option<Instant>,
        now: Instant,
    ) -> Wire {
        Wire {
            transport,
            versions,
            reader: FrameReader::new(answer_bytes_max, Credits::unlimited()),
            writer: Writer::default(),
            received: Progress::from(now),
            taken: Progress::from(now),
            used: now,
            has_answered: false,
            retires,
            check: None,
            is_misdirected: false,
        }
    }

    /// Applies a check to every response.
    pub(super) fn checked_by(self, check: Option<PeerCheck>) -> Wire {
        Wire { check, ..self }
    }

    /// Bytes that have left.
    pub(super) fn written(&self) -> u64 {
        self.writer.written()
    }

    /// Whether the expected peer responded on this connection, so that the next one needs no backoff.
    pub(super) fn was_useful(&self) -> bool {
        self.has_answered && !self.is_misdirected
    }

    /// Sends what waits, takes what came. Ready with the reason when the connection has to end.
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
                // The next request finds another connection.
                self.has_answered = true;
                return Poll::Ready("its login ends".to_owned());
            }
            while !is_retired && let Some(pieces) = calls.next(&self.versions, &options.client_id) {
                if self.writer.is_empty() {
                    self.taken = Progress::from(now);
                }
                let pieces = pieces.into_iter().map(Segment::Bytes);
                pieces.for_each(|piece| self.writer.push_piece(piece));
                self.used = now;
            }
            if let Err(error) = self.flush(cx, now) {
                return Poll::Ready(error.to_string());
            }
            if calls.left(self.writer.written()) {
                continue;
            }
            match self.poll_answer(cx, now, calls) {
                // There may be room for another request.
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

    /// Reads until an answer is whole.
    fn poll_answer(
        &mut self,
        cx: &mut Context<'_>,
        now: Instant,
        calls: &mut Calls,
    ) -> Poll<Result<(), String>> {
        loop {
            match self.reader.cut() {
                Cut::Frame(frame, _) => {
                    (self.used, self.received) = (now, Progress::from(now));
                    self.has_answered = true;
                    if let Some(check) = &self.check {
                        self.is_misdirected |= check.is_from_wrong_node(&frame);
                    }
                    return Poll::Ready(calls.answered(frame));
                }
                Cut::Refused(claimed) => {
                    return Poll::Ready(Err(format!("it sends an answer of {claimed} bytes")));
                }
                Cut::Incomplete => {}
            }
            let had_begun = self.reader.has_begun();
            match self.reader.poll_fill(cx, &mut self.transport) {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(Ok(0)) => return Poll::Ready(Err("it closed the connection".into())),
                Poll::Ready(Ok(read)) if had_begun => self.received.moved(read, now),
                Poll::Ready(Ok(_)) => self.received = Progress::from(now),
                Poll::Ready(Err(error)) => return Poll::Ready(Err(error.to_string())),
            }
        }
    }

    /// When the connection ends unless something moves, and why.
    pub(super) fn next_deadline(
        &self,
        calls: &Calls,
        options: &ConnectorOptions,
    ) -> Option<(Instant, &'static str)> {
        let after = |since: Instant, limit: Duration, reason| {
            // A limit beyond what a clock can express is none.
            since.checked_add(limit).map(|due| (due, reason))
        };
        let taking = (!self.writer.is_empty())
            .then(|| after(self.taken.since, options.stall, "it does not take requests"));
        let received = self.received.since;
        let receiving = if self.reader.has_begun() {
            after(received, options.stall, "it stopped within an answer")
        } else if let Some(due) = calls.answer_due() {
            let since = due.max(received);
            after(since, options.stall, "it does not answer")
        } else {
            after(self.used, options.idle, "nobody used it")
        };
        let retires = self.retires.filter(|_| !calls.is_in_flight());
        let retiring = retires.map(|retires| (retires, "its login ends"));
        [taking.flatten(), receiving, retiring]
            .into_iter()
            .flatten()
            .min_by_key(|(due, _)| *due)
    }
}
