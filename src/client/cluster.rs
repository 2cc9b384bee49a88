//! Broker connections, the metadata cache, and leader and coordinator discovery.
//!
//! Each producer, consumer and admin client has its own [`Cluster`] on the client thread. Read-only
//! requests are tried on one broker after another until one responds. Other requests are sent once,
//! and the caller decides how to handle an unknown outcome. No wait outlasts the caller's deadline.

mod actor;
mod counting_network;
mod list_offsets;
mod view;

use std::cell::{Cell, Ref, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

pub(crate) use self::actor::ClusterHandle;
use self::counting_network::CountingNetwork;
pub(crate) use self::list_offsets::{FoundOffsets, OffsetSpec, list_offsets};
pub(crate) use self::view::{ClusterView, Node, TopicView};
use super::settings::CommonSettings;
use super::{ClientContext, ClientError};
use milena_net::SaslNetwork;
use milena_net::connector::{
    CallError, Connector, ConnectorOptions, EncodedRequest, EncodedResponse,
};
use milena_wire::message;
use milena_wire::model::{BrokerId, ErrorCode, LeaderEpoch};
use milena_wire::protocol::messages::metadata_request::MetadataRequestTopic;
use milena_wire::protocol::messages::{
    DescribeClusterRequest, FindCoordinatorRequest, MetadataRequest, Request, RequestResponsePair,
};
use milena_wire::protocol::{decode_answer, encode_request_body, supported_versions};

/// The first FindCoordinator version that takes a list of keys.
const COORDINATOR_KEYS_FROM: i16 = 4;
/// The endpoint type of controllers in DescribeCluster.
const CONTROLLER_ENDPOINTS: i8 = 2;

/// A client's connections and cached metadata. Clones share the same state.
#[derive(Clone)]
pub(crate) struct Cluster(Rc<Shared>);

struct Shared {
    context: ClientContext,
    settings: CommonSettings,
    /// The SASL layer of `context.network`, if there is one.
    login: Option<Arc<SaslNetwork>>,
    view: RefCell<ClusterView>,
    /// Counts metadata refreshes, so that a caller that waited for one can skip its own.
    refreshes: Cell<u64>,
    /// Held during a metadata refresh, so that only one is in flight.
    refresh_lock: tokio::sync::Mutex<()>,
    connectors: RefCell<BTreeMap<(Purpose, String, u16), Connector>>,
    connections_made: Arc<AtomicU64>,
    /// Rotates the broker that is tried first for requests that any broker can serve.
    rotation: Cell<usize>,
}

/// Selects one of several connections to a broker. A broker responds in order on each connection,
/// so requests that can block for a long time get their own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Purpose {
    /// Requests that the broker responds to promptly.
    General,
    /// Fetch requests, which wait for records.
    Fetch,
    /// Group membership requests, which can wait for other members.
    Group,
    /// Requests to the schema registry, which can wait for the leader of its topic.
    Registry,
}

/// The key type of a FindCoordinator request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CoordinatorType {
    /// A consumer group.
    Group = 0,
    /// A transactional id.
    Transaction = 1,
}

/// The topics to include in a Metadata request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Topics {
    All,
    Named {
        names: Vec<String>,
        /// Whether the broker may auto-create missing topics.
        create: bool,
    },
}

impl Cluster {
    /// Creates the state for use on the current thread. Connections are opened lazily.
    pub(crate) fn new(mut context: ClientContext, settings: CommonSettings) -> Cluster {
        let login = context.logging_in(&settings);
        if let Some(login) = &login {
            context.network = Arc::<SaslNetwork>::clone(login);
        }
        let connections_made = Arc::default();
        context.network = Arc::new(CountingNetwork {
            inner: context.network,
            connections: Arc::clone(&connections_made),
        });
        Cluster(Rc::new(Shared {
            context,
            connections_made,
            settings,
            login,
            view: RefCell::default(),
            refreshes: Cell::new(0),
            refresh_lock: tokio::sync::Mutex::default(),
            connectors: RefCell::default(),
            rotation: Cell::new(0),
        }))
    }

    pub(crate) fn settings(&self) -> &CommonSettings {
        &self.0.settings
    }

    pub(crate) fn connections_made(&self) -> u64 {
        self.0.connections_made.load(Ordering::Relaxed)
    }

    pub(crate) fn random(&self) -> [u8; 16] {
        (self.0.context.random)()
    }

    /// Returns the cached metadata.
    pub(crate) fn view(&self) -> Ref<'_, ClusterView> {
        self.0.view.borrow()
    }

    /// Updates the cached metadata, for example with a leader hint from a response.
    pub(crate) fn update_view<T>(&self, change: impl FnOnce(&mut ClusterView) -> T) -> T {
        change(&mut self.0.view.borrow_mut())
    }

    /// Returns an exponential backoff that ends at `deadline`.
    pub(crate) fn retry(&self, deadline: Instant) -> Retry {
        let settings = &self.0.settings;
        Retry {
            deadline,
            backoff: settings.retry_backoff,
            backoff_max: settings.retry_backoff_max,
        }
    }

    /// Sends a request to a broker once. `build` creates the request for the negotiated version.
    pub(crate) async fn send<R>(
        &self,
        broker: BrokerId,
        timeout: Duration,
        build: impl FnOnce(i16) -> R + Send + 'static,
    ) -> Result<R::Response, CallError>
    where
        R: RequestResponsePair,
    {
        send(&self.connector(broker)?, timeout, build).await
    }

    /// Returns the default connection to a broker.
    pub(crate) fn connector(&self, broker: BrokerId) -> Result<Connector, CallError> {
        self.connector_for(broker, Purpose::General)
    }

    /// Returns the connection to a broker for `purpose`.
    pub(crate) fn connector_for(
        &self,
        broker: BrokerId,
        purpose: Purpose,
    ) -> Result<Connector, CallError> {
        let view = self.view();
        let node = view.brokers.get(&broker);
        let unknown = || CallError::NotSent(format!("broker {broker} is not in the cluster"));
        let node = node.ok_or_else(unknown)?;
        Ok(self.connector_to(purpose, &node.host, node.port))
    }

    /// Returns the connection to an address, creating it on first use.
    pub(crate) fn connector_to(&self, purpose: Purpose, host: &str, port: u16) -> Connector {
        let mut connectors = self.0.connectors.borrow_mut();
        let connector = connectors.entry((purpose, host.to_owned(), port));
        connector
            .or_insert_with(|| self.new_connector(host, port))
            .clone()
    }

    /// Returns a connection that only the caller uses.
    pub(crate) fn new_connector(&self, host: &str, port: u16) -> Connector {
        let Shared {
            context, settings, ..
        } = &*self.0;
        let options = ConnectorOptions {
            client_id: settings.client_id.clone(),
            connect_timeout: settings.connect_timeout,
            request_timeout: settings.request_timeout,
            idle: settings.idle,
            backoff: settings.reconnect_backoff,
            backoff_max: settings.reconnect_backoff_max,
            requests_in_flight_max: settings.requests_in_flight_max,
            request_bytes_max: settings.request_bytes_max,
            response_bytes_max: settings.response_bytes_max,
            ..ConnectorOptions::default()
        };
        let network = Arc::clone(&context.network);
        Connector::start(network, host, port, options, Arc::clone(&context.random))
    }

    /// Sends a read-only request to one broker after another until one responds or the deadline
    /// passes.
    pub(crate) async fn send_to_any<R>(
        &self,
        deadline: Instant,
        build: impl FnOnce(i16) -> R + Clone + Send + 'static,
    ) -> Result<R::Response, ClientError>
    where
        R: RequestResponsePair,
    {
        let mut retry = self.retry(deadline);
        let mut tried = String::new();
        loop {
            let mut failures = Vec::new();
            let mut candidates = self.candidates().into_iter();
            while let Some((host, port)) = candidates.next() {
                // A broker that hangs must leave time for the others.
                let share = if candidates.len() > 0 { 2 } else { 1 };
                let timeout = (retry.remaining() / share).min(self.0.settings.request_timeout);
                let connector = self.connector_to(Purpose::General, &host, port);
                let versions = versions_of::<R>();
                match exchange(&connector, versions, timeout, build.clone()).await {
                    Ok(response) => {
                        let response = decode_answer(response.body, response.version);
                        return response.map_err(|error| ClientError::Undecided(error.to_string()));
                    }
                    Err(CallError::NotSent(why) | CallError::OutcomeUnknown(why)) => {
                        self.rotate();
                        failures.push(failure(&host, port, why));
                    }
                    Err(error) => return Err(error.into()),
                }
                if retry.remaining().is_zero() {
                    break;
                }
            }
            self.check_authentication()?;
            // An attempt that the deadline cut short would hide the cause of the earlier failures.
            if tried.is_empty() || !retry.remaining().is_zero() {
                tried = failures.join("; ");
            }
            if !retry.wait().await {
                let reason = format!("timed out waiting for a response from any broker ({tried})");
                return Err(ClientError::Unreachable(reason));
            }
        }
    }

    /// Fails if a broker rejected the last login. Called when no broker could be used, to end the
    /// retries.
    pub(crate) fn check_authentication(&self) -> Result<(), ClientError> {
        let Some(login) = &self.0.login else {
            return Ok(());
        };
        match self
            .candidates()
            .into_iter()
            .find_map(|(host, port)| login.rejection(&host, port))
        {
            None => Ok(()),
            message => Err(ClientError::Refused {
                code: ErrorCode::SaslAuthenticationFailed,
                message,
            }),
        }
    }

    /// Moves the first of the [`Self::candidates`] to the end, after it has failed.
    pub(crate) fn rotate(&self) {
        self.0.rotation.set(self.0.rotation.get().wrapping_add(1));
    }

    /// Returns the addresses to try: the known brokers, then the bootstrap servers (KIP-899).
    pub(crate) fn candidates(&self) -> Vec<(String, u16)> {
        let view = self.view();
        let mut all: Vec<_> = view
            .brokers
            .values()
            .map(|node| (node.host.clone(), node.port))
            .collect();
        for server in &self.0.settings.bootstrap {
            if !all.contains(server) {
                all.push(server.clone());
            }
        }
        // Apache Kafka's controllers accept changes only at the active one.
        let active = view
            .controller
            .filter(|_| self.0.settings.is_to_controllers);
        if let Some(at) = view.brokers.keys().position(|id| Some(*id) == active) {
            all.rotate_left(at);
        }
        // Rotate past the brokers that failed, so that the next request does not wait for them
        // first.
        let rotation = self.0.rotation.get() % all.len().max(1);
        all.rotate_left(rotation);
        all
    }

    /// Refreshes the metadata of the brokers and of `topics`. Per-topic errors are stored in the
    /// view.
    pub(crate) async fn update_metadata(
        &self,
        topics: Topics,
        deadline: Instant,
    ) -> Result<(), ClientError> {
        let refreshes = self.0.refreshes.get();
        let refresh_lock = timeout_at(deadline, self.0.refresh_lock.lock()).await;
        let timed_out =
            |_| ClientError::Unreachable("timed out waiting for cluster metadata".to_owned());
        let _refreshing = refresh_lock.map_err(timed_out)?;
        if self.0.refreshes.get() != refreshes && self.has_leaders(&topics) {
            return Ok(());
        }
        if self.0.settings.is_to_controllers {
            return self.update_controllers(&topics, deadline).await;
        }
        let is_complete = topics == Topics::All;
        let response = self
            .send_to_any(deadline, |_| metadata_request(topics))
            .await?;
        ClientError::check_response(response.error_code, None)?;
        self.0
            .view
            .borrow_mut()
            .update_metadata(response, is_complete);
        self.0.refreshes.set(self.0.refreshes.get() + 1);
        self.close_stale_connections();
        Ok(())
    }

    /// Refreshes the controllers, which take the place of the brokers in the view (KIP-919).
    async fn update_controllers(
        &self,
        topics: &Topics,
        deadline: Instant,
    ) -> Result<(), ClientError> {
        if !matches!(topics, Topics::Named { names, .. } if names.is_empty()) {
            let reason = "controllers do not serve topic metadata; connect to a broker";
            return Err(ClientError::Invalid(reason.to_owned()));
        }
        let request = self.describe_cluster_request();
        let response = self.send_to_any(deadline, |_| request).await?;
        ClientError::check_response(response.error_code, response.error_message.as_deref())?;
        self.update_view(|view| view.update_controllers(response));
        self.0.rotation.set(0);
        self.close_stale_connections();
        Ok(())
    }

    /// Returns a request for the nodes to which this client connects: brokers or controllers.
    pub(crate) fn describe_cluster_request(&self) -> DescribeClusterRequest {
        let mut request = DescribeClusterRequest::default();
        if self.0.settings.is_to_controllers {
            request.endpoint_type = CONTROLLER_ENDPOINTS;
        }
        request
    }

    /// Closes the connections to addresses that belong to neither a broker nor a bootstrap server.
    fn close_stale_connections(&self) {
        let view = self.view();
        let bootstrap = &self.0.settings.bootstrap;
        let mut connectors = self.0.connectors.borrow_mut();
        connectors.retain(|(_, host, port), _| {
            view.brokers
                .values()
                .any(|node| node.host == *host && node.port == *port)
                || bootstrap.iter().any(|(h, p)| h == host && p == port)
        });
    }

    /// Returns whether the cache has a leader for every partition of `topics`.
    fn has_leaders(&self, topics: &Topics) -> bool {
        let view = self.view();
        match topics {
            Topics::All => false,
            Topics::Named { names, .. } => names.iter().all(|name| {
                let topic = view.topics.get(name);
                topic.is_some_and(|topic| topic.partitions.values().all(|p| p.leader.is_some()))
            }),
        }
    }

    /// Returns the leader of a partition, refreshing the metadata until there is one or the
    /// deadline passes.
    pub(crate) async fn leader(
        &self,
        topic: &str,
        partition: i32,
        deadline: Instant,
    ) -> Result<(BrokerId, LeaderEpoch), ClientError> {
        let mut retry = self.retry(deadline);
        loop {
            if let Some(leader) = self.view().leader(topic, partition) {
                return Ok(leader);
            }
            let names = vec![topic.to_owned()];
            let topics = Topics::Named {
                names,
                create: false,
            };
            self.update_metadata(topics, deadline).await?;
            if self.view().leader(topic, partition).is_none() {
                let error = self.no_leader_error(topic, partition);
                if !error.is_retriable() || !retry.wait().await {
                    let message = Some(format!("{topic}-{partition}: {}", error.message()));
                    return Err(ClientError::Refused {
                        code: error,
                        message,
                    });
                }
            }
        }
    }

    /// Returns the error code that explains why the cache has no leader for a partition.
    pub(crate) fn no_leader_error(&self, topic: &str, partition: i32) -> ErrorCode {
        let view = self.view();
        let Some(topic) = view.topics.get(topic) else {
            return ErrorCode::UnknownTopicOrPartition;
        };
        let partition = topic.partitions.get(&partition);
        let error = partition.map_or(ErrorCode::UnknownTopicOrPartition, |found| found.error);
        match (topic.error, error) {
            (ErrorCode::None, ErrorCode::None) => ErrorCode::LeaderNotAvailable,
            (ErrorCode::None, error) => error,
            (error, _) => error,
        }
    }

    /// Finds the coordinator of a group or transactional id, retrying until there is one or the
    /// deadline passes.
    pub(crate) async fn coordinator(
        &self,
        coordinator_type: CoordinatorType,
        key: &str,
        deadline: Instant,
    ) -> Result<BrokerId, ClientError> {
        let mut retry = self.retry(deadline);
        loop {
            let owned_key = key.to_owned();
            let build = move |version| coordinator_request(coordinator_type, &owned_key, version);
            let response = self.send_to_any(deadline, build).await?;
            let (code, message, id, host, port) = match response.coordinators.into_iter().next() {
                Some(found) => (
                    found.error_code,
                    found.error_message,
                    found.node_id,
                    found.host,
                    found.port,
                ),
                None => (
                    response.error_code,
                    response.error_message,
                    response.node_id,
                    response.host,
                    response.port,
                ),
            };
            match ClientError::check_response(code, message.as_deref()) {
                Ok(()) => {
                    let id = BrokerId(id);
                    let port = u16::try_from(port).unwrap_or_default();
                    let node = Node {
                        host: host.to_string(),
                        port,
                        rack: None,
                    };
                    self.update_view(|view| view.update_broker(id, node));
                    return Ok(id);
                }
                Err(error) if error.is_retriable() && retry.wait().await => {}
                Err(error) => return Err(error),
            }
        }
    }
}

/// An exponential backoff with a deadline.
#[derive(Debug)]
pub(crate) struct Retry {
    deadline: Instant,
    backoff: Duration,
    backoff_max: Duration,
}

impl Retry {
    /// Returns the time left until the deadline.
    pub(crate) fn remaining(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    /// Sleeps until the next attempt. Returns `false` immediately if that would be after the
    /// deadline.
    pub(crate) async fn wait(&mut self) -> bool {
        if self.remaining() <= self.backoff {
            return false;
        }
        sleep(self.backoff).await;
        self.backoff = (self.backoff * 2).min(self.backoff_max);
        true
    }
}

/// Prefixes an error message with the broker's address unless it already contains it.
pub(crate) fn failure(host: &str, port: u16, why: String) -> String {
    let address = format!("{host}:{port}");
    if why.contains(&address) {
        why
    } else {
        format!("{address}: {why}")
    }
}

/// Sends a request once. `build` creates the request for the negotiated version.
pub(crate) async fn send<R>(
    connector: &Connector,
    timeout: Duration,
    build: impl FnOnce(i16) -> R + Send + 'static,
) -> Result<R::Response, CallError>
where
    R: RequestResponsePair,
{
    send_with_versions(connector, versions_of::<R>(), timeout, build).await
}

fn versions_of<R: Request>() -> (i16, i16) {
    supported_versions(R::API_KEY.value()).unwrap_or_default()
}

/// Like [`send`], but restricted to an inclusive range of versions.
pub(crate) async fn send_with_versions<R>(
    connector: &Connector,
    versions: (i16, i16),
    timeout: Duration,
    build: impl FnOnce(i16) -> R + Send + 'static,
) -> Result<R::Response, CallError>
where
    R: RequestResponsePair,
{
    let response = exchange(connector, versions, timeout, build).await?;
    decode_answer(response.body, response.version)
        .map_err(|error| CallError::OutcomeUnknown(error.to_string()))
}

async fn exchange<R: Request>(
    connector: &Connector,
    versions: (i16, i16),
    timeout: Duration,
    build: impl FnOnce(i16) -> R + Send + 'static,
) -> Result<EncodedResponse, CallError> {
    let request = EncodedRequest {
        api_key: <R as Request>::API_KEY.value(),
        versions,
        bytes: 0,
        body: Box::new(move |version| Ok(vec![encode_request_body(&build(version), version)?])),
    };
    connector.send_encoded(request, timeout).await
}

pub(crate) fn metadata_request(topics: Topics) -> MetadataRequest {
    let (topics, create) = match topics {
        Topics::All => (None, false),
        Topics::Named { names, create } => (Some(names), create),
    };
    let topic = |name: String| {
        message!(MetadataRequestTopic {
            name: Some(name.as_str().into())
        })
    };
    message!(MetadataRequest {
        topics: topics.map(|names| names.into_iter().map(topic).collect()),
        allow_auto_topic_creation: create,
    })
}

fn coordinator_request(
    coordinator_type: CoordinatorType,
    key: &str,
    version: i16,
) -> FindCoordinatorRequest {
    let key_type = coordinator_type as i8;
    if version >= COORDINATOR_KEYS_FROM {
        message!(FindCoordinatorRequest {
            key_type: key_type,
            coordinator_keys: vec![key.into()],
        })
    } else {
        message!(FindCoordinatorRequest {
            key_type: key_type,
            key: key.into()
        })
    }
}
