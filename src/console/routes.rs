//! Checks each request and dispatches it to a page, a download or a change.
//!
//! A GET never changes anything. A change is a POST to the path of its form; it redirects on
//! success, and shows the form again with the error on failure.

use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use hyper::header::ALLOW;
use hyper::{Method, Request, Response, StatusCode};
use tokio::time::timeout;

use crate::context::Context;
use crate::error::{PageError, Result};
use crate::host::Caller;
use crate::layout::{self, Page};
use crate::pages::{
    acls, balance, brokers, configs, deleted_topics, groups, health, login, manual, mirrors,
    offset_reset, overview, produce, quotas, reassignments, record, record_exports, record_skip,
    record_streams, records, redrive, single_sign_on, topic_changes, topics, transactions, users,
    why,
};
#[cfg(feature = "registry")]
use crate::pages::{schema_registration, schemas};
use crate::params::{Params, link};
use crate::response::{self, Body};
use crate::scan::Direction;
use crate::{State, audit, guard, proxy};
use milena_security::Principal;
use milena_wire::model::shown;

const TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) async fn serve(
    state: &Rc<State>,
    request: &Request<Bytes>,
    peer: IpAddr,
) -> Response<Body> {
    let settings = &state.settings;
    let headers = request.headers();
    let path = proxy::route(&settings.base_path, request.uri().path());
    if let Some(response) = rejection(state, request).or_else(|| asset(path)) {
        return response;
    }
    let is_post = request.method() == Method::POST;
    let form: &[u8] = if is_post { request.body() } else { &[] };
    let (session, user) = login::session(state, headers).unzip();
    let (principal, groups) = user.unzip();
    let cx = Context {
        state: Rc::clone(state),
        caller: Caller {
            principal: principal.unwrap_or_else(Principal::anonymous),
            groups: groups.unwrap_or_default(),
            address: proxy::browser_address(peer, headers, &settings.trusted_proxies),
        },
        session,
        path: path.to_owned(),
        audited: Default::default(),
        schemas: Default::default(),
        params: Params::parse(request.uri().query().unwrap_or_default(), form),
    };
    match (path, state.host.identity_provider()) {
        ("/login", _) => login::serve(&cx, headers, is_post).await,
        ("/login/sso", Some(provider)) => single_sign_on::start(&cx, provider, headers).await,
        (single_sign_on::CALLBACK, Some(provider)) => {
            single_sign_on::finish(&cx, provider, headers).await
        }
        ("/logout", _) if is_post => login::sign_out(&cx, headers),
        _ if settings.requires_login && cx.session.is_none() => {
            response::redirect(&link("/login", &[("next", &cx.link_with(&[]))]))
        }
        // A schema is too large for a URL, so its check is posted although it changes nothing.
        #[cfg(feature = "registry")]
        _ if schema_registration::is_check(&cx) => get(Rc::new(cx), request).await,
        _ if is_post => post(&cx).await,
        _ => get(Rc::new(cx), request).await,
    }
}

fn rejection(state: &State, request: &Request<Bytes>) -> Option<Response<Body>> {
    let host = guard::header(request.headers(), "host").unwrap_or_default();
    if !guard::is_known_host(host, &state.settings.host_names) {
        let message = format!(
            "The console does not accept the host name {}. Add it to milena.console.hosts.",
            shown(host)
        );
        return Some(response::text(StatusCode::FORBIDDEN, &message));
    }
    let public_origin = state.settings.public_origin.as_deref();
    match *request.method() {
        Method::GET | Method::HEAD => None,
        Method::POST if guard::is_same_origin(request.headers(), public_origin) => None,
        Method::POST => Some(response::text(
            StatusCode::FORBIDDEN,
            "The console accepts changes only from its own pages. Behind a proxy, set milena.console.url to the URL that browsers use.",
        )),
        _ => {
            let response = response::text(StatusCode::METHOD_NOT_ALLOWED, "Method not allowed.");
            Some(response::with_header(response, ALLOW, "GET, HEAD, POST"))
        }
    }
}

fn asset(path: &str) -> Option<Response<Body>> {
    let (content_type, text) = match path {
        "/assets/console.css" => (
            "text/css; charset=utf-8",
            include_str!("assets/console.css"),
        ),
        "/assets/console.js" => (
            "text/javascript; charset=utf-8",
            include_str!("assets/console.js"),
        ),
        "/assets/records.js" => (
            "text/javascript; charset=utf-8",
            include_str!("assets/records.js"),
        ),
        "/assets/logo.svg" => ("image/svg+xml", include_str!("assets/logo.svg")),
        _ => return None,
    };
    Some(response::new(
        StatusCode::OK,
        content_type,
        Body::Full(text.into()),
    ))
}

async fn get(cx: Rc<Context>, request: &Request<Bytes>) -> Response<Body> {
    cx.state.note_use().await;
    let last_event = guard::header(request.headers(), "last-event-id");
    let serve = async {
        match cx.path.as_str() {
            "/topic/tail" => record_streams::tail(&cx, last_event).await,
            "/topic/export" => record_exports::export(&cx).await,
            "/topic/count" => record_exports::count(&cx).await,
            "/topic/record/download" => record::download(&cx).await,
            "/topic/record/text" => record::text(&cx).await,
            "/topic/record/next" => record::neighbour(&cx, Direction::OldestFirst).await,
            "/topic/record/previous" => record::neighbour(&cx, Direction::NewestFirst).await,
            _ => Ok(layout::render(&cx, &Box::pin(page(&cx)).await?, None)),
        }
    };
    let result = timeout(TIMEOUT, serve).await;
    let timed_out = |_| Err(PageError::Unavailable("The request timed out.".to_owned()));
    result
        .unwrap_or_else(timed_out)
        .unwrap_or_else(|error| layout::render_error(&cx, &error))
}

async fn post(cx: &Context) -> Response<Body> {
    cx.state.note_use().await;
    let audit = audit::Entry::new(cx);
    if !cx.is_writable() {
        let message = "This console is read-only (milena.console=read-only).";
        let error = PageError::Denied(message.to_owned());
        audit.finish(Some(&error));
        return layout::render_error(cx, &error);
    }
    let result = timeout(TIMEOUT, Box::pin(change(cx))).await;
    let timed_out = |_| {
        Err(PageError::UnknownOutcome(
            "the request timed out".to_owned(),
        ))
    };
    let result = result.unwrap_or_else(timed_out);
    audit.finish(result.as_ref().err());
    match result {
        Ok(location) => response::redirect(&location),
        Err(error) => match timeout(TIMEOUT / 4, Box::pin(page(cx))).await {
            Ok(Ok(form)) => layout::render(cx, &form, Some(&error)),
            _ => layout::render_error(cx, &error),
        },
    }
}

async fn page(cx: &Context) -> Result<Page> {
    match cx.path.as_str() {
        "/" => overview::page(cx).await,
        "/health" => health::page(cx).await,
        "/health/strays" => health::strays(cx).await,
        "/health/strays/delete" => health::delete_stray_form(cx),
        "/brokers" => brokers::list(cx).await,
        "/broker" => configs::of_broker(cx).await,
        "/topics" => Ok(topics::list(cx)),
        "/topics/create" => Ok(topic_changes::create_form(cx)),
        "/topics/deleted" => deleted_topics::list(cx).await,
        "/topics/deleted/restore" => deleted_topics::restore_form(cx).await,
        "/topics/deleted/purge" => deleted_topics::purge_form(cx).await,
        "/topic" => topics::partitions(cx).await,
        "/topic/groups" => topics::consumers(cx).await,
        "/topic/configs" => configs::of_topic(cx).await,
        "/topic/configs/edit" => configs::edit_form(cx).await,
        "/topic/add-partitions" => topic_changes::add_partitions_form(cx).await,
        "/topic/delete-records" => topic_changes::delete_records_form(cx).await,
        "/topic/delete" => topic_changes::delete_form(cx).await,
        "/topic/records" => records::page(cx).await,
        "/topic/record" => record::page(cx).await,
        "/topic/record/skip" => record_skip::page(cx).await,
        "/topic/redrive" => redrive::form(cx).await,
        "/topic/redrive/progress" => redrive::progress(cx),
        "/manual" => manual::page(cx),
        "/topic/produce" => produce::form(cx).await,
        #[cfg(feature = "registry")]
        "/schemas" => schemas::list(cx).await,
        #[cfg(feature = "registry")]
        "/schema" => schemas::version(cx).await,
        #[cfg(feature = "registry")]
        "/schema/changes" => schemas::changes(cx).await,
        #[cfg(feature = "registry")]
        "/schema/register" => schema_registration::form(cx).await,
        "/groups" => groups::list(cx).await,
        "/group" => groups::detail(cx).await,
        "/group/why" => why::group(cx).await,
        "/group/reset" => offset_reset::form(cx).await,
        "/group/delete" => groups::delete_form(cx),
        "/topic/why" => why::partition(cx).await,
        "/transactions" => transactions::list(cx).await,
        "/transaction" => why::transaction(cx).await,
        "/transaction/abort" => transactions::abort_form(cx),
        "/transactions/hanging" => transactions::hanging(cx).await,
        "/transactions/hanging/abort" => transactions::abort_hanging_form(cx),
        "/reassignments" => reassignments::list(cx).await,
        "/reassignments/start" => reassignments::start_form(cx).await,
        "/reassignments/cancel" => reassignments::cancel_form(cx),
        "/reassignments/elect" => Ok(reassignments::elect_form()),
        "/balance" => balance::status(cx).await,
        "/mirrors" => mirrors::list(cx).await,
        "/balance/start" => balance::start_form(cx).await,
        "/balance/replicate" => balance::replicate_form(cx).await,
        "/balance/decommission" => balance::decommission_form(cx).await,
        "/balance/recommission" => balance::recommission_form(cx),
        "/balance/start-maintenance" => balance::maintenance_form(cx, true),
        "/balance/end-maintenance" => balance::maintenance_form(cx, false),
        "/balance/throttle" => Ok(balance::throttle_form(cx)),
        "/balance/cancel" => Ok(balance::cancel_form()),
        _ => security_page(cx).await,
    }
}

async fn security_page(cx: &Context) -> Result<Page> {
    match cx.path.as_str() {
        "/acls" => acls::list(cx).await,
        "/acls/create" => Ok(acls::create_form(cx)),
        "/acls/delete" => acls::delete_form(cx),
        "/users" => users::list(cx).await,
        "/users/set" => Ok(users::set_form(cx)),
        "/users/delete" => users::delete_form(cx),
        "/quotas" => quotas::list(cx).await,
        "/quotas/set" => Ok(quotas::set_form(cx)),
        "/quotas/delete" => quotas::delete_form(cx),
        _ => Err(no_such_page()),
    }
}

/// Applies a change and returns the location to show next.
async fn change(cx: &Context) -> Result<String> {
    match cx.path.as_str() {
        "/health/strays/delete" => health::delete_stray(cx).await,
        "/topics/create" => topic_changes::create(cx).await,
        "/topics/deleted/restore" => deleted_topics::restore(cx).await,
        "/topics/deleted/purge" => deleted_topics::purge(cx).await,
        "/topic/configs/edit" => configs::edit(cx).await,
        "/topic/add-partitions" => topic_changes::add_partitions(cx).await,
        "/topic/delete-records" => topic_changes::delete_records(cx).await,
        "/topic/delete" => topic_changes::delete(cx).await,
        "/topic/produce" => produce::send(cx).await,
        "/topic/redrive" => redrive::start(cx).await,
        "/topic/redrive/progress" => redrive::stop(cx),
        #[cfg(feature = "registry")]
        "/schema/register" => schema_registration::register(cx).await,
        "/group/reset" => offset_reset::commit(cx).await,
        "/group/delete" => groups::delete(cx).await,
        "/transaction/abort" => transactions::abort(cx).await,
        "/transactions/hanging/abort" => transactions::abort_hanging(cx).await,
        "/reassignments/start" => reassignments::start(cx).await,
        "/reassignments/cancel" => reassignments::cancel(cx).await,
        "/reassignments/elect" => reassignments::elect(cx).await,
        "/balance/start" => balance::start(cx).await,
        "/balance/replicate" => balance::replicate(cx).await,
        "/balance/decommission" => balance::decommission(cx).await,
        "/balance/recommission" => balance::recommission(cx).await,
        "/balance/start-maintenance" => balance::set_maintenance(cx, true).await,
        "/balance/end-maintenance" => balance::set_maintenance(cx, false).await,
        "/balance/throttle" => balance::set_throttle(cx).await,
        "/balance/cancel" => balance::cancel(cx).await,
        "/acls/create" => acls::create(cx).await,
        "/acls/delete" => acls::delete(cx).await,
        "/users/set" => users::set(cx).await,
        "/users/delete" => users::delete(cx).await,
        "/quotas/set" => quotas::set(cx).await,
        "/quotas/delete" => quotas::delete(cx).await,
        _ => Err(no_such_page()),
    }
}

fn no_such_page() -> PageError {
    PageError::NotFound("The console has no page at this address.".to_owned())
}
