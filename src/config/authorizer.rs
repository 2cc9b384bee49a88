//! Reads `authorizer.class.name` and the settings of the standard authorizer.
//!
//! Called by `server_config`. Invariant: if the configured authorizer is not available, the broker
//! does not start.

use super::error::ConfigError;
use super::listeners::{Listeners, SecurityProtocol};
use super::notice::Notice;
use super::values::StaticValues;
use milena_security::{Principal, StandardAuthorizer};
use milena_settings::key;

const CLASS: &str = "authorizer.class.name";
const STANDARD: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
/// Its predecessors for ZooKeeper, which apply the same rules.
const EARLIER: [&str; 2] = [
    "kafka.security.authorizer.AclAuthorizer",
    "kafka.security.auth.SimpleAclAuthorizer",
];
const SUPER_USERS: &str = "super.users";
const WITHOUT_ACL: &str = "allow.everyone.if.no.acl.found";

/// Returns the configured authorizer, if any.
pub(super) fn authorizer(
    values: &StaticValues,
    listeners: &Listeners,
    notices: &mut Vec<Notice>,
) -> Result<Option<StandardAuthorizer>, ConfigError> {
    match values.text(&key!(CLASS)).unwrap_or_default().as_str() {
        STANDARD => {}
        earlier if EARLIER.contains(&earlier) => notices.push(Notice::Told(format!(
            "{CLASS}={earlier} is read as {STANDARD}; ACLs in ZooKeeper do not apply"
        ))),
        "" => {
            let useless = [SUPER_USERS, WITHOUT_ACL]
                .into_iter()
                .filter(|key| values.get_set(key).is_some());
            notices.extend(useless.map(|key| {
                Notice::Warned(format!(
                    "{key} has no effect without an authorizer, so all clients have full access; set {CLASS}={STANDARD}"
                ))
            }));
            return Ok(None);
        }
        other => {
            return Err(ConfigError::combination(format!(
                "{CLASS}={other} is not a supported authorizer; set it to {STANDARD}, or remove it to disable authorization"
            )));
        }
    }
    let text = values.text(&key!(SUPER_USERS)).unwrap_or_default();
    let users = text
        .split(';')
        .map(str::trim)
        .filter(|user| !user.is_empty());
    let parse = |user: &str| {
        let error = |error| ConfigError::combination(format!("{SUPER_USERS}={text}: {error}"));
        user.parse::<Principal>().map_err(error)
    };
    let super_users = users.map(parse).collect::<Result<Vec<_>, _>>()?;
    let open = listeners
        .open
        .iter()
        .find(|listener| listener.protocol == SecurityProtocol::Plaintext);
    if let Some(listener) = open.filter(|_| super_users.contains(&Principal::anonymous())) {
        notices.push(Notice::Warned(format!(
            "{SUPER_USERS} contains User:ANONYMOUS, so every client of listener {listener} has full access"
        )));
    }
    Ok(Some(StandardAuthorizer {
        super_users,
        allows_without_acl: values.boolean(key!(WITHOUT_ACL))?,
    }))
}
