//! A client's way to the brokers of a cluster: a connection to each, and who is to be asked.
//!
//! Each producer, consumer and admin client has one, on its thread. Questions go to any broker until one answers;
//! what changes something is sent once, and its caller decides what an unknown outcome means. Invariant:
//! every wait ends by the caller's deadline.

mod actor;
mod list_offsets;
mod view;

use std::cell::{Cell, Ref, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

pub(crate) use self::actor::ClusterHandle;
pub(crate) use self::list_offsets::{FoundOffsets, OffsetSpec, list_offsets};
pub(crate) use self::view::{ClusterView, Node, TopicView};
use super::settings::CommonSettings;
use super::{ClientError, Place};
use milena_net::LoggingIn;
use milena_net::connector::{
    CallError, Connector, ConnectorOptions, EncodedAnswer, EncodedRequest,
};
use milena_wire::message;
use milena_wire::model::{BrokerId, ErrorCode, LeaderEpoch};
use milena_wire::protocol::messages::metadata_request::MetadataRequestTopic;
use milena_wire::protocol::messages::{
    FindCoordinatorRequest, MetadataRequest, Request, RequestResponsePair,
};
use milena_wire::protocol::{decode_answer, encode_body, supported_versions};

/// From this version on FindCoordinator asks for several at once.
const COORDINATOR_KEYS_FROM: i16 = 4;

/// See the module. Clones are the same.
#[derive(Clone)]
pub(crate) struct Cluster(Rc<Shared>);

struct Shared {
    place: Place,
    settings: CommonSettings,
    /// The SASL layer of `place.network`, if there is one.
    login: Option<Arc<LoggingIn>>,
    view: RefCell<ClusterView>,
    /// How often the view was learnt, so that nobody asks for what just came.
    learnt: Cell<u64>,
    asking: tokio::sync::Mutex<()>,
    connectors: RefCell<BTreeMap<(Purpose, String, u16), Connector>>,
    /// Whose turn it is to be asked what anybody knows.
    turn: Cell<usize>,
}

/// What a connection is for. A broker answers one request after the other, so whatever may wait there for
/// long has a connection of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Purpose {
    /// Everything that is answered at once.
    Questions,
    /// Fetches, which wait for records.
    Fetch,
    /// Joining a group, which waits for its other members.
    Group,
}

/// What a coordinator coordinates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Coordinated {
    /// A consumer group.
    Group = 0,
    /// A transactional id.
    Transaction = 1,
}

/// Which topics are asked about.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Topics {
    /// All there are.
    All,
    /// These; they are made if `create` says so and the brokers do that.
    Named {
        /// Their names.
        names: Vec<String>,
        /// Whether one that is missing may be made.
        create: bool,
    },
}

impl Cluster {
    /// Nothing is connected yet. Lives on this thread.
    pub(crate) fn new(mut place: Place, settings: CommonSettings) -> Cluster {
        let login = settings.login.clone().map(|login| {
            let random = Arc::clone(&place.random);
            let network = LoggingIn::over(Arc::clone(&place.network), login, random);
            Arc::new(network.with_issuer_network(Arc::clone(&place.issuer_network)))
        });
        if let Some(login) = &login {
            place.network = Arc::<LoggingIn>::clone(login);
        }
        Cluster(Rc::new(Shared {
            place,
            settings,
            login,
            view: RefCell::default(),
            learnt: Cell::new(0),
            asking: tokio::sync::Mutex::default(),
            connectors: RefCell::default(),
            turn: Cell::new(0),
        }))
    }

    /// What every client is told.
    pub(crate) fn settings(&self) -> &CommonSettings {
        &self.0.settings
    }

    /// Random bytes.
    pub(crate) fn random(&self) -> [u8; 16] {
        (self.0.place.random)()
    }

    /// What is known now.
    pub(crate) fn view(&self) -> Ref<'_, ClusterView> {
        self.0.view.borrow()
    }

    /// Notes something that an answer said.
    pub(crate) fn change_view<T>(&self, change: impl FnOnce(&mut ClusterView) -> T) -> T {
        change(&mut self.0.view.borrow_mut())
    }

    /// The pauses between attempts.
    pub(crate) fn retry(&self, deadline: Instant) -> Retry {
        let settings = &self.0.settings;
        Retry {
            deadline,
            pause: settings.retry_backoff,
            pause_max: settings.retry_backoff_max,
        }
    }

    /// Sends a request to a broker once. `build` makes it for the version that both know.
    pub(crate) async fn ask<R>(
        &self,
        broker: BrokerId,
        timeout: Duration,
        build: impl FnOnce(i16) -> R + Send + 'static,
    ) -> Result<R::Response, CallError>
    where
        R: RequestResponsePair,
    {
        ask(&self.connector(broker)?, timeout, build).await
    }

    /// The connection to a broker.
    pub(crate) fn connector(&self, broker: BrokerId) -> Result<Connector, CallError> {
        self.connector_for(broker, Purpose::Questions)
    }

    /// The connection to a broker for this purpose.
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

    /// The connection to an address.
    pub(crate) fn connector_to(&self, purpose: Purpose, host: &str, port: u16) -> Connector {
        let Shared {
            place, settings, ..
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
            ..ConnectorOptions::default()
        };
        let mut connectors = self.0.connectors.borrow_mut();
        let connector = connectors.entry((purpose, host.to_owned(), port));
        let start = || {
            let (network, random) = (Arc::clone(&place.network), Arc::clone(&place.random));
            Connector::start(network, host, port, options, random)
        };
        connector.or_insert_with(start).clone()
    }

    /// Asks any broker, one after the other until one answers. For questions, which change nothing.
    pub(crate) async fn ask_any<R>(
        &self,
        deadline: Instant,
        build: impl FnOnce(i16) -> R + Clone + Send + 'static,
    ) -> Result<R::Response, ClientError>
    where
        R: RequestResponsePair,
    {
        let mut retry = self.retry(deadline);
        loop {
            let mut failures = Vec::new();
            for (host, port) in self.candidates() {
                let timeout = retry.rest().min(self.0.settings.request_timeout);
                let connector = self.connector_to(Purpose::Questions, &host, port);
                let versions = versions_of::<R>();
                match exchange(&connector, versions, timeout, build.clone()).await {
                    Ok(answer) => {
                        let answer = decode_answer(answer.body, answer.version);
                        return answer.map_err(|error| ClientError::Undecided(error.to_string()));
                    }
                    Err(CallError::NotSent(why) | CallError::OutcomeUnknown(why)) => {
                        self.0.turn.set(self.0.turn.get().wrapping_add(1));
                        failures.push(failure(&host, port, why));
                    }
                    Err(error) => return Err(error.into()),
                }
                if retry.rest().is_zero() {
                    break;
                }
            }
            self.check_authentication()?;
            if !retry.wait().await {
                let tried = failures.join("; ");
                let reason = format!("no broker answered in time ({tried})");
                return Err(ClientError::Unreachable(reason));
            }
        }
    }

    /// Fails if a broker rejected the last login. Called when no broker could be used, to end the retries.
    pub(crate) fn check_authentication(&self) -> Result<(), ClientError> {
        let Some(login) = &self.0.login else {
            return Ok(());
        };
        let mut candidates = self.candidates().into_iter();
        match candidates.find_map(|(host, port)| login.rejection(&host, port)) {
            None => Ok(()),
            message => Err(ClientError::Refused {
                code: ErrorCode::SaslAuthenticationFailed,
                message,
            }),
        }
    }

    /// Whom to ask, in this order: the brokers that are known, then those the client began with
    /// (KIP-899).
    pub(crate) fn candidates(&self) -> Vec<(String, u16)> {
        let view = self.view();
        let known = view.brokers.values();
        let mut all: Vec<_> = known.map(|node| (node.host.clone(), node.port)).collect();
        for server in &self.0.settings.bootstrap {
            if !all.contains(server) {
                all.push(server.clone());
            }
        }
        // Whoever did not answer last time is not waited for again first.
        let turn = self.0.turn.get() % all.len().max(1);
        all.rotate_left(turn);
        all
    }

    /// Learns the brokers and these topics anew. An error of a single topic is in the view.
    pub(crate) async fn learn(&self, topics: Topics, deadline: Instant) -> Result<(), ClientError> {
        let learnt = self.0.learnt.get();
        let asking = timeout_at(deadline, self.0.asking.lock()).await;
        let busy = |_| ClientError::Unreachable("no broker has answered in time".to_owned());
        let _asking = asking.map_err(busy)?;
        if self.0.learnt.get() != learnt && self.knows(&topics) {
            return Ok(());
        }
        let about_all = topics == Topics::All;
        let answer = self.ask_any(deadline, |_| metadata_request(topics)).await?;
        ClientError::of_answer(answer.error_code, None)?;
        self.0.view.borrow_mut().learn(answer, about_all);
        self.0.learnt.set(self.0.learnt.get() + 1);
        self.forget_connections();
        Ok(())
    }

    /// Ends the connections to addresses that no broker has any more.
    fn forget_connections(&self) {
        let (view, bootstrap) = (self.view(), &self.0.settings.bootstrap);
        let mut connectors = self.0.connectors.borrow_mut();
        connectors.retain(|(_, host, port), _| {
            let mut known = view.brokers.values();
            known.any(|node| node.host == *host && node.port == *port)
                || bootstrap.iter().any(|(h, p)| h == host && p == port)
        });
    }

    /// Whether there is nothing to be asked about topics that somebody else has just asked about.
    fn knows(&self, topics: &Topics) -> bool {
        let view = self.view();
        match topics {
            Topics::All => false,
            Topics::Named { names, .. } => names.iter().all(|name| {
                let topic = view.topics.get(name);
                topic.is_some_and(|topic| topic.partitions.values().all(|p| p.leader.is_some()))
            }),
        }
    }

    /// Who leads a partition; waits until somebody does.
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
            self.learn(topics, deadline).await?;
            if self.view().leader(topic, partition).is_none() {
                let error = self.why_no_leader(topic, partition);
                if !super::error::is_retriable(error) || !retry.wait().await {
                    let message = Some(format!("{topic}-{partition}: {}", error.message()));
                    return Err(ClientError::Refused {
                        code: error,
                        message,
                    });
                }
            }
        }
    }

    /// Why a partition has no leader, as far as is known.
    pub(crate) fn why_no_leader(&self, topic: &str, partition: i32) -> ErrorCode {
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

    /// The broker that coordinates a group or a transactional id; waits until there is one.
    pub(crate) async fn coordinator(
        &self,
        coordinated: Coordinated,
        key: &str,
        deadline: Instant,
    ) -> Result<BrokerId, ClientError> {
        let mut retry = self.retry(deadline);
        loop {
            let asked = key.to_owned();
            let build = move |version| coordinator_request(coordinated, &asked, version);
            let answer = self.ask_any(deadline, build).await?;
            let (mut code, mut message) = (answer.error_code, answer.error_message);
            let (mut id, mut host, mut port) = (answer.node_id, answer.host, answer.port);
            if let Some(found) = answer.coordinators.into_iter().next() {
                (code, message) = (found.error_code, found.error_message);
                (id, host, port) = (found.node_id, found.host, found.port);
            }
            match ClientError::of_answer(code, message.as_deref()) {
                Ok(()) => {
                    let id = BrokerId(id);
                    let port = u16::try_from(port).unwrap_or_default();
                    let node = Node {
                        host: host.to_string(),
                        port,
                        rack: None,
                    };
                    self.change_view(|view| view.note_broker(id, node));
                    return Ok(id);
                }
                Err(error) if error.is_retriable() && retry.wait().await => {}
                Err(error) => return Err(error),
            }
        }
    }
}

/// Pauses between attempts, each twice as long as the last, until a deadline.
#[derive(Debug)]
pub(crate) struct Retry {
    deadline: Instant,
    pause: Duration,
    pause_max: Duration,
}

impl Retry {
    /// How much time is left.
    pub(crate) fn rest(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    /// Waits until the next attempt; false, at once, if the deadline comes first.
    pub(crate) async fn wait(&mut self) -> bool {
        if self.rest() <= self.pause {
            return false;
        }
        sleep(self.pause).await;
        self.pause = (self.pause * 2).min(self.pause_max);
        true
    }
}

/// Why a broker did not answer, with its address.
pub(crate) fn failure(host: &str, port: u16, why: String) -> String {
    let address = format!("{host}:{port}");
    match why.contains(&address) {
        true => why,
        false => format!("{address}: {why}"),
    }
}

/// Sends a request once. `build` makes it for the version that both ends know.
pub(crate) async fn ask<R>(
    connector: &Connector,
    timeout: Duration,
    build: impl FnOnce(i16) -> R + Send + 'static,
) -> Result<R::Response, CallError>
where
    R: RequestResponsePair,
{
    ask_within(connector, versions_of::<R>(), timeout, build).await
}

fn versions_of<R: Request>() -> (i16, i16) {
    supported_versions(R::API_KEY.value()).unwrap_or_default()
}

/// The same, with a lowest and a highest version.
pub(crate) async fn ask_within<R>(
    connector: &Connector,
    versions: (i16, i16),
    timeout: Duration,
    build: impl FnOnce(i16) -> R + Send + 'static,
) -> Result<R::Response, CallError>
where
    R: RequestResponsePair,
{
    let answer = exchange(connector, versions, timeout, build).await?;
    decode_answer(answer.body, answer.version)
        .map_err(|error| CallError::OutcomeUnknown(error.to_string()))
}

async fn exchange<R: Request>(
    connector: &Connector,
    versions: (i16, i16),
    timeout: Duration,
    build: impl FnOnce(i16) -> R + Send + 'static,
) -> Result<EncodedAnswer, CallError> {
    let request = EncodedRequest {
        api_key: <R as Request>::API_KEY.value(),
        versions,
        bytes: 0,
        body: Box::new(move |version| Ok(vec![encode_body(&build(version), version)?])),
    };
    connector.send_encoded(request, timeout).await
}

fn metadata_request(topics: Topics) -> MetadataRequest {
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
    coordinated: Coordinated,
    key: &str,
    version: i16,
) -> FindCoordinatorRequest {
    let key_type = coordinated as i8;
    match version >= COORDINATOR_KEYS_FROM {
        true => message!(FindCoordinatorRequest {
            key_type: key_type,
            coordinator_keys: vec![key.into()],
        }),
        false => message!(FindCoordinatorRequest {
            key_type: key_type,
            key: key.into()
        }),
    }
}
