//! Restores a broker that has lost its log directory from a directory store.

use std::collections::BTreeMap;
use std::time::Duration;

use super::*;
use milena_client::OffsetAndMetadata;
use milena_config::registry::ID_MIN;
use milena_metadata::ResourceKind;
use milena_security::{QuotaEntity, QuotaName, QuotaValue};
use milena_server::broker::{Broker, ProducerRecord};
use milena_wire::model::{Offset, TopicPartition};

const RECORDS: i64 = 9;
const TIERED: &[(&str, &str)] = &[
    ("remote.storage.enable", "true"),
    ("segment.bytes", "1048576"),
    ("retention.ms", "123456789"),
];

fn config(root: &Path, log_dir: &str) -> ServerConfig {
    let path = |name: &str| root.join(name).display().to_string();
    ServerConfig::embedded(&[
        ("log.dirs", &path(log_dir)),
        ("remote.log.storage.system.enable", "true"),
        ("milena.tier.directory", &path("tier")),
        ("milena.tier.backup.interval.ms", "50"),
        ("milena.tier.snapshot.interval.ms", "50"),
        ("remote.log.manager.task.interval.ms", "20"),
        ("offsets.topic.num.partitions", "2"),
        ("share.coordinator.state.topic.num.partitions", "2"),
        ("log.initial.task.delay.ms", "3600000"),
        ("log.retention.check.interval.ms", "3600000"),
    ])
    .unwrap()
}

/// Returns a value so large that each record gets its own segment.
fn value(offset: i64) -> String {
    offset.to_string().repeat(600_000)
}

async fn eventually<T>(mut attempt: impl AsyncFnMut() -> Option<T>) -> T {
    for _ in 0..3000 {
        if let Some(result) = attempt().await {
            return result;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    panic!("the condition was never met");
}

/// Runs a broker until all of its closed segments and its group offsets are in the store.
async fn fill_store(root: &Path) {
    let broker = Broker::spawn(config(root, "old"), Environment::system());
    let broker = broker.await.unwrap();
    broker.create_topic("cold", 2, TIERED).await.unwrap();
    let compacted = [("cleanup.policy", "compact")];
    broker.create_topic("table", 1, &compacted).await.unwrap();
    let cold = broker.partition("cold", 0);
    for offset in 0..RECORDS {
        cold.send(ProducerRecord::new(value(offset))).await.unwrap();
    }
    let admin = broker.client(&[]).unwrap().admin().unwrap();
    for (group, offset) in [("behind", 3), ("ahead", RECORDS)] {
        let offset = OffsetAndMetadata::new(Offset(offset), "note");
        let offsets = BTreeMap::from([(TopicPartition::new("cold", 0), offset)]);
        let committed = admin.alter_consumer_group_offsets(group, offsets).await;
        assert!(committed.unwrap().values().all(Result::is_ok));
    }
    let offsets = BTreeMap::from([(TopicPartition::new("cold", 0), Offset(2))]);
    let altered = admin.alter_share_group_offsets("queue", offsets).await;
    assert!(altered.unwrap().values().all(Result::is_ok));
    let bucket = Bucket::open(config(root, "new")).unwrap();
    eventually(async || {
        let contents = Contents::read(&bucket.tier).await.ok()?;
        let end = contents.topics.first()?.offsets(0).end;
        (end.0 == RECORDS - 1 && contents.topics.len() == 2 && contents.groups.len() == 3)
            .then_some(())
    })
    .await;
    broker.stop().await.unwrap();
}

#[actix::test]
async fn restored_cluster_has_topics_records_and_offsets_and_fences_the_old_one() {
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    fill_store(root).await;

    let occupied = Bucket::open(config(root, "old")).unwrap();
    let contents = Contents::read(&occupied.tier).await.unwrap();
    let refused = occupied.restore(&contents).await;
    assert!(matches!(refused, Err(RestoreError::NotEmpty(_))));
    let owner = occupied.tier.owner().await.unwrap();
    assert_eq!(owner.as_ref(), Some(&contents.backup.cluster_id));
    assert!(root.join("old/meta.properties").exists());

    let bucket = Bucket::open(config(root, "new")).unwrap();
    bucket.restore(&contents).await.unwrap();
    let broker = Broker::spawn(config(root, "new"), Environment::system());
    let broker = broker.await.unwrap();
    let owner = bucket.tier.owner().await.unwrap();
    assert_eq!(owner.as_deref(), Some(broker.cluster_id()));
    assert_ne!(broker.cluster_id(), contents.backup.cluster_id);

    let described = broker.describe_topic("cold").await.unwrap();
    assert_eq!(described.partitions.len(), 2);
    assert_eq!(described.config("retention.ms"), Some("123456789"));
    let described = broker.describe_topic("table").await.unwrap();
    assert_eq!(described.config("cleanup.policy"), Some("compact"));

    // The last record was in the active segment, so its offset is used again.
    let cold = broker.partition("cold", 0);
    let end = Offset(RECORDS - 1);
    eventually(async || cold.offsets().await.ok().filter(|it| it.end == end)).await;
    cold.send(ProducerRecord::new(value(end.0))).await.unwrap();
    let mut stream = cold.stream(Offset::ZERO);
    for offset in 0..RECORDS {
        let record = stream.next().await.unwrap().unwrap();
        assert_eq!(record.offset, Offset(offset));
        assert!(record.value == Some(value(offset).into()));
    }

    let admin = broker.client(&[]).unwrap().admin().unwrap();
    for (group, offset) in [("behind", Offset(3)), ("ahead", end)] {
        let offsets = admin.list_consumer_group_offsets(vec![group.to_owned()]);
        let offsets = offsets.await.unwrap().remove(group).unwrap().unwrap();
        let committed = &offsets[&TopicPartition::new("cold", 0)];
        assert_eq!((committed.offset, &*committed.metadata), (offset, "note"));
    }
    let offsets = admin.list_share_group_offsets(vec!["queue".to_owned()]);
    let offsets = offsets.await.unwrap().remove("queue").unwrap().unwrap();
    let restored = offsets[&TopicPartition::new("cold", 0)];
    assert_eq!(
        (restored.start_offset, restored.lag),
        (Some(Offset(2)), Some(RECORDS - 2))
    );
    let image = broker.image();
    let share_state = image.topic("__share_group_state").unwrap();
    assert_eq!(share_state.partitions.len(), 2);
    broker.stop().await.unwrap();
}

#[actix::test]
async fn expired_records_are_restored_and_kept_until_the_first_retention_check() {
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    fill_store(root).await;
    let bucket = Bucket::open(config(root, "new")).unwrap();
    let mut contents = Contents::read(&bucket.tier).await.unwrap();
    let configs = &mut contents.topics[0].topic.configs;
    configs.insert("retention.ms".to_owned(), "1".to_owned());
    bucket.restore(&contents).await.unwrap();

    let broker = Broker::spawn(config(root, "new"), Environment::system());
    let broker = broker.await.unwrap();
    let cold = broker.partition("cold", 0);
    let end = Offset(RECORDS - 1);
    eventually(async || cold.offsets().await.ok().filter(|it| it.end == end)).await;
    let first = cold.stream(Offset::ZERO).next().await.unwrap().unwrap();
    assert_eq!(first.offset, Offset::ZERO);
    broker.stop().await.unwrap();
}

#[actix::test]
async fn partition_that_lost_its_manifests_is_restored_from_its_segments() {
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    fill_store(root).await;
    let bucket = Bucket::open(config(root, "new")).unwrap();
    let contents = Contents::read(&bucket.tier).await.unwrap();
    let id = contents.topics[0].topic.id;
    fs::remove_dir_all(root.join(format!("tier/topics/{id}/0/manifests"))).unwrap();
    let contents = Contents::read(&bucket.tier).await.unwrap();
    bucket.restore(&contents).await.unwrap();

    let broker = Broker::spawn(config(root, "new"), Environment::system());
    let broker = broker.await.unwrap();
    let cold = broker.partition("cold", 0);
    let end = Offset(RECORDS - 1);
    eventually(async || cold.offsets().await.ok().filter(|it| it.end == end)).await;
    let mut stream = cold.stream(Offset::ZERO);
    for offset in 0..end.0 {
        let record = stream.next().await.unwrap().unwrap();
        assert!(record.value == Some(value(offset).into()));
    }
    broker.stop().await.unwrap();
}

#[actix::test]
async fn store_of_a_running_cluster_is_not_taken_over() {
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    let broker = Broker::spawn(config(root, "old"), Environment::system());
    let broker = broker.await.unwrap();
    let bucket = Bucket::open(config(root, "new")).unwrap();
    let contents = eventually(async || Contents::read(&bucket.tier).await.ok()).await;
    eventually(async || {
        let newer = Contents::read(&bucket.tier).await.ok()?;
        (newer.backup.time_ms != contents.backup.time_ms).then_some(())
    })
    .await;
    let refused = bucket.restore(&contents).await;
    assert!(matches!(refused, Err(RestoreError::StillRunning(_))));
    let owner = bucket.tier.owner().await.unwrap();
    assert_eq!(owner.as_deref(), Some(broker.cluster_id()));
    assert_eq!(entries(&root.join("new")).unwrap(), []);
    broker.stop().await.unwrap();
}

#[actix::test]
async fn store_without_a_backup_is_not_restored_or_created() {
    let root = tempfile::tempdir().unwrap();
    let bucket = Bucket::open(config(root.path(), "new")).unwrap();
    let missing = Contents::read(&bucket.tier).await.err().unwrap();
    assert!(missing.to_string().contains("does not exist"), "{missing}");
    fs::create_dir(root.path().join("tier")).unwrap();
    let empty = Contents::read(&bucket.tier).await;
    assert!(matches!(empty, Err(RestoreError::NoBackup(_))));
    assert_eq!(entries(&root.path().join("tier")).unwrap(), []);
}

#[actix::test]
async fn empty_cluster_with_the_old_id_does_not_replace_the_backup() {
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    fill_store(root).await;
    let bucket = Bucket::open(config(root, "new")).unwrap();
    let before = Contents::read(&bucket.tier).await.unwrap().backup;
    let properties = MetaProperties {
        cluster_id: before.cluster_id.clone(),
        node_id: config(root, "new").node.id,
        directory_id: None,
    };
    fs::create_dir_all(root.join("new").join(QUORUM_DIRECTORY)).unwrap();
    write_meta_properties(&SystemDisk, &root.join("new"), &properties).unwrap();
    let broker = Broker::spawn(config(root, "new"), Environment::system());
    let broker = broker.await.unwrap();
    assert_eq!(broker.cluster_id(), before.cluster_id);
    // The broker attempts a backup every 50 ms.
    tokio::time::sleep(Duration::from_millis(500)).await;
    broker.stop().await.unwrap();
    let after = Contents::read(&bucket.tier).await.unwrap();
    assert_eq!(after.backup.time_ms, before.time_ms);
    assert_eq!((after.topics.len(), after.groups.len()), (2, 3));
}

/// Fills `table` with committed, aborted and open transactions. Returns when its snapshot ends at
/// the open one, which a committed one overlaps.
async fn fill_table(root: &Path) -> Contents {
    let broker = Broker::spawn(config(root, "old"), Environment::system());
    let broker = broker.await.unwrap();
    let compacted = [("cleanup.policy", "compact")];
    broker.create_topic("table", 1, &compacted).await.unwrap();
    let client = broker.client(&[]).unwrap();
    let mut producers = Vec::new();
    for (name, is_aborted) in [("aborted", true), ("committed", false), ("open", false)] {
        let producer = client.producer(&[("transactional.id", name)]).unwrap();
        producer.init_transactions().await.unwrap();
        producer.begin_transaction().unwrap();
        let record = ProducerRecord::new(name).key("key");
        producer.send("table", record).await.unwrap();
        if is_aborted {
            producer.abort_transaction().await.unwrap();
            let table = broker.partition("table", 0);
            eventually(async || table.offsets().await.ok().filter(|it| it.end.0 == 2)).await;
        }
        producers.push(producer);
    }
    producers[1].commit_transaction().await.unwrap();
    let bucket = Bucket::open(config(root, "new")).unwrap();
    eventually(async || {
        let contents = Contents::read(&bucket.tier).await.ok()?;
        (contents.topics.first()?.offsets(0).end == Offset(3)).then_some(())
    })
    .await;
    broker.stop().await.unwrap();
    Contents::read(&bucket.tier).await.unwrap()
}

#[actix::test]
async fn compacted_topic_is_restored_with_its_offsets_and_only_committed_records() {
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    let contents = fill_table(root).await;
    let bucket = Bucket::open(config(root, "new")).unwrap();
    bucket.restore(&contents).await.unwrap();

    let broker = Broker::spawn(config(root, "new"), Environment::system());
    let broker = broker.await.unwrap();
    let table = broker.partition("table", 0);
    assert_eq!(table.offsets().await.unwrap(), Offset(0)..Offset(3));
    table
        .append_record(Some(b"key"), Some(b"new"))
        .await
        .unwrap();
    let mut records = table.stream(Offset::ZERO);
    for (offset, value) in [(2, "committed"), (3, "new")] {
        let record = records.next().await.unwrap().unwrap();
        assert_eq!(
            (record.offset, record.value),
            (Offset(offset), Some(value.into()))
        );
    }
    // An open transaction would keep the next snapshot from advancing.
    eventually(async || {
        let contents = Contents::read(&bucket.tier).await.ok()?;
        (contents.topics.first()?.offsets(0).end == Offset(4)).then_some(())
    })
    .await;
    broker.stop().await.unwrap();
}

#[actix::test]
async fn records_that_were_deleted_inside_a_batch_are_not_restored() {
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    let broker = Broker::spawn(config(root, "old"), Environment::system());
    let broker = broker.await.unwrap();
    let policy = [("cleanup.policy", "compact,delete")];
    broker.create_topic("table", 1, &policy).await.unwrap();
    let records = ["a", "b", "c"].map(|key| ProducerRecord::new("value").key(key));
    broker
        .partition("table", 0)
        .send_all(records)
        .await
        .unwrap();
    let admin = broker.client(&[]).unwrap().admin().unwrap();
    let before = BTreeMap::from([(TopicPartition::new("table", 0), Offset(2))]);
    let deleted = admin.delete_records(before).await.unwrap();
    assert!(deleted.values().all(Result::is_ok));
    let bucket = Bucket::open(config(root, "new")).unwrap();
    let retained = Offset(2)..Offset(3);
    eventually(async || {
        let contents = Contents::read(&bucket.tier).await.ok()?;
        (contents.topics.first()?.offsets(0) == retained).then_some(())
    })
    .await;
    broker.stop().await.unwrap();
    let contents = Contents::read(&bucket.tier).await.unwrap();
    bucket.restore(&contents).await.unwrap();
    let broker = Broker::spawn(config(root, "new"), Environment::system());
    let broker = broker.await.unwrap();
    assert_eq!(
        broker.partition("table", 0).offsets().await.unwrap(),
        retained
    );
    broker.stop().await.unwrap();
}

#[actix::test]
async fn compacted_partition_that_is_newer_than_the_backup_is_restored() {
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    let id = fill_table(root).await.topics[0].topic.id;
    let snapshots = root.join(format!("tier/snapshots/{id}"));
    fs::rename(snapshots.join("0"), snapshots.join("1")).unwrap();
    let bucket = Bucket::open(config(root, "new")).unwrap();
    let contents = Contents::read(&bucket.tier).await.unwrap();
    bucket.restore(&contents).await.unwrap();
    let broker = Broker::spawn(config(root, "new"), Environment::system());
    let broker = broker.await.unwrap();
    let offsets = broker.partition("table", 1).offsets().await.unwrap();
    assert_eq!(offsets, Offset(0)..Offset(3));
    broker.stop().await.unwrap();
}

#[actix::test]
async fn damaged_snapshot_fails_the_restore_and_leaves_nothing_behind() {
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    let contents = fill_table(root).await;
    let parts = root.join(format!(
        "tier/snapshots/{}/0/parts",
        contents.topics[0].topic.id
    ));
    for (path, _) in entries(&parts).unwrap() {
        let size = fs::read(&path).unwrap().len();
        fs::write(path, vec![7; size]).unwrap();
    }
    let bucket = Bucket::open(config(root, "new")).unwrap();
    let refused = bucket.restore(&contents).await;
    assert!(matches!(refused, Err(RestoreError::Snapshot(_))));
    assert_eq!(entries(&root.join("new")).unwrap(), []);
}

#[actix::test]
async fn offsets_are_restored_whatever_the_limits_of_the_cluster_are() {
    // Together, the offsets exceed one batch.
    const PARTITIONS: usize = 200;
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    fill_store(root).await;
    let bucket = Bucket::open(config(root, "new")).unwrap();
    let mut contents = Contents::read(&bucket.tier).await.unwrap();
    let defaults = &mut contents.backup.broker_defaults;
    defaults.insert("message.max.bytes".to_owned(), "10000".to_owned());
    let everyone = QuotaEntity {
        client_id: Some(QuotaName::Default),
        ..QuotaEntity::default()
    };
    let quota = ("controller_mutation_rate".to_owned(), QuotaValue(1e-6));
    contents.backup.quotas = vec![(everyone, [quota].into())];
    let partitions = &mut contents.topics[0].topic.partitions;
    partitions.resize(PARTITIONS, backup::PartitionBackup::default());
    contents.groups.retain(|it| it.group == "behind");
    let first = contents.groups[0].offsets[0].clone();
    let offsets = (0..)
        .take(PARTITIONS)
        .map(|partition| backup::OffsetBackup {
            partition,
            metadata: "x".repeat(8000),
            ..first.clone()
        });
    contents.groups[0].offsets = offsets.collect();
    bucket.restore(&contents).await.unwrap();

    let broker = Broker::spawn(config(root, "new"), Environment::system());
    let broker = broker.await.unwrap();
    let admin = broker.client(&[]).unwrap().admin().unwrap();
    let offsets = admin.list_consumer_group_offsets(vec!["behind".to_owned()]);
    let offsets = offsets.await.unwrap().remove("behind").unwrap().unwrap();
    assert_eq!(offsets.len(), PARTITIONS);
    let image = broker.image();
    let defaults = image.config(ResourceKind::Broker, "").unwrap();
    assert_eq!(defaults["message.max.bytes"], "10000");
    assert_eq!(image.security.quotas.size(), 1);
    broker.stop().await.unwrap();
}

#[actix::test]
async fn new_schema_ids_start_above_the_minimum_in_the_backup() {
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    let mut contents = fill_table(root).await;
    contents.topics[0].topic.name = SCHEMAS.to_owned();
    let defaults = &mut contents.backup.broker_defaults;
    defaults.insert(ID_MIN.to_owned(), "500".to_owned());
    let bucket = Bucket::open(config(root, "new")).unwrap();
    bucket.restore(&contents).await.unwrap();

    let broker = Broker::spawn(config(root, "new"), Environment::system());
    let broker = broker.await.unwrap();
    let image = broker.image();
    let first_id = &image.config(ResourceKind::Broker, "").unwrap()[ID_MIN];
    assert!(first_id.parse::<i32>().unwrap() > 100_500, "{first_id}");
    broker.stop().await.unwrap();
}

#[actix::test]
async fn restore_admits_more_groups_than_one_broker() {
    let root = tempfile::tempdir().unwrap();
    let bucket = Bucket::open(config(root.path(), "new")).unwrap();
    let temporary = bucket.temporary_config().unwrap();
    for key in [
        key!("milena.groups.max"),
        key!("milena.group.state.bytes.max"),
    ] {
        let limit =
            |config: &ServerConfig| EffectiveConfig::of_file(&config.tables()).read::<usize>(key);
        assert!(limit(&temporary) > 100 * limit(&bucket.config));
    }
}

#[actix::test]
async fn offsets_of_an_earlier_topic_with_the_same_name_are_not_restored() {
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    fill_store(root).await;
    let bucket = Bucket::open(config(root, "new")).unwrap();
    let mut contents = Contents::read(&bucket.tier).await.unwrap();
    let other_id = contents.topics[1].topic.id;
    contents.topics[0].topic.id = other_id;
    assert!(records::group_offsets(&contents, |group| &group.offsets).is_empty());
    assert!(records::group_offsets(&contents, |group| &group.start_offsets).is_empty());
}
