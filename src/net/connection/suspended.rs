//! A connection without a request in flight, which can be sent to another thread and served there.
//!
//! Invariant: it keeps its received and unsent bytes, its memory charges, its slot and its deadlines,
//! so the client cannot notice a move.

use std::future::poll_fn;
use std::io;

use tokio::time::Instant;

use super::admission::NextRequest;
use super::deadlines::Deadlines;
use super::requests::Requests;
use super::{CloseReason, Connection, ConnectionContext, Ending};
use crate::Service;
use crate::frame::FrameReader;
use crate::quota::ConnectionSlot;
use crate::transport::Transport;
use crate::turn::Turn;
use crate::waiting_bytes::Held;
use crate::writer::Writer;

/// Why a thread no longer serves a connection.
pub enum Served<S> {
    /// The reason has been logged.
    Closed(CloseReason),
    /// The service [wants to move](Service::wants_to_move).
    Suspended(Box<Suspended>, S),
}

/// A connection that no thread serves. Dropping it closes the connection.
pub struct Suspended {
    transport: Transport,
    reader: FrameReader,
    next: Option<NextRequest>,
    is_node: bool,
    writer: Writer,
    waiting: Held,
    deadlines: Deadlines,
    /// The last field, so that it is released after everything else.
    slot: Option<ConnectionSlot>,
}

impl Suspended {
    /// Creates a connection that has received nothing yet.
    pub fn new(
        transport: Transport,
        context: &ConnectionContext,
        slot: Option<ConnectionSlot>,
    ) -> Suspended {
        Suspended {
            transport,
            reader: FrameReader::new(context.limits.frame_bytes_max, context.credits.clone()),
            next: None,
            is_node: false,
            writer: Writer::default(),
            waiting: context.waiting.nothing(),
            deadlines: Deadlines::new(context.limits.clone(), Instant::now()),
            slot,
        }
    }

    /// Makes the socket and the timer wake the current thread, instead of the previous one.
    ///
    /// # Errors
    /// If the socket cannot be registered. The connection is then unusable.
    pub fn register_here(&mut self) -> io::Result<()> {
        self.deadlines.drop_timer();
        self.transport.register_here()
    }

    /// Serves the connection until it closes or moves. Dropping the future aborts the connection.
    pub fn serve<S: Service>(
        self,
        service: S,
        context: ConnectionContext,
    ) -> impl Future<Output = Served<S>> {
        // Created outside the future, which would otherwise keep room for the arguments too.
        let mut connection = Connection {
            transport: self.transport,
            service,
            turn: Turn::new(context.limits.turn, Instant::now()),
            reader: self.reader,
            deadlines: self.deadlines,
            limits: context.limits,
            shutdown: context.shutdown.watch(),
            next: self.next,
            is_node: self.is_node,
            slot: self.slot,
            requests: Requests::default(),
            is_held_back: false,
            writer: self.writer,
            waiting: self.waiting,
            ending: Ending::No,
            metrics: context.metrics,
            warnings: context.warnings,
        };
        async move {
            let peer = connection.transport.peer_address();
            let Some(reason) = poll_fn(|cx| connection.poll(cx)).await else {
                return connection.suspend();
            };
            reason.log(peer, &connection.warnings);
            connection.metrics.closed(reason.label());
            poll_fn(|cx| connection.transport.poll_shutdown(cx))
                .await
                .ok();
            Served::Closed(reason)
        }
    }
}

impl<S: Service> Connection<S> {
    fn suspend(mut self) -> Served<S> {
        debug_assert!(self.requests.is_empty());
        self.count_waiting_bytes();
        self.metrics.moved.inc();
        let suspended = Suspended {
            transport: self.transport,
            reader: self.reader,
            next: self.next,
            is_node: self.is_node,
            writer: self.writer,
            waiting: self.waiting,
            deadlines: self.deadlines,
            slot: self.slot,
        };
        Served::Suspended(Box::new(suspended), self.service)
    }
}
