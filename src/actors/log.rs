//! The actor that owns one partition's log and is the only writer of its segment files.
//!
//! Appends run directly on the arbiter while the disk keeps up. They run on the directory's disk
//! threads when it does not, or when files must be created. Either way they keep their order.
//! Appends that arrive in one turn of the actor are written together at the end of that turn.
//! Flushes, retention, closing and deletion run on the disk threads.
//!
//! Invariant: the [`Log`] is either held by the actor, which then drains its queue by the end of
//! the turn, or lent to exactly one disk job, which returns it. After a truncation, it counts as
//! lent until the checkpoint is written.

pub mod compaction;
pub mod device;
mod flush;
mod follower;
pub mod free_space;
pub mod gauges;
mod hanging_transactions;
mod journal;
pub mod lifecycle;
mod markers;
pub mod messages;
pub mod repair;
pub mod requests;
pub mod retention;
pub mod tiering;
mod truncation;
mod truncation_checkpoint;
mod write_back;

use std::collections::VecDeque;
use std::sync::Arc;

use actix::prelude::*;
use tokio::sync::oneshot;

use self::device::Device;
pub(crate) use self::flush::FLUSH_SEQUENCE;
use self::flush::FlushState;
use self::follower::{Step, StepResult};
use self::free_space::Writer;
use self::gauges::PartitionGauges;
use self::hanging_transactions::HangingTransaction;
use self::messages::{
    AppendMarker, AppendToLog, Appended, ChangeRole, FromLog, MoveLogStart, Reconfigure, ReportTo,
    transactions_of,
};
use self::requests::{Append, AppendInfo, DescribedProducer, ListProducers, WriteError};
use self::tiering::LocalRetention;
use self::truncation_checkpoint::ends_with_truncation;
use self::write_back::DirtyShare;
use crate::deletion_hold::Permit;
use crate::runtime::clock::Clock;
use crate::runtime::disk_threads::JobFailure;
use crate::runtime::panic_watch::PanicWatch;
use milena_replication::{AppendRefusal, Leadership, Role, Transactions};
use milena_storage::log_dir::PartitionDirectory;
use milena_storage::{AppendError, Log, LogConfig, RUN_BATCHES_MAX, RUN_BYTES_MAX, StorageError};
use milena_telemetry::record_metrics::AppendedRecords;
use milena_telemetry::topic_metrics::TopicCount;
use milena_wire::model::{LeaderEpoch, Offset, Timestamp, TopicPartition, is_internal};
use milena_wire::record::{BatchHeader, TimestampType};

/// The current holder of the log.
pub(crate) enum Ownership {
    Here(Box<Log>),
    /// Lent to a job on a disk thread.
    DiskThread,
}

/// An operation that is queued for the log.
enum Queued {
    Append(AppendToLog),
    Marker(AppendMarker),
    /// Returns the markers that take its place.
    Markers(FindMarkers),
    Step(Step),
    Other(Box<dyn FnOnce(&mut Log) + Send>),
}

type FindMarkers = Box<dyn FnOnce(&Log) -> Vec<AppendMarker> + Send>;

/// Starts an operation that needs exclusive use of the log.
type Begin = Box<dyn FnOnce(&mut LogActor, &mut Context<LogActor>)>;

/// The state of a switch to another log directory, which takes priority over queued operations.
#[derive(Default)]
pub(crate) struct Switching {
    pub(crate) wanted: Option<Begin>,
    /// The switch is running.
    pub(crate) in_progress: bool,
    /// The source directory has failed, so the actor stops when the switch ends.
    pub(crate) abandoned: bool,
}

/// Owns a [`Log`] and serializes all operations on it.
pub struct LogActor {
    pub(crate) ownership: Ownership,
    queue: VecDeque<Queued>,
    /// The bytes of the batches queued in this turn.
    gathered_bytes: usize,
    pub(crate) partition: Option<Recipient<FromLog>>,
    /// The role last set by the partition. Appends are rejected until there is one.
    pub(crate) leadership: Option<Leadership>,
    /// Whether it leads a mirror partition, and so appends like a follower.
    is_mirroring: bool,
    /// If the partition has been restored: the last leader epoch before its deletion.
    pub(crate) restored_from: Option<LeaderEpoch>,
    pub(crate) switching: Switching,
    pub(crate) device: Arc<Device>,
    pub(crate) config: Arc<LogConfig>,
    /// Replaces the retention in `config` if the topic is tiered.
    local_retention: Option<Arc<LocalRetention>>,
    pub(crate) clock: Clock,
    flush: FlushState,
    pub(crate) gauges: Arc<PartitionGauges>,
    pub(crate) bytes_unflushed: u64,
    /// The part of them that the directory counts.
    pub(crate) dirty: DirtyShare,
    /// Whether the log was written since the last retention run.
    pub(crate) written_to: bool,
    hanging: Arc<HangingTransaction>,
    /// The log was closed or deleted, and accepts no more writes.
    pub(crate) retired: bool,
    /// The log, while its truncation is being checkpointed.
    paused: Option<Box<Log>>,
    /// If that has failed: the device's count of checkpoints at that time.
    stale_checkpoint: Option<u64>,
    watch: PanicWatch,
}

impl LogActor {
    /// Creates the actor for an opened log.
    pub fn new(
        log: Log,
        device: Arc<Device>,
        config: Arc<LogConfig>,
        clock: Clock,
        gauges: Arc<PartitionGauges>,
        watch: PanicWatch,
    ) -> LogActor {
        publish_gauges(&log, &gauges);
        let hanging = device
            .metrics()
            .partitions_with_hanging_transactions
            .clone();
        LogActor {
            hanging: Arc::new(HangingTransaction::new(hanging)),
            flush: FlushState::new(&log),
            ownership: Ownership::Here(Box::new(log)),
            queue: VecDeque::new(),
            gathered_bytes: 0,
            partition: None,
            leadership: None,
            is_mirroring: false,
            restored_from: None,
            switching: Switching::default(),
            device,
            config,
            local_retention: None,
            clock,
            gauges,
            bytes_unflushed: 0,
            dirty: DirtyShare::default(),
            written_to: true,
            retired: false,
            paused: None,
            stale_checkpoint: None,
            watch,
        }
    }

    /// Whether the actor holds the log and can close it without I/O.
    pub(crate) fn closes_at_once(&self) -> bool {
        matches!(&self.ownership, Ownership::Here(log) if log.closes_at_once())
    }

    /// Runs `action` immediately if the actor holds the log and the queue is empty, and queues it
    /// otherwise.
    pub(crate) fn with_log(&mut self, action: impl FnOnce(&mut Log) + Send + 'static) {
        match &mut self.ownership {
            Ownership::Here(log) if self.queue.is_empty() => action(log),
            _ => self.enqueue(Queued::Other(Box::new(action))),
        }
    }

    fn enqueue(&mut self, operation: Queued) {
        // Most logs never queue a second operation, and the default would reserve four.
        if self.queue.capacity() == 0 {
            self.queue.reserve_exact(1);
        }
        self.queue.push_back(operation);
    }

    /// Runs the queued operations, at the end of a turn or when a write is full. Hands the queue to
    /// a disk thread at the first append that may block.
    fn drain_queue(&mut self, ctx: &mut Context<Self>) {
        self.gathered_bytes = 0;
        while let (Ownership::Here(log), Some(first)) = (&mut self.ownership, self.queue.front()) {
            let now = self.clock.wall();
            if let Queued::Append(first) | Queued::Marker(AppendMarker { marker: first, .. }) =
                first
                && (!self.device.keeps_up() || log.makes_files(&first.append.batch.header, now))
            {
                return self.lend_to_disk_thread(ctx);
            }
            let done = step(log, &mut self.queue, &self.device, &self.gauges, now);
            self.report_results(done, ctx);
        }
    }

    /// Queues a blocking `action` and runs it on a disk thread.
    pub(crate) fn on_disk_thread(
        &mut self,
        action: impl FnOnce(&mut Log) + Send + 'static,
        ctx: &mut Context<Self>,
    ) {
        self.enqueue(Queued::Other(Box::new(action)));
        self.lend_to_disk_thread(ctx);
    }

    /// Lends the log to a disk thread, which runs the queued operations up to a truncation.
    fn lend_to_disk_thread(&mut self, ctx: &mut Context<Self>) {
        let Ownership::Here(mut log) =
            std::mem::replace(&mut self.ownership, Ownership::DiskThread)
        else {
            return;
        };
        let mut queue = std::mem::take(&mut self.queue);
        let now = self.clock.wall();
        let device = Arc::clone(&self.device);
        let gauges = Arc::clone(&self.gauges);
        let job = move || {
            // The first segment creates the partition's directory, which must not land on the mount
            // point of a missing disk.
            if log.segments() == 0 && device.fail_if_gone() {
                log.flush_failed();
            }
            let mut done = Vec::new();
            while !queue.is_empty() && !ends_with_truncation(&done) {
                done.append(&mut step(&mut log, &mut queue, &device, &gauges, now));
            }
            (log, done, queue)
        };
        let device = Arc::clone(&self.device);
        let job = async move {
            device.space().removal().await;
            device.threads().run(job).await
        };
        ctx.spawn(job.into_actor(self).map(|result, actor, ctx| match result {
            Ok((log, done, rest)) => {
                for queued in rest.into_iter().rev() {
                    actor.queue.push_front(queued);
                }
                actor.take_back(log, done, ctx);
            }
            Err(failure) => actor.handle_job_failure(failure, ctx),
        }));
    }

    /// Takes the partition offline after a job failed to return, because the log was dropped with
    /// it.
    pub(crate) fn handle_job_failure(&mut self, failure: JobFailure, ctx: &mut Context<Self>) {
        self.device.mark_unclean();
        if failure == JobFailure::Panicked {
            self.report_broken();
            self.watch.report();
        }
        ctx.stop();
    }

    fn take_back(&mut self, log: Box<Log>, done: Vec<Done>, ctx: &mut Context<Self>) {
        debug_assert!(
            !matches!(self.ownership, Ownership::Here(_)) && self.paused.is_none(),
            "only one job has the log"
        );
        if ends_with_truncation(&done) {
            self.paused = Some(log);
            return self.report_results(done, ctx);
        }
        self.ownership = Ownership::Here(log);
        self.report_results(done, ctx);
        self.resume(ctx);
    }

    /// Resumes the work that waited for the log to return.
    pub(crate) fn resume(&mut self, ctx: &mut Context<Self>) {
        if self.switching.wanted.is_some() {
            self.begin_switch(ctx);
        } else if !self.queue.is_empty() {
            self.lend_to_disk_thread(ctx);
        } else if self.flush.wanted {
            self.start_flush(ctx);
        }
    }

    /// Starts the pending directory switch if the actor holds the log.
    pub(crate) fn begin_switch(&mut self, ctx: &mut Context<Self>) {
        if let Ownership::Here(_) = self.ownership
            && let Some(begin) = self.switching.wanted.take()
        {
            begin(self, ctx);
        }
    }

    /// Stops the actor after its directory has failed. If a switch is running, the stop waits for
    /// it, so that the cleanup of the move does not race with the job that holds the log and its
    /// copy.
    pub(crate) fn abandon(&mut self, ctx: &mut Context<Self>) {
        self.retired = true;
        self.switching.abandoned = true;
        if !self.switching.in_progress {
            ctx.stop();
        }
    }

    /// Reports the results of a run of operations, and updates the metrics once.
    fn report_results(&mut self, done: Vec<Done>, ctx: &mut Context<Self>) {
        let mut appended = AppendedRecords::default();
        for done in done {
            match done {
                Done::Written(written) => {
                    written.count(&mut appended);
                    self.report_append(written, ctx);
                }
                Done::StepResult(stepped) => self.report_step(stepped, ctx),
            }
        }
        self.device.metrics().records.appended(appended);
        self.gauges.topic().appended(appended);
    }

    fn report_append(&mut self, written: Written, ctx: &mut Context<Self>) {
        let Written {
            append,
            epoch,
            result,
            unflushed_messages,
            transactions,
        } = written;
        let appended = match result {
            Ok(appended) => appended,
            Err(error) => return self.refuse(append, error),
        };
        self.device.note_written();
        let end = appended.last_offset + 1;
        let flush_owed = unflushed_messages >= self.config.flush_messages
            || self.flush.is_requested_by(&append.batch.header);
        self.written_to = true;
        let bytes = if appended.duplicate {
            0
        } else {
            append.batch.bytes.len()
        };
        let log_append_time = match append.batch.header.timestamp_type() {
            TimestampType::LogAppendTime => appended.timestamp,
            TimestampType::CreateTime => Timestamp::NONE,
        };
        if let Some(partition) = &self.partition {
            if let Some(transactions) = transactions {
                partition.do_send(FromLog::Transactions(transactions));
            }
            partition.do_send(FromLog::Appended(Appended {
                start: appended.first_offset,
                end,
                flush_owed,
                acks: append.acks,
                deadline: append.deadline,
                epoch,
                bytes,
                slot: append.slot,
                info: AppendInfo {
                    base_offset: appended.first_offset,
                    log_append_time,
                    log_start_offset: appended.log_start_offset,
                },
            }));
        }
        self.count_for_flush(bytes, flush_owed.then_some(end), appended.rolled, ctx);
    }

    /// Rejects an append that failed. A full disk is temporary; any other storage error fails the
    /// log.
    fn refuse(&mut self, append: Append, error: AppendError) {
        self.handle_append_error(&error);
        if let AppendError::Storage(_) = error {
            let topic = self.gauges.topic();
            topic.add(TopicCount::FailedProduceRequests, 1);
        }
        append.reject(error);
    }

    fn handle_append_error(&mut self, error: &AppendError) {
        if let AppendError::Storage(storage) = error {
            if storage.is_passing() {
                self.device.note_full(self.clock.now(), storage);
                self.notify_partition(FromLog::NoSpace);
            } else {
                self.fail(storage);
            }
        }
    }

    /// Takes the log offline until a restart, because the state on disk is unknown after a failed
    /// write or flush.
    fn fail(&mut self, error: &StorageError) {
        if self.gauges.has_failed() {
            return;
        }
        log::error!("{error}; the partition rejects writes until the broker is restarted");
        self.device.mark_unclean();
        self.device.fail_if_device(error);
        self.notify_partition(FromLog::Failed);
        self.report_broken();
    }

    /// Reports that the log rejects writes until the broker restarts.
    fn report_broken(&self) {
        self.gauges
            .set_failed(&self.device.metrics().partitions_offline);
        self.notify_partition(FromLog::Broken);
    }

    pub(crate) fn notify_partition(&self, event: FromLog) {
        if let Some(partition) = &self.partition {
            partition.do_send(event);
        }
    }
}

/// The result of a queued operation.
enum Done {
    Written(Written),
    StepResult(StepResult),
}

/// The result of an append.
struct Written {
    append: Append,
    epoch: LeaderEpoch,
    result: Result<milena_storage::Appended, AppendError>,
    unflushed_messages: u64,
    /// The current transactions, if the batch may have begun or ended one.
    transactions: Option<Transactions>,
}

impl Written {
    fn count(&self, appended: &mut AppendedRecords) {
        match &self.result {
            Ok(written) if written.duplicate => appended.duplicates += 1,
            Ok(_) => {
                let batch = &self.append.batch;
                appended.batches += 1;
                appended.records += u64::from(batch.header.records_count.unsigned_abs());
                appended.bytes += batch.bytes.len() as u64;
            }
            Err(_) => {}
        }
    }
}

/// Publishes the log's recovery point to its gauges.
pub(crate) fn publish_gauges(log: &Log, gauges: &PartitionGauges) {
    gauges.set_recovery_point(log.recovery_point());
}

fn partition_of(log: &Log) -> Option<TopicPartition> {
    let name = log.directory().file_name()?.to_str()?;
    Some(PartitionDirectory::parse(name)?.partition)
}

/// Returns `ordinary`, unless the log belongs to a coordinator.
fn writer_of(log: &Log, ordinary: Writer) -> Writer {
    match partition_of(log) {
        Some(name) if is_internal(&name.topic) => Writer::Coordinator,
        _ => ordinary,
    }
}

/// Whether a batch may begin or end a transaction.
fn touches_transactions(header: &BatchHeader) -> bool {
    header.is_transactional() || header.is_control()
}

/// Runs the first queued operation. An append is combined with the following ones into one write.
fn step(
    log: &mut Log,
    queue: &mut VecDeque<Queued>,
    device: &Device,
    gauges: &PartitionGauges,
    now: Timestamp,
) -> Vec<Done> {
    let Some(Queued::Append(first)) = queue.front() else {
        return match queue.pop_front() {
            Some(Queued::Marker(AppendMarker { marker, is_raised })) => {
                let batch = &marker.append.batch;
                let result = log.append_marker_as_leader(batch, is_raised, marker.epoch, now);
                vec![Done::Written(written(log, marker, result, gauges))]
            }
            Some(Queued::Markers(markers)) => {
                let markers = markers(log).into_iter().rev();
                markers.for_each(|marker| queue.push_front(Queued::Marker(marker)));
                Vec::new()
            }
            Some(Queued::Step(step)) => vec![Done::StepResult(step(log))],
            Some(Queued::Other(action)) => {
                action(log);
                Vec::new()
            }
            _ => Vec::new(),
        };
    };
    if first.adds_excess_producer(log) {
        if let Some(Queued::Append(first)) = queue.pop_front() {
            first.append.slot.reply(Err(WriteError::ProducerStateFull));
        }
        return Vec::new();
    }
    let is_acceptable =
        |it: &AppendToLog| !it.adds_excess_producer(log) && it.check_first_sequence(log).is_ok();
    let results = if let Err(error) = first.check_first_sequence(log) {
        vec![Err(AppendError::Sequence(error))]
    } else {
        // A batch that fails the check ends the run, and is checked again after the batches before
        // it.
        let batches: Vec<_> = queue
            .iter()
            .map_while(|queued| match queued {
                Queued::Append(next) if is_acceptable(next) => {
                    Some((&next.append.batch, next.epoch))
                }
                _ => None,
            })
            .take(RUN_BATCHES_MAX)
            .collect();
        // One write takes at most this much.
        let bytes_max = RUN_BYTES_MAX.max(first.append.batch.bytes.len());
        let bytes: usize = batches.iter().map(|(batch, _)| batch.bytes.len()).sum();
        match device
            .space()
            .admit(|| writer_of(log, Writer::Producer), bytes.min(bytes_max))
        {
            Ok(()) => log.append_run_as_leader(&batches, now),
            Err(error) => vec![Err(error.into())],
        }
    };
    queue
        .drain(..results.len())
        .filter_map(|queued| match queued {
            Queued::Append(append) => Some(append),
            _ => None,
        })
        .zip(results)
        .map(|(append, result)| Done::Written(written(log, append, result, gauges)))
        .collect()
}

/// Captures the result of an append, together with the log's state right after it.
fn written(
    log: &mut Log,
    AppendToLog { append, epoch, .. }: AppendToLog,
    result: Result<milena_storage::Appended, AppendError>,
    gauges: &PartitionGauges,
) -> Written {
    Written {
        transactions: touches_transactions(&append.batch.header)
            .then(|| transactions_of(log, gauges.high_watermark())),
        append,
        epoch,
        // A duplicate must wait for the same flush as its original.
        unflushed_messages: match &result {
            Ok(appended) if !appended.duplicate => {
                let end = appended.last_offset + 1;
                (end - log.recovery_point()).unsigned_abs()
            }
            _ => log.unflushed_messages(),
        },
        result,
    }
}

impl Actor for LogActor {
    type Context = Context<Self>;
}

impl Drop for LogActor {
    /// Notifies the partition, also after a panic, so that pending writes fail without waiting for
    /// their deadlines.
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.device.mark_unclean();
            self.report_broken();
        }
        if let Some(partition) = &self.partition {
            partition.do_send(FromLog::Failed);
        }
    }
}

impl Handler<ReportTo> for LogActor {
    type Result = ();

    fn handle(&mut self, ReportTo(partition): ReportTo, _: &mut Context<Self>) {
        self.partition = Some(partition);
    }
}

impl Handler<AppendToLog> for LogActor {
    type Result = ();

    fn handle(&mut self, append: AppendToLog, ctx: &mut Context<Self>) {
        let Some(append) = self.accept(append) else {
            return;
        };
        if let Err(error) = self.check_checkpoint() {
            return self.refuse(append.append, error);
        }
        let size = append.append.batch.bytes.len();
        self.enqueue(Queued::Append(append));
        match self.ownership {
            Ownership::Here(_) if self.device.keeps_up() => self.gather(size, ctx),
            _ => self.lend_to_disk_thread(ctx),
        }
    }
}

impl LogActor {
    /// Returns the append if it was accepted in the log's current leader epoch, and rejects it
    /// otherwise.
    fn accept(&self, append: AppendToLog) -> Option<AppendToLog> {
        // A log that has failed itself rejects the append with its own error.
        if self.retired || (self.device.is_offline() && !self.gauges.has_failed()) {
            // The partition is gone, or is about to be stopped. Dropping the slot notifies the
            // caller.
            return None;
        }
        let accepted_in = Leadership {
            role: Role::Leader,
            epoch: append.epoch,
        };
        if self.leadership == Some(accepted_in) && !self.is_mirroring {
            return Some(append);
        }
        let refusal = AppendRefusal::NotLeader;
        append.append.slot.reply(Err(refusal.into()));
        None
    }

    /// Schedules the queued appends for the end of the turn, so that pipelined requests share one
    /// write.
    fn gather(&mut self, bytes: usize, ctx: &mut Context<Self>) {
        if self.queue.len() == 1 {
            // The context polls this future once its mailbox is empty.
            let turn = actix::fut::ready::<_>(());
            ctx.spawn(turn.map(|(), actor: &mut LogActor, ctx| actor.drain_queue(ctx)));
        }
        self.gathered_bytes += bytes;
        if self.queue.len() >= RUN_BATCHES_MAX || self.gathered_bytes >= RUN_BYTES_MAX {
            self.drain_queue(ctx);
        }
    }
}

/// As in Kafka, an offset below the current log start changes nothing.
#[expect(clippy::disallowed_methods, reason = "the caller has a permit")]
fn advance_start(log: &mut Log, before: Offset, permit: Permit) {
    if log.advance_log_start_offset(before) {
        let path = log.directory().display();
        log::debug!("{path} starts at offset {before}: {:?}", permit.cause());
    }
}

impl Handler<MoveLogStart> for LogActor {
    type Result = ();

    fn handle(&mut self, request: MoveLogStart, ctx: &mut Context<Self>) {
        let MoveLogStart {
            before,
            permit,
            flush_first,
            caller,
        } = request;
        let (reply, moved) = oneshot::channel();
        let advance = move |log: &mut Log| {
            if !flush_first || flush::flush_now(log) {
                advance_start(log, before, permit);
            }
            let start = log.log_start_offset();
            let _ = reply.send((start, log.end_of_oldest(1).is_some_and(|end| end <= start)));
        };
        if flush_first {
            self.on_disk_thread(advance, ctx);
        } else {
            self.with_log(advance);
        }
        ctx.spawn(moved.into_actor(self).map(move |moved, actor, ctx| {
            let Ok((start, has_obsolete_segment)) = moved else {
                return;
            };
            // A follower has no other retention, and must not lag a check behind its leader.
            if has_obsolete_segment && caller.is_none() || actor.device.needs_space() {
                ctx.notify(retention::DeleteSegments(retention::Urgency::None));
            }
            if let (Some(caller), Some(partition)) = (caller, &actor.partition) {
                partition.do_send(FromLog::StartMoved {
                    before,
                    start,
                    caller,
                });
            }
        }));
    }
}

impl Handler<ListProducers> for LogActor {
    type Result = ();

    fn handle(&mut self, ListProducers { slot }: ListProducers, _: &mut Context<Self>) {
        self.with_log(move |log| slot.reply(Ok(describe(log))));
    }
}

fn describe(log: &Log) -> Vec<DescribedProducer> {
    log.producers()
        .iter()
        .map(|(producer_id, entry)| DescribedProducer {
            producer_id,
            producer_epoch: entry.producer_epoch,
            last_sequence: entry.last_sequence(),
            last_timestamp: entry.last_timestamp,
            coordinator_epoch: entry.coordinator_epoch,
            transaction_start: entry.transaction_first_offset,
        })
        .collect()
}

impl Handler<Reconfigure> for LogActor {
    type Result = ();

    fn handle(&mut self, Reconfigure(config): Reconfigure, ctx: &mut Context<Self>) {
        self.config = Arc::clone(&config);
        self.with_log(move |log| log.set_config(config));
        if let Some(timer) = self.flush.timer.take() {
            ctx.cancel_future(timer);
            self.arm_flush_timer(ctx);
        }
    }
}

impl Handler<ChangeRole> for LogActor {
    type Result = ();

    fn handle(&mut self, ChangeRole(leadership): ChangeRole, ctx: &mut Context<Self>) {
        self.leadership = Some(leadership);
        self.is_mirroring = false;
        let Leadership { role, epoch } = leadership;
        if role == Role::Leader {
            // Queue this behind the appends that were accepted in the previous epoch.
            let lead = move |log: &mut Log| {
                log.assign_epoch(epoch);
                StepResult::Led(epoch, log.log_end_offset())
            };
            self.take_step(false, Box::new(lead), ctx);
            self.abort_interrupted_transactions(leadership, ctx);
        }
    }
}
