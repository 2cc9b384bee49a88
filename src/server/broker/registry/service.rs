//! Serves the registry's REST API from this broker's replay of `_schemas`.
//!
//! Invariants: an error that depends on the state, such as a 404, comes from a state with every change
//! that was acknowledged before the request. A change that may have taken effect never gets a
//! definite error.

mod access;
mod leader;
mod replica;

use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, timeout_at};

use self::access::Access;
use self::leader::Leader;
use self::replica::Replica;
use crate::broker::connection_acceptor::AcceptorParts;
use crate::broker::http_server::HttpServer;
use milena_actors::schema_log::{Position, Response as LogResponse};
use milena_config::ServerConfig;
use milena_config::registry::RegistryConfig;
use milena_net::http::header::{HeaderValue, WWW_AUTHENTICATE};
use milena_net::http::{self, Body, SMALL_BODY_BYTES, ServerOptions, Site, StatusCode};
use milena_net::{LocalBoxFuture, Shutdown};
use milena_registry::{ApiError, Code, Environment, Plan, Request};
use milena_wire::model::shown;

const CONTENT_TYPE: &str = "application/vnd.schemaregistry.v1+json";
/// How long a request waits for a leader. It covers the failover from a silent broker.
const TIMEOUT: Duration = Duration::from_secs(12);
/// How long the log must have been unavailable before the last known state is served.
const STALE_AFTER: Duration = Duration::from_secs(2);
const RETRY_BACKOFF_MAX: Duration = Duration::from_millis(100);
const BUSY: &str = "earlier changes have not completed";

pub(in crate::broker) fn start(
    server: &mut HttpServer,
    config: &ServerConfig,
    parts: &AcceptorParts,
    shutdown: Shutdown,
) {
    let Some(config) = config.registry() else {
        return;
    };
    let options = ServerOptions {
        head_bytes_max: 16 << 10,
        body_bytes_max: 2 << 20,
        body_memory_bytes: config.buffer_bytes,
        head_timeout: Duration::from_secs(30),
        connections_max: config.connections_max,
        connections_per_address_max: usize::MAX,
        keep_alive: true,
        ..ServerOptions::default()
    };
    let parts = parts.clone();
    server.start(options, shutdown.clone(), move |address| {
        log::info!(
            "the schema registry is served at {}",
            config.https.url(address)
        );
        let service = Rc::new(Service {
            access: Access::new(&parts, config.requires_login),
            leader: Leader::new(&parts),
            replica: Replica::new(config.state_bytes_max),
            writing: Mutex::default(),
            response_memory: Arc::new(Semaphore::new(config.buffer_bytes)),
            cluster_id: parts.facts.cluster_id.clone(),
            config,
        });
        let site = Rc::clone(&service);
        tokio::task::spawn_local(async move {
            tokio::select! {
                biased;
                () = shutdown.begun() => {}
                () = service.replica.follow(&service.leader) => {}
            }
        });
        site
    });
}

struct Service {
    config: RegistryConfig,
    cluster_id: String,
    access: Access,
    leader: Leader,
    replica: Replica,
    /// Concurrent changes of one broker would only conflict with each other.
    writing: Mutex<()>,
    response_memory: Arc<Semaphore>,
}

fn unavailable(reason: &str) -> ApiError {
    Code::Unavailable.because(format!(
        "The schema registry is unavailable: {reason}. Nothing was changed."
    ))
}

/// One request on its way through the service.
struct Exchange<'a> {
    service: &'a Service,
    request: Request<'a>,
    environment: Environment<'a>,
    deadline: Instant,
    /// Whether records were sent that may have been committed.
    may_have_written: bool,
}

impl Exchange<'_> {
    fn plan(&self) -> Result<(Plan, Option<Position>), ApiError> {
        let state = self.service.replica.state();
        Ok((
            state.registry.plan(&self.request, &self.environment)?,
            state.position,
        ))
    }

    /// Returns the response from the state as it is, if that is a success without a change.
    fn known_response(&self) -> Option<String> {
        let (plan, _) = self.plan().ok()?;
        plan.records.is_empty().then_some(plan.response)
    }

    async fn run(&mut self) -> Result<String, ApiError> {
        let replica = &self.service.replica;
        if replica.state().registry.is_final(&self.request)
            && let Some(response) = self.known_response()
        {
            return Ok(response);
        }
        let stale_at = replica.unavailable_since().unwrap_or_else(Instant::now) + STALE_AFTER;
        if replica.sync(stale_at).await.is_err() {
            if self.request.tolerates_stale_state()
                && replica.state().is_complete
                && let Some(response) = self.known_response()
            {
                return Ok(response);
            }
            replica.sync(self.deadline).await?;
        }
        let (plan, position) = self.plan()?;
        if plan.records.is_empty() {
            return Ok(plan.response);
        }
        // A request that waits for others drops its plan, which their changes will outdate.
        let (_writing, planned) = match self.service.writing.try_lock() {
            Ok(guard) => (guard, Some((plan, position))),
            Err(_) => {
                drop(plan);
                let guard = timeout_at(self.deadline, self.service.writing.lock()).await;
                (guard.map_err(|_| unavailable(BUSY))?, None)
            }
        };
        self.write(planned).await
    }

    async fn write(
        &mut self,
        mut planned: Option<(Plan, Option<Position>)>,
    ) -> Result<String, ApiError> {
        let Service {
            replica, leader, ..
        } = self.service;
        let mut backoff = Duration::from_millis(1);
        loop {
            let (plan, position) = planned.take().map_or_else(|| self.plan(), Ok)?;
            if plan.records.is_empty() {
                return Ok(plan.response);
            }
            let reason = match leader.append(position, plan.records).await? {
                LogResponse::Committed => {
                    self.may_have_written = true;
                    // If this fails, the next change has a conflict and catches up itself.
                    let _ = replica.sync(Instant::now() + STALE_AFTER).await;
                    return Ok(plan.response);
                }
                LogResponse::TooLarge => {
                    let message = "The change exceeds max.message.bytes of _schemas, or 4 MiB.";
                    return Err(Code::TooLarge.because(message));
                }
                LogResponse::Conflict => BUSY.to_owned(),
                LogResponse::Unavailable(reason) => reason,
                LogResponse::Unknown | LogResponse::Records(_) => {
                    self.may_have_written = true;
                    String::new()
                }
            };
            let is_late = Instant::now() + 2 * RETRY_BACKOFF_MAX >= self.deadline;
            if is_late || (self.may_have_written && self.request.is_deletion()) {
                return Err(unavailable(&reason));
            }
            sleep(backoff).await;
            backoff = RETRY_BACKOFF_MAX.min(backoff * 2);
            replica.sync(self.deadline).await?;
        }
    }
}

impl Service {
    async fn handle(&self, http: &http::Request, peer: IpAddr) -> Result<String, ApiError> {
        let principal = self.access.authenticate(http, peer)?;
        let host = peer.to_string();
        let target = http.uri().path_and_query().map_or("/", |it| it.as_str());
        let mut exchange = Exchange {
            service: self,
            request: Request::parse(http.method().as_str(), target, http.body())?,
            environment: Environment {
                permits: &|action, subject| self.access.permits(&principal, &host, action, subject),
                cluster_id: &self.cluster_id,
                state_bytes_max: self.config.state_bytes_max,
                response_bytes_max: self.config.buffer_bytes,
            },
            deadline: Instant::now() + TIMEOUT,
            may_have_written: false,
        };
        let result = exchange.run().await;
        if !exchange.may_have_written {
            return result;
        }
        let outcome = if result.is_ok() {
            "applied"
        } else {
            "the outcome is unknown"
        };
        log::info!(
            "schema registry: {} at {peer} requested {} {}: {outcome}",
            shown(&principal),
            http.method(),
            shown(target)
        );
        result.map_err(|_| {
            Code::UnknownOutcome.because(
                "The leader of _schemas did not confirm the change. It may still take effect.",
            )
        })
    }

    /// Counts a large response until its client has read it.
    fn charge(&self, mut body: String) -> Result<Bytes, ApiError> {
        if body.len() <= SMALL_BODY_BYTES {
            return Ok(body.into());
        }
        body.shrink_to_fit();
        let bytes = body.len().min(self.config.buffer_bytes) as u32;
        let permit = Arc::clone(&self.response_memory).try_acquire_many_owned(bytes);
        let message = "Other clients have yet to read large responses. The request succeeded; repeat it for its response.";
        let _permit = permit.map_err(|_| Code::TooManyRequests.because(message))?;
        Ok(Bytes::from_owner(ChargedBody { body, _permit }))
    }
}

struct ChargedBody {
    body: String,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for ChargedBody {
    fn as_ref(&self) -> &[u8] {
        self.body.as_bytes()
    }
}

fn error_response(error: &ApiError) -> http::Response {
    let status = StatusCode::from_u16(error.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let mut response = http::response(status, CONTENT_TYPE, Body::Full(error.body().into()));
    if status == StatusCode::UNAUTHORIZED {
        let challenge = HeaderValue::from_static(r#"Basic realm="Milena""#);
        response.headers_mut().insert(WWW_AUTHENTICATE, challenge);
    }
    response
}

impl Site for Service {
    fn respond(&self, request: http::Request, peer: IpAddr) -> LocalBoxFuture<'_, http::Response> {
        Box::pin(async move {
            let result = self.handle(&request, peer.to_canonical()).await;
            match result.and_then(|body| self.charge(body)) {
                Ok(body) => http::response(StatusCode::OK, CONTENT_TYPE, Body::Full(body)),
                Err(error) => error_response(&error),
            }
        })
    }

    fn too_large(&self, bytes_max: usize) -> http::Response {
        error_response(&Code::TooLarge.because(format!("The request exceeds {bytes_max} bytes.")))
    }
}
