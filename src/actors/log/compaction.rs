//! Handles the log cleaner's requests to begin a cleaning and to swap in cleaned segments.
//!
//! Both are short jobs on the directory's disk threads. The compaction itself runs on the cleaner's
//! threads with its own files, while appends and reads continue. Invariant: a closed or deleted log
//! is not modified.

use std::sync::Arc;

use actix::prelude::*;
use tokio::sync::oneshot;

use super::lifecycle::unlink_later;
use super::{LogActor, publish_gauges};
use crate::deletion_hold::Permit;
use crate::partition::messages::PauseCompaction;
use milena_storage::{Cleanable, Cleaning, Replacement, StorageError};

/// Begins a cleaning. Returns `None` if there is no longer anything to clean.
#[derive(Message)]
#[rtype(result = "Result<Option<Cleaning>, StorageError>")]
pub struct BeginCleaning(pub Cleanable, pub Permit);

/// Replaces segments with their cleaned versions, and deletes the originals after a delay. Does
/// nothing if one of the originals no longer exists.
#[derive(Message)]
#[rtype(result = "Result<(), StorageError>")]
pub struct ReplaceSegments(pub Replacement);

impl Handler<BeginCleaning> for LogActor {
    type Result = ResponseFuture<Result<Option<Cleaning>, StorageError>>;

    fn handle(
        &mut self,
        BeginCleaning(cleanable, permit): BeginCleaning,
        ctx: &mut Context<Self>,
    ) -> Self::Result {
        if self.retired {
            return Box::pin(std::future::ready(Ok(None)));
        }
        let gauges = Arc::clone(&self.gauges);
        let (reply, begun) = oneshot::channel();
        self.on_disk_thread(
            move |log| {
                let begun = log.begin_cleaning(&cleanable, permit.time());
                publish_gauges(log, &gauges);
                let _ = reply.send(begun);
            },
            ctx,
        );
        // If the job panicked, the actor has already reported it.
        Box::pin(async move { begun.await.unwrap_or(Ok(None)) })
    }
}

impl Handler<PauseCompaction> for LogActor {
    type Result = ();

    fn handle(&mut self, PauseCompaction(slot): PauseCompaction, _: &mut Context<Self>) {
        self.with_log(move |log| slot.reply(log.pause_cleaning()));
    }
}

impl Handler<ReplaceSegments> for LogActor {
    type Result = ResponseFuture<Result<(), StorageError>>;

    fn handle(
        &mut self,
        ReplaceSegments(replacement): ReplaceSegments,
        ctx: &mut Context<Self>,
    ) -> Self::Result {
        if self.retired {
            return Box::pin(std::future::ready(Ok(())));
        }
        let gauges = Arc::clone(&self.gauges);
        let (reply, replaced) = oneshot::channel();
        self.on_disk_thread(
            move |log| {
                let replaced = log.replace_segments(replacement);
                publish_gauges(log, &gauges);
                let _ = reply.send(replaced);
            },
            ctx,
        );
        let delay = self.file_delete_delay();
        let device = Arc::clone(&self.device);
        Box::pin(async move {
            let deleted = replaced.await.unwrap_or(Ok(Vec::new()))?;
            if !deleted.is_empty() {
                milena_net::spawn(unlink_later(deleted, device, delay));
            }
            Ok(())
        })
    }
}
