//! Connections from a coordinator to other brokers.
//!
//! Each connection has a queue, and a task that turns the queued items into requests. A connection
//! is opened on first use. It is closed, and its requests fail, when the broker is fenced or
//! registers again, because a machine that has failed may never close it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;

use milena_metadata::{BrokerRoute, Image};
use milena_net::Network;
use milena_net::connector::{Connector, ConnectorOptions, PeerCheck, Random};
use milena_wire::model::{BrokerId, ClusterId};
use milena_wire::protocol::messages::RequestResponsePair;

/// How to connect to other brokers.
#[derive(Clone)]
pub struct PeerSettings {
    /// The cluster that other brokers must belong to.
    pub cluster_id: ClusterId,
    pub network: Arc<dyn Network>,
    /// Jitter for the reconnect backoff.
    pub random: Random,
    /// The name of the inter-broker listener.
    pub listener: Arc<str>,
    /// `request.timeout.ms`.
    pub timeout: Duration,
}

/// Dropping a peer ends its task and its connection, and drops its items.
struct Peer<T> {
    route: BrokerRoute,
    queue: mpsc::UnboundedSender<T>,
    task: JoinHandle<()>,
}

impl<T> Drop for Peer<T> {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// One queue of `T` per broker.
pub(crate) struct Peers<T> {
    settings: PeerSettings,
    client_id: String,
    peers: RefCell<BTreeMap<BrokerId, Peer<T>>>,
}

impl<T> Peers<T> {
    pub(crate) fn new(settings: PeerSettings, client_id: String) -> Peers<T> {
        Peers {
            settings,
            client_id,
            peers: RefCell::default(),
        }
    }

    /// Queues `item` for a broker. If that needs a new connection, `task` is spawned to serve it.
    ///
    /// The item is dropped if the broker has no inter-broker endpoint. Callers detect that through
    /// the reply channel in the item.
    pub(crate) fn send<F: Future<Output = ()> + 'static>(
        &self,
        image: &Image,
        broker: BrokerId,
        item: T,
        task: impl FnOnce(Connector, mpsc::UnboundedReceiver<T>) -> F,
    ) {
        let Some(route) = self.route_to(image, broker) else {
            return;
        };
        let mut peers = self.peers.borrow_mut();
        if peers.get(&broker).is_none_or(|peer| peer.route != route) {
            let connector = self.connect(broker, &route.host, route.port);
            let (queue, receiver) = mpsc::unbounded_channel();
            let task = milena_net::spawn(task(connector, receiver));
            peers.insert(broker, Peer { route, queue, task });
        }
        if let Some(peer) = peers.get(&broker) {
            // If the task has stopped, the item is dropped too.
            let _ = peer.queue.send(item);
        }
    }

    /// Closes the connections to processes that are no longer registered and unfenced.
    pub(crate) fn retain_alive(&self, image: &Image) {
        self.peers.borrow_mut().retain(|broker, peer| {
            let is_alive = image.brokers.get(broker).is_some_and(|it| !it.fenced);
            is_alive && self.route_to(image, *broker).as_ref() == Some(&peer.route)
        });
    }

    fn route_to(&self, image: &Image, broker: BrokerId) -> Option<BrokerRoute> {
        image.brokers.get(&broker)?.route(&self.settings.listener)
    }

    fn connect(&self, broker: BrokerId, host: &str, port: u16) -> Connector {
        let options = ConnectorOptions {
            client_id: self.client_id.clone(),
            request_timeout: self.settings.timeout,
            ..ConnectorOptions::default()
        };
        Connector::start_checked(
            Arc::clone(&self.settings.network),
            (host, port),
            PeerCheck::broker(&self.settings.cluster_id, broker),
            options,
            Arc::clone(&self.settings.random),
        )
    }
}

/// A queued request, and the channel for its response.
pub(crate) type Call<R> = (R, oneshot::Sender<<R as RequestResponsePair>::Response>);

impl<R: RequestResponsePair + Send + 'static> Peers<Call<R>> {
    /// Sends a request to a broker, after its earlier ones. Returns `None` if there is no response.
    /// A request whose caller has stopped waiting is not sent.
    pub(crate) async fn call(
        &self,
        image: &Image,
        broker: BrokerId,
        request: R,
    ) -> Option<R::Response> {
        let (reply, response) = oneshot::channel();
        self.send(image, broker, (request, reply), send_calls);
        response.await.ok()
    }
}

async fn send_calls<R: RequestResponsePair + Send + 'static>(
    connector: Connector,
    mut queue: mpsc::UnboundedReceiver<Call<R>>,
) {
    while let Some((request, reply)) = queue.recv().await {
        if !reply.is_closed()
            && let Ok(response) = connector.send(request).await
        {
            // The caller may have stopped meanwhile.
            let _ = reply.send(response);
        }
    }
}
