//! Reads the SASL settings of each listener, and the credentials with which this node authenticates
//! to others.
//!
//! Called by `server_config` after the listeners are validated. Invariant: a SASL listener has only
//! supported mechanisms, and at least one user for PLAIN. In a multi-node cluster, missing
//! credentials between nodes are an error at startup.

pub(crate) mod kerberos;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use super::cluster::is_one_node;
use super::error::ConfigError;
use super::listeners::{Listeners, SecurityProtocol, protocol};
use super::roles::Roles;
use super::values::StaticValues;
use milena_net::tls::TlsSettings;
use milena_security::redaction::redact_url;
use milena_security::sasl::kerberos::GSSAPI;
use milena_security::sasl::{
    BearerRules, ClaimRules, ClientLogin, Jaas, Mechanism, PlainUsers, Requirement, Rules,
    mechanism_names,
};
use milena_settings::key;
use milena_settings::properties::list_entries;

const MECHANISMS: &str = "sasl.enabled.mechanisms";
const JAAS: &str = "sasl.jaas.config";
const HANDLER: &str = "sasl.server.callback.handler.class";
const BROKERS: &str = "sasl.mechanism.inter.broker.protocol";
const CONTROLLERS: &str = "sasl.mechanism.controller.protocol";

/// The SASL settings of a node, other than those of Kerberos.
#[derive(Debug, Clone, Default)]
pub struct SaslConfig {
    /// The settings of each SASL listener, by listener name.
    pub listeners: BTreeMap<String, Arc<Rules>>,
    /// The token validation of each OAUTHBEARER listener, with the source of its keys unless tokens
    /// are unsigned.
    pub bearers: BTreeMap<String, (BearerRules, Option<JwksSource>)>,
    /// The credentials for connections to other brokers.
    pub inter_broker: Option<ClientLogin>,
    /// The credentials for connections to controllers.
    pub controller: Option<ClientLogin>,
}

/// The source of an issuer's JSON Web Key Set.
#[derive(Clone, PartialEq, Eq)]
pub struct JwksSource {
    /// `sasl.oauthbearer.jwks.endpoint.url`: `file://`, `http://` or `https://`.
    pub url: String,
    /// The TLS settings for the URL or for a redirect to `https://`; `None` for a file.
    pub tls: Option<TlsSettings>,
    /// `sasl.oauthbearer.jwks.endpoint.refresh.ms`.
    pub refresh_ms: u64,
    /// The initial and the maximum retry backoff, in milliseconds.
    pub backoff_ms: (u64, u64),
}

/// Hides any credentials in the URL.
impl fmt::Debug for JwksSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JwksSource")
            .field("url", &redact_url(&self.url))
            .finish_non_exhaustive()
    }
}

impl SecurityProtocol {
    /// Whether clients authenticate with SASL.
    pub const fn has_sasl(self) -> bool {
        matches!(
            self,
            SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl
        )
    }
}

fn rejected<T>(message: String) -> Result<T, ConfigError> {
    Err(ConfigError::combination(message))
}

/// Reads and validates all SASL keys.
pub(super) fn sasl(
    values: &StaticValues,
    listeners: &Listeners,
) -> Result<SaslConfig, ConfigError> {
    let mut config = SaslConfig::default();
    let open = listeners.open.iter().map(|listener| (listener, false));
    let controller = listeners.controller.iter().map(|listener| (listener, true));
    for (listener, is_controller) in open.chain(controller) {
        if listener.protocol.has_sasl() {
            let rules = rules(values, &listener.name, is_controller)?;
            if rules.find(Mechanism::OauthBearer.name()).is_some() {
                let bearer = bearer(values, &listener.name)?;
                claim_rules(values, &listener.name)?;
                config.bearers.insert(listener.name.clone(), bearer);
            }
            config
                .listeners
                .insert(listener.name.clone(), Arc::new(rules));
        }
    }
    [config.inter_broker, config.controller] = own_logins(values, listeners, login)?;
    kerberos::read(values, listeners)?;
    Ok(config)
}

/// Reads the logins to other brokers and to controllers, where those listeners use SASL. `read`
/// receives the listener and the key of the mechanism.
fn own_logins<T>(
    values: &StaticValues,
    listeners: &Listeners,
    read: fn(&StaticValues, &str, &str) -> Result<Option<T>, ConfigError>,
) -> Result<[Option<T>; 2], ConfigError> {
    // A single node needs no credentials, but keeps valid ones in case other nodes join later.
    let is_alone = is_one_node(values, listeners);
    let login = |listener: &str, key: &str| {
        let uses_sasl =
            protocol(values, listener, key == CONTROLLERS).map(SecurityProtocol::has_sasl);
        match uses_sasl.and_then(|uses_sasl| {
            if uses_sasl {
                read(values, listener, key)
            } else {
                Ok(None)
            }
        }) {
            Err(_) if is_alone => Ok(None),
            result => result,
        }
    };
    let is_open = listeners
        .open
        .iter()
        .any(|listener| listener.name == listeners.inter_broker);
    let to_brokers = if is_open {
        login(&listeners.inter_broker, BROKERS)?
    } else {
        None
    };
    Ok([to_brokers, login(&controller_name(values), CONTROLLERS)?])
}

/// Returns the listener name for connections to controllers: the first in
/// `controller.listener.names`.
fn controller_name(values: &StaticValues) -> String {
    values
        .list(key!("controller.listener.names"))
        .first()
        .map_or_else(|| "CONTROLLER".to_owned(), |name| name.to_ascii_uppercase())
}

/// Parses a mechanism name from the value of `key`. Returns `None` for GSSAPI.
fn mechanism(listener: &str, key: &str, name: &str) -> Result<Option<Mechanism>, ConfigError> {
    match Mechanism::of(name) {
        None if name != GSSAPI => rejected(format!(
            "listener {listener} uses SASL, but {key} has {name}, which is not a supported mechanism; choose from {}",
            mechanism_names()
        )),
        mechanism => Ok(mechanism),
    }
}

/// Returns whether a listener enables the mechanism with this name.
fn enables(values: &StaticValues, listener: &str, mechanism: &str) -> bool {
    let enabled = values.text_for(listener, MECHANISMS).unwrap_or_default();
    list_entries(&enabled).any(|name| name == mechanism)
}

/// Returns the session lifetime of a mechanism in milliseconds; `None` is unlimited.
fn lifetime_ms(
    values: &StaticValues,
    listener: &str,
    mechanism: &str,
    is_controller: bool,
) -> Option<u64> {
    let lifetime = setting(values, listener, mechanism, "connections.max.reauth.ms")?;
    // Controller connections never expire, because a closed one makes the controller fence its
    // broker.
    lifetime
        .trim()
        .parse()
        .ok()
        .filter(|ms| *ms > 0 && !is_controller)
}

/// Returns the full name of a key for one mechanism of a listener.
fn key_name(listener: &str, mechanism: impl fmt::Display, key: &str) -> String {
    let name = format!("listener.name.{listener}.{mechanism}").to_ascii_lowercase();
    format!("{name}.{key}")
}

/// Parses the JAAS configuration for one mechanism of a listener.
fn jaas(
    values: &StaticValues,
    listener: &str,
    mechanism: Mechanism,
) -> Result<Option<Jaas>, ConfigError> {
    let Some(text) = values.text_for_mechanism(listener, mechanism.name(), JAAS) else {
        return Ok(None);
    };
    let name = key_name(listener, mechanism, JAAS);
    Jaas::parse(&text)
        .map_err(|error| error.to_string())
        .and_then(|jaas| mechanism.judge(&jaas).map(|()| jaas))
        .map(Some)
        .map_err(|error| ConfigError::combination(format!("{name} cannot be used: {error}")))
}

fn rules(values: &StaticValues, listener: &str, is_controller: bool) -> Result<Rules, ConfigError> {
    let number = |text: Option<String>| text.and_then(|text| text.trim().parse::<u64>().ok());
    let text = values.text_for(listener, MECHANISMS).unwrap_or_default();
    let names = text.split(',').map(str::trim);
    let mut rules = Rules {
        receive_bytes_max: number(values.text_for(listener, "sasl.server.max.receive.size"))
            .and_then(|bytes| usize::try_from(bytes).ok())
            .unwrap_or_default(),
        failure_delay_ms: values.number(key!("connection.failed.authentication.delay.ms"))?,
        ..Rules::default()
    };
    for name in names.filter(|name| !name.is_empty()) {
        let Some(mechanism) = mechanism(listener, MECHANISMS, name)? else {
            continue;
        };
        if is_controller && matches!(mechanism, Mechanism::Scram(_)) {
            return rejected(format!(
                "controller listener {listener} has {mechanism} in {MECHANISMS}, but controller listeners do not support SCRAM; set listener.name.{}.{MECHANISMS}=PLAIN",
                listener.to_ascii_lowercase()
            ));
        }
        let lifetime = lifetime_ms(values, listener, name, is_controller);
        rules.mechanisms.push((mechanism, lifetime));
        if mechanism == Mechanism::Plain {
            rules.plain = plain_users(values, listener)?;
        }
    }
    if rules.mechanisms.is_empty() && !enables(values, listener, GSSAPI) {
        return rejected(format!(
            "listener {listener} uses SASL, but {MECHANISMS} is empty; set it to SCRAM-SHA-256, for example"
        ));
    }
    Ok(rules)
}

fn plain_users(values: &StaticValues, listener: &str) -> Result<PlainUsers, ConfigError> {
    let jaas = jaas(values, listener, Mechanism::Plain)?.unwrap_or_default();
    let users = PlainUsers::of(&jaas);
    if users.is_empty() {
        let name = key_name(listener, Mechanism::Plain, JAAS);
        return rejected(format!(
            "listener {listener} enables PLAIN but has no users; set {name}=org.apache.kafka.common.security.plain.PlainLoginModule required user_alice=\"PASSWORD\";"
        ));
    }
    Ok(users)
}

/// The value of a key for one mechanism of a listener: its own, else the listener's, else the broker's.
fn setting(values: &StaticValues, listener: &str, mechanism: &str, key: &str) -> Option<String> {
    values
        .text_for_mechanism(listener, mechanism, key)
        .or_else(|| values.text_for(listener, key))
        .filter(|text| !text.trim().is_empty())
}

/// The TLS settings for the connection to a listener's OAuth issuer.
///
/// As in Kafka they are JAAS options, and the listener's own keystore and truststore do not apply. Keys with the
/// prefix of the mechanism are the fallback.
pub(super) fn issuer_tls(
    values: &StaticValues,
    listener: &str,
) -> Result<TlsSettings, ConfigError> {
    let bearer = Mechanism::OauthBearer;
    let jaas = jaas(values, listener, bearer)?.unwrap_or_default();
    TlsSettings::read(|key| {
        let option = jaas.option(key).map(str::to_owned);
        option.or_else(|| values.text_for_mechanism(listener, bearer.name(), key))
    })
    .map_err(|error| {
        ConfigError::combination(format!(
            "TLS to the OAuth issuer of listener {listener}: {error}"
        ))
    })
}

/// Kafka's validator class that accepts unsigned tokens.
const UNSECURED: &str = "OAuthBearerUnsecuredValidatorCallbackHandler";

/// Reads the claims that a listener requires, and the one with the groups.
pub(super) fn claim_rules(
    values: &StaticValues,
    listener: &str,
) -> Result<ClaimRules, ConfigError> {
    const REQUIRED: &str = "milena.oauth.required.claims";
    let bearer = Mechanism::OauthBearer;
    let text = |key: &str| setting(values, listener, bearer.name(), key);
    let mut entries =
        Vec::from_iter(list_entries(&text(REQUIRED).unwrap_or_default()).map(str::to_owned));
    if text(HANDLER).is_some_and(|it| it.ends_with(UNSECURED)) {
        let jaas = jaas(values, listener, bearer)?.unwrap_or_default();
        let claim = jaas
            .option("unsecuredValidatorScopeClaimName")
            .unwrap_or("scope");
        let scopes = jaas
            .option("unsecuredValidatorRequiredScope")
            .unwrap_or_default();
        entries.extend(scopes.split_whitespace().map(|it| format!("{claim}={it}")));
    }
    let parse = |entry: &String| {
        Requirement::parse(entry).ok_or_else(|| {
            ConfigError::combination(format!(
                "{REQUIRED} of listener {listener} has {entry}, which is not CLAIM=VALUE; separate claims with commas, and alternative values with |"
            ))
        })
    };
    Ok(ClaimRules {
        required: entries.iter().map(parse).collect::<Result<_, _>>()?,
        groups: text("milena.oauth.groups.claim").map(|it| it.trim().to_owned()),
    })
}

/// Reads a listener's OAUTHBEARER settings.
fn bearer(
    values: &StaticValues,
    listener: &str,
) -> Result<(BearerRules, Option<JwksSource>), ConfigError> {
    let bearer = Mechanism::OauthBearer;
    let text = |key: &str| setting(values, listener, bearer.name(), key);
    let number = |key: &str| text(key).and_then(|text| text.trim().parse::<u64>().ok());
    let number = |key: &str| number(key).unwrap_or_default();
    let audiences = text("sasl.oauthbearer.expected.audience").unwrap_or_default();
    let audiences = audiences.split(',').map(str::trim);
    let handler = text(HANDLER).unwrap_or_default();
    let rules = BearerRules {
        issuer: text("sasl.oauthbearer.expected.issuer"),
        audiences: audiences
            .filter(|one| !one.is_empty())
            .map(str::to_owned)
            .collect(),
        clock_skew_s: i64::try_from(number("sasl.oauthbearer.clock.skew.seconds")).unwrap_or(0),
        user_claim: text("sasl.oauthbearer.sub.claim.name").unwrap_or_else(|| "sub".to_owned()),
        is_unsecured: handler.ends_with(UNSECURED),
    };
    if rules.is_unsecured {
        return Ok((rules, None));
    }
    let Some(url) = text("sasl.oauthbearer.jwks.endpoint.url") else {
        return rejected(format!(
            "listener {listener} enables {bearer} but has no keys to verify tokens; set sasl.oauthbearer.jwks.endpoint.url to the issuer's JWKS URL"
        ));
    };
    if !["file:/", "http://", "https://"]
        .iter()
        .any(|scheme| url.starts_with(scheme))
    {
        return rejected(format!(
            "sasl.oauthbearer.jwks.endpoint.url={} is not a supported URL; it must start with https://, http:// or file://",
            redact_url(&url)
        ));
    }
    for (is_set, what) in [
        (rules.issuer.is_some(), "issuer"),
        (!rules.audiences.is_empty(), "audience"),
    ] {
        let allowed = text(&format!("sasl.oauthbearer.allow.unverified.{what}"));
        if !is_set && allowed.as_deref() != Some("true") {
            return rejected(format!(
                "listener {listener} would accept tokens with any {what}; set sasl.oauthbearer.expected.{what}, or sasl.oauthbearer.allow.unverified.{what}=true"
            ));
        }
    }
    let tls = url
        .starts_with("http")
        .then(|| issuer_tls(values, listener));
    let source = JwksSource {
        tls: tls.transpose()?,
        url,
        refresh_ms: number("sasl.oauthbearer.jwks.endpoint.refresh.ms"),
        backoff_ms: (
            number("sasl.oauthbearer.jwks.endpoint.retry.backoff.ms"),
            number("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms"),
        ),
    };
    Ok((rules, Some(source)))
}

/// Reads the credentials for connections to `listener` on other nodes, which are assumed to enable
/// the same mechanisms. Returns `None` for GSSAPI.
fn login(
    values: &StaticValues,
    listener: &str,
    key: &str,
) -> Result<Option<ClientLogin>, ConfigError> {
    let name = values.text(key).unwrap_or_default();
    let name = name.trim();
    let mechanism = mechanism(listener, key, name)?;
    let is_here = key == BROKERS || Roles::of(values).controller;
    if is_here && !enables(values, listener, name) {
        let enabled = values.text_for(listener, MECHANISMS).unwrap_or_default();
        return rejected(format!(
            "{key}={name} is not among {MECHANISMS}={enabled} of listener {listener}; set it to one of those, or add it there"
        ));
    }
    let Some(mechanism) = mechanism else {
        return Ok(None);
    };
    let mut jaas = jaas(values, listener, mechanism)?.unwrap_or_default();
    let name = key_name(listener, mechanism, JAAS);
    if jaas == Jaas::default() {
        let options = match mechanism {
            Mechanism::OauthBearer => "clientId and clientSecret",
            _ => "username and password",
        };
        return rejected(format!(
            "this node needs credentials for listener {listener} of other nodes; set {options} in {name}"
        ));
    }
    // Token requests go to the same issuer as key requests, so they have the same fallback.
    for key in values
        .table()
        .iter()
        .filter(|key| key.name.contains("ssl."))
    {
        if let Some(value) = values.text_for_mechanism(listener, mechanism.name(), key.name) {
            jaas.options.entry(key.name.to_owned()).or_insert(value);
        }
    }
    ClientLogin::configure(mechanism, &jaas, |key| {
        setting(values, listener, mechanism.name(), key)
    })
    .map(Some)
    .map_err(|error| ConfigError::combination(format!("{name} cannot be used: {error}")))
}

#[cfg(test)]
mod tests;
