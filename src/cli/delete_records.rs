//! `milena delete-records`, the equivalent of `kafka-delete-records.sh`. It also accepts a topic
//! instead of a file.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use serde_json::{Value, json};

use super::partition_files;
use super::session::{self, Done, Failure, Session, SessionArguments};
use milena_client::ClientError;
use milena_wire::CollectTree as _;
use milena_wire::model::ErrorCode;
use milena_wire::model::{Offset, TopicPartition};

/// The arguments of `milena delete-records`.
#[derive(Debug, Args)]
pub(super) struct DeleteRecordsArguments {
    /// JSON file with offsets:
    /// {"version":1,"partitions":[{"topic":"orders","partition":0,"offset":3}]}
    #[arg(long, value_name = "FILE")]
    offset_json_file: Option<PathBuf>,
    /// Topic to delete records from, instead of --offset-json-file
    #[arg(short, long, value_name = "NAME", conflicts_with = "offset_json_file")]
    topic: Option<String>,
    /// Delete only from this partition [default: all partitions]
    #[arg(short, long, value_name = "NUMBER")]
    partition: Option<i32>,
    /// Delete the records before this offset [default: all records]
    #[arg(long, value_name = "OFFSET")]
    offset: Option<i64>,
    #[command(flatten)]
    session: SessionArguments,
}

/// Runs `milena delete-records`.
pub(super) fn run(arguments: &DeleteRecordsArguments) -> ExitCode {
    session::run(&arguments.session, &[], async |session| {
        let before = match (&arguments.offset_json_file, &arguments.topic) {
            (Some(path), _) => of_file(partition_files::read(path)?)?,
            (None, Some(topic)) => of_topic(session, arguments, topic).await?,
            (None, None) => {
                return Err(
                    "no records specified; add --topic NAME or --offset-json-file FILE".into(),
                );
            }
        };
        session.name_cluster();
        delete(session, before).await
    })
}

fn of_file(
    entries: Vec<partition_files::Entry>,
) -> Result<BTreeMap<TopicPartition, Offset>, Failure> {
    entries
        .into_iter()
        .map(|entry| {
            let offset = entry.field("offset").and_then(partition_files::integer);
            let tp = &entry.tp;
            let offset = offset.ok_or_else(|| {
                format!(
                    "the entry for {}-{} has no `offset`",
                    tp.topic, tp.partition
                )
            })?;
            Ok((entry.tp, Offset(offset)))
        })
        .collect()
}

async fn of_topic(
    session: &Session,
    arguments: &DeleteRecordsArguments,
    topic: &str,
) -> Result<BTreeMap<TopicPartition, Offset>, Failure> {
    let numbers = match arguments.partition {
        Some(number) => vec![number],
        None => session
            .admin
            .describe_topics(vec![topic.to_owned()])
            .await?
            .into_values()
            .next()
            .transpose()?
            .map(|topic| topic.partitions)
            .unwrap_or_default()
            .into_iter()
            .map(|info| info.partition)
            .collect(),
    };
    let offset = arguments.offset.map_or(Offset::NONE, Offset);
    Ok(numbers
        .into_iter()
        .map(|number| (TopicPartition::new(topic, number), offset))
        .collect_tree())
}

async fn delete(session: &Session, before: BTreeMap<TopicPartition, Offset>) -> Done {
    if !session.is_json() {
        session.print("Executing records delete operation\n");
    }
    let results = session.admin.delete_records(before).await?;
    if !session.is_json() {
        session.print("Records delete operation completed:\n");
    }
    let mut json = Vec::new();
    for (tp, result) in results {
        let name = format!("{}-{}", tp.topic, tp.partition);
        match result {
            Ok(offset) => {
                json.push(json!({
                    "topic": &*tp.topic, "partition": tp.partition, "lowWatermark": offset.0,
                }));
                if !session.is_json() {
                    session.print(&format!("partition: {name}\tlow_watermark: {offset}\n"));
                }
            }
            Err(ClientError::Refused {
                code: code @ ErrorCode::PolicyViolation,
                ..
            }) => {
                let message = "the topic is a mirror topic, has milena.deletion.protection=true, or its cleanup.policy is only compact";
                let message = Some(message.to_owned());
                session.failed(name, &ClientError::Refused { code, message });
            }
            Err(error) => session.failed(name, &error),
        }
    }
    if session.is_json() {
        session.print_json(&Value::Array(json));
    }
    Ok(())
}
