//! The OAuth client credentials grant (RFC 6749, section 4.4), with which a client obtains its OAUTHBEARER token.
//!
//! This module reads Kafka's settings, formats the token request and parses the response; `net::access_token` sends
//! it. Invariant: neither the client secret nor a token appears in `Debug` output or in an error.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};
use std::time::Duration;

use serde_json::Value;

use super::{Jaas, base64, bearer};
use milena_wire::model::shown;

const TOKEN_ENDPOINT: &str = "sasl.oauthbearer.token.endpoint.url";
const CLIENT_ID: &str = "sasl.oauthbearer.client.credentials.client.id";
const CLIENT_SECRET: &str = "sasl.oauthbearer.client.credentials.client.secret";
/// The settings that name a Java class, and the classes whose behavior is built in.
const CLASSES: [(&str, &[&str]); 2] = [
    (
        "sasl.login.callback.handler.class",
        &["OAuthBearerLoginCallbackHandler"],
    ),
    (
        "sasl.oauthbearer.jwt.retriever.class",
        &["ClientCredentialsJwtRetriever", "DefaultJwtRetriever"],
    ),
];
/// Longer token lifetimes are shortened to this one.
const LIFETIME_SECONDS_MAX: f64 = 365.0 * 86_400.0;

/// Settings or a token response that cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[doc(hidden)]
pub enum OAuthError {
    #[error("OAUTHBEARER needs {TOKEN_ENDPOINT}, the http:// or https:// URL that issues tokens")]
    Endpoint,
    #[error("OAUTHBEARER needs {key}, or the option {option} in sasl.jaas.config")]
    Missing {
        key: &'static str,
        option: &'static str,
    },
    #[error(
        "{0} names a Java class that cannot be loaded; only the client credentials grant is supported"
    )]
    Class(&'static str),
    #[error(
        "an extension_NAME option in sasl.jaas.config is invalid; NAME must be letters other than `auth`, and the value printable ASCII"
    )]
    Extension,
    #[error("the response contains no valid access_token")]
    Response,
}

/// Where and as which client a token is requested.
#[derive(Clone, PartialEq, Eq)]
#[doc(hidden)]
pub struct ClientCredentials {
    #[doc(hidden)]
    pub url: String,
    pub(crate) client_id: String,
    /// The value of the `Authorization` header.
    #[doc(hidden)]
    pub authorization: String,
    /// The request body.
    #[doc(hidden)]
    pub form: String,
    /// The JAAS options, whose `ssl.*` entries configure the connection to the issuer.
    #[doc(hidden)]
    pub jaas: Jaas,
    /// SASL extensions (KIP-342), which are sent to the broker with the token.
    pub(super) extensions: BTreeMap<String, String>,
}

impl fmt::Debug for ClientCredentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "OAuth client {}", self.client_id)
    }
}

impl ClientCredentials {
    /// Reads the settings. As in Kafka, a setting takes precedence over the JAAS option for the same value.
    #[doc(hidden)]
    pub fn read(
        jaas: &Jaas,
        setting: impl Fn(&str) -> Option<String>,
    ) -> Result<ClientCredentials, OAuthError> {
        let trimmed = |text: &str| Some(text.trim().to_owned()).filter(|text| !text.is_empty());
        let setting = |key: &str| trimmed(&setting(key)?);
        let either = |key, option| setting(key).or_else(|| trimmed(jaas.option(option)?));
        let required = |key, option| either(key, option).ok_or(OAuthError::Missing { key, option });
        for (key, known) in CLASSES {
            let is_known = |class: String| known.contains(&class.rsplit('.').next().unwrap_or(""));
            if !setting(key).is_none_or(is_known) {
                return Err(OAuthError::Class(key));
            }
        }
        let url = setting(TOKEN_ENDPOINT)
            .filter(|url| url.starts_with("http://") || url.starts_with("https://"))
            .ok_or(OAuthError::Endpoint)?;
        let client_id = required(CLIENT_ID, "clientId")?;
        let secret = required(CLIENT_SECRET, "clientSecret")?;
        let encodes = setting("sasl.oauthbearer.header.urlencode");
        let pair = if encodes.is_some_and(|value| value.eq_ignore_ascii_case("true")) {
            format!(
                "{}:{}",
                form_encode(&client_id, ""),
                form_encode(&secret, "")
            )
        } else {
            format!("{client_id}:{secret}")
        };
        let mut form = "grant_type=client_credentials".to_owned();
        if let Some(scope) = either("sasl.oauthbearer.scope", "scope") {
            // Kafka sends the scope verbatim by default, so an existing one may be encoded already.
            let _ = write!(form, "&scope={}", form_encode(&scope, "%+&="));
        }
        Ok(ClientCredentials {
            url,
            client_id,
            authorization: format!("Basic {}", base64::encode(pair.as_bytes())),
            form,
            jaas: jaas.clone(),
            extensions: extensions(jaas)?,
        })
    }
}

/// Returns the client's first SASL message (RFC 7628, section 3.1).
pub(super) fn initial_response(token: &str, extensions: &BTreeMap<String, String>) -> Vec<u8> {
    let mut message = format!("n,,\u{1}auth=Bearer {token}\u{1}");
    for (name, value) in extensions {
        let _ = write!(message, "{name}={value}\u{1}");
    }
    message.push('\u{1}');
    message.into_bytes()
}

fn extensions(jaas: &Jaas) -> Result<BTreeMap<String, String>, OAuthError> {
    jaas.options
        .iter()
        .filter_map(|(option, value)| Some((option.strip_prefix("extension_")?, value)))
        .map(|(name, value)| {
            let is_valid = !matches!(name, "" | "auth")
                && name.bytes().all(|byte| byte.is_ascii_alphabetic())
                && value.bytes().all(|byte| matches!(byte, b' '..=b'~'));
            is_valid
                .then(|| (name.to_owned(), value.clone()))
                .ok_or(OAuthError::Extension)
        })
        .collect()
}

/// Encodes a form value, leaving the characters of `verbatim` unchanged.
pub(super) fn form_encode(text: &str, verbatim: &str) -> String {
    let mut encoded = String::new();
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric()
            || b"-._*".contains(&byte)
            || verbatim.as_bytes().contains(&byte)
        {
            encoded.push(char::from(byte));
        } else if byte == b' ' {
            encoded.push('+');
        } else {
            let _ = write!(encoded, "%{byte:02X}");
        }
    }
    encoded
}

/// A token from the issuer.
#[doc(hidden)]
pub struct AccessToken {
    #[doc(hidden)]
    pub value: String,
    /// Zero if the issuer does not state it.
    #[doc(hidden)]
    pub lifetime: Duration,
}

impl AccessToken {
    /// Parses a successful token response.
    #[doc(hidden)]
    pub fn parse(response: &[u8]) -> Result<AccessToken, OAuthError> {
        let response: Value = serde_json::from_slice(response).map_err(|_| OAuthError::Response)?;
        let value = ["access_token", "id_token"]
            .iter()
            .find_map(|name| {
                response
                    .get(name)?
                    .as_str()
                    .filter(|token| !token.is_empty())
            })
            .filter(|token| token.bytes().all(|byte| byte.is_ascii_graphic()))
            .ok_or(OAuthError::Response)?;
        // Some issuers send the number as a string.
        let number = |value: &Value| value.as_f64().or_else(|| value.as_str()?.parse().ok());
        let stated = response.get("expires_in").and_then(number);
        let claimed = value
            .split('.')
            .nth(1)
            .and_then(bearer::json)
            .and_then(|claims| Some(claims.get("exp")?.as_f64()? - claims.get("iat")?.as_f64()?));
        let seconds = stated.into_iter().chain(claimed).reduce(f64::min);
        let seconds = seconds.unwrap_or(0.0).clamp(0.0, LIFETIME_SECONDS_MAX);
        Ok(AccessToken {
            value: value.to_owned(),
            lifetime: Duration::try_from_secs_f64(seconds).unwrap_or_default(),
        })
    }
}

/// Returns the error code of a failed token response, such as `invalid_client`.
#[doc(hidden)]
pub fn token_error_code(response: &[u8]) -> Option<String> {
    let response: Value = serde_json::from_slice(response).ok()?;
    Some(shown(response.get("error")?.as_str()?).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    const URL: (&str, &str) = (TOKEN_ENDPOINT, "https://issuer.test/token");

    fn read(options: &str, settings: &[(&str, &str)]) -> Result<ClientCredentials, OAuthError> {
        let jaas = Jaas::parse(&format!("OAuthBearerLoginModule required {options};")).unwrap();
        ClientCredentials::read(&jaas, |key| {
            let found = settings.iter().find(|(name, _)| *name == key);
            found.map(|(_, value)| (*value).to_owned())
        })
    }

    #[test]
    fn settings_take_precedence_over_jaas_options() {
        let options =
            r#"clientId="old" clientSecret="a b" scope="read api://x" extension_pool="p""#;
        let basic = |pair: &str| format!("Basic {}", base64::encode(pair.as_bytes()));
        let credentials = read(options, &[URL, (CLIENT_ID, "app")]).unwrap();
        assert_eq!(credentials.authorization, basic("app:a b"));
        let form = "grant_type=client_credentials&scope=read+api%3A%2F%2Fx";
        assert_eq!(credentials.form, form);
        let message = b"n,,\x01auth=Bearer t\x01pool=p\x01\x01";
        assert_eq!(initial_response("t", &credentials.extensions), message);
        assert_eq!(format!("{credentials:?}"), "OAuth client app");
        let encoded = read(
            options,
            &[URL, ("sasl.oauthbearer.header.urlencode", "true")],
        );
        assert_eq!(encoded.unwrap().authorization, basic("old:a+b"));
    }

    #[test]
    fn incomplete_or_unsupported_settings_are_rejected() {
        let both = r#"clientId="a" clientSecret="b""#;
        let other_grant = (CLASSES[1].0, "org.example.JwtBearerJwtRetriever");
        for (result, expected) in [
            (read(both, &[]), TOKEN_ENDPOINT),
            (read(r#"clientId="a""#, &[URL]), CLIENT_SECRET),
            (read(both, &[URL, other_grant]), "cannot be loaded"),
            (
                read(&format!(r#"{both} extension_auth="x""#), &[URL]),
                "extension_NAME",
            ),
        ] {
            let error = result.unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn the_lifetime_is_the_shorter_of_the_response_and_the_claims() {
        let jwt = format!("h.{}.s", base64::encode_url(br#"{"iat":100,"exp":160}"#));
        for (token, more, expected) in [
            (jwt.as_str(), "", 60),
            (&jwt, r#","expires_in":"30""#, 30),
            (&jwt, r#","expires_in":90"#, 60),
            ("opaque", r#","expires_in":-1"#, 0),
            ("opaque", "", 0),
        ] {
            let response = format!(r#"{{"access_token":"{token}"{more}}}"#);
            let token = AccessToken::parse(response.as_bytes()).unwrap();
            assert_eq!(token.lifetime.as_secs(), expected, "{response}");
        }
        assert!(AccessToken::parse(br#"{"access_token":"a\u0001b"}"#).is_err());
    }
}
