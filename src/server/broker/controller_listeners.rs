//! Opens the controller listeners and joins this node to its cluster.
//!
//! The listeners open right after the client ports are bound, because new nodes find each other
//! through them, and close after the quorum has stopped. A single-node broker that no other node
//! can join has none of this.

use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::connection_acceptor::AcceptorParts;
use super::guards::Guards;
use super::tls::Tls;
use super::{Environment, StartError, World, connection_acceptor, listeners};
use crate::handles::kerberos_listeners;
use crate::tasks::jwks;
use milena_actors::log_dir::setup::{ConfiguredDirectories, find_cluster};
use milena_actors::runtime::compute_threads::ComputeThreads;
use milena_actors::runtime::connection::ConnectionActor;
use milena_actors::runtime::panic_watch::{OnPanic, PanicWatch};
use milena_api::connection::Connection;
use milena_api::controller_listener::{ControllerDispatcher, GatewaySource};
use milena_api::sasl::{Authenticated, Authenticator, ControllerUsers};
use milena_config::memory::is_lowered;
use milena_config::{Listener as ListenerConfig, QuorumNodes, ServerConfig};
use milena_metadata::EffectiveConfig;
use milena_net::listener::{Accepted, Listener};
use milena_net::tls::TlsAcceptor;
use milena_net::{ConnectionContext, ConnectionLimits, Shutdown};
use milena_quorum::cluster::{QuorumNode, SharedNode, background_tasks, bootstrap};
use milena_quorum::timeouts::{TimeoutSettings, Timeouts};
use milena_settings::key;
use milena_storage::quorum_log::QuorumLog;
use milena_wire::model::{ClusterId, Uuid};

/// This node's membership in a cluster: its peer state and its controller listeners.
pub(super) struct Cluster {
    pub(super) node: Arc<QuorumNode>,
    pub(super) id: ClusterId,
    listening: Listening,
}

/// The open controller listeners; dropping them closes them.
struct Listening {
    shutdown: Shutdown,
    accepting: Mutex<Vec<JoinHandle<()>>>,
    /// The dependencies of the admin handlers, once the node has started.
    gateway: watch::Sender<Option<Arc<dyn GatewaySource>>>,
}

impl Drop for Listening {
    fn drop(&mut self) {
        self.shutdown.begin();
        // A connection that is still closing must not keep the node's directories and actors alive.
        self.gateway.send_replace(None);
    }
}

impl Cluster {
    /// Opens the controller listeners and determines the cluster id, waiting for the other nodes if
    /// this one is new. Returns `None` for a single node that no other can join.
    pub(super) async fn enter(
        config: &ServerConfig,
        environment: &Environment,
        world: &World,
        guards: &Guards,
        tls: &Tls,
    ) -> Result<Option<Cluster>, StartError> {
        let world = &tls.to_controllers(world);
        let mut nodes = config
            .quorum_nodes()
            .map_err(|error| StartError::Registration(error.to_string()))?;
        if nodes.is_alone() {
            return Ok(None);
        }
        let directories = ConfiguredDirectories {
            log_dirs: &config.log_dirs.absolute(),
            metadata: &config.log_dirs.absolute_metadata(),
        };
        let known = find_cluster(environment.disk.as_ref(), directories, config.node.id)?;
        let Some(bound) = bind(config, world, &mut nodes)? else {
            return Ok(None);
        };
        let network = world.to_controllers(config, environment);
        let random = Arc::clone(&environment.random);
        let timeout = EffectiveConfig::of_file(&config.tables())
            .millis(key!("initial.broker.registration.timeout.ms"));
        let node = Arc::new(QuorumNode::new(
            config.node.id,
            nodes,
            timeout,
            Timeouts::new(TimeoutSettings::new(&config.tables())),
            network,
            random,
            environment.metrics.problems.clone(),
        ));
        if let Some(cluster) = &known {
            node.join(cluster.clone());
        }
        let listening = listen(config, environment, world, &node, bound, guards, tls);
        let id = match known {
            Some(cluster) => cluster,
            None => {
                node.found_empty_log();
                let drawn = Uuid::from_random((environment.random)());
                let found = bootstrap::find_cluster(&node, drawn).await;
                node.record_cluster_found();
                found.map_err(StartError::Registration)?
            }
        };
        node.join(id.clone());
        Ok(Some(Cluster {
            node,
            id,
            listening,
        }))
    }

    /// Returns the cluster id, if it is known before the directories are opened.
    pub(super) fn id_of(cluster: &Option<Cluster>) -> Option<ClusterId> {
        cluster.as_ref().map(|cluster| cluster.id.clone())
    }

    /// Returns false if this node has an empty log and must replicate it from an existing cluster.
    /// With an empty log, it waits for the other nodes to find out.
    pub(super) async fn is_new(&self, log: &QuorumLog) -> Result<bool, StartError> {
        if log.next_index() > 0 || log.read_vote()?.is_some() {
            return Ok(true);
        }
        self.node.found_empty_log();
        bootstrap::is_new(&self.node)
            .await
            .map_err(StartError::Registration)
    }

    /// Starts announcing this node to the leader.
    pub(super) fn announce(&self) {
        background_tasks::spawn(&self.node, &self.listening.shutdown);
    }

    /// Starts serving admin requests on the controller listeners.
    pub(super) fn serve_admin_requests(&self, parts: &AcceptorParts) {
        let source = Arc::new(parts.clone());
        self.listening.gateway.send_replace(Some(source));
    }

    /// Closes the controller listeners, after the quorum has stopped.
    pub(super) async fn leave(&self) {
        self.node.serve(None);
        self.listening.shutdown.begin();
        let accepting = self.listening.accepting.lock();
        let accepting = std::mem::take(&mut *accepting.unwrap_or_else(PoisonError::into_inner));
        for accepting in accepting {
            // A task that panicked has closed its socket too.
            let _ = accepting.await;
        }
    }
}

/// Binds the controller listeners. Returns `None` if that fails on a broker whose configuration
/// names no other node, because earlier releases did not open these ports for a single node.
fn bind(
    config: &ServerConfig,
    world: &World,
    nodes: &mut QuorumNodes,
) -> Result<Option<Vec<Listener>>, StartError> {
    if !nodes.roles.controller {
        return Ok(Some(Vec::new()));
    }
    let network = world.network.as_ref();
    let bound = match listeners::bind(&config.listeners.controller, config, network) {
        Err(error) if nodes.roles.broker && nodes.names_only_itself() => {
            log::warn!("no other node can join this one: {error}");
            return Ok(None);
        }
        bound => bound?,
    };
    if let (Some(address), Some(first)) = (&mut nodes.address, bound.first())
        && address.port == 0
    {
        address.port = first.address().port();
    }
    Ok(Some(bound))
}

fn listen(
    config: &ServerConfig,
    environment: &Environment,
    world: &World,
    node: &Arc<QuorumNode>,
    bound: Vec<Listener>,
    guards: &Guards,
    tls: &Tls,
) -> Listening {
    let metrics = environment.metrics.clone();
    let shutdown = Shutdown::new();
    // Separate from the clients' limits, so that clients cannot exhaust the connections or the
    // memory.
    let mut context =
        connection_acceptor::context(config, shutdown.clone(), metrics.connections.clone());
    if is_lowered(&config.values, "socket.request.max.bytes") {
        // Nodes with more memory may have committed a large entry.
        Arc::make_mut(&mut context.limits).frame_bytes_max =
            ConnectionLimits::default().frame_bytes_max;
    }
    let quota = connection_acceptor::quota(config, &metrics);
    let on_panic: OnPanic = Arc::new(move |_| metrics.actor_panicked("connection"));
    let listeners = &config.listeners.controller;
    let token_keys = jwks::begin(
        config,
        listeners,
        (&environment.disk, &environment.metrics.problems),
        &world.outside,
        &shutdown,
    );
    let kerberos = kerberos_listeners(config);
    let gateway = watch::Sender::new(None);
    let accept = |(named, listener): (&ListenerConfig, Listener)| {
        let tls = tls.acceptor(&named.name);
        let node = Arc::clone(node);
        let clock = world.clock;
        let rules = config.sasl.listeners.get(&named.name).cloned();
        let authenticator = rules.map(|rules| {
            Rc::new(Authenticator {
                rules,
                kerberos: kerberos.get(&named.name).cloned(),
                users: Box::new(ControllerUsers {
                    bearers: token_keys.get(&named.name).cloned(),
                    clock,
                }),
                clock,
                random: Arc::clone(&environment.random),
            })
        });
        let context = context.clone();
        let on_panic = Arc::clone(&on_panic);
        let warnings = Arc::clone(&context.warnings);
        let authorization = guards.authorization.clone();
        let audit = guards.audit.log.clone();
        let gateway = gateway.subscribe();
        let serve = move |accepted: Accepted| {
            let service = ControllerDispatcher {
                node: Rc::new(SharedNode(Arc::clone(&node))),
                clock,
                connection: Rc::new(
                    Connection::accepted_by_controller(accepted.peer).with_audit(&audit),
                ),
                authorization: authorization.clone(),
                gateway: gateway.clone(),
            };
            let login = authenticator.clone();
            serve(accepted, tls.clone(), login, service, &context, &on_panic);
        };
        let quota = quota.clone();
        let shutdown = shutdown.clone();
        milena_net::spawn(async move { listener.run(quota, shutdown, warnings, serve).await })
    };
    let accepting = listeners.iter().zip(bound).map(accept).collect();
    Listening {
        shutdown: shutdown.clone(),
        accepting: Mutex::new(accepting),
        gateway,
    }
}

fn serve(
    accepted: Accepted,
    tls: Option<Arc<TlsAcceptor>>,
    authenticator: Option<Rc<Authenticator>>,
    service: ControllerDispatcher,
    context: &ConnectionContext,
    on_panic: &OnPanic,
) {
    use actix::Actor;
    let transport = match accepted.stream.into_transport() {
        Ok(transport) => transport,
        Err(error) => return log::debug!("dropped the connection from {}: {error}", accepted.peer),
    };
    let watch = PanicWatch::new(
        format!("connection of {}", accepted.peer),
        Arc::clone(on_panic),
    );
    let connection = Rc::clone(&service.connection);
    // The quorum must not wait for the threads that clients use.
    let inline = ComputeThreads::default();
    let opening =
        connection_acceptor::opening(tls, transport, Rc::clone(&connection), context, &inline);
    let service = Authenticated::new(service, authenticator, connection);
    ConnectionActor::new(
        opening,
        service,
        context.clone(),
        Some(accepted.slot),
        watch,
    )
    .start();
}
