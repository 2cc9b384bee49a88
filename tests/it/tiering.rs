//! Tests the write side of tiered storage on embedded brokers that share a directory store: copying,
//! retention, new replicas, leader changes and a store that is full.

use std::cell::RefCell;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use milena::broker::{BrokerHandle, EmbeddedCluster, Environment, PartitionHandle};
use milena::client::{Admin, AlterConfigOp, ConfigResource, ConfigResourceType, NewTopic};
use milena::metadata::PartitionImage;
use milena::model::{
    BrokerId, Offset, ProducerEpoch, ProducerId, RemoteLog, Timestamp, TopicPartition,
};
use milena::record::BatchBuilder;
use milena::storage::disk::{Disk, FaultyDisk, MemoryDisk, MountedDisk};

use crate::binary::until;

const TOPIC: &str = "tiered";
const LOG_DIRS: [&str; 2] = ["/data", "/spare"];
const BROKER_SETTINGS: &[(&str, &str)] = &[
    ("log.dirs", "/data,/spare"),
    ("milena.data.threads", "1"),
    ("remote.log.storage.system.enable", "true"),
    ("milena.tier.directory", "/bucket/tier"),
    ("remote.log.manager.task.interval.ms", "50"),
    ("milena.tier.delete.delay.ms", "0"),
    ("log.retention.check.interval.ms", "50"),
    ("broker.heartbeat.interval.ms", "100"),
    ("broker.session.timeout.ms", "3000"),
    ("replica.fetch.backoff.ms", "50"),
    ("auto.leader.rebalance.enable", "false"),
    ("min.insync.replicas", "1"),
];
const TOPIC_SETTINGS: &[(&str, &str)] = &[
    ("remote.storage.enable", "true"),
    ("retention.ms", "-1"),
    ("local.retention.bytes", "1"),
    ("file.delete.delay.ms", "50"),
    ("unclean.leader.election.enable", "true"),
    // The timestamps are an hour apart, so a segment has ten records.
    ("segment.ms", "32400000"),
];
/// A time in the future, so that producers do not expire.
const FIRST_TIMESTAMP: i64 = 4_000_000_000_000;

struct Fixture {
    cluster: EmbeddedCluster,
    disks: Vec<MemoryDisk>,
    bucket: FaultyDisk,
}

/// Returns a batch with the record for `offset`, from a producer that writes only this batch.
fn batch(offset: i64) -> Bytes {
    let mut builder = BatchBuilder::new().producer(ProducerId(offset), ProducerEpoch(0), 0);
    let value = format!("record {offset}");
    let timestamp = Timestamp(FIRST_TIMESTAMP + offset * 3_600_000);
    builder.append(timestamp, None, Some(value.as_bytes()), &[]);
    builder.build().expect("a batch")
}

fn files_below(disk: &dyn Disk, directory: &Path) -> Vec<String> {
    let entries = disk.list(directory).unwrap_or_default().into_iter();
    entries
        .flat_map(|entry| {
            let path = directory.join(entry.name);
            if entry.is_directory {
                files_below(disk, &path)
            } else {
                vec![path.display().to_string()]
            }
        })
        .collect()
}

impl Fixture {
    async fn start(brokers: usize, replicas: i16) -> Fixture {
        let bucket = FaultyDisk::new(Arc::new(MemoryDisk::volatile()));
        let disks = RefCell::new(Vec::new());
        let environment = || {
            let disk = MemoryDisk::volatile();
            disks.borrow_mut().push(disk.clone());
            Environment {
                disk: Arc::new(MountedDisk::new(vec![
                    ("/", Arc::new(disk)),
                    ("/bucket", Arc::new(bucket.clone())),
                ])),
                ..Environment::system()
            }
        };
        let future_timestamps = [("log.message.timestamp.after.max.ms", "9223372036854775807")];
        let settings = [BROKER_SETTINGS, &future_timestamps].concat();
        let cluster = EmbeddedCluster::spawn(brokers, &settings, environment).await;
        let fixture = Fixture {
            cluster: cluster.expect("start the cluster"),
            disks: disks.into_inner(),
            bucket,
        };
        let topic = NewTopic::new(TOPIC)
            .partitions(1)
            .replication_factor(replicas);
        let topic = TOPIC_SETTINGS
            .iter()
            .fold(topic, |topic, (key, value)| topic.config(*key, *value));
        let admin = fixture.admin();
        admin.create_topic(topic).await.expect("create the topic");
        until("all brokers know the topic", async || {
            let mut brokers = fixture.cluster.running();
            brokers.all(|broker| broker.image().topic(TOPIC).is_some())
        })
        .await;
        fixture
    }

    fn any(&self) -> &BrokerHandle {
        self.cluster.running().next().expect("a running broker")
    }

    fn admin(&self) -> Admin {
        let client = self.any().client(&[]).expect("a client");
        client.admin().expect("an admin client")
    }

    fn partition(&self) -> PartitionImage {
        let images = self.cluster.running().map(BrokerHandle::image);
        let newest = images
            .max_by_key(|image| image.version)
            .expect("a running broker");
        newest.topic(TOPIC).expect("the topic").partitions[0].clone()
    }

    fn remote(&self) -> RemoteLog {
        self.partition().remote().copied().unwrap_or_default()
    }

    /// Waits until the leader serves requests.
    async fn leader(&self) -> PartitionHandle {
        let mut found = None;
        until("the partition has a leader", async || {
            let leader = self.cluster.broker(self.partition().leader.0);
            found = leader.map(|leader| leader.partition(TOPIC, 0));
            match &found {
                Some(leader) => leader.offsets().await.is_ok(),
                None => false,
            }
        })
        .await;
        found.expect("a leader")
    }

    async fn write(&self, offsets: Range<i64>) {
        let leader = self.leader().await;
        for offset in offsets {
            assert_eq!(
                leader.append(batch(offset)).await.expect("append"),
                Offset(offset)
            );
        }
    }

    /// Checks that the log has exactly these records.
    async fn check_log(&self, offsets: Range<i64>) {
        let leader = self.leader().await;
        let expected = Offset(offsets.start)..Offset(offsets.end);
        until(&format!("the log has {offsets:?}"), async || {
            leader.offsets().await.is_ok_and(|found| found == expected)
        })
        .await;
        let mut next = offsets.start;
        while next < offsets.end {
            let fetched = leader.read(Offset(next), 1 << 20).await.expect("read");
            for record in fetched.records().expect("valid records") {
                assert_eq!(record.offset, Offset(next));
                assert_eq!(record.value.expect("a value"), format!("record {next}"));
                next += 1;
            }
        }
    }

    /// Returns the base offset of a broker's first segment.
    fn local_start(&self, broker: BrokerId) -> Option<i64> {
        let disk = &self.disks[usize::try_from(broker.0 - 1).expect("a broker id")];
        LOG_DIRS
            .iter()
            .map(|parent| format!("{parent}/broker-{broker}/{TOPIC}-0"))
            .flat_map(|directory| disk.list(Path::new(&directory)).unwrap_or_default())
            .filter_map(|entry| entry.name.strip_suffix(".log")?.parse().ok())
            .min()
    }

    async fn until_local_start(&self, broker: BrokerId, offset: i64) {
        let what = format!("broker {broker} has deleted its segments below {offset}");
        until(&what, async || self.local_start(broker) >= Some(offset)).await;
    }

    /// Returns the number of segments in the store.
    fn stored_segments(&self) -> u64 {
        let files = files_below(&self.bucket, Path::new("/bucket"));
        files.iter().filter(|name| name.ends_with(".meta")).count() as u64
    }

    async fn alter(&self, configs: &[(&str, &str)]) {
        let configs: Vec<_> = configs
            .iter()
            .map(|(key, value)| (*key, Some(*value)))
            .collect();
        self.any()
            .alter_topic(TOPIC, &configs)
            .await
            .expect("alter the topic");
    }

    async fn set_copy_rate(&self, operation: AlterConfigOp) {
        let admin = self.admin();
        let key = "remote.log.manager.copy.max.bytes.per.second".to_owned();
        let all_brokers = ConfigResource::new(ConfigResourceType::Broker, "");
        let changes = [(all_brokers, [(key, operation)].into())].into();
        let results = admin.incremental_alter_configs(changes, false).await;
        assert!(results.expect("a response").values().all(Result::is_ok));
    }

    async fn reassign(&self, replicas: &[BrokerId]) {
        let admin = self.admin();
        let target = [(TopicPartition::new(TOPIC, 0), Some(replicas.to_vec()))];
        let results = admin
            .alter_partition_reassignments(target.into(), true)
            .await;
        assert!(results.expect("a response").values().all(Result::is_ok));
        until("the reassignment ends", async || {
            let partition = self.partition();
            *partition.replicas == *replicas && partition.isr.len() == replicas.len()
        })
        .await;
    }
}

#[tokio::test]
async fn a_new_replica_copies_only_the_tail_and_serves_the_whole_log() {
    let fixture = Fixture::start(3, 2).await;
    let replicas = fixture.partition().replicas;
    fixture.write(0..105).await;
    for replica in replicas.iter() {
        fixture.until_local_start(*replica, 100).await;
    }
    fixture.check_log(0..105).await;

    let new = (1..=3)
        .map(BrokerId)
        .find(|id| !replicas.contains(id))
        .unwrap();
    // Without local deletion, the new replica's first segment shows where it started.
    fixture.alter(&[("local.retention.bytes", "-1")]).await;
    fixture.reassign(&[new]).await;
    assert_eq!(fixture.local_start(new), Some(100));
    fixture.check_log(0..105).await;
    let retry = fixture.leader().await.append(batch(7)).await;
    assert_eq!(
        retry.unwrap(),
        Offset(7),
        "the producer state came from the tier"
    );
    fixture.write(105..125).await;
    until("the new leader copies", async || {
        fixture.remote().end == Offset(120)
    })
    .await;
    fixture.cluster.stop().await.unwrap();
}

#[tokio::test]
async fn leaders_that_are_killed_while_they_copy_lose_nothing() {
    let mut fixture = Fixture::start(3, 3).await;
    for round in 0..2 {
        fixture.write(round * 55..(round + 1) * 55).await;
        let leader = fixture.partition().leader;
        fixture.cluster.kill_broker(leader.0).await;
        fixture.check_log(0..(round + 1) * 55).await;
        fixture.cluster.start_broker(leader.0).await.unwrap();
        until("the ISR is complete", async || {
            fixture.partition().isr.len() == 3
        })
        .await;
    }
    fixture.write(110..125).await;
    for broker in 1..=3 {
        fixture.until_local_start(BrokerId(broker), 110).await;
    }
    fixture.check_log(0..125).await;
    until("abandoned uploads are deleted", async || {
        fixture.stored_segments() == fixture.remote().segments
    })
    .await;
    fixture.cluster.stop().await.unwrap();
}

#[tokio::test]
async fn an_unclean_leader_continues_at_the_end_of_the_tier() {
    let mut fixture = Fixture::start(3, 2).await;
    fixture.write(0..5).await;
    let PartitionImage {
        leader, replicas, ..
    } = fixture.partition();
    let follower = *replicas.iter().find(|id| **id != leader).unwrap();
    fixture.cluster.stop_broker(follower.0).await.unwrap();
    fixture.write(5..55).await;
    until("the closed segments are copied", async || {
        fixture.remote().end == Offset(50)
    })
    .await;

    fixture.cluster.kill_broker(leader.0).await;
    fixture.cluster.start_broker(follower.0).await.unwrap();
    fixture.check_log(0..50).await;
    fixture.write(50..75).await;

    fixture.cluster.start_broker(leader.0).await.unwrap();
    until("the old leader follows", async || {
        fixture.partition().isr.len() == 2
    })
    .await;
    fixture.reassign(&[leader]).await;
    fixture.check_log(0..75).await;
    fixture.cluster.stop().await.unwrap();
}

#[tokio::test]
async fn deleted_records_and_deleted_topics_leave_the_store() {
    let fixture = Fixture::start(3, 3).await;
    fixture.write(0..105).await;
    fixture
        .until_local_start(fixture.partition().leader, 100)
        .await;

    let admin = fixture.admin();
    let name = TopicPartition::new(TOPIC, 0);
    let deleted = admin
        .delete_records([(name.clone(), Offset(25))].into())
        .await;
    assert_eq!(deleted.unwrap().remove(&name).unwrap().unwrap(), Offset(25));
    fixture.check_log(25..105).await;
    until("two segments are deleted", async || {
        fixture.stored_segments() == 8
    })
    .await;

    let three_segments = (30 * batch(99).len()).to_string();
    fixture.alter(&[("retention.bytes", &three_segments)]).await;
    until("five more are deleted", async || {
        fixture.stored_segments() == 3
    })
    .await;
    fixture.check_log(70..105).await;

    let id = fixture.any().image().topic(TOPIC).unwrap().id;
    fixture.any().delete_topic(TOPIC).await.unwrap();
    until("all brokers retain the topic", async || {
        fixture
            .cluster
            .running()
            .all(|broker| broker.image().deleted.get(&id).is_some())
    })
    .await;
    assert!(fixture.any().image().remote_deletions.is_empty());
    assert_eq!(fixture.stored_segments(), 3);
    admin.purge_topic(id).await.unwrap();
    until("the topic is purged", async || {
        fixture.any().image().deleted.get(&id).is_none()
    })
    .await;
    until("the deletion is complete", async || {
        fixture.any().image().remote_deletions.is_empty()
    })
    .await;
    let files = files_below(&fixture.bucket, Path::new("/bucket"));
    assert!(
        !files.iter().any(|name| name.contains(&id.to_string())),
        "{files:?}"
    );
    fixture.cluster.stop().await.unwrap();
}

#[tokio::test]
async fn a_full_store_blocks_only_local_deletion() {
    let mut fixture = Fixture::start(1, 1).await;
    let broker = BrokerId(1);
    fixture.write(0..25).await;
    fixture.until_local_start(broker, 20).await;

    fixture.bucket.limit_space(Some(0));
    fixture.write(25..105).await;
    fixture.check_log(0..105).await;
    let five_segments = (50 * batch(99).len()).to_string();
    fixture.alter(&[("retention.bytes", &five_segments)]).await;
    fixture.until_local_start(broker, 50).await;
    assert_eq!(fixture.local_start(broker), Some(50));
    assert_eq!(fixture.remote().end, Offset(20));
    fixture.check_log(50..105).await;

    fixture.bucket.repair();
    fixture.until_local_start(broker, 100).await;
    fixture.cluster.kill_broker(1).await;
    fixture.cluster.start_broker(1).await.unwrap();
    fixture.check_log(50..105).await;
    fixture.cluster.stop().await.unwrap();
}

#[tokio::test]
async fn disabling_deletes_the_tier_and_enabling_starts_a_new_one() {
    let fixture = Fixture::start(1, 1).await;
    fixture.write(0..35).await;
    fixture.until_local_start(BrokerId(1), 30).await;
    let disable = [
        ("remote.storage.enable", "false"),
        ("remote.log.delete.on.disable", "true"),
    ];
    fixture.alter(&disable).await;
    until("the store is empty", async || {
        fixture.stored_segments() == 0
    })
    .await;
    fixture.write(35..65).await;
    fixture.check_log(30..65).await;

    fixture.alter(&[("remote.storage.enable", "true")]).await;
    fixture.until_local_start(BrokerId(1), 60).await;
    fixture.check_log(30..65).await;
    fixture.cluster.stop().await.unwrap();
}

#[tokio::test]
async fn an_unclean_leader_discards_records_that_contradict_the_tier() {
    let mut fixture = Fixture::start(3, 2).await;
    let PartitionImage {
        leader: first,
        replicas,
        ..
    } = fixture.partition();
    let second = *replicas.iter().find(|id| **id != first).unwrap();
    fixture.write(0..5).await;
    let freeze = [
        ("remote.log.copy.disable", "true"),
        ("local.retention.bytes", "-2"),
    ];
    fixture.alter(&freeze).await;
    fixture.cluster.stop_broker(second.0).await.unwrap();
    let leader = fixture.leader().await;
    for other in 1005..1075 {
        leader.append(batch(other)).await.unwrap();
    }

    fixture.cluster.kill_broker(first.0).await;
    fixture.cluster.start_broker(second.0).await.unwrap();
    fixture.write(5..55).await;
    fixture.alter(&[("remote.log.copy.disable", "false")]).await;
    until("the closed segments are copied", async || {
        fixture.remote().end == Offset(50)
    })
    .await;

    fixture.cluster.kill_broker(second.0).await;
    fixture.cluster.start_broker(first.0).await.unwrap();
    fixture.check_log(0..50).await;
    fixture.write(50..55).await;
    fixture.cluster.stop().await.unwrap();
}

#[tokio::test]
async fn a_throttled_copy_survives_a_move_to_another_log_directory() {
    let fixture = Fixture::start(1, 1).await;
    let broker = BrokerId(1);
    // The first segment uses up the rate for several minutes.
    fixture
        .set_copy_rate(AlterConfigOp::Set("1".to_owned()))
        .await;
    fixture.write(0..55).await;
    fixture.until_local_start(broker, 10).await;

    let admin = fixture.admin();
    for parent in LOG_DIRS {
        let target = format!("{parent}/broker-1");
        let moves = [((broker, TopicPartition::new(TOPIC, 0)), target.clone())];
        let results = admin.alter_replica_log_dirs(moves.into()).await;
        assert!(results.unwrap().values().all(Result::is_ok));
        let directory = Path::new(&target).join(format!("{TOPIC}-0"));
        until("the log has moved", async || {
            fixture.disks[0].exists(&directory).unwrap()
        })
        .await;
    }
    fixture.check_log(0..55).await;
    assert_eq!(
        (fixture.remote().end, fixture.local_start(broker)),
        (Offset(10), Some(10))
    );

    fixture.set_copy_rate(AlterConfigOp::Delete).await;
    fixture.until_local_start(broker, 50).await;
    fixture.check_log(0..55).await;
    fixture.cluster.stop().await.unwrap();
}
