//! The parts that the pages of all group types have in common.

use std::collections::{BTreeMap, BTreeSet};

use maud::{Html, html};

use crate::context::Context;
use crate::history::Subject;
use crate::layout::Page;
use crate::params::link;
use crate::widgets::{name, table};
use crate::{chart, widgets};
use milena_client::ConsumerGroupDescription;
use milena_security::acl::{AclOperation, ResourceType};
use milena_wire::model::TopicPartition;

pub(super) fn is_share(group: &ConsumerGroupDescription) -> bool {
    group.group_type == "Share"
}

pub(super) const SHOWN_MEMBERS_MAX: usize = 500;

/// Returns a link to a page of the group in the `group` parameter.
pub(super) fn url(cx: &Context, path: &str) -> String {
    link(path, &[("group", cx.params.get("group"))])
}

/// Creates a page with the heading and tabs of a group.
pub(super) fn tabbed(cx: &Context, body: Html) -> Page {
    let id = cx.params.get("group");
    let actions = html! {
        @if cx.offers(AclOperation::Read, ResourceType::Group, id) { a.button href=(url(cx, "/group/reset")) { "Reset offsets" } }
        @if cx.offers(AclOperation::Delete, ResourceType::Group, id) { a.button.destructive href=(url(cx, "/group/delete")) { "Delete group" } }
    };
    Page::new(id, body)
        .actions(actions)
        .tabs(vec![
            ("Overview", url(cx, "/group")),
            ("Why", url(cx, "/group/why")),
        ])
        .live()
}

/// The history is a sum over all topics, so it is shown only if the caller may describe them all.
pub(super) async fn lag_history(cx: &Context, group: &str) -> Html {
    let history = cx.state.history(Subject::Group(group.to_owned())).await;
    let activity = cx.state.activity.borrow();
    let is_visible = activity
        .groups
        .get(group)
        .is_some_and(|lags| lags.iter().all(|lag| cx.sees_topic(&lag.topic)));
    let lag = activity.lag_of(group);
    let series = history.group_lag(lag);
    html! { @if is_visible && series.is_active() { (chart::lag(&series, lag, cx.now())) } }
}

pub(super) fn members(group: &ConsumerGroupDescription) -> Html {
    if group.members.is_empty() {
        let text = if is_share(group) {
            "The offsets are kept until the group is deleted."
        } else {
            "The committed offsets are kept until they expire or the group is deleted."
        };
        return widgets::empty("No active members", &html! { (text) });
    }
    let rows = html! { @for member in group.members.iter().take(SHOWN_MEMBERS_MAX) { tr {
        td.wrap { (name(&member.client_id)) }
        td.wrap { code { (name(&member.member_id)) } @if let Some(id) = &member.group_instance_id { br; "Instance " (name(id)) } }
        td { (name(member.host.trim_start_matches('/'))) }
        td.wrap { (assignment(&member.assignment)) }
    } } };
    html! {
        (table(&["Client", "Member ID", "Host", "Assignment"], &rows))
        @if group.members.len() > SHOWN_MEMBERS_MAX { p.notice.plain { "Only the first " (SHOWN_MEMBERS_MAX) " members are shown." } }
    }
}

pub(super) fn assignment(partitions: &BTreeSet<TopicPartition>) -> Html {
    let mut topics: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for partition in partitions {
        topics
            .entry(&partition.topic)
            .or_default()
            .push(partition.partition.to_string());
    }
    html! {
        @if topics.is_empty() { "–" }
        @for (topic, indexes) in topics { div { (widgets::topic_link(topic)) " [" (name(indexes.join(", "))) "]" } }
    }
}
