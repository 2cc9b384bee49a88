//! Records the console's logins, changes and exports in the node's audit log.
//!
//! Invariant: an event contains no password and no part of a record.

use std::fmt::Display;

use serde_json::Value;

use crate::State;
use crate::context::Context;
use crate::error::PageError;
use milena_security::Principal;
use milena_telemetry::audit::{Event, EventType, Outcome};

const LISTENER: &str = "console";

/// The parameters that identify a change. Handlers add more with [`Context::audit`].
const LOGGED: &[&str] = &[
    "broker",
    "throttle",
    "path",
    "topic",
    "partition",
    "offset",
    "partitions",
    "replicas",
    "group",
    "id",
    "config",
    "user",
    "client",
    "ip",
    "quota",
    "principal",
    "permission",
    "operation",
    "resource",
    "pattern",
    "name",
    "host",
    "limit",
    "mechanism",
];

fn event(cx: &Context, kind: EventType, request: &str) -> Event {
    Event {
        kind,
        principal: cx.caller.principal.to_string(),
        address: cx.caller.address.to_string(),
        listener: LISTENER.to_owned(),
        request: request.to_owned(),
        outcome: Outcome::Success,
        ..Event::default()
    }
}

/// The user name of a failed login is omitted, because users sometimes type their password there.
pub(crate) fn login(cx: &Context, result: Result<&Principal, &PageError>) {
    cx.state.settings.audit.record(&Event {
        principal: result.map(ToString::to_string).unwrap_or_default(),
        outcome: result.map_or(Outcome::Failure, |_| Outcome::Success),
        error: result.err().map(ToString::to_string).unwrap_or_default(),
        ..event(cx, EventType::Login, "Login")
    });
}

pub(crate) fn logout(cx: &Context) {
    cx.state
        .settings
        .audit
        .record(&event(cx, EventType::Login, "Logout"));
}

/// Records that the console has ended a session.
pub(crate) fn expiry(state: &State, principal: &Principal, reason: impl Display) {
    state.settings.audit.record(&Event {
        kind: EventType::Login,
        principal: principal.to_string(),
        listener: LISTENER.to_owned(),
        request: "RenewSession".to_owned(),
        outcome: Outcome::Failure,
        error: reason.to_string(),
        ..Event::default()
    });
}

/// Records a request when it is dropped. A disconnect cancels the request, but not a change that
/// was already sent to a broker.
pub(crate) struct Entry<'a> {
    cx: &'a Context,
    outcome: Outcome,
    error: &'static str,
}

impl<'a> Entry<'a> {
    pub(crate) fn new(cx: &'a Context) -> Entry<'a> {
        Entry {
            cx,
            outcome: Outcome::Unknown,
            error: "The browser has disconnected",
        }
    }

    /// Only the title of an error is recorded, because its message may quote a record.
    pub(crate) fn finish(mut self, error: Option<&PageError>) {
        self.error = error.map_or("", PageError::title);
        self.outcome = match error {
            None => Outcome::Success,
            Some(PageError::Denied(_)) => Outcome::Denied,
            Some(PageError::UnknownOutcome(_) | PageError::Partial(_)) => Outcome::Unknown,
            Some(_) => Outcome::Failure,
        };
    }
}

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        let cx = self.cx;
        let added = cx.audited.borrow();
        let given = LOGGED.iter().filter(|name| cx.params.has(name));
        let given = given.map(|name| (*name, cx.params.get(name)));
        cx.state.settings.audit.record(&Event {
            outcome: self.outcome,
            error: self.error.to_owned(),
            details: Value::from_iter(
                given.chain(added.iter().map(|(name, value)| (*name, &**value))),
            ),
            ..event(cx, EventType::Change, &cx.path)
        });
    }
}
