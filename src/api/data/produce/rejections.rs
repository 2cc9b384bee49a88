//! Withholds the errors that end a producer's transaction or sequence, unless this broker still
//! leads. The producer may have continued with another leader, which the local log does not show.

use futures_util::future::join_all;

use crate::data::leader_hints::new_leader;
use crate::data_path::find_topic;
use crate::gateway::Gateway;
use milena_wire::model::ErrorCode;
use milena_wire::protocol::TopicKey;
use milena_wire::protocol::produce::{PartitionResult, ProduceRequest};

/// Whether the result is an error that depends on the producer's recorded state.
pub(super) fn rejects_producer(result: &PartitionResult) -> bool {
    matches!(
        result.error_code,
        ErrorCode::OutOfOrderSequenceNumber
            | ErrorCode::InvalidProducerEpoch
            | ErrorCode::InvalidProducerIdMapping
            | ErrorCode::InvalidTxnState
            | ErrorCode::TransactionAbortable
    )
}

/// Replaces those errors with NOT_LEADER_OR_FOLLOWER where the leadership is not confirmed.
/// `results` is in request order.
pub(super) async fn confirm_rejections(
    gateway: &Gateway,
    request: &ProduceRequest,
    results: &mut [PartitionResult],
) {
    let topics = request
        .topics()
        .flat_map(|(key, partitions)| partitions.iter().map(move |_| key));
    let confirmations = topics
        .zip(results)
        .filter(|(_, result)| rejects_producer(result))
        .map(|(key, result)| confirm(gateway, key, result));
    join_all(confirmations).await;
}

async fn confirm(gateway: &Gateway, key: &TopicKey, result: &mut PartitionResult) {
    let Ok(name) = find_topic(&gateway.image.load(), key).map(|topic| topic.name.clone()) else {
        return;
    };
    let lease = gateway.data.router.lease();
    if !lease.confirms(&gateway.image, &name, result.index).await {
        let code = ErrorCode::NotLeaderOrFollower;
        *result = PartitionResult {
            current_leader: new_leader(&gateway.image.load(), key, result.index, code),
            ..PartitionResult::failed(result.index, code, None)
        };
    }
}
