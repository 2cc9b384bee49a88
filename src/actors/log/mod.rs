//! The actor that owns one partition's log: the only writer of its segment files.
//!
//! Its partition asks it to append; it writes here, on the arbiter, while the directory's disk keeps
//! up, and through the directory's disk threads when it does not, or when files must be made, always
//! in order. What comes in one turn of the actor is written together at its end. Flushes run on the
//! disk threads, as does all `upkeep`. Invariant: at any moment the [`Log`] is here, and what waits
//! is done at the end of this turn, or with exactly one job that brings it back.

pub mod cleaning;
mod duplicates;
mod flushing;
pub mod following;
mod hanging;
mod losses;
mod markers;
pub mod messages;
pub(crate) mod opening;
pub mod repairing;
pub mod switch;
pub mod upkeep;

use std::collections::VecDeque;
use std::sync::Arc;

use actix::prelude::*;
use tokio::sync::oneshot;

use self::flushing::FlushState;
use self::following::{Step, Stepped};
use self::hanging::HangingTransaction;
use self::messages::{
    AppendToLog, Appended, ChangeRole, FromLog, MoveLogStart, Reconfigure, ReportTo,
    transactions_of,
};
use crate::log_dir::device::Device;
use crate::partition::gauges::PartitionGauges;
use crate::partition::messages::{
    Append, AppendAnswer, DescribedProducer, ListProducers, WriteError,
};
use crate::runtime::clock::Clock;
use crate::runtime::panic_watch::PanicWatch;
use milena_replication::{AppendRefusal, Leadership, Role, Transactions};
use milena_storage::{AppendError, Log, LogConfig, RUN_BATCHES_MAX, RUN_BYTES_MAX, StorageError};
use milena_telemetry::record_metrics::AppendedRecords;
use milena_telemetry::topic_metrics::TopicCount;
use milena_wire::model::{LeaderEpoch, Timestamp};
use milena_wire::record::{BatchHeader, TimestampType};

/// Where the log is.
pub(super) enum Ownership {
    Here(Box<Log>),
    /// With a job on a disk thread.
    DiskThread,
}

/// What waits for the log to come back.
enum Waiting {
    Append(AppendToLog),
    Step(Step),
    Other(Box<dyn FnOnce(&mut Log) + Send>),
}

/// Begins something that needs the log for itself.
type Begin = Box<dyn FnOnce(&mut LogActor, &mut Context<LogActor>)>;

/// The step to another directory (`switch`), which comes before all that waits for the log.
#[derive(Default)]
pub(super) struct Switching {
    pub(super) wanted: Option<Begin>,
    /// The step is being made.
    pub(super) under_way: bool,
    /// The directory it leaves failed meanwhile, and nobody wants the log any more.
    pub(super) abandoned: bool,
}

/// See the module.
pub struct LogActor {
    pub(super) ownership: Ownership,
    waiting: VecDeque<Waiting>,
    /// Bytes of the batches that wait for the end of this turn.
    gathered_bytes: usize,
    pub(super) partition: Option<Recipient<FromLog>>,
    /// As the partition told last; until it has, nothing is appended.
    pub(super) leadership: Option<Leadership>,
    pub(super) switching: Switching,
    pub(super) device: Arc<Device>,
    pub(super) config: Arc<LogConfig>,
    pub(super) clock: Clock,
    flush: FlushState,
    pub(super) gauges: Arc<PartitionGauges>,
    pub(super) bytes_unflushed: u64,
    /// Since the last round.
    pub(super) written_to: bool,
    hanging: Arc<HangingTransaction>,
    /// It was closed or deleted: nothing is written any more.
    pub(super) retired: bool,
    /// Its failure was told.
    pub(super) failed: bool,
    watch: PanicWatch,
}

impl LogActor {
    /// An actor around an opened log.
    pub fn new(
        log: Log,
        device: Arc<Device>,
        config: Arc<LogConfig>,
        clock: Clock,
        gauges: Arc<PartitionGauges>,
        watch: PanicWatch,
    ) -> LogActor {
        show(&log, &gauges);
        let hanging = device
            .metrics()
            .partitions_with_hanging_transactions
            .clone();
        LogActor {
            hanging: Arc::new(HangingTransaction::new(hanging)),
            ownership: Ownership::Here(Box::new(log)),
            waiting: VecDeque::new(),
            gathered_bytes: 0,
            partition: None,
            leadership: None,
            switching: Switching::default(),
            device,
            config,
            clock,
            flush: FlushState::default(),
            gauges,
            bytes_unflushed: 0,
            written_to: true,
            retired: false,
            failed: false,
            watch,
        }
    }

    /// Whether the log is here and can be closed without reading or writing anything.
    pub(super) fn closes_at_once(&self) -> bool {
        matches!(&self.ownership, Ownership::Here(log) if log.closes_at_once())
    }

    /// Does something with the log: now when it is here and nothing waits, else in its turn.
    pub(super) fn with_log(&mut self, action: impl FnOnce(&mut Log) + Send + 'static) {
        match &mut self.ownership {
            Ownership::Here(log) if self.waiting.is_empty() => action(log),
            _ => self.waiting.push_back(Waiting::Other(Box::new(action))),
        }
    }

    /// Does what waits, at the end of a turn or when much has come in it; what may block goes to a
    /// disk thread.
    fn work_off(&mut self, ctx: &mut Context<Self>) {
        self.gathered_bytes = 0;
        while let (Ownership::Here(log), Some(first)) = (&mut self.ownership, self.waiting.front())
        {
            let now = self.clock.wall();
            if let Waiting::Append(first) = first
                && (!self.device.keeps_up() || log.makes_files(&first.append.batch.header, now))
            {
                return self.send_away(ctx);
            }
            let done = step(log, &mut self.waiting, &self.gauges, now);
            self.settle_all(done, ctx);
        }
    }

    /// Does something that may block, on a disk thread, in its turn.
    pub(super) fn on_disk_thread(
        &mut self,
        action: impl FnOnce(&mut Log) + Send + 'static,
        ctx: &mut Context<Self>,
    ) {
        self.waiting.push_back(Waiting::Other(Box::new(action)));
        self.send_away(ctx);
    }

    /// Lets a disk thread do everything that waits, in order.
    fn send_away(&mut self, ctx: &mut Context<Self>) {
        let Ownership::Here(mut log) =
            std::mem::replace(&mut self.ownership, Ownership::DiskThread)
        else {
            return;
        };
        let mut waiting = std::mem::take(&mut self.waiting);
        let (now, device) = (self.clock.wall(), Arc::clone(&self.device));
        let gauges = Arc::clone(&self.gauges);
        let job = move || {
            // The first segment makes its directory, which must not be where a disk is missing.
            if log.segments() == 0 && device.fail_if_gone() {
                log.flush_failed();
            }
            let mut done = Vec::new();
            while !waiting.is_empty() {
                done.append(&mut step(&mut log, &mut waiting, &gauges, now));
            }
            (log, done)
        };
        let threads = self.device.threads().clone();
        let job = async move { threads.run(job).await }.into_actor(self);
        ctx.spawn(job.map(|result, actor, ctx| match result {
            Ok((log, done)) => actor.welcome_back(log, done, ctx),
            Err(_) => actor.lose(ctx),
        }));
    }

    /// A job panicked, and the log is lost with it: this partition is offline.
    pub(super) fn lose(&mut self, ctx: &mut Context<Self>) {
        self.device.mark_unclean();
        self.tell(FromLog::Broken);
        self.watch.report();
        ctx.stop();
    }

    fn welcome_back(&mut self, log: Box<Log>, done: Vec<Done>, ctx: &mut Context<Self>) {
        self.ownership = Ownership::Here(log);
        self.settle_all(done, ctx);
        self.go_on(ctx);
    }

    /// The log is here: does what waited for it.
    pub(super) fn go_on(&mut self, ctx: &mut Context<Self>) {
        if self.switching.wanted.is_some() {
            self.begin_switch(ctx);
        } else if !self.waiting.is_empty() {
            self.send_away(ctx);
        } else if self.flush.wanted {
            self.start_flush(ctx);
        }
    }

    /// Begins the step to another directory that is wanted, when the log is here.
    pub(super) fn begin_switch(&mut self, ctx: &mut Context<Self>) {
        if let Ownership::Here(_) = self.ownership
            && let Some(begin) = self.switching.wanted.take()
        {
            begin(self, ctx);
        }
    }

    /// The directory has failed: ends, but not while a job has the log and its copy, which whoever
    /// clears up after a move must not find under its hands.
    pub(super) fn abandon(&mut self, ctx: &mut Context<Self>) {
        self.retired = true;
        self.switching.abandoned = true;
        if !self.switching.under_way {
            ctx.stop();
        }
    }

    /// Tells what became of what was done together.
    fn settle_all(&mut self, done: Vec<Done>, ctx: &mut Context<Self>) {
        let mut appended = AppendedRecords::default();
        for done in done {
            match done {
                Done::Written(written) => {
                    written.count(&mut appended);
                    self.settle(written, ctx);
                }
                Done::Stepped(stepped) => self.settle_step(stepped, ctx),
            }
        }
        self.device.metrics().records.appended(appended);
        self.gauges.topic().appended(appended);
    }

    fn settle(&mut self, written: Written, ctx: &mut Context<Self>) {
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
        let flush_owed = unflushed_messages >= self.config.flush_messages;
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
                answer: AppendAnswer {
                    base_offset: appended.first_offset,
                    log_append_time,
                    log_start_offset: appended.log_start_offset,
                },
            }));
        }
        self.count_for_flush(bytes, flush_owed.then_some(end), appended.rolled, ctx);
    }

    /// A batch was not written. Without space the next one may be; after any other failure of the
    /// disk none will.
    fn refuse(&mut self, append: Append, error: AppendError) {
        self.note_refusal(&error);
        if let AppendError::Storage(_) = error {
            let topic = self.gauges.topic();
            topic.add(TopicCount::FailedProduceRequests, 1);
        }
        append.slot.answer(Err(WriteError::Log(error)));
    }

    fn note_refusal(&mut self, error: &AppendError) {
        if let AppendError::Storage(storage) = error {
            if storage.is_passing() {
                self.device.note_full(self.clock.now(), storage);
                self.tell(FromLog::NoSpace);
            } else {
                self.fail(storage);
            }
        }
    }

    /// After a failed write or flush nobody knows what is on the disk: the log is offline for good.
    fn fail(&mut self, error: &StorageError) {
        if std::mem::replace(&mut self.failed, true) {
            return;
        }
        log::error!("{error}; the partition takes no writes until the broker is restarted");
        self.device.mark_unclean();
        self.device.fail_if_device(error);
        self.tell(FromLog::Failed);
        self.tell(FromLog::Broken);
    }

    pub(super) fn tell(&self, told: FromLog) {
        if let Some(partition) = &self.partition {
            partition.do_send(told);
        }
    }
}

/// What was done of all that waited.
enum Done {
    Written(Written),
    Stepped(Stepped),
}

/// An append that was tried.
struct Written {
    append: Append,
    epoch: LeaderEpoch,
    result: Result<milena_storage::Appended, AppendError>,
    unflushed_messages: u64,
    /// Those there are now, if it began or ended one.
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

/// Shows what others read without asking.
pub(super) fn show(log: &Log, gauges: &PartitionGauges) {
    gauges.set_recovery_point(log.recovery_point());
}

/// Whether a batch may begin or end a transaction.
fn touches_transactions(header: &BatchHeader) -> bool {
    header.is_transactional() || header.is_control()
}

/// Does the first thing that waits, and with an append those behind it that go into one write.
fn step(
    log: &mut Log,
    waiting: &mut VecDeque<Waiting>,
    gauges: &PartitionGauges,
    now: Timestamp,
) -> Vec<Done> {
    let Some(Waiting::Append(first)) = waiting.front() else {
        return match waiting.pop_front() {
            Some(Waiting::Step(step)) => vec![Done::Stepped(step(log))],
            Some(Waiting::Other(action)) => {
                action(log);
                Vec::new()
            }
            _ => Vec::new(),
        };
    };
    let results = if let Err(error) = first.check_first_sequence(log) {
        vec![Err(AppendError::Sequence(error))]
    } else {
        // A batch that fails the check ends the run, and is checked again after the batches before it.
        let appends = waiting.iter().map_while(|waiting| match waiting {
            Waiting::Append(next) if next.check_first_sequence(log).is_ok() => {
                Some((&next.append.batch, next.epoch))
            }
            _ => None,
        });
        let batches: Vec<_> = appends.take(RUN_BATCHES_MAX).collect();
        log.append_run_as_leader(&batches, now)
    };
    let appends = waiting
        .drain(..results.len())
        .filter_map(|waiting| match waiting {
            Waiting::Append(append) => Some(append),
            Waiting::Step(_) | Waiting::Other(_) => None,
        });
    appends
        .zip(results)
        .map(|(append, result)| Done::Written(written(log, append, result, gauges)))
        .collect()
}

/// What came of an append that was just tried.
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
        // A duplicate may wait for a flush that its original still waits for.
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
    /// Also after a panic: who waits for this log must not wait for its deadline.
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.device.mark_unclean();
            self.tell(FromLog::Broken);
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
        let size = append.append.batch.bytes.len();
        self.waiting.push_back(Waiting::Append(append));
        match self.ownership {
            Ownership::Here(_) if self.device.keeps_up() => self.gather(size, ctx),
            _ => self.send_away(ctx),
        }
    }
}

impl LogActor {
    /// Refuses an append that was judged in another epoch; none is left then.
    fn accept(&self, append: AppendToLog) -> Option<AppendToLog> {
        if self.retired {
            // Dropped: what is asked here belongs to a partition that is gone.
            return None;
        }
        let judged = Leadership {
            role: Role::Leader,
            epoch: append.epoch,
        };
        if self.leadership == Some(judged) {
            return Some(append);
        }
        let refusal = AppendRefusal::NotLeader;
        append.append.slot.answer(Err(refusal.into()));
        None
    }

    /// Sees to it that what waits is done when the turn is over: a producer that keeps requests in
    /// flight has more to bring in it.
    fn gather(&mut self, bytes: usize, ctx: &mut Context<Self>) {
        if self.waiting.len() == 1 {
            // The context comes to it when its mailbox is empty.
            let turn = actix::fut::ready::<_>(());
            ctx.spawn(turn.map(|(), actor: &mut LogActor, ctx| actor.work_off(ctx)));
        }
        self.gathered_bytes += bytes;
        if self.waiting.len() >= RUN_BATCHES_MAX || self.gathered_bytes >= RUN_BYTES_MAX {
            self.work_off(ctx);
        }
    }
}

impl Handler<MoveLogStart> for LogActor {
    type Result = ();

    fn handle(&mut self, MoveLogStart { before, caller }: MoveLogStart, ctx: &mut Context<Self>) {
        let (tell, moved) = oneshot::channel();
        self.with_log(move |log| {
            // An offset that lies behind the start already changes nothing, as with Kafka.
            log.advance_log_start_offset(before);
            let _ = tell.send(log.log_start_offset());
        });
        ctx.spawn(moved.into_actor(self).map(move |moved, actor, _| {
            if let (Ok(start), Some(caller), Some(partition)) = (moved, caller, &actor.partition) {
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
        self.with_log(move |log| slot.answer(Ok(describe(log))));
    }
}

fn describe(log: &Log) -> Vec<DescribedProducer> {
    let producers = log
        .producers()
        .iter()
        .map(|(producer_id, entry)| DescribedProducer {
            producer_id,
            producer_epoch: entry.producer_epoch,
            last_sequence: entry.last_sequence(),
            last_timestamp: entry.last_timestamp,
            coordinator_epoch: entry.coordinator_epoch,
            transaction_start: entry.transaction_first_offset,
        });
    producers.collect()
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
        let Leadership { role, epoch } = leadership;
        if role == Role::Leader {
            // Behind what was accepted in the epoch before and still waits.
            let lead = move |log: &mut Log| {
                log.assign_epoch(epoch);
                Stepped::Led(epoch, log.log_end_offset())
            };
            self.take_step(false, Box::new(lead), ctx);
        }
    }
}
