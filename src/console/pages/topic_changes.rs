//! Creating and deleting topics, adding partitions and deleting records.

use std::collections::BTreeMap;

use maud::html;

use super::topics::{partition_options, subpage, url};
use crate::context::Context;
use crate::error::{PageError, Result, all_applied, single};
use crate::format;
use crate::layout::Page;
use crate::params::link;
use crate::widgets::{self, field};
use milena_client::{NewPartitions, NewTopic};
use milena_wire::CollectTree as _;
use milena_wire::model::{Offset, TopicPartition};

/// The offset that DeleteRecords interprets as the high watermark.
const HIGH_WATERMARK: i64 = -1;

fn done(cx: &Context, confirmation: &str) -> String {
    link(
        "/topic",
        &[
            ("topic", cx.params.get("topic").trim()),
            ("done", confirmation),
        ],
    )
}

pub(crate) fn create_form(cx: &Context) -> Page {
    let fields = html! {
        (field(cx, "topic", "Name").hint("Letters, digits, dots, underscores and hyphens.").required().input("text"))
        div.row {
            (field(cx, "partitions", "Partitions").hint("Leave empty for the broker's default.").input("number"))
            (field(cx, "replicas", "Replication factor").hint("Leave empty for the broker's default.").input("number"))
        }
        (field(cx, "configs", "Configuration").hint("Optional. One per line, such as retention.ms=3 days, retention.bytes=10 GiB or cleanup.policy=compact.").text_area(4))
    };
    Page::new(
        "Create topic",
        widgets::form(&fields, "Create topic", "/topics"),
    )
}

pub(crate) async fn create(cx: &Context) -> Result<String> {
    let mut topic = NewTopic::new(cx.params.required("topic")?.trim());
    topic.partitions = cx.params.optional_number("partitions")?;
    topic.replication_factor = cx.params.optional_number("replicas")?;
    let configs = cx.params.topic_configs("configs")?;
    audit_configs(cx, &configs);
    for (key, value) in configs {
        topic = topic.config(key, value);
    }
    cx.admin()?.create_topic(topic).await?;
    Ok(done(cx, "topic-created"))
}

pub(super) fn audit_configs(cx: &Context, configs: &[(String, String)]) {
    if !configs.is_empty() {
        let lines = configs.iter().map(|(key, value)| format!("{key}={value}"));
        cx.audit("configs", Vec::from_iter(lines).join(" "));
    }
}

pub(crate) async fn add_partitions_form(cx: &Context) -> Result<Page> {
    let count = cx.topic().await?.partitions.len();
    let fields = html! {
        p { "The topic has " (format::plural(count, "partition")) ". Partitions cannot be removed again, and new records may go to a different partition than earlier records with the same key." }
        (field(cx, "partitions", "New total").initial(&(count + 1).to_string()).required().input("number"))
    };
    Ok(subpage(
        cx,
        "Add partitions",
        widgets::form(&fields, "Add partitions", &url(cx, "/topic")),
    ))
}

pub(crate) async fn add_partitions(cx: &Context) -> Result<String> {
    let partitions = NewPartitions {
        total: cx.params.number("partitions")?,
        assignments: None,
    };
    let request = BTreeMap::from([(cx.params.required("topic")?.to_owned(), partitions)]);
    single(cx.admin()?.create_partitions(request, false).await?)?;
    Ok(done(cx, "saved"))
}

pub(crate) async fn delete_records_form(cx: &Context) -> Result<Page> {
    let topic = cx.topic().await?;
    let fields = html! {
        p { "This permanently deletes the oldest records, including any that consumers have not read." }
        div.row {
            (field(cx, "partition", "Partition").select(partition_options(&topic, "All")))
            (field(cx, "offset", "Delete before offset").hint("Leave empty to delete all records.").input("number"))
        }
        (field(cx, "confirm", "Type the topic's name to confirm").required().input("text"))
    };
    Ok(subpage(
        cx,
        "Delete records",
        widgets::confirmation(&fields, "Delete records", &url(cx, "/topic")),
    ))
}

pub(crate) async fn delete_records(cx: &Context) -> Result<String> {
    let name = confirmed_name(cx)?;
    let offset = cx.params.optional_number::<i64>("offset")?;
    if offset.is_some_and(i64::is_negative) {
        return Err(PageError::invalid("The offset must not be negative."));
    }
    let partitions = match cx.params.optional_number("partition")? {
        Some(partition) => vec![partition],
        None => cx
            .topic()
            .await?
            .partitions
            .iter()
            .map(|info| info.partition)
            .collect(),
    };
    let before = Offset(offset.unwrap_or(HIGH_WATERMARK));
    let request = partitions
        .into_iter()
        .map(|index| (TopicPartition::new(name, index), before));
    all_applied(cx.admin()?.delete_records(request.collect_tree()).await?)?;
    Ok(done(cx, "records-deleted"))
}

pub(crate) async fn delete_form(cx: &Context) -> Result<Page> {
    let topic = cx.topic().await?;
    let fields = html! {
        p { "This deletes " strong { (topic.name) } " with all records in its " (format::plural(topic.partitions.len(), "partition")) ". If the cluster retains deleted topics, it can be restored until it expires." }
        (field(cx, "confirm", "Type the topic's name to confirm").required().input("text"))
    };
    Ok(subpage(
        cx,
        "Delete topic",
        widgets::confirmation(&fields, "Delete topic", &url(cx, "/topic")),
    ))
}

pub(crate) async fn delete(cx: &Context) -> Result<String> {
    let name = confirmed_name(cx)?.to_owned();
    single(cx.admin()?.delete_topics(vec![name]).await?)?;
    Ok("/topics?done=topic-deleted".to_owned())
}

pub(super) fn confirmed_name(cx: &Context) -> Result<&str> {
    let name = cx.params.required("topic")?;
    if cx.params.get("confirm").trim() != name {
        return Err(PageError::invalid(
            "The name does not match the topic. Nothing was deleted.",
        ));
    }
    Ok(name)
}
