//! The handle through which a host program controls a running broker.
//!
//! Returned by `Broker::start` and `Broker::spawn`, and usable from any thread and any tokio
//! runtime. Invariant: it keeps no part of a stopped broker alive.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::thread::JoinHandle;

use arc_swap::ArcSwap;
use tokio::io::DuplexStream;
use tokio::sync::{mpsc, oneshot, watch};

use super::commands::Command;
use super::errors::{AddListenerError, ConnectError, Fatal, StopError};
use super::in_process::{InProcess, local_identity};
use super::listener_addresses::ListenerAddresses;
use super::partition::{PartitionContext, PartitionHandle};
use super::stop_result::StopResultReceiver;
use milena_client::{Client, ClientError};
use milena_metadata::{ConfigTables, Image};
use milena_net::Shutdown;
use milena_security::Principal;
use milena_wire::model::{BrokerId, ClusterId};

/// A running broker. Dropping the handle stops the broker like [`BrokerHandle::stop`], but in the
/// background: if the process exits right away, the next start recovers the logs.
pub struct BrokerHandle {
    pub(crate) cluster_id: ClusterId,
    pub(crate) image: Arc<ArcSwap<Image>>,
    pub(crate) fatal: watch::Receiver<Option<Fatal>>,
    pub(crate) shutdown: Shutdown,
    pub(crate) listening: ListenerAddresses,
    pub(crate) http: Arc<OnceLock<SocketAddr>>,
    pub(crate) console: Arc<OnceLock<SocketAddr>>,
    pub(crate) registry: Arc<OnceLock<SocketAddr>>,
    pub(crate) http_api: Arc<OnceLock<SocketAddr>>,
    pub(crate) context: Arc<PartitionContext>,
    pub(crate) in_process: Arc<InProcess>,
    pub(crate) tables: ConfigTables,
    pub(crate) commands: mpsc::UnboundedSender<Command>,
    pub(crate) end: StopResultReceiver,
    /// The broker's dedicated thread, if it has one that is not joined yet.
    pub(crate) thread: Mutex<Option<JoinHandle<()>>>,
}

impl std::fmt::Debug for BrokerHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BrokerHandle")
            .field("cluster_id", &self.cluster_id)
            .field("listening", &self.listening())
            .finish_non_exhaustive()
    }
}

impl BrokerHandle {
    /// Returns the name and bound address of each listener, in the order in which they were opened.
    /// In-process connections need no listener.
    pub fn listening(&self) -> Vec<(String, SocketAddr)> {
        self.listening.list()
    }

    /// Returns the address of the HTTP endpoint for metrics and health (`milena.http.listener`), if
    /// it is open.
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.http.get().copied()
    }

    /// Returns the address of the web console (`milena.console.listener`), if it is open.
    pub fn console_address(&self) -> Option<SocketAddr> {
        self.console.get().copied()
    }

    /// Returns the address of the schema registry (`milena.registry.listener`), if it is open.
    pub fn registry_address(&self) -> Option<SocketAddr> {
        self.registry.get().copied()
    }

    /// Returns the address of the HTTP API for records (`milena.http.api.listener`), if it is open.
    pub fn http_api_address(&self) -> Option<SocketAddr> {
        self.http_api.get().copied()
    }

    /// Returns the cluster id.
    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// Returns the latest published cluster metadata.
    pub fn image(&self) -> Arc<Image> {
        self.image.load_full()
    }

    /// Executes [`Command::AwaitBrokers`]. The timer is the broker's, because the caller may have no
    /// runtime.
    pub(crate) async fn wait_for_brokers(&self, version: u64, brokers: Vec<BrokerId>) {
        let (reply_tx, listed) = oneshot::channel();
        // A broker that has stopped has nothing to wait for.
        let _ = self.commands.send(Command::AwaitBrokers {
            version,
            brokers,
            reply_tx,
        });
        let _ = listed.await;
    }

    /// Opens an in-process connection, which carries Kafka's wire protocol without a socket.
    ///
    /// It counts towards `max.connections`, and closes when it is dropped or the broker stops. Any
    /// client that accepts a custom transport can use it. Metadata responses advertise an address
    /// that does not resolve.
    ///
    /// # Errors
    /// Fails if the connection limit is reached or the broker has stopped.
    pub fn connect(&self) -> Result<DuplexStream, ConnectError> {
        self.connect_as(Principal::anonymous())
    }

    /// Like [`BrokerHandle::connect`], but with the permissions and quotas of `principal` instead
    /// of `User:ANONYMOUS`.
    ///
    /// ```
    /// # use milena_server as milena;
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
    /// The same as for [`BrokerHandle::connect`].
    pub fn connect_as(&self, principal: Principal) -> Result<DuplexStream, ConnectError> {
        self.in_process.pipe(local_identity(principal))
    }

    /// Returns a Kafka client that reaches this broker without a socket, for example
    /// `broker.client(&[])?.admin()`. `settings` are Kafka client keys. The client is
    /// `User:ANONYMOUS` on every broker of the cluster.
    ///
    /// # Errors
    /// Returns [`ClientError::Invalid`] for an invalid setting.
    pub fn client(&self, settings: &[(&str, &str)]) -> Result<Client, ClientError> {
        self.client_as(Principal::anonymous(), settings)
    }

    /// Like [`BrokerHandle::client`], with the permissions and quotas of `principal` on every
    /// broker.
    ///
    /// The node connects to other brokers with its own credentials and then switches the connection
    /// to `principal`. There, a request must be authorized for both, so the node should be a super
    /// user.
    ///
    /// # Errors
    /// The same as for [`BrokerHandle::client`].
    pub fn client_as(
        &self,
        principal: Principal,
        settings: &[(&str, &str)],
    ) -> Result<Client, ClientError> {
        self.in_process.client(local_identity(principal), settings)
    }

    /// Returns a handle for appending to and reading from a partition without a connection. The
    /// topic need not exist yet; each call on the handle looks it up by name.
    pub fn partition(&self, topic: &str, partition: i32) -> PartitionHandle {
        PartitionHandle::new(Arc::clone(&self.context), topic, partition)
    }

    /// Opens and advertises an additional listener, for example on `127.0.0.1:0`. Returns the bound
    /// address.
    ///
    /// # Errors
    /// Fails if the address cannot be bound or advertised. No listener is added then.
    pub async fn add_listener(&self, address: &str) -> Result<SocketAddr, AddListenerError> {
        let (reply_tx, added) = oneshot::channel();
        let address = address.to_owned();
        self.commands
            .send(Command::AddListener { address, reply_tx })
            .map_err(|_| AddListenerError::Stopped)?;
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

    /// Stops the broker: connections finish their requests, logs are flushed and closed, and the
    /// directories are marked as cleanly shut down. When this returns, all threads, sockets, files
    /// and locks are released. The shutdown continues even if this future is dropped.
    ///
    /// # Errors
    /// Fails if data could not be flushed. The next start then recovers the logs, as after a crash.
    pub async fn stop(self) -> Result<(), StopError> {
        self.shutdown().await
    }

    /// Starts the shutdown without waiting for it.
    pub(crate) fn begin_stop(&self) {
        // A closed channel means that the broker is already stopping.
        let _ = self.commands.send(Command::Stop);
    }

    /// Kills a broker that runs on its own thread, as in a crash. Returns once its resources are
    /// released.
    pub(crate) async fn kill(&self) {
        let _ = self.commands.send(Command::Kill);
        let _ = self.ended().await;
    }

    /// Like [`BrokerHandle::stop`], but for a shared handle. Any number of tasks can call it,
    /// concurrently or later; each waits for the shutdown and gets its result.
    ///
    /// ```
    /// # use milena_server as milena;
    /// # use milena::broker::{Broker, Environment};
    /// # use milena::config::ServerConfig;
    /// use std::sync::Arc;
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
    /// The same as for [`BrokerHandle::stop`].
    pub async fn shutdown(&self) -> Result<(), StopError> {
        self.begin_stop();
        self.ended().await
    }

    async fn ended(&self) -> Result<(), StopError> {
        let outcome = self.end.wait().await;
        let mut thread = self.thread.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(thread) = thread.take() {
            // The thread is about to exit. A panic in it is already reflected in `outcome`.
            let _ = thread.join();
        }
        outcome
    }
}
