//! Lists the groups that could skip a record, each with a link to the preview of that offset reset.

use std::collections::BTreeSet;

use maud::html;

use super::records::record_url;
use crate::context::Context;
use crate::error::Result;
use crate::format;
use crate::layout::Page;
use crate::params::link;
use crate::widgets::{self, table};
use milena_client::GroupFilter;
use milena_security::acl::{AclOperation, ResourceType};
use milena_wire::CollectTree as _;
use milena_wire::model::TopicPartition;

/// The number of groups whose offsets are read, besides those that are known to consume the topic.
const GROUPS_MAX: usize = 500;

pub(crate) async fn page(cx: &Context) -> Result<Page> {
    let topic = cx.topic().await?.name;
    let partition = TopicPartition::new(&*topic, cx.params.number("partition")?);
    let offset: i64 = cx.params.number("offset")?;
    let measured: BTreeSet<String> = {
        let activity = cx.state.activity.borrow();
        let lags = activity
            .groups
            .values()
            .flatten()
            .filter(|lag| lag.topic == topic);
        lags.map(|lag| lag.group.clone()).collect_tree()
    };
    let admin = cx.admin()?;
    let (listed, notices) = widgets::merge(admin.list_groups(GroupFilter::default()).await?);
    let mut ids = Vec::from_iter(
        listed
            .into_iter()
            .filter(|group| !group.group_type.eq_ignore_ascii_case("share"))
            .map(|group| group.group_id),
    );
    ids.sort_by_key(|id| !measured.contains(id));
    ids.truncate(measured.len() + GROUPS_MAX);
    let mut groups = Vec::new();
    for (id, offsets) in admin.list_consumer_group_offsets(ids).await? {
        let offsets = offsets.unwrap_or_default();
        if measured.contains(&id) || offsets.keys().any(|other| other.topic == partition.topic) {
            groups.push((
                id,
                offsets.get(&partition).map(|committed| committed.offset.0),
            ));
        }
    }
    let index = partition.partition.to_string();
    let next = offset.saturating_add(1).to_string();
    let rows = html! { @for (id, committed) in &groups { tr {
        td.wrap { (widgets::group_link(id)) }
        td.number { (committed.map_or("–".to_owned(), format::count)) }
        td.wrap { @match committed.map(|committed| offset.saturating_sub(committed)) {
            None => "Has no offset here, and would skip all earlier records too",
            Some(..0) => span.muted { "Has passed this record" },
            Some(0) => "Reads this record next",
            Some(earlier) => { "Would also skip " (format::plural(earlier.unsigned_abs() as usize, "earlier offset")) },
        } }
        td.links { @if committed.is_none_or(|committed| committed <= offset) && cx.offers(AclOperation::Read, ResourceType::Group, id) {
            a href=(link("/group/reset", &[("group", id), ("topic", &topic), ("partition", &index), ("to", "offset"), ("offset", &next)])) { "Skip" }
        } }
    } } };
    let body = html! { (notices) section.card { @if groups.is_empty() {
        (widgets::empty("No groups consume this topic", &html! { "A group appears here once it subscribes or commits an offset." }))
    } @else { (table(&["Group", "#Committed", "Position", ""], &rows)) } } };
    let subtitle = html! { "The group continues at offset " (next) " of partition " (index) ". Its other partitions do not change." };
    let record = record_url("/topic/record", &topic, partition.partition, offset);
    Ok(Page::new(format!("Skip offset {offset}"), body)
        .subtitle(subtitle)
        .parent(&topic, record))
}
