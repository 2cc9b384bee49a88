//! Tests the controller actor with paused time and a scripted quorum.

use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::{Arc, Mutex};

use super::*;
use milena_actors::runtime::clock::Clock;
use milena_metadata::Refusal;
use milena_metadata::controller::Heartbeat;
use milena_metadata::controller::test_support::{controller, register, topic};
use milena_wire::model::BrokerId;

/// The scripted outcome of a proposal.
#[derive(Debug, Clone, Copy, PartialEq)]
enum ProposalOutcome {
    Committed,
    NotLeader,
    /// The entry is committed, but the proposer gets `Undecided`.
    Lost,
}

/// A quorum that takes one flush per proposal.
struct FakeQuorum {
    flush: Duration,
    outcomes: VecDeque<ProposalOutcome>,
    proposals: Arc<Mutex<Vec<usize>>>,
    index: u64,
    follower: Option<Addr<ControllerActor>>,
}

impl Actor for FakeQuorum {
    type Context = Context<Self>;
}

#[derive(Message)]
#[rtype(result = "()")]
struct Follow(Addr<ControllerActor>);

impl Handler<Follow> for FakeQuorum {
    type Result = ();
    fn handle(&mut self, Follow(controller): Follow, _: &mut Context<Self>) {
        self.follower = Some(controller);
    }
}

impl Handler<Propose> for FakeQuorum {
    type Result = ResponseActFuture<Self, Result<u64, ProposeError>>;

    fn handle(&mut self, Propose(records): Propose, _: &mut Context<Self>) -> Self::Result {
        let outcome = self
            .outcomes
            .pop_front()
            .unwrap_or(ProposalOutcome::Committed);
        self.proposals.lock().unwrap().push(records.len());
        let flushed = tokio::time::sleep(self.flush).into_actor(self);
        Box::pin(flushed.map(move |(), quorum, _| {
            if outcome == ProposalOutcome::NotLeader {
                return Err(ProposeError::NotLeader { leader: None });
            }
            quorum.index += 1;
            let index = quorum.index;
            let records = records.into();
            let follower = quorum.follower.as_ref().expect("followed");
            follower.do_send(Committed { index, records });
            match outcome {
                ProposalOutcome::Lost => Err(ProposeError::Undecided),
                _ => Ok(index),
            }
        }))
    }
}

/// A metadata actor that publishes after a fixed delay.
struct FakePublication(Duration);

impl Actor for FakePublication {
    type Context = Context<Self>;
}

impl Handler<AwaitPublished> for FakePublication {
    type Result = ResponseFuture<()>;
    fn handle(&mut self, _: AwaitPublished, _: &mut Context<Self>) -> Self::Result {
        Box::pin(tokio::time::sleep(self.0))
    }
}

/// Counts free-space checks, each of which takes one flush.
struct FakeSpace {
    is_short: Arc<AtomicBool>,
    checks: Arc<Mutex<usize>>,
}

impl Actor for FakeSpace {
    type Context = Context<Self>;
}

impl Handler<CheckFreeSpace> for FakeSpace {
    type Result = ResponseFuture<bool>;
    fn handle(&mut self, _: CheckFreeSpace, _: &mut Context<Self>) -> Self::Result {
        *self.checks.lock().unwrap() += 1;
        let is_short = Arc::clone(&self.is_short);
        Box::pin(async move {
            tokio::time::sleep(FLUSH).await;
            is_short.load(Ordering::Acquire)
        })
    }
}

struct Node {
    controller: Addr<ControllerActor>,
    proposals: Arc<Mutex<Vec<usize>>>,
}

const FLUSH: Duration = Duration::from_millis(5);
const PUBLICATION: Duration = Duration::from_millis(2);

impl Node {
    /// Starts a leader with one registered broker. The arguments script the later proposals.
    async fn start(outcomes: &[ProposalOutcome]) -> Node {
        Node::start_with(outcomes, |controller| controller).await
    }

    async fn start_with(
        outcomes: &[ProposalOutcome],
        change: impl FnOnce(ControllerActor) -> ControllerActor,
    ) -> Node {
        tokio::time::pause();
        let proposals = Arc::new(Mutex::new(Vec::new()));
        let quorum = FakeQuorum {
            flush: FLUSH,
            outcomes: std::iter::once(ProposalOutcome::Committed)
                .chain(outcomes.iter().copied())
                .collect(),
            proposals: Arc::clone(&proposals),
            index: 0,
            follower: None,
        };
        let quorum = quorum.start();
        let machine = controller();
        let mut counter = 0u8;
        let random = move || {
            counter = counter.wrapping_add(1);
            [counter; 16]
        };
        let controller = ControllerActor::new(
            machine,
            quorum.clone().recipient(),
            FakePublication(PUBLICATION).start().recipient(),
            Box::new(random),
            PanicWatch::new("controller", Arc::new(|_| {})),
        );
        let controller = change(controller).start();
        quorum.send(Follow(controller.clone())).await.unwrap();
        let node = Node {
            controller,
            proposals,
        };
        node.lead(true).await;
        node.send_request(register(1, 1, false)).await.unwrap();
        node.proposals.lock().unwrap().clear();
        node
    }

    async fn lead(&self, leads: bool) {
        let leader = None;
        self.controller
            .send(LeadershipChanged { leads, leader })
            .await
            .unwrap();
    }

    async fn send_request(&self, request: Request) -> Outcome {
        self.controller
            .send(ControllerRequest(request))
            .await
            .unwrap()
    }

    /// Submits a request without waiting. It is in the mailbox when this returns.
    fn begin(&self, request: Request) -> tokio::task::JoinHandle<Outcome> {
        let requests_in_flight = self.controller.send(ControllerRequest(request));
        actix::spawn(async move { requests_in_flight.await.unwrap() })
    }

    fn proposals(&self) -> Vec<usize> {
        self.proposals.lock().unwrap().clone()
    }
}

fn create(name: &str) -> Request {
    Request::CreateTopics {
        topics: vec![topic(name, 1, 1)],
        validate_only: false,
    }
}

/// Summarizes the outcome of a CreateTopics request.
fn summary(outcome: &Outcome) -> &'static str {
    match outcome {
        Ok(Reply::CreateTopics(results)) => match &results[..] {
            [Ok(_)] => "created",
            [Err(Refusal::TopicAlreadyExists(_))] => "exists",
            _ => "refused",
        },
        Ok(_) => "something else",
        Err(ControllerUnavailable::NotController { .. }) => "not the controller",
        Err(ControllerUnavailable::Busy) => "busy",
        Err(ControllerUnavailable::Full) => "full",
        Err(ControllerUnavailable::Undecided) => "undecided",
    }
}

#[actix::test]
async fn await_leadership_completes_when_the_node_leads() {
    let node = Node::start(&[]).await;
    node.controller.send(AwaitLeadership).await.unwrap();
    node.lead(false).await;
    let waiting = actix::spawn(node.controller.send(AwaitLeadership));
    node.lead(false).await;
    assert!(!waiting.is_finished());
    node.lead(true).await;
    waiting.await.unwrap().unwrap();
}

#[actix::test]
async fn requests_during_a_flush_share_the_next_proposal() {
    let node = Node::start(&[]).await;
    let begun = tokio::time::Instant::now();
    let requests_in_flight: Vec<_> = (0..100)
        .map(|i| node.begin(create(&format!("t{i}"))))
        .collect();
    for response in requests_in_flight {
        assert_eq!(summary(&response.await.unwrap()), "created");
    }
    // Two records per topic: the first request is proposed alone, the others together.
    assert_eq!(node.proposals(), [2, 198]);
    // The runtime's timers have a resolution of one millisecond.
    assert!(begun.elapsed() < FLUSH * 2 + PUBLICATION + Duration::from_millis(5));
}

#[actix::test]
async fn a_reply_waits_for_commit_and_publication() {
    let node = Node::start(&[]).await;
    let begun = tokio::time::Instant::now();
    let first = node.begin(create("t"));
    // This request writes nothing, but its reply depends on the first.
    let second = node.begin(create("t"));
    assert_eq!(summary(&second.await.unwrap()), "exists");
    assert!(begun.elapsed() >= FLUSH + PUBLICATION);
    assert_eq!(summary(&first.await.unwrap()), "created");
    assert_eq!(node.proposals(), [2]);
}

#[actix::test]
async fn a_node_that_does_not_lead_plans_nothing() {
    let node = Node::start(&[]).await;
    node.lead(false).await;
    assert_eq!(
        summary(&node.send_request(create("t")).await),
        "not the controller"
    );
    node.lead(true).await;
    assert_eq!(summary(&node.send_request(create("t")).await), "created");
}

#[actix::test]
async fn losing_leadership_fails_pending_requests_and_discards_plans() {
    let node = Node::start(&[]).await;
    let in_flight = node.begin(create("a"));
    let pending = node.begin(create("b"));
    node.lead(false).await;
    assert_eq!(summary(&in_flight.await.unwrap()), "undecided");
    assert_eq!(summary(&pending.await.unwrap()), "not the controller");
    tokio::time::sleep(FLUSH * 2).await;
    node.lead(true).await;
    // The first request was committed after all; the second was never proposed.
    assert_eq!(summary(&node.send_request(create("a")).await), "exists");
    assert_eq!(summary(&node.send_request(create("b")).await), "created");
}

#[actix::test]
async fn a_refused_proposal_makes_the_node_a_follower() {
    let node = Node::start(&[ProposalOutcome::NotLeader]).await;
    let first = node.begin(create("a"));
    let second = node.begin(create("b"));
    assert_eq!(summary(&first.await.unwrap()), "not the controller");
    assert_eq!(summary(&second.await.unwrap()), "not the controller");
    assert_eq!(
        summary(&node.send_request(create("a")).await),
        "not the controller"
    );
}

#[actix::test]
async fn planning_pauses_until_an_unknown_outcome_is_resolved() {
    let node = Node::start(&[ProposalOutcome::Lost]).await;
    let lost = node.begin(create("a"));
    assert_eq!(summary(&lost.await.unwrap()), "undecided");
    assert_eq!(summary(&node.send_request(create("a")).await), "busy");
    tokio::time::sleep(FLUSH * 2).await;
    assert_eq!(node.proposals(), [2, 0], "an empty entry resolves it");
    assert_eq!(summary(&node.send_request(create("a")).await), "exists");
    assert_eq!(summary(&node.send_request(create("b")).await), "created");
}

#[actix::test]
async fn a_proposal_times_out_on_an_unresponsive_quorum() {
    let node = Node::start(&[]).await;
    // A flush longer than any deadline.
    let stuck = FakeQuorum {
        flush: Duration::from_secs(86_400),
        outcomes: VecDeque::new(),
        proposals: Arc::default(),
        index: 0,
        follower: None,
    };
    let controller = ControllerActor::new(
        controller(),
        stuck.start().recipient(),
        FakePublication(PUBLICATION).start().recipient(),
        Box::new(|| [7; 16]),
        PanicWatch::new("controller", Arc::new(|_| {})),
    );
    let node = Node {
        controller: controller.start(),
        ..node
    };
    node.lead(true).await;
    let begun = tokio::time::Instant::now();
    assert_eq!(
        summary(&node.send_request(register(1, 1, false)).await),
        "undecided"
    );
    assert!(begun.elapsed() >= PROPOSE_DEADLINE);
}

#[actix::test]
async fn requests_on_a_full_disk_share_one_free_space_check() {
    let is_short = Arc::new(AtomicBool::new(true));
    let checks = Arc::default();
    let quorum = FakeSpace {
        is_short: Arc::clone(&is_short),
        checks: Arc::clone(&checks),
    };
    let space = Space {
        is_short: Arc::new(AtomicBool::new(true)),
        quorum: quorum.start().recipient(),
    };
    let node = Node::start_with(&[], |controller| controller.with_space_check(space)).await;
    for (round, expected) in [(1, "full"), (2, "created")] {
        let requests_in_flight: Vec<_> = (0..100)
            .map(|i| node.begin(create(&format!("t{i}"))))
            .collect();
        for response in requests_in_flight {
            assert_eq!(summary(&response.await.unwrap()), expected);
        }
        assert_eq!(*checks.lock().unwrap(), round);
        is_short.store(false, Ordering::Release);
    }
}

fn heartbeat() -> Request {
    Request::Heartbeat(Heartbeat {
        broker: BrokerId(1),
        broker_epoch: 1,
        published: 9,
        wants_to_stop: false,
    })
}

const SESSION: Duration = Duration::from_secs(9);

fn with_failure_detection(controller: ControllerActor) -> ControllerActor {
    controller.with_failure_detection(
        BrokerId(9),
        Clock::system(),
        SESSION,
        Rc::new(|_| Box::pin(async { true })),
    )
}

#[actix::test]
async fn a_heartbeat_is_parked_until_the_next_and_waits_for_no_write() {
    let node = Node::start_with(&[], with_failure_detection).await;
    let first = node.begin(heartbeat());
    tokio::time::sleep(SESSION / 2).await;
    assert!(!first.is_finished());
    let write = node.begin(create("t"));
    let second = node.begin(heartbeat());
    assert_eq!(first.await.unwrap(), Ok(Reply::Heartbeat(Ok(()))));
    assert!(!write.is_finished() && !second.is_finished());
    assert_eq!(summary(&write.await.unwrap()), "created");
    // Losing leadership completes the parked heartbeats.
    node.lead(false).await;
    assert_eq!(second.await.unwrap(), Ok(Reply::Heartbeat(Ok(()))));
    assert_eq!(
        summary(&node.send_request(heartbeat()).await),
        "not the controller"
    );
    assert_eq!(node.proposals(), [2]);
}

#[actix::test]
async fn a_broker_is_fenced_on_session_timeout_and_soon_after_a_disconnect() {
    let node = Node::start_with(&[], with_failure_detection).await;
    node.lead(true).await;
    tokio::time::sleep(SESSION - Duration::from_millis(10)).await;
    assert!(node.proposals().is_empty());
    tokio::time::sleep(Duration::from_millis(20)).await;
    assert_eq!(node.proposals(), [2], "the reason and the fencing record");
    // The next heartbeat unfences the broker.
    let parked = |reply_tx| RemoteControllerRequest {
        request: heartbeat(),
        reply_tx,
    };
    assert!(node.send_request(heartbeat()).await.is_ok());
    assert_eq!(node.proposals(), [2, 1]);
    let (reply_tx, answer) = oneshot::channel();
    node.controller.send(parked(reply_tx)).await.unwrap();
    drop(answer);
    tokio::time::sleep(Duration::from_millis(250)).await;
    assert_eq!(node.proposals(), [2, 1]);
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert_eq!(node.proposals(), [2, 1, 2]);
}

#[actix::test]
async fn periodic_requests_run_only_on_the_leader() {
    let block = || Request::AllocateProducerIds {
        broker: BrokerId(1),
        length: 1,
    };
    let every = |controller: ControllerActor| controller.every(Duration::from_secs(1), block);
    let node = Node::start_with(&[], every).await;
    tokio::time::sleep(Duration::from_millis(3_500)).await;
    assert_eq!(node.proposals(), [1, 1, 1]);
    node.lead(false).await;
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(node.proposals(), [1, 1, 1]);
}
