//! The controller's shell: carries out the steps of its [`Pipeline`], and answers when it says so.
//!
//! Requests come from `api` and `broker`, entries of the log from the quorum. Invariant: an answer is
//! given once this node's readers see what it tells of, or have had the time.

mod liveness;
mod sliced_requests;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use actix::prelude::*;
use prometheus_client::metrics::counter::Counter;
use tokio::sync::oneshot;

use super::messages::{
    Committed, LeadershipChanged, LookForSpace, Propose, ProposeError, SnapshotInstalled,
};
use super::metadata::AwaitPublished;
use crate::runtime::panic_watch::PanicWatch;
pub use liveness::HasEnded;
use liveness::Liveness;
pub use milena_metadata::controller::ControllerUnavailable;
use milena_metadata::controller::{Controller, Leadership, Pipeline, Reply, Request, Step};
use milena_metadata::{Image, MetadataRecord};

/// A proposal takes a flush and a round trip; one that takes this long has an unknown fate.
const PROPOSE_DEADLINE: Duration = Duration::from_secs(30);
/// How long an answer waits for this node's readers, once its records are committed.
const PUBLICATION_DEADLINE: Duration = Duration::from_secs(10);
/// How long until the fate of a lost proposal is asked after once more.
const SETTLE_BACKOFF: Duration = Duration::from_secs(1);

/// Asks the controller. The asker brings the deadline; dropping the future takes nothing back.
#[derive(Debug, Message)]
#[rtype(result = "Result<Reply, ControllerUnavailable>")]
pub struct AskController(pub Request);

/// As [`AskController`], for a broker elsewhere: answers as soon as the change is committed, with the
/// index of the metadata log that holds all the reply tells of. Who asked waits for that on his own.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct AskForBroker {
    /// What is asked.
    pub request: Request,
    /// Where the answer goes. It is dropped when the connection to the broker ends.
    pub told: oneshot::Sender<Result<(u64, Reply), ControllerUnavailable>>,
}

/// The quorum has ended. The controller's timers would keep it, whoever has forgotten it.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct StopController;

/// Answers once this node is the controller.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct AwaitLeadership;

type Outcome = Result<Reply, ControllerUnavailable>;
/// With the index of the metadata log that holds what the reply tells of.
type IndexedOutcome = Result<(u64, Reply), ControllerUnavailable>;

/// Somebody who waits for a reply.
struct Asker {
    told: oneshot::Sender<IndexedOutcome>,
    /// It reads the metadata that this node publishes.
    reads_here: bool,
}

impl Asker {
    /// What is asked by the controller itself.
    fn nobody() -> Asker {
        Asker {
            told: oneshot::channel().0,
            reads_here: false,
        }
    }

    fn tell(self, outcome: IndexedOutcome) {
        // The asker may have hung up; that is its right.
        let _ = self.told.send(outcome);
    }
}

/// How the controller learns that the disk of the metadata log is full.
pub struct Space {
    /// Set while it is.
    pub is_short: Arc<AtomicBool>,
    /// Looks whether it still is.
    pub quorum: Recipient<LookForSpace>,
}

/// See the module.
pub struct ControllerActor {
    /// None where the metadata log never fills a disk.
    space: Option<Space>,
    /// Who waits for the look at the disk that is under way.
    awaiting_space: Vec<(Request, Asker)>,
    pipeline: Pipeline<Asker>,
    quorum: Recipient<Propose>,
    publication: Recipient<AwaitPublished>,
    random: Box<dyn FnMut() -> [u8; 16]>,
    /// Who waits for this node to lead.
    awaiting_leadership: Vec<oneshot::Sender<()>>,
    /// How far this actor has heard of the metadata log.
    heard: u64,
    /// None where there is no other broker.
    liveness: Option<Liveness>,
    /// What it asks itself while it leads, and how often.
    periodic: Vec<(Duration, fn() -> Request)>,
    unclean_elections: Counter,
    /// How many large requests are in progress.
    sliced_requests: usize,
    _watch: PanicWatch,
}

impl ControllerActor {
    /// With a disk that can be full: then nothing is begun that asks for more metadata.
    pub fn on_a_disk(mut self, space: Space) -> ControllerActor {
        self.space = Some(space);
        self
    }

    /// Sets the counter of the unclean elections that are committed while this node leads.
    pub fn counting_unclean_elections(mut self, counter: Counter) -> ControllerActor {
        self.unclean_elections = counter;
        self
    }

    /// Has it carry out a request again and again while it leads.
    pub fn every(mut self, interval: Duration, request: fn() -> Request) -> ControllerActor {
        self.periodic.push((interval, request));
        self
    }

    /// A controller that leads once the quorum says so. `random` gives sixteen random bytes.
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
            awaiting_leadership: Vec::new(),
            heard: 0,
            liveness: None,
            periodic: Vec::new(),
            unclean_elections: Counter::default(),
            sliced_requests: 0,
            _watch: watch,
        }
    }

    fn plan(&mut self, request: Request, asker: Asker, ctx: &mut Context<Self>) {
        let steps = self.pipeline.handle(request, asker, &mut self.random);
        self.carry_out(steps, ctx);
    }

    fn carry_out(&mut self, steps: impl IntoIterator<Item = Step<Asker>>, ctx: &mut Context<Self>) {
        for step in steps {
            match step {
                Step::Propose(leadership, records) => self.propose(leadership, records, ctx),
                Step::SettleLater(leadership) => {
                    ctx.run_later(SETTLE_BACKOFF, move |actor, ctx| {
                        let step = actor.pipeline.settle(leadership);
                        actor.carry_out(step, ctx);
                    });
                }
                Step::Answer(None, replies) => answer(self.heard, replies),
                Step::Answer(Some(version), replies) => {
                    let reads_here = |(asker, reply): &(Asker, Reply)| {
                        asker.reads_here && !reply.is_to_stranger()
                    };
                    let (here, elsewhere): (Vec<_>, Vec<_>) =
                        replies.into_iter().partition(reads_here);
                    answer(version, elsewhere);
                    if !here.is_empty() {
                        self.answer_when_published(version, here, ctx);
                    }
                }
                Step::Report(election) => {
                    log::warn!("{election}");
                    self.unclean_elections.inc();
                }
                Step::Refuse(askers, why) => {
                    for asker in askers {
                        asker.tell(Err(why));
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
        let proposal = self.quorum.send(Propose(records)).into_actor(self);
        let proposal = proposal.timeout(PROPOSE_DEADLINE);
        ctx.spawn(proposal.map(move |outcome, actor, ctx| {
            let outcome = match outcome {
                Ok(Ok(outcome)) => outcome,
                // The quorum is gone, or too slow: nobody knows what it has done.
                Ok(Err(_)) | Err(()) => Err(ProposeError::Undecided),
            };
            let steps = actor.pipeline.handle_proposed(leadership, outcome);
            actor.carry_out(steps, ctx);
        }));
    }

    /// Answers once this node's readers see the metadata of this version.
    fn answer_when_published(
        &mut self,
        version: u64,
        replies: Vec<(Asker, Reply)>,
        ctx: &mut Context<Self>,
    ) {
        let published = self.publication.send(AwaitPublished(version));
        let published = published.into_actor(self).timeout(PUBLICATION_DEADLINE);
        ctx.spawn(published.map(move |result, _, _| {
            if !matches!(result, Ok(Ok(()))) {
                log::warn!("metadata version {version} is committed but not yet published here");
            }
            answer(version, replies);
        }));
    }

    /// Answers everybody who came since the look began.
    fn looked_for_space(&mut self, is_short: bool, ctx: &mut Context<Self>) {
        for (request, asker) in std::mem::take(&mut self.awaiting_space) {
            match is_short {
                true => asker.tell(Err(ControllerUnavailable::Full)),
                false => self.plan_in_slices(request, asker, ctx),
            }
        }
    }

    /// Carries out what is due, once more as soon as that is committed when there was too much for once.
    fn ask_itself(&mut self, request: fn() -> Request, ctx: &mut Context<Self>) {
        let (told, outcome) = oneshot::channel();
        let reads_here = false;
        self.ask(request(), Asker { told, reads_here }, ctx);
        ctx.spawn(outcome.into_actor(self).map(move |outcome, actor, ctx| {
            if let Ok(Ok((_, Reply::BalanceLeaders(true)))) = outcome {
                actor.ask_itself(request, ctx);
            }
        }));
    }

    /// Begins to carry out a request; the asker is told when the outcome is there.
    fn ask(&mut self, request: Request, asker: Asker, ctx: &mut Context<Self>) {
        match (&self.space, request) {
            (_, Request::Heartbeat(heartbeat)) => self.hear(heartbeat, asker, ctx),
            (Some(space), request)
                if grows(&request)
                    && self.pipeline.leads()
                    && space.is_short.load(Ordering::Acquire) =>
            {
                if self.awaiting_space.is_empty() {
                    let looked = space.quorum.send(LookForSpace).into_actor(self);
                    ctx.spawn(looked.map(|is_short, actor, ctx| {
                        actor.looked_for_space(!matches!(is_short, Ok(false)), ctx);
                    }));
                }
                self.awaiting_space.push((request, asker));
            }
            (_, request) => {
                if let Request::RegisterBroker(registration) = &request {
                    self.suspect_earlier_run(registration, ctx);
                }
                self.plan_in_slices(request, asker, ctx);
            }
        }
    }
}

fn answer(version: u64, replies: Vec<(Asker, Reply)>) {
    for (asker, reply) in replies {
        asker.tell(Ok((version, reply)));
    }
}

impl Actor for ControllerActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        for (interval, request) in self.periodic.clone() {
            ctx.run_interval(interval, move |actor, ctx| {
                if actor.pipeline.leads() {
                    actor.ask_itself(request, ctx);
                }
            });
        }
    }
}

impl Handler<AskController> for ControllerActor {
    type Result = ResponseFuture<Outcome>;

    fn handle(
        &mut self,
        AskController(request): AskController,
        ctx: &mut Context<Self>,
    ) -> Self::Result {
        let (told, outcome) = oneshot::channel();
        let reads_here = true;
        self.ask(request, Asker { told, reads_here }, ctx);
        Box::pin(async move {
            // A sender that is dropped went down with this actor.
            let outcome = outcome.await;
            let outcome = outcome.unwrap_or(Err(ControllerUnavailable::Undecided));
            outcome.map(|(_, reply)| reply)
        })
    }
}

impl Handler<AskForBroker> for ControllerActor {
    type Result = ();

    fn handle(&mut self, AskForBroker { request, told }: AskForBroker, ctx: &mut Context<Self>) {
        let reads_here = false;
        self.ask(request, Asker { told, reads_here }, ctx);
    }
}

/// Whether a request asks for more metadata than there was, so that it can wait for space. Others
/// are small, and some of them make space.
fn grows(request: &Request) -> bool {
    matches!(
        request,
        Request::CreateTopics { .. }
            | Request::CreatePartitions { .. }
            | Request::AlterConfigs { .. }
            | Request::UpdateFeatures { .. }
    )
}

impl Handler<Committed> for ControllerActor {
    type Result = ();

    fn handle(&mut self, committed: Committed, ctx: &mut Context<Self>) {
        let Committed { index, records } = committed;
        self.heard = self.heard.max(index);
        let steps = self.pipeline.handle_committed(index, &records);
        self.carry_out(steps, ctx);
    }
}

impl Handler<SnapshotInstalled> for ControllerActor {
    type Result = ();

    fn handle(&mut self, snapshot: SnapshotInstalled, ctx: &mut Context<Self>) {
        self.heard = self.heard.max(snapshot.index);
        let image = Image::of_records(snapshot.records.iter());
        let steps = self.pipeline.handle_loaded(snapshot.index, image);
        self.carry_out(steps, ctx);
    }
}

impl Handler<LeadershipChanged> for ControllerActor {
    type Result = ();

    fn handle(&mut self, changed: LeadershipChanged, ctx: &mut Context<Self>) {
        let LeadershipChanged { leads, leader } = changed;
        let steps = self.pipeline.handle_leadership(leads, leader);
        self.carry_out(steps, ctx);
        self.look_after_brokers_since(changed, ctx);
        if leads {
            for waiting in self.awaiting_leadership.drain(..) {
                // Who hung up does not wait any more.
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
        let (told, leads) = oneshot::channel();
        if !self.pipeline.leads() {
            self.awaiting_leadership.push(told);
        }
        Box::pin(async move {
            // An actor that is gone never leads; the asker has its own deadline.
            let _ = leads.await;
        })
    }
}

#[cfg(test)]
#[path = "controller_tests.rs"]
mod tests;
