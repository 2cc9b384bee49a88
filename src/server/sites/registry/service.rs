//! Serves the registry's REST API from this broker's replay of `_schemas`.
//!
//! Requests arrive over HTTP, or as `calls` from the broker's Kafka connections.

mod calls;
mod exchange;
mod leader;
mod limit;
mod replica;

use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::Instant;

use self::exchange::{Exchange, Outcome};
use self::leader::Leader;
use self::replica::Replica;
use crate::handles::{Handles, LoginRules};
use crate::sites::access::{Access, Rejection};
use crate::sites::server::HttpServer;
use milena_api::authorization::DenialLogging;
use milena_api::registry_link::RegistryLink;
use milena_config::ServerConfig;
use milena_config::registry::RegistryConfig;
use milena_net::LocalBoxFuture;
use milena_net::http::header::{HeaderValue, WWW_AUTHENTICATE};
use milena_net::http::{self, Body, SMALL_BODY_BYTES, ServerOptions, Site, StatusCode, UnreadBody};
use milena_registry::{Action, ApiError, Code, Environment, Request};
use milena_security::acl::{AclOperation, CLUSTER_NAME, ResourceType};
use milena_security::identity::Identity;

const CONTENT_TYPE: &str = "application/vnd.schemaregistry.v1+json";
/// How long a request waits for a leader. It covers the failover from a silent broker.
const TIMEOUT: Duration = Duration::from_secs(12);
const BODY_BYTES_MAX: usize = 2 << 20;
const HEAD_BYTES_MAX: usize = 16 << 10;

pub(in crate::sites) fn start(
    server: &mut HttpServer,
    config: &ServerConfig,
    handles: &Handles,
    logins: &LoginRules,
) {
    let bytes_max = limit::source(config, handles);
    let Some((config, link)) = config.registry().zip(handles.registry.clone()) else {
        return;
    };
    let options = ServerOptions {
        head_bytes_max: HEAD_BYTES_MAX,
        body_bytes_max: BODY_BYTES_MAX,
        body_memory: Arc::new(Semaphore::new(config.buffer_bytes)),
        head_timeout: Duration::from_secs(30),
        connections_max: config.connections_max,
        keep_alive: true,
        ..ServerOptions::default()
    };
    let handles = handles.clone();
    let logins = logins.clone();
    let shutdown = handles.shutdown.clone();
    let calls = link.connect();
    server.start(options, shutdown.clone(), move || {
        let service = Rc::new(Service {
            access: Access::new(super::NAMES, &config.endpoint, &handles, &logins),
            leader: Leader::new(&handles),
            replica: Replica::new(bytes_max),
            writing: Mutex::default(),
            response_memory: Arc::new(Semaphore::new(config.buffer_bytes)),
            cluster_id: handles.facts.cluster_id.clone(),
            config,
            link,
        });
        let problems = handles.metrics.problems.clone();
        let site = Rc::clone(&service);
        milena_net::spawn(async move {
            tokio::select! {
                biased;
                () = shutdown.begun() => {}
                () = service.replica.follow(&service.leader, &service.link) => {}
                () = calls::serve(&service, calls) => {}
                () = limit::watch(&service.replica, &problems) => {}
            }
        });
        move |address| -> Rc<dyn Site> {
            log::info!(
                "the schema registry is served at {}",
                site.config.endpoint.https.url(address)
            );
            site
        }
    });
}

struct Service {
    config: RegistryConfig,
    cluster_id: String,
    access: Access,
    leader: Leader,
    replica: Replica,
    link: Arc<RegistryLink>,
    /// Concurrent changes of one broker would only conflict with each other.
    writing: Mutex<()>,
    response_memory: Arc<Semaphore>,
}

fn unavailable(reason: &str) -> ApiError {
    Code::Unavailable.because(format!(
        "The schema registry is unavailable: {reason}. Nothing was changed."
    ))
}

fn rejected(rejection: Rejection) -> ApiError {
    let code = match rejection.status {
        StatusCode::UNAUTHORIZED => Code::Unauthenticated,
        StatusCode::TOO_MANY_REQUESTS => Code::TooManyRequests,
        _ => Code::Denied,
    };
    code.because(rejection.message)
}

impl Service {
    /// ACLs have no resource type for subjects, so `orders-key` and `orders-value` count as the topic
    /// `orders`.
    fn permits(&self, caller: &Identity, action: Action, subject: Option<&str>) -> bool {
        let (operation, logging) = match action {
            Action::Describe => (AclOperation::Describe, DenialLogging::Silent),
            Action::Write => (AclOperation::Write, DenialLogging::Logged),
            Action::Delete => (AclOperation::Delete, DenialLogging::Logged),
            Action::AlterConfigs => (AclOperation::AlterConfigs, DenialLogging::Logged),
        };
        let resource = subject.map_or((ResourceType::Cluster, CLUSTER_NAME), |subject| {
            let topic = subject
                .strip_suffix("-value")
                .or(subject.strip_suffix("-key"));
            (ResourceType::Topic, topic.unwrap_or(subject))
        });
        self.access
            .permits(caller, operation, resource, "SchemaRegistry", logging)
    }

    /// Serves a request whose line is a method and a target. All `callers` need the rights for it.
    async fn handle(
        &self,
        line: (&str, &str),
        body: &[u8],
        callers: &[Identity],
    ) -> Result<Bytes, ApiError> {
        let mut exchange = Exchange {
            service: self,
            request: Request::parse(line.0, line.1, body)?,
            environment: Environment {
                permits: &|action, subject| {
                    callers
                        .iter()
                        .all(|caller| self.permits(caller, action, subject))
                },
                id_min: &|| self.leader.id_min(),
                id_skip: &|| self.leader.id_skip(),
                cluster_id: &self.cluster_id,
                state_bytes_max: (self.replica.state_bytes_max)(),
                response_bytes_max: self.config.buffer_bytes,
            },
            deadline: Instant::now() + TIMEOUT,
            line,
            body,
            caller: &callers[0],
            outcome: Outcome::Unchanged,
        };
        exchange.run().await
    }

    /// Counts a large response until its client has read it.
    fn charge(&self, body: String) -> Result<Bytes, ApiError> {
        if body.len() <= SMALL_BODY_BYTES {
            return Ok(body.into());
        }
        let bytes = body.len().min(self.config.buffer_bytes) as u32;
        let permit = Arc::clone(&self.response_memory).try_acquire_many_owned(bytes);
        let message = "Other clients have yet to read large responses. Nothing was changed; repeat the request.";
        let permit = permit.map_err(|_| Code::TooManyRequests.because(message))?;
        Ok(http::charged(body.into(), permit))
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
            let (head, body) = request.into_parts();
            let target = head
                .uri
                .path_and_query()
                .map_or("/", |target| target.as_str());
            let result = async {
                let caller = self.access.authenticate(&head, peer).map_err(rejected)?;
                self.handle((head.method.as_str(), target), &body, &[caller])
                    .await
            };
            match result.await {
                Ok(body) => http::response(StatusCode::OK, CONTENT_TYPE, Body::Full(body)),
                Err(error) => error_response(&error),
            }
        })
    }

    fn reject_body(&self, reason: UnreadBody) -> http::Response {
        error_response(&match reason {
            UnreadBody::TooLarge { bytes_max } => {
                Code::TooLarge.because(format!("The request exceeds {bytes_max} bytes."))
            }
            _ => unavailable(&reason.to_string()),
        })
    }
}
