//! `milena topics --list --deleted`, `--undelete` and `--purge`.
//!
//! Invariant: if several deleted topics have had one name, none is restored by that name, because
//! the latest is often one that a client has created by accident.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chrono::{DateTime, SecondsFormat, Utc};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

use super::{TopicsArguments, already_exists};
use crate::selection::select;
use crate::session::{Done, Failure, Session};
use crate::table::{NOTHING, Table, bytes};
use crate::terminal::{confirm, is_interactive};
use milena_client::deleted_topics::{
    concerns, depends_on, describe_copies, disk_bytes, intact_copies, is_lost, size_bytes,
    tiered_bytes,
};
use milena_client::{ClientError, TopicDescription};
use milena_config::nearest;
use milena_wire::CollectTree as _;
use milena_wire::model::deleted_topics::{DeletedTopic, LEVEL, Undeletion};
use milena_wire::model::{BrokerId, Timestamp, TopicId, validate_topic_name};

/// How long a command waits for the list of deleted topics, if it needs that only for a hint.
const HINT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a restoration waits without a further partition getting a leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(20);
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Returns `None` for a time that is never reached.
fn time(at: Timestamp) -> Option<String> {
    let time = DateTime::from_timestamp_millis(at.0)?;
    Some(time.to_rfc3339_opts(SecondsFormat::Secs, true))
}

/// Reports the `deleted` topics, and how to restore them.
pub(super) async fn report_deletion(
    session: &Session,
    deleted: &[(String, TopicId)],
    is_talkative: bool,
) {
    let name = match deleted {
        [] => return,
        [(only, _)] => Some(only.clone()),
        _ => None,
    };
    let retained = timeout(HINT_TIMEOUT, session.admin.list_deleted_topics(name)).await;
    let retained = retained.ok().and_then(Result::ok);
    for (name, id) in deleted {
        let Some(retained) = &retained else {
            if is_talkative {
                session.note(&format!("Deleted topic {name}."));
            }
            continue;
        };
        let Some(topic) = retained.iter().find(|topic| topic.id == *id) else {
            if is_talkative {
                session.note(&format!("Deleted topic {name}. It cannot be restored."));
            }
            continue;
        };
        if is_lost(topic) {
            session.note(&format!("Deleted topic {name}. It cannot be restored completely, because a partition has no intact copy."));
            continue;
        }
        let is_unique = retained.iter().filter(|other| other.name == *name).count() == 1;
        let choice = if is_unique && !name.starts_with('-') {
            name.clone()
        } else {
            format!("--topic-id {id}")
        };
        let until = time(topic.expires_at).map(|time| format!(" until {time}"));
        let until = until.unwrap_or_default();
        session.note(&format!(
            "Deleted topic {name}. To undo that{until}, run: milena topics undelete {choice}"
        ));
    }
}

/// Warns of the deleted topics that could not be restored without these brokers.
pub(crate) async fn warn_of_last_copies(session: &Session, brokers: &[BrokerId]) {
    let retained = timeout(HINT_TIMEOUT, session.admin.list_deleted_topics(None)).await;
    for topic in retained.into_iter().flatten().flatten() {
        if depends_on(&topic, brokers) {
            crate::warn(&format!(
                "no remaining broker is known to have an intact copy of the deleted topic {}; to keep its records, first run: milena topics undelete --topic-id {}",
                topic.name, topic.id
            ));
        }
    }
}

/// Returns the selected topics. Fails if a name matches nothing, except with `--if-exists` or
/// `--deleted`.
async fn chosen(
    session: &Session,
    arguments: &TopicsArguments,
) -> Result<Vec<DeletedTopic>, Failure> {
    let only = match &*arguments.topic {
        [name] if validate_topic_name(name).is_ok() && !arguments.deleted => Some(name.clone()),
        _ => None,
    };
    let mut topics = session.admin.list_deleted_topics(only.clone()).await?;
    if topics.is_empty() && only.is_some() {
        topics = session.admin.list_deleted_topics(None).await?;
    }
    let may_be_empty = arguments.if_exists || arguments.deleted;
    let names = Vec::from_iter(topics.iter().map(|topic| topic.name.clone()));
    let mut selected = BTreeSet::new();
    for text in &arguments.topic {
        // As in a deletion, the dots of a valid name match no other character.
        let found = if validate_topic_name(text).is_ok() {
            Vec::from_iter(names.contains(text).then(|| text.clone()))
        } else {
            select(names.clone(), text)?
        };
        if found.is_empty() && !may_be_empty {
            return Err(not_deleted(session, text, &names).await.into());
        }
        selected.extend(found);
    }
    topics.retain(|topic| arguments.topic.is_empty() || selected.contains(&topic.name));
    if let Some(id) = &arguments.topic_id {
        topics.retain(|topic| topic.id.to_string() == *id);
        if topics.is_empty() && !may_be_empty {
            return Err(format!(
                "no deleted topic has the id {id}; `milena topics list --deleted` shows the ids"
            )
            .into());
        }
    }
    Ok(topics)
}

async fn not_deleted(session: &Session, text: &str, names: &[String]) -> String {
    let live = session.admin.list_topics().await.unwrap_or_default();
    let hint = match nearest(text, names.iter().map(String::as_str)) {
        _ if live.iter().any(|topic| topic.name == text) => {
            "a topic of that name exists".to_owned()
        }
        Some(name) => format!("did you mean `{name}`?"),
        None => "its deletion may have been final, or it has expired or been purged".to_owned(),
    };
    format!("no deleted topic matches `{text}`; {hint}")
}

pub(super) async fn list(session: &Session, arguments: &TopicsArguments) -> Done {
    let topics = chosen(session, arguments).await?;
    if topics.is_empty() && !session.is_json() {
        session.note(&format!("No {} can be restored. A cluster keeps deleted topics from level {LEVEL} of milena.metadata.version, for milena.deleted.retention.ms.",
            if arguments.topic.is_empty() { "deleted topic" } else { "such topic" }));
    } else {
        print(session, &topics);
    }
    Ok(())
}

fn print(session: &Session, topics: &[DeletedTopic]) {
    if session.is_json() {
        return session.print_json(&Value::from_iter(topics.iter().map(to_json)));
    }
    let columns = [
        "TOPIC",
        "ID",
        "PARTITIONS",
        "SIZE",
        "TIERED",
        "DELETED",
        "EXPIRES",
        "INTACT-COPIES",
    ];
    let mut table = Table::new(&columns.map(|name| (name, 0)));
    for topic in topics {
        let tiered = Some(tiered_bytes(topic)).filter(|size| *size > 0);
        table.row([
            topic.name.clone(),
            topic.id.to_string(),
            topic.partitions.len().to_string(),
            size_bytes(topic).map_or("unknown".to_owned(), bytes),
            tiered.map_or(NOTHING.to_owned(), bytes),
            time(topic.deleted_at).unwrap_or_default(),
            time(topic.expires_at).unwrap_or("never".to_owned()),
            describe_copies(topic),
        ]);
    }
    session.print_records(&table, &[]);
}

fn to_json(topic: &DeletedTopic) -> Value {
    json!({
        "topic": topic.name,
        "topicId": topic.id.to_string(),
        "partitionCount": topic.partitions.len(),
        "sizeBytes": size_bytes(topic),
        "diskBytes": disk_bytes(topic),
        "tieredBytes": tiered_bytes(topic),
        "deleted": time(topic.deleted_at),
        "expires": time(topic.expires_at),
        "intactCopies": intact_copies(topic),
    })
}

async fn require_choice(
    session: &Session,
    arguments: &TopicsArguments,
) -> Result<Vec<DeletedTopic>, Failure> {
    if arguments.topic_id.is_none() {
        arguments.topics()?;
    }
    chosen(session, arguments).await
}

pub(super) async fn undelete(session: &Session, arguments: &TopicsArguments) -> Done {
    let configs = arguments.configs()?;
    let topics = require_choice(session, arguments).await?;
    if arguments.new_name.is_some() && topics.iter().any(|topic| topic.name != topics[0].name) {
        return Err("--as restores one topic, but several are selected".into());
    }
    session.name_cluster();
    let mut by_name: BTreeMap<&str, Vec<DeletedTopic>> = BTreeMap::new();
    for topic in &topics {
        by_name.entry(&topic.name).or_default().push(topic.clone());
    }
    let mut restored = BTreeMap::new();
    for (old_name, versions) in by_name {
        let fail = |message: String| session.failed(old_name, &ClientError::Invalid(message));
        let [topic] = &*versions else {
            print(session, &versions);
            fail(
                "several deleted topics have had this name; choose one with --topic-id".to_owned(),
            );
            continue;
        };
        if !warn(session, topic, &configs) && !arguments.force {
            fail("it was not restored; add --force to accept that loss".to_owned());
            continue;
        }
        let name = arguments.new_name.as_deref().unwrap_or(old_name).to_owned();
        let undeletion = Undeletion {
            validate_only: arguments.dry_run,
            id: topic.id,
            name: name.clone(),
            configs: configs.clone(),
        };
        match session.admin.undelete_topic(undeletion).await {
            Ok(()) if arguments.dry_run => {
                session.print_result(&format!("Would restore topic {name}."), &to_json(topic))
            }
            Ok(()) => drop(restored.insert(name, topic.clone())),
            Err(error) if already_exists(&error) => fail(format!(
                "a topic named {name} exists, and two topics are never merged; add --as {old_name}-restored or another free name"
            )),
            Err(error) => session.failed(old_name, &error),
        }
    }
    report_restored(session, restored).await;
    Ok(())
}

/// Prints the concerns about a restoration, and returns whether none is severe.
fn warn(session: &Session, topic: &DeletedTopic, configs: &[(String, String)]) -> bool {
    let concerns = concerns(topic, configs, Timestamp(Utc::now().timestamp_millis()));
    for concern in &concerns {
        session.note(&format!("warning: {}: {}", topic.name, concern.message));
    }
    concerns.iter().all(|concern| !concern.is_severe)
}

/// Waits until the `restored` topics have leaders, and reports each.
async fn report_restored(session: &Session, restored: BTreeMap<String, DeletedTopic>) {
    let mut offline: BTreeMap<String, usize> = restored
        .iter()
        .map(|(name, topic)| (name.clone(), topic.partitions.len()))
        .collect_tree();
    let mut deadline = Instant::now() + LEADER_TIMEOUT;
    while !offline.is_empty() && Instant::now() < deadline {
        sleep(LEADER_POLL_INTERVAL).await;
        let described = session
            .admin
            .describe_topics(offline.keys().cloned().collect::<Vec<_>>())
            .await;
        for (name, topic) in described.into_iter().flatten() {
            let count = topic.as_ref().map(count_offline);
            if let (Ok(count), Some(known)) = (count, offline.get_mut(&name))
                && count < *known
            {
                *known = count;
                deadline = Instant::now() + LEADER_TIMEOUT;
            }
        }
        offline.retain(|_, count| *count > 0);
    }
    for (name, topic) in restored {
        let count = offline.get(&name).copied().unwrap_or(0);
        let line = if name == topic.name {
            format!("Restored topic {name}.")
        } else {
            format!("Restored topic {} as {name}.", topic.name)
        };
        session.print_result(
            &line,
            &json!({"topic": name, "topicId": topic.id.to_string(), "offlinePartitions": count}),
        );
        if count > 0 {
            let message = format!(
                "{count} partitions have no leader yet; `milena cluster health` names them, and `milena why partition` shows the reason"
            );
            session.failed(name, &ClientError::Invalid(message));
        }
    }
}

fn count_offline(topic: &TopicDescription) -> usize {
    topic
        .partitions
        .iter()
        .filter(|partition| partition.leader.is_none())
        .count()
}

pub(super) async fn purge(session: &Session, arguments: &TopicsArguments) -> Done {
    let topics = require_choice(session, arguments).await?;
    if topics.is_empty() {
        return Ok(());
    }
    let asks = is_interactive() && !arguments.force;
    if arguments.dry_run || asks {
        print(session, &topics);
    }
    if arguments.dry_run {
        session.note("dry run: nothing was purged");
        return Ok(());
    }
    session.name_cluster();
    if asks && !confirm("Erase these records? They cannot be restored afterwards.") {
        return Err("nothing was purged".into());
    }
    for DeletedTopic { name, id, .. } in topics {
        match session.admin.purge_topic(id).await {
            Ok(()) => session.print_result(
                &format!("Purged topic {name} with id {id}."),
                &json!({"topic": name, "topicId": id.to_string()}),
            ),
            Err(error) => session.failed(name, &error),
        }
    }
    Ok(())
}
