//! Checks that a stopped broker leaves nothing behind in its host process.
//!
//! Threads, file descriptors, signal handlers and output are process-wide, so the first test runs
//! the second, otherwise ignored one in a separate process.

use std::fs;
use std::panic::AssertUnwindSafe;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use milena::broker::{Broker, BrokerHandle, Environment};
use milena::config::ServerConfig;
use milena::model::Offset;
use milena::storage::disk::{Disk, MemoryDisk};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::binary::{Client, request, wait_until};

const API_VERSIONS: i16 = 18;
const RUNS: usize = 20;

#[test]
fn stopped_brokers_leak_nothing_and_print_nothing() {
    let output = Command::new(std::env::current_exe().expect("this test"))
        .args(["--exact", "--ignored", "--test-threads=1", "--nocapture"])
        .arg("embedded_leaks::a_host")
        .env_remove("RUST_LOG")
        .output()
        .expect("run the command");
    let printed = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{printed}{errors}");
    assert_eq!(errors, "");
    let harness_lines = [
        "running 1 test",
        "test embedded_leaks::a_host ... ok",
        "test result: ok. 1",
    ];
    let lines: Vec<&str> = printed.lines().filter(|line| !line.is_empty()).collect();
    assert_eq!(lines.len(), harness_lines.len(), "{printed}");
    for (line, begin) in lines.iter().zip(harness_lines) {
        assert!(line.starts_with(begin), "{printed}");
    }
}

/// The process-wide resources that a broker could leak.
#[derive(Debug, PartialEq)]
struct Resources {
    /// The names of the threads, sorted.
    threads: Vec<String>,
    descriptors: usize,
    caught_signals: String,
}

fn process_resources() -> Resources {
    let entries = |path| fs::read_dir(path).expect("Linux").flatten();
    // A thread that has just ended has no name.
    let name = |task: fs::DirEntry| fs::read_to_string(task.path().join("comm")).ok();
    let mut threads: Vec<String> = entries("/proc/self/task").filter_map(name).collect();
    threads.sort();
    let status = fs::read_to_string("/proc/self/status").expect("Linux");
    let caught = status.lines().find(|line| line.starts_with("SigCgt"));
    Resources {
        threads,
        descriptors: entries("/proc/self/fd").count(),
        caught_signals: caught.unwrap_or_default().to_owned(),
    }
}

/// Waits until `is_expected` accepts the process's resources, and returns them. A failure
/// shows what remains.
fn wait_for_resources(description: &str, is_expected: impl Fn(&Resources) -> bool) -> Resources {
    let check = || Some(process_resources()).filter(&is_expected);
    std::panic::catch_unwind(AssertUnwindSafe(|| wait_until(description, check)))
        .unwrap_or_else(|_| panic!("the process has {:?}", process_resources()))
}

async fn exercise(broker: &BrokerHandle) {
    let _ = broker.create_topic("t", 3, &[]).await;
    for index in 0..3 {
        let partition = broker.partition("t", index);
        let value = vec![b'x'; 100_000];
        let offset = partition
            .append_record(None, Some(&value))
            .await
            .expect("stored");
        let read = partition.read(offset, 1).await.expect("read the partition");
        assert_eq!(read.next_offset, offset + 1);
    }
    let mut connection = broker.connect().expect("connect");
    connection
        .write_all(&request(API_VERSIONS, 0, &[]))
        .await
        .expect("write the request");
    connection.read_u32().await.expect("read the response");
    let address = broker.add_listener("127.0.0.1:0").await.expect("a port");
    tokio::task::spawn_blocking(move || Client::connect(address).call(API_VERSIONS, 0, &[]))
        .await
        .expect("read the response");
}

fn config_in(directory: &Path) -> ServerConfig {
    let directory = directory.to_str().expect("text");
    ServerConfig::embedded(&[("log.dirs", directory), ("milena.data.threads", "2")])
        .expect("a configuration")
}

#[test]
#[ignore = "counts process-wide resources; the test above runs it in its own process"]
fn a_host() {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .thread_keep_alive(Duration::from_millis(10))
        .enable_all()
        .build()
        .expect("a runtime");
    let host_threads = process_resources().threads.len();
    let disk = Arc::new(MemoryDisk::volatile());
    let in_memory = Environment {
        disk: Arc::clone(&disk) as Arc<dyn Disk>,
        ..Environment::system()
    };
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().to_owned();
    let config = || config_in(&path);
    let run_broker = |number: usize| {
        let environment = match number % 2 {
            0 => in_memory.clone(),
            _ => Environment::system(),
        };
        runtime.block_on(async {
            let broker = Broker::spawn(config(), environment)
                .await
                .expect("start the broker");
            exercise(&broker).await;
            broker.stop().await.expect("stop the broker");
        });
    };
    // Warm up, because the runtime and the standard library keep what they initialize once.
    run_broker(0);
    run_broker(1);
    // A thread is still listed for a moment after it was joined.
    let before = wait_for_resources("the first brokers' threads to be gone", |now| {
        now.threads.len() == host_threads
    });
    for number in 0..RUNS {
        run_broker(number);
    }
    wait_for_resources("the threads to be gone", |now| *now == before);

    let dropped = runtime
        .block_on(Broker::spawn(config(), Environment::system()))
        .expect("start the broker");
    runtime.block_on(exercise(&dropped));
    assert_ne!(
        process_resources(),
        before,
        "a running broker changes the counts"
    );
    drop(dropped);
    wait_for_resources("a dropped broker to be gone", |now| *now == before);
    let mark = path.join(".kafka_cleanshutdown");
    assert!(mark.exists(), "the dropped broker shut down cleanly");

    in_a_system(config());
    wait_for_resources("the system to be gone", |now| *now == before);
    drop(in_memory);
    assert_eq!(Arc::strong_count(&disk), 1, "the disk is still referenced");
    assert_eq!(log::max_level(), log::LevelFilter::Off);
    log::set_boxed_logger(Box::new(Host)).expect("the host's logger is the first");
}

/// Runs a broker in the host's own actix `System`, on the data of the earlier brokers.
fn in_a_system(config: ServerConfig) {
    let life = async move {
        let broker = Broker::start(config, Environment::system())
            .await
            .expect("start the broker");
        let offsets = broker.partition("t", 0).offsets().await;
        assert_ne!(
            offsets.expect("read the partition").end,
            Offset(0),
            "the earlier records are present"
        );
        exercise(&broker).await;
        broker.stop().await.expect("stop the broker");
    };
    let host = std::thread::spawn(|| actix::System::new().block_on(life));
    host.join().expect("no panic");
}

/// The host program's logger.
struct Host;

impl log::Log for Host {
    fn enabled(&self, _: &log::Metadata<'_>) -> bool {
        false
    }

    fn log(&self, _: &log::Record<'_>) {}

    fn flush(&self) {}
}
