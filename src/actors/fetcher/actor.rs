//! The actor that fetches from one broker over one connection and passes the responses to the
//! partitions (Kafka's `AbstractFetcherThread`).
//!
//! The [`Fetcher`] state machine decides what to request and what a response means. An [`Upstream`]
//! provides what differs between the leader of a replica and the source of a mirror.
//!
//! Invariants: one fetch is in flight at a time, because a broker serves the fetches of a connection
//! in sequence; every request and task ends with a message to this actor, even if it panicked.

use actix::prelude::*;
use bytes::Bytes;

use super::error::FollowError;
use super::requests::DecodedFetch;
use super::tasks::{FollowedLog, task_result};
use crate::log::messages::Replicate;
use crate::partition::host::PartitionRouter;
use crate::partition::messages::LogStartMoved;
use crate::runtime::clock::Clock;
use crate::runtime::deadline_timer::{DeadlineTimer, Timeout};
use crate::runtime::gather::Slot;
use crate::runtime::panic_watch::PanicWatch;
use milena_net::LocalBoxFuture;
use milena_replication::fetcher::{
    Fetch, FetchLimits, Fetcher, PartitionResponse, Position, Step, Task,
};
use milena_wire::model::Moment;

/// A request or a task in progress.
pub type Pending<T> = LocalBoxFuture<'static, Result<T, FollowError>>;

/// The broker from which a [`FetcherActor`] copies.
pub trait Upstream: Unpin + 'static {
    /// A change of the followed partitions.
    type Change: Send;
    /// The response to a fetch.
    type Response: Send;

    /// Applies a change, and returns the first tasks of the new partitions.
    fn apply(&mut self, change: Self::Change, fetcher: &mut Fetcher, now: Moment) -> Vec<Task>;

    /// Delays or resumes the partitions that are due.
    fn handle_timeout(&mut self, _fetcher: &mut Fetcher, _now: Moment) {}

    /// When [`Upstream::handle_timeout`] is due.
    fn next_timeout(&self) -> Option<Moment> {
        None
    }

    fn fetch(&mut self, fetch: &Fetch) -> Pending<Self::Response>;

    /// Prompts the broker to complete the fetch in flight, if it can.
    fn wake(&self) {}

    /// Converts the outcome of a fetch for the state machine.
    fn receive(&mut self, response: Result<Self::Response, FollowError>) -> DecodedFetch;

    /// Examines the records of a response before their task runs, and may shorten them.
    ///
    /// # Errors
    /// If the task must not run. The partition then backs off.
    fn admit(
        &mut self,
        task: &Task,
        response: &PartitionResponse,
        records: &mut Bytes,
    ) -> Result<(), FollowError>;

    /// Runs a task other than an append.
    fn run(&self, task: Task, log: FollowedLog) -> Pending<Position>;

    /// Handles the end of a task, after the state machine has.
    fn finish(&mut self, done: Done, fetcher: &mut Fetcher, now: Moment);
}

/// Changes the followed partitions.
pub struct Update<C>(pub C);

impl<C> Message for Update<C> {
    type Result = ();
}

/// Stops the fetcher.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Stop;

struct Fetched<R>(Result<R, FollowError>);

impl<R> Message for Fetched<R> {
    type Result = ();
}

/// The result of a task.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Done {
    pub task: Task,
    /// The size of the records that the task has appended.
    pub bytes: usize,
    /// The log's new position.
    pub position: Result<Position, FollowError>,
}

/// Drives one [`Fetcher`] state machine.
pub struct FetcherActor<U> {
    upstream: U,
    fetcher: Fetcher,
    router: PartitionRouter,
    clock: Clock,
    timer: DeadlineTimer,
    _watch: PanicWatch,
}

impl<U: Upstream> FetcherActor<U> {
    pub fn new(
        upstream: U,
        limits: FetchLimits,
        router: PartitionRouter,
        clock: Clock,
        watch: PanicWatch,
    ) -> FetcherActor<U> {
        FetcherActor {
            upstream,
            fetcher: Fetcher::new(limits),
            router,
            clock,
            timer: DeadlineTimer::default(),
            _watch: watch,
        }
    }

    /// Starts all tasks and requests that are due, and re-arms the timer.
    fn advance(&mut self, ctx: &mut Context<Self>) {
        let now = self.clock.now();
        for task in self.fetcher.due(now) {
            self.start_task(task, ctx);
        }
        self.upstream.handle_timeout(&mut self.fetcher, now);
        if let Some(fetch) = self.fetcher.next_fetch(now) {
            let response = self.upstream.fetch(&fetch);
            let fetcher = ctx.address();
            let slot = Slot::calling(move |response: Option<_>| {
                fetcher.do_send(Fetched(response.unwrap_or(Err(FollowError::Dropped))));
            });
            milena_net::spawn(async move { slot.reply(response.await) });
        } else if self.fetcher.should_wake_fetch(now) {
            self.upstream.wake();
        }
        let timeouts = [self.fetcher.next_timeout(), self.upstream.next_timeout()];
        let deadline = timeouts.into_iter().flatten().min();
        self.timer.fire_by(deadline, self.clock, ctx);
    }

    fn start_task(&self, task: Task, ctx: &mut Context<Self>) {
        let log = FollowedLog {
            router: self.router.clone(),
            fetcher: ctx.address().downgrade().recipient(),
        };
        let position = self.upstream.run(task, log);
        let fetcher = ctx.address();
        let slot = Slot::calling(move |position: Option<_>| {
            fetcher.do_send(Done {
                task,
                bytes: 0,
                position: position.unwrap_or(Err(FollowError::Dropped)),
            });
        });
        milena_net::spawn(async move { slot.reply(position.await) });
    }

    /// Builds the partition request for an append task, or returns `None` for other tasks. The
    /// reply comes back as [`Done`].
    fn replicate(task: Task, bytes: Bytes, ctx: &mut Context<Self>) -> Option<Replicate> {
        let Step::Append {
            from,
            high_watermark,
            log_start,
        } = task.step
        else {
            return None;
        };
        let fetcher = ctx.address();
        let length = bytes.len();
        Some(Replicate {
            from,
            bytes,
            epoch: task.epoch,
            high_watermark,
            log_start_offset: log_start,
            is_mirrored: false,
            slot: Slot::calling(move |reply| {
                fetcher.do_send(Done {
                    task,
                    bytes: length,
                    position: task_result(reply),
                });
            }),
        })
    }
}

impl<U: Upstream> Actor for FetcherActor<U> {
    type Context = Context<Self>;
}

impl<U: Upstream> Handler<Timeout> for FetcherActor<U> {
    type Result = ();

    fn handle(&mut self, _: Timeout, ctx: &mut Context<Self>) {
        self.timer.fired();
        self.advance(ctx);
    }
}

impl<U: Upstream> Handler<Update<U::Change>> for FetcherActor<U> {
    type Result = ();

    fn handle(&mut self, Update(change): Update<U::Change>, ctx: &mut Context<Self>) {
        for task in self
            .upstream
            .apply(change, &mut self.fetcher, self.clock.now())
        {
            self.start_task(task, ctx);
        }
        self.advance(ctx);
    }
}

impl<U: Upstream> Handler<Fetched<U::Response>> for FetcherActor<U> {
    type Result = ();

    fn handle(&mut self, Fetched(response): Fetched<U::Response>, ctx: &mut Context<Self>) {
        let now = self.clock.now();
        let decoded = self.upstream.receive(response);
        let mut replicates = Vec::new();
        for (key, response, mut records) in decoded.partitions {
            let Some(task) = self.fetcher.handle_partition_response(key, &response, now) else {
                continue;
            };
            if let Err(error) = self.upstream.admit(&task, &response, &mut records) {
                ctx.notify(Done {
                    task,
                    bytes: 0,
                    position: Err(error),
                });
                continue;
            }
            match Self::replicate(task, records, ctx) {
                Some(replicate) => replicates.push((key, replicate)),
                None => self.start_task(task, ctx),
            }
        }
        if !replicates.is_empty() {
            self.router.send(replicates);
        }
        self.fetcher.handle_fetched(decoded.end, now);
        self.advance(ctx);
    }
}

impl<U: Upstream> Handler<Done> for FetcherActor<U> {
    type Result = ();

    fn handle(&mut self, done: Done, ctx: &mut Context<Self>) {
        let now = self.clock.now();
        let position = done.position.as_ref().ok().copied();
        self.fetcher.handle_done(&done.task, position, now);
        self.upstream.finish(done, &mut self.fetcher, now);
        self.advance(ctx);
    }
}

impl<U: Upstream> Handler<LogStartMoved> for FetcherActor<U> {
    type Result = ();

    fn handle(&mut self, LogStartMoved(key): LogStartMoved, ctx: &mut Context<Self>) {
        self.fetcher.handle_log_start_moved(key);
        self.advance(ctx);
    }
}

impl<U: Upstream> Handler<Stop> for FetcherActor<U> {
    type Result = ();

    fn handle(&mut self, _: Stop, ctx: &mut Context<Self>) {
        ctx.stop();
    }
}
