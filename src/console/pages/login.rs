//! Signing in with a password, signing out, and the session of a request.

use hyper::{HeaderMap, Response, StatusCode};
use maud::{Html, html};

use crate::context::Context;
use crate::cookies::Cookie;
use crate::error::{PageError, Result};
use crate::host::Login;
use crate::params::link;
use crate::response::{self, Body};
use crate::{State, audit, guard, layout};
use milena_security::Principal;
use milena_security::identity::Groups;
use milena_wire::model::Uuid;

/// Returns the id and the user of the request's session, if it is still valid.
pub(crate) fn session(state: &State, headers: &HeaderMap) -> Option<(String, (Principal, Groups))> {
    let id = Cookie::session(&state.settings, headers).get(headers)?;
    let mut sessions = state.sessions.borrow_mut();
    let login = sessions.get(id, state.host.now())?;
    if !state.host.is_current(login) {
        audit::expiry(
            state,
            &login.principal,
            "the credential has expired or changed",
        );
        sessions.end(id);
        return None;
    }
    Some((
        id.to_owned(),
        (login.principal.clone(), login.groups.clone()),
    ))
}

/// Returns the page to show after signing in.
pub(super) fn destination(next: &str) -> &str {
    if guard::is_local_path(next) {
        next
    } else {
        "/"
    }
}

pub(super) fn random_secret(cx: &Context) -> String {
    let host = &cx.state.host;
    format!("{}{}", Uuid(host.random()), Uuid(host.random()))
}

pub(crate) async fn serve(cx: &Context, headers: &HeaderMap, is_post: bool) -> Response<Body> {
    let next = destination(cx.params.get("next"));
    if !cx.state.settings.requires_login || (cx.session.is_some() && !is_post) {
        return response::redirect(next);
    }
    if cx.state.settings.is_kerberos_only {
        return response::html(StatusCode::FORBIDDEN, kerberos_only());
    }
    if !is_post {
        return page(cx, next, None);
    }
    let user = cx.params.get("user");
    let authenticate = async {
        let login = cx
            .state
            .host
            .authenticate(user, cx.params.get("password"))
            .await;
        login.ok_or_else(|| PageError::Denied("The user name or password is incorrect.".to_owned()))
    };
    match sign_in(cx, Some(user), authenticate).await {
        Ok(id) => Cookie::session(&cx.state.settings, headers).set(response::redirect(next), &id),
        Err(error) => page(cx, next, Some(&error)),
    }
}

/// Runs `authenticate` unless the caller is throttled, and returns the id of a new session.
pub(super) async fn sign_in(
    cx: &Context,
    user: Option<&str>,
    authenticate: impl Future<Output = Result<Login>>,
) -> Result<String> {
    let State {
        sessions, throttle, ..
    } = &*cx.state;
    let address = cx.caller.address;
    if !throttle.borrow_mut().charge(address, user, cx.now()) {
        return Err(PageError::Throttled(
            "Too many failed attempts. Wait a few seconds and try again.",
        ));
    }
    let login = authenticate.await;
    audit::login(cx, login.as_ref().map(|it| &it.principal));
    let login = login?;
    throttle.borrow_mut().refund(address, user);
    let id = random_secret(cx);
    let mut sessions = sessions.borrow_mut();
    sessions.end(cx.session.as_deref().unwrap_or_default());
    sessions.start(id.clone(), login, cx.now());
    Ok(id)
}

pub(crate) fn sign_out(cx: &Context, headers: &HeaderMap) -> Response<Body> {
    if let Some(id) = &cx.session {
        cx.state.sessions.borrow_mut().end(id);
        audit::logout(cx);
    }
    Cookie::session(&cx.state.settings, headers).set(response::redirect("/login"), "")
}

pub(super) fn page(cx: &Context, next: &str, error: Option<&PageError>) -> Response<Body> {
    let status = error.map_or(StatusCode::OK, PageError::status);
    response::html(status, form(cx, next, error))
}

fn kerberos_only() -> Html {
    let body = html! { main.login {
        p.brand { img src="/assets/logo.svg" alt="" width="36" height="36"; "Milena" }
        div.card.form {
            h1 { "Sign-in is not available" }
            p.notice.bad role="alert" { "Kerberos is the only login of this broker, and the console does not accept it." }
            p.muted { "Add SCRAM-SHA-256, PLAIN or OAUTHBEARER to " code { "sasl.enabled.mechanisms" } "." }
        }
    } };
    layout::document("Sign in", &body)
}

fn form(cx: &Context, next: &str, error: Option<&PageError>) -> Html {
    let settings = &cx.state.settings;
    let has_sign_on = cx.state.host.identity_provider().is_some();
    let body = html! { main.login {
        p.brand { img src="/assets/logo.svg" alt="" width="36" height="36"; "Milena" }
        form.card.form method="post" action=(link("/login", &[("next", next)])) {
            h1 { "Sign in" }
            p.muted { "Sign in as a Kafka user of this cluster. That user's ACLs apply." }
            @if let Some(error) = error { p.notice.bad role="alert" { (error) } }
            @if has_sign_on {
                // The attempt's cookie must be set at the origin to which the provider redirects.
                a.button.primary autofocus href={
                    @if let Some(origin) = &settings.public_origin { (origin) (settings.base_path) }
                    (link("/login/sso", &[("next", next)]))
                } { "Continue with single sign-on" }
                p.divider { "or" }
            }
            div.field {
                label for="user" { "User name" }
                input #user name="user" value=(cx.params.get("user")) autocomplete="username" autocapitalize="off" required autofocus[!has_sign_on];
            }
            div.field {
                label for="password" { "Password or token" }
                input #password name="password" type="password" autocomplete="current-password" required;
            }
            button.primary[!has_sign_on] { "Sign in" }
        }
    } };
    layout::document("Sign in", &body)
}
