//! The progress of mirrors. Changing one needs the source's credentials or ends a migration, so that
//! is left to the command.

use maud::{Html, html};

use crate::context::Context;
use crate::error::Result;
use crate::format;
use crate::layout::Page;
use crate::widgets::{self, Tone, badge, name, stat, table};
use milena_wire::model::mirror::{Fate, Inventory, MirrorStatus, Operation, TopicStatus, Totals};
use milena_wire::model::{ShortDuration, shown};

const UNKNOWN: &str = "Unknown";
const TEXT_BYTES_MAX: usize = 2_000;

pub(crate) async fn list(cx: &Context) -> Result<Page> {
    let describe = Operation::Describe { mirror: None };
    let mirrors = cx.admin()?.mirror(describe).await?.mirrors;
    let help = html! {
        "A mirror copies topics from another Kafka cluster with equal offsets. Create one with "
        code { "milena mirrors --create" } "."
    };
    let body = html! {
        @if mirrors.is_empty() { (widgets::empty("No mirrors", &help)) }
        @for mirror in &mirrors { (mirror_section(cx, mirror)) }
    };
    Ok(Page::new("Mirrors", body).live())
}

fn or_unknown(text: Option<String>) -> String {
    text.unwrap_or_else(|| UNKNOWN.to_owned())
}

fn duration(ms: Option<u64>) -> String {
    or_unknown(ms.map(|ms| ShortDuration(i64::try_from(ms).unwrap_or(i64::MAX)).to_string()))
}

fn mirror_section(cx: &Context, mirror: &MirrorStatus) -> Html {
    let totals = mirror.totals();
    let source = mirror
        .properties
        .get("bootstrap.servers")
        .unwrap_or_default();
    let left_ms = mirror.seconds_left.map(|it| it.saturating_mul(1_000));
    let mut topics: Vec<_> = mirror.topics.iter().collect();
    topics.sort_by_key(|topic| (!needs_attention(topic), &topic.name));
    let (page, pages) = widgets::paginate(cx, &topics);
    let rows = html! { @for topic in page { (topic_row(topic)) } };
    let headings = [
        "Topic",
        "State",
        "#Partitions",
        "#Copied",
        "#Lag",
        "#Behind",
        "Error",
    ];
    html! {
        h2 { (name(&mirror.name)) " from " (name(source)) }
        @for note in &mirror.notes { p.notice.warn { (format::sentence(&shown(note).up_to(TEXT_BYTES_MAX).to_string())) } }
        @if topics.iter().any(|it| is_copying(it)) { dl.stats {
            (stat("Copied", or_unknown(totals.percent().map(|it| format!("{it}%"))), format::plural(topics.len(), "topic")))
            (stat("Lag", or_unknown(totals.lag.map(format::count)), "records"))
            (stat("Behind", duration(totals.lag_ms), "in the slowest partition"))
            (stat("Time left", duration(left_ms), format_args!("at {}/s", format::bytes(mirror.bytes_per_second))))
        } }
        (widgets::card("Topics", &html! { (table(&headings, &rows)) (pages) }))
        (widgets::card("Inventory of the source", &inventory(mirror.inventory.as_ref())))
    }
}

fn inventory(inventory: Option<&Inventory>) -> Html {
    let Some(inventory) = inventory else {
        let help =
            html! { "It is taken once the mirror has been started, while the source responds." };
        return widgets::empty("No inventory", &help);
    };
    let rows = html! { @for entry in &inventory.entries { tr {
        @let tone = match entry.fate {
            Fate::LeftBehind => Tone::Warn,
            Fate::Excluded => Tone::Plain,
            Fate::Copied => Tone::Good,
        };
        td { (badge(tone, format::sentence(entry.fate.label()).trim_end_matches('.'))) }
        td { (entry.amount()) }
        td.wrap { (entry.listed_names()) }
        td.wrap { (shown(&entry.reason).up_to(TEXT_BYTES_MAX)) }
    } } };
    html! {
        @for text in inventory.unknown.iter().chain(&inventory.warnings) {
            p.notice.warn { (format::sentence(&shown(text).up_to(TEXT_BYTES_MAX).to_string())) }
        }
        (table(&["State", "Items", "Names", "Reason"], &rows))
        p.muted { "As of " (inventory.time.to_utc_text()) }
    }
}

fn is_copying(topic: &TopicStatus) -> bool {
    topic.partitions.iter().any(|it| it.state.is_copy())
}

fn needs_attention(topic: &TopicStatus) -> bool {
    matches!(topic.label(), "failed" | "stalled")
}

fn topic_row(topic: &TopicStatus) -> Html {
    let totals = Totals::of(&topic.partitions);
    let tone = match topic.label() {
        _ if needs_attention(topic) => Tone::Bad,
        "mirroring" => Tone::Good,
        "promoted" => Tone::Plain,
        _ => Tone::Warn,
    };
    let mut numbered = topic.partitions.iter().enumerate();
    let error = numbered.find_map(|(index, it)| Some((index, it.error()?)));
    html! { tr {
        td.wrap { (widgets::topic_link(&topic.name)) }
        td { (badge(tone, format::sentence(topic.label()).trim_end_matches('.'))) }
        td.number { (format::count(topic.partitions.len())) }
        @if is_copying(topic) {
            td.number { (or_unknown(totals.percent().map(|it| format!("{it}%")))) }
            td.number { (or_unknown(totals.lag.map(format::count))) }
            td.number { (duration(totals.lag_ms)) }
        } @else { td.number { "–" } td.number { "–" } td.number { "–" } }
        td.wrap { @if let Some((index, error)) = error { "Partition " (index) ": " (shown(&error).up_to(TEXT_BYTES_MAX)) } }
    } }
}
