//! `milena verifiable-consumer`: a member of a group that tells what it gets, reads and commits.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use serde_json::{Value, json};

use super::tell;
use crate::cli::session::{self, Done, Failure, SessionArguments};
use crate::cli::stops::Stops;
use milena_client::{Consumer, ConsumerRebalanceListener, OffsetAndMetadata};
use milena_wire::model::{Offset, TopicPartition};
use milena_wire::record::ConsumerRecord;

/// How long a poll waits; then there is another.
const POLL: Duration = Duration::from_secs(60);

/// What is read, and by whom.
#[derive(Debug, Args)]
pub(in crate::cli) struct VerifiableConsumerArguments {
    /// The topic
    #[arg(long, value_name = "NAME")]
    topic: String,
    /// The group
    #[arg(long, value_name = "ID")]
    group_id: String,
    /// The id of a static member
    #[arg(long, value_name = "ID")]
    group_instance_id: Option<String>,
    /// classic or consumer
    #[arg(long, value_name = "PROTOCOL", default_value = "classic")]
    group_protocol: String,
    /// The assignor of the brokers, with the protocol consumer
    #[arg(long, value_name = "NAME")]
    group_remote_assignor: Option<String>,
    /// The assignor of the members, with the protocol classic
    #[arg(long, value_name = "CLASS")]
    assignment_strategy: Option<String>,
    /// session.timeout.ms, with the protocol classic
    #[arg(long, value_name = "MS")]
    session_timeout: Option<String>,
    /// How many records; -1 is without end
    #[arg(long, value_name = "COUNT", default_value_t = -1, allow_hyphen_values = true)]
    max_messages: i64,
    /// earliest, latest or none
    #[arg(long, value_name = "POLICY", default_value = "earliest")]
    reset_policy: String,
    /// Have the consumer commit by itself
    #[arg(long)]
    enable_autocommit: bool,
    /// How long it may take to leave the group
    #[arg(long, value_name = "MS", default_value_t = 30_000)]
    close_timeout: u64,
    /// Tell each record
    #[arg(long)]
    verbose: bool,
    #[command(flatten)]
    session: SessionArguments,
}

/// Tells of partitions that come and go.
struct Telling;

fn named(partitions: &[TopicPartition]) -> Value {
    let partitions = partitions.iter();
    let partitions = partitions.map(|at| json!({"topic": &*at.topic, "partition": at.partition}));
    json!({"partitions": partitions.collect::<Vec<_>>()})
}

impl ConsumerRebalanceListener for Telling {
    async fn revoked(&mut self, _: &Consumer, partitions: &[TopicPartition]) {
        tell("partitions_revoked", named(partitions));
    }

    async fn assigned(&mut self, _: &Consumer, partitions: &[TopicPartition]) {
        tell("partitions_assigned", named(partitions));
    }
}

/// Runs the command.
pub(in crate::cli) fn run(arguments: &VerifiableConsumerArguments) -> ExitCode {
    session::run(&arguments.session, &[], async |session| {
        let consumer = session.client.consumer(&arguments.settings())?;
        let told = read(arguments, &consumer).await;
        let timeout = Duration::from_millis(arguments.close_timeout);
        let closed = tokio::time::timeout(timeout, consumer.close()).await;
        closed.map_err(|_| "the group was not left within --close-timeout")??;
        tell("shutdown_complete", json!({}));
        told
    })
}

impl VerifiableConsumerArguments {
    fn settings(&self) -> Vec<(&'static str, &str)> {
        let commits = if self.enable_autocommit {
            "true"
        } else {
            "false"
        };
        let mut settings = vec![
            ("group.id", &*self.group_id),
            ("group.protocol", &self.group_protocol),
            ("auto.offset.reset", &self.reset_policy),
            ("enable.auto.commit", commits),
        ];
        let optional = [
            ("group.instance.id", &self.group_instance_id),
            ("group.remote.assignor", &self.group_remote_assignor),
            ("partition.assignment.strategy", &self.assignment_strategy),
            ("session.timeout.ms", &self.session_timeout),
        ];
        let set = optional.into_iter();
        settings.extend(set.filter_map(|(key, value)| Some((key, value.as_deref()?))));
        settings
    }
}

async fn read(arguments: &VerifiableConsumerArguments, consumer: &Consumer) -> Done {
    let mut stops = Stops::listen().map_err(|error| format!("signals: {error}"))?;
    consumer.subscribe_with([&arguments.topic], Telling).await?;
    tell("startup_complete", json!({}));
    let enough = usize::try_from(arguments.max_messages).unwrap_or(usize::MAX);
    let mut count = 0;
    while count < enough {
        let records = tokio::select! {
            biased;
            (_, status) = stops.next() => {
                tell("shutdown_requested", json!({}));
                return Err(Failure::stopped(status));
            }
            records = consumer.poll(POLL) => records?,
        };
        let records = &records[..records.len().min(enough - count)];
        if records.is_empty() {
            continue;
        }
        count += records.len();
        let ends = consumed(records, arguments.verbose);
        if !arguments.enable_autocommit {
            commit(consumer, ends).await;
        }
    }
    Ok(())
}

/// Tells what came, and gives where each partition goes on.
fn consumed(records: &[ConsumerRecord], is_verbose: bool) -> BTreeMap<TopicPartition, Offset> {
    let mut partitions = BTreeMap::<TopicPartition, (u64, Offset, Offset)>::new();
    for record in records {
        let at = TopicPartition::new(record.topic.clone(), record.partition);
        let first = (0, record.offset, record.offset);
        let (count, _, last) = partitions.entry(at).or_insert(first);
        (*count, *last) = (*count + 1, record.offset);
        if is_verbose {
            let text = |bytes: &Option<bytes::Bytes>| {
                let text = bytes.as_ref().map(|bytes| String::from_utf8_lossy(bytes));
                text.map(std::borrow::Cow::into_owned)
            };
            let (key, value) = (text(&record.key), text(&record.value));
            tell(
                "record_data",
                json!({
                    "key": key, "value": value, "topic": &*record.topic,
                    "partition": record.partition, "offset": record.offset.0,
                }),
            );
        }
    }
    let summaries = partitions.iter().map(|(at, (count, first, last))| {
        json!({
            "topic": &*at.topic, "partition": at.partition, "count": count,
            "minOffset": first.0, "maxOffset": last.0,
        })
    });
    let summaries: Vec<Value> = summaries.collect();
    tell(
        "records_consumed",
        json!({"count": records.len(), "partitions": summaries}),
    );
    let ends = partitions.into_iter();
    ends.map(|(at, (_, _, last))| (at, last + 1)).collect()
}

async fn commit(consumer: &Consumer, ends: BTreeMap<TopicPartition, Offset>) {
    let offsets = ends.iter().map(
        |(at, offset)| json!({"topic": &*at.topic, "partition": at.partition, "offset": offset.0}),
    );
    let offsets: Vec<Value> = offsets.collect();
    let ends = ends.into_iter();
    let ends = ends.map(|(at, offset)| (at, OffsetAndMetadata::from(offset)));
    let mut event = json!({"offsets": offsets, "success": true});
    if let Err(error) = consumer.commit_offsets(ends).await {
        event["success"] = json!(false);
        event["error"] = json!(error.to_string());
    }
    tell("offsets_committed", event);
}
