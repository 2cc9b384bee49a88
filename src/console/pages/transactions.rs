//! Transactional ids, and finding and aborting hanging transactions.

use maud::{Html, html};

use crate::context::Context;
use crate::error::{PageError, Result};
use crate::format;
use crate::layout::Page;
use crate::params::link;
use crate::widgets::{self, field, name, table};
use milena_client::TransactionFilter;
use milena_security::acl::{AclOperation, CLUSTER_NAME, ResourceType};
use milena_wire::CollectTree as _;
use milena_wire::model::{Offset, ShortDuration, Timestamp, TopicPartition};

/// The maximum number of partitions in a search of all topics.
const SEARCHED_PARTITIONS_MAX: usize = 20_000;

fn tabbed(body: Html) -> Page {
    let tabs = [
        ("All", "/transactions"),
        ("Hanging", "/transactions/hanging"),
    ];
    Page::new("Transactions", body).tabs(tabs.map(|(label, path)| (label, path.to_owned())).into())
}

pub(crate) async fn list(cx: &Context) -> Result<Page> {
    let (mut transactions, notices) = widgets::merge(
        cx.admin()?
            .list_transactions(TransactionFilter::default())
            .await?,
    );
    let matches = widgets::search_filter(cx);
    transactions.retain(|transaction| matches(&transaction.transactional_id));
    transactions.sort_unstable();
    transactions.sort_by_key(|transaction| transaction.state != "Ongoing");
    let (page, pager) = widgets::paginate(cx, &transactions);
    let rows = html! { @for transaction in page { tr {
        td.wrap { a href=(link("/transaction", &[("name", &transaction.transactional_id)])) { (name(&transaction.transactional_id)) } }
        td { (widgets::state(&transaction.state)) }
        td.number { (transaction.producer_id) }
    } } };
    Ok(tabbed(html! { (notices) section.card {
        (widgets::search(cx, "Search transactional IDs", &[], &html! {}))
        @if !transactions.is_empty() { (table(&["Transactional ID", "State", "#Producer ID"], &rows)) (pager) }
        @else if cx.params.has("q") { (widgets::no_match()) }
        @else { (widgets::empty("No transactions to show", &html! { "A producer with a " code { "transactional.id" } " appears here once it has initialized." })) }
    } }).live())
}

pub(crate) fn abort_form(cx: &Context) -> Result<Page> {
    let id = cx.params.required("name")?;
    let back = link("/transaction", &[("name", id)]);
    let text = html! { p {
        "This aborts the open transaction of " strong { (name(id)) } " and fences its producer, which must then be restarted. Consumers with "
        code { "read_committed" } " will never see its records."
    } };
    Ok(Page::new(
        "Abort transaction",
        widgets::confirmation(&text, "Abort transaction", &back),
    )
    .parent(id, back))
}

pub(crate) async fn abort(cx: &Context) -> Result<String> {
    let id = cx.params.required("name")?;
    cx.admin()?.force_terminate_transaction(id).await?;
    Ok(link("/transaction", &[("name", id), ("done", "aborted")]))
}

pub(crate) async fn hanging(cx: &Context) -> Result<Page> {
    let body = html! { section.card {
        form.toolbar {
            (field(cx, "topic", "Topic (empty for all)").input("text"))
            (field(cx, "minutes", "Idle for at least (minutes)").initial("15").required().input("number"))
            button { "Search" }
        }
        @if cx.params.has("minutes") {
            (find_hanging(cx).await.unwrap_or_else(|error| widgets::error_notice(&error)))
        } @else {
            (widgets::empty("Search for hanging transactions", &html! {
                "A hanging transaction is open in a partition but unknown to its coordinator. It blocks "
                code { "read_committed" } " consumers until it is aborted."
            }))
        }
    } };
    Ok(tabbed(body))
}

async fn find_hanging(cx: &Context) -> Result<Html> {
    // Without this right, the transactions of other users would look as if they were hanging.
    if !cx.permits(
        AclOperation::ClusterAction,
        ResourceType::Cluster,
        CLUSTER_NAME,
    ) {
        return Err(PageError::Denied(
            "The search requires the ClusterAction permission on the cluster.".to_owned(),
        ));
    }
    let only = cx.params.get("topic").trim();
    let mut topics = cx.visible_topics();
    topics.retain(|topic| only.is_empty() || topic.name == only);
    let count: usize = topics.iter().map(|topic| topic.partitions).sum();
    if only.is_empty() && count > SEARCHED_PARTITIONS_MAX {
        return Err(PageError::invalid(
            "The cluster has too many partitions to search at once. Enter a topic.",
        ));
    }
    if !only.is_empty() && topics.is_empty() {
        return Err(PageError::NotFound("The topic does not exist.".to_owned()));
    }
    let partitions = topics.iter().flat_map(|topic| {
        (0..)
            .take(topic.partitions)
            .map(|index| TopicPartition::new(topic.name.as_str(), index))
    });
    let idle_since =
        Timestamp(cx.now().0 - i64::from(cx.params.number::<u32>("minutes")?) * 60_000);
    let hanging = cx
        .admin()?
        .find_hanging_transactions(partitions.collect_tree(), None, idle_since)
        .await?;
    if hanging.is_empty() {
        return Ok(widgets::empty(
            "No hanging transactions",
            &html! { "Searched " (format::plural(count, "partition")) "." },
        ));
    }
    let rows = html! { @for (partition, producer) in &hanging {
        @let start = producer.transaction_start_offset.map_or(-1, |offset| offset.0).to_string();
        tr {
            td.wrap { (partition) }
            td.number { (producer.producer_id) }
            td.number { (start) }
            td.number { (ShortDuration(cx.now().0.saturating_sub(producer.last_timestamp))) }
            td.links { @if cx.is_writable() {
                a.destructive href={ (widgets::partition_url("/transactions/hanging/abort", partition)) "&offset=" (start) } { "Abort" }
            } }
        }
    } };
    Ok(table(
        &[
            "Partition",
            "#Producer ID",
            "#Start offset",
            "#Idle for",
            "",
        ],
        &rows,
    ))
}

fn hanging_subject(cx: &Context) -> Result<(TopicPartition, Offset)> {
    let partition =
        TopicPartition::new(cx.params.required("topic")?, cx.params.number("partition")?);
    Ok((partition, Offset(cx.params.number("offset")?)))
}

pub(crate) fn abort_hanging_form(cx: &Context) -> Result<Page> {
    let (partition, start) = hanging_subject(cx)?;
    let text = html! { p {
        "This writes an abort marker for the transaction that starts at offset " (start) " of " strong { (name(partition)) }
        ", bypassing its coordinator. Do this only if no producer can still commit it."
    } };
    Ok(Page::new(
        "Abort hanging transaction",
        widgets::confirmation(&text, "Abort transaction", "/transactions/hanging"),
    ))
}

pub(crate) async fn abort_hanging(cx: &Context) -> Result<String> {
    let (partition, start) = hanging_subject(cx)?;
    if !cx.admin()?.abort_transaction_at(partition, start).await? {
        return Err(PageError::NotFound(
            "No open transaction starts at this offset.".to_owned(),
        ));
    }
    Ok("/transactions/hanging?done=aborted".to_owned())
}
