//! Which calls wait for a connection, which are in flight, and what their callers are told.
//!
//! Decides only: it is given the time, the answers and how much was written. Invariants: answers belong
//! to calls in the order in which these were sent; a caller is told exactly once; and one that is told
//! "not sent" can be sure that the whole request never leaves.

use std::collections::VecDeque;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::Instant;

use super::versions::Versions;
use super::{CallError, EncodedAnswer, EncodedRequest};
use milena_wire::protocol::{ProtocolError, encode_request_head, split_response};

/// Where a caller is told.
pub(super) type Told = oneshot::Sender<Result<EncodedAnswer, CallError>>;

/// A request on its way.
pub(super) struct Call {
    pub(super) request: EncodedRequest,
    /// Whether the other end says anything to it.
    pub(super) is_answered: bool,
    pub(super) deadline: Instant,
    pub(super) told: Told,
    /// What it holds of the bytes that may wait.
    pub(super) room: OwnedSemaphorePermit,
}

/// A request that was given to the connection.
struct Sent {
    correlation_id: i32,
    api_key: i16,
    version: i16,
    /// How many bytes the connection has written when this request has left.
    end: u64,
    deadline: Instant,
    /// None once the caller was told that its time is over; the answer is still awaited.
    told: Option<Told>,
    _room: OwnedSemaphorePermit,
}

/// See the module.
pub(super) struct Calls {
    waiting: VecDeque<Call>,
    sent: VecDeque<Sent>,
    /// Those without an answer, until they have left.
    leaving: VecDeque<Sent>,
    in_flight_max: usize,
    next_correlation_id: i32,
    /// How many bytes the connection was given.
    given: u64,
}

impl Calls {
    pub(super) fn new(in_flight_max: usize) -> Calls {
        Calls {
            waiting: VecDeque::new(),
            sent: VecDeque::new(),
            leaving: VecDeque::new(),
            in_flight_max: in_flight_max.max(1),
            next_correlation_id: 1,
            given: 0,
        }
    }

    /// Takes a call; it waits until it can be sent.
    pub(super) fn wait(&mut self, call: Call) {
        self.waiting.push_back(call);
    }

    /// Whether somebody waits for a connection.
    pub(super) fn is_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Whether the connection owes anybody anything.
    pub(super) fn is_in_flight(&self) -> bool {
        !self.sent.is_empty() || !self.leaving.is_empty()
    }

    /// The pieces of the next request, if there is one and another may be in flight. They must be
    /// written, after those before them. Who asks for what the other end does not know is told so.
    pub(super) fn next(&mut self, versions: &Versions, client_id: &str) -> Option<Vec<Bytes>> {
        while self.sent.len() + self.leaving.len() < self.in_flight_max {
            let call = self.waiting.pop_front()?;
            // Nobody waits for it any more.
            if call.told.is_closed() {
                continue;
            }
            let Call { request, told, .. } = call;
            let (api_key, ours) = (request.api_key, request.versions);
            let Some(version) = versions.agree(api_key, ours) else {
                tell(Some(told), Err(CallError::UnsupportedVersion { api_key }));
                continue;
            };
            let correlation_id = self.next_correlation_id;
            match encode(request, version, correlation_id, client_id) {
                Err(error) => tell(Some(told), Err(CallError::Unencodable(error))),
                Ok(pieces) => {
                    self.next_correlation_id = correlation_id.wrapping_add(1);
                    self.given += pieces.iter().map(|piece| piece.len() as u64).sum::<u64>();
                    let sent = Sent {
                        correlation_id,
                        api_key,
                        version,
                        end: self.given,
                        deadline: call.deadline,
                        told: Some(told),
                        _room: call.room,
                    };
                    match call.is_answered {
                        true => self.sent.push_back(sent),
                        false => self.leaving.push_back(sent),
                    }
                    return Some(pieces);
                }
            }
        }
        None
    }

    /// An answer came. An error means that the connection makes no sense any more.
    pub(super) fn answered(&mut self, frame: Bytes) -> Result<(), String> {
        let Some(sent) = self.sent.front() else {
            return Err("it answers without a question".to_owned());
        };
        let (correlation_id, body) = split_response(frame, sent.api_key, sent.version)
            .map_err(|error| format!("its answer makes no sense: {error}"))?;
        if correlation_id != sent.correlation_id {
            let expected = sent.correlation_id;
            return Err(format!(
                "it answers request {correlation_id} where {expected} is due"
            ));
        }
        let version = sent.version;
        let told = self.sent.pop_front().and_then(|sent| sent.told);
        tell(told, Ok(EncodedAnswer { version, body }));
        Ok(())
    }

    /// So many bytes have left. Whether a caller without an answer was told so, and there is room for
    /// another request.
    pub(super) fn left(&mut self, written: u64) -> bool {
        let before = self.leaving.len();
        while self.leaving.front().is_some_and(|sent| sent.end <= written) {
            let Some(Sent { version, told, .. }) = self.leaving.pop_front() else {
                break;
            };
            let body = Bytes::new();
            tell(told, Ok(EncodedAnswer { version, body }));
        }
        self.leaving.len() < before
    }

    /// Since when the other end should have answered: the deadline of the oldest request.
    pub(super) fn answer_due(&self) -> Option<Instant> {
        self.sent.front().map(|sent| sent.deadline)
    }

    /// When the next caller must be told that its time is over.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let waiting = self.waiting.iter().map(|call| call.deadline);
        let awaited = self.sent.iter().chain(&self.leaving);
        let awaited = awaited.filter(|sent| sent.told.is_some());
        waiting.chain(awaited.map(|sent| sent.deadline)).min()
    }

    /// Tells everybody whose time is over.
    pub(super) fn expire(&mut self, now: Instant) {
        if self.next_deadline().is_none_or(|next| next > now) {
            return;
        }
        for _ in 0..self.waiting.len() {
            match self.waiting.pop_front() {
                Some(call) if call.deadline <= now => {
                    let reason = "its time was over before it could be sent".to_owned();
                    tell(Some(call.told), Err(CallError::NotSent(reason)));
                }
                Some(call) => self.waiting.push_back(call),
                None => {}
            }
        }
        // What was given to the connection leaves sooner or later.
        let sent = self.sent.iter_mut().chain(&mut self.leaving);
        for sent in sent.filter(|sent| sent.deadline <= now) {
            let reason = "there was no answer in time".to_owned();
            tell(sent.told.take(), Err(CallError::OutcomeUnknown(reason)));
        }
    }

    /// The connection is gone, and `written` bytes had left. A request that did not leave whole is no
    /// request; those that were not given to the connection wait for the next.
    pub(super) fn disconnected(&mut self, reason: &str, written: u64) {
        for sent in self.sent.drain(..).chain(self.leaving.drain(..)) {
            let reason = reason.to_owned();
            let error = match sent.end <= written {
                true => CallError::OutcomeUnknown(reason),
                false => CallError::NotSent(reason),
            };
            tell(sent.told, Err(error));
        }
        self.given = 0;
    }

    /// There is no connection: tells everybody who waits for one.
    pub(super) fn unreachable(&mut self, reason: &str) {
        for call in self.waiting.drain(..) {
            tell(Some(call.told), Err(CallError::NotSent(reason.to_owned())));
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

/// A caller may have gone meanwhile; that is its right.
fn tell(told: Option<Told>, result: Result<EncodedAnswer, CallError>) {
    if let Some(told) = told {
        let _ = told.send(result);
    }
}
