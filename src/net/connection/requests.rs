//! The requests in flight on one connection, in arrival order.

use std::collections::VecDeque;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::Instant;

use super::super::credits::Charge;
use super::super::limits::ConnectionLimits;
use super::super::writer::Writer;
use super::super::{LocalBoxFuture, Reply};
use super::deadlines::Deadlines;
use milena_telemetry::request_metrics::RequestTimes;

/// Requests in flight. Either all of them may be pipelined, or there is one.
#[derive(Default)]
pub(super) struct Requests {
    slots: VecDeque<Slot>,
    bytes: usize,
    /// The latest slow request that has not been logged yet.
    slow: Option<Box<SlowRequest>>,
}

/// A request that took longer than `milena.slow.request.ms`.
pub(super) struct SlowRequest {
    pub(super) api: &'static str,
    pub(super) took: Duration,
}

/// How the service classifies a request before it starts.
#[derive(Clone, Copy)]
pub(super) struct Options {
    /// It may be in flight together with other pipelined requests.
    pub(super) pipelined: bool,
    /// It is a long poll that may be dropped on shutdown.
    pub(super) abandonable: bool,
    /// It may be dropped when the client closes its sending side.
    pub(super) ends_with_client: bool,
    /// It waits for the end of a throttle even if the client has disconnected.
    pub(super) outlasts_client: bool,
    /// The memory that it uses in addition to its frame.
    pub(super) working_bytes: usize,
    /// Its response may be large.
    pub(super) needs_response_room: bool,
}

/// One request in flight.
struct Slot {
    state: State,
    bytes: usize,
    options: Options,
    /// `None` once the request has begun to wait.
    charge: Option<Charge>,
    timer: Option<Timer>,
}

/// The start time of a request, and the histogram that records its latency.
pub(super) struct Timer {
    pub(super) begun: Instant,
    pub(super) times: RequestTimes,
    /// The latency at which the request is logged as slow.
    pub(super) slow: Duration,
}

enum State {
    Running(LocalBoxFuture<'static, Reply>),
    Done(Reply),
}

impl Requests {
    pub(super) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// Whether another pipelined request may start.
    pub(super) fn has_room(&self, limits: &ConnectionLimits) -> bool {
        self.slots.back().is_none_or(|slot| slot.options.pipelined)
            && self.slots.len() < limits.requests_in_flight_max
            && self.bytes < limits.bytes_in_flight_max
    }

    /// Appends a request and polls it once.
    pub(super) fn begin(
        &mut self,
        cx: &mut Context<'_>,
        response: LocalBoxFuture<'static, Reply>,
        charge: Charge,
        bytes: usize,
        options: Options,
        timer: Option<Timer>,
    ) {
        let mut slot = Slot {
            state: State::Running(response),
            bytes,
            options,
            charge: Some(charge),
            timer,
        };
        let slow = slot.drive(cx);
        self.note_slow(slow);
        self.bytes += bytes;
        self.slots.push_back(slot);
    }

    /// Polls every unfinished request.
    pub(super) fn drive(&mut self, cx: &mut Context<'_>) {
        let mut slow = None;
        for slot in &mut self.slots {
            slow = slot.drive(cx).or(slow);
        }
        self.note_slow(slow);
    }

    fn note_slow(&mut self, slow: Option<SlowRequest>) {
        if let Some(slow) = slow {
            self.slow = Some(Box::new(slow));
        }
    }

    /// Returns the latest slow request since the previous call.
    pub(super) fn take_slow(&mut self) -> Option<SlowRequest> {
        self.slow.take().map(|slow| *slow)
    }

    /// Whether the request in flight may have a large response.
    pub(super) fn needs_response_room(&self) -> bool {
        let first = self.slots.front();
        first.is_some_and(|slot| slot.options.needs_response_room)
    }

    /// Queues the responses of the completed requests at the front. Returns the reason if one of
    /// them closes the connection.
    pub(super) fn retire(
        &mut self,
        writer: &mut Writer,
        deadlines: &mut Deadlines,
    ) -> Option<String> {
        while let Some(Slot {
            state: State::Done(_),
            ..
        }) = self.slots.front()
        {
            let slot = self.slots.pop_front()?;
            self.bytes = self.bytes.saturating_sub(slot.bytes);
            match slot.state {
                State::Done(Reply::Respond(response)) => writer.push(response),
                State::Done(Reply::RespondAndPause(response, pause)) => {
                    writer.push(response);
                    deadlines.pause(Instant::now() + pause);
                }
                State::Done(Reply::Close(reason)) => return Some(reason),
                State::Done(Reply::RespondAndClose(response, reason)) => {
                    writer.push(response);
                    return Some(reason);
                }
                State::Done(Reply::Silent) | State::Running(_) => {}
            }
        }
        None
    }

    /// Releases the charge of the request in flight, which may wait for minutes, and returns its
    /// memory.
    pub(super) fn release_waiting(&mut self) -> usize {
        self.slots.front_mut().map_or(0, |slot| {
            slot.charge = None;
            slot.bytes + slot.options.working_bytes
        })
    }

    /// Drops the requests if all of them are pending long polls.
    pub(super) fn abandon_waiting(&mut self) {
        if self.slots.iter().all(Slot::is_pending_long_poll) {
            self.abandon();
        }
    }

    /// Whether a request must take effect although its client has disconnected.
    pub(super) fn outlast_client(&self) -> bool {
        self.slots.iter().any(|slot| slot.options.outlasts_client)
    }

    /// Handles end of stream: drops the requests if all of them end with the client.
    pub(super) fn client_left(&mut self) {
        if self.slots.iter().all(|slot| slot.options.ends_with_client) {
            self.abandon();
        }
    }

    /// Drops all requests.
    pub(super) fn abandon(&mut self) {
        self.slots.clear();
        self.bytes = 0;
    }
}

impl Slot {
    fn is_pending_long_poll(&self) -> bool {
        self.options.abandonable && matches!(self.state, State::Running(_))
    }

    /// Polls the request. Returns it as a [`SlowRequest`] if it completed now and was slow.
    fn drive(&mut self, cx: &mut Context<'_>) -> Option<SlowRequest> {
        let State::Running(future) = &mut self.state else {
            return None;
        };
        let Poll::Ready(reply) = future.as_mut().poll(cx) else {
            return None;
        };
        self.state = State::Done(reply);
        let Timer { begun, times, slow } = self.timer.take()?;
        let took = begun.elapsed();
        times.observe(took);
        let api = times.api();
        // A long poll is slow by design.
        (took >= slow && !self.options.abandonable).then_some(SlowRequest { api, took })
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;
    use milena_telemetry::request_metrics::RequestMetrics;

    #[tokio::test(start_paused = true)]
    async fn a_slow_request_is_reported_once_unless_it_is_a_long_poll() {
        let times = RequestMetrics::default().of("Produce");
        for abandonable in [false, true] {
            let mut requests = Requests::default();
            let mut response: Option<LocalBoxFuture<'static, Reply>> = Some(Box::pin(async {
                tokio::time::sleep(Duration::from_secs(11)).await;
                Reply::Silent
            }));
            poll_fn(|cx| {
                let Some(response) = response.take() else {
                    requests.drive(cx);
                    return if requests.slots.iter().all(|slot| slot.timer.is_none()) {
                        Poll::Ready(())
                    } else {
                        Poll::Pending
                    };
                };
                let timer = Timer {
                    begun: Instant::now(),
                    times: times.clone(),
                    slow: Duration::from_secs(10),
                };
                let options = Options {
                    pipelined: false,
                    abandonable,
                    ends_with_client: false,
                    outlasts_client: false,
                    working_bytes: 0,
                    needs_response_room: false,
                };
                let charge = Charge::default();
                requests.begin(cx, response, charge, 1, options, Some(timer));
                Poll::Pending
            })
            .await;
            let reported = requests
                .take_slow()
                .map(|slow| (slow.api, slow.took.as_secs()));
            assert_eq!(reported, (!abandonable).then_some(("Produce", 11)));
            assert!(requests.take_slow().is_none());
        }
    }
}
