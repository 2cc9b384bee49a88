//! The producer's actor, which performs the I/O and runs the timers for the [`Sender`] state
//! machine.
//!
//! There is one per producer, on the client thread. Callers wake it per batch, not per record. It
//! keeps running until every record has an outcome, even after the last `Producer` handle is
//! dropped.

mod metadata;
mod transactions;

use std::collections::BTreeMap;
use std::sync::Arc;

use actix::prelude::*;
use bytes::Bytes;
use tokio::sync::oneshot;
use tokio::time::Instant;

use self::metadata::Metadata;
use super::accumulator::{Accumulator, Event};
use super::lock;
use super::queue::Identity;
use super::responses;
use super::sender::{BatchKey, Limits, Outgoing, Sender};
use super::topic::{Partition, Topic};
use super::transactions::{Protocol, Transactions};
use super::verdict::SendPolicy;
use crate::ClientError;
use crate::cluster::Cluster;
use milena_net::LocalBoxFuture;
use milena_net::connector::{CallError, EncodedRequest, EncodedResponse};
use milena_wire::CollectTree as _;
use milena_wire::message;
use milena_wire::model::{ProducerEpoch, ProducerId};
use milena_wire::protocol::api_key;
use milena_wire::protocol::messages::InitProducerIdRequest;
use milena_wire::protocol::produce::OutboundProduce;
use milena_wire::record::Codec;

/// The Produce versions that support v2 record batches. zstd requires version 7 (KIP-110).
const PRODUCE_VERSIONS: (i16, i16) = (3, 13);
const FIRST_WITH_ZSTD: i16 = 7;
const LAST_WITH_NAMES: i16 = 12;
/// From this version, Produce implicitly adds the partition to the transaction (KIP-890).
const FIRST_TO_ADD_PARTITIONS: i16 = 12;

/// A command from a `Producer` handle.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) enum Command {
    /// The accumulator has events.
    Wake,
    /// Reply when all records sent so far have an outcome.
    Flush(oneshot::Sender<()>),
    /// Reply when buffer space is available.
    AwaitMemory(oneshot::Sender<Result<(), ClientError>>),
    /// Fail all batches that are not in flight, and reply when none remain.
    Abandon(oneshot::Sender<()>),
    /// Use this producer id, epoch and transaction protocol for subsequent batches.
    SetIdentity(Identity, Protocol, oneshot::Sender<()>),
    /// Run a task with the producer's connections.
    Run(Task),
    /// The last `Producer` handle was dropped.
    Dropped,
}

/// An operation to run with the producer's connections.
pub(super) type Task = Box<dyn FnOnce(Cluster) -> LocalBoxFuture<'static, ()> + Send>;

/// A pending flush.
struct Flush {
    /// The flush first waits until all parked records with a lower number are in batches.
    parked: u64,
    /// It then waits until all batches with a lower number have completed.
    batches: Option<u64>,
    reply: oneshot::Sender<()>,
}

/// The background half of a `Producer`.
pub(super) struct ProducerActor {
    accumulator: Arc<Accumulator>,
    cluster: Cluster,
    sender: Sender,
    metadata: Metadata,
    /// The topics that have parked records.
    parked: BTreeMap<Arc<str>, Arc<Topic>>,
    /// Set if the producer has a `transactional.id`.
    transactions: Option<Arc<Transactions>>,
    is_adding_partitions: bool,
    is_requesting_producer_id: bool,
    flushes: Vec<Flush>,
    memory_waiters: Vec<(Instant, oneshot::Sender<Result<(), ClientError>>)>,
    timer: Option<(Instant, SpawnHandle)>,
    is_dropped: bool,
}

impl Actor for ProducerActor {
    type Context = Context<Self>;
}

impl Handler<Command> for ProducerActor {
    type Result = ();

    fn handle(&mut self, command: Command, ctx: &mut Context<Self>) {
        match command {
            Command::Wake => {}
            Command::Flush(reply) => self.flush(reply),
            Command::Abandon(reply) => {
                self.abandon();
                self.flush(reply);
            }
            Command::SetIdentity(identity, protocol, reply) => {
                self.sender.begin_epoch(identity, protocol);
                // The caller may have stopped waiting.
                let _ = reply.send(());
            }
            Command::Run(task) => {
                ctx.spawn(task(self.cluster.clone()).into_actor(self));
            }
            Command::AwaitMemory(reply) => {
                let due = Instant::now() + self.accumulator.settings.max_block;
                self.memory_waiters.push((due, reply));
            }
            Command::Dropped => self.is_dropped = true,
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
        let own = &accumulator.settings;
        let common = cluster.settings();
        let policy = SendPolicy {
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
            sender: Sender::new(policy, limits),
            metadata: Metadata::new(Instant::now() + common.metadata_max_age),
            accumulator,
            cluster,
            parked: BTreeMap::new(),
            transactions,
            is_adding_partitions: false,
            is_requesting_producer_id: false,
            flushes: Vec::new(),
            memory_waiters: Vec::new(),
            timer: None,
            is_dropped: false,
        }
    }

    /// Performs all work that is due and resets the timer.
    pub(super) fn run(&mut self, ctx: &mut Context<Self>) {
        loop {
            let now = Instant::now();
            self.complete_batches();
            for event in self.accumulator.take_events() {
                match event {
                    Event::Parked(topic) => {
                        self.parked.insert(Arc::clone(&topic.name), topic);
                    }
                    event => self.sender.handle_event(event),
                }
            }
            // Batches opened here are picked up as events in the next iteration.
            self.place_parked(now);
            self.advance_flushes();
            self.send(now, ctx);
            self.refresh_metadata(now, ctx);
            let brokers = self.cluster.view();
            let is_saturated = self.sender.is_saturated(brokers.brokers.keys().copied());
            drop(brokers);
            let is_quiet = is_saturated || self.accumulator.listen();
            if is_quiet && !self.sender.has_finished() {
                break;
            }
        }
        self.complete_flushes();
        self.complete_memory_waiters();
        self.set_timer(ctx);
    }

    fn flush(&mut self, reply: oneshot::Sender<()>) {
        self.flushes.push(Flush {
            parked: self.accumulator.next_number(),
            batches: None,
            reply,
        });
    }

    /// Fails the unsent records of an aborted transaction.
    fn abandon(&mut self) {
        let error =
            ClientError::MustAbort("the record was discarded by abort_transaction".to_owned());
        let now = Instant::now();
        for event in self.accumulator.take_events() {
            match event {
                Event::Parked(topic) => {
                    self.accumulator
                        .place_parked(&topic, now, Some(&error), None);
                }
                event => self.sender.handle_event(event),
            }
        }
        for topic in self.parked.values() {
            self.accumulator
                .place_parked(topic, now, Some(&error), None);
        }
        self.sender.abandon(&error);
    }

    fn complete_batches(&mut self) {
        for finished in self.sender.take_finished() {
            self.accumulator
                .release_memory(finished.completion.reserved);
            if let Err(error) = &finished.result {
                self.note_failure(error);
            }
            finished.completion.complete(finished.result);
        }
    }

    /// Ends the linger time of the batches that a flush is waiting for.
    fn advance_flushes(&mut self) {
        for flush in &mut self.flushes {
            let mut parked = self.parked.values();
            if flush.batches.is_none() && parked.all(|topic| !topic.has_parked_below(flush.parked))
            {
                flush.batches = Some(self.accumulator.next_number());
            }
        }
        let below = if self.is_dropped {
            Some(u64::MAX)
        } else {
            self.flushes.iter().filter_map(|flush| flush.batches).max()
        };
        if let Some(below) = below {
            self.sender.end_linger_below(below);
        }
    }

    fn complete_flushes(&mut self) {
        let first = self.sender.first_unfinished().unwrap_or(u64::MAX);
        let is_done = |flush: &mut Flush| flush.batches.is_some_and(|below| below <= first);
        for flush in self.flushes.extract_if(.., is_done) {
            // The caller may have stopped waiting.
            let _ = flush.reply.send(());
        }
    }

    fn complete_memory_waiters(&mut self) {
        if self.memory_waiters.is_empty() {
            return;
        }
        let now = Instant::now();
        let has_memory = self.accumulator.has_memory(2) && self.parked.is_empty();
        let is_done = |(due, _): &mut (Instant, _)| has_memory || *due <= now;
        for (_, reply) in self.memory_waiters.extract_if(.., is_done) {
            let free_memory = if has_memory {
                Ok(())
            } else {
                Err(self.accumulator.buffer_full_error())
            };
            let _ = reply.send(free_memory);
        }
    }

    fn set_timer(&mut self, ctx: &mut Context<Self>) {
        let now = Instant::now();
        let parked = self.parked.values().filter_map(|topic| topic.parked_due());
        let free_memory = self.memory_waiters.iter().map(|(due, _)| *due);
        let sender = self.sender.next_deadline(now).into_iter();
        let metadata = self.metadata.next_deadline(self.is_dropped);
        let next = sender
            .chain(metadata)
            .chain(parked)
            .chain(free_memory)
            .min();
        if let Some((due, timer)) = self.timer {
            // An early timer is harmless. It is cancelled only if nothing is due, because it would
            // keep the actor alive.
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

/// Requests and responses.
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
            self.request_producer_id(ctx);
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
        let expects_response = self.accumulator.settings.acks != 0;
        // Enqueue the request synchronously, so that requests reach the connection in sequence
        // order.
        let call = connector.map(|connector| {
            if expects_response {
                Call::WithResponse(connector.send_encoded(encoded, request.timeout))
            } else {
                Call::WithoutResponse(connector.send_one_way(encoded, request.timeout))
            }
        });
        let call = async {
            match call? {
                Call::WithResponse(call) => call.await,
                Call::WithoutResponse(call) => call.await,
            }
        };
        let keys = request.batches.into_iter().map(|(key, _)| key).collect();
        let call = call.into_actor(self).map(move |response, actor, ctx| {
            actor.handle_response(broker, keys, response);
            actor.run(ctx);
        });
        ctx.spawn(call);
    }

    /// Builds a Produce request and returns it with the range of versions that can carry it.
    fn produce(&self, batches: &[(BatchKey, Bytes)]) -> (OutboundProduce, (i16, i16)) {
        let settings = &self.accumulator.settings;
        let timeout = self.cluster.settings().request_timeout.as_millis();
        let (topics, have_ids) = responses::by_topic(batches, &self.cluster.view());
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

    fn handle_response(
        &mut self,
        broker: milena_wire::model::BrokerId,
        keys: Vec<BatchKey>,
        response: Result<EncodedResponse, CallError>,
    ) {
        if response.is_err() {
            // The leaders may have changed.
            let topics = keys.iter().map(|key| Arc::clone(&key.partition.topic));
            self.metadata.want(topics.collect_tree());
        }
        let throttled = |time| {
            let mut until = lock(&self.accumulator.throttled_until);
            *until = (*until).max(Some(Instant::now() + time));
        };
        let responses = self
            .cluster
            .update_view(|view| responses::read(keys, response, view, throttled));
        self.sender
            .handle_response(broker, responses, Instant::now());
    }

    /// Requests a producer id, unless such a request is already in flight.
    fn request_producer_id(&mut self, ctx: &mut Context<Self>) {
        if std::mem::replace(&mut self.is_requesting_producer_id, true) {
            return;
        }
        let cluster = self.cluster.clone();
        let requested = async move {
            let deadline = Instant::now() + cluster.settings().api_timeout;
            let mut retry = cluster.retry(deadline);
            loop {
                let request = |_| {
                    message!(InitProducerIdRequest {
                        transactional_id: None
                    })
                };
                let response = cluster.send_to_any(deadline, request).await?;
                match ClientError::check_response(response.error_code, None) {
                    Err(error) if error.is_retriable() && retry.wait().await => {}
                    Err(error) => return Err(error),
                    Ok(()) => {
                        return Ok(Identity {
                            id: ProducerId(response.producer_id),
                            epoch: ProducerEpoch(response.producer_epoch),
                        });
                    }
                }
            }
        };
        ctx.spawn(requested.into_actor(self).map(|identity, actor, ctx| {
            actor.is_requesting_producer_id = false;
            match identity {
                Ok(identity) => actor.sender.set_identity(identity),
                Err(error) => actor.sender.abandon(&error),
            }
            actor.run(ctx);
        }));
    }
}

enum Call<A, B> {
    WithResponse(A),
    WithoutResponse(B),
}
