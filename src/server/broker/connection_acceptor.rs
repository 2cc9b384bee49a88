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

use super::tls::{ChangedListeners, Tls};
use crate::embedding::InProcessConnection;
use crate::handles::{Handles, LoginRules};
use crate::monitoring::EndOffsetsOfNode;
use milena_actors::mover::Mover;
use milena_actors::runtime::compute_threads::ComputeThreads;
use milena_actors::runtime::connection::Opening;
use milena_actors::runtime::panic_watch::{OnPanic, PanicWatch};
use milena_actors::runtime::placement::Placement;
use milena_api::affinity::ThreadLoads;
use milena_api::client_connection;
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
    Controller, Directories, Gateway, Groups, Levels, QuorumState, ShareDelivery, Transactions,
};
use milena_api::growth_memory::GrowthMemory;
use milena_api::sasl::{Authenticated, Authenticator, MovedLogin};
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
use milena_storage::ProducerMemory;
use milena_telemetry::audit::AuditLog;
use milena_telemetry::connection_metrics::ConnectionMetrics;
use milena_telemetry::log_levels::LogLevels;
use milena_telemetry::metrics::Metrics;
use milena_telemetry::warnings::RateLimitedWarnings;

/// The timeout of a request to a partition actor.
const PARTITION_TIMEOUT: Duration = Duration::from_secs(30);
const NEVER: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);

/// The dependencies of a connection acceptor, which are sent to its arbiter.
#[derive(Clone)]
pub(super) struct AcceptorParts {
    pub(super) handles: Handles,
    pub(super) logins: LoginRules,
    pub(super) quotas: Arc<ClientQuotas>,
    pub(super) client_metrics: Arc<ClientMetrics>,
    pub(super) quorum: Recipient<QuorumStatus>,
    pub(super) members: Recipient<ChangeMember>,
    pub(super) metadata: Recipient<GetPartitionChanges>,
    pub(super) mover: Addr<Mover>,
    pub(super) log_levels: Option<Arc<LogLevels>>,
    pub(super) tls: Arc<Tls>,
    pub(super) shares: ShareDelivery,
    pub(super) limits: DataLimits,
    pub(super) sessions_max: usize,
    /// The maximum number of partitions in all fetch sessions of one arbiter.
    pub(super) session_partitions_max: usize,
    pub(super) context: ConnectionContext,
    pub(super) descriptions: DescriptionTurns,
    pub(super) growth: GrowthMemory,
    pub(super) producer_memory: Arc<ProducerMemory>,
    pub(super) cold_reads: ColdReadLimits,
    pub(super) loads: ThreadLoads,
    pub(super) compute: ComputeThreads,
    pub(super) on_panic: OnPanic,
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
        let authenticators = parts.logins.authenticators(&parts.handles);
        let data = data_path(&parts, thread);
        let handles = parts.handles;
        let lease = Arc::clone(handles.routers.partitions.lease());
        let groups = Groups {
            router: handles.routers.groups,
            lease: Arc::clone(&lease),
            image: Arc::clone(&handles.image),
            random: handles.random,
        };
        let transactions = Transactions {
            router: handles.routers.transactions,
            lease,
            image: Arc::clone(&handles.image),
            clock: handles.clock,
        };
        let listeners = ChangedListeners {
            tls: parts.tls,
            image: Arc::clone(&handles.image),
        };
        let gateway = Gateway {
            image: handles.image,
            config: handles.facts,
            authorization: handles.authorization,
            quotas: parts.quotas,
            client_metrics: parts.client_metrics,
            controller: Rc::new(Controller(handles.controller)),
            quorum: Rc::new(QuorumState {
                status: parts.quorum,
                members: parts.members,
            }),
            changes: Some(parts.metadata),
            end_offsets: Some(Rc::new(EndOffsetsOfNode::new(&handles.reporter))),
            reports: Some(Arc::new(handles.reporter)),
            log_dirs: Rc::new(Directories {
                dirs: handles.log_dirs,
                mover: parts.mover,
            }),
            groups: Rc::new(groups),
            transactions: Rc::new(transactions),
            share_state: handles.routers.share_state,
            schema_log: handles.routers.schema_log,
            registry: handles.registry,
            shares: parts.shares,
            loggers: Rc::new(Levels(parts.log_levels)),
            listeners: Rc::new(listeners),
            warnings: Arc::clone(&parts.context.warnings),
            request_times: request_times(&handles.metrics),
            records: handles.metrics.records,
            outcomes: handles.metrics.outcomes,
            data: Rc::new(data),
            departed_brokers: Default::default(),
        };
        ConnectionAcceptor {
            siblings,
            gateway: Rc::new(gateway),
            authenticators,
            audit: handles.audit,
            context: parts.context,
            on_panic: parts.on_panic,
            faults: parts.faults,
        }
    }
}

impl GatewaySource for AcceptorParts {
    fn image(&self) -> Arc<Image> {
        self.handles.image.load_full()
    }

    fn gateway(&self) -> Rc<Gateway> {
        ConnectionAcceptor::new(self.clone(), 0, Siblings::default()).gateway
    }
}

/// Creates the state of one arbiter's data handlers.
fn data_path(parts: &AcceptorParts, thread: usize) -> DataPath {
    let handles = &parts.handles;
    let random = Arc::clone(&handles.random);
    let random_u32 = move || {
        let bytes = random();
        u32::from_le_bytes([bytes[0], bytes[1], bytes[2], bytes[3]])
    };
    let mut data = DataPath::new(
        handles.routers.partitions.clone(),
        handles.clock,
        parts.limits,
        Arc::clone(&handles.settings),
        FetchSessions::new(
            parts.sessions_max,
            parts.session_partitions_max,
            handles.metrics.fetch_sessions.clone(),
        ),
        Box::new(random_u32),
    );
    data.waiting = parts.context.waiting.clone();
    data.descriptions = parts.descriptions.clone();
    data.growth = parts.growth.clone();
    data.cold_reads = parts.cold_reads.clone();
    data.producers = Arc::clone(&parts.producer_memory);
    data.majority_time = handles.hold.majority_time().clone();
    data.thread = thread;
    data.loads = parts.loads.clone();
    data.compute = parts.compute.clone();
    data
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
        let context = self.context.clone();
        client_connection::start(opening, service, context, slot, watch, Box::new(hand_over));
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
