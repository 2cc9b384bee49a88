//! Signing in and out, and the session cookie.

use hyper::header::SET_COOKIE;
use hyper::{HeaderMap, Response, StatusCode};
use maud::{Markup, html};

use crate::context::Context;
use crate::error::{PageError, Result};
use crate::response::{self, Body};
use crate::{State, guard, layout};
use milena_security::Principal;
use milena_wire::model::{Uuid, shown};

/// Cookies ignore ports, so nodes that share a host need different names.
fn cookie_name(state: &State) -> String {
    format!("milena-session-{}", state.settings.node_id)
}

fn set_cookie(state: &State, response: Response<Body>, id: &str) -> Response<Body> {
    let secure = if state.settings.is_https {
        "; Secure"
    } else {
        ""
    };
    let expiry = if id.is_empty() { "; Max-Age=0" } else { "" };
    let name = cookie_name(state);
    let cookie = format!("{name}={id}; Path=/; HttpOnly; SameSite=Strict{secure}{expiry}");
    response::with_header(response, SET_COOKIE, &cookie)
}

/// Returns the id and the user of the request's session, if it is still valid.
pub(crate) fn session(state: &State, headers: &HeaderMap) -> Option<(String, Principal)> {
    let name = cookie_name(state);
    // Other programs on this host may have set cookies that are not ASCII.
    let cookies = String::from_utf8_lossy(headers.get("cookie")?.as_bytes());
    let mut cookies = cookies
        .split(';')
        .filter_map(|cookie| cookie.trim().split_once('='));
    let (_, id) = cookies.find(|(key, _)| *key == name)?;
    let mut sessions = state.sessions.borrow_mut();
    let login = sessions.get(id, state.host.now())?;
    if !state.host.is_current(login) {
        sessions.end(id);
        return None;
    }
    Some((id.to_owned(), login.principal.clone()))
}

pub(crate) async fn serve(cx: &Context, is_post: bool) -> Response<Body> {
    let next = Some(cx.params.get("next")).filter(|next| guard::is_local_path(next));
    let next = response::redirect(next.unwrap_or("/"));
    if !cx.state.settings.requires_login || (cx.session.is_some() && !is_post) {
        return next;
    }
    if !is_post {
        return response::html(StatusCode::OK, form(cx, None));
    }
    match sign_in(cx).await {
        Ok(id) => set_cookie(&cx.state, next, &id),
        Err(error) => response::html(error.status(), form(cx, Some(&error))),
    }
}

/// Checks the submitted credentials and returns the id of a new session.
async fn sign_in(cx: &Context) -> Result<String> {
    let State { host, sessions, .. } = &*cx.state;
    let address = cx.caller.address;
    if !sessions.borrow_mut().charge_attempt(address, cx.now()) {
        return Err(PageError::Throttled(
            "Too many failed attempts. Wait a few seconds and try again.",
        ));
    }
    let Some(login) = host
        .authenticate(cx.params.get("user"), cx.params.get("password"))
        .await
    else {
        log::info!("console: failed login from {address}");
        return Err(PageError::Denied(
            "The user name or password is incorrect.".to_owned(),
        ));
    };
    log::info!(
        "console: {} signed in from {address}",
        shown(&login.principal)
    );
    let id = format!("{}{}", Uuid(host.random()), Uuid(host.random()));
    let mut sessions = sessions.borrow_mut();
    sessions.refund_attempt(address);
    sessions.end(cx.session.as_deref().unwrap_or_default());
    sessions.start(id.clone(), login, cx.now());
    Ok(id)
}

pub(crate) fn sign_out(cx: &Context) -> Response<Body> {
    cx.state
        .sessions
        .borrow_mut()
        .end(cx.session.as_deref().unwrap_or_default());
    set_cookie(&cx.state, response::redirect("/login"), "")
}

fn form(cx: &Context, error: Option<&PageError>) -> Markup {
    let body = html! { main.login {
        p.brand { img src="/assets/logo.svg" alt="" width="36" height="36"; "Milena" }
        form.card.form method="post" {
            h1 { "Sign in" }
            p.muted { "Use the credentials of a Kafka user of this cluster. That user's ACLs apply." }
            @if let Some(error) = error { p.notice.bad role="alert" { (error) } }
            div.field {
                label for="user" { "User name" }
                input #user name="user" value=(cx.params.get("user")) autocomplete="username" autocapitalize="off" required autofocus;
            }
            div.field {
                label for="password" { "Password or token" }
                input #password name="password" type="password" autocomplete="current-password" required;
            }
            button.primary { "Sign in" }
        }
    } };
    layout::document("Sign in", &body)
}
