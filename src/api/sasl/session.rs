//! The SASL state machine of one connection: handshake, exchange and re-authentication.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use tokio::time::Instant;

use super::KerberosListener;
use crate::connection::Connection;
use crate::{audit, dispatch, handler, table};
use milena_actors::runtime::clock::Clock;
use milena_net::{LocalBoxFuture, Reply};
use milena_security::Principal;
use milena_security::identity::Groups;
use milena_security::sasl::kerberos::{GSSAPI, KerberosError, KerberosServer};
use milena_security::sasl::{self, Login, Rules, Step, Users};
use milena_wire::message;
use milena_wire::model::ErrorCode;
use milena_wire::protocol::messages::{
    Answer, ApiVersionsResponse, SaslAuthenticateRequest, SaslAuthenticateResponse,
    SaslHandshakeRequest, SaslHandshakeResponse,
};
use milena_wire::protocol::{RequestHead, Response, api_key, encode_response, parse_request};

/// The minimum time between two authentications on one connection, as in Kafka.
const REPEAT_INTERVAL: Duration = Duration::from_secs(1);
/// The first byte of a GSSAPI token (RFC 2743). No API key starts with it.
const GSSAPI_TAG: u8 = 0x60;

/// The SASL configuration that all connections of a listener share.
pub struct Authenticator {
    /// The enabled mechanisms, session lifetimes and limits.
    pub rules: Arc<Rules>,
    /// Present if GSSAPI is enabled too.
    pub kerberos: Option<Arc<KerberosListener>>,
    /// The source of credentials.
    pub users: Box<dyn Users>,
    pub clock: Clock,
    /// The source of nonces.
    pub random: Arc<dyn Fn() -> [u8; 16] + Send + Sync>,
}

impl Authenticator {
    /// Starts an exchange, if the mechanism is enabled.
    fn begin(&self, mechanism: &str) -> Option<Exchange> {
        match &self.kerberos {
            Some(listener) if mechanism == GSSAPI => Some(Exchange::Ticket(Arc::clone(listener))),
            _ => Some(Exchange::Secret(sasl::Exchange::begin(
                self.rules.find(mechanism)?,
            ))),
        }
    }

    fn mechanisms(&self) -> impl Iterator<Item = &'static str> {
        let others = self
            .rules
            .mechanisms
            .iter()
            .map(|(mechanism, _)| mechanism.name());
        self.kerberos.iter().map(|_| GSSAPI).chain(others)
    }

    fn lifetime_ms(&self, exchange: &Exchange, login: &Login) -> Option<u64> {
        match exchange {
            Exchange::Secret(exchange) => {
                self.rules
                    .lifetime_ms(exchange.mechanism(), login, self.clock.wall().0)
            }
            _ => self.kerberos.as_ref()?.lifetime_ms,
        }
    }
}

/// The exchange of any mechanism.
enum Exchange {
    /// PLAIN, SCRAM or OAUTHBEARER.
    Secret(sasl::Exchange),
    /// GSSAPI, until the client's ticket is verified.
    Ticket(Arc<KerberosListener>),
    Kerberos(KerberosServer),
}

impl Exchange {
    fn mechanism(&self) -> &'static str {
        match self {
            Exchange::Secret(exchange) => exchange.mechanism().name(),
            _ => GSSAPI,
        }
    }

    fn claimed(&self) -> Option<&Principal> {
        match self {
            Exchange::Secret(exchange) => exchange.claimed(),
            Exchange::Ticket(_) => None,
            Exchange::Kerberos(exchange) => Some(exchange.user()),
        }
    }

    fn groups(&self) -> &Groups {
        match self {
            Exchange::Secret(exchange) => exchange.groups(),
            _ => Groups::NONE,
        }
    }
}

/// An exchange in progress. A re-authenticating client must keep its principal.
struct Attempt {
    exchange: Exchange,
    /// The messages are raw frames, not SaslAuthenticate requests (SaslHandshake v0, or none).
    is_raw: bool,
    before: Option<SaslLogin>,
}

/// Why an exchange ends without a login.
struct Failure {
    reason: String,
    /// Whether a retry would fail too. Clients stop retrying when they receive an error code.
    is_definite: bool,
}

impl From<String> for Failure {
    fn from(reason: String) -> Failure {
        Failure {
            reason,
            is_definite: true,
        }
    }
}

impl From<KerberosError> for Failure {
    fn from(error: KerberosError) -> Failure {
        Failure {
            reason: error.to_string(),
            is_definite: matches!(error, KerberosError::Rejected(_)),
        }
    }
}

/// A successful authentication.
#[derive(Debug, Clone, PartialEq, Eq)]
struct SaslLogin {
    login: Login,
    mechanism: &'static str,
}

/// The session's decision about a frame.
pub(super) enum FrameAction {
    /// Passes the frame to the inner service.
    Passed(Bytes),
    Reply(Reply),
    /// The reply waits for the verification of a ticket, or for the delay after a failure.
    Later(LocalBoxFuture<'static, Reply>),
}

enum State {
    /// Expects SaslHandshake.
    New,
    /// Expects the next message of the mechanism.
    Exchanging(Attempt),
    Authenticated {
        entered: SaslLogin,
        since: Instant,
        until: Option<Instant>,
    },
    /// Also the state while a ticket is being verified.
    Refused {
        /// The failure was in a re-authentication.
        was_authenticated: bool,
    },
}

/// How far a connection has authenticated, while it moves to another thread.
pub struct MovedLogin(State);

pub(super) struct Session {
    authenticator: Rc<Authenticator>,
    connection: Rc<Connection>,
    state: RefCell<State>,
}

fn respond<A: Answer>(head: &RequestHead, response: &A) -> Reply {
    handler::respond(head.correlation_id, head.api_version, response)
}

/// Sends a response and closes the connection.
fn refuse<A: Answer>(head: &RequestHead, response: &A, reason: String) -> Reply {
    match encode_response(head.correlation_id, head.api_version, response) {
        Ok(response) => Reply::RespondAndClose(response, reason),
        Err(_) => Reply::Close(reason),
    }
}

impl Session {
    pub(super) fn new(authenticator: Rc<Authenticator>, connection: Rc<Connection>) -> Session {
        Session {
            authenticator,
            connection,
            state: RefCell::new(State::New),
        }
    }

    pub(super) fn suspend(&self) -> MovedLogin {
        MovedLogin(self.state.replace(State::New))
    }

    pub(super) fn resume(&self, login: MovedLogin) {
        self.state.replace(login.0);
    }

    /// Whether the client's requests are served.
    pub(super) fn is_authenticated(&self) -> bool {
        matches!(&*self.state.borrow(), State::Authenticated { .. })
    }

    /// Whether the client has never authenticated.
    pub(super) fn is_new(&self) -> bool {
        match &*self.state.borrow() {
            State::Authenticated { .. } => false,
            State::Exchanging(attempt) => attempt.before.is_none(),
            State::Refused { was_authenticated } => !was_authenticated,
            State::New => true,
        }
    }

    /// Whether frames are Kafka requests and not raw SASL messages.
    pub(super) fn speaks_kafka(&self) -> bool {
        !matches!(
            &*self.state.borrow(),
            State::Exchanging(Attempt { is_raw: true, .. })
        )
    }

    /// The maximum frame size before authentication.
    pub(super) fn frame_bytes_max(&self) -> usize {
        self.authenticator.rules.receive_bytes_max
    }

    /// Processes a frame and advances the state.
    pub(super) fn take(self: &Rc<Session>, frame: Bytes) -> FrameAction {
        let mut state = self.state.borrow_mut();
        // Some clients, such as sarama, send a Kerberos ticket without a handshake.
        if matches!(*state, State::New)
            && frame.first() == Some(&GSSAPI_TAG)
            && let Some(exchange) = self.authenticator.begin(GSSAPI)
        {
            *state = State::Exchanging(Attempt {
                exchange,
                is_raw: true,
                before: None,
            });
        }
        let now = Instant::now();
        let key = frame.first_chunk().map(|key| i16::from_be_bytes(*key));
        let before = match &*state {
            State::New if key == Some(api_key::API_VERSIONS) => return FrameAction::Passed(frame),
            State::New => None,
            State::Authenticated {
                entered,
                since,
                until: Some(_),
            } if key == Some(api_key::SASL_HANDSHAKE) && *since + REPEAT_INTERVAL <= now => {
                Some(entered.clone())
            }
            State::Authenticated { until, .. } if until.is_none_or(|until| now < until) => {
                return FrameAction::Passed(frame);
            }
            State::Authenticated { .. } => {
                let reason = "the SASL session expired and the client did not re-authenticate (connections.max.reauth.ms)";
                return FrameAction::Reply(Reply::Close(reason.to_owned()));
            }
            State::Exchanging(attempt) => {
                let was_authenticated = attempt.before.is_some();
                let exchanging =
                    std::mem::replace(&mut *state, State::Refused { was_authenticated });
                drop(state);
                return self.continue_exchange(exchanging, frame);
            }
            State::Refused { .. } => {
                let reason = "the client sent a request after its authentication failed";
                return FrameAction::Reply(Reply::Close(reason.to_owned()));
            }
        };
        let was_authenticated = before.is_some();
        *state = State::Refused { was_authenticated };
        match self.handshake(frame, before) {
            Ok((next, reply)) => {
                *state = next;
                FrameAction::Reply(reply)
            }
            Err(reply) => self.fail(reply),
        }
    }

    fn fail(&self, reply: Reply) -> FrameAction {
        FrameAction::Later(self.delay(reply))
    }

    /// Delays the reply to a failure, which slows down password guessing.
    fn delay(&self, reply: Reply) -> LocalBoxFuture<'static, Reply> {
        let delay = Duration::from_millis(self.authenticator.rules.failure_delay_ms);
        Box::pin(async move {
            tokio::time::sleep(delay).await;
            reply
        })
    }

    /// Processes a SaslHandshake. Any other request is an error.
    fn handshake(&self, frame: Bytes, before: Option<SaslLogin>) -> Result<(State, Reply), Reply> {
        let head = read(frame, api_key::SASL_HANDSHAKE)?;
        self.connection
            .note_client(head.client_id.as_deref().unwrap_or_default());
        let request: SaslHandshakeRequest = handler::decode(head.clone())?;
        let mut response = message!(SaslHandshakeResponse {
            mechanisms: self.authenticator.mechanisms().map(Into::into).collect(),
        });
        let is_unchanged = before
            .as_ref()
            .is_none_or(|before| *before.mechanism == *request.mechanism);
        let found = self.authenticator.begin(&request.mechanism);
        let Some(exchange) = found.filter(|_| is_unchanged) else {
            response.error_code = ErrorCode::UnsupportedSaslMechanism.code();
            let reason = match before {
                Some(before) => format!(
                    "the client authenticated with {} and tried to re-authenticate with {}",
                    before.mechanism, request.mechanism
                ),
                None => format!(
                    "the client requested the mechanism {}, which is not in sasl.enabled.mechanisms",
                    request.mechanism
                ),
            };
            return Err(refuse(&head, &response, reason));
        };
        let next = State::Exchanging(Attempt {
            exchange,
            is_raw: head.api_version == 0,
            before,
        });
        Ok((next, respond(&head, &response)))
    }

    fn audit(&self, exchange: &Exchange, step: &Result<Step, Failure>) {
        let (principal, error) = match step {
            Ok(Step::Challenge(_)) => return,
            Ok(Step::Done(_, login)) => (Some(&login.principal), None),
            Err(failure) => (exchange.claimed(), Some(failure.reason.as_str())),
        };
        audit::login(&self.connection, exchange.mechanism(), principal, error);
    }

    /// Processes the next message of an exchange. The caller has set the state to failed, and only
    /// success changes it.
    fn continue_exchange(self: &Rc<Session>, exchanging: State, frame: Bytes) -> FrameAction {
        let State::Exchanging(mut attempt) = exchanging else {
            return FrameAction::Reply(Reply::Close("no SASL exchange is in progress".to_owned()));
        };
        let (head, message) = if attempt.is_raw {
            (None, frame)
        } else {
            match read_token(frame) {
                Ok((head, message)) => (Some(head), message),
                Err(reply) => return self.fail(reply),
            }
        };
        let Authenticator {
            rules,
            users,
            random,
            ..
        } = &*self.authenticator;
        let step = match &mut attempt.exchange {
            Exchange::Secret(exchange) => exchange
                .answer(&message, rules, users.as_ref(), random())
                .map_err(|refused| refused.to_string().into()),
            Exchange::Kerberos(exchange) => exchange.answer(&message).map_err(Failure::from),
            Exchange::Ticket(listener) => {
                let (listener, session) = (Arc::clone(listener), Rc::clone(self));
                return FrameAction::Later(Box::pin(async move {
                    let step = listener.begin(&message).await.map(|(exchange, challenge)| {
                        attempt.exchange = Exchange::Kerberos(exchange);
                        Step::Challenge(challenge)
                    });
                    match session.advance(attempt, head, step.map_err(Failure::from)) {
                        Ok(reply) => reply,
                        Err(reply) => session.delay(reply).await,
                    }
                }));
            }
        };
        match self.advance(attempt, head, step) {
            Ok(reply) => FrameAction::Reply(reply),
            Err(reply) => self.fail(reply),
        }
    }

    /// Applies the result of a message. The error is the reply to a failure.
    fn advance(
        &self,
        attempt: Attempt,
        head: Option<RequestHead>,
        step: Result<Step, Failure>,
    ) -> Result<Reply, Reply> {
        let step = step.and_then(|step| Ok(check_same_principal(step, attempt.before.as_ref())?));
        self.audit(&attempt.exchange, &step);
        let mechanism = attempt.exchange.mechanism();
        match step {
            Ok(Step::Challenge(bytes)) => {
                self.state.replace(State::Exchanging(attempt));
                Ok(encode_message(head.as_ref(), bytes, 0))
            }
            Ok(Step::Done(bytes, login)) => {
                let lifetime_ms = self.authenticator.lifetime_ms(&attempt.exchange, &login);
                self.connection.log_in(&login, attempt.exchange.groups());
                let since = Instant::now();
                self.state.replace(State::Authenticated {
                    entered: SaslLogin { login, mechanism },
                    since,
                    until: lifetime_ms.and_then(|ms| since.checked_add(Duration::from_millis(ms))),
                });
                // The last message of GSSAPI is the client's.
                if attempt.is_raw && mechanism == GSSAPI {
                    return Ok(Reply::Silent);
                }
                Ok(encode_message(
                    head.as_ref(),
                    bytes,
                    lifetime_ms.unwrap_or(0),
                ))
            }
            Err(failure) => {
                let reason = format!("authentication by {mechanism} failed: {}", failure.reason);
                let response = message!(SaslAuthenticateResponse {
                    error_code: ErrorCode::SaslAuthenticationFailed.code(),
                    error_message: Some(reason.as_str().into()),
                });
                Err(match head.filter(|_| failure.is_definite) {
                    Some(head) => refuse(&head, &response, reason),
                    None => Reply::Close(reason),
                })
            }
        }
    }
}

/// Rejects a re-authentication that changes the principal.
fn check_same_principal(step: Step, before: Option<&SaslLogin>) -> Result<Step, String> {
    match (&step, before) {
        (Step::Done(_, login), Some(before)) if login.principal != before.login.principal => {
            let old = &before.login.principal;
            let new = &login.principal;
            Err(format!(
                "re-authentication cannot change the principal from {old} to {new}"
            ))
        }
        _ => Ok(step),
    }
}

/// Parses the request header, and rejects any API key other than `expected`.
fn read(frame: Bytes, expected: i16) -> Result<RequestHead, Reply> {
    let head = parse_request(frame).map_err(|error| Reply::Close(error.to_string()))?;
    let row = table::find(expected).filter(|_| head.api_key == expected);
    let Some(row) = row else {
        let key = head.api_key;
        let reason = format!("received a request with API key {key} before authentication");
        return Err(Reply::Close(reason));
    };
    dispatch::check_version(row, row.max, &head)?;
    Ok(head)
}

/// Rejects the requests that belong before the SASL exchange with ILLEGAL_SASL_STATE.
fn reject_out_of_order(frame: &Bytes) -> Option<Reply> {
    let head = parse_request(frame.clone()).ok()?;
    let error_code = ErrorCode::IllegalSaslState.code();
    let reason = |name| format!("received {name} during the SASL exchange");
    match head.api_key {
        api_key::API_VERSIONS => {
            let response = message!(ApiVersionsResponse {
                error_code: error_code
            });
            Some(refuse(&head, &response, reason("ApiVersions")))
        }
        api_key::SASL_HANDSHAKE => {
            let response = message!(SaslHandshakeResponse {
                error_code: error_code
            });
            Some(refuse(&head, &response, reason("SaslHandshake")))
        }
        _ => None,
    }
}

fn read_token(frame: Bytes) -> Result<(RequestHead, Bytes), Reply> {
    if let Some(reply) = reject_out_of_order(&frame) {
        return Err(reply);
    }
    let head = read(frame, api_key::SASL_AUTHENTICATE)?;
    let request: SaslAuthenticateRequest = handler::decode(head.clone())?;
    Ok((head, request.auth_bytes))
}

/// Encodes a mechanism's message as a SaslAuthenticate response or, without a request header, as a
/// raw frame.
fn encode_message(head: Option<&RequestHead>, bytes: Vec<u8>, lifetime_ms: u64) -> Reply {
    let Some(head) = head else {
        let mut frame = BytesMut::with_capacity(4 + bytes.len());
        frame.put_u32(u32::try_from(bytes.len()).unwrap_or(0));
        frame.put_slice(&bytes);
        return Reply::Respond(Response::from_bytes(frame.freeze()));
    };
    let has_lifetime = head.api_version > 0;
    let lifetime_ms = i64::try_from(lifetime_ms).unwrap_or(i64::MAX);
    let response = message!(SaslAuthenticateResponse {
        auth_bytes: bytes.into(),
        session_lifetime_ms: if has_lifetime { lifetime_ms } else { 0 },
    });
    respond(head, &response)
}
