//! Grows a cluster from the data directory of a released single broker and restarts it node by
//! node. All records that clients saw before must remain readable from every leader.

use std::io::Read;
use std::path::Path;

use serde::Deserialize;

use super::admin_workloads::reassign;
use super::client::Client;
use super::cluster::config_with;
use super::*;
use crate::broker::BrokerHandle;
use milena_metadata::Image;

/// The expected contents of a fixture archive, as described in `tests/fixtures/README.md`.
#[derive(Deserialize)]
struct Expected {
    cluster_id: String,
    partitions: BTreeMap<String, ExpectedPartition>,
}

/// Offset, timestamp, key, value, headers.
type Record = (
    i64,
    i64,
    Option<String>,
    Option<String>,
    Vec<serde_json::Value>,
);

#[derive(Deserialize)]
struct ExpectedPartition {
    start: i64,
    records: Vec<Record>,
}

/// The topic in the fixture that has a corrupt batch.
const DAMAGED: &str = "damaged";

fn fixture(name: &str) -> Vec<u8> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/fixtures");
    std::fs::read(directory.join(name)).unwrap()
}

/// Returns the files of a gzipped tar archive, with absolute paths.
fn unpack(archive: &[u8]) -> Vec<(PathBuf, Vec<u8>)> {
    let mut bytes = Vec::new();
    let mut reader = flate2::read::GzDecoder::new(archive);
    reader.read_to_end(&mut bytes).unwrap();
    let text = |bytes: &[u8]| {
        let end = bytes.iter().position(|byte| *byte == 0);
        String::from_utf8(bytes[..end.unwrap_or(bytes.len())].to_vec()).unwrap()
    };
    let mut files = Vec::new();
    let mut at = 0;
    while bytes[at] != 0 {
        let header = &bytes[at..at + 512];
        let content = at + 512;
        let length = usize::from_str_radix(text(&header[124..136]).trim(), 8).unwrap();
        // Skip directories and the extended headers that hold timestamps.
        if header[156] == b'0' {
            let path = Path::new("/").join(text(&header[..100]));
            files.push((path, bytes[content..content + length].to_vec()));
        }
        at = content + length.next_multiple_of(512);
    }
    files
}

fn config_of(id: usize) -> ServerConfig {
    let settings = [
        ("log.dirs", "/a,/b"),
        ("min.insync.replicas", "2"),
        ("offsets.retention.minutes", "2147483647"),
        ("log.message.timestamp.after.max.ms", "9223372036854775807"),
    ];
    config_with(&format!("broker-{id}"), id, &settings)
}

async fn wait_until(
    simulation: &Simulation,
    broker: &BrokerHandle,
    condition: impl Fn(&Image) -> bool,
) {
    for _ in 0..600 {
        if condition(&broker.image()) {
            return;
        }
        simulation.pass(Duration::from_millis(100)).await;
    }
    panic!("timed out after a minute: {:?}", broker.image().topics);
}

fn are_on_all_three(image: &Image) -> bool {
    let topics = image.topics.values();
    // A partition that has lost records cannot be replicated completely.
    topics
        .filter(|topic| *topic.name != *DAMAGED)
        .flat_map(|topic| &topic.partitions)
        .all(|partition| partition.isr.len() == 3 && partition.replicas.len() == 3)
}

async fn assert_all_records_readable(brokers: &[BrokerHandle], contents: &Expected) {
    let image = brokers[0].image();
    for (name, expected) in &contents.partitions {
        let (topic, index) = name.rsplit_once('-').unwrap();
        if topic == DAMAGED {
            continue;
        }
        let index = index.parse().unwrap();
        let leader = image.topic(topic).unwrap().partition(index).unwrap().leader;
        let leader = &brokers[usize::try_from(leader.0).unwrap() - 1];
        let partition = leader.partition(topic, index);
        let mut found = partition.stream(Offset(expected.start));
        for (offset, _, _, value, _) in &expected.records {
            let record = found.next().await.unwrap().unwrap();
            let read = (record.offset.0, record.value.map(|value| value.to_vec()));
            let value = value.as_ref().map(|value| value.clone().into_bytes());
            assert_eq!(read, (*offset, value), "{name}");
        }
    }
}

#[test]
fn data_of_a_released_broker_survives_growth_to_a_cluster_and_a_rolling_restart() {
    for release in ["ec3d493", "9bd3411"] {
        let contents: Expected =
            serde_json::from_slice(&fixture(&format!("{release}-stopped.json"))).unwrap();
        Simulation::run(51, async |simulation| {
            let mut nodes = [1, 2, 3].map(|id| simulation.node(&format!("broker-{id}")));
            for (path, bytes) in unpack(&fixture(&format!("{release}-stopped.tar.gz"))) {
                nodes[0].write_file(&path, &bytes);
            }
            let [one, two, three] = &mut nodes;
            let started = tokio::join!(
                one.start(config_of(1)),
                two.start(config_of(2)),
                three.start(config_of(3)),
            );
            let mut brokers = [started.0, started.1, started.2].map(Result::unwrap);
            assert_eq!(brokers[1].cluster_id(), contents.cluster_id);
            let client = Client::new(&simulation, "admin", 3);
            let image = brokers[0].image();
            for topic in image.topics.values().filter(|it| *it.name != *DAMAGED) {
                for index in 0..topic.partitions.len() {
                    let partition = (&*topic.name, i32::try_from(index).unwrap());
                    let moved = reassign(&client, partition, Some(vec![2, 3, 1])).await;
                    assert_eq!(moved, Ok(0), "{partition:?}");
                }
            }
            wait_until(&simulation, &brokers[0], are_on_all_three).await;
            for index in 0..3 {
                brokers[index].shutdown().await.unwrap();
                brokers[index] = nodes[index].start(config_of(index + 1)).await.unwrap();
                wait_until(&simulation, &brokers[index], are_on_all_three).await;
                assert_all_records_readable(&brokers, &contents).await;
            }
        });
    }
}
