//! The timeline of the decisions behind a group, partition or transaction.

use maud::{Html, html};

use super::lag::Sample;
use super::{group_parts, topics};
use crate::context::Context;
use crate::error::{Result, single};
use crate::format;
use crate::layout::Page;
use crate::widgets::{self, stat};
use milena_security::acl::{AclOperation, ResourceType};
use milena_wire::model::{Explained, ShortDuration, TopicPartition, shown};

const SENTENCE_CHARS_MAX: usize = 2_000;

async fn timeline(cx: &Context, subject: Explained) -> Result<Html> {
    let explanation = cx.admin()?.explain(subject).await?;
    let sentence = |text: &str| html! { (shown(text).up_to(SENTENCE_CHARS_MAX)) };
    let time = |at| html! { time { (format::time(at)) " UTC · " (ShortDuration((cx.now().0 - at.0).max(1_000))) " ago" } };
    let list = html! { ol.timeline {
        li.present {
            time { "Now" }
            p { (sentence(&explanation.present)) }
            @if let Some(advice) = &explanation.advice { p.notice.plain { strong { "Advice: " } (sentence(advice)) } }
        }
        @for (at, decision) in explanation.decisions.iter().rev() { li { (time(*at)) p { (sentence(decision)) } } }
        @if let Some((at, reason)) = &explanation.known_since {
            li { (time(*at)) p.muted { "The history starts here, " (sentence(reason)) } }
        }
    } };
    Ok(widgets::card("Decisions, newest first", &list))
}

pub(crate) async fn group(cx: &Context) -> Result<Page> {
    let id = cx.params.required("group")?;
    let timeline = timeline(cx, Explained::Group(id.to_owned())).await?;
    let sample = Sample::load(cx, id).await;
    let body = html! { (sample.summary()) (sample.notices()) (timeline) };
    Ok(group_parts::tabbed(cx, body)
        .subtitle(html! { "Why the group rebalanced or rejected a commit" }))
}

pub(crate) async fn partition(cx: &Context) -> Result<Page> {
    let partition =
        TopicPartition::new(cx.params.required("topic")?, cx.params.number("partition")?);
    let body = timeline(
        cx,
        Explained::Partition(partition.topic.to_string(), partition.partition),
    )
    .await?;
    let page = topics::subpage(cx, &format!("Partition {}", partition.partition), body);
    Ok(page
        .subtitle(html! { "Why the leader and the ISR changed" })
        .live())
}

pub(crate) async fn transaction(cx: &Context) -> Result<Page> {
    let id = cx.params.required("name")?;
    let transaction = single(
        cx.admin()?
            .describe_transactions(vec![id.to_owned()])
            .await?,
    )?;
    let timeline = timeline(cx, Explained::TransactionalId(id.to_owned())).await;
    let is_open = transaction.state == "Ongoing";
    let age = transaction
        .start_time_ms
        .filter(|_| is_open)
        .map(|start| ShortDuration(cx.now().0.saturating_sub(start)));
    let body = html! {
        dl.stats {
            (stat("State", &transaction.state, format_args!("at broker {}", transaction.coordinator)))
            (stat("Open for", age.map_or("–".to_owned(), |age| age.to_string()), format_args!("timeout {}", ShortDuration(transaction.timeout_ms.into()))))
            (stat("Producer ID", transaction.producer_id, format_args!("epoch {}", transaction.producer_epoch)))
            (stat("Partitions", transaction.partitions.len(), "in the transaction"))
        }
        @if !transaction.partitions.is_empty() {
            (widgets::card("Partitions", &html! { div.padded { (group_parts::assignment(&transaction.partitions)) } }))
        }
        (timeline.unwrap_or_else(|error| widgets::error_notice(&error)))
    };
    let actions = html! { @if is_open && cx.offers(AclOperation::Write, ResourceType::TransactionalId, id) {
        a.button.destructive href=(cx.params.link_with("/transaction/abort", &[])) { "Abort transaction" }
    } };
    Ok(Page::new(id, body).actions(actions).live())
}
