//! The parts of a group's page that only streams groups have: the tasks and the topology.

use std::collections::BTreeMap;

use maud::{Html, html};

use super::group_parts::SHOWN_MEMBERS_MAX;
use crate::context::Context;
use crate::error::{Result, single};
use crate::widgets::{self, name, table};
use milena_client::{ConsumerGroupDescription, StreamsGroupDescription};

/// Describes the streams group in the `group` parameter.
pub(super) async fn describe(cx: &Context) -> Result<StreamsGroupDescription> {
    let id = cx.params.required("group")?.to_owned();
    single(cx.admin()?.describe_streams_groups(vec![id]).await?)
}

/// Returns the additional cards of a streams group, and nothing for other groups.
pub(super) async fn cards(cx: &Context, group: &ConsumerGroupDescription) -> Result<Html> {
    if group.group_type != "Streams" {
        return Ok(html! {});
    }
    let group = describe(cx).await?;
    let members = html! { @for member in group.members.iter().take(SHOWN_MEMBERS_MAX) { tr {
        td.wrap { (name(&member.client_id)) }
        td.wrap { (name(member.endpoint.as_deref().unwrap_or("–"))) }
        td.wrap { (tasks(&member.assignment.active)) }
        td.wrap { (tasks(&member.assignment.standby)) }
    } } };
    let subtopologies = html! { @for (id, subtopology) in &group.subtopologies { tr {
        td.wrap { (name(id)) }
        td.wrap { (topics(subtopology.input_topics())) }
        td.wrap { (topics(&subtopology.repartition_sink_topics)) }
        td.wrap { (topics(&subtopology.changelog_topics)) }
    } } };
    Ok(html! {
        @if !group.members.is_empty() {
            (widgets::card("Tasks", &table(&["Client", "Endpoint", "Active", "Standby"], &members)))
        }
        (widgets::card("Topology", &table(&["Subtopology", "Inputs", "Repartitions to", "Changelogs"], &subtopologies)))
    })
}

/// Lists tasks by the names that Kafka Streams gives them, such as `0_1`.
fn tasks(tasks: &BTreeMap<String, Vec<i32>>) -> Html {
    html! {
        @if tasks.is_empty() { "–" }
        @for (id, partitions) in tasks { div { @for partition in partitions { (name(id)) "_" (partition) " " } } }
    }
}

fn topics<'a>(topics: impl IntoIterator<Item = &'a String>) -> Html {
    html! { @for topic in topics { div { (widgets::topic_link(topic)) } } }
}
