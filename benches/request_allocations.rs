//! Counts a broker's allocations per request, by the number of records in the request.
//!
//! The broker runs in this process on the system disk. The client sends pre-encoded frames without
//! allocating, so every counted allocation is the broker's. Fails if a request with 1,000 records
//! needs more than `GROWTH_MAX` allocations beyond one with a single record (its larger frame takes
//! more reads). The byte counts reveal copies of the records.

use std::error::Error;

use bytes::Bytes;
use milena::model::Timestamp;
use milena::record::{BatchBuilder, Codec};

mod counting;
#[allow(dead_code, reason = "shared with the load generator")]
#[path = "versus/load/fetch.rs"]
mod fetch;
mod whole_broker;
#[allow(dead_code, reason = "shared with the load generator")]
#[path = "versus/load/wire.rs"]
mod wire;

use counting::asked;
use fetch::{FetchFrame, FetchLimits};
use whole_broker::{WholeBroker, create};
use wire::Connection;

type Failure = Box<dyn Error + Send + Sync>;

const COUNTS: [usize; 4] = [1, 10, 100, 1000];
const WARM_UP: usize = 300;
const REQUESTS: usize = 1000;
/// The minimum over several passes is reported, which filters out periodic background work.
const PASSES: usize = 5;
/// The extra allocations allowed for a request with 1,000 records over one with a single record.
const GROWTH_MAX: f64 = 6.0;

fn main() -> Result<(), Failure> {
    let directory = tempfile::tempdir()?;
    let broker = WholeBroker::start(directory.path())?;
    let mut connection = Connection::open(broker.address, 1 << 20)?;
    println!("per request                              allocations      bytes   frame bytes");
    let mut grew = Vec::new();
    for (name, codec) in [
        ("produce", Codec::None),
        ("produce snappy", Codec::Snappy),
        ("produce zstd", Codec::Zstd),
    ] {
        let line = |records| produce(&mut connection, codec, records);
        grew.extend(lines(name, line)?);
    }
    grew.extend(lines("fetch", |records| consume(&mut connection, records))?);
    drop(connection);
    broker.stop()?;
    match grew.is_empty() {
        true => Ok(()),
        false => Err(format!("allocations grow with records: {}", grew.join(", ")).into()),
    }
}

/// The cost of one request.
struct Cost {
    calls: f64,
    bytes: f64,
    frame_bytes: usize,
}

/// Prints a line per record count. Returns a description if allocations grow with the count.
fn lines(
    name: &str,
    mut measure: impl FnMut(usize) -> Result<Cost, Failure>,
) -> Result<Option<String>, Failure> {
    let mut calls = Vec::new();
    for records in COUNTS {
        let cost = measure(records)?;
        println!(
            "{name:16} of {records:5} records of 100 B {:10.2} {:12.0} {:12}",
            cost.calls, cost.bytes, cost.frame_bytes
        );
        calls.push(cost.calls);
    }
    let growth = calls[COUNTS.len() - 1] - calls[0];
    Ok((growth > GROWTH_MAX).then(|| format!("{name} by {growth:.1}")))
}

fn batch(codec: Codec, records: usize) -> Result<Bytes, Failure> {
    let mut builder = BatchBuilder::new().codec(codec);
    for number in 0..records {
        let value = format!("{number:0>100}");
        builder.append(
            Timestamp(4_000_000_000_000),
            None,
            Some(value.as_bytes()),
            &[],
        );
    }
    Ok(builder.build()?)
}

fn produce(connection: &mut Connection, codec: Codec, records: usize) -> Result<Cost, Failure> {
    let topic = format!("produce-{}-{records}", codec.name());
    create(connection, &topic)?;
    let frame = wire::produce_frame(&topic, &[(0, &batch(codec, records)?)]);
    let refused = |answer: &[u8]| wire::expect_produced(answer);
    let (calls, bytes) = least(connection, &frame, refused)?;
    Ok(Cost {
        calls,
        bytes,
        frame_bytes: frame.len(),
    })
}

/// Measures repeated fetches of a single batch.
fn consume(connection: &mut Connection, records: usize) -> Result<Cost, Failure> {
    let topic = format!("fetch-{records}");
    create(connection, &topic)?;
    let batch = batch(Codec::None, records)?;
    for _ in 0..4 {
        connection.send(&wire::produce_frame(&topic, &[(0, &batch)]))?;
        wire::expect_produced(connection.receive()?)?;
    }
    let one_batch = FetchLimits {
        partition_bytes_max: 1,
        ..FetchLimits::DEFAULT
    };
    let frame = FetchFrame::new(&topic, &[0], one_batch);
    let mut frame_bytes = 0;
    let (calls, bytes) = least(connection, frame.bytes(), |answer| {
        frame_bytes = answer.len();
        fetch::read_response(answer, |fetched| {
            match fetched.records.len() == batch.len() {
                true => Ok(()),
                false => Err("the fetch did not return exactly one batch".into()),
            }
        })
    })?;
    Ok(Cost {
        calls,
        bytes,
        frame_bytes,
    })
}

/// Returns the allocations and bytes per request of the pass with the fewest allocations.
fn least(
    connection: &mut Connection,
    frame: &[u8],
    mut look: impl FnMut(&[u8]) -> Result<(), Failure>,
) -> Result<(f64, f64), Failure> {
    let mut ask = |times: usize| {
        for _ in 0..times {
            connection.send(frame)?;
            look(connection.receive()?)?;
        }
        Ok::<(), Failure>(())
    };
    ask(WARM_UP)?;
    let mut least = (f64::MAX, f64::MAX);
    for _ in 0..PASSES {
        let before = asked();
        ask(REQUESTS)?;
        let after = asked();
        let each = |before: u64, after: u64| (after - before) as f64 / REQUESTS as f64;
        let calls = each(before.0, after.0);
        if calls < least.0 {
            least = (calls, each(before.1, after.1));
        }
    }
    Ok(least)
}
