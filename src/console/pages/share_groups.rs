//! A share group's members, start offsets and lag.

use std::collections::BTreeMap;

use maud::{Html, html};

use super::group_parts::{lag_history, members, tabbed};
use super::lag::{self, Sample};
use crate::context::Context;
use crate::error::{Result, single};
use crate::format;
use crate::layout::Page;
use crate::widgets::{self, stat};
use milena_client::lag::{Lag, Position};
use milena_client::{ConsumerGroupDescription, SharePartitionOffsetInfo};
use milena_wire::model::TopicPartition;
use milena_wire::model::share::Waiting;

pub(super) async fn offsets(
    cx: &Context,
    group: &ConsumerGroupDescription,
) -> Result<BTreeMap<TopicPartition, SharePartitionOffsetInfo>> {
    let ids = vec![group.group_id.clone()];
    single(cx.admin()?.list_share_group_offsets(ids).await?)
}

pub(super) async fn detail(cx: &Context, group: &ConsumerGroupDescription) -> Result<Page> {
    let known = offsets(cx, group).await?;
    let offsets: Vec<_> = lag::with_other_partitions(cx, known.keys())
        .into_iter()
        .map(|partition| {
            let info = known.get(&partition).copied();
            (
                partition,
                info.map_or(Position::Committed(None), Position::Share),
            )
        })
        .collect();
    let (page, pager) = widgets::paginate(cx, &offsets);
    let sample = Sample::load(cx, &group.group_id).await;
    let bounds = lag::bounds(cx, page.iter().map(|(partition, _)| partition)).await;
    let waiting = cx.admin()?.waiting_records(group.group_id.clone()).await?;
    let lags: Vec<Lag> = page
        .iter()
        .map(|(partition, position)| {
            let bounds = bounds.get(partition).copied();
            sample.update(
                partition,
                position
                    .backlog(bounds)
                    .without(waiting.get(partition).copied()),
            )
        })
        .collect();
    let number = |number: Option<i64>| html! { td.number { (number.map_or("–".to_owned(), format::count)) } };
    let rows = html! { @for ((partition, position), lag) in page.iter().zip(&lags) { tr {
        td.wrap { (widgets::topic_link(&partition.topic)) }
        td.number { (partition.partition) }
        (number(position.offset().map(|offset| offset.0))) (lag::number_cells(*lag))
        td.number { (group.members.iter().filter(|member| member.assignment.contains(partition)).count()) }
    } } };
    let total = waiting.into_values().reduce(Waiting::plus);
    let body = html! {
        (sample.notices())
        @if total.is_some_and(|total| total.is_full) { p.notice.warn {
            "So many records wait that later ones are held back. The limit is " code { "share.partition.max.record.locks" } "."
        } }
        dl.stats {
            (stat("State", &group.state, "share group"))
            (stat("Members", group.members.len(), format_args!("{} assignor", group.partition_assignor)))
            (sample.stats(sample.total(&lags, offsets.len()), "unfinished records"))
            @if let Some(total) = total { (waiting_stats(total)) }
        }
        (lag_history(cx, &group.group_id).await)
        (widgets::card("Offsets", &html! { @if offsets.is_empty() {
            (widgets::empty("No offsets", &html! { "The group has no delivery state for any partition." }))
        } @else { (lag::partition_table(&["#Start offset"], "#Consumers", &rows)) (pager) } }))
        (widgets::card("Members", &members(group)))
    };
    Ok(tabbed(cx, body).subtitle(html! { "Coordinated by broker " (group.coordinator.id) }))
}

/// Returns the figures for the records that are not due yet, which the lag does not count.
fn waiting_stats(waiting: Waiting) -> Html {
    let (in_backoff, scheduled) = (
        format::count(waiting.in_backoff),
        format::count(waiting.scheduled),
    );
    let next = waiting
        .next_due
        .map(|due| format!("; next due {}", format::time(due)));
    let detail = format!(
        "{in_backoff} in backoff, {scheduled} scheduled{}",
        next.unwrap_or_default()
    );
    stat("Waiting", format::count(waiting.records()), detail)
}
