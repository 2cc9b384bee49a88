//! Measures producer CPU per 100-byte record, over TCP to an in-process broker whose threads are
//! excluded. If kcat is installed, librdkafka sends the same records. Run
//! `cargo bench --bench producer`; `MILENA_ADDR=host:port` selects another broker.
#![expect(clippy::disallowed_methods, reason = "benchmarks read the clock")]

use std::fs;
use std::io::{BufWriter, Write};
use std::process::Command;
use std::time::{Duration, Instant};

use milena::broker::{Broker, Environment};
use milena::client::{Client, Producer};
use milena::config::ServerConfig;

const RECORDS: usize = 3_000_000;
const ROUNDS: usize = 3;
/// The defaults of librdkafka and of the Java client.
const BATCH_SIZES: [&str; 2] = ["1000000", "16384"];
/// Name prefixes of the threads whose CPU time is attributed to the producer.
const OF_PRODUCER: [&str; 2] = ["producer", "milena-client"];

/// Returns the CPU time of the producer's threads in nanoseconds.
fn cpu() -> u64 {
    let tasks = fs::read_dir("/proc/self/task").expect("Linux");
    let of_task = tasks.map(|task| {
        let path = task.expect("readable").path();
        let name = fs::read_to_string(path.join("comm")).unwrap_or_default();
        let counts = OF_PRODUCER.iter().any(|start| name.starts_with(start));
        let ran = fs::read_to_string(path.join("schedstat")).unwrap_or_default();
        let ran = ran.split(' ').next().and_then(|ran| ran.parse().ok());
        if counts { ran.unwrap_or(0) } else { 0 }
    });
    of_task.sum()
}

fn print(what: &str, wall: Duration, cpu: f64) {
    let rate = RECORDS as f64 / wall.as_secs_f64() / 1e6;
    let each = cpu / RECORDS as f64;
    println!("{what:<40} {rate:>5.2} M records/s  {each:>6.3} µs of CPU a record");
}

async fn send(producer: &Producer, records: usize) {
    let value = [b'x'; 100];
    for _ in 0..records {
        producer.ready().await.expect("the producer is ready");
        drop(producer.send("t", &value));
    }
    producer.flush().await.expect("the flush succeeds");
}

async fn milena(address: &str) {
    for batch_size in BATCH_SIZES {
        let client = Client::new(address).expect("an address");
        let producer = client.producer(&[("batch.size", batch_size)]);
        let producer = producer.expect("valid");
        send(&producer, RECORDS / 10).await;
        for _ in 0..ROUNDS {
            let (begun, before) = (Instant::now(), cpu());
            send(&producer, RECORDS).await;
            let spent = (cpu() - before) as f64 / 1e3;
            print(&format!("batch.size={batch_size}"), begun.elapsed(), spent);
        }
    }
}

/// Sends the same records with kcat, from a file with one record per line.
fn librdkafka(address: &str) {
    let path = std::env::temp_dir().join(format!("milena-lines-{}", std::process::id()));
    let mut file = BufWriter::new(fs::File::create(&path).expect("a file"));
    for _ in 0..RECORDS {
        writeln!(file, "{}", "x".repeat(100)).expect("written");
    }
    file.flush().expect("written");
    let script = "TIMEFORMAT='%R %U %S'; time kcat -P -b \"$0\" -t t -p 0 -X linger.ms=5 \
                  -X queue.buffering.max.messages=10000000 -l \"$1\"";
    for _ in 0..ROUNDS {
        let ran = Command::new("bash")
            .args(["-c", script, address])
            .arg(&path)
            .output();
        let said = ran.expect("bash").stderr;
        let said = String::from_utf8_lossy(&said);
        let times = said.lines().last().unwrap_or_default().split(' ');
        let times: Vec<f64> = times.filter_map(|time| time.parse().ok()).collect();
        let [wall, user, system] = times[..] else {
            println!("skipping librdkafka: {said}");
            break;
        };
        let wall = Duration::from_secs_f64(wall);
        print("librdkafka (kcat)", wall, (user + system) * 1e6);
    }
    fs::remove_file(path).expect("the file exists");
}

async fn measure() {
    if let Ok(address) = std::env::var("MILENA_ADDR") {
        milena(&address).await;
        return librdkafka(&address);
    }
    let settings = [
        ("milena.data.threads", "1"),
        ("log.retention.bytes", "100000000"),
    ];
    let config = ServerConfig::embedded(&settings).expect("valid");
    let broker = Broker::spawn(config, Environment::in_memory()).await;
    let broker = broker.expect("the broker starts");
    let address = broker.add_listener("127.0.0.1:0").await.expect("a port");
    broker.create_topic("t", 1, &[]).await.expect("new");
    milena(&address.to_string()).await;
    librdkafka(&address.to_string());
    broker.stop().await.expect("the broker stops");
}

fn main() {
    let thread = std::thread::Builder::new().name("producer".to_owned());
    let measured = thread.spawn(|| {
        let runtime = tokio::runtime::Builder::new_current_thread().build();
        runtime.expect("a runtime").block_on(measure());
    });
    measured.expect("a thread").join().expect("no panic");
}
