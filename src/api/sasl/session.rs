//! The SASL state machine of one connection: handshake, exchange and re-authentication.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use tokio::time::Instant;

use crate::connection::Connection;
use crate::{audit, dispatch, handler, table};
use milena_actors::runtime::clock::Clock;
use milena_net::Reply;
use milena_security::sasl::{Exchange, Login, Mechanism, Refused, Rules, Step, Users};
use milena_wire::message;
use milena_wire::model::ErrorCode;
use milena_wire::protocol::messages::{
    Answer, ApiVersionsResponse, SaslAuthenticateRequest, SaslAuthenticateResponse,
    SaslHandshakeRequest, SaslHandshakeResponse,
};
use milena_wire::protocol::{RequestHead, Response, api_key, encode_response, parse_request};

/// The minimum time between two authentications on one connection, as in Kafka.
const REPEAT_INTERVAL: Duration = Duration::from_secs(1);

/// The SASL configuration that all connections of a listener share.
pub struct Authenticator {
    /// The enabled mechanisms, session lifetimes and limits.
    pub rules: Arc<Rules>,
    /// The source of credentials.
    pub users: Box<dyn Users>,
    pub clock: Clock,
    /// The source of nonces.
    pub random: Arc<dyn Fn() -> [u8; 16] + Send + Sync>,
}

/// A successful authentication.
#[derive(Debug, Clone, PartialEq, Eq)]
struct SaslLogin {
    login: Login,
    mechanism: Mechanism,
}

/// The session's decision about a frame.
pub(super) enum FrameAction {
    /// Passes the frame to the inner service.
    Passed(Bytes),
    Reply(Reply),
    /// Authentication failed. The reply is sent after the delay.
    Failed(Reply, Duration),
}

enum State {
    /// Expects SaslHandshake.
    New,
    /// Expects the next message of the mechanism. A re-authenticating client must keep its
    /// principal.
    Exchanging {
        exchange: Exchange,
        /// The messages are raw frames, not SaslAuthenticate requests (SaslHandshake v0).
        is_raw: bool,
        before: Option<SaslLogin>,
    },
    Authenticated {
        entered: SaslLogin,
        since: Instant,
        until: Option<Instant>,
    },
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

    pub(super) fn suspend(self) -> MovedLogin {
        MovedLogin(self.state.into_inner())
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
            State::Exchanging { before, .. } => before.is_none(),
            State::Refused { was_authenticated } => !was_authenticated,
            State::New => true,
        }
    }

    /// Whether frames are Kafka requests and not raw SASL messages.
    pub(super) fn speaks_kafka(&self) -> bool {
        !matches!(
            &*self.state.borrow(),
            State::Exchanging { is_raw: true, .. }
        )
    }

    /// The maximum frame size before authentication.
    pub(super) fn frame_bytes_max(&self) -> usize {
        self.authenticator.rules.receive_bytes_max
    }

    /// Processes a frame and advances the state.
    pub(super) fn take(&self, frame: Bytes) -> FrameAction {
        let mut state = self.state.borrow_mut();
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
            State::Exchanging { before, .. } => {
                let was_authenticated = before.is_some();
                let exchanging =
                    std::mem::replace(&mut *state, State::Refused { was_authenticated });
                return self.continue_exchange(&mut state, exchanging, frame, now);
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
        let delay = Duration::from_millis(self.authenticator.rules.failure_delay_ms);
        FrameAction::Failed(reply, delay)
    }

    /// Processes a SaslHandshake. Any other request is an error.
    fn handshake(&self, frame: Bytes, before: Option<SaslLogin>) -> Result<(State, Reply), Reply> {
        let head = read(frame, api_key::SASL_HANDSHAKE)?;
        self.connection
            .note_client(head.client_id.as_deref().unwrap_or_default());
        let rules = &self.authenticator.rules;
        let request: SaslHandshakeRequest = handler::decode(head.clone())?;
        let names = rules.mechanisms.iter();
        let mut response = message!(SaslHandshakeResponse {
            mechanisms: names.map(|(one, _)| one.name().into()).collect(),
        });
        let found = rules.find(&request.mechanism);
        let found = found.filter(|found| before.as_ref().is_none_or(|b| b.mechanism == *found));
        let Some(mechanism) = found else {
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
        let next = State::Exchanging {
            exchange: Exchange::begin(mechanism),
            is_raw: head.api_version == 0,
            before,
        };
        Ok((next, respond(&head, &response)))
    }

    fn audit(&self, exchange: &Exchange, step: &Result<Step, String>) {
        let (principal, error) = match step {
            Ok(Step::Challenge(_)) => return,
            Ok(Step::Done(_, login)) => (Some(&login.principal), None),
            Err(why) => (exchange.claimed(), Some(why.as_str())),
        };
        audit::login(
            &self.connection,
            exchange.mechanism().name(),
            principal,
            error,
        );
    }

    /// Processes the next message of an exchange. The caller has set `state` to failed, and only
    /// success changes it.
    fn continue_exchange(
        &self,
        state: &mut State,
        exchanging: State,
        frame: Bytes,
        now: Instant,
    ) -> FrameAction {
        let State::Exchanging {
            mut exchange,
            is_raw,
            before,
        } = exchanging
        else {
            return FrameAction::Reply(Reply::Close("no SASL exchange is in progress".to_owned()));
        };
        let (head, message) = if is_raw {
            (None, frame)
        } else {
            match read_token(frame) {
                Ok((head, message)) => (Some(head), message),
                Err(reply) => return self.fail(reply),
            }
        };
        let rules = &self.authenticator.rules;
        let Authenticator { users, clock, .. } = &*self.authenticator;
        let mechanism = exchange.mechanism();
        let step = exchange.answer(
            &message,
            rules,
            users.as_ref(),
            (self.authenticator.random)(),
        );
        let step = step.map_err(|refused: Refused| refused.to_string());
        let step = step.and_then(|step| check_same_principal(step, before.as_ref()));
        self.audit(&exchange, &step);
        match step {
            Ok(Step::Challenge(bytes)) => {
                *state = State::Exchanging {
                    exchange,
                    is_raw,
                    before,
                };
                FrameAction::Reply(encode_message(head.as_ref(), bytes, 0))
            }
            Ok(Step::Done(bytes, login)) => {
                let lifetime_ms = rules.lifetime_ms(mechanism, &login, clock.wall().0);
                self.connection.log_in(&login, exchange.groups());
                let entered = SaslLogin { login, mechanism };
                let until = lifetime_ms.and_then(|ms| now.checked_add(Duration::from_millis(ms)));
                *state = State::Authenticated {
                    entered,
                    since: now,
                    until,
                };
                FrameAction::Reply(encode_message(
                    head.as_ref(),
                    bytes,
                    lifetime_ms.unwrap_or(0),
                ))
            }
            Err(why) => {
                let reason = format!("authentication by {mechanism} failed: {why}");
                let response = message!(SaslAuthenticateResponse {
                    error_code: ErrorCode::SaslAuthenticationFailed.code(),
                    error_message: Some(reason.as_str().into()),
                });
                self.fail(match head {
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
