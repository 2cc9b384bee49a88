//! Opens copies of data directories written by released brokers and checks that everything clients
//! saw is still there. `tests/fixtures/README.md` describes the fixtures.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::Path;
use std::process::Command;

use bytes::Bytes;
use milena::broker::{AppendError, Broker, BrokerHandle, Environment, PartitionHandle, ReadError};
use milena::config::ServerConfig;
use milena::message;
use milena::metadata::{Image, ResourceKind};
use milena::model::deleted_topics::Undeletion;
use milena::model::{BrokerId, Offset, Timestamp, TopicPartition};
use milena::protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use milena::protocol::messages::{
    Answer, DescribeTransactionsRequest, DescribeTransactionsResponse, OffsetFetchRequest,
    OffsetFetchResponse, Request,
};
use milena::protocol::{decode_response, encode_request};
use milena::record::{BatchBuilder, BatchHeader, Scratch, batches, records};
use milena::security::{QuotaName, QuotaValue};
use serde::Deserialize;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::binary::until;

/// The state that clients observed before the broker stopped.
#[derive(Deserialize)]
struct Expected {
    cluster_id: String,
    /// Dynamic settings, by `topic NAME` and `broker ID`.
    configs: BTreeMap<String, BTreeMap<String, String>>,
    /// Committed offsets of the first partition of `codecs`, with their metadata.
    groups: BTreeMap<String, (i64, String)>,
    partitions: BTreeMap<String, ExpectedPartition>,
    damaged: Damaged,
    load: Option<Load>,
    /// The states of transactions, by id.
    #[serde(default)]
    transactions: BTreeMap<String, String>,
    /// A user with a SCRAM credential, an ACL and a quota.
    user: Option<String>,
    /// The start offset of each share group in the first partition of `trimmed`.
    #[serde(default)]
    share_groups: BTreeMap<String, i64>,
    /// The only subtopology of each streams group.
    #[serde(default)]
    streams_groups: BTreeMap<String, String>,
    #[serde(default)]
    is_in_maintenance: bool,
    #[serde(default)]
    is_deletion_held: bool,
    #[serde(default)]
    groups_of_alice: Vec<String>,
    /// The end of each topic of a mirror, and whether it is still read-only.
    #[serde(default)]
    mirror_topics: BTreeMap<String, (i64, bool)>,
    /// Whether the metadata has the end of the promoted copy, and the outcome of its transaction.
    #[serde(default)]
    is_promotion_in_metadata: bool,
    /// The responses of the schema registry, by path.
    #[serde(default)]
    registry: BTreeMap<String, serde_json::Value>,
    retained: Option<Retained>,
}

/// The only deleted topic that can be restored.
#[derive(Deserialize)]
struct Retained {
    partition: ExpectedPartition,
    /// The offset of the group `keeper`.
    committed: i64,
}

#[derive(Deserialize)]
struct ExpectedPartition {
    start: i64,
    end: i64,
    records: Vec<Record>,
}

/// Offset, timestamp, key, value, headers.
type Record = (i64, i64, Option<String>, Option<String>, Vec<Header>);
type Header = (String, Option<String>);

/// An offset range that was corrupted on disk and detected as such.
#[derive(Deserialize)]
struct Damaged {
    topic: String,
    first_offset: i64,
    next_offset: i64,
}

/// The writes acknowledged before the broker was killed. Unacknowledged ones may also be present.
#[derive(Deserialize)]
struct Load {
    /// Partition of `load`, offset, value.
    acknowledged: Vec<(i32, i64, String)>,
    /// The offset that group `loaded` committed last.
    committed: i64,
}

fn seen(fixture: &str) -> Expected {
    let file = File::open(format!("tests/fixtures/{fixture}.json")).expect("a fixture");
    serde_json::from_reader(file).expect("a valid fixture description")
}

/// Unpacks the two log directories with their modification times, which identify a cleanly closed
/// log.
fn unpacked(fixture: &str) -> TempDir {
    let directory = tempfile::tempdir().expect("a directory");
    let status = Command::new("tar")
        .args(["--extract", "--gzip", "--file"])
        .arg(format!("tests/fixtures/{fixture}.tar.gz"))
        .arg("--directory")
        .arg(directory.path())
        .status();
    assert!(status.expect("tar is installed").success());
    directory
}

async fn start(directory: &Path) -> BrokerHandle {
    let log_dirs = format!("{0}/a,{0}/b", directory.display());
    // Only the fixtures of format 5 and later have a remote tier.
    let tier = directory.join("tier");
    let has_tier = tier.exists().to_string();
    let config = ServerConfig::embedded(&[
        ("log.dirs", log_dirs.as_str()),
        ("remote.log.storage.system.enable", &has_tier),
        ("milena.tier.directory", &tier.display().to_string()),
        ("log.message.timestamp.after.max.ms", "9223372036854775807"),
        ("milena.registry.enable", "true"),
        ("milena.registry.listener", "127.0.0.1:0"),
        // Groups and transactional ids are as old as the fixture.
        ("offsets.retention.minutes", "2147483647"),
        ("transactional.id.expiration.ms", "2147483647"),
    ]);
    Broker::spawn(config.expect("a configuration"), Environment::system())
        .await
        .expect("open the old data directory")
}

async fn check_contents(broker: &BrokerHandle, seen: &Expected) {
    assert_eq!(broker.cluster_id(), seen.cluster_id);
    check_topics_and_settings(&broker.image(), seen);
    if let Some(user) = &seen.user {
        check_user(&broker.image(), user);
    }
    for (name, expected) in &seen.partitions {
        let partition = handle(broker, name);
        let offsets = partition.offsets().await.expect("get the offsets");
        assert_eq!(
            offsets,
            Offset(expected.start)..Offset(expected.end),
            "{name}"
        );
        let (found, damaged) = read(&partition).await;
        let lost = if name.strip_suffix("-0") == Some(&seen.damaged.topic) {
            seen.damaged.first_offset..seen.damaged.next_offset
        } else {
            0..0
        };
        let expected = expected
            .records
            .iter()
            .filter(|record| !lost.contains(&record.0));
        assert_eq!(
            found.iter().collect::<Vec<_>>(),
            expected.collect::<Vec<_>>(),
            "{name}"
        );
        let lost = (!lost.is_empty()).then_some((Offset(lost.start), Offset(lost.end)));
        assert_eq!(damaged, Vec::from_iter(lost), "{name}");
    }
    for (group, committed) in &seen.groups {
        assert_eq!(
            committed_offset(broker, group, "codecs").await,
            *committed,
            "{group}"
        );
    }
    if let Some(load) = &seen.load {
        check_load(broker, load).await;
    }
    if !seen.transactions.is_empty() {
        assert_eq!(
            transactions(broker, &seen.transactions).await,
            seen.transactions
        );
    }
}

async fn check_share_and_streams_groups(broker: &BrokerHandle, seen: &Expected) {
    let client = broker.client(&[]).expect("a client");
    let admin = client.admin().expect("an admin client");
    for (group, start) in &seen.share_groups {
        let listed = admin.list_share_group_offsets(vec![group.clone()]).await;
        let listed = listed.expect("list the offsets");
        let offsets = listed[group].as_ref().expect("a share group");
        let found = offsets[&TopicPartition::new("trimmed", 0)].start_offset;
        assert_eq!(found, Some(Offset(*start)));
    }
    for (group, subtopology) in &seen.streams_groups {
        let described = admin.describe_streams_groups(vec![group.clone()]).await;
        let described = described.expect("describe the group");
        let found = described[group].as_ref().expect("a streams group");
        assert_eq!(Vec::from_iter(found.subtopologies.keys()), [subtopology]);
    }
}

fn check_user(image: &Image, name: &str) {
    let known = &image.security;
    let passwords: Vec<&str> = known.scram.keys().map(|(user, _)| &**user).collect();
    assert_eq!(passwords, [name]);
    let principals: Vec<&str> = known.acls.iter().map(|acl| &*acl.principal).collect();
    assert_eq!(principals, [format!("User:{name}")]);
    let quotas: Vec<_> = known.quotas.iter().collect();
    let [(entity, values)] = quotas[..] else {
        panic!("one entity has quotas: {quotas:?}");
    };
    assert_eq!(entity.user, Some(QuotaName::Named(name.to_owned())));
    assert_eq!(values["producer_byte_rate"], QuotaValue(1_048_576.0));
}

fn check_topics_and_settings(image: &Image, seen: &Expected) {
    let mut partitions = BTreeSet::new();
    for (_, topic) in &image.topics {
        let settings = image.config(ResourceKind::Topic, &topic.name);
        let settings = settings.map(|settings| (**settings).clone());
        let expected = &seen.configs[&format!("topic {}", topic.name)];
        assert_eq!(settings.unwrap_or_default(), *expected, "{}", topic.name);
        let is_checked_apart = ["load", "transactions", "_schemas"].contains(&&*topic.name)
            || seen.mirror_topics.contains_key(&*topic.name);
        if !topic.is_internal() && !is_checked_apart {
            let all = (0..topic.partitions.len()).map(|index| format!("{}-{index}", topic.name));
            partitions.extend(all);
        }
    }
    let expected: BTreeSet<String> = seen.partitions.keys().cloned().collect();
    assert_eq!(partitions, expected, "and no other topic");
    let broker = image
        .config(ResourceKind::Broker, "1")
        .expect("broker 1 has dynamic settings");
    assert_eq!(**broker, seen.configs["broker 1"]);
}

async fn check_load(broker: &BrokerHandle, load: &Load) {
    let mut found = BTreeSet::new();
    for partition in 0..3 {
        let (records, damaged) = read(&broker.partition("load", partition)).await;
        assert_eq!(damaged, []);
        let values = records
            .into_iter()
            .map(|(offset, _, _, value, _)| (offset, value));
        found.extend(values.map(|(offset, value)| (partition, offset, value.unwrap_or_default())));
    }
    let lost = load
        .acknowledged
        .iter()
        .find(|record| !found.contains(record));
    assert_eq!(lost, None, "of {} records", load.acknowledged.len());
    let (committed, _) = committed_offset(broker, "loaded", "load").await;
    assert!(committed >= load.committed, "{committed}");
}

/// Returns the handle of a partition with a name like `letters-0`.
fn handle(broker: &BrokerHandle, name: &str) -> PartitionHandle {
    let (topic, partition) = name.rsplit_once('-').expect("topic and partition");
    broker.partition(topic, partition.parse().expect("a number"))
}

/// Returns all records of a partition and the corrupt offset ranges.
async fn read(partition: &PartitionHandle) -> (Vec<Record>, Vec<(Offset, Offset)>) {
    let offsets = partition.offsets().await.expect("get the offsets");
    let mut from = offsets.start;
    let mut found = Vec::new();
    let mut damaged = Vec::new();
    while from < offsets.end {
        match partition.read(from, 1 << 20).await {
            Ok(read) => {
                let records = decode_records(&read.bytes).into_iter();
                found.extend(records.filter(|record| record.0 >= from.0));
                from = read.next_offset;
            }
            Err(ReadError::Damaged {
                first_offset,
                next_offset,
                ..
            }) => {
                damaged.push((first_offset, next_offset));
                from = next_offset;
            }
            Err(error) => panic!("{error}"),
        }
    }
    (found, damaged)
}

fn decode_records(bytes: &[u8]) -> Vec<Record> {
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).expect("text");
    let mut found = Vec::new();
    let mut scratch = Scratch::new();
    for batch in batches(bytes) {
        let (header, batch) = batch.expect("a batch");
        let mut reader = records(&header, batch, 1 << 20, &mut scratch).expect("records");
        while let Some(record) = reader.next().expect("a record") {
            let headers = record
                .headers()
                .map(|header| (text(header.key), header.value.map(text)));
            found.push((
                header.base_offset.0 + i64::from(record.offset_delta),
                header.record_timestamp(record.timestamp_delta).0,
                record.key.map(text),
                record.value.map(text),
                headers.collect(),
            ));
        }
    }
    found
}

pub(crate) async fn call<A: Answer>(
    broker: &BrokerHandle,
    version: i16,
    request: &impl Request,
) -> A {
    let request = encode_request(0, version, None, request).expect("a request");
    let mut connection = broker.connect().expect("a connection");
    connection
        .write_all(&request)
        .await
        .expect("write the request");
    let mut frame = vec![0; connection.read_u32().await.expect("read the response size") as usize];
    connection
        .read_exact(&mut frame)
        .await
        .expect("read the response");
    let (_, response) = decode_response(frame.into(), version).expect("decode the response");
    response
}

/// Returns the current state of each transactional id.
async fn transactions(
    broker: &BrokerHandle,
    ids: &BTreeMap<String, String>,
) -> BTreeMap<String, String> {
    let request = message!(DescribeTransactionsRequest {
        transactional_ids: ids.keys().map(|id| id.as_str().into()).collect(),
    });
    let response: DescribeTransactionsResponse = call(broker, 0, &request).await;
    let shown = response.transaction_states.into_iter().map(|state| {
        (
            state.transactional_id.to_string(),
            state.transaction_state.to_string(),
        )
    });
    shown.collect()
}

/// Returns a group's committed offset and metadata for partition 0 of a topic.
async fn committed_offset(broker: &BrokerHandle, group: &str, topic: &str) -> (i64, String) {
    let group = message!(OffsetFetchRequestGroup {
        group_id: group.into(),
        topics: None,
    });
    let request = message!(OffsetFetchRequest {
        groups: vec![group]
    });
    let response: OffsetFetchResponse = call(broker, 8, &request).await;
    let found = response.groups[0]
        .topics
        .iter()
        .find(|found| *found.name == *topic);
    let found = &found.expect("a committed offset").partitions[0];
    // librdkafka terminates the metadata with a NUL byte.
    let metadata = found.metadata.as_deref().unwrap_or_default();
    let metadata = metadata.trim_end_matches('\0');
    (found.committed_offset, metadata.to_owned())
}

/// Checks that the producer state was recovered: a retry of each partition's last batch is
/// deduplicated, and a batch with a sequence gap is rejected. `restored` has had another name, under
/// which its producer has counted its sequences.
async fn check_producer_state(broker: &BrokerHandle, seen: &Expected) {
    for (name, expected) in seen
        .partitions
        .iter()
        .filter(|(name, _)| *name != "restored-0")
    {
        let Some((last, ..)) = expected.records.last() else {
            continue;
        };
        let partition = handle(broker, name);
        let stored = partition
            .read(Offset(*last), 1 << 20)
            .await
            .expect("the last batch");
        let header = BatchHeader::parse(&stored.bytes).expect("a header");
        // Reset the base offset to 0, as the producer sent it.
        let again = [&[0; 8], &stored.bytes[8..]].concat();
        let offset = partition
            .append(Bytes::from(again))
            .await
            .expect("the retry is deduplicated");
        assert_eq!(offset, Offset(*last), "{name}");

        let id = header.producer_id;
        let epoch = header.producer_epoch;
        let mut gap = BatchBuilder::new().producer(id, epoch, header.last_sequence() + 2);
        gap.append(Timestamp(expected.records[0].1), Some(b"k"), None, &[]);
        let refused = partition.append(gap.build().expect("a batch")).await;
        assert!(
            matches!(refused, Err(AppendError::Sequence(_))),
            "{name}: {refused:?}"
        );
    }
}

/// The fixture's highest id follows the listed ones, and is hard-deleted. The new schema is deleted
/// again for the next start.
async fn check_registry(broker: &BrokerHandle, seen: &Expected) {
    let address = broker.registry_address().expect("a registry");
    let call = async |line: &str, body: &str| {
        let mut stream = tokio::net::TcpStream::connect(address)
            .await
            .expect("connect");
        let request = format!(
            "{line} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(request.as_bytes()).await.expect("write");
        let mut response = String::new();
        stream.read_to_string(&mut response).await.expect("read");
        let (_, body) = response.split_once("\r\n\r\n").expect("a body");
        serde_json::from_str::<serde_json::Value>(body).expect("JSON")
    };
    for (path, expected) in &seen.registry {
        assert_eq!(call(&format!("GET {path}"), "").await, *expected);
    }
    let registered = call("POST /subjects/new/versions", r#"{"schema":"\"bytes\""}"#).await;
    let listed = seen.registry["/schemas?deleted=true"]
        .as_array()
        .expect("a list");
    let highest = listed
        .iter()
        .filter_map(|it| it["id"].as_i64())
        .max()
        .expect("a schema")
        + 1;
    // Ids that the fixture has skipped are not skipped again.
    let id = registered["id"].as_i64().expect("an id");
    assert!((highest + 1..=highest + 2).contains(&id), "{registered}");
    call("DELETE /subjects/new", "").await;
    call("DELETE /subjects/new?permanent=true", "").await;
}

/// Opens a fixture twice: as the old broker left it, and as the current one did.
async fn opens(fixture: &str) {
    let directory = unpacked(fixture);
    let seen = seen(fixture);
    for _ in 0..2 {
        let broker = start(directory.path()).await;
        check_contents(&broker, &seen).await;
        check_producer_state(&broker, &seen).await;
        check_share_and_streams_groups(&broker, &seen).await;
        if !seen.registry.is_empty() {
            check_registry(&broker, &seen).await;
        }
        let is_in_maintenance = broker.image().operations.is_in_maintenance(BrokerId(1));
        assert_eq!(is_in_maintenance, seen.is_in_maintenance);
        let is_held = milena::metadata::deletion_hold::stored(&broker.image());
        assert_eq!(is_held == Some(true), seen.is_deletion_held);
        let image = broker.image();
        for (name, expected) in &seen.mirror_topics {
            let offsets = broker.partition(name, 0).offsets().await.expect("offsets");
            let is_mirrored = image.is_mirrored(&image.topic(name).expect("the topic").id);
            assert_eq!((offsets.end.0, is_mirrored), *expected, "{name}");
        }
        if seen.is_promotion_in_metadata {
            let promoted = image.topic("promoted").expect("the topic");
            let boundary = image.copy_boundary(&promoted.id, &promoted.partitions[0]);
            assert!(boundary.is_some());
            assert!(image.mirrors.outcomes[0].committed_epoch.is_some());
        }
        let groups = image
            .security
            .members
            .groups_of(&milena::security::Principal::user("alice"));
        assert_eq!(
            *groups,
            seen.groups_of_alice.iter().map(String::as_str).collect()
        );
        broker.stop().await.expect("stop the broker");
    }
    if let Some(retained) = &seen.retained {
        let broker = start(directory.path()).await;
        check_restoration(&broker, retained).await;
        broker.stop().await.expect("stop the broker");
    }
}

async fn check_restoration(broker: &BrokerHandle, expected: &Retained) {
    let client = broker.client(&[]).expect("a client");
    let admin = client.admin().expect("an admin client");
    let deleted = admin
        .list_deleted_topics(None)
        .await
        .expect("list the topics");
    assert_eq!(deleted.len(), 1);
    let undeletion = Undeletion {
        validate_only: false,
        id: deleted[0].id,
        name: "back".to_owned(),
        configs: Vec::new(),
    };
    admin
        .undelete_topic(undeletion)
        .await
        .expect("restore the topic");
    let partition = broker.partition("back", 0);
    until("the partition has a leader", async || {
        partition.offsets().await.is_ok()
    })
    .await;
    let offsets = partition.offsets().await.expect("get the offsets");
    assert_eq!(
        offsets,
        Offset(expected.partition.start)..Offset(expected.partition.end)
    );
    assert_eq!(read(&partition).await.0, expected.partition.records);
    assert_eq!(
        committed_offset(broker, "keeper", "back").await.0,
        expected.committed
    );
}

/// One release per storage format, as listed in ARCHITECTURE.md.
const RELEASES: [&str; 17] = [
    "ec3d493", "9bd3411", "7509321", "be1a398", "8612658", "2498a96", "368baf9e", "63124b84",
    "da9debe5", "4069a0a6", "c9b4ddf4", "64fa2d5b", "a6970c7d", "8d47b700", "8cddd609", "66bbeac1",
    "eddc2c32",
];

#[tokio::test]
async fn data_of_cleanly_stopped_releases_is_readable_across_two_restarts() {
    for release in RELEASES {
        opens(&format!("{release}-stopped")).await;
    }
}

#[tokio::test]
async fn data_of_killed_releases_is_readable_across_two_restarts() {
    for release in RELEASES {
        opens(&format!("{release}-killed")).await;
    }
}
