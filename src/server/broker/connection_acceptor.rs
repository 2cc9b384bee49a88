//! The connection acceptors, one per data arbiter, which start an actor for each accepted
//! connection.
//!
//! An acceptor holds what the connections of its arbiter share: the request handlers' gateway, the
//! connection limits and the memory credits. A connection can [move](milena_api::affinity) to
//! another acceptor between two requests.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use actix::WeakAddr;
use actix::prelude::*;
use arc_swap::ArcSwap;

use super::tls::{ChangedListeners, Tls};
use crate::embedding::InProcessConnection;

use crate::monitoring::{EndOffsetsOfNode, Reporter};
use milena_actors::control_plane::ControllerRequest;
use milena_actors::groups::router::GroupRouter;
use milena_actors::log_dir::assignment::LogDirs;
use milena_actors::mover::Mover;
use milena_actors::partition::host::PartitionRouter;
use milena_actors::partition::settings::SettingsSource;
use milena_actors::runtime::clock::Clock;
use milena_actors::runtime::compute_threads::ComputeThreads;
use milena_actors::runtime::connection::{ConnectionActor, Opening};
use milena_actors::runtime::majority_time::MajorityTime;
use milena_actors::runtime::panic_watch::{OnPanic, PanicWatch};
use milena_actors::runtime::placement::Placement;
use milena_actors::schema_log::SchemaLog;
use milena_actors::transactions::router::TransactionRouter;
use milena_api::affinity::ThreadLoads;
use milena_api::authorization::Authorization;
use milena_api::client_metrics::ClientMetrics;
use milena_api::cold_read_limits::ColdReadLimits;
use milena_api::connection::Connection;
use milena_api::controller_listener::GatewaySource;
use milena_api::data_path::{DataLimits, DataPath};
use milena_api::description_turns::DescriptionTurns;
use milena_api::dispatch::{Dispatcher, MovedDispatcher};
use milena_api::faults::{ConnectionFaults, NodeFaults};
use milena_api::fetch_session::FetchSessions;
use milena_api::gateway::{
    Controller, Directories, Gateway, Groups, Levels, QuorumState, ShareDelivery, ShareStateAccess,
    StaticConfig, Transactions,
};
use milena_api::growth_memory::GrowthMemory;
use milena_api::registry_link::RegistryLink;
use milena_api::sasl::{Authenticated, Authenticator, ClusterUsers, MovedLogin, TokenKeys};
use milena_api::table::request_times;
use milena_api::throttling::ClientQuotas;
use milena_config::ServerConfig;
use milena_metadata::Image;
use milena_net::listener::{Accepted, Listener};
use milena_net::tls::TlsAcceptor;
use milena_net::{
    ConnectionContext, ConnectionLimits, ConnectionQuota, ConnectionSlot, Credits, QuotaLimits,
    Shutdown, Suspended, Transport, WaitingBytes,
};
use milena_quorum::metadata::GetPartitionChanges;
use milena_quorum::raft::{ChangeMember, QuorumStatus};
use milena_security::sasl::Rules;
use milena_storage::ProducerMemory;
use milena_telemetry::audit::AuditLog;
use milena_telemetry::connection_metrics::ConnectionMetrics;
use milena_telemetry::log_levels::LogLevels;
use milena_telemetry::metrics::Metrics;
use milena_telemetry::warnings::RateLimitedWarnings;
use milena_wire::CollectTree as _;

/// The timeout of a request to a partition actor.
const PARTITION_TIMEOUT: Duration = Duration::from_secs(30);
const NEVER: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);

/// The dependencies of a connection acceptor, which are sent to its arbiter.
#[derive(Clone)]
pub(super) struct AcceptorParts {
    pub(super) image: Arc<ArcSwap<Image>>,
    pub(super) facts: Arc<StaticConfig>,
    pub(super) authorization: Option<Arc<Authorization>>,
    pub(super) audit: AuditLog,
    pub(super) quotas: Arc<ClientQuotas>,
    pub(super) client_metrics: Arc<ClientMetrics>,
    pub(super) controller: Recipient<ControllerRequest>,
    pub(super) quorum: Recipient<QuorumStatus>,
    pub(super) members: Recipient<ChangeMember>,
    pub(super) metadata: Recipient<GetPartitionChanges>,
    pub(super) reporter: Reporter,
    pub(super) log_dirs: Arc<LogDirs>,
    pub(super) mover: Addr<Mover>,
    pub(super) log_levels: Option<Arc<LogLevels>>,
    pub(super) tls: Arc<Tls>,
    pub(super) router: PartitionRouter,
    pub(super) groups: GroupRouter,
    pub(super) transactions: TransactionRouter,
    pub(super) share_state: ShareStateAccess,
    pub(super) schema_log: SchemaLog,
    pub(super) registry: Option<Arc<RegistryLink>>,
    pub(super) shares: ShareDelivery,
    pub(super) clock: Clock,
    pub(super) majority_time: MajorityTime,
    pub(super) limits: DataLimits,
    pub(super) settings: SettingsSource,
    pub(super) sessions_max: usize,
    /// The maximum number of partitions in all fetch sessions of one arbiter.
    pub(super) session_partitions_max: usize,
    pub(super) random: Arc<dyn Fn() -> [u8; 16] + Send + Sync>,
    pub(super) context: ConnectionContext,
    pub(super) descriptions: DescriptionTurns,
    pub(super) growth: GrowthMemory,
    pub(super) producer_memory: Arc<ProducerMemory>,
    pub(super) cold_reads: ColdReadLimits,
    pub(super) loads: ThreadLoads,
    pub(super) compute: ComputeThreads,
    pub(super) metrics: Metrics,
    pub(super) on_panic: OnPanic,
    /// The SASL rules of each listener that requires SASL.
    pub(super) sasl: BTreeMap<String, Arc<Rules>>,
    /// The OAUTHBEARER keys of each listener that accepts tokens.
    pub(super) token_keys: BTreeMap<String, Arc<TokenKeys>>,
    pub(super) faults: Option<NodeFaults>,
}

pub(super) fn data_limits(config: &ServerConfig) -> DataLimits {
    DataLimits {
        decompressed_bytes_max: usize::try_from(config.limits.decompressed_bytes_max)
            .unwrap_or(usize::MAX),
        buffer_bytes_max: config.memory().buffer_bytes(),
        request_elements_max: config.memory().request_elements(),
        sendfile_bytes_min: config.engine.sendfile_bytes_min,
        fetch_bytes_max: config.limits.fetch_bytes_max,
        query_timeout: PARTITION_TIMEOUT,
    }
}

pub(super) fn context(
    config: &ServerConfig,
    shutdown: Shutdown,
    metrics: ConnectionMetrics,
) -> ConnectionContext {
    let limits = &config.limits;
    let bytes = |bytes: u64| usize::try_from(bytes).unwrap_or(usize::MAX);
    ConnectionContext {
        limits: Arc::new(ConnectionLimits {
            frame_bytes_max: limits.request_bytes_max,
            requests_in_flight_max: limits.requests_per_connection_max,
            bytes_in_flight_max: bytes(limits.request_bytes_per_connection_max),
            idle: limits
                .connection_idle_ms_max
                .map_or(NEVER, Duration::from_millis),
            frame_stall: Duration::from_millis(limits.frame_stall_ms_max),
            write_stall: Duration::from_millis(limits.write_stall_ms_max),
            login: Duration::from_millis(limits.authentication_ms_max),
            slow_request: config
                .monitoring
                .slow_request_ms
                .map_or(Duration::MAX, Duration::from_millis),
            ..ConnectionLimits::default()
        }),
        credits: limits
            .queued_request_bytes_max
            .map_or_else(Credits::unlimited, |max| Credits::new(bytes(max))),
        waiting: WaitingBytes::new(limits.queued_request_bytes_max.map_or(usize::MAX, bytes)),
        shutdown,
        warnings: Arc::new(RateLimitedWarnings::new(
            "milena::net",
            Duration::from_secs(1),
        )),
        metrics: Arc::new(metrics),
    }
}

/// Creates the quota for `max.connections` and the per-address limits.
pub(super) fn quota(config: &ServerConfig, metrics: &Metrics) -> ConnectionQuota {
    let limits = QuotaLimits {
        total: config.limits.connections_max,
        per_address: config.limits.connections_per_ip_max,
        overrides: config
            .limits
            .connections_per_ip_overrides
            .clone()
            .into_iter()
            .collect(),
    };
    ConnectionQuota::new(limits, metrics.connections.clone())
}

/// The acceptors of all data threads, by index. It is set before the first connection.
type Siblings = Arc<OnceLock<Vec<WeakAddr<ConnectionAcceptor>>>>;

/// Starts one connection acceptor per data thread.
pub(super) fn start_all(
    threads: &[Placement],
    parts: &AcceptorParts,
) -> Arc<[Addr<ConnectionAcceptor>]> {
    let siblings = Siblings::default();
    let acceptors = threads.iter().enumerate().map(|(thread, place)| {
        let parts = parts.clone();
        let siblings = Arc::clone(&siblings);
        place.start(move |_| ConnectionAcceptor::new(parts, thread, siblings))
    });
    let acceptors: Arc<[_]> = acceptors.collect();
    siblings.get_or_init(|| acceptors.iter().map(Addr::downgrade).collect());
    acceptors
}

/// Starts the connection actors of one arbiter.
pub(super) struct ConnectionAcceptor {
    siblings: Siblings,
    gateway: Rc<Gateway>,
    authenticators: BTreeMap<String, Rc<Authenticator>>,
    audit: AuditLog,
    context: ConnectionContext,
    on_panic: OnPanic,
    faults: Option<NodeFaults>,
}

impl ConnectionAcceptor {
    fn new(parts: AcceptorParts, thread: usize, siblings: Siblings) -> ConnectionAcceptor {
        let authenticators = authenticators(&parts);
        let data = data_path(&parts, thread);
        let lease = Arc::clone(parts.router.lease());
        let groups = Groups {
            router: parts.groups,
            lease: Arc::clone(&lease),
            image: Arc::clone(&parts.image),
            random: parts.random,
        };
        let transactions = Transactions {
            router: parts.transactions,
            lease,
            image: Arc::clone(&parts.image),
            clock: parts.clock,
        };
        let listeners = ChangedListeners {
            tls: parts.tls,
            image: Arc::clone(&parts.image),
        };
        let gateway = Gateway {
            image: parts.image,
            config: parts.facts,
            authorization: parts.authorization,
            quotas: parts.quotas,
            client_metrics: parts.client_metrics,
            controller: Rc::new(Controller(parts.controller)),
            quorum: Rc::new(QuorumState {
                status: parts.quorum,
                members: parts.members,
            }),
            changes: Some(parts.metadata),
            end_offsets: Some(Rc::new(EndOffsetsOfNode::new(&parts.reporter))),
            reports: Some(Arc::new(parts.reporter)),
            log_dirs: Rc::new(Directories {
                dirs: parts.log_dirs,
                mover: parts.mover,
            }),
            groups: Rc::new(groups),
            transactions: Rc::new(transactions),
            share_state: parts.share_state,
            schema_log: parts.schema_log,
            registry: parts.registry,
            shares: parts.shares,
            loggers: Rc::new(Levels(parts.log_levels)),
            listeners: Rc::new(listeners),
            warnings: Arc::clone(&parts.context.warnings),
            request_times: request_times(&parts.metrics),
            records: parts.metrics.records,
            outcomes: parts.metrics.outcomes,
            data: Rc::new(data),
            departed_brokers: Default::default(),
        };
        ConnectionAcceptor {
            siblings,
            gateway: Rc::new(gateway),
            authenticators,
            audit: parts.audit,
            context: parts.context,
            on_panic: parts.on_panic,
            faults: parts.faults,
        }
    }
}

impl GatewaySource for AcceptorParts {
    fn image(&self) -> Arc<Image> {
        self.image.load_full()
    }

    fn gateway(&self) -> Rc<Gateway> {
        ConnectionAcceptor::new(self.clone(), 0, Siblings::default()).gateway
    }
}

/// Creates the state of one arbiter's data handlers.
fn data_path(parts: &AcceptorParts, thread: usize) -> DataPath {
    let random = Arc::clone(&parts.random);
    let random_u32 = move || {
        let bytes = random();
        u32::from_le_bytes([bytes[0], bytes[1], bytes[2], bytes[3]])
    };
    let mut data = DataPath::new(
        parts.router.clone(),
        parts.clock,
        parts.limits,
        Arc::clone(&parts.settings),
        FetchSessions::new(
            parts.sessions_max,
            parts.session_partitions_max,
            parts.metrics.fetch_sessions.clone(),
        ),
        Box::new(random_u32),
    );
    data.waiting = parts.context.waiting.clone();
    data.descriptions = parts.descriptions.clone();
    data.growth = parts.growth.clone();
    data.cold_reads = parts.cold_reads.clone();
    data.producers = Arc::clone(&parts.producer_memory);
    data.majority_time = parts.majority_time.clone();
    data.thread = thread;
    data.loads = parts.loads.clone();
    data.compute = parts.compute.clone();
    data
}

/// Creates an authenticator for each SASL listener.
pub(super) fn authenticators(parts: &AcceptorParts) -> BTreeMap<String, Rc<Authenticator>> {
    let facts = &parts.facts;
    let clock = parts.clock;
    let tokens = facts.tokens.as_ref().map(|rules| rules.secret.clone());
    // Derived from cluster-wide values, so that it is the same on every broker.
    let secret = tokens.as_ref().map_or_else(
        || facts.cluster_id.clone().into_bytes(),
        |secret| secret.hmac(&facts.cluster_id),
    );
    parts
        .sasl
        .iter()
        .map(|(listener, rules)| {
            let users = ClusterUsers {
                image: Arc::clone(&parts.image),
                tokens: tokens.clone(),
                secret: secret.clone(),
                bearers: parts.token_keys.get(listener).cloned(),
                clock,
            };
            let authenticator = Authenticator {
                rules: Arc::clone(rules),
                users: Box::new(users),
                clock,
                random: Arc::clone(&parts.random),
            };
            (listener.clone(), Rc::new(authenticator))
        })
        .collect_tree()
}

impl Actor for ConnectionAcceptor {
    type Context = Context<Self>;
}

/// A connection was accepted on a listener.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct NewConnection {
    accepted: Accepted,
    listener: Arc<str>,
    tls: Option<Arc<TlsAcceptor>>,
}

impl Handler<NewConnection> for ConnectionAcceptor {
    type Result = ();

    fn handle(&mut self, message: NewConnection, _: &mut Context<Self>) {
        let NewConnection { accepted, .. } = message;
        let transport = match accepted.stream.into_transport() {
            Ok(transport) => transport,
            Err(error) => {
                return log::debug!("dropped the connection from {}: {error}", accepted.peer);
            }
        };
        let connection =
            Rc::new(Connection::accepted(message.listener, accepted.peer).with_audit(&self.audit));
        let name = format!("connection of {}", accepted.peer);
        let faults = self.faults.clone().and_then(|node| {
            Some(ConnectionFaults::new(
                node,
                accepted.peer,
                transport.local_address()?,
            ))
        });
        let opening = opening(
            message.tls,
            transport,
            Rc::clone(&connection),
            &self.context,
            &self.gateway.data.compute,
        );
        let dispatcher = Dispatcher::new(Rc::clone(&self.gateway), connection).with_faults(faults);
        self.serve(opening, dispatcher, None, name, Some(accepted.slot));
    }
}

impl Handler<InProcessConnection> for ConnectionAcceptor {
    type Result = ();

    fn handle(&mut self, entered: InProcessConnection, _: &mut Context<Self>) {
        let connection = Connection::in_process(entered.identity).with_audit(&self.audit);
        let name = "connection from inside the process".to_owned();
        let opening = Transport::Pipe(entered.pipe).into();
        let dispatcher = Dispatcher::new(Rc::clone(&self.gateway), connection);
        self.serve(opening, dispatcher, None, name, Some(entered.slot));
    }
}

/// A connection continues on this acceptor's thread.
#[derive(Message)]
#[rtype(result = "()")]
struct MovedConnection {
    dispatcher: MovedDispatcher,
    login: Option<MovedLogin>,
    name: String,
    connection: Box<Suspended>,
}

impl Handler<MovedConnection> for ConnectionAcceptor {
    type Result = ();

    fn handle(&mut self, mut moved: MovedConnection, _: &mut Context<Self>) {
        if let Err(error) = moved.connection.register_here() {
            return log::debug!("dropped the {}: {error}", moved.name);
        }
        let opening = Opening::Moved(moved.connection);
        let dispatcher = moved.dispatcher.resume(Rc::clone(&self.gateway));
        self.serve(opening, dispatcher, moved.login, moved.name, None);
    }
}

impl ConnectionAcceptor {
    fn serve(
        &self,
        opening: Opening,
        dispatcher: Dispatcher,
        login: Option<MovedLogin>,
        name: String,
        slot: Option<ConnectionSlot>,
    ) {
        let connection = Rc::clone(dispatcher.connection());
        let authenticator = self.authenticators.get(&*connection.listener).cloned();
        let service = Authenticated::new(dispatcher, authenticator, connection);
        service.resume(login);
        let watch = PanicWatch::new(name.clone(), Arc::clone(&self.on_panic));
        let siblings = Arc::clone(&self.siblings);
        let hand_over = move |connection, service: Authenticated<Dispatcher>| {
            let (dispatcher, login) = service.suspend();
            let dispatcher = dispatcher.suspend();
            let acceptor = siblings.get().and_then(|it| it.get(dispatcher.destination));
            // The acceptors stop only after the broker has waited for its connections.
            if let Some(acceptor) = acceptor.and_then(WeakAddr::upgrade) {
                acceptor.do_send(MovedConnection {
                    dispatcher,
                    login,
                    name,
                    connection,
                });
            }
        };
        ConnectionActor::new(opening, service, self.context.clone(), slot, watch)
            .movable(hand_over)
            .start();
    }
}

/// Returns the opening phase of a connection: the TLS handshake, if the listener has TLS. A client
/// certificate sets the connection's principal.
pub(super) fn opening(
    tls: Option<Arc<TlsAcceptor>>,
    transport: Transport,
    connection: Rc<Connection>,
    context: &ConnectionContext,
    compute: &ComputeThreads,
) -> Opening {
    let Some(tls) = tls else {
        return transport.into();
    };
    let context = context.clone();
    let compute = compute.clone();
    Opening::ShakingHands(Box::pin(async move {
        let run = |handshake| async {
            let result = compute.shake_hands(handshake).await;
            result.unwrap_or_else(|failure| Err(failure.to_string()))
        };
        let (transport, principal) = tls.accept_with(transport, &context, run).await?;
        connection.accept_certificate(principal);
        Some(transport)
    }))
}

/// Accepts connections and distributes them to the acceptors round-robin.
pub(super) async fn accept(
    listener: Listener,
    name: Arc<str>,
    tls: Option<Arc<TlsAcceptor>>,
    acceptors: Arc<[Addr<ConnectionAcceptor>]>,
    quota: ConnectionQuota,
    shutdown: Shutdown,
    warnings: Arc<RateLimitedWarnings>,
) {
    let mut turn = 0;
    let dispatch = move |accepted| {
        let message = NewConnection {
            accepted,
            listener: Arc::clone(&name),
            tls: tls.clone(),
        };
        acceptors[turn % acceptors.len()].do_send(message);
        turn = turn.wrapping_add(1);
    };
    listener.run(quota, shutdown, warnings, dispatch).await;
}
