//! The controller actor, which executes the steps of the controller's [`Pipeline`].
//!
//! Requests come from `api` and `broker`; committed entries come from the quorum actor. Invariant:
//! a local caller gets its reply only after this node has published the change, or after
//! `PUBLICATION_DEADLINE`.

mod background_plans;
mod delayed_elections;
mod limits;
mod liveness;
mod operations;
mod sliced_requests;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use actix::prelude::*;
use prometheus_client::metrics::counter::Counter;
use tokio::sync::oneshot;

use super::messages::{
    CheckFreeSpace, Committed, LeadershipChanged, Propose, ProposeError, SnapshotInstalled,
};
use super::metadata::AwaitPublished;
pub use liveness::HasEnded;
use liveness::Liveness;
use milena_actors::control_plane::{ControllerRequest, ControllerUnavailable};
use milena_actors::runtime::panic_watch::PanicWatch;
use milena_metadata::controller::{
    Controller, Leadership, Pipeline, Reply, Request, RetentionChange, Step,
};
use milena_metadata::{Image, MetadataRecord};
use milena_telemetry::problems::Problems;
use milena_wire::model::Timestamp;
use operations::Operations;

/// A proposal needs one flush and one round trip. After this long, its outcome counts as unknown.
const PROPOSE_DEADLINE: Duration = Duration::from_secs(30);
/// How long a reply waits for its committed records to be published on this node.
const PUBLICATION_DEADLINE: Duration = Duration::from_secs(10);
/// The delay before another attempt to resolve a proposal with an unknown outcome.
const SETTLE_BACKOFF: Duration = Duration::from_secs(1);

/// A request from a broker, which may be on another node. The reply is sent as soon as the change
/// is committed, with the log index that the broker must wait for in its own image.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct RemoteControllerRequest {
    pub request: Request,
    /// The reply channel. Its receiver is dropped when the broker's connection closes.
    pub reply_tx: oneshot::Sender<Result<(u64, Reply), ControllerUnavailable>>,
}

/// Stops the actor after the quorum has stopped. Its timers would otherwise keep it alive.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct StopController;

/// Completes once this node is the active controller.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct AwaitLeadership;

type Outcome = Result<Reply, ControllerUnavailable>;
/// An outcome with the metadata log index that the reply reflects.
type IndexedOutcome = Result<(u64, Reply), ControllerUnavailable>;

/// A caller that waits for a reply.
struct Caller {
    reply_tx: oneshot::Sender<IndexedOutcome>,
    /// Whether the caller reads this node's image, so that its reply must wait for publication.
    is_local: bool,
}

impl Caller {
    /// The caller of the controller's own requests, whose replies are discarded.
    fn internal() -> Caller {
        Caller {
            reply_tx: oneshot::channel().0,
            is_local: false,
        }
    }

    fn respond(self, outcome: IndexedOutcome) {
        // The caller may have gone away.
        let _ = self.reply_tx.send(outcome);
    }
}

/// Reports to the controller whether the disk of the metadata log is full.
pub struct Space {
    /// Set while the disk is full.
    pub is_short: Arc<AtomicBool>,
    /// Checks the free space again.
    pub quorum: Recipient<CheckFreeSpace>,
}

impl Space {
    pub fn new(is_short: Arc<AtomicBool>, quorum: Recipient<CheckFreeSpace>) -> Space {
        Space { is_short, quorum }
    }
}

/// Drives the controller state machine and replies to its callers.
pub struct ControllerActor {
    /// `None` if the metadata log cannot run out of space.
    space: Option<Space>,
    /// The requests that wait for the free-space check in progress.
    awaiting_space: Vec<(Request, Caller)>,
    pipeline: Pipeline<Caller>,
    quorum: Recipient<Propose>,
    publication: Recipient<AwaitPublished>,
    random: Box<dyn FnMut() -> [u8; 16]>,
    /// Returns the time of a request. Without it, deletions are final.
    time: Option<Box<dyn Fn() -> Timestamp>>,
    /// The senders of [`AwaitLeadership`].
    awaiting_leadership: Vec<oneshot::Sender<()>>,
    /// The highest committed index that this actor has seen.
    committed_index: u64,
    /// `None` in a single-node cluster.
    liveness: Option<Liveness>,
    /// `None` in a single-node cluster.
    operations: Option<Operations>,
    /// The requests that the active controller submits to itself, with their intervals.
    periodic: Vec<(Duration, fn() -> Request)>,
    unclean_elections: Counter,
    problems: Option<Problems>,
    /// How many large requests are in progress.
    sliced_requests: usize,
    /// How many requests wait for the reports of brokers.
    delayed_elections: usize,
    _watch: PanicWatch,
}

impl ControllerActor {
    /// Rejects requests that grow the metadata while the disk is full.
    pub fn with_space_check(mut self, space: Space) -> ControllerActor {
        self.space = Some(space);
        self
    }

    /// Sets the counter of the unclean elections that are committed while this node leads.
    pub fn counting_unclean_elections(mut self, counter: Counter) -> ControllerActor {
        self.unclean_elections = counter;
        self
    }

    /// Reports the limits on metadata to this table while this node leads.
    pub fn reporting_limits(mut self, problems: Problems) -> ControllerActor {
        self.problems = Some(problems);
        self
    }

    /// Retains deleted topics. `time` dates their deletion, and the leader epochs after a restore.
    pub fn retaining_topics(mut self, time: impl Fn() -> Timestamp + 'static) -> ControllerActor {
        self.time = Some(Box::new(time));
        self
    }

    /// Submits a request at this interval while this node is the active controller.
    pub fn every(mut self, interval: Duration, request: fn() -> Request) -> ControllerActor {
        self.periodic.push((interval, request));
        self
    }

    /// Creates a controller that becomes active when the quorum reports leadership. `random`
    /// returns 16 random bytes.
    pub fn new(
        machine: Controller,
        quorum: Recipient<Propose>,
        publication: Recipient<AwaitPublished>,
        random: Box<dyn FnMut() -> [u8; 16]>,
        watch: PanicWatch,
    ) -> ControllerActor {
        ControllerActor {
            space: None,
            awaiting_space: Vec::new(),
            pipeline: Pipeline::new(machine),
            quorum,
            publication,
            random,
            time: None,
            awaiting_leadership: Vec::new(),
            committed_index: 0,
            liveness: None,
            operations: None,
            periodic: Vec::new(),
            unclean_elections: Counter::default(),
            problems: None,
            sliced_requests: 0,
            delayed_elections: 0,
            _watch: watch,
        }
    }

    fn plan(&mut self, request: Request, caller: Caller, ctx: &mut Context<Self>) {
        if let Some(time) = &self.time {
            self.pipeline.set_time(time());
        }
        let steps = self.pipeline.handle(request, caller, &mut self.random);
        self.execute(steps, ctx);
    }

    fn execute(&mut self, steps: impl IntoIterator<Item = Step<Caller>>, ctx: &mut Context<Self>) {
        for step in steps {
            match step {
                Step::Propose(leadership, records) => self.propose(leadership, records, ctx),
                Step::SettleLater(leadership) => {
                    ctx.run_later(SETTLE_BACKOFF, move |actor, ctx| {
                        let step = actor.pipeline.settle(leadership);
                        actor.execute(step, ctx);
                    });
                }
                Step::Answer(None, replies) => send_replies(self.committed_index, replies),
                Step::Answer(Some(version), replies) => {
                    let is_local = |(caller, reply): &(Caller, Reply)| {
                        caller.is_local && !reply.is_rejected_registration()
                    };
                    let (here, elsewhere): (Vec<_>, Vec<_>) =
                        replies.into_iter().partition(is_local);
                    send_replies(version, elsewhere);
                    if !here.is_empty() {
                        self.reply_when_published(version, here, ctx);
                    }
                }
                Step::Report(election) => {
                    log::warn!("{election}");
                    self.unclean_elections.inc();
                }
                Step::Refuse(callers, reason) => {
                    for caller in callers {
                        caller.respond(Err(reason));
                    }
                }
            }
        }
    }

    fn propose(
        &mut self,
        leadership: Leadership,
        records: Vec<MetadataRecord>,
        ctx: &mut Context<Self>,
    ) {
        let proposal = self
            .quorum
            .send(Propose(records))
            .into_actor(self)
            .timeout(PROPOSE_DEADLINE);
        ctx.spawn(proposal.map(move |outcome, actor, ctx| {
            let outcome = match outcome {
                Ok(Ok(outcome)) => outcome,
                // The quorum actor stopped or timed out; the entry may or may not be written.
                Ok(Err(_)) | Err(()) => Err(ProposeError::Undecided),
            };
            let steps = actor.pipeline.handle_proposed(leadership, outcome);
            actor.execute(steps, ctx);
        }));
    }

    /// Sends the replies once this node has published this metadata version.
    fn reply_when_published(
        &mut self,
        version: u64,
        replies: Vec<(Caller, Reply)>,
        ctx: &mut Context<Self>,
    ) {
        let published = self
            .publication
            .send(AwaitPublished(version))
            .into_actor(self)
            .timeout(PUBLICATION_DEADLINE);
        ctx.spawn(published.map(move |result, _, _| {
            if !matches!(result, Ok(Ok(()))) {
                log::warn!("metadata version {version} is committed but not yet published here");
            }
            send_replies(version, replies);
        }));
    }

    /// Resumes or fails the requests that waited for the free-space check.
    fn space_checked(&mut self, is_short: bool, ctx: &mut Context<Self>) {
        for (request, caller) in std::mem::take(&mut self.awaiting_space) {
            if is_short {
                caller.respond(Err(ControllerUnavailable::Full));
            } else {
                self.plan_in_slices(request, caller, ctx);
            }
        }
    }

    /// Submits a periodic request, and repeats it after the commit if work is left.
    fn submit_periodic(&mut self, request: fn() -> Request, ctx: &mut Context<Self>) {
        let (reply_tx, outcome) = oneshot::channel();
        let is_local = false;
        self.send_request(request(), Caller { reply_tx, is_local }, ctx);
        ctx.spawn(outcome.into_actor(self).map(move |outcome, actor, ctx| {
            if let Ok(Ok((_, Reply::BalanceLeaders(true)))) = outcome {
                actor.submit_periodic(request, ctx);
            }
        }));
    }

    /// Starts processing a request. The caller receives the outcome later.
    fn send_request(&mut self, request: Request, caller: Caller, ctx: &mut Context<Self>) {
        match (&self.space, request) {
            (_, Request::Heartbeat(heartbeat)) => self.handle_heartbeat(heartbeat, caller, ctx),
            (Some(space), request)
                if grows_metadata(&request)
                    && self.pipeline.leads()
                    && space.is_short.load(Ordering::Acquire) =>
            {
                if self.awaiting_space.is_empty() {
                    let check = space.quorum.send(CheckFreeSpace).into_actor(self);
                    ctx.spawn(check.map(|is_short, actor, ctx| {
                        actor.space_checked(!matches!(is_short, Ok(false)), ctx);
                    }));
                }
                self.awaiting_space.push((request, caller));
            }
            (_, request @ (Request::Operate { .. } | Request::AdvanceOperations { .. })) => {
                self.plan_operation(request, caller, ctx);
            }
            (_, request) if self.awaits_reports(&request) => {
                self.plan_when_reported(request, caller, ctx);
            }
            (_, request) => {
                if let Request::RegisterBroker(registration) = &request {
                    self.suspect_previous_incarnation(registration, ctx);
                }
                self.plan_in_slices(request, caller, ctx);
            }
        }
    }
}

fn send_replies(version: u64, replies: Vec<(Caller, Reply)>) {
    for (caller, reply) in replies {
        caller.respond(Ok((version, reply)));
    }
}

impl Actor for ControllerActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.schedule_operations(ctx);
        if let Some(problems) = &self.problems {
            limits::watch(problems, ctx);
        }
        for (interval, request) in self.periodic.clone() {
            ctx.run_interval(interval, move |actor, ctx| {
                if actor.pipeline.leads() {
                    actor.submit_periodic(request, ctx);
                }
            });
        }
    }
}

impl Handler<ControllerRequest> for ControllerActor {
    type Result = ResponseFuture<Outcome>;

    fn handle(
        &mut self,
        ControllerRequest(request): ControllerRequest,
        ctx: &mut Context<Self>,
    ) -> Self::Result {
        let (reply_tx, outcome) = oneshot::channel();
        let is_local = true;
        self.send_request(request, Caller { reply_tx, is_local }, ctx);
        Box::pin(async move {
            // The sender is dropped only if this actor stops.
            outcome
                .await
                .unwrap_or(Err(ControllerUnavailable::Undecided))
                .map(|(_, reply)| reply)
        })
    }
}

impl Handler<RemoteControllerRequest> for ControllerActor {
    type Result = ();

    fn handle(
        &mut self,
        RemoteControllerRequest { request, reply_tx }: RemoteControllerRequest,
        ctx: &mut Context<Self>,
    ) {
        let is_local = false;
        self.send_request(request, Caller { reply_tx, is_local }, ctx);
    }
}

/// Whether a request grows the metadata, and is therefore rejected on a full disk. Other requests
/// are small, and some of them free space.
fn grows_metadata(request: &Request) -> bool {
    if let Request::AlterConfigs { resources, .. } = request {
        return !resources.iter().all(|(resource, operations)| {
            milena_metadata::deletion_hold::is_change(resource, operations)
                || operations.iter().all(|it| it.key.contains("retention."))
        });
    }
    matches!(
        request,
        Request::CreateTopics { .. }
            | Request::CreatePartitions { .. }
            | Request::ChangeRetention(RetentionChange::Undelete(_))
            | Request::UpdateFeatures { .. }
    )
}

impl Handler<Committed> for ControllerActor {
    type Result = ();

    fn handle(&mut self, committed: Committed, ctx: &mut Context<Self>) {
        let Committed { index, records } = committed;
        self.committed_index = self.committed_index.max(index);
        let steps = self.pipeline.handle_committed(index, &records);
        self.execute(steps, ctx);
    }
}

impl Handler<SnapshotInstalled> for ControllerActor {
    type Result = ();

    fn handle(&mut self, snapshot: SnapshotInstalled, ctx: &mut Context<Self>) {
        self.committed_index = self.committed_index.max(snapshot.index);
        let image = Image::of_records(snapshot.records.iter());
        let steps = self.pipeline.handle_loaded(snapshot.index, image);
        self.execute(steps, ctx);
    }
}

impl Handler<LeadershipChanged> for ControllerActor {
    type Result = ();

    fn handle(&mut self, changed: LeadershipChanged, ctx: &mut Context<Self>) {
        let LeadershipChanged { leads, leader } = changed;
        let steps = self.pipeline.handle_leadership(leads, leader);
        self.execute(steps, ctx);
        self.handle_leader_change(changed, ctx);
        if leads {
            for waiting in self.awaiting_leadership.drain(..) {
                // The receiver may have timed out.
                let _ = waiting.send(());
            }
        }
    }
}

impl Handler<StopController> for ControllerActor {
    type Result = ();

    fn handle(&mut self, _: StopController, ctx: &mut Context<Self>) {
        ctx.stop();
    }
}

impl Handler<AwaitLeadership> for ControllerActor {
    type Result = ResponseFuture<()>;

    fn handle(&mut self, _: AwaitLeadership, _: &mut Context<Self>) -> Self::Result {
        let (reply_tx, leads) = oneshot::channel();
        if !self.pipeline.leads() {
            self.awaiting_leadership.push(reply_tx);
        }
        Box::pin(async move {
            // An error means that this actor stopped; the caller has its own timeout.
            let _ = leads.await;
        })
    }
}

#[cfg(test)]
mod tests;
