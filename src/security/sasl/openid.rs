//! The messages of OpenID Connect's authorization code flow with PKCE (RFC 7636), with which a user
//! of the web console obtains an OAUTHBEARER token.
//!
//! `server::sites::console` sends them. Invariants: secrets travel only over HTTPS or loopback, and
//! appear neither in `Debug` output nor in an error.

use core::net::IpAddr;
use std::collections::BTreeSet;
use std::fmt;

use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use serde_json::Value;

use super::base64::{encode, encode_url};
use super::bearer;
use super::client_credentials::form_encode;
use milena_wire::model::shown;

/// A response of the provider that cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OpenIdError {
    #[error("it is not JSON with an issuer, an authorization_endpoint and a token_endpoint")]
    Metadata,
    #[error("it names the issuer {}, which differs from sasl.oauthbearer.expected.issuer", shown(.0))]
    Issuer(String),
    #[error("its endpoint {} is not an https:// URL", shown(.0))]
    Endpoint(String),
    #[error("the response of the token endpoint contains no access_token")]
    Tokens,
}

/// Whether a host name or address is that of the local machine.
pub fn is_loopback(host: &str) -> bool {
    let address = host.trim_matches(['[', ']']).parse();
    host.eq_ignore_ascii_case("localhost") || address.is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// Whether a URL uses HTTPS, or HTTP on the local machine.
pub fn is_confidential(url: &str) -> bool {
    let is_local = |rest: &str| {
        let authority = rest.split(['/', '?']).next().unwrap_or_default();
        match authority.rsplit_once(':') {
            Some((host, port)) if port.parse::<u16>().is_ok() => is_loopback(host),
            _ => is_loopback(authority),
        }
    };
    url.bytes().all(|byte| byte.is_ascii_graphic())
        && (url.starts_with("https://") || url.strip_prefix("http://").is_some_and(is_local))
}

/// The console's registration at the provider.
#[derive(Clone, PartialEq, Eq)]
pub struct OpenIdClient {
    pub issuer: String,
    pub id: String,
    /// `None` for a public client.
    pub secret: Option<String>,
    /// The scopes, separated by spaces.
    pub scope: String,
    /// Further parameters of the authorization request.
    pub parameters: Vec<(String, String)>,
}

impl fmt::Debug for OpenIdClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "OpenID client {}", self.id)
    }
}

/// The provider's discovery document.
#[derive(Debug, Clone, Deserialize)]
pub struct Provider {
    issuer: String,
    authorization_endpoint: String,
    pub token_endpoint: String,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

/// One sign-in. The state, the nonce and the code verifier derive from a secret that only the
/// browser stores, so a sign-in that is never completed uses no memory.
pub struct Attempt {
    pub secret: String,
    pub redirect_uri: String,
}

impl Attempt {
    /// Returns the `state` parameter, with which the provider redirects the browser back.
    pub fn state(&self) -> String {
        self.derive("state")
    }

    /// Whether an ID token has the nonce of this attempt, and was issued to `client`. The caller
    /// validates its signature, issuer, audience and expiry.
    pub fn matches(&self, id_token: &str, client: &OpenIdClient) -> bool {
        let claims = id_token.split('.').nth(1).and_then(bearer::json);
        claims.is_some_and(|claims| {
            claims["nonce"] == self.derive("nonce")
                && claims.get("azp").is_none_or(|party| *party == client.id)
        })
    }

    fn derive(&self, purpose: &str) -> String {
        sha256(&format!("{purpose} {}", self.secret))
    }
}

/// The claims that every ID token of one sign-in must share (OpenID Connect Core 1.0, 12.2).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignInClaims {
    issuer: Value,
    subject: Value,
    /// Sorted, so that neither their order nor a single one without an array is a difference.
    audiences: BTreeSet<String>,
    party: Value,
}

impl SignInClaims {
    /// Reads the claims, without validating the token.
    pub fn of(id_token: &str) -> Option<SignInClaims> {
        let claims = id_token.split('.').nth(1).and_then(bearer::json)?;
        let audience = &claims["aud"];
        let audiences = audience
            .as_array()
            .map_or(std::slice::from_ref(audience), Vec::as_slice);
        Some(SignInClaims {
            issuer: claims["iss"].clone(),
            subject: claims["sub"].clone(),
            audiences: audiences.iter().map(Value::to_string).collect(),
            party: claims["azp"].clone(),
        })
    }
}

fn sha256(text: &str) -> String {
    encode_url(digest(&SHA256, text.as_bytes()).as_ref())
}

fn form(pairs: &[(&str, &str)]) -> String {
    let pair = |(name, value): &(&str, &str)| format!("{name}={}", form_encode(value, ""));
    Vec::from_iter(pairs.iter().map(pair)).join("&")
}

/// The proof with which tokens are requested.
#[derive(Clone, Copy)]
pub enum Grant<'a> {
    Code(&'a Attempt, &'a str),
    RefreshToken(&'a str),
}

/// A request to the token endpoint.
pub struct TokenRequest {
    /// The `Authorization` header.
    pub authorization: Option<String>,
    pub form: String,
}

/// A successful response of the token endpoint.
#[derive(Deserialize)]
pub struct Tokens {
    pub access_token: String,
    pub id_token: Option<String>,
    pub refresh_token: Option<String>,
}

impl Tokens {
    pub fn parse(response: &[u8]) -> Result<Tokens, OpenIdError> {
        serde_json::from_slice(response).map_err(|_| OpenIdError::Tokens)
    }
}

impl OpenIdClient {
    pub fn discovery_url(&self) -> String {
        let issuer = self.issuer.trim_end_matches('/');
        format!("{issuer}/.well-known/openid-configuration")
    }

    /// Parses and validates the discovery document.
    pub fn provider(&self, document: &[u8]) -> Result<Provider, OpenIdError> {
        let provider: Provider =
            serde_json::from_slice(document).map_err(|_| OpenIdError::Metadata)?;
        if provider.issuer != self.issuer {
            return Err(OpenIdError::Issuer(provider.issuer));
        }
        for url in [&provider.authorization_endpoint, &provider.token_endpoint] {
            let is_downgrade = self.issuer.starts_with("https:") && !url.starts_with("https:");
            if is_downgrade || !is_confidential(url) {
                return Err(OpenIdError::Endpoint(url.clone()));
            }
        }
        Ok(provider)
    }

    /// Returns the URL at which the user signs in.
    pub fn authorization_url(&self, provider: &Provider, attempt: &Attempt) -> String {
        let query = form(&[
            ("response_type", "code"),
            ("client_id", &self.id),
            ("redirect_uri", &attempt.redirect_uri),
            ("scope", &self.scope),
            ("state", &attempt.state()),
            ("nonce", &attempt.derive("nonce")),
            ("code_challenge", &sha256(&attempt.derive("verifier"))),
            ("code_challenge_method", "S256"),
        ]);
        let endpoint = &provider.authorization_endpoint;
        let separator = if endpoint.contains('?') { '&' } else { '?' };
        let more = self
            .parameters
            .iter()
            .map(|(name, value)| format!("&{}", form(&[(&form_encode(name, ""), value)])));
        format!("{endpoint}{separator}{query}{}", String::from_iter(more))
    }

    pub fn token_request(&self, provider: &Provider, grant: Grant<'_>) -> TokenRequest {
        let verifier;
        let mut pairs = match grant {
            Grant::Code(attempt, code) => {
                verifier = attempt.derive("verifier");
                vec![
                    ("grant_type", "authorization_code"),
                    ("code", code),
                    ("redirect_uri", &attempt.redirect_uri),
                    ("code_verifier", &verifier),
                ]
            }
            Grant::RefreshToken(token) => {
                vec![("grant_type", "refresh_token"), ("refresh_token", token)]
            }
        };
        let methods = provider.token_endpoint_auth_methods_supported.as_ref();
        let has_basic = methods.is_none_or(|all| all.iter().any(|it| it == "client_secret_basic"));
        let authorization = self.secret.as_ref().filter(|_| has_basic).map(|secret| {
            let pair = [&self.id, secret]
                .map(|part| form_encode(part, "~"))
                .join(":");
            format!("Basic {}", encode(pair.as_bytes()))
        });
        if authorization.is_none() {
            pairs.push(("client_id", &self.id));
            pairs.extend(self.secret.as_deref().map(|it| ("client_secret", it)));
        }
        TokenRequest {
            authorization,
            form: form(&pairs),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn client(secret: Option<&str>) -> OpenIdClient {
        OpenIdClient {
            issuer: "https://id.test/".to_owned(),
            id: "console".to_owned(),
            secret: secret.map(str::to_owned),
            scope: "openid".to_owned(),
            parameters: Vec::new(),
        }
    }

    fn provider(field: &str, value: Value) -> Result<Provider, OpenIdError> {
        let mut document = json!({
            "issuer": "https://id.test/",
            "authorization_endpoint": "https://id.test/auth",
            "token_endpoint": "https://id.test/token",
        });
        document[field] = value;
        client(None).provider(document.to_string().as_bytes())
    }

    #[test]
    fn a_provider_must_be_the_expected_issuer_and_keep_to_https() {
        assert!(provider("unknown", json!(1)).is_ok());
        let other = provider("issuer", json!("https://other.test"));
        assert!(matches!(other, Err(OpenIdError::Issuer(_))));
        for url in [
            "http://id.test",
            "http://localhost",
            "javascript:0",
            "https://a\nb",
        ] {
            for field in ["authorization_endpoint", "token_endpoint"] {
                let result = provider(field, json!(url));
                assert!(matches!(result, Err(OpenIdError::Endpoint(_))), "{url}");
            }
        }
    }

    #[test]
    fn plain_http_is_confidential_only_on_loopback() {
        for url in ["http://localhost", "http://127.0.0.1:80/a", "http://[::1]/"] {
            assert!(is_confidential(url), "{url}");
        }
        for url in [
            "http://localhost.test",
            "http://localhost:1@id.test",
            "issuer",
        ] {
            assert!(!is_confidential(url), "{url}");
        }
    }

    #[test]
    fn the_client_authenticates_with_a_method_that_the_provider_supports() {
        let request = |secret, methods| {
            let provider = provider("token_endpoint_auth_methods_supported", methods).unwrap();
            let request = client(secret).token_request(&provider, Grant::RefreshToken("r"));
            let rest = request
                .form
                .replace("grant_type=refresh_token&refresh_token=r", "");
            request.authorization.unwrap_or_default() + &rest
        };
        let basic = format!("Basic {}", encode(b"console:a%3Ab"));
        assert_eq!(request(Some("a:b"), Value::Null), basic);
        assert_eq!(
            request(Some("a:b"), json!(["client_secret_post"])),
            "&client_id=console&client_secret=a%3Ab"
        );
        assert_eq!(request(None, Value::Null), "&client_id=console");
    }
}
