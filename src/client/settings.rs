//! Holds client properties as strings and parses the ones that all client types share.
//!
//! The producer and the consumer parse their own keys with the helpers here. Errors for invalid
//! values name the key. A security setting that cannot be honoured is rejected, never ignored.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

use super::ClientError;
use super::keys;
use milena_net::issuer_tls_settings;
use milena_security::sasl::kerberos::{GSSAPI, KerberosLogin, LOGIN_MODULE};
use milena_security::sasl::{
    ClientLogin, Credentials, Jaas, Mechanism, login_modules, mechanism_names,
};
use milena_settings::properties::providers::{ProviderError, Providers};

/// Client properties as strings. A later value overrides an earlier one.
#[derive(Clone, Default)]
pub(crate) struct Settings(BTreeMap<String, String>);

/// The validated settings that all client types share.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CommonSettings {
    /// `bootstrap.servers`, as hosts and ports.
    pub(crate) bootstrap: Vec<(String, u16)>,
    /// Whether `bootstrap` is `bootstrap.controllers` instead, which applies if no broker is given.
    pub(crate) is_to_controllers: bool,
    /// `client.id`.
    pub(crate) client_id: String,
    /// `client.rack`, or empty if unset.
    pub(crate) client_rack: String,
    /// `request.timeout.ms`.
    pub(crate) request_timeout: Duration,
    /// `default.api.timeout.ms`.
    pub(crate) api_timeout: Duration,
    /// `retry.backoff.ms`.
    pub(crate) retry_backoff: Duration,
    /// `retry.backoff.max.ms`.
    pub(crate) retry_backoff_max: Duration,
    /// `reconnect.backoff.ms`.
    pub(crate) reconnect_backoff: Duration,
    /// `reconnect.backoff.max.ms`.
    pub(crate) reconnect_backoff_max: Duration,
    /// `socket.connection.setup.timeout.ms`.
    pub(crate) connect_timeout: Duration,
    /// `connections.max.idle.ms`.
    pub(crate) idle: Duration,
    /// `metadata.max.age.ms`.
    pub(crate) metadata_max_age: Duration,
    /// The maximum number of in-flight requests per connection. The producer overrides it.
    pub(crate) requests_in_flight_max: usize,
    /// The maximum size of the queued and in-flight requests per connection.
    pub(crate) request_bytes_max: usize,
    /// The maximum size of a response.
    pub(crate) response_bytes_max: usize,
    /// The SASL credentials, with `security.protocol=SASL_PLAINTEXT` or `SASL_SSL`.
    pub(crate) login: Option<Credentials>,
}

pub(super) const SECURITY_PROTOCOL: &str = "security.protocol";
/// The values of `security.protocol`, with whether each uses TLS and whether it uses SASL.
pub(super) const PROTOCOLS: &[(&str, (bool, bool))] = &[
    ("PLAINTEXT", (false, false)),
    ("SSL", (true, false)),
    ("SASL_PLAINTEXT", (false, true)),
    ("SASL_SSL", (true, true)),
];

/// The valid range for a duration in milliseconds: about 24 days, the limit of Kafka's 32-bit
/// settings.
const MILLISECONDS: RangeInclusive<u64> = 0..=i32::MAX as u64;

impl Settings {
    pub(crate) fn new(settings: &[(&str, &str)]) -> Settings {
        Settings::default().and(settings)
    }

    /// Returns a copy with `settings` applied on top.
    pub(crate) fn and(&self, settings: &[(&str, &str)]) -> Settings {
        let mut all = self.0.clone();
        let given = settings.iter();
        all.extend(given.map(|(key, value)| ((*key).to_owned(), value.trim().to_owned())));
        Settings(all)
    }

    /// As [`Settings::and`], for settings from the user: resolves their references to config
    /// providers, and logs a warning for each one that is ignored.
    pub(crate) fn configure(&self, settings: &[(&str, &str)]) -> Result<Settings, ClientError> {
        let mut all = self.and(settings);
        let providers = Providers::new(|key| all.text(key));
        for (key, value) in Settings::new(settings).0 {
            if let Some(warning) = keys::warning(&key, &value) {
                log::warn!("{warning}");
            }
            if !keys::is_known(&key) {
                continue;
            }
            let resolved = match providers.resolve(&value) {
                Ok(resolved) => resolved,
                // Kafka allows any text as a name, and names are no credentials.
                Err(ProviderError::Undeclared)
                    if key.ends_with(".id") && !key.starts_with("sasl.") =>
                {
                    continue;
                }
                Err(error) => return Err(ClientError::Invalid(format!("{key}: {error}"))),
            };
            all.0.insert(key, resolved.trim().to_owned());
        }
        Ok(all)
    }

    /// Returns the raw value of a key, if set.
    pub(crate) fn text(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str)
    }

    /// Parses the value of a key, or returns `default` if it is unset.
    pub(crate) fn value<T: FromStr>(&self, key: &str, default: T) -> Result<T, ClientError> {
        let Some(text) = self.text(key) else {
            return Ok(default);
        };
        let invalid = |_| ClientError::Invalid(format!("{key}={text} is not a valid value"));
        text.parse().map_err(invalid)
    }

    /// Parses a number within `bounds`, or returns `default` if the key is unset.
    pub(crate) fn number(
        &self,
        key: &str,
        default: u64,
        bounds: RangeInclusive<u64>,
    ) -> Result<u64, ClientError> {
        let value = self.value(key, default)?;
        if bounds.contains(&value) {
            return Ok(value);
        }
        let (from, to) = bounds.into_inner();
        Err(ClientError::Invalid(format!(
            "{key}={value} is out of range: expected {from} to {to}"
        )))
    }

    /// Parses a duration in milliseconds, or returns the default if the key is unset.
    pub(crate) fn duration(&self, key: &str, default_ms: u64) -> Result<Duration, ClientError> {
        let number = self.number(key, default_ms, MILLISECONDS)?;
        Ok(Duration::from_millis(number))
    }

    /// Matches the value against `choices`, ignoring case. The first choice is the default.
    pub(crate) fn choice<T: Clone>(
        &self,
        key: &str,
        choices: &[(&str, T)],
    ) -> Result<T, ClientError> {
        let words = || choices.iter().map(|(word, _)| *word).collect::<Vec<_>>();
        let text = self.text(key);
        let mut found = choices.iter();
        let found = match text {
            Some(text) => found.find(|(word, _)| word.eq_ignore_ascii_case(text)),
            None => found.next(),
        };
        found.map(|(_, value)| value.clone()).ok_or_else(|| {
            let text = text.unwrap_or_default();
            let words = words().join(", ");
            ClientError::Invalid(format!("{key}={text} is not one of {words}"))
        })
    }

    /// Parses the settings that all client types share.
    pub(crate) fn common(&self) -> Result<CommonSettings, ClientError> {
        let (_, has_sasl) = self.choice(SECURITY_PROTOCOL, PROTOCOLS)?;
        let login = has_sasl.then(|| self.login()).transpose()?;
        let request_timeout = self.duration("request.timeout.ms", 30_000)?;
        let addresses = |key| self.text(key).filter(|text| !text.trim().is_empty());
        let brokers = addresses("bootstrap.servers");
        let controllers = addresses("bootstrap.controllers");
        Ok(CommonSettings {
            bootstrap: bootstrap(brokers.or(controllers).unwrap_or_default())?,
            is_to_controllers: brokers.is_none(),
            client_id: self.text("client.id").unwrap_or("milena").to_owned(),
            client_rack: self.text("client.rack").unwrap_or_default().to_owned(),
            request_timeout,
            api_timeout: self.duration("default.api.timeout.ms", 60_000)?,
            retry_backoff: self.duration("retry.backoff.ms", 100)?,
            retry_backoff_max: self.duration("retry.backoff.max.ms", 1_000)?,
            reconnect_backoff: self.duration("reconnect.backoff.ms", 50)?,
            reconnect_backoff_max: self.duration("reconnect.backoff.max.ms", 1_000)?,
            connect_timeout: self.duration("socket.connection.setup.timeout.ms", 10_000)?,
            idle: self.duration("connections.max.idle.ms", 540_000)?,
            metadata_max_age: self.duration("metadata.max.age.ms", 300_000)?,
            requests_in_flight_max: 5,
            request_bytes_max: 16 << 20,
            response_bytes_max: 100 << 20,
            login,
        })
    }

    /// Parses the SASL credentials (`sasl.mechanism`, `sasl.jaas.config`).
    fn login(&self) -> Result<Credentials, ClientError> {
        let invalid = |message: String| ClientError::Invalid(message);
        let jaas = self.text("sasl.jaas.config").unwrap_or_default();
        let parse_jaas = || {
            Jaas::parse(jaas).map_err(|error| invalid(format!("invalid sasl.jaas.config: {error}")))
        };
        let setting = |key: &str| self.text(key).map(str::to_owned);
        // GSSAPI is Kafka's default, but without any sign of Kerberos the key was probably forgotten.
        let is_kerberos = || {
            jaas.contains(LOGIN_MODULE)
                || self.0.keys().any(|key| key.starts_with("sasl.kerberos."))
        };
        let name = match self.text("sasl.mechanism") {
            Some(_) => self.choice(
                "sasl.mechanism",
                &Vec::from_iter(login_modules().map(|(name, _)| (name, name))),
            )?,
            None if is_kerberos() => GSSAPI,
            None => {
                return Err(invalid(format!(
                    "security.protocol requires SASL, but sasl.mechanism is missing: set it to one of {}",
                    mechanism_names()
                )));
            }
        };
        let Some(mechanism) = Mechanism::of(name) else {
            let jaas = (!jaas.is_empty()).then(parse_jaas).transpose()?;
            let login = KerberosLogin::read(jaas.as_ref(), setting, "kafka");
            return login.map(Credentials::Kerberos).map_err(invalid);
        };
        let jaas = parse_jaas()?;
        let login = ClientLogin::configure(mechanism, &jaas, setting).map_err(invalid)?;
        if let Some(credentials) = login.credentials() {
            issuer_tls_settings(credentials)
                .map_err(|error| invalid(format!("sasl.jaas.config: {error}")))?;
        }
        Ok(Credentials::Secret(login))
    }
}

/// Shows only known keys: a value or an unknown key may be a secret.
impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let known = self.0.keys().filter(|key| keys::is_known(key));
        f.debug_set().entries(known).finish()
    }
}

/// Parses a comma-separated list of addresses such as `host:9092`, `[::1]:9092` or
/// `PLAINTEXT://host:9092`.
fn bootstrap(text: &str) -> Result<Vec<(String, u16)>, ClientError> {
    let servers: Vec<_> = text
        .split(',')
        .map(str::trim)
        .filter(|item| !item.is_empty())
        .map(server)
        .collect::<Result<_, _>>()?;
    if servers.is_empty() {
        Err(ClientError::Invalid(
            "bootstrap.servers is missing: set it to a broker address, such as localhost:9092"
                .to_owned(),
        ))
    } else {
        Ok(servers)
    }
}

fn server(text: &str) -> Result<(String, u16), ClientError> {
    if text.contains('@') {
        return Err(ClientError::Invalid(
            "bootstrap.servers must not contain a user or a password; put them in sasl.jaas.config"
                .to_owned(),
        ));
    }
    let address = text.split_once("://").map_or(text, |(_, address)| address);
    let parts = address.rsplit_once(':').and_then(|(host, port)| {
        let host = host
            .strip_prefix('[')
            .and_then(|host| host.strip_suffix(']'))
            .unwrap_or(host);
        let port = port.parse().ok().filter(|port| *port != 0)?;
        (!host.is_empty()).then(|| (host.to_owned(), port))
    });
    parts.ok_or_else(|| {
        ClientError::Invalid(format!(
            "bootstrap.servers: invalid address `{text}`: expected host:port, such as localhost:9092"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn common(settings: &[(&str, &str)]) -> Result<CommonSettings, String> {
        let settings = Settings::new(&[("bootstrap.servers", "a:1")]).and(settings);
        settings.common().map_err(|error| error.to_string())
    }

    #[test]
    fn bootstrap_servers_accepts_common_address_forms() {
        let servers = " a:1, PLAINTEXT://b:2,[::1]:3 ,";
        let found = common(&[("bootstrap.servers", servers)]).unwrap().bootstrap;
        let expected = [("a", 1), ("b", 2), ("::1", 3)];
        assert_eq!(found, expected.map(|(host, port)| (host.to_owned(), port)));
        for invalid in ["", "a", "a:", ":1", "a:0", "a:70000", "a;b"] {
            let error = common(&[("bootstrap.servers", invalid)]).unwrap_err();
            assert!(error.contains("localhost:9092"), "{error}");
        }
    }

    #[test]
    fn error_for_an_invalid_value_names_the_key() {
        for (key, value, expected) in [
            (
                "request.timeout.ms",
                "soon",
                "request.timeout.ms=soon is not",
            ),
            ("request.timeout.ms", "-1", "request.timeout.ms=-1 is not"),
            (
                "retry.backoff.ms",
                "3000000000",
                "out of range: expected 0 to 2147483647",
            ),
            (
                "security.protocol",
                "SASL",
                "security.protocol=SASL is not one of PLAINTEXT",
            ),
            (
                "security.protocol",
                "SASL_PLAINTEXT",
                "sasl.mechanism is missing: set it to one of PLAIN, SCRAM-SHA-256",
            ),
        ] {
            let error = common(&[(key, value)]).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn error_does_not_echo_a_password_in_an_address() {
        let error = common(&[("bootstrap.servers", "kafka://a:secret@b:1")]).unwrap_err();
        assert!(!error.contains("secret"), "{error}");
    }

    #[test]
    fn client_config_providers_resolve_consumer_settings() {
        let class = "org.apache.kafka.common.config.provider.EnvVarConfigProvider";
        let declared = [
            ("config.providers", "env"),
            ("config.providers.env.class", class),
        ];
        let client = Settings::default().configure(&declared).unwrap();
        let consumer = [("group.id", "${env:PATH}"), ("client.id", "${app:x}")];
        let consumer = client.configure(&consumer).unwrap();
        assert_eq!(
            consumer.text("group.id"),
            std::env::var("PATH").ok().as_deref()
        );
        assert_eq!(consumer.text("client.id"), Some("${app:x}"));
        assert!(
            client
                .configure(&[("ssl.key.password", "${app:x}")])
                .is_err()
        );
    }

    #[test]
    fn debug_output_hides_values_and_unknown_keys() {
        let settings = Settings::new(&[("sasl.jaas.config", "secret"), ("secret", "")]);
        assert_eq!(format!("{settings:?}"), r#"{"sasl.jaas.config"}"#);
    }
}
