//! Partition reassignments with their progress, and preferred leader elections.

use std::collections::BTreeMap;

use maud::html;

use super::topics;
use crate::context::Context;
use crate::error::{PageError, Result, all_applied, single};
use crate::format;
use crate::layout::Page;
use crate::widgets::{self, field, name, table};
use milena_client::{ClientError, Each, ElectionType, LogDirDescription, PartitionReassignment};
use milena_security::acl::AclOperation;
use milena_wire::model::{BrokerId, ErrorCode, TopicPartition};

pub(crate) async fn list(cx: &Context) -> Result<Page> {
    let admin = cx.admin()?;
    let running: Vec<_> = admin
        .list_partition_reassignments(None)
        .await?
        .into_iter()
        .collect();
    let log_dirs = if running.is_empty() {
        Each::new()
    } else {
        admin.describe_log_dirs(None).await.unwrap_or_default()
    };
    let may_alter = cx.offers_on_cluster(AclOperation::Alter);
    let (page, pager) = widgets::paginate(cx, &running);
    let rows = html! { @for (partition, reassignment) in page { tr {
        td.wrap { a href=(widgets::partition_url("/topic/why", partition)) { (name(partition)) } }
        td { (format::broker_ids(&reassignment.replicas)) }
        td { (format::broker_ids(&reassignment.adding_replicas)) }
        td { (format::broker_ids(&reassignment.removing_replicas)) }
        td {
            @let (copied, total) = progress(&log_dirs, partition, reassignment);
            progress max=(total.max(1)) value=(copied) aria-label="Copied" {} " " (format::bytes(copied)) " of " (format::bytes(total))
        }
        td.links { @if may_alter { a.destructive href=(widgets::partition_url("/reassignments/cancel", partition)) { "Cancel" } } }
    } } };
    let displaced: usize = cx
        .visible_topics()
        .iter()
        .map(|topic| topic.not_preferred)
        .sum();
    let body = html! {
        (widgets::card("In progress", &html! { @if running.is_empty() {
            (widgets::empty("No reassignments are running", &html! {
                "To move a partition, open its topic and choose Reassign. To move many, use " a href="/balance" { "Balancing" } "."
            }))
        } @else { (table(&["Partition", "Replicas", "Adding", "Removing", "Progress", ""], &rows)) (pager) } }))
        section.card {
            header {
                h2 { "Preferred leaders" }
                @if may_alter && displaced > 0 { a.button.small href="/reassignments/elect" { "Elect preferred leaders" } }
            }
            p.padded { @if displaced == 0 { "Every available partition is led by its preferred replica." }
                @else { "The leader is not the preferred replica in " (format::plural(displaced, "partition")) "." } }
        }
    };
    Ok(Page::new("Reassignments", body).live())
}

/// Returns the size of the smallest new replica, and that of the largest replica.
fn progress(
    log_dirs: &Each<BrokerId, Vec<LogDirDescription>>,
    partition: &TopicPartition,
    reassignment: &PartitionReassignment,
) -> (u64, u64) {
    let size = |broker: &BrokerId| {
        let directories = log_dirs.get(broker).into_iter().flatten().flatten();
        let sizes = directories
            .filter_map(|directory| u64::try_from(directory.replicas.get(partition)?.size).ok());
        sizes.max().unwrap_or(0)
    };
    let total = reassignment.replicas.iter().map(size).max().unwrap_or(0);
    (
        reassignment
            .adding_replicas
            .iter()
            .map(size)
            .min()
            .unwrap_or(total),
        total,
    )
}

fn subject(cx: &Context) -> Result<TopicPartition> {
    Ok(TopicPartition::new(
        cx.params.required("topic")?,
        cx.params.number("partition")?,
    ))
}

pub(crate) async fn start_form(cx: &Context) -> Result<Page> {
    let partition = subject(cx)?;
    let topic = cx.topic().await?;
    let info = topic
        .partitions
        .iter()
        .find(|info| info.partition == partition.partition);
    let info =
        info.ok_or_else(|| PageError::NotFound("The topic has no such partition.".to_owned()))?;
    let mut brokers: Vec<_> = cx
        .admin()?
        .describe_cluster(false)
        .await?
        .nodes
        .iter()
        .map(|node| node.id)
        .collect();
    brokers.sort_unstable();
    let hint = format!(
        "Broker IDs, with the preferred leader first. Available: {}.",
        format::broker_ids(&brokers)
    );
    let fields = html! {
        p { "New replicas of " strong { (name(&partition)) } " copy its data before the old ones are removed. The partition stays available." }
        (field(cx, "replicas", "Replicas").initial(&format::broker_ids(&info.replicas)).hint(&hint).required().input("text"))
    };
    Ok(Page::new(
        "Reassign partition",
        widgets::form(&fields, "Start reassignment", &topics::url(cx, "/topic")),
    ))
}

pub(crate) async fn start(cx: &Context) -> Result<String> {
    let ids = cx
        .params
        .required("replicas")?
        .split([',', ' '])
        .filter(|id| !id.is_empty());
    let replicas: Option<Vec<_>> = ids.map(|id| id.parse().ok().map(BrokerId)).collect();
    let replicas =
        replicas.ok_or_else(|| PageError::invalid("Enter broker IDs separated by commas."))?;
    alter(cx, Some(replicas)).await?;
    Ok("/reassignments?done=started".to_owned())
}

pub(crate) fn cancel_form(cx: &Context) -> Result<Page> {
    let text = html! { p { "This returns " strong { (name(subject(cx)?)) } " to its previous replicas and discards the data copied so far." } };
    Ok(Page::new(
        "Cancel reassignment",
        widgets::confirmation(&text, "Stop and revert", "/reassignments"),
    ))
}

pub(crate) async fn cancel(cx: &Context) -> Result<String> {
    alter(cx, None).await?;
    Ok("/reassignments?done=cancelled".to_owned())
}

async fn alter(cx: &Context, replicas: Option<Vec<BrokerId>>) -> Result<()> {
    let request = BTreeMap::from([(subject(cx)?, replicas)]);
    single(
        cx.admin()?
            .alter_partition_reassignments(request, true)
            .await?,
    )
}

pub(crate) fn elect_form() -> Page {
    let text = html! { p { "This moves the leadership of every partition to its first replica, if that replica is in the ISR. Clients switch to the new leaders automatically." } };
    Page::new(
        "Elect preferred leaders",
        widgets::form(&text, "Elect leaders", "/reassignments"),
    )
}

pub(crate) async fn elect(cx: &Context) -> Result<String> {
    let mut results = cx
        .admin()?
        .elect_leaders(ElectionType::Preferred, None)
        .await?;
    results.retain(|_, result| {
        result.as_ref().err().and_then(ClientError::code) != Some(ErrorCode::ElectionNotNeeded)
    });
    all_applied(results)?;
    Ok("/reassignments?done=elected".to_owned())
}
