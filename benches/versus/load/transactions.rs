//! Measures commit latency, the rate of small transactions, and the cost of transactional records.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;

use bytes::Bytes;
use milena::message;
use milena::protocol::messages::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, EndTxnResponse,
    InitProducerIdRequest, InitProducerIdResponse, MetadataRequest, MetadataResponse,
    metadata_request,
};
use milena::protocol::{decode_response, encode_request};
use serde_json::json;

use crate::Failure;
use crate::args::Args;
use crate::batch::{Seed, Shape};
use crate::classic::{expect, frame};
use crate::gate::{self, now_ns};
use crate::idempotent::{
    CONCURRENT, END, INIT, Producer, SignedFrame, answered_first, find_coordinator, send_first,
};
use crate::pool::{ConnectionPool, Stream};
use crate::stats;
use crate::wire::{self, Connection, TIMEOUT};

/// The size of the ring of distinct batches that are sent in rotation.
const RING_MIB: usize = 16;
const IN_FLIGHT: usize = 5;
/// The number of unmeasured warm-up transactions.
const WARM_UP: u64 = 100;

/// `topic= partitions=10 transactions=`: one producer repeatedly writes a record to each partition
/// and commits. Commit latency is the EndTxn round trip.
pub(crate) fn commits(args: &Args) -> Result<(), Failure> {
    let (topic, partitions) = (args.text("topic")?, args.number("partitions", 10)?);
    let transactions = args.number("transactions", 1000u64)?;
    let id = format!("{topic}-commits");
    let mut any = Connection::open(args.address()?, 1 << 16)?;
    let mut coordinator = Connection::open(find_coordinator(&mut any, &id)?, 1 << 12)?;
    let mut producer = Producer::begin(&mut coordinator, Some(&id))?;
    let batch = Shape::of(args)?.build(&mut Seed::new(5))?.0;
    let mut leaders = Vec::new();
    for (address, led) in leaders_of(&mut any, topic, partitions)? {
        let batches: Vec<(i32, &[u8])> = led.iter().map(|part| (*part, &batch[..])).collect();
        let request = SignedFrame::new(Some(&id), topic, &batches);
        leaders.push((Connection::open(address, 1 << 16)?, request));
    }
    let (mut commits, mut wholes) = (Vec::new(), Vec::new());
    let mut begun = 0;
    for number in 0..transactions + WARM_UP {
        if number == WARM_UP {
            gate::mark(args.gated(), "begin")?;
            begun = now_ns();
        }
        let since = now_ns();
        for (connection, request) in &mut leaders {
            producer.sign(request);
            connection.send(&request.frame)?;
        }
        for (connection, request) in &mut leaders {
            answered_first(connection, &request.frame)?;
        }
        let ending = now_ns();
        producer.end(&mut coordinator, true)?;
        let now = now_ns();
        if number >= WARM_UP {
            commits.push(now - ending);
            wholes.push(now - since);
        }
    }
    let seconds = (now_ns() - begun) as f64 / 1e9;
    gate::mark(args.gated(), "end")?;
    gate::result(&json!({
        "transactions": transactions, "seconds": seconds,
        "commit": stats::summary(&mut commits), "whole": stats::summary(&mut wholes),
    }))
}

/// The partitions of a topic by the address of their leader.
fn leaders_of(
    connection: &mut Connection,
    topic: &str,
    partitions: usize,
) -> Result<BTreeMap<SocketAddr, Vec<i32>>, Failure> {
    let request = message!(MetadataRequest {
        topics: Some(vec![message!(metadata_request::MetadataRequestTopic {
            name: Some(topic.into()),
        })]),
    });
    let answer: MetadataResponse = connection.ask(9, &request)?;
    let mut leaders: BTreeMap<SocketAddr, Vec<i32>> = BTreeMap::new();
    for partition in answer.topics.iter().flat_map(|topic| &topic.partitions) {
        let mut brokers = answer.brokers.iter();
        let leader = brokers.find(|broker| broker.node_id == partition.leader_id);
        let leader = leader.ok_or("the partition has no leader")?;
        let address = format!("{}:{}", leader.host, leader.port).parse()?;
        leaders
            .entry(address)
            .or_default()
            .push(partition.partition_index);
    }
    match leaders.values().map(Vec::len).sum::<usize>() {
        count if count == partitions => Ok(leaders),
        count => Err(format!("{topic} has {count} partitions").into()),
    }
}

/// One producer of small transactions on a connection of its own.
struct Small {
    producer: Producer,
    request: SignedFrame,
    is_ending: bool,
    since: u64,
}

impl Small {
    /// Handles a response. Returns the next request and whether a transaction has completed.
    fn next(&mut self, answer: &[u8]) -> Result<(Bytes, bool), Failure> {
        if self.is_ending {
            let answer = Bytes::copy_from_slice(answer);
            let answer: EndTxnResponse = decode_response(answer, END)?.1;
            self.producer.ended(&answer)?;
            self.is_ending = false;
            return Ok((self.begin(), true));
        }
        match wire::produce_error(answer)? {
            CONCURRENT => Ok((Bytes::copy_from_slice(&self.request.frame), false)),
            error => {
                expect("Produce", error)?;
                self.is_ending = true;
                Ok((frame(END, &self.producer.ending(true))?, false))
            }
        }
    }

    fn begin(&mut self) -> Bytes {
        self.since = now_ns();
        self.producer.sign(&mut self.request);
        Bytes::copy_from_slice(&self.request.frame)
    }
}

/// `topic= partitions= producers=50 transactions=`: each producer repeatedly writes one batch and
/// commits, unthrottled.
pub(crate) fn small(args: &Args) -> Result<(), Failure> {
    let (topic, partitions) = (args.text("topic")?, args.number("partitions", 10)?);
    let (address, total) = (args.address()?, args.number("transactions", 10_000usize)?);
    let batch = Shape::of(args)?.build(&mut Seed::new(5))?.0;
    let mut any = Connection::open(address, 1 << 12)?;
    let mut producers = Vec::new();
    for number in 0..args.number("producers", 50i32)? {
        let id = format!("{topic}-{number}");
        find_coordinator(&mut any, &id)?;
        producers.push(Small {
            producer: Producer::begin(&mut any, Some(&id))?,
            request: SignedFrame::new(Some(&id), topic, &[(number % partitions, &batch[..])]),
            is_ending: false,
            since: 0,
        });
    }
    let mut pool = ConnectionPool::open(address, producers.len())?;
    drive(&mut pool, &mut producers, total / 10)?;
    gate::mark(args.gated(), "begin")?;
    let begun = now_ns();
    let mut waits = drive(&mut pool, &mut producers, total)?;
    let seconds = (now_ns() - begun) as f64 / 1e9;
    gate::mark(args.gated(), "end")?;
    gate::result(&json!({
        "transactions": waits.len(), "seconds": seconds, "whole": stats::summary(&mut waits),
    }))
}

/// Runs `total` transactions, completes those still open, and returns their latencies.
fn drive(
    pool: &mut ConnectionPool,
    producers: &mut [Small],
    total: usize,
) -> Result<Vec<u64>, Failure> {
    let (mut begun, mut waits) = (producers.len(), Vec::with_capacity(total));
    for (number, producer) in producers.iter_mut().enumerate() {
        pool.send(number, &producer.begin())?;
    }
    let mut running = producers.len();
    while running > 0 {
        let mut requests = Vec::new();
        pool.answers(TIMEOUT, |number, answer| {
            let producer = &mut producers[number];
            let since = producer.since;
            let (request, has_ended) = producer.next(answer)?;
            if has_ended {
                waits.push(now_ns() - since);
            }
            if has_ended && begun >= total {
                running -= 1;
                // The prepared request will not be sent.
                producer.producer.forget();
                return Ok(());
            }
            begun += usize::from(has_ended);
            requests.push((number, request));
            Ok(())
        })?;
        for (number, request) in requests {
            pool.send(number, &request)?;
        }
    }
    Ok(waits)
}

/// `kind=plain|idempotent|transactional topic= records= record_bytes= batch_bytes=
/// [commit_batches=] [aborted=N]`: one producer with five requests in flight. Each transaction has
/// `commit_batches` batches, and one in `N` is aborted.
pub(crate) fn written(args: &Args) -> Result<(), Failure> {
    let topic = args.text("topic")?;
    let records = args.number("records", 100_000u64)?;
    let mut connection = Connection::open(args.address()?, 1 << 16)?;
    let kind = args.word("kind", "plain");
    let id = (kind == "transactional").then(|| format!("{topic}-written"));
    if let Some(id) = &id {
        find_coordinator(&mut connection, id)?;
    }
    let producer = match kind {
        "plain" => None,
        _ => Some(Producer::begin(&mut connection, id.as_deref())?),
    };
    let (shape, mut ring, mut seed) = (Shape::of(args)?, Vec::new(), Seed::new(1));
    for _ in 0..(RING_MIB << 20).div_ceil(shape.batch_bytes).min(512) {
        let (batch, _) = shape.build(&mut seed)?;
        ring.push(SignedFrame::new(id.as_deref(), topic, &[(0, &batch[..])]));
    }
    let mut writer = Writer {
        producer,
        ring,
        turn: 0,
        commit_batches: match id {
            Some(_) => args.number("commit_batches", 16)?,
            None => usize::MAX,
        },
        aborted: args.number("aborted", u64::MAX)?,
        ended: 0,
    };
    writer.send(&mut connection, 1)?;
    gate::mark(args.gated(), "begin")?;
    let begun = now_ns();
    let (sent, requests) = writer.send(&mut connection, records)?;
    let seconds = (now_ns() - begun) as f64 / 1e9;
    gate::mark(args.gated(), "end")?;
    gate::result(&json!({
        "records": sent, "requests": requests, "seconds": seconds, "transactions": writer.ended,
        "records_per_second": sent as f64 / seconds,
    }))
}

struct Writer {
    producer: Option<Producer>,
    ring: Vec<SignedFrame>,
    turn: usize,
    commit_batches: usize,
    /// One in this many transactions is aborted.
    aborted: u64,
    ended: u64,
}

impl Writer {
    /// Sends at least `records` records, in whole transactions. Returns the record and request
    /// counts.
    fn send(&mut self, connection: &mut Connection, records: u64) -> Result<(u64, u64), Failure> {
        let (mut sent, mut requests) = (0, 0);
        while sent < records {
            let mut in_flight = VecDeque::new();
            for batch in 0..self.commit_batches {
                if sent >= records {
                    break;
                }
                let next = self.next();
                sent += next.records();
                requests += 1;
                // Only the first batch can arrive while the previous transaction is completing.
                if batch == 0 {
                    send_first(connection, &next.frame)?;
                    continue;
                }
                connection.send(&next.frame)?;
                in_flight.push_back(());
                if in_flight.len() == IN_FLIGHT {
                    in_flight.pop_front();
                    wire::expect_produced(connection.receive()?)?;
                }
            }
            for () in in_flight {
                wire::expect_produced(connection.receive()?)?;
            }
            self.end(connection)?;
        }
        Ok((sent, requests))
    }

    fn next(&mut self) -> &SignedFrame {
        let place = self.turn % self.ring.len();
        self.turn += 1;
        let next = &mut self.ring[place];
        if let Some(producer) = &mut self.producer {
            producer.sign(next);
        }
        next
    }

    fn end(&mut self, connection: &mut Connection) -> Result<(), Failure> {
        match &mut self.producer {
            Some(producer) if producer.transactional_id.is_some() => {
                self.ended += 1;
                producer.end(connection, !self.ended.is_multiple_of(self.aborted))
            }
            _ => Ok(()),
        }
    }
}

fn idle_id(number: usize) -> String {
    format!("lies-still-{number}")
}

/// `ids=`: initializes that many transactional ids over four connections.
pub(crate) fn ids(args: &Args) -> Result<(), Failure> {
    let (address, ids) = (args.address()?, args.number("ids", 1000usize)?);
    let mut connection = Connection::open(address, 1 << 12)?;
    find_coordinator(&mut connection, &idle_id(0))?;
    // Use enough ids to make sure that every partition of the transaction topic is loaded.
    for number in 0..ids.min(500) {
        Producer::begin(&mut connection, Some(&idle_id(number)))?;
    }
    let mut lanes = vec![Vec::new(); 4];
    for number in 0..ids {
        let request = message!(InitProducerIdRequest {
            transactional_id: Some(idle_id(number).as_str().into()),
            transaction_timeout_ms: 60_000,
            producer_id: -1,
            producer_epoch: -1,
        });
        lanes[number % 4].push(encode_request(1, INIT, Some("versus"), &request)?);
    }
    let mut stream = Stream::open(address, lanes, 64)?;
    gate::mark(args.gated(), "begin")?;
    let begun = now_ns();
    let mut waits = stream.drive(ids, &|answer| {
        let answer: InitProducerIdResponse = decode_response(answer, INIT)?.1;
        expect("InitProducerId", answer.error_code)
    })?;
    let seconds = (now_ns() - begun) as f64 / 1e9;
    gate::mark(args.gated(), "end")?;
    gate::result(&json!({"ids": ids, "seconds": seconds, "answered": stats::summary(&mut waits)}))
}

/// `ids=`: polls a sample of ids, covering all partitions of the transaction topic, until all are
/// loaded.
pub(crate) fn known(args: &Args) -> Result<(), Failure> {
    let ids = (0..args.number("ids", 1000usize)?).step_by(7).take(350);
    let request = message!(DescribeTransactionsRequest {
        transactional_ids: ids.map(|number| idle_id(number).as_str().into()).collect(),
    });
    let mut connection = Connection::open(args.address()?, 1 << 16)?;
    let begun = now_ns();
    loop {
        let answer: DescribeTransactionsResponse = connection.ask(0, &request)?;
        let mut states = answer.transaction_states.iter();
        let missing = states.find(|state| state.error_code != 0);
        let Some(missing) = missing else {
            let waited = (now_ns() - begun) as f64 / 1e6;
            return gate::result(&json!({"known_ms": waited}));
        };
        if now_ns() - begun > u64::try_from(TIMEOUT.as_nanos())? {
            return expect("DescribeTransactions", missing.error_code);
        }
        std::thread::sleep(std::time::Duration::from_millis(2));
    }
}
