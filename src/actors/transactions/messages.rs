//! The messages that a transaction shard handles.

use std::sync::Arc;

use actix::prelude::*;

use crate::runtime::gather::Slot;
use milena_coordination::transaction::Filter;
use milena_coordination::transaction::messages::{Reply, Request, Summary, TransactionError};
use milena_wire::model::{Moment, ProducerId};

/// A request for one transactional id. A dropped reply slot means that this broker is not its
/// coordinator.
#[derive(Message)]
#[rtype(result = "()")]
pub struct TransactionCall {
    pub id: Arc<str>,
    pub request: Request,
    /// How long the request may wait for the previous transaction to complete before it fails with
    /// [`TransactionError::ConcurrentTransactions`].
    pub until: Moment,
    /// A newly allocated producer id, set when retrying after [`Reply::NeedsProducerId`].
    pub fresh: Option<ProducerId>,
    pub slot: Slot<Reply>,
}

/// Lists the transactional ids of a shard.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ListTransactions {
    pub filter: Filter,
    pub slot: Slot<Result<Vec<Summary>, TransactionError>>,
}

/// All markers of this transactional id's current transaction are written.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(super) struct MarkersWritten(pub(super) Arc<str>);
