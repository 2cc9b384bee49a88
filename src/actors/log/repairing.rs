//! What a log is asked when another replica has what is damaged here.

use actix::prelude::*;
use bytes::Bytes;
use tokio::sync::oneshot;

use super::LogActor;
use milena_storage::{Damage, StorageError};

/// Write these batches over a damaged range, if they fit; answers whether they did.
#[derive(Message)]
#[rtype(result = "Result<bool, StorageError>")]
pub struct Repair {
    /// The range.
    pub damage: Damage,
    /// What belongs there.
    pub batches: Bytes,
}

impl Handler<Repair> for LogActor {
    type Result = ResponseFuture<Result<bool, StorageError>>;

    fn handle(&mut self, repair: Repair, ctx: &mut Context<Self>) -> Self::Result {
        if self.retired {
            return Box::pin(std::future::ready(Ok(false)));
        }
        let (told, repaired) = oneshot::channel();
        let action = move |log: &mut milena_storage::Log| {
            let _ = told.send(log.repair(&repair.damage, &repair.batches));
        };
        self.on_disk_thread(action, ctx);
        // A log that was lost with its job has told so.
        Box::pin(async move { repaired.await.unwrap_or(Ok(false)) })
    }
}
