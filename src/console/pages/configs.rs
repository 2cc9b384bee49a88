//! The configuration of topics and brokers, with the source of each value.

use std::collections::BTreeMap;

use maud::{Html, html};

use super::topics::{subpage, tabbed, url};
use crate::context::Context;
use crate::error::{PageError, Result, single};
use crate::layout::Page;
use crate::params::link;
use crate::units;
use crate::widgets::{self, Tone, badge, field, table};
use milena_client::{AlterConfigOp, ConfigEntry, ConfigResource, ConfigResourceType, ConfigSource};
use milena_security::acl::{AclOperation, ResourceType};
use milena_wire::model::shown;

async fn describe(cx: &Context, kind: ConfigResourceType, name: &str) -> Result<Vec<ConfigEntry>> {
    single(
        cx.admin()?
            .describe_configs(vec![ConfigResource::new(kind, name)])
            .await?,
    )
}

pub(crate) async fn of_topic(cx: &Context) -> Result<Page> {
    let topic = cx.topic().await?;
    let is_editable = cx.offers(AclOperation::AlterConfigs, ResourceType::Topic, &topic.name);
    let body = match describe(cx, ConfigResourceType::Topic, &topic.name).await {
        Ok(entries) => listing(cx, entries, "topic", is_editable),
        Err(error) => widgets::error_notice(&error),
    };
    Ok(tabbed(cx, &topic, body))
}

pub(crate) async fn of_broker(cx: &Context) -> Result<Page> {
    let id: i32 = cx.params.number("broker")?;
    let entries = describe(cx, ConfigResourceType::Broker, &id.to_string()).await?;
    let page = Page::new(
        format!("Broker {id}"),
        listing(cx, entries, "broker", false),
    );
    Ok(page.subtitle(html! { "Configuration" }))
}

fn listing(cx: &Context, mut entries: Vec<ConfigEntry>, subject: &str, is_editable: bool) -> Html {
    let matches = widgets::search_filter(cx);
    entries.retain(|entry| matches(&entry.name));
    entries.sort_by(|a, b| (a.source, &a.name).cmp(&(b.source, &b.name)));
    let (page, pager) = widgets::paginate(cx, &entries);
    let rows = html! { @for entry in page { tr {
        td.wrap { code { (shown(&entry.name)) } }
        td.wrap { (value(entry)) }
        td { (source(entry.source)) }
        td.links { @if is_editable && !entry.is_read_only {
            a href=(link("/topic/configs/edit", &[("topic", cx.params.get("topic")), ("config", &entry.name)]))
                aria-label={ "Edit " (entry.name) } { "Edit" }
        } }
    } } };
    html! { section.card {
        (widgets::search(cx, "Search keys", &[subject], &html! {}))
        @if entries.is_empty() { (widgets::no_match()) } @else { (table(&["Key", "Value", "Source", ""], &rows)) (pager) }
    } }
}

fn value(entry: &ConfigEntry) -> Html {
    html! { @match entry.value.as_deref() {
        _ if entry.is_sensitive => span.muted { "hidden" },
        None | Some("") => span.muted { "–" },
        Some(value) => {
            code { (shown(value).up_to(2_000)) }
            @if let Some(readable) = units::describe(&entry.name, value) { " " span.muted { "(" (readable) ")" } }
        },
    } }
}

fn source(source: ConfigSource) -> Html {
    let label = match source {
        ConfigSource::DefaultConfig => return html! { span.muted { "Default" } },
        ConfigSource::DynamicTopicConfig => "Topic",
        ConfigSource::DynamicBrokerConfig => "Broker, dynamic",
        ConfigSource::DynamicDefaultBrokerConfig => "Cluster, dynamic",
        ConfigSource::StaticBrokerConfig => "Broker, static",
        other => return badge(Tone::Plain, other),
    };
    badge(Tone::Plain, label)
}

pub(crate) async fn edit_form(cx: &Context) -> Result<Page> {
    let key = cx.params.required("config")?;
    let entries = describe(cx, ConfigResourceType::Topic, cx.params.required("topic")?).await?;
    let entry = entries.iter().find(|entry| entry.name == key);
    let entry =
        entry.ok_or_else(|| PageError::NotFound(format!("Topics have no key {}.", shown(key))))?;
    let fields = html! {
        p { "Current value: " (value(entry)) " " (source(entry.source)) }
        (field(cx, "value", key).initial(entry.value.as_deref().unwrap_or_default()).hint(milena_toolkit::units::hint(key)).input("text"))
        @if entry.source == ConfigSource::DynamicTopicConfig {
            label.check { input type="checkbox" name="inherit"; "Remove this setting and use the broker's value" }
        }
        @if key.contains("retention") || key == "cleanup.policy" {
            p.notice.warn { "Changing this key can permanently delete existing records." }
        }
    };
    Ok(subpage(
        cx,
        "Edit configuration",
        widgets::form(&fields, "Save", &url(cx, "/topic/configs")),
    ))
}

pub(crate) async fn edit(cx: &Context) -> Result<String> {
    let topic = cx.params.required("topic")?;
    let key = cx.params.required("config")?;
    // AlterConfigs implies DescribeConfigs, and topics have no secret keys.
    let entries = describe(cx, ConfigResourceType::Topic, topic)
        .await
        .unwrap_or_default();
    if let Some(entry) = entries.into_iter().find(|entry| entry.name == key) {
        cx.audit("from", entry.value.unwrap_or_default());
    }
    let operation = if cx.params.has("inherit") {
        cx.audit("to", "the broker's value");
        AlterConfigOp::Delete
    } else {
        let input = cx.params.get("value");
        let value = milena_toolkit::units::parse(key, input);
        cx.audit("to", value.as_deref().unwrap_or(input));
        AlterConfigOp::Set(value?)
    };
    let change = BTreeMap::from([(key.to_owned(), operation)]);
    let changes = BTreeMap::from([(
        ConfigResource::new(ConfigResourceType::Topic, topic),
        change,
    )]);
    single(
        cx.admin()?
            .incremental_alter_configs(changes, false)
            .await?,
    )?;
    Ok(link(
        "/topic/configs",
        &[("topic", topic), ("done", "saved")],
    ))
}
