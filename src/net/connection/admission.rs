//! Decides whether the limits that all connections share allow a complete request to start.
//!
//! A client's request needs a connection slot, room for its response, and request memory, in this
//! order. Invariant: the request of another node needs none of them.

use std::task::{Context, Poll};

use bytes::Bytes;

use super::Connection;
use crate::credits::{Charge, FREE_BYTES};
use crate::quota::ConnectionSlot;
use crate::{Peer, RequestMemory, Service};

/// Why a connection on standby is closed.
pub(super) const NO_SLOT: &str = "it exceeds max.connections, max.connections.per.ip or its address's connection_creation_rate quota";

/// A complete request that has not started.
pub(super) struct NextRequest {
    pub(super) frame: Bytes,
    pub(super) charge: Charge,
    memory: RequestMemory,
    peer: Peer,
}

/// A frame that releases its charge when its last slice is dropped.
struct ChargedFrame {
    frame: Bytes,
    _charge: Charge,
}

impl AsRef<[u8]> for ChargedFrame {
    fn as_ref(&self) -> &[u8] {
        &self.frame
    }
}

impl NextRequest {
    pub(super) fn working_bytes(&self) -> usize {
        self.memory.working_bytes
    }

    pub(super) fn has_small_response(&self) -> bool {
        self.memory.has_small_response
    }

    /// Returns the frame, and the charge that lasts until the request completes.
    pub(super) fn into_parts(mut self, is_pipelined: bool) -> (Bytes, Charge) {
        // A small frame is not worth the allocation.
        if !self.memory.drops_frame || self.frame.len() <= FREE_BYTES {
            return (self.frame, self.charge);
        }
        let mut frame_charge = self.charge.split_off(self.frame.len());
        // A write must not block the queue while it waits for replicas. One that is not pipelined
        // may be throttled, and then keeps its frame longer than its other charge.
        if is_pipelined {
            self.charge.pass_head_to(&mut frame_charge);
        }
        let owner = ChargedFrame {
            _charge: frame_charge,
            frame: self.frame,
        };
        (Bytes::from_owner(owner), self.charge)
    }
}

impl<S: Service> Connection<S> {
    /// Determines the sender and the memory of a request that has just been received.
    pub(super) fn examine(&mut self, frame: Bytes, mut charge: Charge) -> NextRequest {
        let peer = if self.is_node {
            Peer::Node
        } else {
            self.service.peer(&frame)
        };
        if peer == Peer::Node && !self.is_node {
            self.exempt_from_limits();
            charge = Charge::default();
        }
        let memory = if self.is_node {
            RequestMemory::default()
        } else {
            self.service.memory(&frame)
        };
        let credits = self.reader.credits();
        credits.plan_work(&mut charge, memory.working_bytes);
        NextRequest {
            frame,
            charge,
            memory,
            peer,
        }
    }

    fn exempt_from_limits(&mut self) {
        self.is_node = true;
        self.reader.exempt();
        self.waiting.set(0, 0);
        if let Some(slot) = &mut self.slot {
            slot.admit_node();
        }
    }

    /// Requests a slot and memory for the next request. Fails if the connection must close.
    pub(super) fn seek_admission(&mut self, cx: &mut Context<'_>) -> Result<(), &'static str> {
        // A request that could not start anyway must not become the head of the queue.
        let Some(next) = self.next.as_ref().filter(|it| self.is_in_turn(&it.frame)) else {
            return Ok(());
        };
        match self.slot.as_mut().map(|slot| slot.poll_admitted(cx)) {
            Some(Poll::Ready(false)) => return Err(NO_SLOT),
            // The node reconnects at once, and is known by then.
            Some(Poll::Pending) if next.peer == Peer::UnknownNode => return Err(NO_SLOT),
            Some(Poll::Pending) => return Ok(()),
            Some(Poll::Ready(true)) | None => {}
        }
        if !next.charge.has_room() && self.has_response_room(next) {
            self.seek_memory(cx);
        }
        Ok(())
    }

    fn seek_memory(&mut self, cx: &mut Context<'_>) {
        let Some(NextRequest { charge, .. }) = &mut self.next else {
            return;
        };
        if self.requests.is_empty() {
            charge.admit_if_free();
        }
        if !charge.has_room() && charge.poll_room(cx).is_pending() {
            self.reader.credits().admit_to_reserve(charge, 0, || true);
        }
    }

    pub(super) fn is_admitted(&self, next: &NextRequest) -> bool {
        next.charge.has_room() && !self.is_on_standby() && self.has_response_room(next)
    }

    pub(super) fn is_on_standby(&self) -> bool {
        self.slot
            .as_ref()
            .is_some_and(ConnectionSlot::is_on_standby)
    }

    /// Whether all connections together have room for the request to wait or to respond. Pipelined
    /// requests are writes, whose responses are small.
    pub(super) fn has_response_room(&self, next: &NextRequest) -> bool {
        if self.is_node || self.service.may_pipeline(&next.frame) {
            return true;
        }
        let is_negligible = next.has_small_response() && self.writer.is_empty();
        let bytes = next.frame.len() + next.working_bytes();
        (is_negligible || self.waiting.has_room_for_response())
            && (self.waiting.has_room_for_poll(bytes) || !self.service.may_abandon(&next.frame))
    }

    /// Whether the request in flight must not run, because it could build its response. Many may
    /// have started before the first of their responses was counted.
    pub(super) fn is_response_held_back(&self) -> bool {
        self.requests.needs_response_room() && !self.waiting.has_room_for_response()
    }
}
