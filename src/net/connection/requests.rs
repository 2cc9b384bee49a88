//! The requests of a connection that are being answered, in their order.

use std::collections::VecDeque;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::Instant;

use super::super::credits::Charge;
use super::super::limits::ConnectionLimits;
use super::super::writer::Writer;
use super::super::{LocalBoxFuture, Reply};
use milena_telemetry::request_metrics::RequestTimes;

/// Requests in flight. Either all of them may be pipelined, or there is one.
#[derive(Default)]
pub(super) struct Requests {
    slots: VecDeque<Slot>,
    bytes: usize,
    /// One that was slow, until somebody takes it.
    slow: Option<SlowRequest>,
}

/// A request that took longer than `milena.slow.request.ms`.
pub(super) struct SlowRequest {
    pub(super) api: &'static str,
    pub(super) took: Duration,
}

/// What the service says of a request before it is begun.
#[derive(Clone, Copy)]
pub(super) struct Options {
    /// It may be in flight together with others of its kind.
    pub(super) pipelined: bool,
    /// It may be forgotten when the broker stops.
    pub(super) abandonable: bool,
    /// It may be forgotten when the client has stopped sending.
    pub(super) ends_with_client: bool,
}

/// One request.
struct Slot {
    state: State,
    bytes: usize,
    options: Options,
    charge: Charge,
    timer: Option<Timer>,
}

/// Since when a request is being answered, and where that is counted.
pub(super) struct Timer {
    pub(super) begun: Instant,
    pub(super) times: RequestTimes,
    /// From how long on it is slow.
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

    /// Whether another request that may be pipelined may join those in flight.
    pub(super) fn has_room(&self, limits: &ConnectionLimits) -> bool {
        self.slots.back().is_none_or(|slot| slot.options.pipelined)
            && self.slots.len() < limits.requests_in_flight_max
            && self.bytes < limits.bytes_in_flight_max
    }

    /// Puts a request at the end and polls it once.
    pub(super) fn begin(
        &mut self,
        cx: &mut Context<'_>,
        answer: LocalBoxFuture<'static, Reply>,
        charge: Charge,
        bytes: usize,
        options: Options,
        timer: Option<Timer>,
    ) {
        let mut slot = Slot {
            state: State::Running(answer),
            bytes,
            options,
            charge,
            timer,
        };
        let slow = slot.drive(cx);
        self.note_slow(slow);
        if slot.waits_for_news() {
            slot.charge = Charge::default();
        }
        self.bytes += bytes;
        self.slots.push_back(slot);
    }

    /// Polls every request that is not done.
    pub(super) fn drive(&mut self, cx: &mut Context<'_>) {
        let mut slow = None;
        for slot in &mut self.slots {
            slow = slot.drive(cx).or(slow);
        }
        self.note_slow(slow);
    }

    fn note_slow(&mut self, slow: Option<SlowRequest>) {
        if slow.is_some() {
            self.slow = slow;
        }
    }

    /// A request that was slow, since this was asked last.
    pub(super) fn take_slow(&mut self) -> Option<SlowRequest> {
        self.slow.take()
    }

    /// Queues the answers that are due: those of the requests in front that are done. Answers the
    /// reason if one of them asks to close the connection.
    pub(super) fn retire(&mut self, writer: &mut Writer) -> Option<String> {
        while let Some(Slot {
            state: State::Done(_),
            ..
        }) = self.slots.front()
        {
            let slot = self.slots.pop_front()?;
            self.bytes = self.bytes.saturating_sub(slot.bytes);
            match slot.state {
                State::Done(Reply::Respond(response)) => writer.push(response),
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

    /// The bytes of a request that waits for something to happen elsewhere. It may wait for minutes,
    /// so what was charged for it was given back.
    pub(super) fn waiting_bytes(&self) -> usize {
        let first = self.slots.front();
        first.map_or(0, |slot| if slot.waits_for_news() { slot.bytes } else { 0 })
    }

    /// Forgets them if every one only waits for something to read.
    pub(super) fn abandon_waiting(&mut self) {
        if self.slots.iter().all(Slot::waits_for_news) {
            self.abandon();
        }
    }

    /// The client has stopped sending: forgets them if every one ends with that.
    pub(super) fn client_left(&mut self) {
        if self.slots.iter().all(|slot| slot.options.ends_with_client) {
            self.abandon();
        }
    }

    /// Forgets all of them.
    pub(super) fn abandon(&mut self) {
        self.slots.clear();
        self.bytes = 0;
    }
}

impl Slot {
    fn waits_for_news(&self) -> bool {
        self.options.abandonable && matches!(self.state, State::Running(_))
    }

    /// Polls it; if it is done now and was slow, says so.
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
        // One that waits for something to happen is as slow as that.
        (took >= slow && !self.options.abandonable).then_some(SlowRequest { api, took })
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;
    use milena_telemetry::request_metrics::RequestMetrics;

    #[tokio::test(start_paused = true)]
    async fn a_request_that_takes_long_is_told_once_unless_it_waits_for_news() {
        let times = RequestMetrics::default().of("Produce");
        for abandonable in [false, true] {
            let mut requests = Requests::default();
            let mut answer: Option<LocalBoxFuture<'static, Reply>> = Some(Box::pin(async {
                tokio::time::sleep(Duration::from_secs(11)).await;
                Reply::Silent
            }));
            poll_fn(|cx| {
                let Some(answer) = answer.take() else {
                    requests.drive(cx);
                    return match requests.slots.iter().all(|slot| slot.timer.is_none()) {
                        true => Poll::Ready(()),
                        false => Poll::Pending,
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
                };
                let charge = Charge::default();
                requests.begin(cx, answer, charge, 1, options, Some(timer));
                Poll::Pending
            })
            .await;
            let told = requests
                .take_slow()
                .map(|slow| (slow.api, slow.took.as_secs()));
            assert_eq!(told, (!abandonable).then_some(("Produce", 11)));
            assert!(requests.take_slow().is_none());
        }
    }
}
