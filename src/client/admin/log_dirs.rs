//! Admin operations on log directories: describe them and move replicas between them.

use std::collections::BTreeMap;

use super::call::{Call, Intent, by_topic};
use super::{Admin, Each};
use crate::ClientError;
use milena_wire::CollectTree as _;
use milena_wire::message;
use milena_wire::model::{BrokerId, ErrorCode, TopicPartition};
use milena_wire::protocol::messages::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic,
};
use milena_wire::protocol::messages::describe_log_dirs_response::DescribeLogDirsResult;
use milena_wire::protocol::messages::{AlterReplicaLogDirsRequest, DescribeLogDirsRequest};

/// A log directory of a broker.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogDirDescription {
    /// The path on the broker.
    pub path: String,
    /// The error that took the directory offline, or `None` if it is online.
    pub error: Option<ErrorCode>,
    /// The size of the file system in bytes, or `None` if the broker does not report it.
    pub total_bytes: Option<u64>,
    /// The free space in bytes, or `None` if the broker does not report it.
    pub usable_bytes: Option<u64>,
    /// Whether the directory is cordoned, so that it receives no new replicas (KIP-1066).
    pub is_cordoned: bool,
    /// The replicas stored in the directory.
    pub replicas: BTreeMap<TopicPartition, ReplicaInfo>,
}

/// A replica in a log directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReplicaInfo {
    /// The size on disk in bytes.
    pub size: i64,
    /// The number of offsets by which the replica lags.
    pub offset_lag: i64,
    /// Whether this is a future replica, which replaces the one in another directory once it has
    /// caught up.
    pub is_future: bool,
}

impl Admin {
    /// Describes the log directories of `brokers`, or of all brokers if `None`.
    ///
    /// # Errors
    /// The call fails if no broker responds. A broker's entry fails if that broker does not
    /// respond.
    pub fn describe_log_dirs(
        &self,
        brokers: Option<Vec<BrokerId>>,
    ) -> impl Future<Output = Result<Each<BrokerId, Vec<LogDirDescription>>, ClientError>> {
        self.call(async |call| call.for_each_broker(brokers, describe).await)
    }

    /// Moves replicas to another log directory of the same broker. Returns as soon as the moves
    /// have started.
    ///
    /// # Errors
    /// A replica fails if its broker does not respond, or the replica or the directory does not
    /// exist.
    pub fn alter_replica_log_dirs(
        &self,
        moves: BTreeMap<(BrokerId, TopicPartition), String>,
    ) -> impl Future<Output = Result<Each<(BrokerId, TopicPartition), ()>, ClientError>> {
        self.call(async |call| {
            let mut brokers = BTreeMap::<_, BTreeMap<_, Vec<_>>>::new();
            for ((broker, tp), path) in moves {
                let paths = brokers.entry(broker).or_default();
                paths.entry(path).or_default().push((tp, ()));
            }
            let alter = |call: Call, broker| {
                let paths = brokers.get(&broker).cloned().unwrap_or_default();
                async move { Ok(alter(&call, broker, paths).await) }
            };
            let responses = call.each(brokers.keys().copied().collect(), alter).await;
            let results = responses.into_iter().flat_map(|(broker, by_partition)| {
                by_partition
                    .unwrap_or_default()
                    .into_iter()
                    .map(move |(tp, result)| ((broker, tp), result))
            });
            Ok(results.collect_tree())
        })
    }
}

async fn describe(call: Call, broker: BrokerId) -> Result<Vec<LogDirDescription>, ClientError> {
    let build = |_| message!(DescribeLogDirsRequest { topics: None });
    let response = call.send_to_broker(broker, Intent::ReadOnly, build).await?;
    ClientError::check_response(response.error_code, None)?;
    Ok(response.results.into_iter().map(directory).collect())
}

fn directory(found: DescribeLogDirsResult) -> LogDirDescription {
    let replicas = found.topics.into_iter().flat_map(|topic| {
        topic.partitions.into_iter().map(move |replica| {
            let tp = TopicPartition::new(&*topic.name, replica.partition_index);
            let info = ReplicaInfo {
                size: replica.partition_size,
                offset_lag: replica.offset_lag,
                is_future: replica.is_future_key,
            };
            (tp, info)
        })
    });
    let code = ErrorCode::from_code(found.error_code).unwrap_or(ErrorCode::UnknownServerError);
    LogDirDescription {
        path: found.log_dir.to_string(),
        error: code.is_error().then_some(code),
        total_bytes: u64::try_from(found.total_bytes).ok(),
        usable_bytes: u64::try_from(found.usable_bytes).ok(),
        is_cordoned: found.is_cordoned,
        replicas: replicas.collect_tree(),
    }
}

type ByPath = BTreeMap<String, Vec<(TopicPartition, ())>>;

async fn alter(call: &Call, broker: BrokerId, paths: ByPath) -> Each<TopicPartition, ()> {
    let all: Vec<TopicPartition> = paths
        .values()
        .flatten()
        .map(|(tp, ())| tp.clone())
        .collect();
    let build = move |_| {
        let numbers = |all: Vec<(i32, ())>| all.into_iter().map(|(number, ())| number).collect();
        let dirs = paths.into_iter().map(|(path, partitions)| {
            let topics = by_topic(partitions).into_iter().map(|(name, partitions)| {
                message!(AlterReplicaLogDirTopic {
                    name: (&*name).into(),
                    partitions: numbers(partitions),
                })
            });
            message!(AlterReplicaLogDir {
                path: path.into(),
                topics: topics.collect(),
            })
        });
        message!(AlterReplicaLogDirsRequest {
            dirs: dirs.collect()
        })
    };
    let response = match call.send_to_broker(broker, Intent::Mutation, build).await {
        Ok(response) => response,
        Err(error) => {
            return all
                .into_iter()
                .map(|tp| (tp, Err(error.clone())))
                .collect_tree();
        }
    };
    response
        .results
        .into_iter()
        .flat_map(|topic| {
            topic.partitions.into_iter().map(move |found| {
                let tp = TopicPartition::new(&*topic.topic_name, found.partition_index);
                (tp, ClientError::check_mutation(found.error_code, None))
            })
        })
        .collect_tree()
}
