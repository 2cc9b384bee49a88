//! Repeatedly kills the real binary with SIGKILL under `acks=all` load. No acknowledged record may
//! be lost, because the page cache survives, and no retry of an idempotent producer may cause a
//! duplicate. `history` checks the clients' operations.
//!
//! `MILENA_KILLS` sets the number of kills.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use rustix::process::Signal;
use tempfile::tempdir;

use crate::binary::{Client, Server, array, text, wait_until};
use crate::history::{Action, Key, Offsets, Operation, Outcome, Part, Process, Value, violations};
use crate::kill_client::{Connection, ProduceResult};

pub(crate) const PARTITIONS: Key = 3;
/// The number of kills in a plain `cargo test`.
const KILLS: u64 = 4;
/// The pause between two requests of a producer, which bounds the load on a fast machine.
const REQUEST_PAUSE: Duration = Duration::from_millis(2);
const METADATA: i16 = 3;

/// The state shared by all clients.
struct Load {
    address: Mutex<SocketAddr>,
    is_stopping: AtomicBool,
    history: Mutex<Vec<Operation>>,
    values: AtomicU64,
    processes: AtomicU32,
}

impl Load {
    fn is_running(&self) -> bool {
        !self.is_stopping.load(Ordering::SeqCst)
    }

    fn new_process(&self) -> Process {
        self.processes.fetch_add(1, Ordering::SeqCst)
    }

    fn record(&self, process: Process, outcome: Outcome, action: Action) {
        self.history
            .lock()
            .expect("lock is not poisoned")
            .push(Operation {
                process,
                outcome,
                action,
            });
    }

    /// Connects to the current broker process. Returns `None` if the load stops first.
    fn connect(&self) -> Option<Connection> {
        while self.is_running() {
            let address = *self.address.lock().expect("lock is not poisoned");
            if let Ok(connection) = Connection::open(address) {
                return Some(connection);
            }
            thread::sleep(REQUEST_PAUSE);
        }
        None
    }
}

/// Builds the history entry for a batch.
pub(crate) fn sent(key: Key, values: &[Value], base: Option<i64>) -> Action {
    let offsets = (0..).map(|at| base.map(|base| base + at));
    let parts = values
        .iter()
        .zip(offsets)
        .map(|(value, offset)| Part::Send {
            key,
            value: *value,
            offset,
        });
    Action::Parts(parts.collect(), Vec::new())
}

/// Produces to all partitions in turn. An idempotent producer retries each batch until it is
/// acknowledged; a plain producer sends it once and may not learn the outcome.
fn produce(load: &Load, idempotent: bool) {
    let process = load.new_process();
    let mut producer: Option<i64> = None;
    let mut sequences = [0; PARTITIONS as usize];
    let mut connection = load.connect();
    for turn in 0.. {
        if !load.is_running() {
            break;
        }
        let key = turn % PARTITIONS;
        let count = u64::from(1 + turn % 4);
        let first = load.values.fetch_add(count, Ordering::SeqCst);
        let values: Vec<Value> = (first..first + count).collect();
        let sequence = &mut sequences[key as usize];
        let mut outcome = (Outcome::Failed, None);
        while let Some(open) = &mut connection {
            if idempotent && producer.is_none() {
                match open.new_producer() {
                    Ok(id) => producer = Some(id),
                    Err(_) => {
                        connection = load.connect();
                        continue;
                    }
                }
            }
            let response = open.produce(key, &values, producer.map(|id| (id, *sequence)));
            match response {
                Ok(ProduceResult::Stored(base)) => outcome = (Outcome::Ok, Some(base)),
                Ok(ProduceResult::Refused(error)) if idempotent => {
                    // No other client uses this producer id, so only transient errors can occur.
                    assert!([3, 5, 6, 7, 19, 56].contains(&error), "error {error}");
                    outcome = (Outcome::Unknown, None);
                    thread::sleep(REQUEST_PAUSE);
                    continue;
                }
                Ok(ProduceResult::Refused(_)) => outcome = (Outcome::Failed, None),
                Err(_) => {
                    outcome = (Outcome::Unknown, None);
                    connection = load.connect();
                    if idempotent {
                        continue;
                    }
                }
            }
            break;
        }
        load.record(process, outcome.0, sent(key, &values, outcome.1));
        *sequence += i32::try_from(count).expect("fits in i32");
        thread::sleep(REQUEST_PAUSE);
    }
}

/// Reads one partition from offset 0, until the load stops or up to the high watermark.
fn consume(load: &Load, key: Key, mut connection: Option<Connection>, to_the_end: bool) {
    let process = load.new_process();
    let mut next = 0;
    while let Some(open) = &mut connection {
        let Ok(fetched) = open.fetch(key, next) else {
            assert!(
                !to_the_end,
                "the broker closed the connection during the final read"
            );
            connection = load.connect();
            continue;
        };
        assert_ne!(
            fetched.error, 1,
            "partition {key} has no offset {next} any more"
        );
        if fetched.error != 0 {
            thread::sleep(REQUEST_PAUSE);
            continue;
        }
        let offsets = Offsets {
            log_start: fetched.log_start,
            last_stable: fetched.last_stable,
            high_watermark: fetched.high_watermark,
            log_end: None,
        };
        load.record(process, Outcome::Ok, Action::Offsets(key, offsets));
        if let Some((last, _)) = fetched.records.last() {
            next = last + 1;
            let reads = fetched
                .records
                .into_iter()
                .map(|(offset, value)| (key, offset, value))
                .collect();
            let parts = vec![Part::Poll(reads)];
            load.record(process, Outcome::Ok, Action::Parts(parts, Vec::new()));
        } else if to_the_end && next >= fetched.high_watermark {
            return;
        }
        if !to_the_end && !load.is_running() {
            return;
        }
    }
}

fn auto_create_topic(client: &mut Client) {
    let body = [array(&[text("t")]), vec![1]].concat();
    wait_until("the topic", || {
        let response = client.call(METADATA, 4, &body);
        let name = text("t");
        let place = response
            .windows(name.len())
            .rposition(|part| part == name)?;
        (response[place - 2..place] == [0, 0]).then_some(())
    });
}

fn clients(load: &Arc<Load>) -> Vec<JoinHandle<()>> {
    let spawn = |client: Box<dyn FnOnce(&Load) + Send>| {
        let load = Arc::clone(load);
        thread::spawn(move || client(&load))
    };
    let producers = [true, true, false, false]
        .map(|idempotent| spawn(Box::new(move |load: &Load| produce(load, idempotent))));
    let consumers = (0..PARTITIONS).map(|key| {
        spawn(Box::new(move |load: &Load| {
            consume(load, key, load.connect(), false)
        }))
    });
    producers.into_iter().chain(consumers).collect()
}

#[test]
fn acknowledged_records_survive_repeated_kills() {
    let kills = std::env::var("MILENA_KILLS")
        .ok()
        .map_or(KILLS, |text| text.parse().expect("a number"));
    let dir = tempdir().unwrap();
    let settings = [
        &format!("num.partitions={PARTITIONS}")[..],
        "log.segment.bytes=1048576",
        "log.flush.offset.checkpoint.interval.ms=100",
    ];
    let mut server = Server::start(dir.path(), &settings);
    auto_create_topic(&mut server.connect());
    let load = Arc::new(Load {
        address: Mutex::new(server.address("PLAINTEXT")),
        is_stopping: AtomicBool::new(false),
        history: Mutex::default(),
        values: AtomicU64::new(1),
        processes: AtomicU32::new(0),
    });
    let clients = clients(&load);
    for kill in 0..kills {
        let before = load.history.lock().expect("lock is not poisoned").len();
        wait_until("some work", || {
            (load.history.lock().expect("lock is not poisoned").len() > before + 100).then_some(())
        });
        thread::sleep(Duration::from_millis(kill * 37 % 200));
        server.signal(Signal::KILL);
        let (status, log) = server.wait();
        assert!(
            status.code().is_none() && !log.contains("panicked"),
            "{status} {log}"
        );
        server = Server::start(dir.path(), &settings);
        *load.address.lock().expect("lock is not poisoned") = server.address("PLAINTEXT");
    }
    load.is_stopping.store(true, Ordering::SeqCst);
    for client in clients {
        client.join().expect("no client assertion failed");
    }
    for key in 0..PARTITIONS {
        let connection = Connection::open(server.address("PLAINTEXT")).expect("connect");
        consume(&load, key, Some(connection), true);
    }
    server.stop();
    let history = load.history.lock().expect("lock is not poisoned");
    let anomalies = violations(&history);
    let first = &anomalies[..anomalies.len().min(20)];
    assert!(
        anomalies.is_empty(),
        "{} anomalies: {first:?}",
        anomalies.len()
    );
    let acknowledged = history
        .iter()
        .filter(|op| op.outcome == Outcome::Ok)
        .count();
    assert!(
        acknowledged > 100,
        "only {acknowledged} operations succeeded"
    );
}
