//! Many unthrottled producers of small keyed batches, each with one request in flight.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde_json::json;

use crate::Failure;
use crate::admin;
use crate::args::Args;
use crate::batch::{Seed, Shape};
use crate::epoll::Poll;
use crate::gate::{self, now_ns};
use crate::produce::warm_up;
use crate::stats;
use crate::wire::{self, Connection, TIMEOUT};

/// A connection to one leader.
struct Producer {
    connection: Connection,
    /// The index of the leader's requests.
    leader: usize,
    sent_at: u64,
}

/// The requests for one leader, which its connections send in turn.
struct Requests {
    address: SocketAddr,
    frames: Vec<Vec<u8>>,
    sent: usize,
}

/// `topic= connections=50 per_request=1 batch_records=10 record_bytes= requests= [seconds=]`: each
/// request has a batch for `per_request` partitions. The load ends at the first of the two limits.
pub(crate) fn run(args: &Args) -> Result<(), Failure> {
    let mut leaders = encode(args)?;
    let poll = Poll::new()?;
    let mut producers = Vec::new();
    for number in 0..args.number("connections", 50usize)? {
        let leader = number % leaders.len();
        let Requests {
            address, frames, ..
        } = &mut leaders[leader];
        let mut connection = Connection::open(*address, 4096)?;
        let place = number % frames.len();
        warm_up(&mut connection, &mut frames[place])?;
        poll.add(&connection.stream, number)?;
        producers.push(Producer {
            connection,
            leader,
            sent_at: 0,
        });
    }
    let requests_max = args.number("requests", 10_000usize)?;
    gate::mark(args.gated(), "begin")?;
    let begun = now_ns();
    let deadline = begun + args.number("seconds", 3600u64)? * 1_000_000_000;
    let mut waits = drive(&poll, &mut producers, &mut leaders, requests_max, deadline)?;
    let seconds = (now_ns() - begun) as f64 / 1e9;
    gate::mark(args.gated(), "end")?;
    let requests = waits.len() as u64;
    let records =
        requests * args.number("per_request", 1u64)? * args.number("batch_records", 10u64)?;
    gate::result(&json!({
        "records": records, "requests": requests, "seconds": seconds,
        "records_per_second": records as f64 / seconds, "answered": stats::summary(&mut waits),
    }))
}

/// Encodes eight requests for each partition of the topic.
fn encode(args: &Args) -> Result<Vec<Requests>, Failure> {
    let topic = args.text("topic")?;
    let per_request = args.number("per_request", 1usize)?;
    let shape = Shape::of(args)?;
    let mut seed = Seed::new(3);
    let mut partitions: BTreeMap<SocketAddr, Vec<i32>> = BTreeMap::new();
    for (partition, leader) in admin::leaders(args.address()?, topic)? {
        partitions.entry(leader).or_default().push(partition);
    }
    let mut all = Vec::new();
    for (address, led) in partitions {
        let mut frames = Vec::new();
        for some in led.repeat(8).chunks_exact(per_request) {
            let (batch, _) = shape.build(&mut seed)?;
            let batches = Vec::from_iter(some.iter().map(|partition| (*partition, &batch[..])));
            frames.push(wire::produce_frame(topic, &batches));
        }
        all.push(Requests {
            address,
            frames,
            sent: 0,
        });
    }
    Ok(all)
}

/// Keeps one request in flight on each connection, and returns the time that each has taken.
fn drive(
    poll: &Poll,
    producers: &mut [Producer],
    leaders: &mut [Requests],
    requests_max: usize,
    deadline: u64,
) -> Result<Vec<u64>, Failure> {
    let mut sent = 0;
    let mut send = |producer: &mut Producer| {
        producer.sent_at = now_ns();
        if sent < requests_max && producer.sent_at < deadline {
            let requests = &mut leaders[producer.leader];
            let frame = &requests.frames[requests.sent % requests.frames.len()];
            producer.connection.send(frame)?;
            requests.sent += 1;
            sent += 1;
        }
        Ok::<_, Failure>(sent)
    };
    let mut expected = 0;
    for producer in producers.iter_mut() {
        expected = send(producer)?;
    }
    let mut waits = Vec::new();
    while waits.len() < expected {
        let ready = poll.wait(TIMEOUT)?;
        if ready.is_empty() {
            return Err("timed out waiting for responses".into());
        }
        for number in ready {
            let producer = &mut producers[number];
            let Some(answer) = producer.connection.poll()? else {
                continue;
            };
            wire::expect_produced(answer)?;
            waits.push(now_ns() - producer.sent_at);
            expected = send(producer)?;
        }
    }
    Ok(waits)
}
