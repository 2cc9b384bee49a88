//! Reads the settings of the web console.
//!
//! Invariants: the console never admits an anonymous user where listeners require credentials, and
//! it accepts passwords over plain HTTP only on a loopback address. The defaults never cause an
//! error.

use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;

use super::addresses::{Address, read_address};
use super::error::ConfigError;
use super::listeners::{Listener, Listeners, SecurityProtocol};
use super::sasl::SaslConfig;
use super::values::{Place, StaticValues};
use milena_net::http::Uri;
use milena_net::tls::TlsSettings;
use milena_security::redaction::redact_url;
use milena_security::sasl::openid::{OpenIdClient, is_confidential, is_loopback};
use milena_settings::key;
use milena_wire::model::shown;

pub(super) const LISTENER: &str = "milena.console.listener";
const URL: &str = "milena.console.url";
const CLIENT_ID: &str = "milena.console.oidc.client.id";
/// The default port minus the port of the first listener: 9555 for 9092. Its difference from the
/// distance of the metrics port is an odd 151, so that brokers with a usual spacing do not collide.
pub(super) const PORT_DISTANCE: u16 = 463;
/// The name under which `listener.name.NAME.ssl.*` keys apply to the console.
pub const TLS_NAME: &str = "console";

/// How clients reach the console or the schema registry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[doc(hidden)]
pub enum Https {
    Off,
    On,
    /// A proxy terminates TLS.
    Proxy,
}

impl Https {
    pub(super) fn read(values: &StaticValues, key: &str) -> Https {
        match values
            .text(key)
            .unwrap_or_default()
            .to_ascii_lowercase()
            .as_str()
        {
            "on" => Https::On,
            "proxy" => Https::Proxy,
            _ => Https::Off,
        }
    }

    /// Returns the URL of a server that is bound to `address`.
    pub fn url(self, address: SocketAddr) -> String {
        match self {
            Https::On => format!("https://{address}"),
            Https::Off | Https::Proxy => format!("http://{address}"),
        }
    }
}

pub(super) fn requires_certificate(values: &StaticValues, listener: &Listener) -> bool {
    let client_auth = values.text_for(&listener.name, "ssl.client.auth");
    listener.protocol == SecurityProtocol::Ssl
        && client_auth.is_some_and(|value| value.eq_ignore_ascii_case("required"))
}

/// The settings of an enabled console.
#[derive(Debug, Clone, PartialEq, Eq)]
#[doc(hidden)]
pub struct ConsoleConfig {
    #[doc(hidden)]
    pub address: Address,
    #[doc(hidden)]
    pub is_read_only: bool,
    #[doc(hidden)]
    pub requires_login: bool,
    #[doc(hidden)]
    pub https: Https,
    #[doc(hidden)]
    pub host_names: Vec<String>,
    pub public_url: Option<PublicUrl>,
    pub trusted_proxies: Vec<IpNet>,
    pub single_sign_on: Option<SingleSignOnConfig>,
}

/// The parts of `milena.console.url`.
#[derive(Debug, Clone, PartialEq, Eq)]
#[doc(hidden)]
pub struct PublicUrl {
    /// The scheme, host and port, as in a browser's `Origin` header.
    pub origin: String,
    /// The path without a trailing slash. It needs no escaping in HTML or in a cookie.
    pub base_path: String,
    host: String,
}

impl PublicUrl {
    fn parse(text: &str) -> Option<PublicUrl> {
        let url: Uri = text
            .parse()
            .ok()
            .filter(|_| !text.contains(['?', '#', '@']))?;
        let (scheme, default_port) = match url.scheme_str()? {
            "http" => ("http", ":80"),
            "https" => ("https", ":443"),
            _ => return None,
        };
        let host = url.host().filter(|host| !host.is_empty())?;
        let authority = url.authority()?.as_str();
        let base_path = url.path().trim_end_matches('/');
        let is_plain = |segment: &str| {
            !matches!(segment, "" | "." | "..")
                && segment
                    .chars()
                    .all(|it| it.is_ascii_alphanumeric() || "-._~".contains(it))
        };
        let has_valid_port = authority == host || url.port_u16().is_some();
        let authority = authority
            .trim_end_matches(default_port)
            .to_ascii_lowercase();
        (has_valid_port && base_path.split('/').skip(1).all(is_plain)).then(|| PublicUrl {
            origin: format!("{scheme}://{authority}"),
            base_path: base_path.to_owned(),
            host: host.to_owned(),
        })
    }
}

/// The settings of single sign-on.
#[derive(Debug, Clone, PartialEq, Eq)]
#[doc(hidden)]
pub struct SingleSignOnConfig {
    pub client: OpenIdClient,
    /// The listener whose OAUTHBEARER settings validate the tokens.
    pub listener: String,
    /// The TLS settings for connections to the provider.
    pub tls: TlsSettings,
}

impl ConsoleConfig {
    /// Returns the URL of a console that is bound to `address`.
    #[doc(hidden)]
    pub fn url(&self, address: SocketAddr) -> String {
        match &self.public_url {
            Some(url) => format!("{}{}/", url.origin, url.base_path),
            None => self.https.url(address),
        }
    }
}

/// Reads and validates the console's keys.
pub(super) fn read(
    values: &StaticValues,
    listeners: &Listeners,
    sasl: &SaslConfig,
) -> Result<Option<ConsoleConfig>, ConfigError> {
    let mode = values
        .text("milena.console")
        .unwrap_or_default()
        .to_ascii_lowercase();
    let Some(address) = read_address(values, LISTENER)?.filter(|_| mode != "off") else {
        return Ok(None);
    };
    let open = &listeners.open;
    let requires_login = open.iter().any(|listener| listener.protocol.has_sasl());
    let requires_certificate = |listener| requires_certificate(values, listener);
    if !requires_login && open.iter().any(requires_certificate) {
        let is_explicit = values
            .get_set(&key!(LISTENER))
            .is_some_and(|value| !matches!(value.place, Place::Derived(_)));
        if !is_explicit {
            return Ok(None);
        }
        if open.iter().all(requires_certificate) {
            return Err(ConfigError::combination(format!(
                "{LISTENER} is set, but all listeners authenticate clients by certificate, so the console has no users who could log in; add a SASL listener, or set milena.console=off"
            )));
        }
    }
    let mut https = Https::read(values, "milena.console.https");
    let public_url = public_url(values, requires_login, https)?;
    let mut host_names = values.list(key!("milena.console.hosts"));
    if let Some(url) = &public_url {
        host_names.push(url.host.clone());
        if https == Https::Off && url.origin.starts_with("https:") {
            https = Https::Proxy;
        }
    }
    if requires_login && https == Https::Off && !is_loopback(&address.host) {
        return Err(ConfigError::combination(format!(
            "{LISTENER}={address} would receive passwords unencrypted; set milena.console.https to on or proxy, or use a loopback address"
        )));
    }
    Ok(Some(ConsoleConfig {
        address,
        is_read_only: mode == "read-only",
        requires_login,
        https,
        host_names,
        public_url,
        trusted_proxies: trusted_proxies(values)?,
        single_sign_on: single_sign_on(values, open, sasl)?,
    }))
}

fn public_url(
    values: &StaticValues,
    requires_login: bool,
    https: Https,
) -> Result<Option<PublicUrl>, ConfigError> {
    let Some(text) = values.text(&key!(URL)).filter(|text| !text.is_empty()) else {
        return Ok(None);
    };
    let reason = match PublicUrl::parse(&text) {
        None => {
            "is not of the form https://HOST[:PORT][/PATH], with only letters, digits and -._~/ in the path"
        }
        Some(url) if https != Https::Off && !url.origin.starts_with("https:") => {
            "contradicts milena.console.https; use an https:// URL"
        }
        Some(url) if requires_login && !is_confidential(&url.origin) => {
            "would receive passwords unencrypted; use an https:// URL"
        }
        url => return Ok(url),
    };
    let text = shown(redact_url(&text));
    Err(ConfigError::combination(format!("{URL}={text} {reason}")))
}

fn trusted_proxies(values: &StaticValues) -> Result<Vec<IpNet>, ConfigError> {
    let parse = |text: &String| {
        let address = text.parse().map(|ip: IpAddr| ip.to_canonical().into());
        address.or_else(|_| text.parse()).map_err(|_| {
            ConfigError::combination(format!(
                "milena.console.trusted.proxies has {}, which is neither an IP address nor a network such as 10.0.0.0/8",
                shown(text)
            ))
        })
    };
    values
        .list(key!("milena.console.trusted.proxies"))
        .iter()
        .map(parse)
        .collect()
}

fn single_sign_on(
    values: &StaticValues,
    listeners: &[Listener],
    sasl: &SaslConfig,
) -> Result<Option<SingleSignOnConfig>, ConfigError> {
    let text = |key: &str| values.text(key).filter(|text| !text.is_empty());
    // A dedicated controller has no console, and may share its file with the brokers.
    let Some(id) = text(&key!(CLIENT_ID)).filter(|_| !listeners.is_empty()) else {
        return Ok(None);
    };
    let found = listeners.iter().find_map(|listener| {
        let (rules, _) = sasl.bearers.get(&listener.name)?;
        Some((
            &listener.name,
            rules.issuer.clone().filter(|_| !rules.is_unsecured)?,
        ))
    });
    let Some((listener, issuer)) = found else {
        return Err(ConfigError::combination(format!(
            "{CLIENT_ID} is set, but no listener validates an issuer's tokens; add OAUTHBEARER to sasl.enabled.mechanisms of a SASL listener, and set sasl.oauthbearer.expected.issuer"
        )));
    };
    if !is_confidential(&issuer) {
        return Err(ConfigError::combination(format!(
            "{CLIENT_ID} is set, so sasl.oauthbearer.expected.issuer={} must be the provider's https:// URL",
            shown(redact_url(&issuer))
        )));
    }
    let given = text(&key!("milena.console.oidc.scope")).unwrap_or_default();
    let mut scopes = vec!["openid"];
    scopes.extend(
        given
            .split([' ', ','])
            .filter(|it| !matches!(*it, "" | "openid")),
    );
    Ok(Some(SingleSignOnConfig {
        client: OpenIdClient {
            issuer,
            id,
            secret: text(&key!("milena.console.oidc.client.secret")),
            scope: scopes.join(" "),
            parameters: authorization_parameters(values)?,
        },
        tls: super::sasl::issuer_tls(values, listener)?,
        listener: listener.clone(),
    }))
}

fn authorization_parameters(values: &StaticValues) -> Result<Vec<(String, String)>, ConfigError> {
    const KEY: &str = "milena.console.oidc.parameters";
    let parse = |text: &String| {
        let pair = text
            .split_once('=')
            .map(|(name, value)| (name.to_owned(), value.to_owned()));
        pair.ok_or_else(|| {
            ConfigError::combination(format!(
                "{KEY} has {}, which is not name=value",
                shown(text)
            ))
        })
    };
    values.list(key!(KEY)).iter().map(parse).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ServerConfig;
    use crate::Sources;

    const SASL: &str =
        "listeners=SASL_PLAINTEXT://:9092\nsecurity.inter.broker.protocol=SASL_PLAINTEXT
sasl.enabled.mechanisms=SCRAM-SHA-256\n";
    const CERTIFICATES: &str = "listeners=SSL://:9092\nsecurity.inter.broker.protocol=SSL
ssl.client.auth=required\n";

    fn console(text: &str) -> Result<Option<ConsoleConfig>, String> {
        let sources = Sources {
            file: Some(("server.properties", text.as_bytes())),
            ..Sources::default()
        };
        let config = ServerConfig::load(sources).map_err(|error| error.to_string())?;
        Ok(config.console())
    }

    #[test]
    fn the_address_is_derived_for_servers_and_explicit_otherwise() {
        for (text, expected) in [
            ("node.id=1", Some("127.0.0.1:9555")),
            ("listeners=PLAINTEXT://:9094", Some("127.0.0.1:9557")),
            ("listeners=PLAINTEXT://127.0.0.1:0", None),
            ("listeners=PLAINTEXT://127.0.0.1:65500", None),
            ("milena.console.listener=0.0.0.0:80", Some("0.0.0.0:80")),
            ("milena.console.listener=", None),
            ("milena.console=off", None),
        ] {
            let address = console(text).unwrap().map(|it| it.address.to_string());
            assert_eq!(address.as_deref(), expected, "{text}");
        }
        for config in [ServerConfig::of, ServerConfig::embedded] {
            assert_eq!(config(&[]).unwrap().console(), None);
            let explicit = config(&[(LISTENER, "127.0.0.1:0")]).unwrap();
            assert!(explicit.console().is_some());
        }
    }

    #[test]
    fn a_login_needs_loopback_or_https() {
        assert!(console(SASL).unwrap().unwrap().requires_login);
        let public = format!("{SASL}{LISTENER}=0.0.0.0:80\n");
        assert!(console(&public).unwrap_err().contains("unencrypted"));
        let proxied = console(&format!("{public}milena.console.https=proxy"));
        assert_eq!(proxied.unwrap().unwrap().https, Https::Proxy);
    }

    #[test]
    fn a_public_url_gives_the_origin_the_path_the_host_and_https() {
        let text = format!("{SASL}{LISTENER}=0.0.0.0:80\n{URL}=https://Ops.test:443/a/b/");
        let config = console(&text).unwrap().unwrap();
        let url = config.public_url.unwrap();
        assert_eq!([url.origin, url.base_path], ["https://ops.test", "/a/b"]);
        assert_eq!(config.host_names, ["Ops.test"]);
        assert_eq!(config.https, Https::Proxy);
        for url in [
            "/a",
            "ops.test",
            "https://a:x",
            "https://a/b?c",
            "https://a//b",
            "https://a/..",
            "https://a/b;c",
        ] {
            let error = console(&format!("{URL}={url}")).unwrap_err();
            assert!(error.contains("not of the form"), "{url}: {error}");
        }
        let plain = console(&format!("{SASL}{URL}=http://ops.test"));
        assert!(plain.unwrap_err().contains("unencrypted"));
        let named = console("milena.console.trusted.proxies=::1,10.0.0.0/8,nginx");
        assert!(named.unwrap_err().contains("has nginx"));
    }

    #[test]
    fn single_sign_on_needs_a_listener_with_an_https_issuer() {
        let error = console(&format!("{CLIENT_ID}=console")).unwrap_err();
        assert!(error.contains("add OAUTHBEARER"), "{error}");
        let with_issuer = |issuer: &str| {
            console(&format!(
                "{}{CLIENT_ID}=console\nmilena.console.oidc.scope=email, kafka
milena.console.oidc.client.secret=hush\nsasl.oauthbearer.jwks.endpoint.url=file:///keys
sasl.oauthbearer.expected.audience=kafka\nsasl.oauthbearer.expected.issuer={issuer}",
                SASL.replace("SCRAM-SHA-256", "OAUTHBEARER")
            ))
        };
        assert!(
            with_issuer("http://id.test")
                .unwrap_err()
                .contains("https:// URL")
        );
        let config = with_issuer("https://id.test").unwrap().unwrap();
        assert!(!format!("{config:?}").contains("hush"));
        assert_eq!(
            config.single_sign_on.unwrap().client.scope,
            "openid email kafka"
        );
    }

    #[test]
    fn listeners_that_require_certificates_leave_no_anonymous_console() {
        assert_eq!(console(CERTIFICATES), Ok(None));
        let explicit = console(&format!("{CERTIFICATES}{LISTENER}=127.0.0.1:80"));
        assert!(explicit.unwrap_err().contains("by certificate"));
    }
}
