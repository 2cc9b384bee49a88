//! The handlers' interface to the transaction coordinator.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;

use milena_actors::coordinator::router::partition_of;
use milena_actors::partition::leader_lease::LeaderLease;
use milena_actors::runtime::clock::Clock;
use milena_actors::runtime::gather::gather;
use milena_actors::transactions::messages::{ListTransactions, TransactionCall};
use milena_actors::transactions::router::TransactionRouter;
use milena_coordination::transaction::Filter;
use milena_coordination::transaction::messages::{Reply, Request, Summary, TransactionError};
use milena_metadata::Image;
use milena_net::LocalBoxFuture;
use milena_wire::model::{ProducerId, TRANSACTION_STATE};

/// The timeout for a reply, in addition to the request's own wait.
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

/// A request for the coordinator of a transactional id.
#[derive(Debug, Clone)]
pub struct CoordinatorRequest {
    pub request: Request,
    /// How long the request may wait for the previous transaction to complete.
    pub wait: Duration,
    /// An unused producer id, supplied after the reply `NeedsProducerId`.
    pub fresh: Option<ProducerId>,
}

/// Sends requests to the transactional ids that this broker coordinates.
///
/// Delivery failures are returned as [`Reply::Failed`]: `NotCoordinator` if this broker is not the
/// coordinator, and `CoordinatorNotAvailable` on timeout.
pub trait TransactionClient {
    /// Sends a request for one id. It is sent before this returns; the future only awaits the
    /// reply.
    fn send(&self, id: &str, call: CoordinatorRequest) -> LocalBoxFuture<'static, Reply>;

    /// Lists the ids that match a filter. Fails if any shard fails.
    fn list(&self, filter: Filter) -> LocalBoxFuture<'_, Result<Vec<Summary>, TransactionError>>;
}

/// Reaches transactional ids through the shards of the transaction coordinator.
pub struct Transactions {
    pub router: TransactionRouter,
    /// The metadata image, which determines the number of shards.
    pub image: Arc<ArcSwap<Image>>,
    /// Requests for a shard whose partition it suspends fail with NOT_COORDINATOR.
    pub lease: Arc<LeaderLease>,
    pub clock: Clock,
}

impl TransactionClient for Transactions {
    fn send(&self, id: &str, call: CoordinatorRequest) -> LocalBoxFuture<'static, Reply> {
        let image = self.image.load();
        let partitions = image
            .topic(TRANSACTION_STATE)
            .map_or(0, |topic| topic.partitions.len());
        let partitions = i32::try_from(partitions).unwrap_or(i32::MAX);
        let partition = partition_of(id, partitions);
        let (mut slots, gathered) = gather(1);
        if let (Some(partition), Some(slot)) = (partition, slots.pop())
            && !self
                .lease
                .suspends_named(&image, TRANSACTION_STATE, partition)
        {
            let message = TransactionCall {
                id: Arc::from(id),
                request: call.request,
                until: self.clock.now() + call.wait,
                fresh: call.fresh,
                slot,
            };
            self.router.send(partition, message);
        }
        let lease = Arc::clone(&self.lease);
        let image = Arc::clone(&self.image);
        Box::pin(async move {
            let timeout = REPLY_TIMEOUT + call.wait;
            let Ok(mut replies) = tokio::time::timeout(timeout, gathered.all()).await else {
                return Reply::Failed(TransactionError::CoordinatorNotAvailable);
            };
            let (Some(reply), Some(partition)) = (replies.pop().flatten(), partition) else {
                return Reply::Failed(TransactionError::NotCoordinator);
            };
            if reply.rejects_producer()
                && !lease.confirms(&image, TRANSACTION_STATE, partition).await
            {
                return Reply::Failed(TransactionError::NotCoordinator);
            }
            reply
        })
    }

    fn list(&self, filter: Filter) -> LocalBoxFuture<'_, Result<Vec<Summary>, TransactionError>> {
        let shards = self.router.shards();
        let (slots, gathered) = gather(shards.len());
        for (shard, slot) in shards.iter().zip(slots) {
            let filter = filter.clone();
            shard.do_send(ListTransactions { filter, slot });
        }
        Box::pin(async move {
            let lists = tokio::time::timeout(REPLY_TIMEOUT, gathered.all()).await;
            let lists = lists.map_err(|_| TransactionError::CoordinatorNotAvailable)?;
            let mut ids = Vec::new();
            // A shard that did not reply has moved to another broker.
            for list in lists.into_iter().flatten() {
                ids.extend(list?);
            }
            Ok(ids)
        })
    }
}
