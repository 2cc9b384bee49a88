//! DescribeLogDirs: returns this broker's log directories with their space and replicas (KIP-113,
//! KIP-827).

use std::collections::{BTreeMap, HashMap, HashSet};

use crate::gateway::{Gateway, LogDirReplica, LogDirReport};
use crate::request_context::{Operation, RequestContext, Resource, authorize};
use milena_wire::message;
use milena_wire::model::ErrorCode;
use milena_wire::protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;
use milena_wire::protocol::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use milena_wire::protocol::messages::{DescribeLogDirsRequest, DescribeLogDirsResponse, StrBytes};

/// The requested partitions; `None` means all.
type Requested = Option<HashMap<StrBytes, HashSet<i32>>>;

pub(crate) async fn handle(
    gateway: &Gateway,
    request: DescribeLogDirsRequest,
    _version: i16,
    context: &RequestContext,
) -> DescribeLogDirsResponse {
    if !authorize(context, Operation::Describe, Resource::Cluster) {
        return message!(DescribeLogDirsResponse {
            error_code: ErrorCode::ClusterAuthorizationFailed.code()
        });
    }
    let requested = request.topics.map(by_topic);
    let reports = gateway.log_dirs.log_dirs().await;
    message!(DescribeLogDirsResponse {
        results: reports
            .into_iter()
            .map(|report| describe(report, &requested))
            .collect(),
    })
}

fn by_topic(topics: Vec<DescribableLogDirTopic>) -> HashMap<StrBytes, HashSet<i32>> {
    let mut requested: HashMap<StrBytes, HashSet<i32>> = HashMap::new();
    for topic in topics {
        requested
            .entry(topic.topic)
            .or_default()
            .extend(topic.partitions);
    }
    requested
}

fn is_requested(requested: &Requested, replica: &LogDirReplica) -> bool {
    let Some(requested) = requested else {
        return true;
    };
    requested
        .get(&StrBytes::from(&*replica.topic))
        .is_some_and(|partitions| partitions.contains(&replica.partition))
}

fn describe(report: LogDirReport, requested: &Requested) -> DescribeLogDirsResult {
    let mut topics: BTreeMap<&str, Vec<DescribeLogDirsPartition>> = BTreeMap::new();
    for replica in report
        .replicas
        .iter()
        .filter(|r| is_requested(requested, r))
    {
        let partition = message!(DescribeLogDirsPartition {
            partition_index: replica.partition,
            partition_size: replica.size_bytes,
            offset_lag: replica.offset_lag,
            is_future_key: replica.is_future,
        });
        topics.entry(&replica.topic).or_default().push(partition);
    }
    let error = if report.is_offline {
        ErrorCode::KafkaStorageError
    } else {
        ErrorCode::None
    };
    message!(DescribeLogDirsResult {
        error_code: error.code(),
        log_dir: report.path.as_str().into(),
        topics: topics
            .into_iter()
            .map(|(name, partitions)| message!(DescribeLogDirsTopic {
                name: name.into(),
                partitions: partitions,
            }))
            .collect(),
        total_bytes: report.total_bytes,
        usable_bytes: report.usable_bytes,
        is_cordoned: report.is_cordoned,
    })
}
