//! The log directories of brokers: what lies in them, and moving replicas from one to another.

use std::collections::BTreeMap;

use super::asking::{Call, Intent, by_topic};
use super::{Admin, Each};
use crate::ClientError;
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
    /// Its path on that broker.
    pub path: String,
    /// Why it is offline, if it is.
    pub error: Option<ErrorCode>,
    /// The size of its file system in bytes; `None` where the broker does not say.
    pub total_bytes: Option<u64>,
    /// What is free there in bytes; `None` where the broker does not say.
    pub usable_bytes: Option<u64>,
    /// Whether it gets no new replicas (KIP-1066).
    pub is_cordoned: bool,
    /// The replicas in it.
    pub replicas: BTreeMap<TopicPartition, ReplicaInfo>,
}

/// A replica in a log directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReplicaInfo {
    /// Its bytes on the disk.
    pub size: i64,
    /// How many offsets it lacks.
    pub offset_lag: i64,
    /// Whether it takes the place of one in another directory when it has everything.
    pub is_future: bool,
}

impl Admin {
    /// The log directories of these brokers, or of all.
    ///
    /// # Errors
    /// When no broker answers; of a broker, when that one does not.
    pub async fn describe_log_dirs(
        &self,
        brokers: Option<Vec<BrokerId>>,
    ) -> Result<Each<BrokerId, Vec<LogDirDescription>>, ClientError> {
        self.call(async |call| call.ask_brokers(brokers, describe).await)
            .await
    }

    /// Has replicas move to another log directory of their broker. It answers when they begin to.
    ///
    /// # Errors
    /// When no broker answers; of a replica, when there is none, or no such directory.
    pub async fn alter_replica_log_dirs(
        &self,
        moves: BTreeMap<(BrokerId, TopicPartition), String>,
    ) -> Result<Each<(BrokerId, TopicPartition), ()>, ClientError> {
        self.call(async |call| {
            let mut brokers = BTreeMap::<_, BTreeMap<_, Vec<_>>>::new();
            for ((broker, at), path) in moves {
                let paths = brokers.entry(broker).or_default();
                paths.entry(path).or_default().push((at, ()));
            }
            let alter = |call: Call, broker| {
                let paths = brokers.get(&broker).cloned().unwrap_or_default();
                async move { Ok(alter(&call, broker, paths).await) }
            };
            let answers = call.each(brokers.keys().copied().collect(), alter).await;
            let results = answers.into_iter().flat_map(|(broker, told)| {
                let told = told.unwrap_or_default().into_iter();
                told.map(move |(at, result)| ((broker, at), result))
            });
            Ok(results.collect())
        })
        .await
    }
}

async fn describe(call: Call, broker: BrokerId) -> Result<Vec<LogDirDescription>, ClientError> {
    let build = |_| message!(DescribeLogDirsRequest { topics: None });
    let answer = call.ask_broker(broker, Intent::Ask, build).await?;
    ClientError::of_answer(answer.error_code, None)?;
    Ok(answer.results.into_iter().map(directory).collect())
}

fn directory(found: DescribeLogDirsResult) -> LogDirDescription {
    let replicas = found.topics.into_iter().flat_map(|topic| {
        topic.partitions.into_iter().map(move |replica| {
            let at = TopicPartition::new(&*topic.name, replica.partition_index);
            let info = ReplicaInfo {
                size: replica.partition_size,
                offset_lag: replica.offset_lag,
                is_future: replica.is_future_key,
            };
            (at, info)
        })
    });
    let code = ErrorCode::from_code(found.error_code).unwrap_or(ErrorCode::UnknownServerError);
    LogDirDescription {
        path: found.log_dir.to_string(),
        error: code.is_error().then_some(code),
        total_bytes: u64::try_from(found.total_bytes).ok(),
        usable_bytes: u64::try_from(found.usable_bytes).ok(),
        is_cordoned: found.is_cordoned,
        replicas: replicas.collect(),
    }
}

type ByPath = BTreeMap<String, Vec<(TopicPartition, ())>>;

async fn alter(call: &Call, broker: BrokerId, paths: ByPath) -> Each<TopicPartition, ()> {
    let all = paths.values().flatten();
    let all: Vec<TopicPartition> = all.map(|(at, ())| at.clone()).collect();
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
    let answer = match call.ask_broker(broker, Intent::Change, build).await {
        Ok(answer) => answer,
        Err(error) => return all.into_iter().map(|at| (at, Err(error.clone()))).collect(),
    };
    let results = answer.results.into_iter().flat_map(|topic| {
        topic.partitions.into_iter().map(move |found| {
            let at = TopicPartition::new(&*topic.topic_name, found.partition_index);
            (at, ClientError::of_change(found.error_code, None))
        })
    });
    results.collect()
}
