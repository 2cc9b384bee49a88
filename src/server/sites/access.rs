//! Authenticates the callers of an HTTP API as users of the broker, and authorizes them with its ACLs.
//!
//! Invariant: no request from a web page is admitted.

use std::cell::RefCell;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use super::logins::Logins;
use super::server::Names;
use crate::handles::{Handles, LoginRules};
use milena_actors::runtime::clock::Clock;
use milena_api::authorization::{Authorization, DenialLogging};
use milena_config::api_endpoint::ApiEndpoint;
use milena_console::{Login, LoginThrottle, is_known_host};
use milena_net::http::header::{AUTHORIZATION, HOST, ORIGIN};
use milena_net::http::{Head, StatusCode};
use milena_security::Principal;
use milena_security::acl::{AclOperation, ResourceType};
use milena_security::identity::{Groups, Identity};
use milena_security::sasl::decode_base64;
use milena_telemetry::audit::{AuditLog, Event, EventType, Outcome};

const CACHE_BYTES_MAX: usize = 2 << 20;
/// The memory of a cached login without its header.
const LOGIN_BYTES: usize = 512;

/// Why a request is not admitted. The status is 401, 403 or 429.
pub(super) struct Rejection {
    pub status: StatusCode,
    pub message: String,
}

pub(super) struct Access {
    names: Names,
    endpoint: ApiEndpoint,
    logins: Logins,
    is_kerberos_only: bool,
    cache: RefCell<LoginCache>,
    throttle: RefCell<LoginThrottle>,
    /// Separate, so that an expired token locks out no password.
    token_throttle: RefCell<LoginThrottle>,
    authorization: Option<Arc<Authorization>>,
    pub(super) audit: AuditLog,
    clock: Clock,
}

/// Checking a SCRAM password takes milliseconds.
#[derive(Default)]
struct LoginCache {
    /// By address and `Authorization` header. Without the address, anybody could guess a cached
    /// password despite the throttle.
    logins: HashMap<(IpAddr, String), Login>,
    bytes: usize,
}

impl LoginCache {
    fn insert(&mut self, key: (IpAddr, String), login: Login) {
        if self.bytes >= CACHE_BYTES_MAX {
            *self = LoginCache::default();
        }
        self.bytes += LOGIN_BYTES + key.1.len();
        self.logins.insert(key, login);
    }
}

fn reject(status: StatusCode, message: impl Into<String>) -> Rejection {
    Rejection {
        status,
        message: message.into(),
    }
}

/// Returns the user name, unless the secret is a bearer token, and the secret.
fn credentials(header: &str) -> Option<(Option<String>, String)> {
    let (scheme, value) = header.split_once(' ')?;
    if scheme.eq_ignore_ascii_case("bearer") {
        return Some((None, value.trim().to_owned()));
    }
    let pair = String::from_utf8(decode_base64(value.trim().as_bytes())?).ok()?;
    let (user, password) = pair
        .split_once(':')
        .filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    Some((Some(user.to_owned()), password.to_owned()))
}

fn identity(principal: &Principal, groups: &Groups, peer: IpAddr) -> Identity {
    Identity {
        principal: principal.clone(),
        groups: groups.clone(),
        host: peer.to_string().into(),
    }
}

impl Access {
    pub(super) fn new(
        names: Names,
        endpoint: &ApiEndpoint,
        handles: &Handles,
        logins: &LoginRules,
    ) -> Access {
        Access {
            names,
            endpoint: endpoint.clone(),
            logins: Logins(logins.authenticators(handles)),
            is_kerberos_only: logins.is_kerberos_only(),
            cache: RefCell::default(),
            throttle: RefCell::default(),
            token_throttle: RefCell::default(),
            authorization: handles.authorization.clone(),
            audit: handles.audit.clone(),
            clock: handles.clock,
        }
    }

    /// Returns an event of the audit log for a caller.
    pub(super) fn event(&self, kind: EventType, caller: &Identity, request: String) -> Event {
        Event {
            kind,
            principal: caller.principal.to_string(),
            address: caller.host.to_string(),
            listener: self.names.short.to_owned(),
            request,
            ..Event::default()
        }
    }

    pub(super) fn authenticate(&self, head: &Head, peer: IpAddr) -> Result<Identity, Rejection> {
        let peer = peer.to_canonical();
        let purpose = self.names.purpose;
        // Any web page could otherwise make changes through its visitor's browser.
        if head.headers.contains_key(ORIGIN) {
            let message = "Requests from web pages, with an Origin header, are not served.";
            return Err(reject(StatusCode::FORBIDDEN, message));
        }
        // After DNS rebinding, a page reads from its own origin, and sends no such header.
        if let Some((host, names)) = head
            .headers
            .get(HOST)
            .zip(self.endpoint.host_names.as_deref())
            && !is_known_host(host.to_str().unwrap_or_default(), names)
        {
            let message = format!(
                "This host name is not accepted by {purpose}. Add it to milena.console.hosts."
            );
            return Err(reject(StatusCode::FORBIDDEN, message));
        }
        let header = head
            .headers
            .get(AUTHORIZATION)
            .and_then(|header| header.to_str().ok());
        if let Some(header) = header.filter(|_| !self.logins.0.is_empty() && !self.is_kerberos_only)
        {
            return self.log_in(header, peer);
        }
        let anonymous = Principal::anonymous();
        match head.extensions.get::<Principal>() {
            Some(certified) if *certified != anonymous => {
                Ok(identity(certified, Groups::NONE, peer))
            }
            _ if self.is_kerberos_only => {
                let message = format!(
                    "Kerberos is the only login of this broker, and {purpose} does not accept it. Add SCRAM-SHA-256, PLAIN or OAUTHBEARER to sasl.enabled.mechanisms."
                );
                Err(reject(StatusCode::FORBIDDEN, message))
            }
            _ if self.endpoint.requires_login => {
                let message =
                    format!("Requests to {purpose} need the credentials of a Kafka user.");
                Err(reject(StatusCode::UNAUTHORIZED, message))
            }
            _ => Ok(identity(&anonymous, Groups::NONE, peer)),
        }
    }

    fn log_in(&self, header: &str, peer: IpAddr) -> Result<Identity, Rejection> {
        let mut cache = self.cache.borrow_mut();
        let key = (peer, header.to_owned());
        if let Some(login) = cache
            .logins
            .get(&key)
            .filter(|login| self.logins.is_current(login))
        {
            return Ok(identity(&login.principal, &login.groups, peer));
        }
        let rejected = || reject(StatusCode::UNAUTHORIZED, "The credentials are invalid.");
        let (user, secret) = credentials(header).ok_or_else(rejected)?;
        let user = user.as_deref();
        let mut throttle = user
            .map_or(&self.token_throttle, |_| &self.throttle)
            .borrow_mut();
        let is_charged = throttle.charge(peer, user, self.clock.wall());
        let login = match user {
            // A token cannot be guessed, so the throttle limits only its failures in the audit log.
            None => self.logins.authenticate_token(&secret),
            Some(user) => is_charged
                .then(|| self.logins.authenticate(user, &secret))
                .flatten(),
        };
        if login.is_none() && !is_charged {
            let message = "Too many logins have failed. Wait a few seconds.";
            return Err(reject(StatusCode::TOO_MANY_REQUESTS, message));
        }
        let Some(login) = login else {
            let nobody = identity(&Principal::anonymous(), Groups::NONE, peer);
            self.audit.record(&Event {
                principal: String::new(),
                outcome: Outcome::Failure,
                ..self.event(EventType::Login, &nobody, "Login".to_owned())
            });
            return Err(rejected());
        };
        if is_charged {
            throttle.refund(peer, user);
        }
        let caller = identity(&login.principal, &login.groups, peer);
        self.audit.record(&Event {
            outcome: Outcome::Success,
            ..self.event(EventType::Login, &caller, "Login".to_owned())
        });
        cache.insert(key, login);
        Ok(caller)
    }

    /// `request` names the request in the logs.
    pub(super) fn permits(
        &self,
        caller: &Identity,
        operation: AclOperation,
        (resource, name): (ResourceType, &str),
        request: &'static str,
        logging: DenialLogging,
    ) -> bool {
        let Some(authorization) = &self.authorization else {
            return true;
        };
        let action = caller.action(operation, resource, name);
        let allowed = authorization.allows(&action, &caller.groups, request, logging);
        if !allowed && logging == DenialLogging::Logged {
            self.audit.record(&Event {
                operation: format!("{operation:?}"),
                resource: match resource {
                    ResourceType::Cluster => "Cluster".to_owned(),
                    _ => format!("{resource:?}:{name}"),
                },
                outcome: Outcome::Denied,
                ..self.event(EventType::Denial, caller, request.to_owned())
            });
        }
        allowed
    }
}
