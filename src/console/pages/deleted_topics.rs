//! The deleted topics that can be restored, and the forms that restore and purge one.

use maud::{Html, html};

use super::health::check_permission;
use crate::context::Context;
use crate::error::{PageError, Result};
use crate::format;
use crate::layout::Page;
use crate::params::link;
use crate::widgets::{self, field, table};
use milena_client::deleted_topics::{Concern, concerns, describe_copies, size_bytes, tiered_bytes};
use milena_security::acl::AclOperation;
use milena_wire::model::deleted_topics::{DeletedTopic, Undeletion};

const LIST: &str = "/topics/deleted";

pub(crate) async fn list(cx: &Context) -> Result<Page> {
    check_permission(cx)?;
    let matches = widgets::search_filter(cx);
    let mut topics = cx.admin()?.list_deleted_topics(None).await?;
    topics.retain(|topic| matches(&topic.name));
    let (page, pager) = widgets::paginate(cx, &topics);
    let may_change = cx.offers_on_cluster(AclOperation::Alter);
    let rows = html! { @for topic in page {
        @let id = topic.id.to_string();
        @let to = |path| link(path, &[("topic", &topic.name), ("id", &id)]);
        tr {
            td.wrap title={ "Topic id " (id) } { (widgets::name(&topic.name)) }
            td.number { (format::count(topic.partitions.len())) }
            td.number { (size_bytes(topic).map_or("Unknown".to_owned(), format::bytes)) }
            td.number { @if tiered_bytes(topic) == 0 { "–" } @else { (format::bytes(tiered_bytes(topic))) } }
            td { (format::time(topic.deleted_at)) }
            td { (format::time(topic.expires_at)) }
            td { (describe_copies(topic)) }
            td { @if may_change {
                a href=(to("/topics/deleted/restore")) { "Restore" } " · "
                a.destructive href=(to("/topics/deleted/purge")) { "Purge" }
            } }
        }
    } };
    let headings = [
        "Topic",
        "#Partitions",
        "#Size",
        "#Tiered",
        "Deleted (UTC)",
        "Expires (UTC)",
        "Intact copies",
        "",
    ];
    let body = html! { section.card {
        (widgets::search(cx, "Search deleted topics", &[], &html! {}))
        @if !topics.is_empty() { (table(&headings, &rows)) (pager) }
        @else if cx.params.has("q") { (widgets::no_match()) } @else {
            (widgets::empty("No deleted topics", &html! { "A deleted topic is listed here for as long as it can be restored: " code { "milena.deleted.retention.ms" } ", which is a day by default." }))
        }
    } };
    Ok(Page::new("Deleted topics", body)
        .subtitle(html! { (format::plural(topics.len(), "topic")) }))
}

async fn chosen(cx: &Context) -> Result<DeletedTopic> {
    let name = cx.params.required("topic")?.to_owned();
    let id = cx.params.required("id")?;
    let mut topics = cx
        .admin()?
        .list_deleted_topics(Some(name))
        .await?
        .into_iter();
    topics
        .find(|topic| topic.id.to_string() == id)
        .ok_or_else(|| {
            PageError::NotFound(
                "This topic has been restored or purged, or has expired.".to_owned(),
            )
        })
}

fn summary(topic: &DeletedTopic) -> Html {
    html! {
        strong { (topic.name) } ", which was deleted at " (format::time(topic.deleted_at)) " UTC with "
        (format::plural(topic.partitions.len(), "partition"))
    }
}

fn has_severe(concerns: &[Concern]) -> bool {
    concerns.iter().any(|concern| concern.is_severe)
}

pub(crate) async fn restore_form(cx: &Context) -> Result<Page> {
    let topic = chosen(cx).await?;
    let is_taken = cx.describe_topic(&topic.name).await.is_ok();
    let name = if is_taken {
        format!("{}-restored", topic.name)
    } else {
        topic.name.clone()
    };
    let configs = cx.params.topic_configs("configs").unwrap_or_default();
    let concerns = concerns(&topic, &configs, cx.now());
    let hint = if is_taken {
        "Another topic has taken the old name. Two topics are never merged."
    } else {
        "The old name, or any other that is free."
    };
    let fields = html! {
        p { "This restores " (summary(&topic)) ". Its records, settings and group offsets return." }
        @for concern in &concerns { p.notice.warn { (format::sentence(&concern.message)) } }
        (field(cx, "name", "Name").hint(hint).initial(&name).required().input("text"))
        (field(cx, "configs", "Changed configuration").hint("Optional. One per line, such as retention.ms=30 days.").text_area(2))
        @if has_severe(&concerns) { label.check { input type="checkbox" name="force"; "Restore it despite the loss of records" } }
    };
    Ok(Page::new(
        "Restore topic",
        widgets::form(&fields, "Restore topic", LIST),
    ))
}

pub(crate) async fn restore(cx: &Context) -> Result<String> {
    let topic = chosen(cx).await?;
    let name = cx.params.required("name")?.trim().to_owned();
    let configs = cx.params.topic_configs("configs")?;
    super::topic_changes::audit_configs(cx, &configs);
    if has_severe(&concerns(&topic, &configs, cx.now())) && !cx.params.has("force") {
        return Err(PageError::invalid(
            "Records would be lost, so the topic was not restored. Change its configuration, or accept the loss.",
        ));
    }
    let location = link("/topic", &[("topic", &name), ("done", "topic-restored")]);
    cx.admin()?
        .undelete_topic(Undeletion {
            validate_only: false,
            id: topic.id,
            name,
            configs,
        })
        .await?;
    Ok(location)
}

pub(crate) async fn purge_form(cx: &Context) -> Result<Page> {
    let topic = chosen(cx).await?;
    let fields = html! {
        p { "This erases the records of " (summary(&topic)) ". It cannot be restored afterwards." }
        (field(cx, "confirm", "Type the topic's name to confirm").required().input("text"))
    };
    Ok(Page::new(
        "Purge topic",
        widgets::confirmation(&fields, "Purge topic", LIST),
    ))
}

pub(crate) async fn purge(cx: &Context) -> Result<String> {
    super::topic_changes::confirmed_name(cx)?;
    cx.admin()?.purge_topic(chosen(cx).await?.id).await?;
    Ok(format!("{LIST}?done=topic-purged"))
}
