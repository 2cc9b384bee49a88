//! Measures an embedded broker: start to first response, stop, direct appends and reads, and
//! sending and streaming a million small records. `cargo bench --bench embedded` prints medians.
#![expect(clippy::disallowed_methods, reason = "benchmarks read the clock")]

use std::time::{Duration, Instant};

use milena::broker::{Broker, BrokerHandle, Environment};
use milena::config::ServerConfig;
use milena::model::{Offset, Timestamp};
use milena::record::BatchBuilder;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const ROUNDS: usize = 40;
const APPENDS: usize = 5_000;
const SMALL_RECORDS: u32 = 1_000_000;
const ROUNDS_OF_SMALL: usize = 5;

/// Version 0, correlation id 7, no client id.
const API_VERSIONS: &[u8] = &[0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 7, 0xff, 0xff];

async fn first_answer(broker: &BrokerHandle) {
    let mut connection = broker.connect().expect("the broker is running");
    connection
        .write_all(API_VERSIONS)
        .await
        .expect("the write succeeds");
    let size = connection.read_u32().await.expect("the broker responds");
    let mut answer = vec![0; size as usize];
    connection
        .read_exact(&mut answer)
        .await
        .expect("the broker responds");
}

async fn start() -> BrokerHandle {
    let config = ServerConfig::embedded(&[]).expect("a configuration");
    let started = Broker::spawn(config, Environment::in_memory()).await;
    started.expect("the broker starts")
}

fn median(mut times: Vec<Duration>) -> Duration {
    times.sort_unstable();
    times[times.len() / 2]
}

async fn lives() {
    let (mut starts, mut answers, mut stops) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        let begun = Instant::now();
        let broker = start().await;
        starts.push(begun.elapsed());
        first_answer(&broker).await;
        answers.push(begun.elapsed());
        let begun = Instant::now();
        broker.stop().await.expect("the broker stops");
        stops.push(begun.elapsed());
    }
    println!("start                      {:>10.1?}", median(starts));
    println!("start to first response    {:>10.1?}", median(answers));
    println!("stop                       {:>10.1?}", median(stops));
}

async fn records() {
    let broker = start().await;
    let made = broker.create_topic("t", 1, &[]).await;
    made.expect("the topic is new");
    let partition = broker.partition("t", 0);
    let mut batch = BatchBuilder::new();
    for _ in 0..16 {
        batch.append(Timestamp(1_700_000_000_000), None, Some(&[b'x'; 1024]), &[]);
    }
    let batch = batch.build().expect("the batch is small");
    let begun = Instant::now();
    for _ in 0..APPENDS {
        let appended = partition.append(batch.clone()).await;
        appended.expect("the append succeeds");
    }
    let each = begun.elapsed() / u32::try_from(APPENDS).expect("the count fits");
    println!("append of 16 KiB, one at a time      {each:>10.1?}");
    for bytes_max in [16 << 10, 1 << 20] {
        let (begun, mut offset, mut bytes, mut reads) = (Instant::now(), Offset(0), 0, 0);
        loop {
            let read = partition
                .read(offset, bytes_max)
                .await
                .expect("the record exists");
            if read.is_empty() {
                break;
            }
            (bytes, reads) = (bytes + read.bytes.len(), reads + 1);
            offset = read.next_offset;
        }
        let each = begun.elapsed() / reads;
        println!(
            "read of {:>4} KiB, one at a time     {each:>10.1?}",
            bytes / reads as usize / 1024
        );
    }
    broker.stop().await.expect("the broker stops");
}

async fn small_records() {
    let (mut lent, mut given, mut streamed) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..ROUNDS_OF_SMALL {
        let broker = start().await;
        let made = broker.create_topic("t", 1, &[]).await;
        made.expect("the topic is new");
        let partition = broker.partition("t", 0);
        let (begun, value) = (Instant::now(), [b'x'; 100]);
        let all = partition.send_all((0..SMALL_RECORDS).map(|_| &value));
        all.await.expect("the sends succeed");
        lent.push(begun.elapsed());
        let begun = Instant::now();
        let all = partition.send_all((0..SMALL_RECORDS).map(|_| value.to_vec()));
        all.await.expect("the sends succeed");
        given.push(begun.elapsed());
        let (begun, mut stream) = (Instant::now(), partition.stream(Offset(0)));
        for _ in 0..2 * SMALL_RECORDS {
            let record = stream.next().await.expect("the broker runs");
            record.expect("the record exists");
        }
        streamed.push(begun.elapsed() / 2);
        broker.stop().await.expect("the broker stops");
    }
    for (what, times) in [("lent", lent), ("given", given), ("streamed", streamed)] {
        let each = median(times) / SMALL_RECORDS;
        println!("100 bytes, one of a million, {what:<8}  {each:>8.1?}");
    }
}

fn main() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime.expect("a runtime").block_on(async {
        lives().await;
        records().await;
        small_records().await;
    });
}
