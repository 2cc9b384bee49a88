//! The background task of a connector: waits for a call, connects, serves calls, and reconnects.

use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::sync::mpsc;
use tokio::time::{Instant, Sleep};

use super::backoff::Backoff;
use super::calls::{Call, Calls};
use super::connection::PeerConnection;
use super::versions::{self, ConnectError, Versions};
use super::{ConnectorOptions, PeerCheck, Random};
use crate::network::Network;
use crate::transport::Transport;

/// The address of the peer and the settings for connecting to it.
pub(super) struct Peer {
    pub(super) network: Arc<dyn Network>,
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) check: Option<PeerCheck>,
    pub(super) options: ConnectorOptions,
}

/// Runs until the last [`Connector`](super::Connector) handle is dropped.
pub(super) struct Task {
    peer: Arc<Peer>,
    incoming: mpsc::UnboundedReceiver<Call>,
    calls: Calls,
    backoff: Backoff,
    random: Random,
    /// Whether the last attempt to connect reached the wrong broker, which is logged once.
    reached_wrong_node: bool,
    /// Why the last attempt to connect failed, which explains a timeout during the next.
    last_failure: Option<String>,
}

/// All handles of the connector were dropped.
struct Dropped;

impl Task {
    pub(super) fn new(peer: Peer, incoming: mpsc::UnboundedReceiver<Call>, random: Random) -> Task {
        let options = &peer.options;
        Task {
            calls: Calls::new(options.requests_in_flight_max),
            backoff: Backoff::new(options.backoff, options.backoff_max),
            peer: Arc::new(peer),
            incoming,
            random,
            reached_wrong_node: false,
            last_failure: None,
        }
    }

    pub(super) async fn run(mut self) {
        while self.serve_once().await.is_ok() {}
    }

    /// Waits for a call, makes one connection attempt, and serves that connection until it closes.
    async fn serve_once(&mut self) -> Result<(), Dropped> {
        if !self.calls.is_waiting() {
            let call = self.incoming.recv().await.ok_or(Dropped)?;
            self.calls.wait(call);
        }
        let peer = Arc::clone(&self.peer);
        let not_before = self.backoff.not_before();
        let connecting = async move {
            if let Some(not_before) = not_before {
                tokio::time::sleep_until(not_before).await;
            }
            peer.connect().await
        };
        let connected = self.while_queueing(connecting).await?;
        self.log_wrong_node(connected.as_ref().err());
        self.last_failure = None;
        match connected {
            Ok((transport, versions)) => self.serve_connection(transport, versions).await,
            Err(reason) => {
                self.failed();
                let Peer { host, port, .. } = &*self.peer;
                let reason = format!("cannot connect to {host}:{port}: {reason}");
                self.calls.unreachable(&reason);
                self.last_failure = Some(reason);
                Ok(())
            }
        }
    }

    fn log_wrong_node(&mut self, error: Option<&ConnectError>) {
        let wrong_node = error.filter(|error| matches!(error, ConnectError::WrongNode { .. }));
        if let Some(error) = wrong_node.filter(|_| !self.reached_wrong_node) {
            log::warn!(
                "{} closed its connection to {}:{} and will resolve the name again: {error}; if this persists, check DNS and advertised.listeners",
                self.peer.options.client_id,
                self.peer.host,
                self.peer.port
            );
        }
        self.reached_wrong_node = wrong_node.is_some();
    }

    fn failed(&mut self) {
        let [a, b, c, d, ..] = (self.random)();
        let random = u32::from_le_bytes([a, b, c, d]);
        self.backoff.failed(Instant::now(), random);
    }

    /// Awaits a future while queueing new calls and failing those that time out.
    async fn while_queueing<T>(&mut self, future: impl Future<Output = T>) -> Result<T, Dropped> {
        let mut future = pin!(future);
        let mut timer = pin!(tokio::time::sleep_until(Instant::now()));
        poll_fn(|cx| {
            loop {
                let now = Instant::now();
                if let Poll::Ready(done) = future.as_mut().poll(cx) {
                    return Poll::Ready(Ok(done));
                }
                if self.take_calls(cx).is_err() {
                    return Poll::Ready(Err(Dropped));
                }
                self.calls.expire(now, self.last_failure.as_deref());
                ready!(poll_timer(timer.as_mut(), cx, self.calls.next_deadline()));
            }
        })
        .await
    }

    /// Serves calls until the connection closes.
    async fn serve_connection(
        &mut self,
        transport: Transport,
        versions: Versions,
    ) -> Result<(), Dropped> {
        let peer = Arc::clone(&self.peer);
        let options = &peer.options;
        let now = Instant::now();
        let lifetime = peer.network.lifetime(&peer.host, peer.port);
        let retires = lifetime.and_then(|lifetime| now.checked_add(lifetime * 4 / 5));
        let mut connection = PeerConnection::new(
            transport,
            versions,
            options.response_bytes_max,
            retires,
            now,
        )
        .checked_by(peer.check.clone());
        let mut timer = pin!(tokio::time::sleep_until(now));
        let reason = poll_fn(|cx| {
            loop {
                let now = Instant::now();
                if self.take_calls(cx).is_err() {
                    return Poll::Ready(Err(Dropped));
                }
                self.calls.expire(now, self.last_failure.as_deref());
                if let Poll::Ready(reason) = connection.poll(cx, now, &mut self.calls, options) {
                    return Poll::Ready(Ok(reason));
                }
                let stall = connection
                    .next_deadline(&self.calls, options)
                    .map(|(due, _)| due);
                let next = self.calls.next_deadline().into_iter().chain(stall).min();
                ready!(poll_timer(timer.as_mut(), cx, next));
            }
        })
        .await?;
        let Peer { host, port, .. } = &*self.peer;
        let reason = format!("the connection to {host}:{port} ended: {reason}");
        log::debug!("{reason}");
        self.calls.disconnected(&reason, connection.written());
        if connection.was_useful() {
            self.backoff.succeeded();
        } else {
            self.failed();
        }
        Ok(())
    }

    fn take_calls(&mut self, cx: &mut Context<'_>) -> Result<(), Dropped> {
        while let Poll::Ready(call) = self.incoming.poll_recv(cx) {
            self.calls.wait(call.ok_or(Dropped)?);
        }
        Ok(())
    }
}

impl Peer {
    /// Connects and negotiates API versions.
    async fn connect(&self) -> Result<(Transport, Versions), ConnectError> {
        let connect = async {
            let connecting = self.network.connect(&self.host, self.port);
            let mut transport = connecting
                .await
                .map_err(|error| ConnectError::Failed(error.to_string()))?;
            let expected = self.check.as_ref().and_then(PeerCheck::identity);
            let versions =
                versions::negotiate(&mut transport, &self.options.client_id, expected).await?;
            Ok((transport, versions))
        };
        let limit = self.options.connect_timeout;
        match tokio::time::timeout(limit, connect).await {
            Ok(connected) => connected,
            Err(_) => Err(ConnectError::Failed(format!(
                "timed out after {} ms",
                limit.as_millis()
            ))),
        }
    }
}

/// Ready when `due`, or an earlier deadline for which the timer was set, has passed. Pending if
/// `due` is `None`. Deadlines move with every response, and an occasional spurious wake-up is
/// cheaper than resetting the timer each time.
fn poll_timer(mut timer: Pin<&mut Sleep>, cx: &mut Context<'_>, due: Option<Instant>) -> Poll<()> {
    let Some(due) = due else {
        return Poll::Pending;
    };
    if due < timer.deadline() || timer.is_elapsed() {
        timer.as_mut().reset(due);
    }
    timer.poll(cx)
}
