//! The producer's actor: the clock, the timers and the connections around the machines.
//!
//! Lives on the client's thread, one for each producer. Callers wake it when there are batches, never for a
//! record. Invariant: it lives until everything that was sent is done, also when nobody holds the producer
//! any more.

use std::collections::BTreeMap;
use std::sync::Arc;

use actix::prelude::*;
use bytes::Bytes;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::accumulator::{Accumulator, News};
use super::answers;
use super::lock;
use super::metadata::Metadata;
use super::queue::{Identity, Rules};
use super::sender::{BatchKey, Limits, Outgoing, Sender};
use super::topic::{Partition, Topic};
use super::transactions::{Protocol, Transactions};
use crate::ClientError;
use crate::cluster::Cluster;
use milena_net::LocalBoxFuture;
use milena_net::connector::{CallError, EncodedAnswer, EncodedRequest};
use milena_wire::message;
use milena_wire::model::{ProducerEpoch, ProducerId};
use milena_wire::protocol::api_key;
use milena_wire::protocol::messages::InitProducerIdRequest;
use milena_wire::protocol::produce::OutboundProduce;
use milena_wire::record::Codec;

/// The versions of Produce in which batches of this format can be sent; zstd came later (KIP-110).
const PRODUCE_VERSIONS: (i16, i16) = (3, 13);
const FIRST_WITH_ZSTD: i16 = 7;
const LAST_WITH_NAMES: i16 = 12;
/// Since this version a batch adds its partition to the transaction (KIP-890).
const FIRST_TO_ADD_PARTITIONS: i16 = 12;

/// What the owner's end asks for.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) enum Order {
    /// There is news.
    Look,
    /// Tell when everything that was sent until now is done.
    Flush(oneshot::Sender<()>),
    /// Tell when there is room for more.
    AwaitRoom(oneshot::Sender<Result<(), ClientError>>),
    /// Give up what is not in flight, and tell when nothing is left.
    Abandon(oneshot::Sender<()>),
    /// Batches are those of this producer from now on, by these rules.
    GoOnAs(Identity, Protocol, oneshot::Sender<()>),
    /// Do something with the connections.
    Run(Task),
    /// Nobody holds the producer any more.
    Leave,
}

/// Something to be done with the connections.
pub(super) type Task = Box<dyn FnOnce(Cluster) -> LocalBoxFuture<'static, ()> + Send>;

/// Somebody waits until everything that was sent before is done.
struct Flush {
    /// Records that are parked and have a lower number get batches first.
    parked: u64,
    /// Then all batches below this are done.
    batches: Option<u64>,
    told: oneshot::Sender<()>,
}

/// See the module.
pub(super) struct ProducerActor {
    pub(super) accumulator: Arc<Accumulator>,
    pub(super) cluster: Cluster,
    pub(super) sender: Sender,
    pub(super) metadata: Metadata,
    /// Topics with records that wait for a place.
    pub(super) parked: BTreeMap<Arc<str>, Arc<Topic>>,
    /// If the producer has a `transactional.id`.
    pub(super) transactions: Option<Arc<Transactions>>,
    pub(super) is_adding_partitions: bool,
    is_asking_identity: bool,
    flushes: Vec<Flush>,
    awaiting_room: Vec<(Instant, oneshot::Sender<Result<(), ClientError>>)>,
    timer: Option<(Instant, SpawnHandle)>,
    is_left: bool,
}

impl Actor for ProducerActor {
    type Context = Context<Self>;
}

impl Handler<Order> for ProducerActor {
    type Result = ();

    fn handle(&mut self, order: Order, ctx: &mut Context<Self>) {
        match order {
            Order::Look => {}
            Order::Flush(told) => self.flush(told),
            Order::Abandon(told) => {
                self.abandon();
                self.flush(told);
            }
            Order::GoOnAs(identity, protocol, told) => {
                self.sender.go_on_as(identity, protocol);
                // Nobody may wait any more.
                let _ = told.send(());
            }
            Order::Run(task) => {
                ctx.spawn(task(self.cluster.clone()).into_actor(self));
            }
            Order::AwaitRoom(told) => {
                let due = Instant::now() + self.accumulator.settings.max_block;
                self.awaiting_room.push((due, told));
            }
            Order::Leave => self.is_left = true,
        }
        self.run(ctx);
    }
}

impl ProducerActor {
    pub(super) fn new(
        accumulator: Arc<Accumulator>,
        transactions: Option<Arc<Transactions>>,
        cluster: Cluster,
    ) -> ProducerActor {
        let (own, common) = (&accumulator.settings, cluster.settings());
        let rules = Rules {
            retries: own.retries,
            backoff: common.retry_backoff,
            backoff_max: common.retry_backoff_max,
            is_idempotent: own.is_idempotent,
            is_transactional: own.transactional_id.is_some(),
        };
        let limits = Limits {
            in_flight_max: own.in_flight_max,
            request_bytes_max: own.max_request_size,
            request_timeout: common.request_timeout,
        };
        ProducerActor {
            sender: Sender::new(rules, limits),
            metadata: Metadata::new(Instant::now() + common.metadata_max_age),
            accumulator,
            cluster,
            parked: BTreeMap::new(),
            transactions,
            is_adding_partitions: false,
            is_asking_identity: false,
            flushes: Vec::new(),
            awaiting_room: Vec::new(),
            timer: None,
            is_left: false,
        }
    }

    /// Does everything that can be done now.
    pub(super) fn run(&mut self, ctx: &mut Context<Self>) {
        loop {
            let now = Instant::now();
            self.tell_finished();
            for news in self.accumulator.take_news() {
                match news {
                    News::Parked(topic) => {
                        self.parked.insert(Arc::clone(&topic.name), topic);
                    }
                    news => self.sender.note(news),
                }
            }
            // What gets a batch here is news in the next round.
            self.place_parked(now);
            self.hurry();
            self.send(now, ctx);
            self.ask_metadata(now, ctx);
            let brokers = self.cluster.view();
            let is_saturated = self.sender.is_saturated(brokers.brokers.keys().copied());
            drop(brokers);
            let is_quiet = is_saturated || self.accumulator.listen();
            if is_quiet && !self.sender.has_finished() {
                break;
            }
        }
        self.tell_flushed();
        self.tell_room();
        self.set_timer(ctx);
    }

    fn flush(&mut self, told: oneshot::Sender<()>) {
        self.flushes.push(Flush {
            parked: self.accumulator.number_of_now(),
            batches: None,
            told,
        });
    }

    /// Gives up the records of a transaction that is aborted.
    fn abandon(&mut self) {
        let error = ClientError::MustAbort("it was aborted".to_owned());
        let now = Instant::now();
        for news in self.accumulator.take_news() {
            match news {
                News::Parked(topic) => {
                    self.accumulator
                        .place_parked(&topic, now, Some(&error), None);
                }
                news => self.sender.note(news),
            }
        }
        for topic in self.parked.values() {
            self.accumulator
                .place_parked(topic, now, Some(&error), None);
        }
        self.sender.abandon(&error);
    }

    fn tell_finished(&mut self) {
        for finished in self.sender.take_finished() {
            self.accumulator.give_back_room(finished.reports.reserved);
            if let Err(error) = &finished.result {
                self.note_failure(error);
            }
            finished.reports.tell(finished.result);
        }
    }

    /// Batches that somebody flushes wait for no more records.
    fn hurry(&mut self) {
        for flush in &mut self.flushes {
            let mut parked = self.parked.values();
            if flush.batches.is_none() && parked.all(|topic| !topic.has_parked_below(flush.parked))
            {
                flush.batches = Some(self.accumulator.number_of_now());
            }
        }
        let below = match self.is_left {
            true => Some(u64::MAX),
            false => self.flushes.iter().filter_map(|flush| flush.batches).max(),
        };
        if let Some(below) = below {
            self.sender.hurry(below);
        }
    }

    fn tell_flushed(&mut self) {
        let first = self.sender.first_unfinished().unwrap_or(u64::MAX);
        let is_done = |flush: &mut Flush| flush.batches.is_some_and(|below| below <= first);
        for flush in self.flushes.extract_if(.., is_done) {
            // Nobody may wait any more.
            let _ = flush.told.send(());
        }
    }

    fn tell_room(&mut self) {
        if self.awaiting_room.is_empty() {
            return;
        }
        let now = Instant::now();
        let has_room = self.accumulator.has_room(2) && self.parked.is_empty();
        let is_told = |(due, _): &mut (Instant, _)| has_room || *due <= now;
        for (_, told) in self.awaiting_room.extract_if(.., is_told) {
            let room = match has_room {
                true => Ok(()),
                false => Err(self.accumulator.no_room()),
            };
            let _ = told.send(room);
        }
    }

    fn set_timer(&mut self, ctx: &mut Context<Self>) {
        let now = Instant::now();
        let parked = self.parked.values().filter_map(|topic| topic.parked_due());
        let room = self.awaiting_room.iter().map(|(due, _)| *due);
        let sender = self.sender.next_deadline(now).into_iter();
        let metadata = self.metadata.next_deadline(self.is_left);
        let next = sender.chain(metadata).chain(parked).chain(room).min();
        if let Some((due, timer)) = self.timer {
            // One that comes too early does no harm, unless it keeps alive what is done.
            if next.is_some_and(|next| next >= due) {
                return;
            }
            ctx.cancel_future(timer);
            self.timer = None;
        }
        if let Some(next) = next {
            let timer = ctx.run_later(next.saturating_duration_since(now), |actor, ctx| {
                actor.timer = None;
                actor.run(ctx);
            });
            self.timer = Some((next, timer));
        }
    }
}

/// Requests and answers.
impl ProducerActor {
    fn send(&mut self, now: Instant, ctx: &mut Context<Self>) {
        let next = {
            let view = self.cluster.view();
            let leader = |partition: &Partition| {
                let leader = view.leader(&partition.topic, partition.index);
                leader.map(|(broker, _)| broker)
            };
            self.sender.next(now, &leader)
        };
        self.metadata.want(next.leaderless);
        self.add_partitions(next.to_be_added, ctx);
        if next.needs_identity && self.transactions.is_none() {
            self.ask_identity(ctx);
        }
        for request in next.requests {
            self.dispatch(request, ctx);
        }
    }

    fn dispatch(&mut self, request: Outgoing, ctx: &mut Context<Self>) {
        let broker = request.broker;
        if let Some(transactions) = &self.transactions {
            lock(&transactions.state).is_known = true;
        }
        let connector = self.cluster.connector(broker);
        let (body, versions) = self.produce(&request.batches);
        let bytes = request.batches.iter().map(|(_, batch)| batch.len()).sum();
        let encoded = EncodedRequest {
            api_key: api_key::PRODUCE,
            versions,
            bytes,
            body: Box::new(move |version| body.encode(version)),
        };
        let is_answered = self.accumulator.settings.acks != 0;
        // It takes its place on the connection now: the order of requests is that of sequences.
        let call = connector.map(|connector| match is_answered {
            true => Call::Answered(connector.send_encoded(encoded, request.timeout)),
            false => Call::Unanswered(connector.send_unanswered(encoded, request.timeout)),
        });
        let call = async {
            match call? {
                Call::Answered(call) => call.await,
                Call::Unanswered(call) => call.await,
            }
        };
        let keys = request.batches.into_iter().map(|(key, _)| key).collect();
        let call = call.into_actor(self).map(move |answer, actor, ctx| {
            actor.answered(broker, keys, answer);
            actor.run(ctx);
        });
        ctx.spawn(call);
    }

    /// The request, and the versions in which it can be sent.
    fn produce(&self, batches: &[(BatchKey, Bytes)]) -> (OutboundProduce, (i16, i16)) {
        let settings = &self.accumulator.settings;
        let timeout = self.cluster.settings().request_timeout.as_millis();
        let (topics, have_ids) = answers::by_topic(batches, &self.cluster.view());
        let (mut first, mut last) = PRODUCE_VERSIONS;
        if settings.codec == Codec::Zstd {
            first = FIRST_WITH_ZSTD;
        }
        if !have_ids {
            last = LAST_WITH_NAMES;
        }
        match self.sender.protocol() {
            Some(Protocol::V1) => last = FIRST_TO_ADD_PARTITIONS - 1,
            Some(Protocol::V2) => first = FIRST_TO_ADD_PARTITIONS,
            None => {}
        }
        let request = OutboundProduce {
            transactional_id: settings.transactional_id.clone(),
            acks: settings.acks,
            timeout_ms: i32::try_from(timeout).unwrap_or(i32::MAX),
            topics,
        };
        (request, (first, last))
    }

    fn answered(
        &mut self,
        broker: milena_wire::model::BrokerId,
        keys: Vec<BatchKey>,
        answer: Result<EncodedAnswer, CallError>,
    ) {
        if answer.is_err() {
            // Perhaps somebody else leads by now.
            let topics = keys.iter().map(|key| Arc::clone(&key.partition.topic));
            self.metadata.want(topics.collect());
        }
        let answers = self
            .cluster
            .change_view(|view| answers::read(keys, answer, view));
        self.sender.answered(broker, answers, Instant::now());
    }

    /// Asks for a producer id, once at a time.
    fn ask_identity(&mut self, ctx: &mut Context<Self>) {
        if std::mem::replace(&mut self.is_asking_identity, true) {
            return;
        }
        let cluster = self.cluster.clone();
        let asked = async move {
            let deadline = Instant::now() + cluster.settings().api_timeout;
            let mut retry = cluster.retry(deadline);
            loop {
                let request = |_| {
                    message!(InitProducerIdRequest {
                        transactional_id: None
                    })
                };
                let answer = cluster.ask_any(deadline, request).await?;
                match ClientError::of_answer(answer.error_code, None) {
                    Err(error) if error.is_retriable() && retry.wait().await => {}
                    Err(error) => return Err(error),
                    Ok(()) => {
                        return Ok(Identity {
                            id: ProducerId(answer.producer_id),
                            epoch: ProducerEpoch(answer.producer_epoch),
                        });
                    }
                }
            }
        };
        ctx.spawn(asked.into_actor(self).map(|identity, actor, ctx| {
            actor.is_asking_identity = false;
            match identity {
                Ok(identity) => actor.sender.set_identity(identity),
                Err(error) => actor.sender.abandon(&error),
            }
            actor.run(ctx);
        }));
    }
}

enum Call<A, B> {
    Answered(A),
    Unanswered(B),
}
