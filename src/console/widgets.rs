//! The components that pages are made of.

use std::fmt::Display;

use maud::{Html, html};

use crate::context::Context;
use crate::error::PageError;
use crate::format;
use crate::params::link;
use milena_client::Each;
use milena_toolkit::text_search::TextSearch;
use milena_wire::model::{BrokerId, TopicPartition, shown};

const PAGE_ROWS: usize = 50;

/// The colour of a badge.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Tone {
    Bad,
    Warn,
    Good,
    Plain,
}

impl Tone {
    pub(crate) fn class(self) -> &'static str {
        match self {
            Tone::Bad => "bad",
            Tone::Warn => "warn",
            Tone::Good => "good",
            Tone::Plain => "plain",
        }
    }
}

/// Shows text that a client chose: truncated, with invisible characters escaped, and isolated from
/// the direction of the surrounding text.
pub(crate) fn name(text: impl Display) -> Html {
    html! { bdi { (shown(text)) } }
}

pub(crate) fn icon(path: &str) -> Html {
    html! { svg.icon viewBox="0 0 24 24" aria-hidden="true" { path d=(path) {} } }
}

pub(crate) fn badge(tone: Tone, text: impl Display) -> Html {
    html! { span class={ "badge " (tone.class()) } { (shown(text)) } }
}

/// Shows the state of a group or transaction.
pub(crate) fn state(state: &str) -> Html {
    let tone = match state {
        "Stable" | "CompleteCommit" => Tone::Good,
        "Empty" | "Dead" | "CompleteAbort" => Tone::Plain,
        _ => Tone::Warn,
    };
    badge(tone, state)
}

pub(crate) fn topic_link(topic: &str) -> Html {
    html! { a href=(link("/topic", &[("topic", topic)])) { (name(topic)) } }
}

pub(crate) fn group_link(group: &str) -> Html {
    html! { a href=(link("/group", &[("group", group)])) { (name(group)) } }
}

pub(crate) fn partition_url(path: &str, partition: &TopicPartition) -> String {
    link(
        path,
        &[
            ("topic", &partition.topic),
            ("partition", &partition.partition.to_string()),
        ],
    )
}

pub(crate) fn stat(label: &str, value: impl Display, detail: impl Display) -> Html {
    html! { div.card.stat { dt { (label) } dd { strong { (value) } span { (shown(detail)) } } } }
}

/// A table. A heading that starts with `#` belongs to a right-aligned column of numbers.
pub(crate) fn table(headings: &[&str], rows: &Html) -> Html {
    html! { div.scroll tabindex="0" { table {
        thead { tr { @for heading in headings {
            th.number[heading.starts_with('#')] scope="col" { (heading.trim_start_matches('#')) }
        } } }
        tbody { (rows) }
    } } }
}

pub(crate) fn card(title: &str, body: &Html) -> Html {
    html! { section.card { header { h2 { (title) } } (body) } }
}

pub(crate) fn empty(title: &str, help: &Html) -> Html {
    html! { div.empty { h3 { (title) } p { (help) } } }
}

pub(crate) fn no_match() -> Html {
    empty(
        "Nothing matches your search",
        &html! { "Try a shorter search text." },
    )
}

pub(crate) fn error_notice(error: &PageError) -> Html {
    html! { p.notice.bad role="alert" { strong { (error.title()) ". " } (shown(error).up_to(2_000)) } }
}

/// Merges the lists that the brokers returned, with a notice for each broker that failed.
pub(crate) fn merge<T>(lists: Each<BrokerId, Vec<T>>) -> (Vec<T>, Html) {
    let notices = html! { @for (broker, list) in &lists { @if let Err(error) = list {
        p.notice.warn { "This list is incomplete. Broker " (broker) " did not respond: " (shown(error)) }
    } } };
    (lists.into_values().flatten().flatten().collect(), notices)
}

/// A search form that keeps the parameters in `keep`.
pub(crate) fn search(cx: &Context, label: &str, keep: &[&str], more: &Html) -> Html {
    html! { form.toolbar role="search" {
        (hidden(cx, keep))
        input type="search" name="q" value=(cx.params.get("q")) placeholder=(label) aria-label=(label);
        (more)
        button { "Search" }
    } }
}

/// Returns a case-insensitive test for the text of the search form.
pub(crate) fn search_filter(cx: &Context) -> impl Fn(&str) -> bool + use<> {
    let search = TextSearch::new(cx.params.get("q").trim());
    move |text| search.is_in(text.as_bytes())
}

/// Returns the items of the requested page, and the links to the other pages.
pub(crate) fn paginate<'a, T>(cx: &Context, items: &'a [T]) -> (&'a [T], Html) {
    let pages = items.len().div_ceil(PAGE_ROWS).max(1);
    let page = cx.params.get("page").parse().unwrap_or(1).clamp(1, pages);
    let start = (page - 1) * PAGE_ROWS;
    let end = items.len().min(start + PAGE_ROWS);
    let to = |page: usize| cx.link_with(&[("page", &page.to_string())]);
    let pager = html! { @if pages > 1 { nav.pager aria-label="Pages" {
        span { (format::count(start + 1)) "–" (format::count(end)) " of " (format::count(items.len())) }
        @if page > 1 { a.button.small rel="prev" href=(to(page - 1)) { "Previous" } }
        @if page < pages { a.button.small rel="next" href=(to(page + 1)) { "Next" } }
    } } };
    (&items[start..end], pager)
}

pub(crate) fn hidden(cx: &Context, names: &[&str]) -> Html {
    html! { @for name in names { input type="hidden" name=(name) value=(cx.params.get(name)); } }
}

/// A labelled form control. It shows the submitted value again after an error.
pub(crate) struct Field<'a> {
    name: &'a str,
    label: &'a str,
    value: &'a str,
    hint: &'a str,
    example: Option<&'a str>,
    is_required: bool,
}

pub(crate) fn field<'a>(cx: &'a Context, name: &'a str, label: &'a str) -> Field<'a> {
    Field {
        name,
        label,
        value: cx.params.get(name),
        hint: "",
        example: None,
        is_required: false,
    }
}

/// The input of the parameter `time`.
pub(crate) fn time_field(cx: &Context) -> Html {
    field(cx, "time", "Time (UTC) or age")
        .example("2026-01-31 12:00, or 2h")
        .input("text")
}

impl<'a> Field<'a> {
    pub(crate) fn hint(self, hint: &'a str) -> Self {
        Field { hint, ..self }
    }

    /// Sets the placeholder of an input.
    pub(crate) fn example(self, example: &'a str) -> Self {
        Field {
            example: Some(example),
            ..self
        }
    }

    pub(crate) fn required(self) -> Self {
        Field {
            is_required: true,
            ..self
        }
    }

    /// Sets the value to show if none was submitted.
    pub(crate) fn initial(self, value: &'a str) -> Self {
        if self.value.is_empty() {
            Field { value, ..self }
        } else {
            self
        }
    }

    /// Renders an `input` of the given type. A password is never sent back.
    pub(crate) fn input(self, kind: &str) -> Html {
        let is_password = kind == "password";
        self.labelled(&html! {
            input #(self.name) type=(kind) name=(self.name) value=[(!is_password).then_some(self.value)]
                required[self.is_required] placeholder=[self.example]
                autocomplete=(if is_password { "new-password" } else { "off" })
                autocapitalize="off" spellcheck="false" aria-describedby=[self.hint_id()];
        })
    }

    pub(crate) fn text_area(self, rows: u8) -> Html {
        // HTML drops the first line break of a text area.
        self.labelled(&html! {
            textarea #(self.name) name=(self.name) rows=(rows) spellcheck="false" aria-describedby=[self.hint_id()] { "\n" (self.value) }
        })
    }

    /// Renders a `select` from pairs of value and label.
    pub(crate) fn select<V: AsRef<str>>(self, options: impl IntoIterator<Item = (V, V)>) -> Html {
        self.labelled(&html! { select #(self.name) name=(self.name) aria-describedby=[self.hint_id()] {
            @for (value, label) in options {
                option value=(value.as_ref()) selected[value.as_ref() == self.value] { (label.as_ref()) }
            }
        } })
    }

    fn hint_id(&self) -> Option<String> {
        (!self.hint.is_empty()).then(|| format!("{}-hint", self.name))
    }

    fn labelled(&self, control: &Html) -> Html {
        html! { div.field data-field=(self.name) {
            label for=(self.name) { (self.label) }
            (control)
            @if let Some(id) = self.hint_id() { small #(id) { (self.hint) } }
        } }
    }
}

/// A form that posts to the current page.
pub(crate) fn form(fields: &Html, submit: &str, cancel: &str) -> Html {
    post_form(fields, submit, "primary", cancel)
}

/// A form that asks the user to confirm a destructive change.
pub(crate) fn confirmation(fields: &Html, submit: &str, cancel: &str) -> Html {
    post_form(fields, submit, "danger", cancel)
}

fn post_form(fields: &Html, submit: &str, class: &str, cancel: &str) -> Html {
    html! { form.card.form method="post" {
        (fields)
        div.actions { button class=(class) { (submit) } a.button href=(cancel) { "Cancel" } }
    } }
}

/// The control of a search form that selects the order of a list.
pub(crate) fn sort_select(cx: &Context, orders: &[(&str, &str)]) -> Html {
    html! { select name="sort" aria-label="Order" { @for (value, label) in orders {
        option value=(value) selected[*value == cx.params.get("sort")] { "Sort by " (label) }
    } } }
}
