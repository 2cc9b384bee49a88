//! The browser's side of single sign-on, and the renewal of its sessions.
//!
//! Invariant: a code is redeemed only for the browser that started the attempt.

use std::rc::Rc;
use std::time::Duration;

use hyper::header::REFRESH;
use hyper::{HeaderMap, Response, StatusCode};
use maud::html;
use tokio::task::JoinSet;

use super::login;
use crate::context::Context;
use crate::cookies::Cookie;
use crate::error::{PageError, Result};
use crate::host::{IdentityProvider, Login, SignOnError};
use crate::params::Params;
use crate::response::{self, Body};
use crate::{State, audit, format, guard, layout};
use milena_security::sasl::openid::Attempt;
use milena_wire::model::shown;

pub(crate) const CALLBACK: &str = "/login/callback";
/// A longer destination is dropped, because browsers and proxies limit the size of cookies.
const DESTINATION_BYTES_MAX: usize = 700;
const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);
const CONCURRENT_RENEWALS_MAX: usize = 32;

impl From<SignOnError> for PageError {
    fn from(error: SignOnError) -> PageError {
        let message = format::sentence(&format!("single sign-on failed: {error}"));
        match error {
            SignOnError::Rejected(_) => PageError::Denied(message),
            SignOnError::Unavailable(_) => PageError::Unavailable(message),
        }
    }
}

fn attempt(cx: &Context, headers: &HeaderMap, secret: String) -> Attempt {
    let settings = &cx.state.settings;
    let origin = settings.public_origin.clone().unwrap_or_else(|| {
        let scheme = if settings.is_https { "https" } else { "http" };
        format!(
            "{scheme}://{}",
            guard::header(headers, "host").unwrap_or_default()
        )
    });
    let redirect_uri = format!("{origin}{}{CALLBACK}", settings.base_path);
    Attempt {
        secret,
        redirect_uri,
    }
}

/// Redirects the browser to the provider.
pub(crate) async fn start(
    cx: &Context,
    provider: &dyn IdentityProvider,
    headers: &HeaderMap,
) -> Response<Body> {
    let next = login::destination(cx.params.get("next"));
    let attempt = attempt(cx, headers, login::random_secret(cx));
    let url = match provider.authorization_url(&attempt).await {
        Ok(url) => url,
        Err(error) => return login::page(cx, next, Some(&error.into())),
    };
    let value = form_urlencoded::Serializer::new(String::new())
        .append_pair("secret", &attempt.secret)
        .extend_pairs((next.len() <= DESTINATION_BYTES_MAX).then_some(("next", next)))
        .finish();
    Cookie::sign_on(&cx.state.settings, &attempt.state(), CALLBACK)
        .set(response::redirect(&url), &value)
}

/// Starts a session when the browser returns from the provider.
pub(crate) async fn finish(
    cx: &Context,
    provider: &dyn IdentityProvider,
    headers: &HeaderMap,
) -> Response<Body> {
    let settings = &cx.state.settings;
    let state = cx.params.get("state");
    let cookie = Cookie::sign_on(settings, state, CALLBACK);
    let stored = Params::parse(cookie.get(headers).unwrap_or_default(), &[]);
    let attempt = attempt(cx, headers, stored.get("secret").to_owned());
    if attempt.secret.is_empty() || attempt.state() != state {
        let message = "This sign-in has expired, or was started in another browser. Try again.";
        return login::page(cx, "/", Some(&PageError::invalid(message)));
    }
    let next = login::destination(stored.get("next"));
    let response = match login::sign_in(cx, None, redeem(cx, provider, &attempt)).await {
        Ok(id) => Cookie::session(settings, headers).set(continue_at(cx, next), &id),
        Err(error) => login::page(cx, next, Some(&error)),
    };
    cookie.set(response, "")
}

async fn redeem(cx: &Context, provider: &dyn IdentityProvider, attempt: &Attempt) -> Result<Login> {
    if cx.params.has("error") {
        let mut reason = format!("the provider reported {}", shown(cx.params.get("error")));
        if cx.params.has("error_description") {
            reason += &format!(" ({})", shown(cx.params.get("error_description")));
        }
        return Err(SignOnError::Rejected(reason).into());
    }
    Ok(provider
        .redeem(attempt, cx.params.required("code")?)
        .await?)
}

/// Opens `next` from a page of the console. A redirect would continue the navigation from the
/// provider's site, which does not carry the `SameSite=Strict` session cookie.
fn continue_at(cx: &Context, next: &str) -> Response<Body> {
    let body = html! { main.login { a.button href=(next) { "Continue to the console" } } };
    let page = response::html(StatusCode::OK, layout::document("Signed in", &body));
    let refresh = format!("0; url={}{next}", cx.state.settings.base_path);
    response::with_header(page, REFRESH, &refresh)
}

/// Renews sessions before their tokens expire. A provider may accept each refresh token only once,
/// so this runs outside the requests, which can be concurrent or cancelled.
pub(crate) async fn renew_sessions(state: Rc<State>) {
    while state.host.identity_provider().is_some() {
        tokio::time::sleep(RENEWAL_INTERVAL).await;
        let now = state.host.now();
        let mut renewals = JoinSet::new();
        for (id, login) in state
            .sessions
            .borrow_mut()
            .take_due(now, CONCURRENT_RENEWALS_MAX)
        {
            renewals.spawn_local(renew(Rc::clone(&state), id, login));
        }
        while renewals.join_next().await.is_some() {}
    }
}

async fn renew(state: Rc<State>, id: String, login: Login) {
    let Some(provider) = state.host.identity_provider() else {
        return;
    };
    match provider.renew(&login).await {
        Ok(renewed) => state.sessions.borrow_mut().renew(&id, renewed),
        Err(SignOnError::Unavailable(reason)) if state.host.is_current(&login) => {
            log::debug!("console: cannot renew a session, retrying: {reason}");
        }
        Err(error) => {
            state.sessions.borrow_mut().end(&id);
            audit::expiry(&state, &login.principal, error);
        }
    }
}
