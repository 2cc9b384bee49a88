//! The frame around every page: navigation, heading, tabs and messages.

use hyper::{Response, StatusCode};
use maud::{DOCTYPE, Html, html};

use crate::context::Context;
use crate::error::PageError;
use crate::response::{self, Body};
use crate::{format, widgets};
use milena_wire::model::shown;

/// A section of the navigation.
struct Section {
    label: &'static str,
    path: &'static str,
    /// The SVG path of the icon, on a 24 × 24 grid.
    icon: &'static str,
}

const fn section(label: &'static str, path: &'static str, icon: &'static str) -> Section {
    Section { label, path, icon }
}

const SCHEMAS: &str = "/schemas";
const NAVIGATION: [(&str, &[Section]); 3] = [
    (
        "Cluster",
        &[
            section("Overview", "/", "M3 12h4l3-7 4 14 3-7h4"),
            section(
                "Health",
                "/health",
                "M12 3a9 9 0 100 18 9 9 0 000-18zM8 12l3 3 5-6",
            ),
            section(
                "Topics",
                "/topics",
                "M12 3l9 5-9 5-9-5zM3 12.5l9 5 9-5M3 16.5l9 5 9-5",
            ),
            section(
                "Schemas",
                SCHEMAS,
                "M9 4H7v6l-3 2 3 2v6h2M15 4h2v6l3 2-3 2v6h-2",
            ),
            section(
                "Groups",
                "/groups",
                "M4 4h6v6H4zM14 4h6v6h-6zM4 14h6v6H4zM14 14h6v6h-6z",
            ),
            section(
                "Brokers",
                "/brokers",
                "M4 4h16v7H4zM4 13h16v7H4zM8 7.5h.01M8 16.5h.01",
            ),
        ],
    ),
    (
        "Operations",
        &[
            section(
                "Transactions",
                "/transactions",
                "M8 4H5v16h3M16 4h3v16h-3M9 12l2 2 4-4",
            ),
            section(
                "Balancing",
                "/balance",
                "M12 4v16M7 20h10M4 7h16M6 7l-3 7h6zM18 7l-3 7h6z",
            ),
            section(
                "Reassignments",
                "/reassignments",
                "M4 8h15l-4-4M20 16H5l4 4",
            ),
            section(
                "Mirrors",
                "/mirrors",
                "M12 3v18M8 7l-5 5 5 5zM16 7l5 5-5 5z",
            ),
        ],
    ),
    (
        "Security",
        &[
            section("ACLs", "/acls", "M12 3l8 3v6c0 4-3 8-8 9-5-1-8-5-8-9V6z"),
            section(
                "Users",
                "/users",
                "M12 4a4 4 0 100 8 4 4 0 000-8zM4 21c0-4 4-6 8-6s8 2 8 6",
            ),
            section("Quotas", "/quotas", "M5 19a9 9 0 1114 0M12 14l4-5"),
        ],
    ),
];

/// The confirmations that the `done` parameter selects, so that a link cannot supply its own text.
const CONFIRMATIONS: &[(&str, &str)] = &[
    ("topic-created", "Topic created."),
    ("topic-deleted", "Topic deleted."),
    (
        "topic-restored",
        "Topic restored. Its partitions get their leaders within seconds.",
    ),
    ("topic-purged", "Topic purged."),
    ("records-deleted", "Records deleted."),
    ("produced", "Record produced."),
    ("registered", "Schema registered."),
    ("first-record", "This is the first record of its partition."),
    ("last-record", "This is the last record of its partition."),
    ("reset", "Offsets reset."),
    ("aborted", "Transaction aborted."),
    ("started", "Reassignment started."),
    ("cancelled", "Reassignment cancelled."),
    ("elected", "Preferred leaders elected."),
    ("rebalance-started", "Rebalance started."),
    ("rebalance-cancelled", "Rebalance cancelled."),
    ("saved", "Changes saved."),
    ("deleted", "Deleted."),
];

/// The content of a page.
#[derive(Default)]
pub(crate) struct Page {
    title: String,
    /// The label and link of the page between the section and this page.
    parent: Option<(String, String)>,
    subtitle: Option<Html>,
    actions: Option<Html>,
    tabs: Vec<(&'static str, String)>,
    body: Html,
    is_live: bool,
}

impl Page {
    pub(crate) fn new(title: impl Into<String>, body: Html) -> Page {
        Page {
            title: title.into(),
            body,
            ..Page::default()
        }
    }

    pub(crate) fn parent(self, label: &str, link: String) -> Page {
        Page {
            parent: Some((label.to_owned(), link)),
            ..self
        }
    }

    pub(crate) fn subtitle(self, subtitle: Html) -> Page {
        Page {
            subtitle: Some(subtitle),
            ..self
        }
    }

    pub(crate) fn actions(self, actions: Html) -> Page {
        Page {
            actions: Some(actions),
            ..self
        }
    }

    pub(crate) fn tabs(self, tabs: Vec<(&'static str, String)>) -> Page {
        Page { tabs, ..self }
    }

    /// Makes the browser refresh the page periodically.
    pub(crate) fn live(self) -> Page {
        Page {
            is_live: true,
            ..self
        }
    }
}

pub(crate) fn document(title: &str, body: &Html) -> Html {
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (shown(title)) " · Milena" }
                link rel="icon" href="/assets/logo.svg";
                link rel="stylesheet" href="/assets/console.css";
                script src="/assets/console.js" {}
                script src="/assets/records.js" defer {}
            }
            body { (body) }
        }
    }
}

pub(crate) fn render(cx: &Context, page: &Page, error: Option<&PageError>) -> Response<Body> {
    let status = error.map_or(StatusCode::OK, PageError::status);
    response::html(status, frame(cx, page, error))
}

pub(crate) fn render_error(cx: &Context, error: &PageError) -> Response<Body> {
    let body = html! { section.card { div.empty role="alert" {
        p { (shown(error).up_to(2_000)) }
        @if matches!(error, PageError::Denied(_)) && cx.is_writable() {
            p { "You are acting as " (widgets::name(&cx.caller.principal)) ". An administrator can grant access with an ACL." }
        }
        a.button href=(current_section(cx).map_or("/", |section| section.path)) { "Go back" }
    } } };
    response::html(
        error.status(),
        frame(cx, &Page::new(error.title(), body), None),
    )
}

/// Finds the section of a page: `/topic/records` and `/topics` both belong to `/topics`.
fn current_section(cx: &Context) -> Option<&'static Section> {
    let stem = |path: &str| {
        path.split('/')
            .nth(1)
            .map(|first| first.trim_end_matches('s').to_owned())
    };
    let mut sections = NAVIGATION.iter().flat_map(|(_, sections)| *sections);
    sections.find(|section| stem(section.path) == stem(&cx.path))
}

fn frame(cx: &Context, page: &Page, error: Option<&PageError>) -> Html {
    let section = current_section(cx).filter(|section| {
        section.path != cx.path && (section.label != page.title || page.subtitle.is_some())
    });
    let confirmation = CONFIRMATIONS
        .iter()
        .find(|(key, _)| *key == cx.params.get("done"));
    let outdated = cx.state.activity.borrow().outdated.clone();
    let unresponsive = cx.state.activity.borrow().unresponsive.clone();
    let staleness = cx.state.activity.borrow().staleness.clone();
    let body = html! {
        a.skip href="#main" { "Skip to content" }
        (sidebar(cx))
        main #main tabindex="-1" data-live[page.is_live] {
            @if let Some(section) = section {
                nav.breadcrumbs aria-label="Breadcrumbs" {
                    a href=(section.path) { (section.label) }
                    @if let Some((label, link)) = &page.parent { a href=(link) { (widgets::name(label)) } }
                }
            }
            header.heading {
                div {
                    h1 { (widgets::name(&page.title)) }
                    @if let Some(subtitle) = &page.subtitle { p.subtitle { (subtitle) } }
                }
                @if let Some(actions) = &page.actions { div.actions { (actions) } }
            }
            @if !page.tabs.is_empty() {
                nav.tabs aria-label="Views" { @for (label, link) in &page.tabs {
                    @let is_current = link.split('?').next() == Some(&cx.path);
                    a href=(link) aria-current=[is_current.then_some("page")] { (label) }
                } }
            }
            @if let Some(error) = error {
                (widgets::error_notice(error))
            } @else if let Some((_, text)) = confirmation {
                p.notice.good role="status" { (text) }
            }
            @if let Some(reason) = &staleness {
                p.notice.bad { (format::sentence(reason)) " This page shows its last known state. " a href="/health" { "Health" } }
            }
            @if page.is_live && !unresponsive.is_empty() {
                p.notice.warn {
                    "No response from " (format::numbered("broker", &unresponsive)) ". Rates, sizes and lag may be incomplete."
                }
            }
            @if page.is_live && !outdated.is_empty() {
                p.notice.plain { "Rates, sizes and lag omit " (format::numbered("broker", &outdated)) ", whose release is older." }
            }
            (page.body)
        }
    };
    document(&page.title, &body)
}

fn sidebar(cx: &Context) -> Html {
    let current = current_section(cx).map(|section| section.path);
    html! { aside.sidebar {
        a.brand href="/" { img src="/assets/logo.svg" alt="" width="28" height="28"; "Milena" }
        nav aria-label="Sections" { @for (heading, sections) in NAVIGATION {
            p { (heading) }
            @for section in sections.iter().filter(|it| it.path != SCHEMAS || cx.state.settings.has_registry) {
                a href=(section.path) aria-current=[(current == Some(section.path)).then_some("page")] {
                    (widgets::icon(section.icon)) (section.label)
                }
            }
        } }
        footer {
            div.identity {
                @if cx.session.is_some() { strong { (widgets::name(&cx.caller.principal.name)) } }
                span { "Node " (cx.state.settings.node_id) @if !cx.is_writable() { " · read-only" } }
            }
            @if cx.session.is_some() {
                form method="post" action="/logout" { button.small { "Sign out" } }
            }
            button.small #theme type="button" aria-label="Switch between light and dark" title="Switch between light and dark" {
                (widgets::icon("M20 14a8 8 0 11-10-10 7 7 0 0010 10z"))
            }
        }
    } }
}
