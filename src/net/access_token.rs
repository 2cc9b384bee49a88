//! Requests and caches the access token with which a client or node logs in by OAUTHBEARER.
//!
//! A token is requested when a connection needs one, and is reused for most of its lifetime.
//! Invariants: at most one request is in flight, and an unavailable issuer fails no login while the
//! cached token is valid.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use hyper::StatusCode;
use tokio::time::Instant;

use super::http_client::HttpClient;
use super::network::Network;
use super::tls::{TlsError, TlsSettings};
use milena_security::redaction::redact_url;
use milena_security::sasl::{AccessToken, ClientCredentials, token_error_code};

/// The fraction of its lifetime after which a token is replaced; Kafka's default.
const REFRESH_FACTOR: f64 = 0.8;
/// The time between attempts to replace a token that is still valid. It exceeds the deadline of a
/// request.
const REFRESH_RETRY: Duration = Duration::from_secs(15);
/// How long the error of a failed request is returned without a new request.
const FAILURE_BACKOFF: Duration = Duration::from_secs(1);

/// The token of one client or node.
#[derive(Default)]
pub(super) struct TokenCache {
    state: Mutex<State>,
    requesting: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct State {
    token: Option<CachedToken>,
    /// The last error, and the time until which it is returned.
    failure: Option<(io::ErrorKind, String, Instant)>,
}

struct CachedToken {
    value: String,
    refresh_at: Instant,
    expires_at: Instant,
}

/// A token to log in with.
pub(super) struct Token {
    pub(super) value: String,
    /// Whether it was requested for this login.
    pub(super) is_new: bool,
}

impl TokenCache {
    /// Returns a token. The error kind is `PermissionDenied` if the issuer rejects the credentials.
    pub(super) async fn get(
        &self,
        credentials: &ClientCredentials,
        network: Arc<dyn Network>,
    ) -> io::Result<Token> {
        if let Some(token) = self.cached(|token| token.refresh_at) {
            return Ok(token);
        }
        let _requesting = self.requesting.lock().await;
        if let Some(token) = self.cached(|token| token.refresh_at) {
            return Ok(token);
        }
        let started = Instant::now();
        self.begin_request(started)?;
        match request(credentials, network).await {
            Ok(AccessToken { value, lifetime }) => {
                self.state().token = Some(CachedToken {
                    value: value.clone(),
                    refresh_at: started + lifetime.mul_f64(REFRESH_FACTOR),
                    expires_at: started + lifetime,
                });
                Ok(Token {
                    value,
                    is_new: true,
                })
            }
            Err(error) => {
                let until = Instant::now() + FAILURE_BACKOFF;
                self.state().failure = Some((error.kind(), error.to_string(), until));
                let Some(token) = self.cached(|token| token.expires_at) else {
                    return Err(error);
                };
                log::warn!("{error}; using the previous token until it expires");
                Ok(token)
            }
        }
    }

    /// Discards the token after a broker has rejected it.
    pub(super) fn discard(&self) {
        self.state().token = None;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn cached(&self, deadline: impl Fn(&CachedToken) -> Instant) -> Option<Token> {
        let state = self.state();
        let token = state.token.as_ref()?;
        (Instant::now() < deadline(token)).then(|| Token {
            value: token.value.clone(),
            is_new: false,
        })
    }

    /// Returns the last error during its backoff. Otherwise postpones the next refresh, so that
    /// other logins use the old token while the request is in flight, and also if the request is
    /// cancelled.
    fn begin_request(&self, now: Instant) -> io::Result<()> {
        let mut state = self.state();
        if let Some((kind, message, until)) = &state.failure
            && now < *until
        {
            return Err(io::Error::new(*kind, message.clone()));
        }
        if let Some(token) = &mut state.token {
            token.refresh_at = token.expires_at.min(now + REFRESH_RETRY);
        }
        Ok(())
    }
}

/// Reads the TLS settings for the connection to the issuer. As in Kafka, they are JAAS options.
pub fn issuer_tls_settings(credentials: &ClientCredentials) -> Result<TlsSettings, TlsError> {
    TlsSettings::read(|key| credentials.jaas.option(key).map(str::to_owned))
}

async fn request(
    credentials: &ClientCredentials,
    network: Arc<dyn Network>,
) -> io::Result<AccessToken> {
    let failed = |kind: io::ErrorKind, reason: String| {
        let url = redact_url(&credentials.url);
        io::Error::new(
            kind,
            format!("the token request of {credentials:?} to {url} failed: {reason}"),
        )
    };
    let other = |reason: String| failed(io::ErrorKind::Other, reason);
    let tls = issuer_tls_settings(credentials).map_err(|error| other(error.to_string()))?;
    let response = HttpClient { network, tls }
        .post_form(
            &credentials.url,
            Some(credentials.authorization.clone()),
            credentials.form.clone(),
        )
        .await
        .map_err(|error| other(error.to_string()))?;
    let kind = match response.status() {
        StatusCode::OK | StatusCode::CREATED => {
            return AccessToken::parse(response.body()).map_err(|error| other(error.to_string()));
        }
        StatusCode::BAD_REQUEST | StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
            io::ErrorKind::PermissionDenied
        }
        _ => io::ErrorKind::Other,
    };
    let code = token_error_code(response.body()).map(|code| format!(" ({code})"));
    let reason = format!("status {}{}", response.status(), code.unwrap_or_default());
    Err(failed(kind, reason))
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;
    use crate::http_client::tests::ScriptedServer;
    use milena_security::sasl::Jaas;

    const FIRST: &str = "HTTP/1.0 200 OK\r\n\r\n{\"access_token\":\"first\",\"expires_in\":100}";
    const SECOND: &str = "HTTP/1.0 200 OK\r\n\r\n{\"access_token\":\"second\",\"expires_in\":100}";
    const UNAVAILABLE: &str = "HTTP/1.0 503 Unavailable\r\n\r\n";

    async fn get(cache: &TokenCache, issuer: &Arc<ScriptedServer>) -> io::Result<String> {
        let jaas = r#"OAuthBearerLoginModule required clientId="app" clientSecret="hush";"#;
        let credentials = ClientCredentials::read(&Jaas::parse(jaas).unwrap(), |key| {
            key.ends_with(".url")
                .then(|| "http://issuer.test/token?key=hush".to_owned())
        });
        Ok(cache
            .get(&credentials.unwrap(), issuer.clone())
            .await?
            .value)
    }

    #[tokio::test(start_paused = true)]
    async fn a_token_is_shared_and_replaced_before_it_expires() {
        let issuer = ScriptedServer::new(&[FIRST, SECOND, FIRST]);
        let cache = TokenCache::default();
        let (one, other) = tokio::join!(get(&cache, &issuer), get(&cache, &issuer));
        assert_eq!([one.unwrap(), other.unwrap()], ["first", "first"]);
        let request = &issuer.requests()[0];
        assert!(
            request.contains("authorization: Basic YXBwOmh1c2g=\r\n"),
            "{request}"
        );
        assert!(
            request.ends_with("\r\n\r\ngrant_type=client_credentials"),
            "{request}"
        );
        sleep(Duration::from_secs(79)).await;
        assert_eq!(get(&cache, &issuer).await.unwrap(), "first");
        sleep(Duration::from_secs(2)).await;
        assert_eq!(get(&cache, &issuer).await.unwrap(), "second");
        cache.discard();
        assert_eq!(get(&cache, &issuer).await.unwrap(), "first");
    }

    #[tokio::test(start_paused = true)]
    async fn the_old_token_is_used_while_the_issuer_is_down_but_not_after_it_expires() {
        let issuer = ScriptedServer::new(&[FIRST, UNAVAILABLE, UNAVAILABLE]);
        let cache = TokenCache::default();
        get(&cache, &issuer).await.unwrap();
        sleep(Duration::from_secs(90)).await;
        for _ in 0..2 {
            assert_eq!(get(&cache, &issuer).await.unwrap(), "first");
        }
        sleep(Duration::from_secs(11)).await;
        let error = get(&cache, &issuer).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::Other);
        assert_eq!(issuer.requests().len(), 3);
    }

    #[tokio::test(start_paused = true)]
    async fn rejected_credentials_are_reported_without_secrets_and_not_retried_at_once() {
        let issuer =
            ScriptedServer::new(&["HTTP/1.0 401 No\r\n\r\n{\"error\":\"invalid_client\"}"]);
        let cache = TokenCache::default();
        for _ in 0..2 {
            let error = get(&cache, &issuer).await.unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::PermissionDenied);
            let message = error.to_string();
            assert!(
                message.contains("invalid_client") && !message.contains("hush"),
                "{message}"
            );
        }
        assert_eq!(issuer.requests().len(), 1);
    }
}
