//! Tests of an in-process broker on a memory disk that can simulate a power loss, over a real
//! socket.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;

use milena::broker::{Broker, BrokerHandle, Environment};
use milena::config::ServerConfig;
use milena::model::{BrokerId, Timestamp};
use milena::record::{BatchBuilder, Scratch, batches, records};
use milena::storage::disk::{Disk, MemoryDisk};
use milena::testing::{Faults, spawn_cluster};
use tokio::sync::oneshot;

use crate::binary::{Client, array, text, until};

const PRODUCE: i16 = 0;
const FETCH: i16 = 1;
const METADATA: i16 = 3;
/// A timestamp in the future, so that time-based retention keeps the records.
const WRITTEN: Timestamp = Timestamp(4_000_000_000_000);

pub(crate) enum End {
    Stopped,
    /// Nothing is closed or flushed.
    Dropped,
}

pub(crate) struct Embedded {
    address: SocketAddr,
    end: oneshot::Sender<End>,
    thread: JoinHandle<()>,
}

impl Embedded {
    pub(crate) fn start(disk: &MemoryDisk, flush_messages: &str) -> Embedded {
        let config = ServerConfig::of(&[
            ("log.dirs", "/data"),
            ("listeners", "PLAINTEXT://127.0.0.1:0"),
            ("log.flush.interval.messages", flush_messages),
            ("group.initial.rebalance.delay.ms", "0"),
            ("log.message.timestamp.after.max.ms", "9223372036854775807"),
        ])
        .expect("a configuration");
        let disk: Arc<dyn Disk> = Arc::new(disk.clone());
        let environment = Environment {
            disk,
            ..Environment::system()
        };
        let (address_tx, address_rx) = mpsc::channel();
        let (end, ended) = oneshot::channel();
        let thread = std::thread::spawn(move || {
            let system = actix::System::new();
            system.block_on(async move {
                let broker = Broker::start(config, environment)
                    .await
                    .expect("start the broker");
                address_tx
                    .send(broker.listening()[0].1)
                    .expect("the test is waiting");
                match ended.await.expect("the test stops the broker") {
                    End::Stopped => broker.stop().await.expect("stop the broker"),
                    End::Dropped => std::mem::forget(broker),
                }
                actix::System::current().stop();
            });
            system.run().expect("run the actix system");
        });
        let address = address_rx.recv().expect("the broker starts");
        Embedded {
            address,
            end,
            thread,
        }
    }

    pub(crate) fn client(&self) -> Client {
        Client::connect(self.address)
    }

    pub(crate) fn end(self, how: End) {
        self.end.send(how).ok().expect("the broker is running");
        self.thread.join().expect("no panic");
    }
}

pub(crate) fn auto_create_topic(client: &mut Client) {
    let body = [array(&[text("t")]), vec![1]].concat();
    loop {
        let response = client.call(METADATA, 4, &body);
        let name = text("t");
        let place = response
            .windows(name.len())
            .rposition(|part| part == name)
            .expect("the response lists the topic");
        if response[place - 2..place] == [0, 0] {
            return;
        }
    }
}

/// Produces one record with `acks=all`. Returns the error code and the offset.
fn produce(client: &mut Client, value: &str) -> (i16, i64) {
    let mut builder = BatchBuilder::new();
    builder.append(WRITTEN, None, Some(value.as_bytes()), &[]);
    let batch = builder.build().expect("a batch");
    let length = i32::try_from(batch.len()).expect("small").to_be_bytes();
    let partition = [&[0; 4][..], &length, &batch].concat();
    let topic = [text("t"), array(&[partition])].concat();
    let head = [
        &(-1i16).to_be_bytes()[..],
        &(-1i16).to_be_bytes(),
        &10_000i32.to_be_bytes(),
    ];
    let response = client.call(PRODUCE, 7, &[head.concat(), array(&[topic])].concat());
    // One topic, its name, one partition, its index.
    let at = 4 + 3 + 4 + 4;
    let error = i16::from_be_bytes(response[at..at + 2].try_into().expect("two bytes"));
    let offset = i64::from_be_bytes(response[at + 2..at + 10].try_into().expect("eight bytes"));
    (error, offset)
}

/// Fetches once from offset 0. Returns the leader epoch, offset and value of each record.
fn fetch(client: &mut Client) -> Vec<(i32, i64, String)> {
    let mut body = Vec::new();
    for number in [-1, 0, 0, i32::MAX] {
        body.extend(i32::to_be_bytes(number));
    }
    body.push(0);
    let partition = [&[0; 4][..], &0i64.to_be_bytes(), &i32::MAX.to_be_bytes()].concat();
    body.extend(array(&[[text("t"), array(&[partition])].concat()]));
    let response = client.call(FETCH, 4, &body);
    // Skip the throttle time, topic, partition index, error, two offsets and aborted list.
    let at = 4 + 4 + 3 + 4 + 4 + 2 + 8 + 8 + 4;
    let mut found = Vec::new();
    let mut scratch = Scratch::new();
    for batch in batches(&response[at + 4..]) {
        let (header, batch) = batch.expect("a batch");
        let mut reader = records(&header, batch, 1 << 20, &mut scratch).expect("records");
        while let Some(record) = reader.next().expect("a record") {
            let offset = header.base_offset.0 + i64::from(record.offset_delta);
            let value = String::from_utf8(record.value.unwrap_or_default().to_vec());
            let epoch = header.partition_leader_epoch.0;
            found.push((epoch, offset, value.expect("text")));
        }
    }
    found
}

fn written(count: i64, epoch: i32) -> Vec<(i32, i64, String)> {
    (0..count)
        .map(|offset| (epoch, offset, format!("record {offset}")))
        .collect()
}

/// Runs a broker, writes `count` records, ends it as `end` specifies, and returns its disk.
fn run_broker(flush_messages: &str, count: i64, end: End) -> MemoryDisk {
    let disk = MemoryDisk::new();
    let broker = Embedded::start(&disk, flush_messages);
    let mut client = broker.client();
    auto_create_topic(&mut client);
    for offset in 0..count {
        assert_eq!(
            produce(&mut client, &format!("record {offset}")),
            (0, offset)
        );
    }
    assert_eq!(fetch(&mut client), written(count, 0));
    drop(client);
    broker.end(end);
    disk
}

pub(crate) const ALWAYS: &str = "1";
const NEVER: &str = "9223372036854775807";

#[test]
fn a_clean_restart_keeps_all_records_and_bumps_the_leader_epoch() {
    let disk = run_broker(NEVER, 20, End::Stopped);
    let mark = Path::new("/data/.kafka_cleanshutdown");
    assert!(disk.exists(mark).expect("a disk"));
    disk.lose_power(&mut |_, _| 0);
    let broker = Embedded::start(&disk, NEVER);
    assert!(
        !disk.exists(mark).expect("a disk"),
        "startup removes the marker"
    );
    let mut client = broker.client();
    assert_eq!(fetch(&mut client), written(20, 0));
    assert_eq!(produce(&mut client, "record 20"), (0, 20));
    let last = fetch(&mut client).pop();
    assert_eq!(last, Some((1, 20, "record 20".to_owned())));
    drop(client);
    broker.end(End::Stopped);
}

#[test]
fn a_power_loss_keeps_flushed_records_and_bumps_the_leader_epoch() {
    let disk = run_broker(ALWAYS, 20, End::Dropped);
    disk.lose_power(&mut |_, appended| appended / 3);
    let broker = Embedded::start(&disk, ALWAYS);
    let mut client = broker.client();
    assert_eq!(fetch(&mut client), written(20, 0));
    assert_eq!(produce(&mut client, "record 20"), (0, 20));
    let last = fetch(&mut client).pop();
    assert_eq!(last, Some((1, 20, "record 20".to_owned())));
    drop(client);
    broker.end(End::Stopped);
}

#[test]
fn a_power_loss_without_flushes_keeps_a_prefix_and_appends_continue_after_it() {
    let disk = run_broker(NEVER, 20, End::Dropped);
    disk.lose_power(&mut |_, appended| appended / 2);
    let broker = Embedded::start(&disk, NEVER);
    let mut client = broker.client();
    let left = fetch(&mut client);
    let count = i64::try_from(left.len()).expect("fits in i64");
    assert!(count < 20, "half of the bytes are gone");
    assert_eq!(left, written(count, 0));
    assert_eq!(produce(&mut client, "and on"), (0, count));
    drop(client);
    broker.end(End::Stopped);
}

#[tokio::test]
async fn a_feature_is_enabled_only_when_every_node_has_reported_support() {
    use milena::client::{FeatureUpdate, UpgradeType};

    let mut cluster = milena::testing::TestCluster::start();
    let client = milena::client::Client::new(cluster.bootstrap_servers());
    let admin = client.expect("valid").admin().expect("valid");
    let set_level = async |level, upgrade_type| {
        let updates = [(
            "streams.version".to_owned(),
            FeatureUpdate {
                max_version_level: level,
                upgrade_type,
            },
        )];
        let results = admin.update_features(updates.into(), false).await?;
        results.into_values().collect::<Result<(), _>>()
    };
    set_level(0, UpgradeType::SafeDowngrade)
        .await
        .expect("disabled");

    // The next leader has no report from node 3.
    cluster.kill(3);
    for id in [1, 2] {
        cluster.kill(id);
        cluster.start_again(id);
    }
    let refused = set_level(1, UpgradeType::Upgrade)
        .await
        .expect_err("node 3 is stopped");
    assert!(
        refused.to_string().contains("Node 3 is stopped"),
        "{refused}"
    );

    cluster.start_again(3);
    set_level(1, UpgradeType::Upgrade).await.expect("enabled");
}

#[tokio::test]
async fn a_cluster_has_started_only_when_every_broker_lists_the_others() {
    let faults = Faults::default();
    let cluster = spawn_cluster(3, &[("broker.session.timeout.ms", "3000")], &faults).await;
    let mut cluster = cluster.expect("start the cluster");
    let lists_3 = |broker: &BrokerHandle| !broker.image().brokers[&BrokerId(3)].fenced;

    faults.isolate(3);
    let is_fenced = async || !cluster.running().take(2).any(lists_3);
    until("broker 3 is fenced", is_fenced).await;
    faults.reconnect(3);
    cluster.start_all().await.expect("start the cluster");
    assert!(cluster.running().all(lists_3), "after an isolation");

    cluster.stop_broker(3).await.expect("stop broker 3");
    cluster.start_broker(3).await.expect("start broker 3");
    assert!(cluster.running().all(lists_3), "after a restart");
    cluster.stop().await.expect("stop the cluster");
}
