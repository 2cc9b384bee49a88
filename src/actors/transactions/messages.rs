//! What shards of transactions are asked.

use std::sync::Arc;

use actix::prelude::*;

use crate::runtime::gather::Slot;
use milena_coordination::transaction::Filter;
use milena_coordination::transaction::messages::{Reply, Request, Summary, TransactionError};
use milena_wire::model::{Moment, ProducerId};

/// Ask a transactional id something. A slot that is dropped tells the asker that this broker does not
/// coordinate the id.
#[derive(Message)]
#[rtype(result = "()")]
pub struct AskTransaction {
    /// The transactional id.
    pub id: Arc<str>,
    /// The question.
    pub request: Request,
    /// Until when it may wait for the end of the transaction before; then the answer is
    /// [`TransactionError::ConcurrentTransactions`].
    pub until: Moment,
    /// A producer id that nobody has had, for who was told that one is needed.
    pub fresh: Option<ProducerId>,
    /// Where the answer goes.
    pub slot: Slot<Reply>,
}

/// List the transactional ids of a shard.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ListTransactions {
    /// Which of them.
    pub filter: Filter,
    /// Where the answer goes.
    pub slot: Slot<Result<Vec<Summary>, TransactionError>>,
}

/// Every partition of a transaction that was ending knows how it ended.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(super) struct MarkersWritten(pub(super) Arc<str>);
