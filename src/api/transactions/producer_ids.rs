//! Allocates producer ids.
//!
//! The controller grants ids in blocks and commits each block to the metadata log before it is
//! used, so no id is assigned twice.

use crate::gateway::Gateway;
use crate::handler::REQUEST_TIMEOUT;
use milena_metadata::controller::{Reply, Request};
use milena_wire::model::ErrorCode;

/// The number of ids in a block, as in Kafka (`ProducerIdsBlock`).
const BLOCK_LENGTH: i32 = 1000;

/// Returns an unused producer id. Concurrent callers that find the block exhausted each allocate
/// one, which wastes ids but is harmless.
pub(crate) async fn next_producer_id(gateway: &Gateway) -> Result<i64, ErrorCode> {
    let ids = &gateway.data.producer_ids;
    // The producers of a mirror's source may have the ids of an older block.
    let lowest = gateway.image.load().mirrors.skipped_producer_ids.end;
    if let Some(id) = ids.take().filter(|id| *id >= lowest) {
        return Ok(id);
    }
    let request = Request::AllocateProducerIds {
        broker: gateway.config.broker_id,
        length: BLOCK_LENGTH,
    };
    match gateway.controller.send(request, REQUEST_TIMEOUT).await {
        Ok(Reply::AllocateProducerIds(Ok(block))) => {
            ids.refill(block.first..block.first.saturating_add(i64::from(block.length)));
            ids.take().ok_or(ErrorCode::UnknownServerError)
        }
        // The client retries this error.
        Ok(_) | Err(_) => Err(ErrorCode::CoordinatorLoadInProgress),
    }
}
