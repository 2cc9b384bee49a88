//! One connection's way in: handshake, exchange, and the same again before its time is over.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use tokio::time::Instant;

use crate::{dispatch, table};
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

/// The shortest time between two logins on one connection, as in Kafka.
const REPEAT_INTERVAL: Duration = Duration::from_secs(1);

/// How a listener lets people in: what all its connections share.
pub struct Authenticator {
    /// By which mechanisms, and how often.
    pub rules: Arc<Rules>,
    /// Who is known.
    pub users: Box<dyn Users>,
    /// What time it is.
    pub clock: Clock,
    /// What nobody can foresee.
    pub random: Arc<dyn Fn() -> [u8; 16] + Send + Sync>,
}

/// Somebody is in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entered {
    /// Who.
    pub login: Login,
    /// How he showed it.
    pub mechanism: Mechanism,
}

/// What becomes of a frame.
pub(super) enum Taken {
    /// It is for the service.
    Passed(Bytes),
    Answered(Reply),
    /// He is not let in, and hears it after this time.
    Failed(Reply, Duration),
}

enum State {
    /// A handshake is due.
    New,
    /// Messages of a mechanism are due; who was in already stays who he is.
    Exchanging {
        exchange: Exchange,
        /// They come without a request around them (SaslHandshake v0).
        is_raw: bool,
        before: Option<Entered>,
    },
    In {
        entered: Entered,
        since: Instant,
        until: Option<Instant>,
    },
    Refused {
        /// He was in, and wanted to stay.
        was_in: bool,
    },
}

/// See the module.
pub(super) struct Session {
    authenticator: Rc<Authenticator>,
    tell: Box<dyn Fn(&Entered)>,
    state: RefCell<State>,
}

fn respond<A: Answer>(head: &RequestHead, answer: &A) -> Reply {
    dispatch::respond(head.correlation_id, head.api_version, answer)
}

/// Answers, and closes the connection.
fn refuse<A: Answer>(head: &RequestHead, answer: &A, reason: String) -> Reply {
    match encode_response(head.correlation_id, head.api_version, answer) {
        Ok(response) => Reply::RespondAndClose(response, reason),
        Err(_) => Reply::Close(reason),
    }
}

impl Session {
    pub(super) fn new(authenticator: Rc<Authenticator>, tell: Box<dyn Fn(&Entered)>) -> Session {
        Session {
            authenticator,
            tell,
            state: RefCell::new(State::New),
        }
    }

    /// Whether the client's requests are served.
    pub(super) fn is_in(&self) -> bool {
        matches!(&*self.state.borrow(), State::In { .. })
    }

    /// Whether he has never been in.
    pub(super) fn is_new(&self) -> bool {
        match &*self.state.borrow() {
            State::In { .. } => false,
            State::Exchanging { before, .. } => before.is_none(),
            State::Refused { was_in } => !was_in,
            State::New => true,
        }
    }

    /// Whether frames are Kafka's requests.
    pub(super) fn speaks_kafka(&self) -> bool {
        !matches!(
            &*self.state.borrow(),
            State::Exchanging { is_raw: true, .. }
        )
    }

    /// The largest request of somebody who is not in.
    pub(super) fn frame_bytes_max(&self) -> usize {
        self.authenticator.rules.receive_bytes_max
    }

    /// Judges a frame.
    pub(super) fn take(&self, frame: Bytes) -> Taken {
        let mut state = self.state.borrow_mut();
        let now = Instant::now();
        let key = frame.first_chunk().map(|key| i16::from_be_bytes(*key));
        let before = match &*state {
            State::New if key == Some(api_key::API_VERSIONS) => return Taken::Passed(frame),
            State::New => None,
            State::In {
                entered,
                since,
                until: Some(_),
            } if key == Some(api_key::SASL_HANDSHAKE) && *since + REPEAT_INTERVAL <= now => {
                Some(entered.clone())
            }
            State::In { until, .. } if until.is_none_or(|until| now < until) => {
                return Taken::Passed(frame);
            }
            State::In { .. } => {
                let reason = "its authentication has ended, and the client did not repeat it (connections.max.reauth.ms)";
                return Taken::Answered(Reply::Close(reason.to_owned()));
            }
            State::Exchanging { before, .. } => {
                let was_in = before.is_some();
                let exchanging = std::mem::replace(&mut *state, State::Refused { was_in });
                return self.go_on(&mut state, exchanging, frame, now);
            }
            State::Refused { .. } => {
                let reason = "it goes on after its authentication has failed";
                return Taken::Answered(Reply::Close(reason.to_owned()));
            }
        };
        let was_in = before.is_some();
        *state = State::Refused { was_in };
        match self.shake_hands(frame, before) {
            Ok((next, reply)) => {
                *state = next;
                Taken::Answered(reply)
            }
            Err(reply) => self.fail(reply),
        }
    }

    fn fail(&self, reply: Reply) -> Taken {
        let delay = Duration::from_millis(self.authenticator.rules.failure_delay_ms);
        Taken::Failed(reply, delay)
    }

    /// Takes a SaslHandshake; nothing else may come here.
    fn shake_hands(&self, frame: Bytes, before: Option<Entered>) -> Result<(State, Reply), Reply> {
        let head = read(frame, api_key::SASL_HANDSHAKE)?;
        let rules = &self.authenticator.rules;
        let request: SaslHandshakeRequest = dispatch::decode(head.clone())?;
        let names = rules.mechanisms.iter();
        let mut answer = message!(SaslHandshakeResponse {
            mechanisms: names.map(|(one, _)| one.name().into()).collect(),
        });
        let found = rules.find(&request.mechanism);
        let found = found.filter(|found| before.as_ref().is_none_or(|b| b.mechanism == *found));
        let Some(mechanism) = found else {
            answer.error_code = ErrorCode::UnsupportedSaslMechanism.code();
            let reason = match before {
                Some(before) => format!(
                    "it wants to repeat its authentication by {} with {}",
                    before.mechanism, request.mechanism
                ),
                None => format!(
                    "it wants to authenticate by {}, which is not among sasl.enabled.mechanisms",
                    request.mechanism
                ),
            };
            return Err(refuse(&head, &answer, reason));
        };
        let next = State::Exchanging {
            exchange: Exchange::begin(mechanism),
            is_raw: head.api_version == 0,
            before,
        };
        Ok((next, respond(&head, &answer)))
    }

    /// Takes the next message of an exchange. `state` is refused, unless it is set here.
    fn go_on(&self, state: &mut State, exchanging: State, frame: Bytes, now: Instant) -> Taken {
        let State::Exchanging {
            mut exchange,
            is_raw,
            before,
        } = exchanging
        else {
            return Taken::Answered(Reply::Close("there is no login under way".to_owned()));
        };
        let (head, message) = match is_raw {
            true => (None, frame),
            false => match read_token(frame) {
                Ok((head, message)) => (Some(head), message),
                Err(reply) => return self.fail(reply),
            },
        };
        let Authenticator {
            rules,
            users,
            random,
            clock,
        } = &*self.authenticator;
        let mechanism = exchange.mechanism();
        let step = exchange.answer(&message, rules, users.as_ref(), random());
        let step = step.map_err(|refused: Refused| refused.to_string());
        let step = step.and_then(|step| stay_who_you_are(step, before.as_ref()));
        match step {
            Ok(Step::Challenge(said)) => {
                *state = State::Exchanging {
                    exchange,
                    is_raw,
                    before,
                };
                Taken::Answered(say(head.as_ref(), said, 0))
            }
            Ok(Step::Done(said, login)) => {
                let lifetime_ms = rules.lifetime_ms(mechanism, &login, clock.wall().0);
                let entered = Entered { login, mechanism };
                (self.tell)(&entered);
                let until = lifetime_ms.and_then(|ms| now.checked_add(Duration::from_millis(ms)));
                *state = State::In {
                    entered,
                    since: now,
                    until,
                };
                Taken::Answered(say(head.as_ref(), said, lifetime_ms.unwrap_or(0)))
            }
            Err(why) => {
                let reason = format!("authentication by {mechanism} failed: {why}");
                let answer = message!(SaslAuthenticateResponse {
                    error_code: ErrorCode::SaslAuthenticationFailed.code(),
                    error_message: Some(reason.as_str().into()),
                });
                self.fail(match head {
                    Some(head) => refuse(&head, &answer, reason),
                    None => Reply::Close(reason),
                })
            }
        }
    }
}

/// Nobody becomes somebody else on the way.
fn stay_who_you_are(step: Step, before: Option<&Entered>) -> Result<Step, String> {
    match (&step, before) {
        (Step::Done(_, login), Some(before)) if login.principal != before.login.principal => {
            let (old, new) = (&before.login.principal, &login.principal);
            Err(format!("{old} cannot become {new} on the same connection"))
        }
        _ => Ok(step),
    }
}

/// The head of the one request that may come now.
fn read(frame: Bytes, expected: i16) -> Result<RequestHead, Reply> {
    let head = parse_request(frame).map_err(|error| Reply::Close(error.to_string()))?;
    let row = table::find(expected).filter(|_| head.api_key == expected);
    let Some(row) = row else {
        let key = head.api_key;
        let reason = format!("request {key} came before the client had authenticated");
        return Err(Reply::Close(reason));
    };
    dispatch::judge_version(row, row.max, &head)?;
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
    let request: SaslAuthenticateRequest = dispatch::decode(head.clone())?;
    Ok((head, request.auth_bytes))
}

/// What a mechanism says, in an answer to the request it was asked in, or by itself.
fn say(head: Option<&RequestHead>, said: Vec<u8>, lifetime_ms: u64) -> Reply {
    let Some(head) = head else {
        let mut frame = BytesMut::with_capacity(4 + said.len());
        frame.put_u32(u32::try_from(said.len()).unwrap_or(0));
        frame.put_slice(&said);
        return Reply::Respond(Response::from_bytes(frame.freeze()));
    };
    let has_lifetime = head.api_version > 0;
    let lifetime_ms = i64::try_from(lifetime_ms).unwrap_or(i64::MAX);
    let answer = message!(SaslAuthenticateResponse {
        auth_bytes: said.into(),
        session_lifetime_ms: if has_lifetime { lifetime_ms } else { 0 },
    });
    respond(head, &answer)
}
