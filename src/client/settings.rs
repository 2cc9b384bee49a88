//! The keys of Kafka's clients, as text until somebody reads them.
//!
//! Called by each kind of client, which reads the keys that are its own. Invariant: a value that
//! cannot be is an error that names the key, and one that asks for safety that is not there is refused.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

use super::ClientError;
use super::keys;
use milena_net::issuer_tls_settings;
use milena_security::sasl::{ClientLogin, Jaas, Mechanism};
use milena_wire::properties::providers::{ProviderError, Providers};

/// See the module. The later of two values counts.
#[derive(Clone, Default)]
pub(crate) struct Settings(BTreeMap<String, String>);

/// What every kind of client has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CommonSettings {
    /// `bootstrap.servers`: hosts and ports.
    pub(crate) bootstrap: Vec<(String, u16)>,
    /// `client.id`.
    pub(crate) client_id: String,
    /// `client.rack`; empty is none.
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
    /// Requests that one connection has at once; producers set it.
    pub(crate) requests_in_flight_max: usize,
    /// Bytes of requests that wait for one broker, or are in flight.
    pub(crate) request_bytes_max: usize,
    /// As whom it logs in, with `security.protocol=SASL_PLAINTEXT` or `SASL_SSL`.
    pub(crate) login: Option<ClientLogin>,
}

/// How a client speaks with brokers.
pub(super) const SECURITY_PROTOCOL: &str = "security.protocol";
/// The protocols there are: whether they encrypt, and whether users log in. A client that was told to encrypt and does
/// not would be worse than none.
pub(super) const PROTOCOLS: &[(&str, (bool, bool))] = &[
    ("PLAINTEXT", (false, false)),
    ("SSL", (true, false)),
    ("SASL_PLAINTEXT", (false, true)),
    ("SASL_SSL", (true, true)),
];

/// Milliseconds that a client may be told to wait: up to 24 days, as Kafka's integers have it.
const MILLISECONDS: RangeInclusive<u64> = 0..=i32::MAX as u64;

impl Settings {
    /// These settings.
    pub(crate) fn new(settings: &[(&str, &str)]) -> Settings {
        Settings::default().and(settings)
    }

    /// The same with others on top.
    pub(crate) fn and(&self, settings: &[(&str, &str)]) -> Settings {
        let mut all = self.0.clone();
        let given = settings.iter();
        all.extend(given.map(|(key, value)| ((*key).to_owned(), value.trim().to_owned())));
        Settings(all)
    }

    /// As [`Settings::and`], for settings from the user: resolves their references to config providers, and logs a
    /// warning for each one that is ignored.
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

    /// The text of a key, if it is set.
    pub(crate) fn text(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str)
    }

    /// The value of a key, or this one.
    pub(crate) fn value<T: FromStr>(&self, key: &str, default: T) -> Result<T, ClientError> {
        let Some(text) = self.text(key) else {
            return Ok(default);
        };
        let invalid = |_| ClientError::Invalid(format!("{key}={text} is not a value it can have"));
        text.parse().map_err(invalid)
    }

    /// A number within bounds, or this one.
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
            "{key}={value} lies outside {from} to {to}"
        )))
    }

    /// Milliseconds, or these.
    pub(crate) fn duration(&self, key: &str, default_ms: u64) -> Result<Duration, ClientError> {
        let number = self.number(key, default_ms, MILLISECONDS)?;
        Ok(Duration::from_millis(number))
    }

    /// One of these words, or the first.
    pub(crate) fn choice<T: Copy>(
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
        found.map(|(_, value)| *value).ok_or_else(|| {
            let (text, words) = (text.unwrap_or_default(), words().join(", "));
            ClientError::Invalid(format!("{key}={text} is none of {words}"))
        })
    }

    /// What every kind of client has.
    pub(crate) fn common(&self) -> Result<CommonSettings, ClientError> {
        let (_, has_sasl) = self.choice(SECURITY_PROTOCOL, PROTOCOLS)?;
        let login = has_sasl.then(|| self.login()).transpose()?;
        let request_timeout = self.duration("request.timeout.ms", 30_000)?;
        Ok(CommonSettings {
            bootstrap: bootstrap(self.text("bootstrap.servers").unwrap_or_default())?,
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
            login,
        })
    }

    /// As whom a client logs in (`sasl.mechanism`, `sasl.jaas.config`).
    fn login(&self) -> Result<ClientLogin, ClientError> {
        let mechanisms = Mechanism::ALL.map(|mechanism| (mechanism.name(), mechanism));
        let invalid = |sentence: String| ClientError::Invalid(sentence);
        let names = Mechanism::ALL.map(Mechanism::name).join(", ");
        if self.text("sasl.mechanism").is_none() {
            return Err(invalid(format!(
                "security.protocol asks for SASL, and sasl.mechanism is missing: set it to one of {names}"
            )));
        }
        let mechanism = self.choice("sasl.mechanism", &mechanisms)?;
        let jaas = self.text("sasl.jaas.config").unwrap_or_default();
        let jaas = Jaas::parse(jaas)
            .map_err(|error| invalid(format!("sasl.jaas.config cannot be used: {error}")))?;
        let setting = |key: &str| self.text(key).map(str::to_owned);
        let login = ClientLogin::configure(mechanism, &jaas, setting).map_err(invalid)?;
        if let Some(credentials) = login.credentials() {
            issuer_tls_settings(credentials)
                .map_err(|error| invalid(format!("sasl.jaas.config: {error}")))?;
        }
        Ok(login)
    }
}

/// Shows only known keys: a value or an unknown key may be a secret.
impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let known = self.0.keys().filter(|key| keys::is_known(key));
        f.debug_set().entries(known).finish()
    }
}

/// `host:port`, also `[::1]:9092` and `PLAINTEXT://host:9092`, with commas in between.
fn bootstrap(text: &str) -> Result<Vec<(String, u16)>, ClientError> {
    let servers = text.split(',').map(str::trim).filter(|one| !one.is_empty());
    let servers: Vec<_> = servers.map(server).collect::<Result<_, _>>()?;
    match servers.is_empty() {
        true => Err(ClientError::Invalid(
            "bootstrap.servers is missing: name a broker, for example localhost:9092".to_owned(),
        )),
        false => Ok(servers),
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
            "bootstrap.servers: `{text}` is no host with a port, such as localhost:9092"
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
    fn servers_are_read_as_people_write_them() {
        let servers = " a:1, PLAINTEXT://b:2,[::1]:3 ,";
        let found = common(&[("bootstrap.servers", servers)]).unwrap().bootstrap;
        let expected = [("a", 1), ("b", 2), ("::1", 3)];
        assert_eq!(found, expected.map(|(host, port)| (host.to_owned(), port)));
        for wrong in ["", "a", "a:", ":1", "a:0", "a:70000", "a;b"] {
            let error = common(&[("bootstrap.servers", wrong)]).unwrap_err();
            assert!(error.contains("localhost:9092"), "{error}");
        }
    }

    #[test]
    fn a_value_that_cannot_be_names_its_key() {
        for (key, value, said) in [
            (
                "request.timeout.ms",
                "soon",
                "request.timeout.ms=soon is not",
            ),
            ("request.timeout.ms", "-1", "request.timeout.ms=-1 is not"),
            (
                "retry.backoff.ms",
                "3000000000",
                "lies outside 0 to 2147483647",
            ),
            (
                "security.protocol",
                "SASL",
                "security.protocol=SASL is none of PLAINTEXT",
            ),
            (
                "security.protocol",
                "SASL_PLAINTEXT",
                "sasl.mechanism is missing: set it to one of PLAIN, SCRAM-SHA-256",
            ),
        ] {
            let error = common(&[(key, value)]).unwrap_err();
            assert!(error.contains(said), "{error}");
        }
    }

    #[test]
    fn a_password_in_an_address_is_not_repeated() {
        let error = common(&[("bootstrap.servers", "kafka://a:secret@b:1")]).unwrap_err();
        assert!(!error.contains("secret"), "{error}");
    }

    #[test]
    fn the_providers_of_a_client_resolve_the_settings_of_its_consumers() {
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
    fn settings_show_no_values() {
        let settings = Settings::new(&[("sasl.jaas.config", "secret"), ("secret", "")]);
        assert_eq!(format!("{settings:?}"), r#"{"sasl.jaas.config"}"#);
    }
}
