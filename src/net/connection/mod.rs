//! One connection: one future that reads frames, asks the service and writes the answers.
//!
//! Started by whoever accepted the connection, on the thread where the service lives. No task and
//! no timer is made per request: requests in flight are polled here, and one timer watches over
//! whatever deadline is next. Its invariants: answers leave in the order of the requests; a
//! request that may not be pipelined begins when everything before it was answered; nothing is
//! read while a whole frame waits for its turn, and no frame begins while the client does not take
//! its answers, so what a connection holds is bounded by its limits and its charges; and it works
//! for a [`Turn`] at most before others of its thread have theirs.

mod closing;
mod deadlines;
mod requests;
#[cfg(test)]
mod sharing_tests;
#[cfg(test)]
mod tests;

use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use tokio::time::Instant;

pub use self::closing::CloseReason;
use self::deadlines::{Awaited, Deadlines, Overdue, PROGRESS_BYTES};
use self::requests::{Options, Requests, SlowRequest, Timer};
use super::Service;
use super::credits::{Charge, Credits};
use super::frame::{Cut, FrameReader, is_tls};
use super::limits::ConnectionLimits;
use super::shutdown::{Shutdown, Watch};
use super::transport::Transport;
use super::turn::Turn;
use super::waiting_bytes::{Held, WaitingBytes};
use super::writer::Writer;
use milena_telemetry::connection_metrics::ConnectionMetrics;
use milena_telemetry::warnings::RateLimitedWarnings;

/// Requests begun before the answers that are due are written.
const BEGINNINGS_MAX: usize = 64;

/// What all connections of a listener share.
#[derive(Debug, Clone)]
pub struct ConnectionContext {
    /// The limits of each.
    pub limits: Arc<ConnectionLimits>,
    /// The budget of all together.
    pub credits: Credits,
    /// What all together hold while they wait.
    pub waiting: WaitingBytes,
    /// When to stop.
    pub shutdown: Shutdown,
    /// Where lines about bad clients go.
    pub warnings: Arc<RateLimitedWarnings>,
    /// Where they are counted.
    pub metrics: Arc<ConnectionMetrics>,
}

/// Serves one connection until it ends, and says why it did; reasons that speak of a bad client
/// are logged, rate-limited, as well. Drop the future to cut the connection off.
pub async fn serve<S: Service>(
    transport: Transport,
    service: S,
    context: ConnectionContext,
) -> CloseReason {
    let peer = transport.peer_address();
    let mut connection = Connection::new(transport, service, context);
    let reason = poll_fn(|cx| connection.poll(cx)).await;
    reason.tell(peer, &connection.warnings);
    connection.metrics.closed(reason.label());
    poll_fn(|cx| connection.transport.poll_shutdown(cx))
        .await
        .ok();
    reason
}

/// How far a connection that is to end has come.
enum Ending {
    /// It goes on.
    No,
    /// No more is read; requests in flight are finished and their answers written.
    Finishing(CloseReason),
    /// Only answers are written that stand before the one that refused.
    Draining(CloseReason),
}

struct Connection<S> {
    transport: Transport,
    service: S,
    limits: Arc<ConnectionLimits>,
    shutdown: Watch,
    reader: FrameReader,
    /// A frame that waits for its turn or for room, and what it is charged.
    next: Option<(Bytes, Charge)>,
    requests: Requests,
    writer: Writer,
    turn: Turn,
    /// What it holds, beyond what every connection may, while nothing moves.
    waiting: Held,
    deadlines: Deadlines,
    ending: Ending,
    metrics: Arc<ConnectionMetrics>,
    warnings: Arc<RateLimitedWarnings>,
}

impl<S: Service> Connection<S> {
    fn new(transport: Transport, service: S, context: ConnectionContext) -> Connection<S> {
        let now = Instant::now();
        Connection {
            transport,
            service,
            turn: Turn::new(context.limits.turn, now),
            reader: FrameReader::new(context.limits.frame_bytes_max, context.credits),
            deadlines: Deadlines::new(context.limits.clone(), now),
            limits: context.limits,
            shutdown: context.shutdown.watch(),
            next: None,
            requests: Requests::default(),
            writer: Writer::default(),
            waiting: context.waiting.nothing(),
            ending: Ending::No,
            metrics: context.metrics,
            warnings: context.warnings,
        }
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<CloseReason> {
        let now = Instant::now();
        if self.turn.poll_resume(cx, now).is_pending() {
            return Poll::Pending;
        }
        if self.shutdown.poll(cx).is_ready() {
            self.finish(CloseReason::Shutdown, now);
            self.deadlines.stop();
        }
        self.requests.drive(cx);
        if let Some(slow) = self.requests.take_slow() {
            self.tell_slow(&slow);
        }
        if self.deadlines.is_stopping() {
            self.requests.abandon_waiting();
        }
        loop {
            let more = self.begin_requests(cx, now);
            if let Err(error) = self.flush(cx, now) {
                return Poll::Ready(CloseReason::Failed(error));
            }
            if let Some(reason) = self.ended() {
                return Poll::Ready(reason);
            }
            // What was written may have made room for a request that is at hand already.
            if !more && !self.may_begin() {
                match self.fill(cx, now) {
                    Poll::Ready(Ok(())) => {}
                    Poll::Ready(Err(error)) => return Poll::Ready(CloseReason::Failed(error)),
                    Poll::Pending => return self.wait(cx, now),
                }
            }
            if self.turn.is_over() {
                self.turn.give_way(cx);
                return Poll::Pending;
            }
        }
    }

    fn tell_slow(&self, SlowRequest { api, took }: &SlowRequest) {
        let client = self.service.client();
        let peer = self.transport.peer_address();
        let peer = peer.map_or_else(|| "this process".to_owned(), |peer| peer.to_string());
        let milliseconds = took.as_millis();
        self.warnings.warn(format_args!(
            "a slow request: {api} from {peer} (client.id={client}) was answered after {milliseconds} ms"
        ));
    }

    /// Stops reading; what is in flight is finished.
    fn finish(&mut self, reason: CloseReason, now: Instant) {
        if matches!(self.ending, Ending::No) {
            self.ending = Ending::Finishing(reason);
            self.next = None;
            self.reader.forget();
            self.deadlines.end(now);
        }
    }

    /// Stops answering; only what is queued for writing still leaves.
    fn drain(&mut self, reason: CloseReason, now: Instant) {
        if !matches!(self.ending, Ending::Draining(_)) {
            self.finish(CloseReason::Client, now);
            self.ending = Ending::Draining(reason);
            self.requests.abandon();
        }
    }

    /// Why the connection has ended, if it has.
    fn ended(&mut self) -> Option<CloseReason> {
        if matches!(self.ending, Ending::No) || !self.writer.is_empty() || !self.requests.is_empty()
        {
            return None;
        }
        match std::mem::replace(&mut self.ending, Ending::No) {
            Ending::No => None,
            Ending::Finishing(reason) | Ending::Draining(reason) => Some(reason),
        }
    }

    /// Begins the requests that are at hand and may be begun, and queues the answers that are due.
    /// Answers whether it stopped only because it is time to write, or for others to have theirs.
    fn begin_requests(&mut self, cx: &mut Context<'_>, now: Instant) -> bool {
        for begun in 0..BEGINNINGS_MAX {
            if let Some(reason) = self.requests.retire(&mut self.writer) {
                self.drain(CloseReason::Refused(reason), now);
            }
            if begun > 0 && self.turn.is_over() {
                return true;
            }
            self.find_next(cx, now);
            if !self.may_begin() {
                if self.next.is_some() {
                    self.service.note_another();
                }
                return false;
            }
            let Some((frame, charge)) = self.next.take() else {
                return false;
            };
            let options = Options {
                pipelined: self.service.may_pipeline(&frame),
                abandonable: self.service.may_abandon(&frame),
                ends_with_client: self.service.ends_with_client(&frame),
            };
            let timer = self.service.times(&frame).map(|times| Timer {
                begun: now,
                times,
                slow: self.limits.slow_request,
            });
            let length = frame.len();
            let answer = self.service.call(frame);
            self.requests
                .begin(cx, answer, charge, length, options, timer);
            self.turn.count(length);
            self.deadlines.active(now);
        }
        true
    }

    /// Whether a frame is at hand and nothing before it, no limit and no want of room holds it back.
    fn may_begin(&self) -> bool {
        let Some((frame, charge)) = &self.next else {
            return false;
        };
        charge.has_room()
            && self.takes_answers()
            && (self.requests.is_empty()
                || self.service.may_pipeline(frame) && self.requests.has_room(&self.limits))
    }

    /// Whether few enough answers wait for the client.
    fn takes_answers(&self) -> bool {
        self.writer.memory_bytes() < self.limits.pending_write_bytes_max
    }

    /// Looks for the next frame among what was read, and for room to begin it.
    fn find_next(&mut self, cx: &mut Context<'_>, now: Instant) {
        if !matches!(self.ending, Ending::No) {
            return;
        }
        if self.next.is_none() {
            let limit = self.service.frame_bytes_max();
            self.reader.limit(limit.min(self.limits.frame_bytes_max));
            match self.reader.cut() {
                Cut::Frame(frame, charge) => {
                    self.deadlines.frame_rests();
                    self.next = Some((frame, charge));
                }
                Cut::Incomplete => return,
                // The stream makes no sense from here on: what is in flight is still answered.
                Cut::Refused(claimed) => {
                    let reason = self.refusal(claimed);
                    return self.finish(CloseReason::Refused(reason), now);
                }
            }
        }
        // One that came in pieces had room when its last piece was read.
        if let Some((_, charge)) = &mut self.next
            && !charge.has_room()
        {
            let _ = charge.poll_room(cx);
        }
    }

    /// What is wrong with a request that claims this size.
    fn refusal(&self, claimed: i32) -> String {
        if is_tls(claimed) {
            return "it speaks TLS on a listener without; its configuration needs security.protocol=PLAINTEXT, or another port".to_owned();
        }
        if claimed < 0 {
            return format!("a request of {claimed} bytes");
        }
        let limit = self.service.frame_bytes_max();
        if limit < self.limits.frame_bytes_max {
            return format!(
                "a request of {claimed} bytes before authentication is larger than sasl.server.max.receive.size={limit}"
            );
        }
        format!(
            "a request of {claimed} bytes is larger than socket.request.max.bytes={}",
            self.limits.frame_bytes_max
        )
    }

    fn flush(&mut self, cx: &mut Context<'_>, now: Instant) -> io::Result<()> {
        if self.writer.is_empty() {
            return Ok(());
        }
        let before = self.writer.written();
        let flushed = self
            .writer
            .poll_flush(cx, &mut self.transport, &mut self.turn);
        let written = self.writer.written().wrapping_sub(before);
        self.metrics.sent_bytes.inc_by(written);
        match flushed {
            Poll::Ready(result) => {
                self.deadlines.write_ended(now);
                result
            }
            Poll::Pending => {
                self.deadlines.write_blocked(written, now);
                Ok(())
            }
        }
    }

    /// Reads more, unless a whole frame waits for its turn, or a large one could not begin anyway or
    /// finds no room: then the bytes stay in the socket and the client is held back.
    fn fill(&mut self, cx: &mut Context<'_>, now: Instant) -> Poll<io::Result<()>> {
        if !self.may_read() || self.reader.poll_room(cx).is_pending() {
            self.deadlines.frame_rests();
            return Poll::Pending;
        }
        match self.reader.poll_fill(cx, &mut self.transport) {
            Poll::Pending => {
                if self.reader.has_begun() {
                    self.deadlines.frame_waits(now);
                }
                Poll::Pending
            }
            Poll::Ready(Ok(0)) => {
                self.finish(CloseReason::Client, now);
                self.requests.client_left();
                Poll::Ready(Ok(()))
            }
            Poll::Ready(Ok(read)) => {
                self.deadlines.frame_read(read, now);
                self.metrics.received_bytes.inc_by(read as u64);
                Poll::Ready(Ok(()))
            }
            Poll::Ready(Err(error)) => Poll::Ready(Err(error)),
        }
    }

    fn may_read(&self) -> bool {
        let could_begin = || {
            self.takes_answers()
                && (self.requests.is_empty() || self.requests.has_room(&self.limits))
        };
        matches!(self.ending, Ending::No)
            && self.next.is_none()
            && (self.reader.large().is_none() || could_begin())
    }

    /// What the connection waits for, and what it holds meanwhile.
    fn awaited(&mut self) -> Awaited {
        let resting = self.writer.memory_bytes() + self.requests.waiting_bytes();
        let above = resting >= self.limits.pending_write_bytes_max;
        self.waiting.set(if above { resting } else { 0 });
        let next = self.next.as_ref().map(|(_, charge)| charge);
        let request = next.or(self.reader.large());
        let has_room = request.is_none_or(Charge::has_room);
        let paused = request.filter(|_| self.is_client_awaited(has_room));
        Awaited {
            quiet: next.is_none() && has_room && self.requests.is_empty() && self.writer.is_empty(),
            login: self.service.awaits_login(),
            room: !has_room,
            held_bytes: self.waiting.bytes() + paused.map_or(0, Charge::bytes),
            is_needed: self.waiting.is_too_much() || paused.is_some_and(Charge::is_needed),
        }
    }

    /// Whether it is for the client to go on, not for us: it has answers to take, or more of its
    /// request to send. Who is kept waiting for room fills the socket meanwhile.
    fn is_client_awaited(&self, has_room: bool) -> bool {
        let has_sent = || {
            let (arrived, size) = self.reader.progress();
            self.transport.unread_bytes() >= PROGRESS_BYTES.min(size.saturating_sub(arrived))
        };
        !self.takes_answers() || self.may_read() && (has_room || !has_sent())
    }

    /// Nothing can be done until somebody else has: the client, or who answers its requests.
    fn wait(&mut self, cx: &mut Context<'_>, now: Instant) -> Poll<CloseReason> {
        if self.requests.is_empty() && self.writer.is_empty() {
            self.turn.end();
        } else {
            self.turn.pause();
        }
        self.watch_deadlines(cx, now)
    }

    /// Arms the timer for the next deadline, or ends the connection that missed one.
    fn watch_deadlines(&mut self, cx: &mut Context<'_>, now: Instant) -> Poll<CloseReason> {
        let awaited = self.awaited();
        self.deadlines
            .poll(cx, now, awaited)
            .map(|overdue| match overdue {
                Overdue::Idle => CloseReason::Idle,
                Overdue::Frame => {
                    let (arrived, size) = self.reader.progress();
                    CloseReason::FrameStalled { arrived, size }
                }
                Overdue::Login => CloseReason::NoLogin,
                Overdue::Write => CloseReason::WriteStalled,
                Overdue::Room => CloseReason::NoRoom,
                Overdue::Needed => CloseReason::MemoryNeeded(awaited.held_bytes),
                Overdue::ShutdownGrace => match std::mem::replace(&mut self.ending, Ending::No) {
                    Ending::Finishing(reason) | Ending::Draining(reason) => reason,
                    Ending::No => CloseReason::Client,
                },
            })
    }
}
