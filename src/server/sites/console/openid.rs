//! Sends the console's requests to an OpenID Connect provider, and validates the tokens.
//!
//! Invariant: a user signs in only with a token that the listener would accept from a Kafka client,
//! and gets the same principal.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use crate::handles::{Handles, LoginRules};
use crate::sites::logins::{self, SignOn};
use crate::tasks::jwks::MISSED_PAUSE;
use milena_actors::runtime::clock::Clock;
use milena_api::sasl::TokenKeys;
use milena_config::console::SingleSignOnConfig;
use milena_console::SignOnError::{self, Rejected, Unavailable};
use milena_console::{IdentityProvider, LocalFuture, Login};
use milena_net::http::StatusCode;
use milena_net::http_client::HttpClient;
use milena_security::redaction::redact_url;
use milena_security::sasl::openid::{Attempt, Grant, OpenIdClient, Provider, SignInClaims, Tokens};
use milena_security::sasl::{Denied, token_error_code};

/// How long the discovery document, or the failure to fetch it, is reused. Callers who have not
/// signed in can cause that request.
const DISCOVERY_LIFETIME: Duration = Duration::from_secs(300);
const DISCOVERY_BACKOFF: Duration = Duration::from_secs(2);
/// How long a token with an unknown key waits for the listener to fetch the rotated keys.
const KEY_WAIT: Duration = MISSED_PAUSE.saturating_add(Duration::from_secs(2));
const KEY_POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(super) struct OpenIdProvider {
    client: OpenIdClient,
    listener: String,
    keys: Arc<TokenKeys>,
    http: HttpClient,
    clock: Clock,
    /// The last result of the discovery, with its expiry.
    discovered: Mutex<Option<(Result<Provider, String>, Instant)>>,
}

impl OpenIdProvider {
    pub(super) fn new(
        config: SingleSignOnConfig,
        handles: &Handles,
        logins: &LoginRules,
    ) -> Option<OpenIdProvider> {
        Some(OpenIdProvider {
            keys: Arc::clone(logins.token_keys.get(&config.listener)?),
            client: config.client,
            listener: config.listener,
            http: HttpClient {
                network: Arc::clone(&handles.outside),
                tls: config.tls,
            },
            clock: handles.clock,
            discovered: Mutex::default(),
        })
    }

    async fn discover(&self) -> Result<Provider, SignOnError> {
        let mut discovered = self.discovered.lock().await;
        if let Some((result, expiry)) = &*discovered
            && Instant::now() < *expiry
        {
            return result.clone().map_err(Unavailable);
        }
        let url = self.client.discovery_url();
        let result = match self.http.get(&url).await {
            Ok(document) => self.client.provider(&document).map_err(|it| it.to_string()),
            Err(error) => Err(error.to_string()),
        };
        let result = result
            .map_err(|reason| format!("cannot use {}: {reason}", redact_url(&url)))
            .inspect_err(|message| log::warn!("console: single sign-on {message}"));
        let lifetime = if result.is_ok() {
            DISCOVERY_LIFETIME
        } else {
            DISCOVERY_BACKOFF
        };
        *discovered = Some((result.clone(), Instant::now() + lifetime));
        result.map_err(Unavailable)
    }

    async fn request_tokens(&self, grant: Grant<'_>) -> Result<Tokens, SignOnError> {
        let provider = self.discover().await?;
        let request = self.client.token_request(&provider, grant);
        let response = self
            .http
            .post_form(
                &provider.token_endpoint,
                request.authorization,
                request.form,
            )
            .await
            .map_err(|error| Unavailable(format!("the token request failed: {error}")))?;
        let status = response.status();
        if status == StatusCode::OK {
            return Tokens::parse(response.body()).map_err(|it| Unavailable(it.to_string()));
        }
        let code = token_error_code(response.body()).unwrap_or_else(|| status.to_string());
        let mut message = format!("the provider's token endpoint responded with {code}");
        if code.ends_with("_client") {
            message +=
                "; check milena.console.oidc.client.id and milena.console.oidc.client.secret";
        }
        Err(match status {
            StatusCode::BAD_REQUEST | StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
                Rejected(message)
            }
            _ => Unavailable(message),
        })
    }

    /// Repeats a validation while the token's key is unknown, for up to [`KEY_WAIT`].
    async fn validate<T>(&self, check: impl Fn(i64) -> Result<T, Denied>) -> Result<T, Denied> {
        let deadline = Instant::now() + KEY_WAIT;
        loop {
            match check(self.clock.wall().0) {
                Err(Denied::UnknownKey) if Instant::now() < deadline => {
                    sleep(KEY_POLL_INTERVAL).await
                }
                result => return result,
            }
        }
    }

    /// Logs in with the access token. Some providers issue access tokens that only they can read,
    /// so the ID token is the alternative. A renewal need not have one: the provider's consent then
    /// extends the `renewed` login.
    async fn log_in(&self, tokens: Tokens, renewed: Option<&Login>) -> Result<Login, SignOnError> {
        let check = |now| {
            [
                (Some(&tokens.access_token), false),
                (tokens.id_token.as_ref(), true),
            ]
            .map(|(token, is_by_id_token)| {
                let result = self.keys.validate(token?, now);
                Some(result.map(|accepted| SignOn {
                    accepted,
                    is_by_id_token,
                }))
            })
        };
        let is_unusable = |token| self.keys.validate(token, self.clock.wall().0).is_err();
        let extended = renewed
            .filter(|_| tokens.id_token.is_none() && is_unusable(&tokens.access_token))
            .and_then(|it| SignOn::extending(it, self.clock.wall()));
        let best = |now| {
            let results = check(now).into_iter().flatten();
            results
                .min_by_key(|it| (it.is_err(), !matches!(it, Err(Denied::UnknownKey))))
                .expect("there is an access token")
        };
        let mut sign_on = match extended {
            Some(extended) => extended,
            None => self
                .validate(best)
                .await
                .map_err(|_| self.rejection(check(self.clock.wall().0).map(|it| it?.err())))?,
        };
        let now = self.clock.wall();
        // A deny for a group must apply whichever of the tokens names it.
        for result in check(now.0).into_iter().flatten() {
            match result {
                Ok(other) => {
                    let names = sign_on.accepted.1.names().chain(other.accepted.1.names());
                    sign_on.accepted.1 = names.cloned().collect();
                }
                Err(denied) if denied.has_unknown_groups() => {
                    return Err(Rejected(explain(denied).to_owned()));
                }
                Err(_) => {}
            }
        }
        if sign_on
            .accepted
            .0
            .expires_ms
            .is_some_and(|expiry| expiry <= now.0)
        {
            let message =
                "the token has already expired; check the clocks of the provider and the broker";
            return Err(Rejected(message.to_owned()));
        }
        let claims = match renewed {
            Some(login) => logins::renewal(login).1,
            None => tokens.id_token.as_deref().and_then(SignInClaims::of),
        };
        Ok(sign_on.into_login(&self.listener, tokens.refresh_token, claims, now))
    }

    /// Explains why the access token and the ID token were rejected.
    fn rejection(&self, reasons: [Option<Denied>; 2]) -> SignOnError {
        let [access, id] = reasons.map(|it| it.map_or("there is none", explain));
        let listener = &self.listener;
        let advice = reasons.into_iter().flatten().find_map(Denied::advice);
        let advice = advice.map(|it| format!("; {it}")).unwrap_or_default();
        Rejected(format!(
            "listener {listener} accepts neither the access token ({access}) nor the ID token ({id}){advice}"
        ))
    }
}

fn explain(denied: Denied) -> &'static str {
    match denied {
        Denied::UnknownKey => "sasl.oauthbearer.jwks.endpoint.url has not provided the token's key",
        Denied::Because(reason) => reason,
    }
}

impl IdentityProvider for OpenIdProvider {
    fn authorization_url<'a>(
        &'a self,
        attempt: &'a Attempt,
    ) -> LocalFuture<'a, Result<String, SignOnError>> {
        Box::pin(async {
            Ok(self
                .client
                .authorization_url(&self.discover().await?, attempt))
        })
    }

    fn redeem<'a>(
        &'a self,
        attempt: &'a Attempt,
        code: &'a str,
    ) -> LocalFuture<'a, Result<Login, SignOnError>> {
        Box::pin(async move {
            let tokens = self.request_tokens(Grant::Code(attempt, code)).await?;
            let missing = || Rejected("the provider sent no ID token".to_owned());
            let id_token = tokens.id_token.as_ref().ok_or_else(missing)?;
            self.validate(|now| self.keys.validate_id_token(id_token, &self.client.id, now))
                .await
                .map_err(|reason| {
                    Rejected(format!(
                        "the ID token is invalid, because {}",
                        explain(reason)
                    ))
                })?;
            if !attempt.matches(id_token, &self.client) {
                return Err(Rejected(
                    "the ID token belongs to another sign-in".to_owned(),
                ));
            }
            self.log_in(tokens, None).await
        })
    }

    fn renew<'a>(&'a self, login: &'a Login) -> LocalFuture<'a, Result<Login, SignOnError>> {
        Box::pin(async move {
            let (token, claims) = logins::renewal(login);
            let mut tokens = self.request_tokens(Grant::RefreshToken(&token)).await?;
            if tokens
                .id_token
                .as_deref()
                .is_some_and(|id_token| SignInClaims::of(id_token) != claims)
            {
                return Err(Rejected(
                    "the renewed ID token has another iss, sub, aud or azp claim".to_owned(),
                ));
            }
            tokens.refresh_token.get_or_insert(token);
            let renewed = self.log_in(tokens, Some(login)).await?;
            if renewed.principal != login.principal {
                return Err(Rejected("the renewed token names another user".to_owned()));
            }
            Ok(renewed)
        })
    }
}
