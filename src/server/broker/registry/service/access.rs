//! Authenticates the registry's callers as users of the broker, and authorizes them with its ACLs.

use std::cell::RefCell;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use crate::broker::connection_acceptor::{AcceptorParts, authenticators};
use crate::broker::http_logins::Logins;
use milena_actors::runtime::clock::Clock;
use milena_api::authorization::{Authorization, DenialLogging};
use milena_config::registry::RegistryConfig;
use milena_console::{Login, LoginThrottle, is_known_host};
use milena_net::http::Request;
use milena_net::http::header::{AUTHORIZATION, HOST, ORIGIN};
use milena_registry::{Action, ApiError, Code};
use milena_security::Principal;
use milena_security::acl::{AclOperation, CLUSTER_NAME, ResourceType};
use milena_security::identity::{Groups, Identity};
use milena_security::sasl::decode_base64;
use milena_telemetry::audit::{AuditLog, Event, EventType, Outcome};

const CACHED_LOGINS_MAX: usize = 512;

pub(super) struct Access {
    requires_login: bool,
    host_names: Option<Vec<String>>,
    logins: Logins,
    /// By address and `Authorization` header, because checking a SCRAM password takes milliseconds.
    /// Without the address, anybody could guess a cached password despite the throttle.
    cache: RefCell<HashMap<(IpAddr, String), Login>>,
    throttle: RefCell<LoginThrottle>,
    authorization: Option<Arc<Authorization>>,
    pub(super) audit: AuditLog,
    clock: Clock,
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

/// Returns an event of the audit log for a caller.
pub(super) fn event(kind: EventType, caller: &Identity, request: String) -> Event {
    Event {
        kind,
        principal: caller.principal.to_string(),
        address: caller.host.to_string(),
        listener: "registry".to_owned(),
        request,
        ..Event::default()
    }
}

fn identity(principal: &Principal, groups: &Groups, peer: IpAddr) -> Identity {
    Identity {
        principal: principal.clone(),
        groups: groups.clone(),
        host: peer.to_string().into(),
    }
}

impl Access {
    pub(super) fn new(parts: &AcceptorParts, config: &RegistryConfig) -> Access {
        Access {
            requires_login: config.requires_login,
            host_names: config.host_names.clone(),
            logins: Logins(authenticators(parts)),
            cache: RefCell::default(),
            throttle: RefCell::default(),
            authorization: parts.authorization.clone(),
            audit: parts.audit.clone(),
            clock: parts.clock,
        }
    }

    pub(super) fn authenticate(
        &self,
        request: &Request,
        peer: IpAddr,
    ) -> Result<Identity, ApiError> {
        // Any web page could otherwise register schemas through its visitor's browser.
        if request.headers().contains_key(ORIGIN) {
            return Err(Code::Denied
                .because("Requests from web pages, with an Origin header, are not served."));
        }
        // After DNS rebinding, a page reads from its own origin, and sends no such header.
        if let Some((host, names)) = request.headers().get(HOST).zip(self.host_names.as_deref())
            && !is_known_host(host.to_str().unwrap_or_default(), names)
        {
            return Err(Code::Denied.because(
                "The registry does not accept this host name. Add it to milena.console.hosts.",
            ));
        }
        let header = request
            .headers()
            .get(AUTHORIZATION)
            .and_then(|it| it.to_str().ok());
        if let Some(header) = header.filter(|_| !self.logins.0.is_empty()) {
            return self.log_in(header, peer);
        }
        let anonymous = Principal::anonymous();
        match request.extensions().get::<Principal>() {
            Some(certified) if *certified != anonymous => {
                Ok(identity(certified, Groups::NONE, peer))
            }
            _ if self.requires_login => Err(Code::Unauthenticated
                .because("The registry needs the credentials of a Kafka user.")),
            _ => Ok(identity(&anonymous, Groups::NONE, peer)),
        }
    }

    fn log_in(&self, header: &str, peer: IpAddr) -> Result<Identity, ApiError> {
        let rejected = || Code::Unauthenticated.because("The credentials are invalid.");
        let (user, secret) = credentials(header).ok_or_else(rejected)?;
        let user = user.as_deref();
        let mut cache = self.cache.borrow_mut();
        let key = (peer, header.to_owned());
        if let Some(login) = cache.get(&key).filter(|it| self.logins.is_current(it)) {
            return Ok(identity(&login.principal, &login.groups, peer));
        }
        let mut throttle = self.throttle.borrow_mut();
        if !throttle.charge(peer, user, self.clock.wall()) {
            return Err(
                Code::TooManyRequests.because("Too many logins have failed. Wait a few seconds.")
            );
        }
        let Some(login) = self.logins.authenticate(user.unwrap_or_default(), &secret) else {
            let nobody = identity(&Principal::anonymous(), Groups::NONE, peer);
            self.audit.record(&Event {
                principal: String::new(),
                outcome: Outcome::Failure,
                ..event(EventType::Login, &nobody, "Login".to_owned())
            });
            return Err(rejected());
        };
        throttle.refund(peer, user);
        if cache.len() >= CACHED_LOGINS_MAX {
            cache.clear();
        }
        let caller = identity(&login.principal, &login.groups, peer);
        self.audit.record(&Event {
            outcome: Outcome::Success,
            ..event(EventType::Login, &caller, "Login".to_owned())
        });
        cache.insert(key, login);
        Ok(caller)
    }

    /// ACLs have no resource type for subjects, so `orders-key` and `orders-value` count as the topic
    /// `orders`.
    pub(super) fn permits(&self, caller: &Identity, action: Action, subject: Option<&str>) -> bool {
        let Some(authorization) = &self.authorization else {
            return true;
        };
        let (operation, logging) = match action {
            Action::Describe => (AclOperation::Describe, DenialLogging::Silent),
            Action::Write => (AclOperation::Write, DenialLogging::Logged),
            Action::Delete => (AclOperation::Delete, DenialLogging::Logged),
            Action::AlterConfigs => (AclOperation::AlterConfigs, DenialLogging::Logged),
        };
        let (resource, name) = subject.map_or((ResourceType::Cluster, CLUSTER_NAME), |it| {
            let topic = it.strip_suffix("-value").or(it.strip_suffix("-key"));
            (ResourceType::Topic, topic.unwrap_or(it))
        });
        let action = caller.action(operation, resource, name);
        let allowed = authorization.allows(&action, &caller.groups, "SchemaRegistry", logging);
        if !allowed && logging == DenialLogging::Logged {
            self.audit.record(&Event {
                operation: format!("{operation:?}"),
                resource: subject.map_or_else(|| "Cluster".to_owned(), |_| format!("Topic:{name}")),
                outcome: Outcome::Denied,
                ..event(EventType::Denial, caller, "SchemaRegistry".to_owned())
            });
        }
        allowed
    }
}
