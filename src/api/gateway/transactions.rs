//! How handlers ask the transactional ids this broker coordinates.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;

use milena_actors::coordinator::router::partition_of;
use milena_actors::partition::leader_lease::LeaderLease;
use milena_actors::runtime::clock::Clock;
use milena_actors::runtime::gather::gather;
use milena_actors::transactions::messages::{AskTransaction, ListTransactions};
use milena_actors::transactions::router::TransactionRouter;
use milena_coordination::transaction::Filter;
use milena_coordination::transaction::messages::{Reply, Request, Summary, TransactionError};
use milena_metadata::Image;
use milena_net::LocalBoxFuture;
use milena_wire::model::{ProducerId, TRANSACTION_STATE};

/// How long an answer may take beyond what the question waits for.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// A question to a transactional id.
#[derive(Debug, Clone)]
pub struct TransactionQuestion {
    /// What is asked.
    pub request: Request,
    /// How long it may wait for the end of the transaction before.
    pub wait: Duration,
    /// A producer id that nobody has had, for who was told that one is needed.
    pub fresh: Option<ProducerId>,
}

/// Asks the transactional ids this broker coordinates.
///
/// Who cannot be asked answers [`Reply::Failed`] too: `NotCoordinator` when this broker is not the
/// coordinator, `CoordinatorNotAvailable` when no answer comes in time.
pub trait AskTransactions {
    /// Asks one id. The question is sent before this returns, the answer comes with the future.
    fn ask(&self, id: &str, question: TransactionQuestion) -> LocalBoxFuture<'static, Reply>;

    /// The ids that a filter lets through; the first failure of a part of them is that of all.
    fn list(&self, filter: Filter) -> LocalBoxFuture<'_, Result<Vec<Summary>, TransactionError>>;
}

/// The transactional ids this broker coordinates, asked through their shards.
pub struct Transactions {
    /// The way to the shards.
    pub router: TransactionRouter,
    /// The metadata, which says how many shards there are.
    pub image: Arc<ArcSwap<Image>>,
    /// Requests for a shard whose partition it suspends fail with NOT_COORDINATOR.
    pub lease: Arc<LeaderLease>,
    /// The time.
    pub clock: Clock,
}

impl AskTransactions for Transactions {
    fn ask(&self, id: &str, question: TransactionQuestion) -> LocalBoxFuture<'static, Reply> {
        let image = self.image.load();
        let partitions = image.topic(TRANSACTION_STATE);
        let partitions = partitions.map_or(0, |topic| topic.partitions.len());
        let partitions = i32::try_from(partitions).unwrap_or(i32::MAX);
        let (mut slots, gathered) = gather(1);
        if let (Some(partition), Some(slot)) = (partition_of(id, partitions), slots.pop())
            && !self
                .lease
                .suspends_named(&image, TRANSACTION_STATE, partition)
        {
            let ask = AskTransaction {
                id: Arc::from(id),
                request: question.request,
                until: self.clock.now() + question.wait,
                fresh: question.fresh,
                slot,
            };
            self.router.ask(partition, ask);
        }
        Box::pin(async move {
            let timeout = ANSWER_TIMEOUT + question.wait;
            let failed = |error| Reply::Failed(error);
            match tokio::time::timeout(timeout, gathered.all()).await {
                Ok(mut replies) => replies
                    .pop()
                    .flatten()
                    .unwrap_or_else(|| failed(TransactionError::NotCoordinator)),
                Err(_) => failed(TransactionError::CoordinatorNotAvailable),
            }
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
            let lists = tokio::time::timeout(ANSWER_TIMEOUT, gathered.all()).await;
            let lists = lists.map_err(|_| TransactionError::CoordinatorNotAvailable)?;
            let mut ids = Vec::new();
            // A shard that went meanwhile is somebody else's.
            for list in lists.into_iter().flatten() {
                ids.extend(list?);
            }
            Ok(ids)
        })
    }
}
