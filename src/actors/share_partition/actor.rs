//! The actor of one share-partition. It drives the [`SharePartition`] state machine: it loads the
//! state, writes its changes to the share coordinator, and runs the timer of the locks and waits.
//!
//! The actor never repairs its state. If the coordinator fences it, it stops, and the next request
//! starts a new one. Invariant: an acknowledgement that may have been stored is never answered with
//! an error; its reply slot is dropped instead.

mod fetches;
mod schedule;
mod waiting;

use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use actix::WeakRecipient;
use actix::prelude::*;

use self::fetches::Fetches;
use self::waiting::WaitingReport;
use super::context::{GroupSettings, Identity, RETRY_BACKOFF, ShareContext};
use super::dead_letters;
use super::loader::{self, fencing_code};
use super::messages::{Acknowledge, ActorStopped, ShareFailure, ShareRequest, UndoDelivery};
use crate::runtime::deadline_timer::{DeadlineTimer, Timeout};
use crate::runtime::gather::Slot;
use crate::runtime::panic_watch::PanicWatch;
use milena_coordination::share_partition::scheduler::Scheduler;
use milena_coordination::share_partition::{
    AcknowledgeError, RecordCounts, SharePartition, WriteNumber,
};
use milena_telemetry::share_metrics::ShareMetrics;
use milena_wire::model::share::ShareStateError;
use milena_wire::model::{ErrorCode, LeaderEpoch, Offset};

/// An actor stops after a whole interval without requests, locks or unsaved changes.
const IDLE_INTERVAL: Duration = Duration::from_secs(30);

/// Serves the requests for one share-partition.
pub(super) struct SharePartitionActor {
    identity: Rc<Identity>,
    settings: GroupSettings,
    context: Rc<ShareContext>,
    /// `None` while the state is being loaded.
    partition: Option<SharePartition>,
    fetches: Fetches,
    host: WeakRecipient<ActorStopped>,
    /// The acknowledgements that wait for a write, in order.
    unconfirmed: VecDeque<(WriteNumber, Slot<Result<(), ShareFailure>>)>,
    scheduler: Scheduler,
    timer: DeadlineTimer,
    report: WaitingReport,
    _watch: PanicWatch,
}

impl SharePartitionActor {
    pub(super) fn new(
        identity: Identity,
        settings: GroupSettings,
        context: Rc<ShareContext>,
        host: WeakRecipient<ActorStopped>,
    ) -> SharePartitionActor {
        context.parts.metrics.partitions.inc();
        let name = format!("share-partition {identity}");
        SharePartitionActor {
            _watch: PanicWatch::new(name, context.parts.on_panic.clone()),
            report: WaitingReport::new(&context.parts, &identity),
            identity: Rc::new(identity),
            settings,
            context,
            partition: None,
            fetches: Fetches::default(),
            host,
            unconfirmed: VecDeque::new(),
            scheduler: Scheduler::default(),
            timer: DeadlineTimer::default(),
        }
    }

    /// Returns the offset at which the next delivery starts, if records may be delivered now.
    fn next_offset(&self) -> Option<Offset> {
        self.scheduler.next_offset(self.partition.as_ref()?)
    }

    /// Starts whatever work the latest event has made possible.
    fn advance(&mut self, ctx: &mut Context<Self>) {
        if ctx.state() != ActorState::Running {
            return;
        }
        self.write_state(ctx);
        self.verify_state(ctx);
        self.write_dead_letters(ctx);
        self.serve_fetches(ctx);
        if let Some(partition) = &mut self.partition {
            let clock = self.context.parts.clock;
            self.timer.fire_by(partition.next_timeout(), clock, ctx);
            count_records(&self.context.parts.metrics, partition.take_counts());
            self.report.update(partition, clock);
        }
    }

    fn acknowledge(&mut self, request: Acknowledge) {
        let Some(partition) = &mut self.partition else {
            let failure = ShareFailure::Acknowledge(AcknowledgeError::NotAcquired);
            return request.slot.reply(Err(failure));
        };
        let now = self.context.parts.clock.now();
        match partition.acknowledge(&request.member, &request.acknowledgements, now) {
            Ok(write) if partition.is_stored(write) => request.slot.reply(Ok(())),
            Ok(write) => self.unconfirmed.push_back((write, request.slot)),
            Err(error) => request.slot.reply(Err(ShareFailure::Acknowledge(error))),
        }
    }

    fn write_state(&mut self, ctx: &mut Context<Self>) {
        let partition = self.partition.as_mut();
        let Some(write) = partition.and_then(|it| self.scheduler.next_write(it)) else {
            return;
        };
        let client = &self.context.parts.state;
        let written = client.write(self.identity.key.clone(), write);
        ctx.spawn(written.into_actor(self).map(|result, actor, ctx| {
            match result {
                Ok(()) => actor.handle_written(),
                Err(error) => actor.handle_write_failed(error, ctx),
            }
            actor.advance(ctx);
        }));
    }

    fn handle_written(&mut self) {
        let Some(partition) = &mut self.partition else {
            return;
        };
        partition.handle_write_result(true);
        let stored = self
            .unconfirmed
            .partition_point(|(write, _)| partition.is_stored(*write));
        for (_, slot) in self.unconfirmed.drain(..stored) {
            slot.reply(Ok(()));
        }
    }

    fn handle_write_failed(&mut self, error: ShareStateError, ctx: &mut Context<Self>) {
        self.context.parts.metrics.failed_writes.inc();
        if let Some(code) = fencing_code(error) {
            for (_, slot) in self.unconfirmed.drain(..) {
                slot.reply(Err(fenced(code)));
            }
            return self.stop_fenced(code, ctx);
        }
        self.context.warnings.warn(format_args!(
            "cannot store the state of {}: {error}; delivery is paused until a retry succeeds",
            self.identity
        ));
        if let Some(partition) = &mut self.partition {
            self.scheduler.handle_write_failed(partition);
        }
        // The retry may still store these acknowledgements.
        self.unconfirmed.clear();
        ctx.run_later(RETRY_BACKOFF, |actor, ctx| {
            actor.scheduler.handle_backoff_ended();
            actor.advance(ctx);
        });
    }

    /// Stops the actor. If the state was initialized again, a new actor takes over the fetches.
    fn stop_fenced(&mut self, code: ErrorCode, ctx: &mut Context<Self>) {
        log::debug!("dropping the state of {}: {code}", self.identity);
        if code != ErrorCode::FencedStateEpoch {
            for fetch in self.fetches.queue.drain(..) {
                fetch.reply.send(Err(fenced(code)));
            }
        }
        ctx.stop();
    }

    /// Compares the state with the coordinator's, after a session has added the partition.
    fn verify_state(&mut self, ctx: &mut Context<Self>) {
        let partition = self.partition.as_ref();
        if !partition.is_some_and(|it| self.scheduler.start_verification(it)) {
            return;
        }
        let client = &self.context.parts.state;
        let summary = client.read_summary(self.identity.key.clone());
        let summary = async move {
            let result = summary.await;
            if result.is_err() {
                tokio::time::sleep(RETRY_BACKOFF).await;
            }
            result
        };
        ctx.spawn(summary.into_actor(self).map(move |result, actor, ctx| {
            match (result, &actor.partition) {
                (Ok(summary), Some(partition)) if actor.scheduler.verify(partition, &summary) => {}
                (Ok(_), _) => actor.stop_fenced(ErrorCode::FencedStateEpoch, ctx),
                (Err(_), _) => actor.scheduler.handle_verification_failed(),
            }
            actor.advance(ctx);
        }));
    }

    fn write_dead_letters(&mut self, ctx: &mut Context<Self>) {
        let partition = self.partition.as_ref();
        let Some(letters) = partition.and_then(|it| self.scheduler.next_dead_letters(it)) else {
            return;
        };
        let context = Rc::clone(&self.context);
        let identity = Rc::clone(&self.identity);
        let writing = async move {
            dead_letters::write(&context, &identity, &letters).await;
            letters
        };
        ctx.spawn(writing.into_actor(self).map(|letters, actor, ctx| {
            if let Some(partition) = &mut actor.partition {
                actor
                    .scheduler
                    .handle_dead_letters_done(partition, &letters);
            }
            actor.advance(ctx);
        }));
    }

    fn stop_if_idle(&mut self, ctx: &mut Context<Self>) {
        if self.fetches.queue.iter().any(|it| it.reply.is_wanted()) {
            self.scheduler.handle_request();
        }
        if self.scheduler.end_idle_interval(self.partition.as_ref()) {
            ctx.stop();
        }
    }
}

/// Returns the error for a request to a share-partition that the coordinator has fenced.
fn fenced(code: ErrorCode) -> ShareFailure {
    match code {
        ErrorCode::FencedLeaderEpoch | ErrorCode::FencedStateEpoch => ShareFailure::NotLeader,
        _ => ShareFailure::NoState,
    }
}

fn count_records(metrics: &ShareMetrics, counts: RecordCounts) {
    for (counter, records) in [
        (&metrics.accepted, counts.accepted),
        (&metrics.released, counts.released),
        (&metrics.rejected, counts.rejected),
        (&metrics.renewed, counts.renewed),
        (&metrics.expired, counts.expired),
        (&metrics.exhausted, counts.exhausted),
    ] {
        if records > 0 {
            counter.inc_by(records.unsigned_abs());
        }
    }
}

impl Handler<Timeout> for SharePartitionActor {
    type Result = ();

    fn handle(&mut self, _: Timeout, ctx: &mut Context<Self>) {
        self.timer.fired();
        if let Some(partition) = &mut self.partition {
            partition.handle_timeout(self.context.parts.clock.now());
        }
        self.advance(ctx);
    }
}

impl Actor for SharePartitionActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        ctx.run_interval(IDLE_INTERVAL, Self::stop_if_idle);
        let context = Rc::clone(&self.context);
        let identity = Rc::clone(&self.identity);
        let loading = async move { loader::load(&context, &identity).await };
        ctx.spawn(loading.into_actor(self).map(|loaded, actor, ctx| {
            match loaded {
                Ok((state, start)) => {
                    let config = actor.settings.delivery;
                    let epoch = actor.identity.leader_epoch.get();
                    let mut partition = SharePartition::load(config, epoch, &state, start);
                    let now = actor.context.parts.clock.now();
                    partition.resume_backoff(actor.context.elected_at.get(), now);
                    actor.partition = Some(partition);
                }
                Err(code) => actor.stop_fenced(code, ctx),
            }
            actor.advance(ctx);
        }));
    }

    fn stopped(&mut self, _: &mut Context<Self>) {
        if let Some(host) = self.host.upgrade() {
            let fetches = self.fetches.queue.drain(..);
            let pending = fetches.filter(|fetch| fetch.reply.is_wanted());
            host.do_send(ActorStopped {
                key: self.identity.key.clone(),
                pending: pending.map(ShareRequest::Fetch).collect(),
            });
        }
    }
}

impl Drop for SharePartitionActor {
    fn drop(&mut self) {
        self.context.parts.metrics.partitions.dec();
    }
}

impl Handler<ShareRequest> for SharePartitionActor {
    type Result = ();

    fn handle(&mut self, request: ShareRequest, ctx: &mut Context<Self>) {
        self.scheduler.handle_request();
        match request {
            ShareRequest::Attach => self.scheduler.handle_attach(),
            ShareRequest::Probe(slot) => {
                let read = self
                    .next_offset()
                    .and_then(|from| self.useful_read(from, 1));
                return slot.reply(read.is_some());
            }
            ShareRequest::Fetch(fetch) => self.fetches.queue.push_back(fetch),
            ShareRequest::Acknowledge(acknowledge) => self.acknowledge(acknowledge),
            ShareRequest::Release(member) => {
                if let Some(partition) = &mut self.partition {
                    partition.release_member(&member);
                }
            }
        }
        self.advance(ctx);
    }
}

impl Handler<UndoDelivery> for SharePartitionActor {
    type Result = ();

    fn handle(&mut self, undo: UndoDelivery, ctx: &mut Context<Self>) {
        if let Some(partition) = &mut self.partition {
            partition.undo_acquisition(&undo.member, &undo.acquired);
        }
        self.advance(ctx);
    }
}

/// Applies new settings of the group.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Reconfigure(pub(super) GroupSettings);

impl Handler<Reconfigure> for SharePartitionActor {
    type Result = ();

    fn handle(&mut self, Reconfigure(settings): Reconfigure, ctx: &mut Context<Self>) {
        self.settings = settings;
        if let Some(partition) = &mut self.partition {
            partition.set_config(settings.delivery, self.context.parts.clock.now());
        }
        self.advance(ctx);
    }
}

/// The leader epoch has increased, but the leader is the same. The members keep their locks.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct NextEpoch(pub(super) LeaderEpoch);

impl Handler<NextEpoch> for SharePartitionActor {
    type Result = ();

    fn handle(&mut self, NextEpoch(epoch): NextEpoch, _: &mut Context<Self>) {
        self.identity.leader_epoch.set(epoch);
        if let Some(partition) = &mut self.partition {
            partition.set_leader_epoch(epoch);
        }
    }
}

/// Stops the actor because its leadership has ended. Its waiting fetches return to the host.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Retire;

impl Handler<Retire> for SharePartitionActor {
    type Result = ();

    fn handle(&mut self, _: Retire, ctx: &mut Context<Self>) {
        ctx.stop();
    }
}
