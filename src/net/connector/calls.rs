//! Tracks the queued and in-flight requests of a connector, and completes their callers.
//!
//! This is a state machine without I/O: its inputs are the time, the responses and the number of
//! bytes written. Invariants: responses are matched to requests in send order, each caller is
//! completed exactly once, and [`CallError::NotSent`] guarantees that the request is never written
//! in full.

use std::collections::VecDeque;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::Instant;

use super::versions::Versions;
use super::{CallError, EncodedRequest, EncodedResponse};
use milena_wire::protocol::{ProtocolError, encode_request_head, split_response};

/// The channel that delivers the result to the caller.
pub(super) type Completion = oneshot::Sender<Result<EncodedResponse, CallError>>;

/// A request that has not been sent yet.
pub(super) struct Call {
    pub(super) request: EncodedRequest,
    /// Whether the peer sends a response.
    pub(super) expects_response: bool,
    pub(super) deadline: Instant,
    pub(super) completion: Completion,
    /// The request's share of the limit on queued bytes.
    pub(super) room: OwnedSemaphorePermit,
}

/// A request that was handed to the connection.
struct Sent {
    correlation_id: i32,
    api_key: i16,
    version: i16,
    /// The position in the connection's output at which this request ends.
    end: u64,
    deadline: Instant,
    /// `None` after the call has timed out. The response is still expected.
    completion: Option<Completion>,
    _room: OwnedSemaphorePermit,
}

pub(super) struct Calls {
    waiting: VecDeque<Call>,
    sent: VecDeque<Sent>,
    /// Requests that expect no response, until they are fully written.
    one_way: VecDeque<Sent>,
    in_flight_max: usize,
    next_correlation_id: i32,
    /// The total number of bytes handed to the connection.
    queued_bytes: u64,
}

impl Calls {
    pub(super) fn new(in_flight_max: usize) -> Calls {
        Calls {
            waiting: VecDeque::new(),
            sent: VecDeque::new(),
            one_way: VecDeque::new(),
            in_flight_max: in_flight_max.max(1),
            next_correlation_id: 1,
            queued_bytes: 0,
        }
    }

    /// Queues a call.
    pub(super) fn wait(&mut self, call: Call) {
        self.waiting.push_back(call);
    }

    /// Whether any call is queued.
    pub(super) fn is_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Whether any request is unwritten or awaits its response.
    pub(super) fn is_in_flight(&self) -> bool {
        !self.sent.is_empty() || !self.one_way.is_empty()
    }

    /// Encodes the next queued request, unless the in-flight limit is reached. The caller must
    /// write the returned chunks in order. Requests without a common version, or that cannot be
    /// encoded, are failed and skipped.
    pub(super) fn next(&mut self, versions: &Versions, client_id: &str) -> Option<Vec<Bytes>> {
        while self.sent.len() + self.one_way.len() < self.in_flight_max {
            let call = self.waiting.pop_front()?;
            // The caller has cancelled.
            if call.completion.is_closed() {
                continue;
            }
            let Call {
                request,
                completion,
                ..
            } = call;
            let api_key = request.api_key;
            let ours = request.versions;
            let Some(version) = versions.highest_common(api_key, ours) else {
                complete(
                    Some(completion),
                    Err(CallError::UnsupportedVersion { api_key }),
                );
                continue;
            };
            let correlation_id = self.next_correlation_id;
            match encode(request, version, correlation_id, client_id) {
                Err(error) => complete(Some(completion), Err(CallError::Unencodable(error))),
                Ok(pieces) => {
                    self.next_correlation_id = correlation_id.wrapping_add(1);
                    self.queued_bytes += pieces.iter().map(|piece| piece.len() as u64).sum::<u64>();
                    let sent = Sent {
                        correlation_id,
                        api_key,
                        version,
                        end: self.queued_bytes,
                        deadline: call.deadline,
                        completion: Some(completion),
                        _room: call.room,
                    };
                    if call.expects_response {
                        self.sent.push_back(sent);
                    } else {
                        self.one_way.push_back(sent);
                    }
                    return Some(pieces);
                }
            }
        }
        None
    }

    /// Completes the oldest request with this response. After an error the connection must be
    /// closed.
    pub(super) fn on_response(&mut self, frame: Bytes) -> Result<(), String> {
        let Some(sent) = self.sent.front() else {
            return Err("the peer sent a response with no request in flight".to_owned());
        };
        let (correlation_id, body) = split_response(frame, sent.api_key, sent.version)
            .map_err(|error| format!("the response is malformed: {error}"))?;
        if correlation_id != sent.correlation_id {
            let expected = sent.correlation_id;
            return Err(format!(
                "the response has correlation id {correlation_id}, expected {expected}"
            ));
        }
        let version = sent.version;
        let completion = self.sent.pop_front().and_then(|sent| sent.completion);
        complete(completion, Ok(EncodedResponse { version, body }));
        Ok(())
    }

    /// Completes the requests without a response that end within the first `written` bytes. Returns
    /// `true` if there were any, so that further requests may be sent.
    pub(super) fn on_written(&mut self, written: u64) -> bool {
        let before = self.one_way.len();
        while self.one_way.front().is_some_and(|sent| sent.end <= written) {
            let Some(Sent {
                version,
                completion,
                ..
            }) = self.one_way.pop_front()
            else {
                break;
            };
            let body = Bytes::new();
            complete(completion, Ok(EncodedResponse { version, body }));
        }
        self.one_way.len() < before
    }

    /// The deadline of the oldest request that awaits a response.
    pub(super) fn response_deadline(&self) -> Option<Instant> {
        self.sent.front().map(|sent| sent.deadline)
    }

    /// The earliest deadline among the callers that are still waiting.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let waiting = self.waiting.iter().map(|call| call.deadline);
        let awaited = self
            .sent
            .iter()
            .chain(&self.one_way)
            .filter(|sent| sent.completion.is_some());
        waiting.chain(awaited.map(|sent| sent.deadline)).min()
    }

    /// Fails the calls whose deadline has passed. `cause` is why there is no connection, if known.
    pub(super) fn expire(&mut self, now: Instant, cause: Option<&str>) {
        if self.next_deadline().is_none_or(|next| next > now) {
            return;
        }
        for _ in 0..self.waiting.len() {
            match self.waiting.pop_front() {
                Some(call) if call.deadline <= now => {
                    let reason = cause.unwrap_or("it timed out in the send queue").to_owned();
                    complete(Some(call.completion), Err(CallError::NotSent(reason)));
                }
                Some(call) => self.waiting.push_back(call),
                None => {}
            }
        }
        // A request that was handed to the connection may still reach the peer.
        let sent = self.sent.iter_mut().chain(&mut self.one_way);
        for sent in sent.filter(|sent| sent.deadline <= now) {
            let reason = "timed out waiting for the response".to_owned();
            complete(
                sent.completion.take(),
                Err(CallError::OutcomeUnknown(reason)),
            );
        }
    }

    /// Fails the requests in flight after the connection closed with `written` bytes sent. A
    /// partially written request counts as not sent. Queued calls wait for the next connection.
    pub(super) fn disconnected(&mut self, reason: &str, written: u64) {
        for sent in self.sent.drain(..).chain(self.one_way.drain(..)) {
            let reason = reason.to_owned();
            let error = if sent.end <= written {
                CallError::OutcomeUnknown(reason)
            } else {
                CallError::NotSent(reason)
            };
            complete(sent.completion, Err(error));
        }
        self.queued_bytes = 0;
    }

    /// Fails all queued calls after a failed connection attempt.
    pub(super) fn unreachable(&mut self, reason: &str) {
        for call in self.waiting.drain(..) {
            complete(
                Some(call.completion),
                Err(CallError::NotSent(reason.to_owned())),
            );
        }
    }
}

fn encode(
    request: EncodedRequest,
    version: i16,
    correlation_id: i32,
    client_id: &str,
) -> Result<Vec<Bytes>, ProtocolError> {
    let mut pieces = (request.body)(version)?;
    let length = pieces.iter().map(Bytes::len).sum();
    let key = request.api_key;
    let head = encode_request_head(key, version, correlation_id, client_id, length)?;
    pieces.insert(0, head);
    Ok(pieces)
}

/// Delivers the result, unless the caller has timed out or cancelled.
fn complete(completion: Option<Completion>, result: Result<EncodedResponse, CallError>) {
    if let Some(completion) = completion {
        let _ = completion.send(result);
    }
}
