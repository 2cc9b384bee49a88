//! Who decides what clients may do: `authorizer.class.name` and what its authorizer reads.
//!
//! Called by `server_config`. Invariant: an authorizer that is asked for is there, or the broker does not start.

use super::error::ConfigError;
use super::listeners::{Listeners, SecurityProtocol};
use super::notice::Notice;
use super::values::StaticValues;
use milena_security::{Principal, StandardAuthorizer};

const CLASS: &str = "authorizer.class.name";
const STANDARD: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
const SUPER_USERS: &str = "super.users";
const WITHOUT_ACL: &str = "allow.everyone.if.no.acl.found";

/// The authorizer, if there is to be one.
pub(super) fn authorizer(
    values: &StaticValues,
    listeners: &Listeners,
    notices: &mut Vec<Notice>,
) -> Result<Option<StandardAuthorizer>, ConfigError> {
    match values.text(CLASS).unwrap_or_default().as_str() {
        STANDARD => {}
        "" => {
            let useless = [SUPER_USERS, WITHOUT_ACL].into_iter();
            let useless = useless.filter(|key| values.get_set(key).is_some());
            notices.extend(useless.map(|key| {
                Notice::Warned(format!(
                    "{key} does nothing without an authorizer: everybody may do everything; set {CLASS}={STANDARD}"
                ))
            }));
            return Ok(None);
        }
        other => {
            return Err(ConfigError::combination(format!(
                "{CLASS}={other} is no authorizer there is here; set it to {STANDARD}, or leave it out and let everybody do everything"
            )));
        }
    }
    let text = values.text(SUPER_USERS).unwrap_or_default();
    let users = text
        .split(';')
        .map(str::trim)
        .filter(|user| !user.is_empty());
    let parse = |user: &str| {
        let error = |error| ConfigError::combination(format!("{SUPER_USERS}={text}: {error}"));
        user.parse::<Principal>().map_err(error)
    };
    let super_users = users.map(parse).collect::<Result<Vec<_>, _>>()?;
    let mut open = listeners.open.iter();
    let open = open.find(|listener| listener.protocol == SecurityProtocol::Plaintext);
    if let Some(listener) = open.filter(|_| super_users.contains(&Principal::anonymous())) {
        notices.push(Notice::Warned(format!(
            "{SUPER_USERS} has User:ANONYMOUS, which is everybody who connects to listener {listener}: they may do everything"
        )));
    }
    Ok(Some(StandardAuthorizer {
        super_users,
        allows_without_acl: values.boolean(WITHOUT_ACL)?,
    }))
}
