//! The owner's end of a running broker.
//!
//! Given by `Broker::start` and `Broker::spawn`; may be used on any thread and any tokio runtime.
//! Invariant: nothing in it keeps a part of a stopped broker alive.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::thread::JoinHandle;

use arc_swap::ArcSwap;
use tokio::io::DuplexStream;
use tokio::sync::{mpsc, oneshot, watch};

use super::ending::End;
use super::in_process::{Entrance, InProcess};
use super::listeners::{AddListenerError, Listening};
use super::partition::{PartitionContext, PartitionHandle};
use super::running::Order;
use super::{Fatal, StopError};
use milena_client::{Client, ClientError};
use milena_metadata::{ConfigTables, Image};
use milena_net::Shutdown;
use milena_security::Principal;
use milena_wire::model::ClusterId;

/// The name under which a client in the process reaches its broker first.
const IN_PROCESS_SERVER: &str = "in-process:9092";

/// A running broker. Dropping the handle stops the broker as [`BrokerHandle::stop`] does, but nobody
/// waits for it: a process that ends at once leaves it to be recovered.
pub struct BrokerHandle {
    pub(super) cluster_id: ClusterId,
    pub(super) image: Arc<ArcSwap<Image>>,
    pub(super) fatal: watch::Receiver<Option<Fatal>>,
    pub(super) shutdown: Shutdown,
    pub(super) listening: Listening,
    pub(super) http: Arc<OnceLock<SocketAddr>>,
    pub(super) context: Arc<PartitionContext>,
    pub(super) in_process: Arc<InProcess>,
    pub(super) tables: ConfigTables,
    pub(super) orders: mpsc::UnboundedSender<Order>,
    pub(super) end: End,
    /// The broker's own thread, if it has one that nobody has seen end.
    pub(super) thread: Mutex<Option<JoinHandle<()>>>,
}

impl std::fmt::Debug for BrokerHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BrokerHandle")
            .field("cluster_id", &self.cluster_id)
            .field("listening", &self.listening())
            .finish_non_exhaustive()
    }
}

/// Why there is no connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ConnectError {
    /// As many are open as `max.connections` allows.
    #[error("as many connections are open as max.connections allows; close one, or raise it")]
    TooMany,
    /// The broker has stopped.
    #[error("the broker has stopped")]
    Stopped,
}

impl BrokerHandle {
    /// The listeners by name, in the order in which they were opened, with the ports they were
    /// given. Connections without a socket need none.
    pub fn listening(&self) -> Vec<(String, SocketAddr)> {
        self.listening.list()
    }

    /// Where its metrics and its health are served over HTTP, if they are (`milena.http.listener`).
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.http.get().copied()
    }

    /// The cluster.
    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// The cluster's metadata, as published last.
    pub fn image(&self) -> Arc<Image> {
        self.image.load_full()
    }

    /// A connection without a socket: what is written to it are requests in Kafka's wire format, what
    /// is read from it the answers. It counts as one of `max.connections` and ends as any other
    /// when it is dropped or the broker stops. Any client that is handed its transport can use it; the
    /// cluster it is shown has one broker, at an address that does not resolve.
    ///
    /// # Errors
    /// When there are too many, or the broker has stopped.
    pub fn connect(&self) -> Result<DuplexStream, ConnectError> {
        self.connect_as(Principal::anonymous())
    }

    /// The same for somebody whom the program knows: the authorizer is asked what he may do, and quotas
    /// are his. [`BrokerHandle::connect`] speaks for `User:ANONYMOUS`.
    ///
    /// ```
    /// # use milena::broker::{Broker, Environment};
    /// # use milena::config::ServerConfig;
    /// use milena::security::Principal;
    ///
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let broker = Broker::spawn(ServerConfig::embedded(&[])?, Environment::in_memory()).await?;
    /// let alices = broker.connect_as(Principal::user("alice"))?;
    /// # drop(alices);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`BrokerHandle::connect`].
    pub fn connect_as(&self, principal: Principal) -> Result<DuplexStream, ConnectError> {
        self.in_process.pipe(principal)
    }

    /// Kafka's clients in Rust, without a socket: `broker.client(&[])?.admin()`. The settings are keys of
    /// Kafka's clients. The client is `User:ANONYMOUS` on every broker of the cluster.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] for a value that cannot be.
    pub fn client(&self, settings: &[(&str, &str)]) -> Result<Client, ClientError> {
        self.client_as(Principal::anonymous(), settings)
    }

    /// Like [`BrokerHandle::client`], with the permissions and quotas of `principal` on every broker.
    ///
    /// The node connects to other brokers with its own credentials and then switches the connection to
    /// `principal`. There, a request must be authorized for both, so the node should be a super user.
    ///
    /// # Errors
    /// As [`BrokerHandle::client`].
    pub fn client_as(
        &self,
        principal: Principal,
        settings: &[(&str, &str)],
    ) -> Result<Client, ClientError> {
        let bootstrap = [("bootstrap.servers", IN_PROCESS_SERVER)];
        let settings = [&bootstrap, settings].concat();
        let in_process = Arc::clone(&self.in_process);
        let entrance = Entrance {
            in_process,
            principal,
        };
        Client::over(Arc::new(entrance), &settings)
    }

    /// A partition, to append to and to read from without a connection. The topic need not exist yet;
    /// each call looks it up by its name.
    pub fn partition(&self, topic: &str, partition: i32) -> PartitionHandle {
        PartitionHandle::new(Arc::clone(&self.context), topic, partition)
    }

    /// Listens on one more address, for example `127.0.0.1:0`, and has it advertised to whoever
    /// connects there. Gives the address with the port it was given.
    ///
    /// # Errors
    /// When it cannot be opened or advertised. Nothing is listened on then.
    pub async fn add_listener(&self, address: &str) -> Result<SocketAddr, AddListenerError> {
        let (told, added) = oneshot::channel();
        let address = address.to_owned();
        let sent = self.orders.send(Order::AddListener { address, told });
        sent.map_err(|_| AddListenerError::Stopped)?;
        added.await.unwrap_or(Err(AddListenerError::Stopped))
    }

    /// Waits for a fatal error, such as a failed metadata log. The broker then stops by itself, and
    /// [`BrokerHandle::shutdown`] waits until it has released its files and ports.
    pub async fn failed(&self) -> Fatal {
        let mut fatal = self.fatal.clone();
        let found = fatal.wait_for(Option::is_some).await;
        match found.map(|fatal| fatal.clone()) {
            Ok(Some(fatal)) => fatal,
            Ok(None) | Err(_) => Fatal("its actix System has ended".to_owned()),
        }
    }

    /// Stops: connections finish what they have begun, logs are flushed and closed, and the
    /// directories marked as cleanly stopped. When this returns, threads, sockets, files and locks
    /// are given back. Once begun it goes on even if this future is dropped.
    ///
    /// # Errors
    /// When something could not be flushed: the next start then recovers, as after a crash.
    pub async fn stop(self) -> Result<(), StopError> {
        self.shutdown().await
    }

    /// Begins to stop it, and waits for nothing.
    pub(super) fn begin_stop(&self) {
        // One that takes no orders any more has stopped, or is about to.
        let _ = self.orders.send(Order::Stop);
    }

    /// Ends a broker that has a thread of its own as a crash does; returns when it has given back
    /// everything.
    pub(super) async fn kill(&self) {
        let _ = self.orders.send(Order::Kill);
        let _ = self.ended().await;
    }

    /// Stops as [`BrokerHandle::stop`] does, through a handle that others have as well. Any number of
    /// tasks may ask, at once or one after the other: each waits for the end, and hears how it was.
    ///
    /// ```
    /// # use milena::broker::{Broker, Environment};
    /// # use milena::config::ServerConfig;
    /// use std::sync::{Arc, Mutex, OnceLock, PoisonError};
    ///
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let broker = Broker::spawn(ServerConfig::embedded(&[])?, Environment::in_memory()).await?;
    /// let broker = Arc::new(broker);
    /// let other = tokio::spawn({
    ///     let broker = Arc::clone(&broker);
    ///     async move { broker.shutdown().await }
    /// });
    /// broker.shutdown().await?;
    /// other.await??;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`BrokerHandle::stop`].
    pub async fn shutdown(&self) -> Result<(), StopError> {
        self.begin_stop();
        self.ended().await
    }

    async fn ended(&self) -> Result<(), StopError> {
        let outcome = self.end.wait().await;
        let mut thread = self.thread.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(thread) = thread.take() {
            // It told that it has done everything; if it panicked, it told by not telling.
            let _ = thread.join();
        }
        outcome
    }
}
