//! Measures how long a partition is unavailable for writes after its leader stops.

use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use milena::message;
use milena::protocol::messages::{MetadataRequest, MetadataResponse, StrBytes, metadata_request};
use serde_json::json;

use crate::Failure;
use crate::args::Args;
use crate::gate::{self, now_ns};
use crate::latency::Stamped;
use crate::wire::{self, Connection};

/// The connect, read and write timeout, after which the leader is looked up again.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(250);
/// The retry backoff while there is no leader.
const PAUSE: Duration = Duration::from_millis(2);

/// `topic= brokers=host:port,… seconds=`: produces one record at a time to partition 0. The caller
/// stops a broker at `begin`. Reports the longest gap between acknowledgements.
pub(crate) fn run(args: &Args) -> Result<(), Failure> {
    let (topic, seconds) = (args.text("topic")?, args.number("seconds", 5.0)?);
    let brokers = args.text("brokers")?.split(',').map(str::parse);
    let brokers: Vec<SocketAddr> = brokers.collect::<Result<_, _>>()?;
    let mut request = Stamped::of(topic, 100)?;
    let mut leader = None;
    while !send(&mut leader, &brokers, topic, request.stamp()) {
        std::thread::sleep(PAUSE);
    }
    gate::mark(args.gated(), "begin")?;
    let begun = now_ns();
    let (mut last, mut longest, mut records) = (begun, 0, 0u64);
    while last < begun + (seconds * 1e9) as u64 {
        if send(&mut leader, &brokers, topic, request.stamp()) {
            records += 1;
            let now = now_ns();
            longest = longest.max(now - last);
            last = now;
        } else {
            std::thread::sleep(PAUSE);
            if now_ns() - begun > u64::try_from(wire::TIMEOUT.as_nanos())? {
                return Err("the partition has no leader".into());
            }
        }
    }
    gate::mark(args.gated(), "end")?;
    gate::result(&json!({"records": records, "paused_ms": longest as f64 / 1e6}))
}

/// `addr= without=NODE partitions=`: waits until that many partitions have a leader other than
/// `NODE`, which the caller stops at `begin`.
pub(crate) fn moved(args: &Args) -> Result<(), Failure> {
    let (broker, count) = (args.address()?, args.number("partitions", 1usize)?);
    let without: i32 = args.number("without", 0)?;
    let mut connection = Connection::open(broker, 1 << 20)?;
    let request = message!(MetadataRequest {
        topics: None,
        allow_auto_topic_creation: false,
    });
    gate::mark(args.gated(), "begin")?;
    let begun = now_ns();
    loop {
        let answer: MetadataResponse = connection.ask(9, &request)?;
        let partitions = answer.topics.iter().flat_map(|topic| &topic.partitions);
        let led = partitions.filter(|partition| {
            partition.error_code == 0 && ![-1, without].contains(&partition.leader_id)
        });
        if led.count() >= count {
            break;
        }
        if now_ns() - begun > u64::try_from(wire::TIMEOUT.as_nanos())? {
            return Err("some partitions have no other leader".into());
        }
        std::thread::sleep(PAUSE);
    }
    let moved_ms = (now_ns() - begun) as f64 / 1e6;
    gate::mark(args.gated(), "end")?;
    gate::result(&json!({"moved_ms": moved_ms}))
}

/// Sends one record, after looking up the leader if necessary. Returns whether it was acknowledged.
fn send(
    leader: &mut Option<Connection>,
    brokers: &[SocketAddr],
    topic: &str,
    frame: &[u8],
) -> bool {
    if leader.is_none() {
        *leader = brokers
            .iter()
            .find_map(|broker| find_leader(*broker, topic).ok());
    }
    let Some(connection) = leader else {
        return false;
    };
    let answered = connection.send(frame).and_then(|()| {
        let answer = connection.receive()?;
        wire::produce_error(answer)
    });
    let taken = matches!(answered, Ok(0));
    if !taken {
        *leader = None;
    }
    taken
}

fn open(address: SocketAddr) -> Result<Connection, Failure> {
    let stream = TcpStream::connect_timeout(&address, REQUEST_TIMEOUT)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(REQUEST_TIMEOUT))?;
    stream.set_write_timeout(Some(REQUEST_TIMEOUT))?;
    Ok(Connection::of(stream, 1 << 16))
}

/// Connects to the leader of partition 0, according to the metadata of `broker`.
fn find_leader(broker: SocketAddr, topic: &str) -> Result<Connection, Failure> {
    let named = message!(metadata_request::MetadataRequestTopic {
        name: Some(StrBytes::from(topic)),
    });
    let request = message!(MetadataRequest {
        topics: Some(vec![named]),
        allow_auto_topic_creation: false,
    });
    let answer: MetadataResponse = open(broker)?.ask(9, &request)?;
    open(leader_address(&answer)?)
}

/// Returns the leader address of the first topic's partition 0.
pub(crate) fn leader_address(answer: &MetadataResponse) -> Result<SocketAddr, Failure> {
    let partitions = answer.topics.iter().flat_map(|topic| &topic.partitions);
    let mut first = partitions.filter(|partition| partition.partition_index == 0);
    let leader = first.next().map(|partition| partition.leader_id);
    let mut brokers = answer.brokers.iter();
    let broker = brokers.find(|broker| Some(broker.node_id) == leader);
    let broker = broker.ok_or("the partition has no leader")?;
    Ok(format!("{}:{}", broker.host, broker.port).parse()?)
}
