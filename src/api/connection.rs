//! The state of a client connection. The acceptor creates one for each socket. Invariant: a
//! connection always has a principal, which is anonymous until the client authenticates.

use std::cell::{Cell, OnceCell, Ref, RefCell};
use std::collections::HashSet;
use std::net::SocketAddr;
use std::sync::Arc;

use tokio::sync::Notify;

use crate::affinity::Affinity;
use crate::data::produce::pipeline::Pipeline;
use crate::data::share::sessions::SessionOwner;
use crate::quotas::Throttle;
use crate::renamed_topics::VersionOffer;
use milena_net::WaitingBytes;
use milena_security::identity::{Groups, Identity};
use milena_security::sasl::Login;
use milena_security::{Action, Principal};
use milena_telemetry::audit::{AuditLog, EventType};
use milena_wire::model::Moment;
use milena_wire::protocol::messages::StrBytes;

/// The client's software name and version, from ApiVersions v3+ (KIP-511).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientSoftware {
    /// For example `apache-kafka-java`.
    pub name: StrBytes,
    /// For example `4.3.1`.
    pub version: StrBytes,
}

/// The listener name and the client host of in-process clients. It cannot clash with a configured
/// listener, because those names are upper case.
pub const IN_PROCESS: &str = "in-process";

/// The state that persists across the requests of one connection. It is cloned only to move to
/// another thread.
#[derive(Debug, Clone)]
pub struct Connection {
    /// The name of the accepting listener. Responses contain the endpoints of this listener.
    pub listener: Arc<str>,
    /// The client's address, without the port.
    pub client_host: Arc<str>,
    /// `client_host` with a leading slash, as Kafka shows the hosts of group members.
    pub shown_host: Arc<str>,
    /// The client's port, if it is connected through a socket.
    pub client_port: Option<u16>,
    /// Whether a controller listener accepted the connection.
    pub(super) is_to_controller: bool,
    principal: RefCell<Principal>,
    /// The groups that the client's token names.
    groups: RefCell<Groups>,
    /// The node that sends requests on behalf of one of its in-process clients.
    impersonator: Option<Identity>,
    pub(super) audit: AuditLog,
    /// The reads and writes that the audit log has recorded, by topic.
    pub(super) audited: RefCell<HashSet<(EventType, Box<str>)>>,
    by_token: Cell<bool>,
    software: RefCell<Option<ClientSoftware>>,
    client_id: RefCell<String>,
    /// Whether the latest Fetch came from a follower. `None` before the first Fetch.
    follows: Cell<Option<bool>>,
    /// When a follower's fetches began to omit all partitions in which it is catching up.
    pub(super) catch_up_skipped_since: Cell<Option<Moment>>,
    is_node: Cell<bool>,
    /// Whether the request in flight may wait for long.
    pub(super) is_waiting: Cell<bool>,
    /// The idempotent batches that later ones must not overtake.
    pub(super) pipeline: RefCell<Pipeline>,
    pub(super) version_offer: VersionOffer,
    /// Whether a compute thread has the batches of a Produce request, which no other may overtake.
    pub(super) is_validating: Cell<bool>,
    pub(super) affinity: RefCell<Affinity>,
    /// The id of the fetch session that the connection has used last, or 0.
    pub(super) fetch_session: Cell<i32>,
    another: Arc<Notify>,
    pub(super) throttle: Throttle,
    /// Set once the connection has opened a share session.
    pub(super) share_sessions: OnceCell<Arc<SessionOwner>>,
}

impl Connection {
    /// Creates an unauthenticated connection.
    pub fn anonymous(listener: impl Into<Arc<str>>, client_host: impl Into<Arc<str>>) -> Self {
        let client_host = client_host.into();
        Connection {
            listener: listener.into(),
            shown_host: format!("/{client_host}").into(),
            client_host,
            client_port: None,
            is_to_controller: false,
            principal: RefCell::new(Principal::anonymous()),
            groups: RefCell::default(),
            impersonator: None,
            audit: AuditLog::default(),
            audited: RefCell::default(),
            by_token: Cell::new(false),
            software: RefCell::new(None),
            client_id: RefCell::default(),
            follows: Cell::new(None),
            catch_up_skipped_since: Cell::default(),
            is_node: Cell::new(false),
            is_waiting: Cell::new(false),
            pipeline: RefCell::default(),
            version_offer: VersionOffer::default(),
            is_validating: Cell::new(false),
            affinity: RefCell::default(),
            fetch_session: Cell::new(0),
            another: Arc::default(),
            throttle: Throttle::default(),
            share_sessions: OnceCell::new(),
        }
    }

    /// Creates an unauthenticated connection from a socket on a broker listener.
    pub fn accepted(listener: impl Into<Arc<str>>, peer: SocketAddr) -> Connection {
        Connection {
            client_port: Some(peer.port()),
            ..Connection::anonymous(listener, peer.ip().to_string())
        }
    }

    /// Creates an unauthenticated connection from a socket on a controller listener.
    pub fn accepted_by_controller(peer: SocketAddr) -> Connection {
        Connection {
            is_to_controller: true,
            ..Connection::accepted("CONTROLLER", peer)
        }
    }

    /// The connection of an in-process client of another node, relayed over that node's connection.
    /// It has the same listener and host as on the client's own broker.
    pub(super) fn impersonated(identity: Identity, node: &Connection) -> Connection {
        Connection {
            impersonator: Some(node.identity()),
            by_token: node.by_token.clone(),
            audit: node.audit.clone(),
            ..Connection::in_process(identity)
        }
    }

    /// Creates the connection of a client inside this process.
    pub fn in_process(identity: Identity) -> Connection {
        Connection {
            principal: RefCell::new(identity.principal),
            groups: RefCell::new(identity.groups),
            ..Connection::anonymous(IN_PROCESS, identity.host)
        }
    }

    /// Makes the connection record its events in `audit`.
    pub fn with_audit(self, audit: &AuditLog) -> Connection {
        let audit = audit.clone();
        Connection { audit, ..self }
    }

    /// The node that relays this connection, if any.
    pub(super) fn impersonator(&self) -> Option<&Identity> {
        self.impersonator.as_ref()
    }

    /// Returns a copy of what ACLs match.
    pub(super) fn identity(&self) -> Identity {
        Identity {
            principal: self.principal().clone(),
            groups: self.groups.borrow().clone(),
            host: Arc::clone(&self.client_host),
        }
    }

    /// Whether `allows` holds for the principal, and also for the impersonator if there is one.
    pub(super) fn is_allowed(
        &self,
        action: &Action<'_>,
        allows: impl Fn(&Action<'_>, &Groups) -> bool,
    ) -> bool {
        allows(action, &self.groups.borrow())
            && self.impersonator().is_none_or(|node| {
                let action = node.action(action.operation, action.resource, action.name);
                allows(&action, &node.groups)
            })
    }

    pub fn principal(&self) -> Ref<'_, Principal> {
        self.principal.borrow()
    }

    /// Sets the principal, and discards the quotas cached for the previous one.
    pub fn authenticate(&self, principal: Principal) {
        *self.principal.borrow_mut() = principal;
        self.throttle.forget();
    }

    /// Sets the principal of a TLS handshake, which is anonymous without a client certificate.
    pub fn accept_certificate(&self, principal: Principal) {
        if principal != Principal::anonymous() {
            crate::audit::login(self, "SSL", Some(&principal), None);
        }
        self.authenticate(principal);
    }

    /// Records a successful SASL authentication.
    pub fn log_in(&self, login: &Login, groups: &Groups) {
        self.by_token.set(login.by_token);
        self.groups.replace(groups.clone());
        self.authenticate(login.principal.clone());
    }

    /// Whether the client authenticated with a delegation token.
    pub fn is_by_token(&self) -> bool {
        self.by_token.get()
    }

    /// Signals that another request is blocked behind those in flight.
    pub(super) fn on_request_blocked(&self) {
        self.another.notify_waiters();
    }

    /// Waits until another request is blocked behind those in flight.
    pub(super) async fn request_blocked(&self) {
        self.another.notified().await;
    }

    /// Records the client id, for log messages.
    pub(super) fn note_client(&self, id: &str) {
        if *self.client_id.borrow() != id {
            *self.client_id.borrow_mut() = id.to_owned();
        }
    }

    /// The client id of the latest request.
    pub(super) fn client_id(&self) -> String {
        self.client_id.borrow().clone()
    }

    /// Records whether the latest Fetch came from a follower.
    pub(super) fn note_follower(&self, follows: bool) {
        self.follows.set(Some(follows));
    }

    /// Whether the latest Fetch came from a follower.
    pub(super) fn follows(&self) -> bool {
        self.follows.get() == Some(true)
    }

    /// Whether the connection has sent a Fetch request or opened a share session.
    pub(super) fn has_fetched(&self) -> bool {
        self.follows.get().is_some() || self.share_sessions.get().is_some()
    }

    /// Records that the peer has proven to be another broker.
    pub(super) fn note_node(&self) {
        self.is_node.set(true);
    }

    /// Whether the peer has proven to be another broker.
    pub(super) fn is_node(&self) -> bool {
        self.is_node.get()
    }

    /// Moves the memory of a request of `bytes` to that of the waiting requests. Returns `false` if
    /// there is no room for it.
    pub(super) fn begin_waiting(&self, waiting: &WaitingBytes, bytes: usize) -> bool {
        let has_room = self.is_node() || waiting.allows_waiting(bytes);
        self.is_waiting.set(self.is_waiting.get() || has_room);
        has_room
    }

    /// The client's software, once it has sent ApiVersions v3+.
    pub fn software(&self) -> Option<ClientSoftware> {
        self.software.borrow().clone()
    }

    /// Records the client's software.
    pub fn set_software(&self, software: ClientSoftware) {
        *self.software.borrow_mut() = Some(software);
    }
}
