//! The server side of a connection: one future that reads frames, calls the [`Service`] and writes
//! the responses.
//!
//! The acceptor starts it on the service's thread. There is no task or timer per request: requests
//! in flight are polled here, and one timer tracks the earliest deadline.
//!
//! Invariants:
//! - Responses are written in request order.
//! - A request that cannot be pipelined starts only after all earlier requests have completed.
//! - Reading pauses while a complete frame is waiting to start, and no request starts while too
//!   many response bytes are unsent. The memory of a connection is therefore bounded.
//! - A connection runs for at most one `Turn` before it yields to the others on its thread.

mod admission;
mod close_reason;
mod deadlines;
mod requests;
mod suspended;
#[cfg(test)]
mod tests;
mod wait_state;

use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::FutureExt as _;
use tokio::time::Instant;

use self::admission::NextRequest;
pub use self::close_reason::CloseReason;
use self::deadlines::{Deadlines, Timeout};
use self::requests::{Options, Requests, SlowRequest, Timer};
pub use self::suspended::{Served, Suspended};
use super::Service;
use super::credits::{Charge, Credits};
use super::frame::{Cut, FrameReader, is_tls};
use super::limits::ConnectionLimits;
use super::quota::ConnectionSlot;
use super::shutdown::{Shutdown, Watch};
use super::transport::Transport;
use super::turn::Turn;
use super::waiting_bytes::{Held, WaitingBytes};
use super::writer::Writer;
use milena_telemetry::connection_metrics::ConnectionMetrics;
use milena_telemetry::warnings::RateLimitedWarnings;

/// The maximum number of requests started between two flushes of completed responses.
const STARTS_PER_FLUSH_MAX: usize = 64;

/// State shared by all connections of a listener.
#[derive(Debug, Clone)]
pub struct ConnectionContext {
    /// The limits of each connection.
    pub limits: Arc<ConnectionLimits>,
    /// The request memory budget of all connections.
    pub credits: Credits,
    /// The memory that all connections hold in unsent responses and long polls.
    pub waiting: WaitingBytes,
    /// The broker's shutdown signal.
    pub shutdown: Shutdown,
    /// The rate-limited log for warnings about clients.
    pub warnings: Arc<RateLimitedWarnings>,
    /// Counters of traffic and closed connections.
    pub metrics: Arc<ConnectionMetrics>,
}

/// Serves a connection until it closes, then logs and returns the reason. Dropping the future
/// aborts the connection. For a service that can move, use [`Suspended::serve`].
pub fn serve<S: Service>(
    transport: Transport,
    service: S,
    context: ConnectionContext,
) -> impl Future<Output = CloseReason> {
    serve_in_slot(transport, service, context, None)
}

/// Like [`serve`], for a connection that counts against the connection limits.
pub fn serve_in_slot<S: Service>(
    transport: Transport,
    service: S,
    context: ConnectionContext,
    slot: Option<ConnectionSlot>,
) -> impl Future<Output = CloseReason> {
    let served = Suspended::new(transport, &context, slot).serve(service, context);
    served.map(|served| match served {
        Served::Closed(reason) => reason,
        Served::Suspended(..) => CloseReason::Failed(io::ErrorKind::Unsupported.into()),
    })
}

/// The progress of a graceful close.
enum Ending {
    /// The connection is open.
    No,
    /// Reading has stopped. Requests in flight complete and their responses are written.
    Finishing(CloseReason),
    /// A request closed the connection. Only the responses queued up to that request are written.
    Draining(CloseReason),
}

struct Connection<S> {
    transport: Transport,
    service: S,
    limits: Arc<ConnectionLimits>,
    shutdown: Watch,
    reader: FrameReader,
    /// A complete frame that is waiting for earlier requests or for admission.
    next: Option<NextRequest>,
    /// Whether the peer is another node.
    is_node: bool,
    requests: Requests,
    /// Whether the last poll skipped the request in flight.
    is_held_back: bool,
    writer: Writer,
    turn: Turn,
    /// This connection's contribution to [`WaitingBytes`].
    waiting: Held,
    deadlines: Deadlines,
    ending: Ending,
    metrics: Arc<ConnectionMetrics>,
    warnings: Arc<RateLimitedWarnings>,
    /// The last field, so that it is released after everything else.
    slot: Option<ConnectionSlot>,
}

impl<S: Service> Connection<S> {
    /// Ready with the reason to close, or with `None` if the connection can move now.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<CloseReason>> {
        let now = Instant::now();
        if self.turn.poll_resume(cx, now).is_pending() {
            return Poll::Pending;
        }
        if self.shutdown.poll(cx).is_ready() {
            self.finish(CloseReason::Shutdown, now);
            self.deadlines.stop(now);
        }
        self.deadlines.resume(now);
        self.is_held_back = self.is_response_held_back();
        if !self.is_held_back {
            self.requests.drive(cx);
        }
        if let Some(slow) = self.requests.take_slow() {
            self.log_slow_request(&slow);
        }
        if self.deadlines.is_stopping() {
            self.requests.abandon_waiting();
        }
        loop {
            let more = self.begin_requests(cx, now);
            if let Err(error) = self.flush(cx, now) {
                return Poll::Ready(Some(CloseReason::Failed(error)));
            }
            if let Some(reason) = self.ended() {
                return Poll::Ready(Some(reason));
            }
            if self.can_move() {
                return Poll::Ready(None);
            }
            // The flush may have unblocked a request that is already buffered.
            if !more && !self.may_begin() {
                match self.fill(cx, now) {
                    Poll::Ready(Ok(())) => {}
                    Poll::Ready(Err(error)) => {
                        return Poll::Ready(Some(CloseReason::Failed(error)));
                    }
                    Poll::Pending => return self.wait(cx, now).map(Some),
                }
            }
            if self.turn.is_over() {
                self.count_waiting_bytes();
                self.turn.give_way(cx);
                return Poll::Pending;
            }
        }
    }

    fn can_move(&self) -> bool {
        self.service.wants_to_move()
            && self.requests.is_empty()
            && matches!(self.ending, Ending::No)
    }

    fn log_slow_request(&self, SlowRequest { api, took }: &SlowRequest) {
        let client = self.service.client();
        let peer = self.transport.peer_address();
        let peer = peer.map_or_else(|| "this process".to_owned(), |peer| peer.to_string());
        let milliseconds = took.as_millis();
        self.warnings.warn(format_args!(
            "slow request: {api} from {peer} (client.id={client}) took {milliseconds} ms"
        ));
    }

    /// Stops reading and lets the requests in flight complete.
    fn finish(&mut self, reason: CloseReason, grace_start: Instant) {
        if matches!(self.ending, Ending::No) {
            self.ending = Ending::Finishing(reason);
            self.next = None;
            self.reader.forget();
            self.deadlines.end(grace_start);
        }
    }

    /// Drops the requests in flight. Responses that are already queued are still written.
    fn drain(&mut self, reason: CloseReason, now: Instant) {
        if !matches!(self.ending, Ending::Draining(_)) {
            self.finish(CloseReason::Client, now);
            self.ending = Ending::Draining(reason);
            self.requests.abandon();
        }
    }

    /// Returns the close reason once a closing connection has nothing left to do.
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

    /// Starts the buffered requests that may start, and queues completed responses. Returns `true`
    /// if it stopped only to flush or to yield, so that more requests may be ready.
    fn begin_requests(&mut self, cx: &mut Context<'_>, now: Instant) -> bool {
        for begun in 0..STARTS_PER_FLUSH_MAX {
            if let Some(reason) = self.requests.retire(&mut self.writer, &mut self.deadlines) {
                self.drain(CloseReason::Refused(reason), now);
            }
            if begun > 0 && self.turn.is_over() {
                return true;
            }
            self.find_next(cx, now);
            if !self.may_begin() {
                if self.next.is_some() {
                    self.service.on_request_blocked();
                }
                return false;
            }
            let Some(next) = self.next.take() else {
                return false;
            };
            let options = self.options_of(&next);
            let (frame, charge) = next.into_parts(options.pipelined);
            let timer = self.service.times(&frame).map(|times| Timer {
                begun: now,
                times,
                slow: self.limits.slow_request,
            });
            let length = frame.len();
            let response = self.service.call(frame);
            self.requests
                .begin(cx, response, charge, length, options, timer);
            self.turn.count(length);
            self.deadlines.active(now);
        }
        true
    }

    fn options_of(&self, next: &NextRequest) -> Options {
        let pipelined = self.service.may_pipeline(&next.frame);
        Options {
            pipelined,
            abandonable: self.service.may_abandon(&next.frame),
            ends_with_client: self.service.ends_with_client(&next.frame),
            outlasts_client: self.service.outlasts_client(&next.frame),
            working_bytes: next.working_bytes(),
            needs_response_room: !(self.is_node || pipelined || next.has_small_response()),
        }
    }

    /// Whether the next frame is complete and is not blocked by earlier requests, limits or memory.
    fn may_begin(&self) -> bool {
        self.next.as_ref().is_some_and(|next| {
            self.is_in_turn(&next.frame) && self.is_below_write_limit() && self.is_admitted(next)
        })
    }

    /// Whether the requests in flight on this connection allow a frame to start.
    fn is_in_turn(&self, frame: &[u8]) -> bool {
        let may_pipeline =
            || self.service.may_pipeline(frame) && self.requests.has_room(&self.limits);
        !self.service.wants_to_move() && (self.requests.is_empty() || may_pipeline())
    }

    /// Whether the unsent responses are below the limit.
    fn is_below_write_limit(&self) -> bool {
        self.writer.memory_bytes() < self.limits.pending_write_bytes_max
    }

    /// Takes the next frame from the read buffer and requests memory for it.
    fn find_next(&mut self, cx: &mut Context<'_>, now: Instant) {
        if !matches!(self.ending, Ending::No) {
            return;
        }
        if self.next.is_none() {
            let limit = self.service.frame_bytes_max();
            self.reader.limit(limit.min(self.limits.frame_bytes_max));
            match self.reader.cut() {
                Cut::Frame(frame, charge) => {
                    self.deadlines.stop_frame_timeout();
                    self.next = Some(self.examine(frame, charge));
                }
                Cut::Incomplete => return,
                // The stream cannot be parsed any further. Requests in flight still complete.
                Cut::Refused(claimed) => {
                    let reason = self.describe_invalid_size(claimed);
                    return self.finish(CloseReason::Refused(reason), now);
                }
            }
        }
        if let Err(reason) = self.seek_admission(cx) {
            self.finish(CloseReason::Refused(reason.to_owned()), now);
        }
    }

    /// Explains why a frame with this size prefix is rejected.
    fn describe_invalid_size(&self, claimed: i32) -> String {
        if is_tls(claimed) {
            return "the client sent a TLS handshake to a plaintext listener; set security.protocol=PLAINTEXT on the client, or connect to a TLS port".to_owned();
        }
        if claimed < 0 {
            return format!("a request of {claimed} bytes has an invalid size");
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

    /// Reads from the transport. Reading pauses while a complete frame is waiting, or while a large
    /// frame could not start or has no memory. The bytes then stay in the socket as backpressure.
    fn fill(&mut self, cx: &mut Context<'_>, now: Instant) -> Poll<io::Result<()>> {
        self.pause_if_throttled(now);
        if !self.may_read() || !self.reader.has_room(cx, &self.transport) {
            self.deadlines.stop_frame_timeout();
            return Poll::Pending;
        }
        match self.reader.poll_fill(cx, &mut self.transport) {
            Poll::Pending => {
                if self.reader.has_begun() {
                    self.deadlines.start_frame_timeout(now);
                }
                let (arrived, size) = self.reader.progress();
                self.transport
                    .expect_bytes(cx, size.saturating_sub(arrived))?;
                Poll::Pending
            }
            Poll::Ready(Ok(0)) => {
                let throttle_end = now.checked_add(self.service.throttle_time());
                let grace_start = throttle_end.filter(|_| self.requests.outlast_client());
                self.finish(CloseReason::Client, grace_start.unwrap_or(now));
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

    /// Leaves a large frame in the socket until the client's throttle ends. A frame that has already
    /// requested memory is read to its end, because other requests may be queued behind it.
    fn pause_if_throttled(&mut self, now: Instant) {
        if self.reader.large().is_some_and(Charge::is_new) && !self.deadlines.is_paused() {
            let time = self.service.throttle_time();
            if let Some(end) = now.checked_add(time).filter(|end| *end > now) {
                self.deadlines.pause(end);
            }
        }
    }

    fn may_read(&self) -> bool {
        let could_begin = || {
            self.is_below_write_limit()
                && (self.requests.is_empty() || self.requests.has_room(&self.limits))
        };
        matches!(self.ending, Ending::No)
            && self.next.is_none()
            && !self.deadlines.is_paused()
            && !self.service.pauses_reading()
            && (self.reader.large().is_none() || could_begin())
    }

    /// Suspends the connection until the client or a request handler makes progress.
    fn wait(&mut self, cx: &mut Context<'_>, now: Instant) -> Poll<CloseReason> {
        if self.requests.is_empty() && self.writer.is_empty() {
            self.turn.end();
        } else {
            self.turn.pause();
        }
        self.watch_deadlines(cx, now)
    }

    /// Arms the timer for the next deadline, or returns the close reason if one has expired.
    fn watch_deadlines(&mut self, cx: &mut Context<'_>, now: Instant) -> Poll<CloseReason> {
        let awaited = self.wait_state();
        self.deadlines
            .poll(cx, now, awaited)
            .map(|overdue| match overdue {
                Timeout::Idle => CloseReason::Idle,
                Timeout::Frame => {
                    let (arrived, size) = self.reader.progress();
                    CloseReason::FrameStalled { arrived, size }
                }
                Timeout::Login => CloseReason::NoLogin,
                Timeout::Write => CloseReason::WriteStalled,
                Timeout::Room if self.is_on_standby() => {
                    CloseReason::Refused(admission::NO_SLOT.to_owned())
                }
                Timeout::Room => CloseReason::NoRoom,
                Timeout::Needed => CloseReason::MemoryNeeded(awaited.held_bytes),
                Timeout::ShutdownGrace => match std::mem::replace(&mut self.ending, Ending::No) {
                    Ending::Finishing(reason) | Ending::Draining(reason) => reason,
                    Ending::No => CloseReason::Client,
                },
            })
    }
}
