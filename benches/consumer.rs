//! Measures how fast the consumer reads stored 100-byte records over TCP from an in-process broker.
//! If kcat is installed, librdkafka reads the same records. `cargo bench --bench consumer` prints
//! the records per second of each round, fastest last.
#![expect(clippy::disallowed_methods, reason = "benchmarks read the clock")]

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use milena::broker::{Broker, BrokerHandle, Environment};
use milena::client::Client;
use milena::config::ServerConfig;
use milena::model::TopicPartition;

const RECORDS: u32 = 5_000_000;
const RECORDS_AT_ONCE: u32 = 100_000;
const ROUNDS: usize = 5;
const LONG: Duration = Duration::from_secs(60);

async fn stored() -> BrokerHandle {
    let config = ServerConfig::embedded(&[]).expect("a configuration");
    let broker = Broker::spawn(config, Environment::in_memory()).await;
    let broker = broker.expect("the broker starts");
    let made = broker.create_topic("letters", 1, &[]).await;
    made.expect("the topic is new");
    let (partition, value) = (broker.partition("letters", 0), [b'x'; 100]);
    for _ in 0..RECORDS / RECORDS_AT_ONCE {
        let sent = partition.send_all((0..RECORDS_AT_ONCE).map(|_| &value));
        sent.await.expect("stored");
    }
    broker
}

/// Polls like a typical application and reads each value.
async fn consume(address: &str) {
    let client = Client::new(address).expect("an address");
    let consumer = client.consumer(&[("auto.offset.reset", "earliest")]);
    let consumer = consumer.expect("valid");
    let assigned = consumer.assign([TopicPartition::new("letters", 0)]).await;
    assigned.expect("free");
    let (mut records, mut bytes) = (0, 0);
    while records < RECORDS as usize {
        let polled = consumer.poll(LONG).await.expect("the read succeeds");
        records += polled.len();
        let values = polled.iter().filter_map(|record| record.value.as_ref());
        bytes += values.map(|value| value.len()).sum::<usize>();
    }
    assert_eq!(bytes, 100 * records);
    consumer.close().await.expect("the consumer closes");
}

async fn kcat(address: &str) -> bool {
    let arguments = [
        "-C",
        "-t",
        "letters",
        "-o",
        "beginning",
        "-e",
        "-q",
        "-f",
        " ",
    ];
    let mut kcat = Command::new("kcat");
    kcat.args(["-b", address]).args(arguments);
    let run = move || kcat.stdout(Stdio::null()).status();
    let ended = tokio::task::spawn_blocking(run).await.expect("no panic");
    ended.is_ok_and(|status| status.success())
}

fn print(who: &str, mut times: Vec<Duration>) {
    times.sort_unstable_by(|a, b| b.cmp(a));
    let rates = times
        .iter()
        .map(|time| f64::from(RECORDS) / time.as_secs_f64() / 1e6);
    let rates: Vec<_> = rates.map(|rate| format!("{rate:.2}")).collect();
    println!("{who:<10} {} million records/s", rates.join(" "));
}

fn main() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime.expect("a runtime").block_on(async {
        let broker = stored().await;
        let address = broker.add_listener("127.0.0.1:0").await.expect("free");
        let address = address.to_string();
        let (mut ours, mut theirs) = (Vec::new(), Vec::new());
        for _ in 0..ROUNDS {
            let begun = Instant::now();
            consume(&address).await;
            ours.push(begun.elapsed());
            let begun = Instant::now();
            if kcat(&address).await {
                theirs.push(begun.elapsed());
            }
        }
        print("milena", ours);
        if !theirs.is_empty() {
            print("librdkafka", theirs);
        }
        broker.stop().await.expect("the broker stops");
    });
}
