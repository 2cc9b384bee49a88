//! Measures a request end to end: socket, request handler, partition, log and response.
//!
//! Many requests are in flight, which hides thread wake-up latency. The `append`, `read`, `record`
//! and `decode` benchmarks measure parts of this path.
#![allow(missing_docs, reason = "criterion's macros make public items")]

use std::error::Error;
use std::time::Duration;

use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use milena::model::Timestamp;
use milena::record::BatchBuilder;

#[allow(dead_code, reason = "shared with the load generator")]
#[path = "versus/load/fetch.rs"]
mod fetch;
mod whole_broker;
#[allow(dead_code, reason = "shared with the load generator")]
#[path = "versus/load/wire.rs"]
mod wire;

use fetch::{FetchFrame, FetchLimits};
use whole_broker::{WholeBroker, create};
use wire::Connection;

type Failure = Box<dyn Error + Send + Sync>;

const IN_FLIGHT: usize = 32;
const TOPIC: &str = "dispatched";

fn batch(records: usize) -> Vec<u8> {
    let mut builder = BatchBuilder::new();
    for _ in 0..records {
        builder.append(Timestamp(4_000_000_000_000), None, Some(&[b'x'; 100]), &[]);
    }
    builder.build().expect("the batch is small").to_vec()
}

fn bench_dispatch(criterion: &mut Criterion) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let broker = WholeBroker::start(directory.path()).expect("the broker starts");
    let mut connection =
        Connection::open(broker.address, 1 << 20).expect("the broker is reachable");
    create(&mut connection, TOPIC).expect("the topic is new");
    let mut group = criterion.benchmark_group("dispatch");
    group.throughput(Throughput::Elements(IN_FLIGHT as u64));
    // Keep the run short: produced data stays on disk until the end.
    group.measurement_time(Duration::from_secs(2));
    for records in [1, 10] {
        let frame = wire::produce_frame(TOPIC, &[(0, &batch(records))]);
        let name = format!("{IN_FLIGHT} produce requests of {records} records of 100 B");
        group.bench_function(name, |bencher| {
            bencher.iter(|| {
                for _ in 0..IN_FLIGHT {
                    connection.send(&frame).expect("the broker is reachable");
                }
                for _ in 0..IN_FLIGHT {
                    let answer = connection.receive().expect("the broker responds");
                    wire::expect_produced(answer).expect("the batch is valid");
                }
            });
        });
    }
    let one_batch = FetchLimits {
        partition_bytes_max: 1,
        ..FetchLimits::DEFAULT
    };
    let frame = FetchFrame::new(TOPIC, &[0], one_batch);
    let name = format!("{IN_FLIGHT} fetch requests of one batch");
    group.bench_function(name, |bencher| {
        bencher.iter(|| {
            for _ in 0..IN_FLIGHT {
                connection
                    .send(frame.bytes())
                    .expect("the broker is reachable");
            }
            for _ in 0..IN_FLIGHT {
                let answer = connection.receive().expect("the broker responds");
                fetch::read_response(answer, |_| Ok(())).expect("the offset is there");
            }
        });
    });
    group.finish();
    drop(connection);
    broker.stop().expect("the broker stops");
}

criterion_group!(benches, bench_dispatch);
criterion_main!(benches);
