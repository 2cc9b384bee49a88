//! Repairs a corrupt range of a log with batches from another replica, and its indexes.

use actix::prelude::*;
use bytes::Bytes;
use tokio::sync::oneshot;

use super::LogActor;
use milena_storage::{Damage, StorageError};

/// Overwrites a corrupt range if the batches match it exactly. Returns whether they did.
#[derive(Message)]
#[rtype(result = "Result<bool, StorageError>")]
pub struct Repair {
    pub damage: Damage,
    /// The intact batches for that range.
    pub batches: Bytes,
}

impl Handler<Repair> for LogActor {
    type Result = ResponseFuture<Result<bool, StorageError>>;

    fn handle(&mut self, repair: Repair, ctx: &mut Context<Self>) -> Self::Result {
        if self.retired {
            return Box::pin(std::future::ready(Ok(false)));
        }
        let (reply, repaired) = oneshot::channel();
        let action = move |log: &mut milena_storage::Log| {
            let _ = reply.send(log.repair(&repair.damage, &repair.batches));
        };
        self.on_disk_thread(action, ctx);
        // If the job panicked, the actor has already reported it.
        Box::pin(async move { repaired.await.unwrap_or(Ok(false)) })
    }
}

/// Rebuilds the indexes that were found to be damaged.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct RebuildIndexes;

impl Handler<RebuildIndexes> for LogActor {
    type Result = ();

    fn handle(&mut self, _: RebuildIndexes, ctx: &mut Context<Self>) {
        if !self.retired {
            self.on_disk_thread(rebuild_indexes, ctx);
        }
    }
}

pub(super) fn rebuild_indexes(log: &mut milena_storage::Log) {
    if let Err(error) = log.rebuild_indexes() {
        log::warn!("could not rebuild corrupt indexes: {error}");
    }
}
