//! `milena transactions`, the equivalent of `kafka-transactions.sh`.

use std::collections::BTreeSet;
use std::process::ExitCode;

use chrono::Utc;
use clap::{Args, Subcommand};

use super::session::{self, Done, Failure, Session, SessionArguments};
use super::table::Table;
use milena_client::{ProducerState, TransactionFilter};
use milena_wire::model::{BrokerId, Offset, Timestamp, TopicPartition};

/// The columns of this command's tables that are numbers in JSON.
const NUMERIC_COLUMNS: &[&str] = &[
    "Coordinator",
    "CoordinatorEpoch",
    "CoordinatorId",
    "CurrentTransactionStartOffset",
    "CurrentTransactionStartTimeMs",
    "Duration(min)",
    "LastSequence",
    "LastTimestamp",
    "LatestCoordinatorEpoch",
    "Partition",
    "ProducerEpoch",
    "ProducerId",
    "StartOffset",
    "TransactionDurationMs",
    "TransactionTimeoutMs",
];

/// The arguments of `milena transactions`.
#[derive(Debug, Args)]
pub(super) struct TransactionsArguments {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    session: SessionArguments,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// List transactional IDs and their states.
    List {
        /// List only transactions that have been open for longer than this many milliseconds
        #[arg(long, value_name = "MS", allow_hyphen_values = true, value_parser = crate::typed_values::milliseconds::<i64>)]
        duration_filter: Option<i64>,
        /// List only transactional IDs that match this regular expression
        #[arg(long, value_name = "PATTERN")]
        transactional_id_pattern: Option<String>,
    },
    /// Show the current transaction of a transactional ID.
    Describe {
        /// Transactional ID to describe
        #[arg(long, value_name = "ID")]
        transactional_id: String,
    },
    /// Show the active producers of a partition.
    DescribeProducers {
        #[command(flatten)]
        partition: PartitionArguments,
        /// Broker to query [default: the partition leader]
        #[arg(long, value_name = "ID")]
        broker_id: Option<i32>,
    },
    /// Abort a hanging transaction in one partition.
    Abort {
        #[command(flatten)]
        partition: PartitionArguments,
        /// First offset of the transaction, as shown by find-hanging
        #[arg(long, value_name = "OFFSET")]
        start_offset: i64,
    },
    /// Find open transactions that their coordinator no longer tracks.
    FindHanging {
        /// Search only the partitions on this broker
        #[arg(long, value_name = "ID")]
        broker_id: Option<i32>,
        /// Search only this topic
        #[arg(long, value_name = "NAME")]
        topic: Option<String>,
        /// Search only this partition of the topic
        #[arg(long, value_name = "NUMBER", requires = "topic")]
        partition: Option<i32>,
        /// Minimum age of a hanging transaction in minutes; use the cluster's
        /// transaction.max.timeout.ms
        #[arg(long, value_name = "MINUTES", default_value_t = 15)]
        max_transaction_timeout: i64,
    },
    /// Abort the open transaction of a transactional ID and fence its producer.
    #[command(name = "forceTerminateTransaction", alias = "force-terminate")]
    ForceTerminate {
        /// Transactional ID to terminate
        #[arg(
            long = "transactionalId",
            alias = "transactional-id",
            value_name = "ID"
        )]
        transactional_id: String,
    },
}

#[derive(Debug, Args)]
struct PartitionArguments {
    /// Topic name
    #[arg(long, value_name = "NAME")]
    topic: String,
    /// Partition number
    #[arg(long, value_name = "NUMBER")]
    partition: i32,
}

impl PartitionArguments {
    fn tp(&self) -> TopicPartition {
        TopicPartition::new(self.topic.as_str(), self.partition)
    }
}

/// Runs `milena transactions`.
pub(super) fn run(arguments: &TransactionsArguments) -> ExitCode {
    session::run(&arguments.session, &[], async |session| {
        match &arguments.action {
            Action::List {
                duration_filter,
                transactional_id_pattern,
            } => {
                let filter = TransactionFilter {
                    duration_ms: *duration_filter,
                    transactional_id_pattern: transactional_id_pattern.clone(),
                    ..TransactionFilter::default()
                };
                list(session, filter).await
            }
            Action::Describe { transactional_id } => describe(session, transactional_id).await,
            Action::DescribeProducers {
                partition,
                broker_id,
            } => describe_producers(session, partition.tp(), broker_id.map(BrokerId)).await,
            Action::Abort {
                partition,
                start_offset,
            } => abort(session, partition.tp(), Offset(*start_offset)).await,
            Action::FindHanging {
                broker_id,
                topic,
                partition,
                max_transaction_timeout,
            } => {
                let broker = broker_id.map(BrokerId);
                let partitions = searched(session, broker, topic.as_ref(), *partition).await?;
                let age_ms = max_transaction_timeout.saturating_mul(60_000);
                find_hanging(session, partitions, broker, age_ms).await
            }
            Action::ForceTerminate { transactional_id } => {
                session.name_cluster();
                let admin = &session.admin;
                Ok(admin.force_terminate_transaction(transactional_id).await?)
            }
        }
    })
}

/// Formats an optional number as Kafka's tool does.
fn or_none(number: Option<i64>) -> String {
    number.map_or_else(|| "None".to_owned(), |number| number.to_string())
}

async fn list(session: &Session, filter: TransactionFilter) -> Done {
    let mut table = Table::new(&[
        ("TransactionalId", 0),
        ("Coordinator", 0),
        ("ProducerId", 0),
        ("TransactionState", 0),
    ]);
    for (broker, found) in session.admin.list_transactions(filter).await? {
        let found = match found {
            Ok(found) => found,
            Err(error) => {
                session.failed(format!("broker {broker}"), &error);
                continue;
            }
        };
        for item in found {
            let producer = item.producer_id.to_string();
            table.row([
                item.transactional_id,
                broker.to_string(),
                producer,
                item.state,
            ]);
        }
    }
    session.print_records(&table, NUMERIC_COLUMNS);
    Ok(())
}

async fn describe(session: &Session, id: &str) -> Done {
    let described = session.admin.describe_transactions(vec![id.to_owned()]);
    let mut table = Table::new(&[
        ("CoordinatorId", 0),
        ("TransactionalId", 0),
        ("ProducerId", 0),
        ("ProducerEpoch", 0),
        ("TransactionState", 0),
        ("TransactionTimeoutMs", 0),
        ("CurrentTransactionStartTimeMs", 0),
        ("TransactionDurationMs", 0),
        ("TopicPartitions", 0),
    ]);
    for (id, described) in described.await? {
        let found = described?;
        let duration = found.start_time_ms.map(|start| now().saturating_sub(start));
        let partitions = found
            .partitions
            .iter()
            .map(|tp| format!("{}-{}", tp.topic, tp.partition));
        table.row([
            found.coordinator.to_string(),
            id,
            found.producer_id.to_string(),
            found.producer_epoch.to_string(),
            found.state,
            found.timeout_ms.to_string(),
            or_none(found.start_time_ms),
            or_none(duration),
            partitions.collect::<Vec<_>>().join(","),
        ]);
    }
    session.print_records(&table, NUMERIC_COLUMNS);
    Ok(())
}

fn now() -> i64 {
    Utc::now().timestamp_millis()
}

async fn producers(
    session: &Session,
    tp: TopicPartition,
    broker: Option<BrokerId>,
) -> Result<Vec<ProducerState>, Failure> {
    let described = session
        .admin
        .describe_producers(BTreeSet::from([tp]), broker)
        .await?;
    let described = described.into_values().next().transpose()?;
    Ok(described.unwrap_or_default())
}

async fn describe_producers(
    session: &Session,
    tp: TopicPartition,
    broker: Option<BrokerId>,
) -> Done {
    let mut table = Table::new(&[
        ("ProducerId", 0),
        ("ProducerEpoch", 0),
        ("LatestCoordinatorEpoch", 0),
        ("LastSequence", 0),
        ("LastTimestamp", 0),
        ("CurrentTransactionStartOffset", 0),
    ]);
    for item in producers(session, tp, broker).await? {
        table.row([
            item.producer_id.to_string(),
            item.producer_epoch.to_string(),
            item.coordinator_epoch.unwrap_or(-1).to_string(),
            item.last_sequence.to_string(),
            item.last_timestamp.to_string(),
            or_none(item.transaction_start_offset.map(|offset| offset.0)),
        ]);
    }
    session.print_records(&table, NUMERIC_COLUMNS);
    Ok(())
}

async fn abort(session: &Session, tp: TopicPartition, start: Offset) -> Done {
    session.name_cluster();
    if session
        .admin
        .abort_transaction_at(tp.clone(), start)
        .await?
    {
        return Ok(());
    }
    Err(format!(
        "no open transaction in {tp} starts at offset {start}; run describe-producers to list them"
    )
    .into())
}

/// Returns the partitions to search for hanging transactions.
async fn searched(
    session: &Session,
    broker: Option<BrokerId>,
    topic: Option<&String>,
    partition: Option<i32>,
) -> Result<BTreeSet<TopicPartition>, Failure> {
    if broker.is_none() && topic.is_none() {
        return Err("no partitions to search; add --broker-id ID or --topic NAME".into());
    }
    let names = match topic {
        Some(topic) => vec![topic.clone()],
        None => {
            let topics = session.admin.list_topics().await?;
            topics.into_iter().map(|topic| topic.name).collect()
        }
    };
    let mut found = BTreeSet::new();
    for (name, topic) in session.admin.describe_topics(names).await? {
        let partitions = topic?.partitions.into_iter().filter(|info| {
            partition.is_none_or(|number| number == info.partition)
                && broker.is_none_or(|broker| info.replicas.contains(&broker))
        });
        found.extend(partitions.map(|info| TopicPartition::new(&*name, info.partition)));
    }
    Ok(found)
}

/// Prints the open transactions older than `age_ms` that no coordinator tracks.
async fn find_hanging(
    session: &Session,
    partitions: BTreeSet<TopicPartition>,
    broker: Option<BrokerId>,
    age_ms: i64,
) -> Done {
    let idle_since = Timestamp(now().saturating_sub(age_ms));
    let hanging = session
        .admin
        .find_hanging_transactions(partitions, broker, idle_since)
        .await?;
    let mut table = Table::new(&[
        ("Topic", 0),
        ("Partition", 0),
        ("ProducerId", 0),
        ("ProducerEpoch", 0),
        ("CoordinatorEpoch", 0),
        ("StartOffset", 0),
        ("LastTimestamp", 0),
        ("Duration(min)", 0),
    ]);
    for (tp, item) in hanging {
        table.row([
            tp.topic.to_string(),
            tp.partition.to_string(),
            item.producer_id.to_string(),
            item.producer_epoch.to_string(),
            item.coordinator_epoch.unwrap_or(-1).to_string(),
            item.transaction_start_offset
                .map_or(-1, |offset| offset.0)
                .to_string(),
            item.last_timestamp.to_string(),
            (now().saturating_sub(item.last_timestamp) / 60_000).to_string(),
        ]);
    }
    session.print_records(&table, NUMERIC_COLUMNS);
    Ok(())
}
