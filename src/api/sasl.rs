//! Server-side SASL: SaslHandshake, SaslAuthenticate and re-authentication (KIP-43, KIP-152,
//! KIP-368).
//!
//! [`Authenticated`] wraps the service of each connection on a SASL listener. The mechanisms are
//! implemented in `security::sasl`. Invariant: before authentication only ApiVersions reaches the
//! inner service, and any other non-SASL request closes the connection.

mod kerberos;
mod session;
#[cfg(test)]
mod tests;
mod token_keys;
mod users;

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;

pub use self::kerberos::KerberosListener;
pub use self::session::{Authenticator, MovedLogin};
use self::session::{FrameAction, Session};
pub use self::token_keys::TokenKeys;
pub use self::users::ControllerUsers;
pub use self::users::{ClusterUsers, NoUsers};
use crate::connection::Connection;
use milena_net::{LocalBoxFuture, Peer, Reply, RequestMemory, Service};
use milena_telemetry::request_metrics::RequestTimes;

/// A service that requires SASL authentication before it passes requests on.
pub struct Authenticated<S> {
    inner: S,
    /// `None` on a listener without SASL.
    session: Option<Rc<Session>>,
}

impl<S: Service> Authenticated<S> {
    /// Wraps `inner`. Without an authenticator, all requests pass through. Each
    /// authentication sets the principal of `connection`.
    pub fn new(
        inner: S,
        authenticator: Option<Rc<Authenticator>>,
        connection: Rc<Connection>,
    ) -> Authenticated<S> {
        let session = authenticator.map(|login| Rc::new(Session::new(login, connection)));
        Authenticated { inner, session }
    }

    /// Returns the inner service, and the login if the listener has SASL.
    pub fn suspend(self) -> (S, Option<MovedLogin>) {
        (self.inner, self.session.as_deref().map(Session::suspend))
    }

    /// Continues the login that the connection had on another thread.
    pub fn resume(&self, login: Option<MovedLogin>) {
        if let Some((session, login)) = self.session.as_ref().zip(login) {
            session.resume(login);
        }
    }

    fn is_authenticated(&self) -> bool {
        self.session
            .as_deref()
            .is_none_or(Session::is_authenticated)
    }
}

impl<S: Service> Service for Authenticated<S> {
    fn may_pipeline(&self, frame: &[u8]) -> bool {
        self.is_authenticated() && self.inner.may_pipeline(frame)
    }

    fn peer(&self, frame: &[u8]) -> Peer {
        self.inner.peer(frame)
    }

    fn memory(&self, frame: &Bytes) -> RequestMemory {
        if self.is_authenticated() {
            self.inner.memory(frame)
        } else {
            RequestMemory::default()
        }
    }

    fn may_abandon(&self, frame: &[u8]) -> bool {
        self.is_authenticated() && self.inner.may_abandon(frame)
    }

    fn is_waiting(&self) -> bool {
        self.is_authenticated() && self.inner.is_waiting()
    }

    fn pauses_reading(&self) -> bool {
        self.inner.pauses_reading()
    }

    fn throttle_time(&self) -> Duration {
        self.inner.throttle_time()
    }

    fn wants_to_move(&self) -> bool {
        self.inner.wants_to_move()
    }

    fn on_request_blocked(&self) {
        self.inner.on_request_blocked();
    }

    fn ends_with_client(&self, frame: &[u8]) -> bool {
        self.is_authenticated() && self.inner.ends_with_client(frame)
    }

    fn outlasts_client(&self, frame: &Bytes) -> bool {
        self.is_authenticated() && self.inner.outlasts_client(frame)
    }

    fn times(&self, frame: &[u8]) -> Option<RequestTimes> {
        let speaks = self.session.as_deref().is_none_or(Session::speaks_kafka);
        self.inner.times(frame).filter(|_| speaks)
    }

    fn client(&self) -> String {
        self.inner.client()
    }

    fn frame_bytes_max(&self) -> usize {
        self.session
            .as_deref()
            .filter(|session| !session.is_authenticated())
            .map_or(usize::MAX, Session::frame_bytes_max)
    }

    fn awaits_login(&self) -> bool {
        self.session.as_deref().is_some_and(Session::is_new)
    }

    fn call(&self, frame: Bytes) -> LocalBoxFuture<'static, Reply> {
        let Some(session) = &self.session else {
            return self.inner.call(frame);
        };
        match session.take(frame) {
            FrameAction::Passed(frame) => self.inner.call(frame),
            FrameAction::Reply(reply) => Box::pin(std::future::ready(reply)),
            FrameAction::Later(reply) => reply,
        }
    }
}
