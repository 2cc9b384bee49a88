//! The log operations of a tiered partition: local retention, and restarting at the end of the
//! remote tier.

use std::sync::Arc;

use actix::prelude::*;

use super::LogActor;
use super::messages::{FollowerReply, NotFollowed};
use crate::runtime::gather::Slot;
use milena_replication::tiering::{Limits, ReplicaLog};
use milena_storage::{DeletedFiles, Log, LogReader, StorageError};
use milena_wire::model::{LeaderEpoch, Offset, RemoteLog, Timestamp};

/// The retention of a tiered partition's local log.
#[derive(Debug, Clone, Copy)]
pub struct LocalRetention {
    pub limits: Limits,
    /// A committed state of the tier. Segments that it does not cover are never deleted.
    pub remote: RemoteLog,
}

/// Replaces the topic's retention with local retention, or restores it. The limits and their bound
/// arrive in one message, so that the limits never apply without the bound.
#[derive(Message)]
#[rtype(result = "()")]
pub struct SetLocalRetention(pub Option<LocalRetention>);

/// Deletes all local records and restarts the log at the end of the tier.
#[derive(Message)]
#[rtype(result = "()")]
pub struct RestartFromTier {
    pub offset: Offset,
    /// The producer snapshot at that offset.
    pub producers: Vec<u8>,
    /// The leader epoch in which the restart was decided.
    pub epoch: LeaderEpoch,
    /// Receives the reply once the new log start offset is checkpointed.
    pub slot: Slot<FollowerReply>,
}

impl LocalRetention {
    /// Deletes the copied segments that exceed the limits. Blocks.
    pub(super) fn apply(
        &self,
        log: &mut Log,
        now: Timestamp,
        high_watermark: Offset,
    ) -> Result<Vec<DeletedFiles>, StorageError> {
        let copied_end = replica_log(&log.reader(), &self.remote).deletable_end(&self.remote);
        let Limits { ms, bytes } = self.limits;
        log.delete_copied(now, high_watermark, copied_end, (ms, bytes))
    }
}

/// Describes a local log for the comparison with `remote`.
pub(crate) fn replica_log(reader: &LogReader, remote: &RemoteLog) -> ReplicaLog {
    let (start, end) = reader.bounds();
    ReplicaLog {
        offsets: start..end,
        epoch_at_remote_end: reader.epoch_for(remote.end + -1),
    }
}

impl Handler<SetLocalRetention> for LogActor {
    type Result = ();

    fn handle(&mut self, SetLocalRetention(retention): SetLocalRetention, _: &mut Context<Self>) {
        self.local_retention = retention.map(Arc::new);
    }
}

impl Handler<RestartFromTier> for LogActor {
    type Result = ();

    fn handle(&mut self, restart: RestartFromTier, ctx: &mut Context<Self>) {
        let RestartFromTier {
            offset,
            producers,
            epoch,
            slot,
        } = restart;
        if !self.follows_in(epoch) {
            return slot.reply(Err(NotFollowed::OtherEpoch));
        }
        let truncator = self.truncator(epoch);
        // The tier has the committed records up to `offset`. Any that differ here are saved first.
        let restart = move |log: &mut Log| {
            truncator.save_before_restart(log);
            log.restart_with_producers(offset, &producers, truncator.clock.wall())
        };
        self.truncate_with(restart, slot, ctx);
    }
}
