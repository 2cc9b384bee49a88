//! The subjects of the schema registry, their versions, and the differences between those.

use maud::{Html, html};

use crate::context::Context;
use crate::error::{PageError, Result};
use crate::format;
use crate::layout::Page;
use crate::params::link;
use crate::record_text::visible;
use crate::registry::client;
use crate::widgets::{self, Tone, badge, field, name, table};
use milena_registry::client::{Schema, optional, parse_id};
use milena_wire::model::{shown, truncate_utf8};

const SHOWN_BYTES_MAX: usize = 256 << 10;
const LISTED_VERSIONS_MAX: usize = 1_000;

pub(super) fn version_url(path: &str, subject: &str, version: i32) -> String {
    link(
        path,
        &[("subject", subject), ("version", &version.to_string())],
    )
}

pub(crate) async fn list(cx: &Context) -> Result<Page> {
    let registry = client(cx)?;
    // The list of all subjects can be large.
    let _permit = cx.state.scans.acquire().await;
    let matches = widgets::search_filter(cx);
    let mut subjects = registry.subjects(cx.params.has("deleted")).await?;
    subjects.retain(|it| matches(it));
    let (page, pager) = widgets::paginate(cx, &subjects);
    let rows = html! { @for subject in page { tr {
        td.wrap { a href=(link("/schema", &[("subject", subject)])) { (name(subject)) } }
        @match optional(registry.version(subject, None).await) {
            Ok(Some(latest)) => {
                td { (latest.kind().name()) }
                td.number { (latest.version.unwrap_or_default()) }
                td.number { (latest.id.unwrap_or_default()) }
            },
            Ok(None) => td colspan="3" { (badge(Tone::Plain, "Deleted")) },
            Err(error) => td.wrap.muted colspan="3" { (name(error)) },
        }
    } } };
    let deleted = html! { label.check { input type="checkbox" name="deleted" checked[cx.params.has("deleted")]; "Show deleted" } };
    let body = html! { section.card {
        (widgets::search(cx, "Search subjects", &[], &deleted))
        @if !subjects.is_empty() { (table(&["Subject", "Format", "#Latest version", "#Id"], &rows)) (pager) }
        @else if cx.params.has("q") { (widgets::no_match()) }
        @else { (widgets::empty("No schemas", &html! { "Serializers register their schemas. To add one yourself, run " code { "milena schemas register FILE --subject TOPIC-value" } "." })) }
    } };
    let actions = html! { a.button href=(link("/schema/register", &[])) { "New schema" } };
    Ok(Page::new("Schemas", body)
        .subtitle(settings(cx, "").await?)
        .actions(actions))
}

async fn settings(cx: &Context, subject: &str) -> Result<Html> {
    let [level, mode] = client(cx)?.settings(subject).await?;
    Ok(html! { "Compatibility " (name(level)) " · mode " (name(mode)) })
}

/// The version that a request selects, by its number or by a record's schema id.
struct Selected {
    subject: String,
    number: i32,
    schema: Schema,
    all: Vec<i32>,
    live: Vec<i32>,
}

impl Selected {
    async fn load(cx: &Context) -> Result<Selected> {
        let registry = client(cx)?;
        let mut subject = cx.params.required("subject")?.to_owned();
        let mut number = cx.params.optional_number("version")?;
        if let Some(id) = parse_id(cx.params.get("id")) {
            let found = registry.locate(id, &subject).await?;
            let found = found
                .ok_or_else(|| PageError::NotFound(format!("The registry has no schema {id}.")))?;
            subject = found.0;
            number = Some(found.1);
        }
        let all = registry.versions(&subject, true).await?;
        let live = optional(registry.versions(&subject, false).await)?.unwrap_or_default();
        let number = number.or(live.last().or(all.last()).copied()).unwrap_or(1);
        Ok(Selected {
            schema: registry.version(&subject, Some(number)).await?,
            subject,
            number,
            all,
            live,
        })
    }

    /// Offers the versions around the selected one.
    fn selector(&self, cx: &Context, parameter: &str, label: &str, selected: i32) -> Html {
        let start = self
            .all
            .partition_point(|it| *it < selected)
            .saturating_sub(LISTED_VERSIONS_MAX / 2);
        let options = self.all[start..]
            .iter()
            .take(LISTED_VERSIONS_MAX)
            .rev()
            .map(|number| {
                let state = if self.live.binary_search(number).is_ok() {
                    ""
                } else {
                    " (deleted)"
                };
                (number.to_string(), format!("{number}{state}"))
            });
        field(cx, parameter, label)
            .initial(&selected.to_string())
            .select(options)
    }

    fn toolbar(&self, cx: &Context, earlier: Option<i32>) -> Html {
        html! { form.toolbar {
            input type="hidden" name="subject" value=(self.subject);
            (self.selector(cx, "version", "Version", self.number))
            @if let Some(earlier) = earlier { (self.selector(cx, "since", "Compared with", earlier)) }
            button { "Show" }
        } }
    }

    async fn page(&self, cx: &Context, body: Html) -> Result<Page> {
        let tabs = [("Schema", "/schema"), ("Changes", "/schema/changes")];
        let subtitle = html! {
            (self.schema.kind().name()) " · version " (self.number) " · id " (self.schema.id.unwrap_or_default())
            " · " (settings(cx, &self.subject).await?)
        };
        let actions = html! { a.button href=(link("/schema/register", &[("subject", &self.subject)])) { "New version" } };
        Ok(Page::new(&self.subject, body)
            .subtitle(subtitle)
            .actions(actions)
            .tabs(
                tabs.map(|(label, path)| (label, version_url(path, &self.subject, self.number)))
                    .into(),
            ))
    }
}

fn listing(text: &str, is_diff: bool) -> Html {
    html! {
        pre tabindex="0" { @for line in visible(&truncate_utf8(text, SHOWN_BYTES_MAX).replace("\r\n", "\n")).split_inclusive('\n') {
            @match line.chars().next().filter(|_| is_diff) {
                Some('+') => ins.good { (line) },
                Some('-') => del.bad { (line) },
                Some('@') => span.muted { (line) },
                _ => (line),
            }
        } }
        @if text.len() > SHOWN_BYTES_MAX {
            p.notice.plain { "Only the first " (format::bytes(SHOWN_BYTES_MAX as u64)) " are shown. " code { "milena schemas" } " prints all." }
        }
    }
}

pub(super) async fn warnings(cx: &Context, subject: &str, schema: &Schema) -> Result<Html> {
    let registry = client(cx)?;
    let warnings = Box::pin(registry.warnings(subject, schema)).await;
    Ok(
        html! { @for warning in warnings { p.notice.warn { "Warning: " (shown(warning).up_to(2_000)) "." } } },
    )
}

pub(crate) async fn version(cx: &Context) -> Result<Page> {
    let _permit = cx.state.scans.acquire().await;
    let selected = Selected::load(cx).await?;
    let references = selected.schema.references_from(&selected.subject);
    let rows = html! { @for it in &references { tr {
        td.wrap { (name(&it.name)) }
        td.wrap { a href=(version_url("/schema", &it.subject, it.version)) { (name(&it.subject)) } }
        td.number { (it.version) }
    } } };
    let contract = selected.schema.contract();
    let body = html! {
        (warnings(cx, &selected.subject, &selected.schema).await?)
        section.card { (selected.toolbar(cx, None)) (listing(&selected.schema.text(), false)) }
        @if !references.is_empty() { (widgets::card("References", &table(&["Name", "Subject", "#Version"], &rows))) }
        @if !contract.is_empty() { (widgets::card("Metadata and rules", &listing(&contract, false))) }
    };
    selected.page(cx, body).await
}

pub(crate) async fn changes(cx: &Context) -> Result<Page> {
    let _permit = cx.state.scans.acquire().await;
    let selected = Selected::load(cx).await?;
    let previous = |all: &[i32]| all.iter().copied().rfind(|it| *it < selected.number);
    let earlier = cx
        .params
        .optional_number("since")?
        .or(previous(&selected.live))
        .or(previous(&selected.all));
    let body = html! { section.card {
        (selected.toolbar(cx, earlier))
        @if earlier.is_some() {
            @let changes = selected.schema.changes_since(&client(cx)?.version(&selected.subject, earlier).await?);
            @if changes.is_empty() { (widgets::empty("No changes", &html! { "Both versions have the same schema." })) }
            @else { (listing(&changes, true)) }
        } @else {
            (widgets::empty("Nothing to compare", &html! { "This is the first version of the subject." }))
        }
    } };
    selected.page(cx, body).await
}
