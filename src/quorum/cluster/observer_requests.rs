//! Delivers Raft requests to observers. An observer has no controller listener, so it long-polls
//! the leader for them.
//!
//! Each of an observer's two pollers holds one request at a time, and returns the response with its
//! next poll. Invariant: if a poll arrives without the expected response, the request fails
//! immediately.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use milena_wire::model::{BrokerId, Uuid};

/// The number of pollers per observer. With two, a heartbeat does not wait behind a flush.
pub(super) const POLLERS: u8 = 2;
/// How long a poll waits for a request.
const POLL_TIMEOUT: Duration = Duration::from_secs(1);

/// An observer's poll.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ObserverPoll {
    pub(super) poller: u8,
    /// The ticket of the poller's previous request, and the response to it.
    pub(super) response: Option<(u64, Bytes)>,
}

impl ObserverPoll {
    pub(super) fn write(self) -> Bytes {
        let mut bytes = BytesMut::new();
        bytes.put_u8(self.poller);
        if let Some((ticket, response)) = self.response {
            bytes.put_u64(ticket);
            bytes.put_slice(&response);
        }
        bytes.freeze()
    }

    pub(super) fn read(mut bytes: Bytes) -> Option<ObserverPoll> {
        let poller = bytes.try_get_u8().ok().filter(|poller| *poller < POLLERS)?;
        let response = bytes.try_get_u64().ok().map(|ticket| (ticket, bytes));
        Some(ObserverPoll { poller, response })
    }
}

/// Encodes the response to a poll: a ticket and a request, or nothing if the poll timed out.
pub(super) fn encode_poll_response(request: Option<(u64, Bytes)>) -> Vec<u8> {
    request.map_or_else(Vec::new, |(ticket, request)| {
        [&ticket.to_be_bytes()[..], &request].concat()
    })
}

/// Decodes the response to a poll.
pub(super) fn decode_poll_response(mut bytes: Bytes) -> Option<(u64, Bytes)> {
    let ticket = bytes.try_get_u64().ok()?;
    Some((ticket, bytes))
}

/// How long after its last poll an incarnation still counts as alive.
const LIVENESS_WINDOW: Duration = Duration::from_millis(200);

/// Another process has polled with the same node id.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Occupied {
    /// It has polled again since the previous attempt of the rejected process.
    ByLiveProcess,
    /// It may have exited.
    ByEarlierPolls,
}

#[derive(Default)]
struct ObserverQueue {
    /// The polling incarnation, its number of waiting polls, and when the last one ended.
    incarnation_id: Uuid,
    waiting_polls: usize,
    last_poll: Option<Instant>,
    /// The number of its polls so far.
    polls: u64,
    /// The incarnation that was rejected last, and `polls` at that time.
    rejected: Option<(Uuid, u64)>,
    next_ticket: u64,
    /// The requests that no poller has taken yet, by ticket.
    waiting: BTreeMap<u64, Bytes>,
    callers: BTreeMap<u64, oneshot::Sender<Bytes>>,
    /// The ticket of the request that each poller holds.
    in_flight: BTreeMap<u8, u64>,
    notify: Arc<Notify>,
}

impl ObserverQueue {
    /// Registers a poll. A new incarnation fails all requests to the previous one.
    fn enter(&mut self, incarnation_id: Uuid) -> Result<(), Occupied> {
        if self.incarnation_id != incarnation_id {
            let is_recent = |ended: Instant| ended.elapsed() < LIVENESS_WINDOW;
            if self.waiting_polls > 0 || self.last_poll.is_some_and(is_recent) {
                return Err(match self.rejected.replace((incarnation_id, self.polls)) {
                    Some((id, polls)) if id == incarnation_id && polls < self.polls => {
                        Occupied::ByLiveProcess
                    }
                    _ => Occupied::ByEarlierPolls,
                });
            }
            *self = ObserverQueue {
                incarnation_id,
                next_ticket: self.next_ticket,
                ..ObserverQueue::default()
            };
        }
        self.waiting_polls += 1;
        self.polls += 1;
        Ok(())
    }

    /// Hands this poller the next request.
    fn next(&mut self, poller: u8) -> Option<(u64, Bytes)> {
        let (ticket, request) = self.waiting.pop_first()?;
        self.in_flight.insert(poller, ticket);
        Some((ticket, request))
    }
}

/// The request queues of all observers, on the leader.
#[derive(Default)]
pub(super) struct ObserverRequests(Mutex<BTreeMap<BrokerId, ObserverQueue>>);

/// A guard that counts a waiting poll, even if its connection breaks.
struct PollGuard<'a>(&'a ObserverRequests, BrokerId);

impl Drop for PollGuard<'_> {
    fn drop(&mut self) {
        if let Some(queue) = self.0.lock().get_mut(&self.1) {
            queue.waiting_polls = queue.waiting_polls.saturating_sub(1);
            queue.last_poll = Some(Instant::now());
        }
    }
}

/// A guard that removes the request with this ticket when its caller stops waiting. An observer
/// that is down would never take it.
struct RequestGuard<'a>(&'a ObserverRequests, BrokerId, u64);

impl Drop for RequestGuard<'_> {
    fn drop(&mut self) {
        if let Some(queue) = self.0.lock().get_mut(&self.1) {
            queue.waiting.remove(&self.2);
            queue.callers.remove(&self.2);
        }
    }
}

impl ObserverRequests {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<BrokerId, ObserverQueue>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues a request for an observer that has polled before. Returns `None` if there is no
    /// response.
    pub(super) async fn send_request(&self, node: BrokerId, request: Bytes) -> Option<Bytes> {
        let (ticket, response) = {
            let mut observer_requests = self.lock();
            let queue = observer_requests.get_mut(&node)?;
            let (caller, response) = oneshot::channel();
            queue.next_ticket += 1;
            queue.callers.insert(queue.next_ticket, caller);
            queue.waiting.insert(queue.next_ticket, request);
            queue.notify.notify_one();
            (queue.next_ticket, response)
        };
        let _guard = RequestGuard(self, node, ticket);
        response.await.ok()
    }

    /// Handles a poll: completes the previous request, and waits for the next one.
    pub(super) async fn poll(
        &self,
        node: BrokerId,
        incarnation_id: Uuid,
        poll: ObserverPoll,
    ) -> Result<Option<(u64, Bytes)>, Occupied> {
        let notify = {
            let mut observer_requests = self.lock();
            let queue = observer_requests.entry(node).or_default();
            queue.enter(incarnation_id)?;
            let in_flight = queue.in_flight.remove(&poll.poller);
            let caller = in_flight.and_then(|ticket| queue.callers.remove(&ticket));
            // Without a matching response the sender is dropped, which fails the request.
            if let (Some(caller), Some((ticket, response))) = (caller, poll.response)
                && in_flight == Some(ticket)
            {
                let _ = caller.send(response);
            }
            Arc::clone(&queue.notify)
        };
        let _guard = PollGuard(self, node);
        let next = || self.lock().get_mut(&node)?.next(poll.poller);
        let request = async {
            loop {
                if let Some(request) = next() {
                    return request;
                }
                notify.notified().await;
            }
        };
        Ok(tokio::time::timeout(POLL_TIMEOUT, request).await.ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn polls_and_their_responses_round_trip() {
        for response in [None, Some((7, Bytes::from_static(b"yes")))] {
            let poll = ObserverPoll {
                poller: 1,
                response,
            };
            assert_eq!(ObserverPoll::read(poll.clone().write()), Some(poll));
        }
        assert_eq!(ObserverPoll::read(Bytes::from_static(&[POLLERS])), None);
        for request in [None, Some((7, Bytes::from_static(b"well?")))] {
            let written = encode_poll_response(request.clone());
            assert_eq!(decode_poll_response(written.into()), request);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_that_has_timed_out_is_not_kept() {
        let observer_requests = ObserverRequests::default();
        let node = BrokerId(4);
        let poll = ObserverPoll {
            poller: 0,
            response: None,
        };
        let polled = observer_requests.poll(node, Uuid([1; 16]), poll).await;
        assert_eq!(polled, Ok(None));
        let entries = Bytes::from(vec![0; 100]);
        let response = observer_requests.send_request(node, entries.clone());
        assert!(tokio::time::timeout(POLL_TIMEOUT, response).await.is_err());
        assert!(entries.is_unique());
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_completes_with_the_next_poll_or_fails() {
        let observer_requests = ObserverRequests::default();
        let node = BrokerId(4);
        let incarnation_id = Uuid([1; 16]);
        let poll = async |response| {
            observer_requests
                .poll(
                    node,
                    incarnation_id,
                    ObserverPoll {
                        poller: 0,
                        response,
                    },
                )
                .await
                .unwrap()
        };
        assert_eq!(
            observer_requests.send_request(node, Bytes::new()).await,
            None
        );
        assert_eq!(poll(None).await, None);
        let answered = async {
            let (ticket, _) = poll(None).await.unwrap();
            poll(Some((ticket, Bytes::from_static(b"yes")))).await
        };
        let (result, _) = tokio::join!(
            observer_requests.send_request(node, Bytes::from_static(b"well?")),
            answered
        );
        assert_eq!(result.as_deref(), Some(&b"yes"[..]));
        let lost = async {
            poll(None).await.unwrap();
            // The observer restarted and lost the request.
            poll(None).await
        };
        let (result, _) = tokio::join!(observer_requests.send_request(node, Bytes::new()), lost);
        assert_eq!(result, None);
        let another = async || {
            let poll = ObserverPoll {
                poller: 0,
                response: None,
            };
            observer_requests.poll(node, Uuid([2; 16]), poll).await
        };
        assert_eq!(another().await, Err(Occupied::ByEarlierPolls));
        assert_eq!(another().await, Err(Occupied::ByEarlierPolls));
        poll(None).await;
        assert_eq!(another().await, Err(Occupied::ByLiveProcess));
        tokio::time::sleep(LIVENESS_WINDOW).await;
        assert_eq!(another().await, Ok(None));
    }
}
