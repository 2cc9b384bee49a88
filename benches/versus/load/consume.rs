//! A consumer that reads a partition from the start, alone or while a producer writes to it.

use serde_json::{Value, json};

use crate::Failure;
use crate::args::Args;
use crate::batch;
use crate::fetch::{self, FetchFrame, FetchLimits};
use crate::gate::{self, now_ns};
use crate::stats;
use crate::wire::Connection;

/// Large enough for a typical Fetch response.
const BUFFER_BYTES: usize = 2 << 20;

/// `topic= records= [rounds=1] [isolation=committed]`: reads the stored records `rounds` times.
pub(crate) fn run(args: &Args) -> Result<(), Failure> {
    let (address, topic) = (args.address()?, args.text("topic")?);
    let (records, rounds) = (args.number("records", 1i64)?, args.number("rounds", 1)?);
    let mut connection = Connection::open(address, BUFFER_BYTES)?;
    let mut frame = FetchFrame::new(topic, &[0], FetchLimits::DEFAULT);
    if args.word("isolation", "uncommitted") == "committed" {
        frame = frame.committed();
    }
    // Warm up: the first response on a new connection grows buffers on both sides.
    read(&mut connection, &mut frame, 1)?;
    gate::mark(args.gated(), "begin")?;
    let mut totals = Totals::default();
    let begun = now_ns();
    for _ in 0..rounds {
        totals.add(read(&mut connection, &mut frame, records)?);
    }
    let taken_ns = now_ns() - begun;
    gate::mark(args.gated(), "end")?;
    gate::result(&totals.told(taken_ns))
}

#[derive(Default)]
struct Totals {
    records: i64,
    requests: u64,
    bytes: usize,
    waits: Vec<u64>,
}

impl Totals {
    fn add(&mut self, other: Totals) {
        self.records += other.records;
        self.requests += other.requests;
        self.bytes += other.bytes;
        self.waits.extend(other.waits);
    }

    fn told(mut self, taken_ns: u64) -> Value {
        let seconds = taken_ns as f64 / 1e9;
        json!({
            "records": self.records, "requests": self.requests, "bytes": self.bytes,
            "seconds": seconds, "records_per_second": self.records as f64 / seconds,
            "answered": stats::summary(&mut self.waits),
        })
    }
}

/// Reads the given number of records, starting at offset 0.
fn read(
    connection: &mut Connection,
    frame: &mut FetchFrame,
    records: i64,
) -> Result<Totals, Failure> {
    let mut totals = Totals::default();
    while totals.records < records {
        frame.set_offset(0, totals.records);
        let since = now_ns();
        connection.send(frame.bytes())?;
        let answer = connection.receive()?;
        totals.waits.push(now_ns() - since);
        totals.requests += 1;
        totals.bytes += answer.len();
        fetch::read_response(answer, |fetched| {
            totals.records = batch::skim(fetched.records, totals.records);
            Ok(())
        })?;
    }
    Ok(totals)
}
