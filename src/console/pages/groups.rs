//! The list of groups, and a group's members and lag.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use maud::html;

use super::group_parts::{is_share, lag_history, members, tabbed, url};
use super::lag::{self, Sample};
use super::records::record_url;
use super::share_groups;
use super::streams_groups;
use crate::context::Context;
use crate::error::{PageError, Result, single};
use crate::format;
use crate::layout::Page;
use crate::widgets::{self, name, stat, table};
use milena_client::lag::{Lag, Position};
use milena_client::{ConsumerGroupDescription, GroupFilter, MemberDescription};
use milena_wire::CollectTree as _;
use milena_wire::model::{Offset, TopicPartition};

pub(crate) async fn list(cx: &Context) -> Result<Page> {
    let (mut groups, notices) =
        widgets::merge(cx.admin()?.list_groups(GroupFilter::default()).await?);
    let matches = widgets::search_filter(cx);
    groups.retain(|group| matches(&group.group_id));
    groups.sort_unstable();
    if cx.params.get("sort") == "lag" {
        // An unknown lag sorts first, because it can be the largest.
        let size = |lag: Lag| lag.records.value().unwrap_or(i64::MAX);
        groups.sort_by_cached_key(|group| Reverse(lag::of_group(cx, &group.group_id).map(size)));
    }
    let (page, pager) = widgets::paginate(cx, &groups);
    let rows = html! { @for group in page { tr {
        td.wrap { (widgets::group_link(&group.group_id)) }
        td { (widgets::state(&group.state)) }
        td { (name(&group.group_type)) @if !group.is_consumer_group() && !group.protocol_type.eq_ignore_ascii_case(&group.group_type) { " (" (name(&group.protocol_type)) ")" } }
        (lag::cells(lag::of_group(cx, &group.group_id)))
    } } };
    let body = html! { (notices) section.card {
        (widgets::search(cx, "Search groups", &[], &widgets::sort_select(cx, &[("", "name"), ("lag", "lag")])))
        @if !groups.is_empty() { (table(&[["Group", "State", "Type"], lag::HEADINGS].concat(), &rows)) (pager) }
        @else if cx.params.has("q") { (widgets::no_match()) }
        @else { (widgets::empty("No groups to show", &html! { "A group appears when a consumer with a " code { "group.id" } " joins or commits an offset." })) }
    } };
    Ok(Page::new("Groups", body)
        .subtitle(html! { (format::plural(groups.len(), "group")) })
        .live())
}

pub(super) async fn describe(cx: &Context) -> Result<ConsumerGroupDescription> {
    let id = cx.params.required("group")?.to_owned();
    let admin = cx.admin()?;
    let group = match single(admin.describe_consumer_groups(vec![id.clone()]).await?) {
        // The group has another protocol type than `consumer`.
        Err(PageError::Invalid(_)) => admin.describe_classic_group(id).await?,
        Err(not_found @ PageError::NotFound(_)) => match streams_groups::describe(cx).await {
            Ok(group) => group.to_consumer_group(),
            Err(denied @ PageError::Denied(_)) => return Err(denied),
            Err(_) => {
                single(admin.describe_share_groups(vec![id]).await?).map_err(|_| not_found)?
            }
        },
        described => described?,
    };
    if group.state == "Dead" {
        return Err(PageError::NotFound("The group does not exist.".to_owned()));
    }
    Ok(group)
}

/// Returns a group's committed offsets, or a share group's start offsets.
pub(super) async fn committed(
    cx: &Context,
    group: &ConsumerGroupDescription,
) -> Result<BTreeMap<TopicPartition, i64>> {
    if is_share(group) {
        let offsets = share_groups::offsets(cx, group).await?.into_iter();
        return Ok(offsets
            .filter_map(|(partition, info)| Some((partition, info.start_offset?.0)))
            .collect_tree());
    }
    let id = group.group_id.clone();
    let offsets = single(cx.admin()?.list_consumer_group_offsets(vec![id]).await?)?;
    Ok(offsets
        .into_iter()
        .map(|(partition, committed)| (partition, committed.offset.0))
        .collect_tree())
}

pub(crate) async fn detail(cx: &Context) -> Result<Page> {
    let group = describe(cx).await?;
    if is_share(&group) {
        return share_groups::detail(cx, &group).await;
    }
    consumer_detail(cx, &group).await
}

async fn consumer_detail(cx: &Context, group: &ConsumerGroupDescription) -> Result<Page> {
    let committed = committed(cx, group).await?;
    let owners: BTreeMap<&TopicPartition, &MemberDescription> = group
        .members
        .iter()
        .flat_map(|member| {
            member
                .assignment
                .iter()
                .map(move |partition| (partition, member))
        })
        .collect_tree();
    let sample = Sample::load(cx, &group.group_id).await;
    // During a rebalance, only the sample has the subscribed partitions.
    let subscribed = sample.partitions().filter(|_| !group.members.is_empty());
    let assigned = owners.keys().copied().chain(subscribed);
    let partitions = lag::with_other_partitions(cx, committed.keys().chain(assigned));
    let partitions: Vec<_> = partitions.iter().collect();
    let (page, pager) = widgets::paginate(cx, &partitions);
    let bounds = lag::bounds(cx, page.iter().copied()).await;
    let lags: Vec<Lag> = page
        .iter()
        .map(|partition| {
            let position = Position::Committed(committed.get(*partition).copied().map(Offset));
            sample.update(partition, position.backlog(bounds.get(*partition).copied()))
        })
        .collect();
    let number = |number: Option<i64>| html! { td.number { (number.map_or("–".to_owned(), format::count)) } };
    let rows = html! { @for (partition, lag) in page.iter().zip(&lags) { tr {
        td.wrap { (widgets::topic_link(&partition.topic)) }
        td.number { (partition.partition) }
        td.number { @match committed.get(*partition) {
            // The offset itself may be a transaction marker, so the link searches from the one before.
            Some(offset) if bounds.get(*partition).is_some_and(|bounds| *offset < bounds.end.0) => {
                a href=(record_url("/topic/record/next", &partition.topic, partition.partition, offset - 1)) title="Show the record that the group reads next" { (format::count(offset)) }
            },
            offset => (offset.map_or("–".to_owned(), format::count)),
        } }
        (number(bounds.get(*partition).map(|it| it.end.0)))
        (lag::number_cells(*lag))
        td.wrap { @match owners.get(partition) { Some(member) => (name(&member.client_id)), None => "–" } }
    } } };
    let streams = streams_groups::cards(cx, group).await?;
    let assignor = Some(&*group.partition_assignor).filter(|assignor| !assignor.is_empty());
    let body = html! {
        (sample.notices())
        dl.stats {
            (stat("State", &group.state, format_args!("{} protocol", group.group_type.to_lowercase())))
            (stat("Members", group.members.len(), format_args!("{} assignor", assignor.unwrap_or("no"))))
            (sample.stats(sample.total(&lags, partitions.len()), "records"))
        }
        (lag_history(cx, &group.group_id).await)
        (widgets::card("Offsets", &html! { @if partitions.is_empty() {
            (widgets::empty("No offsets", &html! { "The group has no committed offsets and no assigned partitions." }))
        } @else { (lag::partition_table(&["#Committed", "#End offset"], "Consumer", &rows)) (pager) } }))
        (widgets::card("Members", &members(group)))
        (streams)
    };
    Ok(tabbed(cx, body).subtitle(html! { "Coordinated by broker " (group.coordinator.id) }))
}

pub(crate) fn delete_form(cx: &Context) -> Result<Page> {
    let id = cx.params.required("group")?;
    let text = html! { p {
        "This permanently deletes " strong { (name(id)) } " and its committed offsets. Consumers that use this ID later start at their "
        code { "auto.offset.reset" } " position. The group must have no active members."
    } };
    let form = widgets::confirmation(&text, "Delete group", &url(cx, "/group"));
    Ok(Page::new("Delete group", form).parent(id, url(cx, "/group")))
}

pub(crate) async fn delete(cx: &Context) -> Result<String> {
    let id = cx.params.required("group")?.to_owned();
    single(cx.admin()?.delete_consumer_groups(vec![id]).await?)?;
    Ok("/groups?done=deleted".to_owned())
}
