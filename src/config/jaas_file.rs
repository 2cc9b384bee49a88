//! Applies the `KafkaServer` sections of a JAAS file to SASL listeners, with the precedence of Kafka's `JaasContext`:
//! `listener.name.NAME.MECHANISM.sasl.jaas.config`, then the section `NAME.KafkaServer`, then `KafkaServer`.
//!
//! Called by `server_config` before `sasl` reads the logins.

use super::error::ConfigError;
use super::listeners::{Listeners, SecurityProtocol, protocol};
use super::notice::Notice;
use super::values::{Place, StaticValues};
use milena_security::sasl::{Jaas, JaasFile, Mechanism, login_modules};
use milena_settings::key;

const JAAS: &str = "sasl.jaas.config";
const SERVER_SECTION: &str = "KafkaServer";

/// Sets `sasl.jaas.config` for each listener and mechanism that has none.
///
/// `file` holds a message if it could not be loaded. That is an error only if a listener needs the file.
pub(super) fn apply(
    file: &Result<JaasFile, String>,
    values: &mut StaticValues,
    listeners: &Listeners,
    notices: &mut Vec<Notice>,
) -> Result<(), ConfigError> {
    for (listener, is_controller) in sasl_listeners(values, listeners) {
        for (mechanism, module) in mechanisms(values, &listener, is_controller, file.is_ok()) {
            let own = values.text_for_mechanism(&listener, mechanism, JAAS);
            if own.is_some() {
                continue;
            }
            let file = file.as_ref().map_err(ConfigError::combination)?;
            let own_section = format!("{}.{SERVER_SECTION}", listener.to_ascii_lowercase());
            let is_shared = !file.has_section(&own_section);
            let section = if is_shared {
                SERVER_SECTION
            } else {
                &own_section
            };
            let Some(mut jaas) = file.module(section, module) else {
                if mechanism == Mechanism::Plain.name() {
                    return Err(ConfigError::combination(format!(
                        "listener {listener} uses PLAIN, but the JAAS file of KAFKA_OPTS has no PlainLoginModule in a section named {section}; add it there"
                    )));
                }
                continue;
            };
            if is_controller && is_shared && remove_client_users(&mut jaas, values) {
                notices.push(Notice::Warned(format!(
                    "controller listener {listener} accepts only the username and the super.users of the JAAS section {SERVER_SECTION}, because its users have the rights of a node; list others in a section named {own_section}"
                )));
            }
            let key = format!("listener.name.{listener}.{mechanism}.{JAAS}");
            values.set_of_listener(&key, jaas.to_config_value(), Place::Derived("KAFKA_OPTS"));
        }
    }
    Ok(())
}

/// Returns the SASL listeners that this node opens or connects to, and whether each is a controller listener.
fn sasl_listeners(values: &StaticValues, listeners: &Listeners) -> Vec<(String, bool)> {
    let open = listeners.open.iter().map(|one| (one.name.clone(), false));
    let own = listeners.controller.iter().map(|one| one.name.clone());
    let named = values
        .list(key!("controller.listener.names"))
        .into_iter()
        .next();
    let remote = named.unwrap_or_else(|| "CONTROLLER".to_owned());
    let controllers = own.chain([remote]).map(|name| (name, true));
    open.chain(controllers)
        .filter(|(name, is_controller)| {
            protocol(values, name, *is_controller).is_ok_and(SecurityProtocol::has_sasl)
        })
        .collect()
}

/// Returns the mechanisms that a listener enables, and the one with which this node logs in to controllers, each
/// with its login module. A single node does not use the default of the latter, so it must not fail for it.
fn mechanisms(
    values: &StaticValues,
    listener: &str,
    is_controller: bool,
    has_file: bool,
) -> Vec<(&'static str, &'static str)> {
    let enabled = values.text_for(listener, "sasl.enabled.mechanisms");
    let key = key!("sasl.mechanism.controller.protocol");
    let outgoing = values
        .text(&key)
        .filter(|_| is_controller && (has_file || values.get_set(&key).is_some()));
    let lists = enabled.iter().chain(&outgoing);
    lists
        .flat_map(|list| list.split(','))
        .filter_map(|name| login_modules().find(|(mechanism, _)| *mechanism == name.trim()))
        .collect()
}

/// Removes the PLAIN users that are subject to ACLs, and returns whether there were any.
///
/// Kafka authorizes each request on a controller listener, so client passwords in the shared section are harmless
/// there. Milena treats every user of a controller listener as a node.
fn remove_client_users(jaas: &mut Jaas, values: &StaticValues) -> bool {
    let authorizer = values
        .text(&key!("authorizer.class.name"))
        .unwrap_or_default();
    if authorizer.is_empty() {
        return false;
    }
    let super_users = values.text(&key!("super.users")).unwrap_or_default();
    let own_name = jaas.option("username").map(str::to_owned);
    let is_node = |user: &str| {
        let mut principals = super_users.split(';').map(str::trim);
        own_name.as_deref() == Some(user)
            || principals.any(|principal| principal.strip_prefix("User:") == Some(user))
    };
    let before = jaas.options.len();
    jaas.options
        .retain(|option, _| option.strip_prefix("user_").is_none_or(is_node));
    jaas.options.len() < before
}
