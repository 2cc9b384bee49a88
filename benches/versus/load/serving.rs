//! Measures the time from a broker's start until all partitions serve Produce and Fetch.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use serde_json::json;

use crate::Failure;
use crate::admin;
use crate::args::Args;
use crate::batch::{Seed, Shape};
use crate::fetch::{self, FetchFrame, FetchLimits};
use crate::gate::{self, now_ns};
use crate::wire::{self, Connection};

/// Partitions in one request.
const AT_ONCE: i32 = 100;
/// The retry backoff.
const PAUSE: Duration = Duration::from_millis(2);
const TIMEOUT: Duration = Duration::from_secs(300);

/// `topic= [topics=] partitions= record_bytes=`: timing starts at the `begin` mark, where the
/// caller starts the broker. The partitions must contain records.
pub(crate) fn run(args: &Args) -> Result<(), Failure> {
    let (address, partitions) = (args.address()?, args.number("partitions", 1)?);
    let shape = Shape {
        records_max: 1,
        ..Shape::of(args)?
    };
    let (batch, _) = shape.build(&mut Seed::new(1))?;
    let (mut producing, mut fetching) = (Vec::new(), Vec::new());
    for topic in admin::names(args)? {
        for first in (0..partitions).step_by(AT_ONCE as usize) {
            let some: Vec<i32> = (first..partitions.min(first + AT_ONCE)).collect();
            let batches: Vec<(i32, &[u8])> = some.iter().map(|part| (*part, &batch[..])).collect();
            producing.push(wire::produce_frame(&topic, &batches));
            fetching.push((FetchFrame::new(&topic, &some, PROBE_LIMITS), some));
        }
    }
    gate::mark(args.gated(), "begin")?;
    let mut server = Server::new(address);
    server.until_done(|connection| connection.ask_versions())?;
    let answered_ns = server.taken_ns();
    for frame in &producing {
        server.until_done(|connection| connection.produce(frame))?;
    }
    let produced_ns = server.taken_ns();
    for (frame, partitions) in &mut fetching {
        let mut missing: BTreeSet<i32> = partitions.iter().copied().collect();
        server.until_done(|connection| connection.fetch(frame, &mut missing))?;
    }
    let fetched_ns = server.taken_ns();
    gate::mark(args.gated(), "end")?;
    gate::result(&json!({
        "answered_ms": answered_ns as f64 / 1e6, "produced_ms": produced_ns as f64 / 1e6,
        "served_ms": fetched_ns as f64 / 1e6,
    }))
}

/// Large enough for at least one batch from each partition.
const PROBE_LIMITS: FetchLimits = FetchLimits {
    wait_ms: 0,
    bytes_max: 52_428_800,
    partition_bytes_max: 32 << 10,
};

/// A broker that is starting; requests are retried until they succeed.
struct Server {
    address: SocketAddr,
    connection: Option<Asked>,
    begun: u64,
}

struct Asked(Connection);

impl Server {
    fn new(address: SocketAddr) -> Server {
        Server {
            address,
            connection: None,
            begun: now_ns(),
        }
    }

    fn taken_ns(&self) -> u64 {
        now_ns() - self.begun
    }

    /// Reconnects and retries after any failure, assuming that the broker is not ready yet.
    fn until_done(
        &mut self,
        mut ask: impl FnMut(&mut Asked) -> Result<bool, Failure>,
    ) -> Result<(), Failure> {
        let mut last: Failure = "no attempt was made".into();
        while self.taken_ns() < u64::try_from(TIMEOUT.as_nanos())? {
            if self.connection.is_none() {
                match Connection::open(self.address, 1 << 20) {
                    Ok(connection) => self.connection = Some(Asked(connection)),
                    Err(failure) => last = failure,
                }
            }
            if let Some(connection) = &mut self.connection {
                match ask(connection) {
                    Ok(true) => return Ok(()),
                    Ok(false) => {}
                    Err(failure) => {
                        (self.connection, last) = (None, failure);
                    }
                }
            }
            std::thread::sleep(PAUSE);
        }
        Err(format!("the broker is not serving: {last}").into())
    }
}

impl Asked {
    fn ask_versions(&mut self) -> Result<bool, Failure> {
        use milena::protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
        let _: ApiVersionsResponse = self.0.ask(0, &milena::message!(ApiVersionsRequest {}))?;
        Ok(true)
    }

    fn produce(&mut self, frame: &[u8]) -> Result<bool, Failure> {
        self.0.send(frame)?;
        Ok(wire::produce_error(self.0.receive()?)? == 0)
    }

    /// Fetches once and returns whether every partition has returned records by now.
    fn fetch(&mut self, frame: &FetchFrame, missing: &mut BTreeSet<i32>) -> Result<bool, Failure> {
        self.0.send(frame.bytes())?;
        fetch::read_response(self.0.receive()?, |fetched| {
            if !fetched.records.is_empty() {
                missing.remove(&fetched.partition);
            }
            Ok(())
        })?;
        Ok(missing.is_empty())
    }
}
