//! The periodic tasks of a log directory (checkpoints, retention, scrubbing), and its final
//! checkpoint at shutdown.
//!
//! Invariant: at most one run of each task is active, and none starts after the directory has
//! failed.

use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;

use super::LogDir;
use super::checkpoints::write_checkpoints;
use super::scrubber::Scrubber;
use crate::deletion_hold::{Cause, Permit};
use crate::log::retention::{ApplyRetention, DeleteSegments, ExpireProducers, Urgency};
use crate::runtime::clock::Clock;
use milena_storage::StorageError;
use milena_storage::log_dir::truncated;
use milena_wire::model::Offset;

/// The maximum logs per directory that apply retention concurrently. Each is lent to a disk thread
/// meanwhile, and writes queue behind these jobs.
const RETENTION_AT_A_TIME: usize = 4;
/// How often a directory checks whether the memory for producer state is scarce.
const PRODUCER_CHECK_INTERVAL: Duration = Duration::from_secs(10);

const SPACE_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How often retention runs while a disk is full.
const RELIEF_INTERVAL: Duration = Duration::from_secs(1);
/// How long that continues after the first deletions have ended the shortage.
const RELIEF_TIME: Duration = Duration::from_secs(10);
/// Limits the CPU that this takes in a directory with very many logs.
const PAUSE_PER_LOG: Duration = Duration::from_micros(200);

/// The intervals of a directory's periodic tasks.
#[derive(Debug, Clone, Copy)]
pub struct LogDirIntervals {
    /// `replica.high.watermark.checkpoint.interval.ms` and
    /// `log.flush.offset.checkpoint.interval.ms`, whichever is shorter.
    pub checkpoint: Duration,
    /// `log.retention.check.interval.ms`.
    pub retention: Duration,
    /// `log.initial.task.delay.ms`: the time of the first retention run, if that is earlier.
    pub first_retention: Duration,
    /// The time after which unused files are closed. One directory does this for all.
    pub close_unused: Option<Duration>,
}

/// Runs the periodic tasks of one log directory.
pub struct LogDirActor {
    dir: Arc<LogDir>,
    intervals: LogDirIntervals,
    clock: Clock,
    writing: bool,
    deleting: bool,
    /// Held until the actor starts.
    scrubber: Option<Scrubber>,
}

impl LogDirActor {
    pub fn new(dir: Arc<LogDir>, intervals: LogDirIntervals, clock: Clock) -> LogDirActor {
        LogDirActor {
            dir,
            intervals,
            clock,
            writing: false,
            deleting: false,
            scrubber: None,
        }
    }

    /// Adds a scrubber, which runs for as long as the actor.
    pub fn scrubbing(mut self, scrubber: Scrubber) -> LogDirActor {
        self.scrubber = Some(scrubber);
        self
    }

    /// Writes the checkpoints when they have changed, on a disk thread.
    fn checkpoint(&mut self, ctx: &mut Context<Self>) {
        if self.dir.device.is_offline() || std::mem::replace(&mut self.writing, true) {
            return;
        }
        let job = write_checkpoints(Arc::clone(&self.dir.logs), false);
        ctx.spawn(job.into_actor(self).map(|result, actor, _| {
            actor.writing = false;
            if let Err(error) = result
                && !actor.dir.device.is_offline()
            {
                // Stale checkpoints are safe and only slow down recovery. The next run retries.
                log::warn!("checkpoints were not written: {error}");
                actor.dir.device.fail_if_device(&error);
            }
        }));
    }

    /// Expires producers without waiting for the next retention check, if their memory is scarce.
    fn release_producers(&mut self, _: &mut Context<Self>) {
        if self.dir.device.producer_memory().select_evicted_topics() {
            for (_, log) in self.dir.logs.list() {
                log.actor.do_send(ExpireProducers);
            }
        }
    }

    /// Applies retention whenever a hold is lifted, because the disk may be full by then.
    fn resume_after_hold(&mut self, ctx: &mut Context<Self>) {
        let hold = self.dir.device.hold().clone();
        let lifted = async move {
            hold.wait_for(true).await;
            hold.wait_for(false).await;
        };
        ctx.spawn(lifted.into_actor(self).map(|(), actor, ctx| {
            actor.apply_retention(ctx);
            actor.resume_after_hold(ctx);
        }));
    }

    /// Applies retention to the truncated records, and to all logs, a few at a time.
    fn apply_retention(&mut self, ctx: &mut Context<Self>) {
        if self.dir.device.is_offline() || std::mem::replace(&mut self.deleting, true) {
            return;
        }
        let mut logs = self.dir.logs.list();
        // A log that never had a record has nothing to delete.
        logs.retain(|(_, log)| log.reader.log_end_offset() > Offset::ZERO);
        let expired = expire_truncated(Arc::clone(&self.dir), self.clock);
        let round = async move {
            expired.await;
            for chunk in logs.chunks(RETENTION_AT_A_TIME) {
                let pending: Vec<_> = chunk
                    .iter()
                    .map(|(_, log)| {
                        log.actor.send(ApplyRetention {
                            high_watermark: log.gauges.high_watermark(),
                        })
                    })
                    .collect();
                for pending in pending {
                    // A log whose actor has stopped needs no retention.
                    let _ = pending.await;
                }
            }
        };
        let round = round.into_actor(self);
        ctx.spawn(round.map(|(), actor, _| actor.deleting = false));
    }
}

/// Applies retention continuously while a disk is full or stops a mirror, so that a lower limit
/// takes effect at once.
async fn relieve(dir: Arc<LogDir>, clock: Clock) {
    let mut until = clock.now();
    let mut trims_until = until;
    while !dir.device.is_offline() {
        let blocks_mirror = dir.device.take_mirror_refusal();
        if Arc::clone(&dir.device).check_space(clock.now()).await || blocks_mirror {
            until = clock.now() + RELIEF_TIME;
        }
        if dir.device.needs_space() || blocks_mirror {
            trims_until = until;
        }
        let mut pause = SPACE_CHECK_INTERVAL;
        if clock.now() < until {
            expire_truncated(Arc::clone(&dir), clock).await;
            delete_urgently(&dir, clock.now() < trims_until).await;
            pause = RELIEF_INTERVAL + PAUSE_PER_LOG * dir.logs.count() as u32;
        }
        tokio::time::sleep(pause).await;
    }
}

async fn delete_urgently(dir: &LogDir, is_full: bool) {
    let logs = dir
        .logs
        .list()
        .into_iter()
        .filter(|(_, log)| log.reader.size() > 0);
    let logs = Vec::from_iter(logs.map(|(_, log)| (log.actor, log.gauges.recovery_point())));
    let trims = is_full
        && write_checkpoints(Arc::clone(&dir.logs), false)
            .await
            .is_ok();
    for chunk in logs.chunks(RETENTION_AT_A_TIME) {
        let requests = chunk.iter().map(|&(ref actor, checkpointed)| {
            actor.send(DeleteSegments(if trims {
                Urgency::Trim { checkpointed }
            } else {
                Urgency::ExpireBatches
            }))
        });
        for pending in Vec::from_iter(requests) {
            // A log whose actor has stopped needs no retention.
            let _ = pending.await;
        }
    }
}

async fn expire_truncated(dir: Arc<LogDir>, clock: Clock) {
    let permit = dir.device.hold().permit(Cause::TruncatedRecords, clock);
    let Ok(now) = permit.map(Permit::time) else {
        return;
    };
    let device = Arc::clone(&dir.device);
    let retention = device.truncated_retention();
    let expire = move || truncated::expire(device.disk().as_ref(), device.path(), retention, now);
    match dir.device.run(expire).await {
        Ok(deleted) => {
            for records in deleted.iter().filter(|it| it.is_committed) {
                log::warn!(
                    "deleted {}, which has exceeded milena.truncated.retention.ms or .bytes",
                    records.path(dir.device.path()).display()
                );
            }
        }
        Err(error) => log::warn!("truncated records were not expired: {error}"),
    }
}

impl Actor for LogDirActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        ctx.run_interval(self.intervals.checkpoint, LogDirActor::checkpoint);
        if self.intervals.first_retention < self.intervals.retention {
            // Without this, a broker that restarts often would never delete anything.
            ctx.run_later(self.intervals.first_retention, LogDirActor::apply_retention);
        }
        ctx.run_interval(self.intervals.retention, LogDirActor::apply_retention);
        self.resume_after_hold(ctx);
        ctx.spawn(relieve(Arc::clone(&self.dir), self.clock).into_actor(self));
        ctx.run_interval(PRODUCER_CHECK_INTERVAL, LogDirActor::release_producers);
        if let Some(scrubber) = self.scrubber.take() {
            ctx.spawn(scrubber.run().into_actor(self));
        }
        if let Some(after) = self.intervals.close_unused {
            ctx.run_interval(after, |actor, _| {
                let open_files = Arc::clone(actor.dir.device.open_files());
                let threads = actor.dir.device.threads();
                threads.run_unwatched(move || open_files.close_unused());
            });
        }
    }
}

/// Removes the journal, writes the final checkpoints and the state of the closed logs, and stops the
/// actor. Sent after all logs are closed. Returns the value that links the clean-shutdown file to
/// that state.
#[derive(Message)]
#[rtype(result = "Result<u64, StorageError>")]
pub struct LastCheckpoint;

impl Handler<LastCheckpoint> for LogDirActor {
    type Result = ResponseFuture<Result<u64, StorageError>>;

    fn handle(&mut self, _: LastCheckpoint, ctx: &mut Context<Self>) -> Self::Result {
        let dir = Arc::clone(&self.dir);
        ctx.stop();
        Box::pin(async move {
            let device = Arc::clone(&dir.device);
            dir.device.run(move || device.close_journal()).await?;
            write_checkpoints(Arc::clone(&dir.logs), true).await?;
            let device = Arc::clone(&dir.device);
            device.run(move || dir.startup.write_closed()).await
        })
    }
}

/// Stops the actor without writing anything, after a failed start.
#[derive(Message)]
#[rtype(result = "()")]
pub struct StopMaintenance;

impl Handler<StopMaintenance> for LogDirActor {
    type Result = ();

    fn handle(&mut self, _: StopMaintenance, ctx: &mut Context<Self>) {
        ctx.stop();
    }
}
