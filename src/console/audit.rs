//! The audit log (`milena::console::audit`): logins, changes and exports, with the user and the
//! address.
//!
//! Invariants: a line contains no password and no part of a record, and a value cannot pass for
//! another field or line.

use std::fmt::Display;
use std::net::IpAddr;

use crate::context::Context;
use milena_security::Principal;
use milena_wire::model::shown;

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
const VALUE_CHARS_MAX: usize = 4_000;

pub(crate) fn session(principal: &Principal, event: impl Display) {
    log::info!("console: {} {event}", quoted(&principal.to_string()));
}

/// The user name is omitted, because users sometimes type their password there.
pub(crate) fn failed_login(address: IpAddr, reason: impl Display) {
    log::info!("console: failed login from {address}: {reason}");
}

/// Logs a request when it is dropped. A disconnect cancels the request, but not a change that was
/// already sent to a broker.
pub(crate) struct Entry<'a> {
    cx: &'a Context,
    outcome: &'static str,
}

impl<'a> Entry<'a> {
    pub(crate) fn new(cx: &'a Context) -> Entry<'a> {
        let outcome = "the browser disconnected, so the outcome is unknown";
        Entry { cx, outcome }
    }

    pub(crate) fn finish(mut self, outcome: &'static str) {
        self.outcome = outcome;
    }
}

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        let cx = self.cx;
        let added = cx.audited.borrow();
        let is_replaced = |name: &str| added.iter().any(|(added, _)| *added == name);
        let fields: String = LOGGED
            .iter()
            .filter(|name| cx.params.has(name) && !is_replaced(name))
            .map(|name| (name, cx.params.get(name)))
            .chain(added.iter().map(|(name, value)| (name, &**value)))
            .map(|(name, value)| format!(" {name}={}", quoted(value)))
            .collect();
        let event = format!(
            "at {} requested {}{fields}: {}",
            cx.caller.address,
            quoted(&cx.path),
            self.outcome
        );
        session(&cx.caller.principal, event);
    }
}

fn quoted(text: &str) -> String {
    let escaped = text.replace('\\', r"\\").replace('"', "\\\"");
    let escaped = shown(escaped).up_to(VALUE_CHARS_MAX).to_string();
    let is_plain = |it: char| it.is_alphanumeric() || "._-:/@,*".contains(it);
    if escaped.is_empty() || escaped.ends_with(':') || !escaped.chars().all(is_plain) {
        format!("\"{escaped}\"")
    } else {
        escaped
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_cannot_pass_for_another_field_or_line() {
        assert_eq!(quoted("User:zoë@shop"), "User:zoë@shop");
        assert_eq!(
            quoted("a\" topic=b: applied\n"),
            r#""a\" topic=b: applied\n""#
        );
    }
}
