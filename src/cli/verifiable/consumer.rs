//! `milena verifiable-consumer`: a group member that reports its assignments, records and commits
//! as JSON events.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use serde_json::{Value, json};

use super::print_event;
use crate::printing::has_output_ended;
use crate::session::{self, Done, Failure, SessionArguments};
use crate::signals::StopSignals;
use milena_client::{Consumer, ConsumerRebalanceListener, OffsetAndMetadata};
use milena_wire::CollectTree as _;
use milena_wire::model::{Offset, TopicPartition};
use milena_wire::record::ConsumerRecord;

/// The poll timeout. The command polls again when it expires.
const POLL: Duration = Duration::from_secs(60);

/// The arguments of `milena verifiable-consumer`.
#[derive(Debug, Args)]
pub(crate) struct VerifiableConsumerArguments {
    /// Topic to consume
    #[arg(long, value_name = "NAME")]
    topic: String,
    /// Consumer group ID
    #[arg(long, value_name = "ID")]
    group_id: String,
    /// Instance ID for static membership
    #[arg(long, value_name = "ID")]
    group_instance_id: Option<String>,
    /// Group protocol: classic or consumer
    #[arg(long, value_name = "PROTOCOL", default_value = "classic")]
    group_protocol: String,
    /// Server-side assignor, with the consumer protocol
    #[arg(long, value_name = "NAME")]
    group_remote_assignor: Option<String>,
    /// Client-side assignment strategy, with the classic protocol
    #[arg(long, value_name = "CLASS")]
    assignment_strategy: Option<String>,
    /// Session timeout in milliseconds, with the classic protocol
    #[arg(long, value_name = "MS", value_parser = crate::typed_values::milliseconds::<String>)]
    session_timeout: Option<String>,
    /// Number of records to consume; -1 is unlimited
    #[arg(long, value_name = "COUNT", default_value_t = -1, allow_hyphen_values = true)]
    max_messages: i64,
    /// Offset reset policy: earliest, latest or none
    #[arg(long, value_name = "POLICY", default_value = "earliest")]
    reset_policy: String,
    /// Use auto-commit instead of committing after each poll
    #[arg(long)]
    enable_autocommit: bool,
    /// Maximum time to leave the group on exit, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 30_000, value_parser = crate::typed_values::milliseconds::<u64>)]
    close_timeout: u64,
    /// Print an event for every record
    #[arg(long)]
    verbose: bool,
    #[command(flatten)]
    session: SessionArguments,
}

/// Prints an event for each assignment change.
struct EventListener;

fn named(partitions: &[TopicPartition]) -> Value {
    let partitions = partitions
        .iter()
        .map(|tp| json!({"topic": &*tp.topic, "partition": tp.partition}));
    json!({"partitions": partitions.collect::<Vec<_>>()})
}

impl ConsumerRebalanceListener for EventListener {
    async fn revoked(&mut self, _: &Consumer, partitions: &[TopicPartition]) {
        print_event("partitions_revoked", named(partitions));
    }

    async fn assigned(&mut self, _: &Consumer, partitions: &[TopicPartition]) {
        print_event("partitions_assigned", named(partitions));
    }
}

/// Runs `milena verifiable-consumer`.
pub(crate) fn run(arguments: &VerifiableConsumerArguments) -> ExitCode {
    session::run_consumer(&arguments.session, None, async |session| {
        let consumer = session.client.consumer(&arguments.settings())?;
        let result = read(arguments, &consumer).await;
        let timeout = Duration::from_millis(arguments.close_timeout);
        let closed = tokio::time::timeout(timeout, consumer.close()).await;
        closed.map_err(|_| "timed out leaving the group (--close-timeout)")??;
        print_event("shutdown_complete", json!({}));
        result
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
    let mut signals = StopSignals::listen()
        .map_err(|error| format!("cannot install signal handlers: {error}"))?;
    consumer
        .subscribe_with([&arguments.topic], EventListener)
        .await?;
    print_event("startup_complete", json!({}));
    let total = usize::try_from(arguments.max_messages).unwrap_or(usize::MAX);
    let mut count = 0;
    while count < total && !has_output_ended() {
        let records = tokio::select! {
            biased;
            (_, status) = signals.next() => {
                print_event("shutdown_requested", json!({}));
                return Err(Failure::stopped(status));
            }
            records = consumer.poll(POLL) => records?,
        };
        let (records, surplus) = records.split_at(records.len().min(total - count));
        unread(consumer, surplus).await?;
        if records.is_empty() {
            continue;
        }
        count += records.len();
        let ends = consumed(records, arguments.verbose);
        if has_output_ended() {
            unread(consumer, records).await?;
        } else if !arguments.enable_autocommit {
            commit(consumer, ends).await;
        }
    }
    Ok(())
}

/// Seeks back to records that were not printed, so that no automatic commit passes them.
async fn unread(consumer: &Consumer, records: &[ConsumerRecord]) -> Done {
    let runs = records.chunk_by(|one, next| one.partition == next.partition);
    for run in runs.rev() {
        let partition = TopicPartition::new(run[0].topic.clone(), run[0].partition);
        consumer.seek(&partition, run[0].offset).await?;
    }
    Ok(())
}

/// Prints the events for one poll, and returns the next offset of each partition.
fn consumed(records: &[ConsumerRecord], is_verbose: bool) -> BTreeMap<TopicPartition, Offset> {
    let mut partitions = BTreeMap::<TopicPartition, (u64, Offset, Offset)>::new();
    for record in records {
        let tp = TopicPartition::new(record.topic.clone(), record.partition);
        let first = (0, record.offset, record.offset);
        let (count, _, last) = partitions.entry(tp).or_insert(first);
        *count += 1;
        *last = record.offset;
        if is_verbose {
            let text = |bytes: &Option<bytes::Bytes>| {
                bytes
                    .as_ref()
                    .map(|bytes| String::from_utf8_lossy(bytes))
                    .map(std::borrow::Cow::into_owned)
            };
            let key = text(&record.key);
            let value = text(&record.value);
            print_event(
                "record_data",
                json!({
                    "key": key, "value": value, "topic": &*record.topic,
                    "partition": record.partition, "offset": record.offset.0,
                }),
            );
        }
    }
    let summaries: Vec<Value> = partitions
        .iter()
        .map(|(tp, (count, first, last))| {
            json!({
                "topic": &*tp.topic, "partition": tp.partition, "count": count,
                "minOffset": first.0, "maxOffset": last.0,
            })
        })
        .collect();
    print_event(
        "records_consumed",
        json!({"count": records.len(), "partitions": summaries}),
    );
    partitions
        .into_iter()
        .map(|(tp, (_, _, last))| (tp, last + 1))
        .collect_tree()
}

async fn commit(consumer: &Consumer, ends: BTreeMap<TopicPartition, Offset>) {
    let offsets: Vec<Value> = ends.iter().map(
        |(tp, offset)| json!({"topic": &*tp.topic, "partition": tp.partition, "offset": offset.0}),
    ).collect();
    let ends = ends
        .into_iter()
        .map(|(tp, offset)| (tp, OffsetAndMetadata::from(offset)));
    let mut event = json!({"offsets": offsets, "success": true});
    if let Err(error) = consumer.commit_offsets(ends).await {
        event["success"] = json!(false);
        event["error"] = json!(error.to_string());
    }
    print_event("offsets_committed", event);
}
