//! The actions of `milena streams-groups` that delete groups, or delete or reset their offsets.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;

use super::{StreamsGroupsArguments, selected};
use crate::cli::groups::{delete_offsets_of, partitions, reset};
use crate::cli::session::{Done, Failure, Session};
use milena_client::StreamsGroupDescription;

/// The endings of the names that Kafka Streams gives to internal topics.
const INTERNAL_SUFFIXES: [&str; 3] = ["-changelog", "-repartition", "-topic"];

pub(super) async fn delete(session: &Session, arguments: &StreamsGroupsArguments) -> Done {
    let groups = selected(session, arguments).await?;
    let mut topics = internal_topics(session, arguments, &groups)?;
    let ids = groups.into_iter().map(|group| group.group_id).collect();
    let mut deleted = Vec::new();
    for (id, result) in session.admin.delete_consumer_groups(ids).await? {
        match result {
            Ok(()) => deleted.push(id),
            Err(error) => session.failed(format!("group {id}"), &error),
        }
    }
    topics.retain(|id, _| deleted.contains(id));
    let are_topics_deleted = delete_topics(session, &topics).await?;
    if session.is_json() {
        session.print_json(&json!({ "deleted": deleted }));
        return Ok(());
    }
    if !deleted.is_empty() {
        let ids = deleted.join("', '");
        session.print(&format!(
            "Deletion of requested streams groups ('{ids}') was successful.\n"
        ));
    }
    if are_topics_deleted && !topics.is_empty() {
        let ids = topics.into_keys().collect::<Vec<_>>().join("', '");
        session.print(&format!(
            "Deletion of associated internal topics of the streams groups ('{ids}') was successful.\n"
        ));
    }
    Ok(())
}

pub(super) async fn delete_offsets(session: &Session, arguments: &StreamsGroupsArguments) -> Done {
    if arguments.group.len() != 1 {
        return Err("--delete-offsets requires exactly one --group ID".into());
    }
    for group in selected(session, arguments).await? {
        let topics = input_topics(session, arguments, &group).await?;
        let partitions = partitions(session, &topics).await?;
        delete_offsets_of(session, &group.group_id, partitions).await?;
    }
    Ok(())
}

pub(super) async fn reset_offsets(session: &Session, arguments: &StreamsGroupsArguments) -> Done {
    let options = &arguments.reset;
    let groups = selected(session, arguments).await?;
    let topics = internal_topics(session, arguments, &groups)?;
    if let Some(group) = groups.iter().find(|group| group.state != "Empty") {
        return Err(format!(
            "group {} is {}: stop the application first; nothing was changed",
            group.group_id, group.state
        )
        .into());
    }
    if groups.is_empty() {
        return Ok(());
    }
    let repartition_topics: Vec<String> = groups
        .iter()
        .flat_map(|group| group.subtopologies.values())
        .flat_map(|subtopology| subtopology.repartition_source_topics.clone())
        .collect();
    let scope = reset::ResetScope {
        groups: groups.into_iter().map(|group| group.group_id).collect(),
        topics: &arguments.input_topic,
        all_topics: arguments.all_input_topics,
        skipped_topics: &repartition_topics,
        is_share: false,
    };
    reset::reset(session, &scope, options).await?;
    if options.is_executed() && !session.has_failed() {
        delete_topics(session, &topics).await?;
    } else {
        for topic in topics.values().flatten() {
            session.note(&format!(
                "topic {topic} is deleted once the offsets are reset"
            ));
        }
    }
    Ok(())
}

/// Returns the selected inputs of a group, as `topic` or `topic:partitions`.
async fn input_topics(
    session: &Session,
    arguments: &StreamsGroupsArguments,
    group: &StreamsGroupDescription,
) -> Result<Vec<String>, Failure> {
    if !arguments.input_topic.is_empty() {
        return Ok(arguments.input_topic.clone());
    }
    if !arguments.all_input_topics {
        return Err("no topic specified; add --input-topic NAME or --all-input-topics".into());
    }
    let sources = source_topics(group);
    let committed = super::describe::committed(session, group).await?;
    let inputs = committed
        .into_keys()
        .filter(|tp| sources.contains(&*tp.topic));
    Ok(inputs
        .map(|tp| format!("{}:{}", tp.topic, tp.partition))
        .collect())
}

fn source_topics(group: &StreamsGroupDescription) -> BTreeSet<&str> {
    let subtopologies = group.subtopologies.values();
    subtopologies
        .flat_map(|it| &it.source_topics)
        .map(String::as_str)
        .collect()
}

/// Returns the internal topics to delete, by group id.
///
/// A topology can declare any topic as internal, so as in Kafka's tool, a topic is deleted without
/// being named only if its name is one that Kafka Streams generates for the group.
fn internal_topics(
    session: &Session,
    arguments: &StreamsGroupsArguments,
    groups: &[StreamsGroupDescription],
) -> Result<BTreeMap<String, BTreeSet<String>>, Failure> {
    let named = &arguments.delete_internal_topic;
    let mut chosen: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for group in groups {
        let id = &group.group_id;
        let sources = source_topics(group);
        let internal = group
            .subtopologies
            .values()
            .flat_map(|it| {
                it.repartition_source_topics
                    .iter()
                    .chain(&it.changelog_topics)
            })
            .filter(|topic| !sources.contains(topic.as_str()));
        for topic in internal {
            let is_generated = topic.starts_with(&format!("{id}-"))
                && INTERNAL_SUFFIXES
                    .iter()
                    .any(|suffix| topic.ends_with(suffix));
            if named.contains(topic) || arguments.delete_all_internal_topics && is_generated {
                chosen.entry(id.clone()).or_default().insert(topic.clone());
            } else if arguments.delete_all_internal_topics {
                session.note(&format!(
                    "note: topic {topic} is kept, because its name is not that of an internal topic of group {id}"
                ));
            }
        }
    }
    match named
        .iter()
        .find(|topic| !chosen.values().any(|topics| topics.contains(*topic)))
    {
        Some(topic) => Err(format!(
            "{topic} is not an internal topic of the group; nothing was changed"
        )
        .into()),
        None => Ok(chosen),
    }
}

/// Deletes topics, and returns whether all of them are gone.
async fn delete_topics(
    session: &Session,
    topics: &BTreeMap<String, BTreeSet<String>>,
) -> Result<bool, Failure> {
    let names: BTreeSet<String> = topics.values().flatten().cloned().collect();
    if names.is_empty() {
        return Ok(true);
    }
    let mut are_gone = true;
    for (name, result) in session
        .admin
        .delete_topics(names.into_iter().collect())
        .await?
    {
        if let Err(error) = result
            && error.code() != Some(milena_wire::model::ErrorCode::UnknownTopicOrPartition)
        {
            session.failed(format!("topic {name}"), &error);
            are_gone = false;
        }
    }
    Ok(are_gone)
}
