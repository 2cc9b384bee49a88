//! Tests of a broker with several log directories, each on its own simulated device that can fail,
//! fill up, hang or disappear.

mod diagnosis;
mod failures;
mod missing;
mod moves;

use std::path::Path;
use std::sync::Arc;

use milena::broker::{Broker, BrokerHandle, Environment};
use milena::config::ServerConfig;
use milena::model::{DirectoryId, Offset};
use milena::storage::disk::{Call, Disk, FaultyDisk, MemoryDisk, MountedDisk};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::binary::{array, request, text, until};

const ALTER_REPLICA_LOG_DIRS: i16 = 34;
const DESCRIBE_LOG_DIRS: i16 = 35;
const INCREMENTAL_ALTER_CONFIGS: i16 = 44;
const DELETE_TOPICS: i16 = 20;
const METADATA: i16 = 3;

/// The devices of a machine.
struct Machine {
    disk: MountedDisk,
    metadata: FaultyDisk,
    a: FaultyDisk,
    b: FaultyDisk,
    memories: Vec<MemoryDisk>,
}

impl Machine {
    /// Mounts `/m` for the metadata, and `/a` and `/b` for data.
    fn new() -> Machine {
        let memories: Vec<MemoryDisk> = (0..3).map(|_| MemoryDisk::new()).collect();
        let device = |at: usize| FaultyDisk::new(Arc::new(memories[at].clone()));
        let metadata = device(0);
        let a = device(1);
        let b = device(2);
        let disk = MountedDisk::new(vec![
            ("/m", Arc::new(metadata.clone()) as Arc<dyn Disk>),
            ("/a", Arc::new(a.clone())),
            ("/b", Arc::new(b.clone())),
        ]);
        Machine {
            disk,
            metadata,
            a,
            b,
            memories,
        }
    }

    async fn try_start(&self, log_dirs: &str) -> Result<BrokerHandle, String> {
        self.start_with(&[("log.dirs", log_dirs)]).await
    }

    async fn start_with(&self, pairs: &[(&str, &str)]) -> Result<BrokerHandle, String> {
        let mut all = vec![("metadata.log.dir", "/m")];
        all.extend(pairs);
        let config = ServerConfig::embedded(&all).expect("a configuration");
        let environment = Environment {
            disk: Arc::new(self.disk.clone()),
            ..Environment::system()
        };
        Broker::spawn(config, environment)
            .await
            .map_err(|error| error.to_string())
    }

    async fn start(&self, log_dirs: &str) -> BrokerHandle {
        self.try_start(log_dirs).await.expect("start the broker")
    }
}

/// Lists the partition directories in `at`, except those scheduled for deletion.
fn partitions(machine: &Machine, at: &str) -> Vec<String> {
    machine
        .disk
        .list(Path::new(at))
        .expect("list the directory")
        .into_iter()
        .filter(|entry| entry.is_directory)
        .map(|entry| entry.name)
        .filter(|name| !name.ends_with("-delete"))
        .collect()
}

async fn write(
    broker: &BrokerHandle,
    topic: &str,
    partition: i32,
    value: &str,
) -> Result<i64, String> {
    let partition = broker.partition(topic, partition);
    let offset = partition.append_record(None, Some(value.as_bytes())).await;
    offset
        .map(|offset| offset.0)
        .map_err(|error| error.to_string())
}

/// Reads the values of all records of a partition.
async fn read(broker: &BrokerHandle, topic: &str, index: i32) -> Result<Vec<String>, String> {
    let partition = broker.partition(topic, index);
    let mut found = Vec::new();
    let mut offset = Offset(0);
    loop {
        let read = partition
            .read(offset, 1 << 20)
            .await
            .map_err(|error| error.to_string())?;
        if read.is_empty() {
            return Ok(found);
        }
        offset = read.next_offset;
        for record in read.records().expect("complete batches") {
            assert_eq!(record.offset.0, found.len() as i64, "no gaps or duplicates");
            let value = record.value.unwrap_or_default();
            found.push(String::from_utf8_lossy(&value).into_owned());
        }
    }
}

fn values(count: usize) -> Vec<String> {
    (0..count).map(|at| format!("value {at}")).collect()
}

async fn fill(broker: &BrokerHandle, topic: &str, partition: i32, from: usize, to: usize) {
    for at in from..to {
        let offset = write(broker, topic, partition, &format!("value {at}")).await;
        assert_eq!(offset, Ok(at as i64));
    }
}

async fn call(broker: &BrokerHandle, api: i16, version: i16, body: &[u8]) -> Vec<u8> {
    let mut connection = broker.connect().expect("a connection");
    connection
        .write_all(&request(api, version, body))
        .await
        .expect("write the request");
    let size = connection.read_u32().await.expect("read the response size");
    let mut response = vec![0; size as usize];
    connection
        .read_exact(&mut response)
        .await
        .expect("read the response");
    response.split_off(4)
}

/// Sends AlterReplicaLogDirs for one partition and returns the error code.
async fn alter(broker: &BrokerHandle, topic: &str, partition: i32, to: &str) -> i16 {
    let topic = [text(topic), array(&[partition.to_be_bytes().to_vec()])].concat();
    let body = array(&[[text(to), array(&[topic])].concat()]);
    let response = call(broker, ALTER_REPLICA_LOG_DIRS, 1, &body).await;
    i16::from_be_bytes(
        response[response.len() - 2..]
            .try_into()
            .expect("two bytes"),
    )
}

async fn delete(broker: &BrokerHandle, topic: &str) {
    let body = [array(&[text(topic)]), 10_000i32.to_be_bytes().to_vec()].concat();
    let response = call(broker, DELETE_TOPICS, 1, &body).await;
    assert_eq!(response[response.len() - 2..], [0, 0]);
}

/// A cursor over a response body.
struct Reader<'a>(&'a [u8]);

impl Reader<'_> {
    fn take<const N: usize>(&mut self) -> [u8; N] {
        let (head, tail) = self.0.split_at(N);
        self.0 = tail;
        head.try_into().expect("N bytes")
    }

    fn int(&mut self) -> i32 {
        i32::from_be_bytes(self.take())
    }

    fn text(&mut self) -> String {
        let length = usize::from(u16::from_be_bytes(self.take()));
        let (head, tail) = self.0.split_at(length);
        self.0 = tail;
        String::from_utf8_lossy(head).into_owned()
    }
}

/// Returns one line per log directory: its path and its error or partitions, each with its lag. A
/// `+` marks a future replica.
async fn describe(broker: &BrokerHandle) -> Vec<String> {
    let response = call(broker, DESCRIBE_LOG_DIRS, 1, &(-1i32).to_be_bytes()).await;
    let mut reader = Reader(&response);
    reader.int();
    let mut lines = Vec::new();
    for _ in 0..reader.int() {
        let error = i16::from_be_bytes(reader.take());
        let path = reader.text();
        let mut line = match error {
            0 => format!("{path}:"),
            error => format!("{path}: error {error}"),
        };
        for _ in 0..reader.int() {
            let topic = reader.text();
            for _ in 0..reader.int() {
                let index = reader.int();
                let _size = i64::from_be_bytes(reader.take());
                let lag = i64::from_be_bytes(reader.take());
                let plus = if reader.take() == [1] { "+" } else { "" };
                line.push_str(&format!(" {plus}{topic}-{index}={lag}"));
            }
        }
        lines.push(line);
    }
    lines
}

/// Waits until [`describe`] returns `wanted`.
async fn wait_for_description(broker: &BrokerHandle, wanted: &[&str]) {
    for _ in 0..2000 {
        if describe(broker).await == wanted {
            return;
        }
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
    panic!("expected {wanted:?}, got {:?}", describe(broker).await);
}

/// Waits until the metadata has `leader` and a directory for the partition. Returns the directory.
async fn wait_for_assignment(
    broker: &BrokerHandle,
    topic: &str,
    index: i32,
    leader: i32,
) -> DirectoryId {
    for _ in 0..2000 {
        let image = broker.image();
        let found = image.topic(topic).and_then(|t| t.partition(index).cloned());
        if let Some(found) = found.filter(|p| p.leader.0 == leader && !p.directories[0].is_zero()) {
            return found.directories[0];
        }
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
    panic!("{:?}", broker.image().topic(topic));
}

async fn set(broker: &BrokerHandle, key: &str, value: &str) -> i16 {
    let resource = [
        vec![4],
        text("1"),
        array(&[[text(key), vec![0], text(value)].concat()]),
    ];
    let body = [array(&[resource.concat()]), vec![0]].concat();
    let response = call(broker, INCREMENTAL_ALTER_CONFIGS, 0, &body).await;
    i16::from_be_bytes(response[8..10].try_into().expect("two bytes"))
}

#[tokio::test]
async fn new_partitions_go_to_the_emptiest_directory_which_is_recorded_in_the_metadata() {
    let machine = Machine::new();
    let broker = machine.start("/a,/b").await;
    broker
        .create_topic("t", 4, &[])
        .await
        .expect("create the topic");
    let mut directories = Vec::new();
    for index in 0..4 {
        fill(&broker, "t", index, 0, 1).await;
        directories.push(wait_for_assignment(&broker, "t", index, 1).await);
    }
    assert_eq!(
        describe(&broker).await,
        ["/a: t-0=0 t-2=0", "/b: t-1=0 t-3=0"]
    );
    assert_eq!(
        (directories[0], directories[1]),
        (directories[2], directories[3])
    );
    assert_ne!(directories[0], directories[1]);
    broker.stop().await.expect("stop the broker");
    let broker = machine.start("/a,/b,/b/more").await;
    broker
        .create_topic("u", 2, &[])
        .await
        .expect("create the topic");
    fill(&broker, "u", 0, 0, 1).await;
    fill(&broker, "u", 1, 0, 1).await;
    assert_eq!(
        partitions(&machine, "/b/more"),
        ["u-0", "u-1"],
        "a new directory is empty"
    );
    broker.stop().await.expect("stop the broker");
}

#[tokio::test]
async fn a_partition_whose_directory_is_missing_waits_for_it() {
    let machine = Machine::new();
    let broker = machine.start("/a,/b").await;
    broker
        .create_topic("t", 2, &[])
        .await
        .expect("create the topic");
    for index in 0..2 {
        fill(&broker, "t", index, 0, 3).await;
        wait_for_assignment(&broker, "t", index, 1).await;
    }
    broker.stop().await.expect("stop the broker");
    for _ in 0..2 {
        let broker = machine.start("/a").await;
        wait_for_assignment(&broker, "t", 1, -1).await;
        assert_eq!(read(&broker, "t", 0).await, Ok(values(3)));
        let refused = write(&broker, "t", 1, "lost?").await;
        assert!(refused.is_err(), "{refused:?}");
        assert!(read(&broker, "t", 1).await.is_err());
        assert_eq!(alter(&broker, "t", 1, "/a").await, 56);
        broker.stop().await.expect("stop the broker");
        assert_eq!(
            partitions(&machine, "/a"),
            ["t-0"],
            "the log is not recreated"
        );
    }
    let broker = machine.start("/a,/b").await;
    wait_for_assignment(&broker, "t", 1, 1).await;
    assert_eq!(read(&broker, "t", 1).await, Ok(values(3)));
    fill(&broker, "t", 1, 3, 5).await;
    broker.stop().await.expect("stop the broker");
}

#[tokio::test]
async fn a_partition_whose_directory_is_marked_as_gone_is_recreated_empty() {
    let machine = Machine::new();
    let broker = machine.start("/a,/b").await;
    broker
        .create_topic("t", 2, &[])
        .await
        .expect("create the topic");
    for index in 0..2 {
        fill(&broker, "t", index, 0, 3).await;
        wait_for_assignment(&broker, "t", index, 1).await;
    }
    broker.stop().await.expect("stop the broker");
    // Replace the disk. The partition stays offline until the directory is marked as `gone`.
    machine
        .disk
        .remove_dir_all(Path::new("/b"))
        .expect("remove the directory");
    let broker = machine.start("/a,/b").await;
    assert!(
        read(&broker, "t", 1).await.is_err(),
        "the disk may merely be unmounted"
    );
    broker.stop().await.expect("stop the broker");
    let list = Path::new("/m/milena-log-dirs");
    let lines = machine
        .disk
        .read_file(list, 1 << 10)
        .expect("the file exists");
    let lines = String::from_utf8(lines).expect("text");
    let lines = lines.replace(" /b\n", " gone\n");
    machine
        .disk
        .write_file_atomically(list, lines.as_bytes())
        .expect("write the list");
    let broker = machine.start("/a,/b").await;
    wait_for_assignment(&broker, "t", 1, 1).await;
    assert_eq!(read(&broker, "t", 0).await, Ok(values(3)));
    assert_eq!(read(&broker, "t", 1).await, Ok(Vec::new()));
    fill(&broker, "t", 1, 0, 2).await;
    broker.stop().await.expect("stop the broker");
    let broker = machine.start("/a,/b").await;
    assert_eq!(read(&broker, "t", 1).await, Ok(values(2)));
    broker.stop().await.expect("stop the broker");
}

#[tokio::test]
async fn a_cordoned_directory_takes_no_new_partitions_and_no_moves() {
    let machine = Machine::new();
    let broker = machine.start("/a,/b").await;
    assert_eq!(set(&broker, "cordoned.log.dirs", "/c").await, 42);
    assert_eq!(set(&broker, "cordoned.log.dirs", "/a").await, 0);
    broker
        .create_topic("t", 3, &[])
        .await
        .expect("create the topic");
    assert_eq!(describe(&broker).await, ["/a:", "/b: t-0=0 t-1=0 t-2=0"]);
    assert_eq!(alter(&broker, "t", 0, "/a").await, 39);
    assert_eq!(set(&broker, "cordoned.log.dirs", "*").await, 0);
    let is_cordoned = async || broker.image().brokers.values().all(|it| it.is_cordoned());
    until("the broker is cordoned", is_cordoned).await;
    let refused = broker
        .create_topic("u", 1, &[])
        .await
        .expect_err("all directories are cordoned");
    assert!(refused.to_string().contains("cordoned"), "{refused}");
    assert_eq!(set(&broker, "cordoned.log.dirs", "").await, 0);
    assert_eq!(alter(&broker, "t", 0, "/a").await, 0);
    wait_for_description(&broker, &["/a: t-0=0", "/b: t-1=0 t-2=0"]).await;
    broker.stop().await.expect("stop the broker");
}
