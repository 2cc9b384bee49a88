//! SaslHandshake and SaslAuthenticate: who has not said who he is gets no further (KIP-43, KIP-152, KIP-368).
//!
//! [`Authenticated`] stands in front of the service of a connection whose listener asks for SASL. What is said and judged
//! decides `security::sasl`. Invariant: before a client is in, nothing but ApiVersions reaches the service, and
//! whatever else comes ends the connection.

mod session;
#[cfg(test)]
mod tests;
mod token_keys;
mod users;

use std::rc::Rc;

use bytes::Bytes;

pub use self::session::{Authenticator, Entered};
use self::session::{Session, Taken};
pub use self::token_keys::TokenKeys;
pub use self::users::ControllerUsers;
pub use self::users::{ClusterUsers, NoUsers};
use super::gateway::Gateway;
use super::request_context::RequestContext;
use milena_net::{LocalBoxFuture, Reply, Service};
use milena_telemetry::request_metrics::RequestTimes;
use milena_wire::message;
use milena_wire::model::ErrorCode;
use milena_wire::protocol::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};

/// A service for clients who have said who they are.
pub struct Authenticated<S> {
    inner: S,
    /// None where everybody may come in.
    session: Option<Session>,
}

impl<S: Service> Authenticated<S> {
    /// Puts a login before the service, if there is to be one. `entered` hears who has come in, each time.
    pub fn new(
        inner: S,
        authenticator: Option<Rc<Authenticator>>,
        entered: impl Fn(&Entered) + 'static,
    ) -> Authenticated<S> {
        let session = authenticator.map(|login| Session::new(login, Box::new(entered)));
        Authenticated { inner, session }
    }

    fn is_in(&self) -> bool {
        self.session.as_ref().is_none_or(Session::is_in)
    }
}

impl<S: Service> Service for Authenticated<S> {
    fn may_pipeline(&self, frame: &[u8]) -> bool {
        self.is_in() && self.inner.may_pipeline(frame)
    }

    fn may_abandon(&self, frame: &[u8]) -> bool {
        self.is_in() && self.inner.may_abandon(frame)
    }

    fn note_another(&self) {
        self.inner.note_another();
    }

    fn ends_with_client(&self, frame: &[u8]) -> bool {
        self.is_in() && self.inner.ends_with_client(frame)
    }

    fn times(&self, frame: &[u8]) -> Option<RequestTimes> {
        let speaks = self.session.as_ref().is_none_or(Session::speaks_kafka);
        self.inner.times(frame).filter(|_| speaks)
    }

    fn client(&self) -> String {
        self.inner.client()
    }

    fn frame_bytes_max(&self) -> usize {
        let session = self.session.as_ref().filter(|session| !session.is_in());
        session.map_or(usize::MAX, Session::frame_bytes_max)
    }

    fn awaits_login(&self) -> bool {
        self.session.as_ref().is_some_and(Session::is_new)
    }

    fn call(&self, frame: Bytes) -> LocalBoxFuture<'static, Reply> {
        let Some(session) = &self.session else {
            return self.inner.call(frame);
        };
        match session.take(frame) {
            Taken::Passed(frame) => self.inner.call(frame),
            Taken::Answered(reply) => Box::pin(std::future::ready(reply)),
            // So that passwords cannot be tried quickly.
            Taken::Failed(reply, delay) => Box::pin(async move {
                tokio::time::sleep(delay).await;
                reply
            }),
        }
    }
}

/// Nobody logs in where nobody has to, nor twice without reason.
pub(super) async fn handshake(
    _gateway: &Gateway,
    _request: SaslHandshakeRequest,
    _version: i16,
    _context: &RequestContext,
) -> SaslHandshakeResponse {
    message!(SaslHandshakeResponse {
        error_code: ErrorCode::IllegalSaslState.code(),
    })
}

/// As [`handshake`].
pub(super) async fn authenticate(
    _gateway: &Gateway,
    _request: SaslAuthenticateRequest,
    _version: i16,
    _context: &RequestContext,
) -> SaslAuthenticateResponse {
    message!(SaslAuthenticateResponse {
        error_code: ErrorCode::IllegalSaslState.code(),
        error_message: Some("there is no login under way on this connection".into()),
    })
}
