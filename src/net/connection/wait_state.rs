//! Determines what a suspended connection waits for, and the memory that it holds meanwhile.
//!
//! The result selects the connection's deadlines. The memory for which a connection can be closed
//! is that of unread responses, of a large waiting request, and of a request that has stalled.

use super::Connection;
use super::deadlines::{PROGRESS_BYTES, WaitState};
use crate::Service;
use crate::credits::Charge;

impl<S: Service> Connection<S> {
    /// Reports the memory of unsent responses and of a waiting request. Call it before other
    /// connections run.
    pub(super) fn count_waiting_bytes(&mut self) {
        if self.is_node {
            return;
        }
        let polls = if self.service.is_waiting() {
            self.requests.release_waiting()
        } else {
            0
        };
        self.waiting.set(self.writer.memory_bytes(), polls);
    }

    /// Updates the counts of held memory, and returns the state.
    pub(super) fn wait_state(&mut self) -> WaitState {
        self.reader.charge_buffer();
        self.count_waiting_bytes();
        let is_client_awaited = self.is_client_awaited();
        let next = self.next.as_ref();
        let request = next.map(|next| &next.charge).or(self.reader.large());
        let is_behind_own_requests = next.is_some_and(|next| !self.is_in_turn(&next.frame));
        // A frame that a pause keeps in the socket is not waiting for memory.
        let is_left_unread = next.is_none() && self.deadlines.is_paused();
        let has_room =
            is_behind_own_requests || is_left_unread || request.is_none_or(Charge::has_room);
        let is_held_back = self.is_held_back
            || !is_behind_own_requests && next.is_some_and(|next| !self.has_response_room(next));
        let read_ahead = Some(self.reader.read_ahead()).filter(|charge| charge.bytes() > 0);
        let paused = request.into_iter().chain(read_ahead);
        let paused = paused.filter(|_| is_client_awaited);
        // Even a request without any bytes may hold the head of the queue.
        let paused_bytes: usize = paused.clone().map(|charge| charge.needed().max(1)).sum();
        let waiting_bytes = self
            .waiting
            .reclaimable_bytes(self.limits.pending_write_bytes_max);
        WaitState {
            idle: next.is_none() && has_room && self.requests.is_empty() && self.writer.is_empty(),
            login: self.service.awaits_login(),
            room: !has_room || is_held_back,
            held_bytes: waiting_bytes + paused_bytes,
            is_needed: waiting_bytes > 0 && self.waiting.is_exceeded()
                || paused.clone().any(Charge::is_needed),
        }
    }

    /// Whether progress depends on the client, which must read responses or send the rest of its
    /// request. A client whose request waits for memory is expected to keep the socket buffer
    /// filled.
    fn is_client_awaited(&mut self) -> bool {
        let has_room = self.reader.large().is_none_or(Charge::has_room);
        !self.is_below_write_limit()
            || self.may_read()
                && (has_room || self.reader.is_starved(&self.transport, PROGRESS_BYTES))
    }
}
