//! A share host and a partition host on one arbiter, with an in-memory share coordinator.

use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use tokio::sync::mpsc;

use super::messages::*;
use super::{ShareHost, ShareParts, ShareRouter};
use crate::control_plane::MetadataChanged;
use crate::coordinator::peers::PeerSettings;
use crate::partition::host::tests::fixture::{EPOCH, Fixture, NODE, topic, topic_id};
use crate::partition::messages::PartitionKey;
use crate::runtime::gather::gather;
use crate::runtime::unfinished::unfinished;
use crate::share_state::ShareStateClient;
use milena_coordination::share_partition::{Acknowledgements, AcquireMode, AcquireRequest};
use milena_metadata::controller::SHARE_VERSION;
use milena_metadata::{ConfigResource, ConfigTables, Delta, Image, MetadataRecord, ResourceKind};
use milena_net::SystemNetwork;
use milena_settings::keys;
use milena_storage::disk::MemoryDisk;
use milena_telemetry::share_metrics::ShareMetrics;
use milena_wire::model::share::SharePartitionKey;
use milena_wire::model::{BrokerId, LeaderEpoch, Offset, Timestamp};
use milena_wire::record::{
    BatchBuilder, ProduceRules, Scratch, TimestampType, TopicCompression, ValidBatch,
};

const JOBS: u8 = 1;
const LETTERS: u8 = 2;
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;

const RULES: ProduceRules = ProduceRules {
    max_message_bytes: 1_000,
    compression: TopicCompression::Producer,
    timestamp_type: TimestampType::CreateTime,
    timestamp_before_max_ms: i64::MAX,
    timestamp_after_max_ms: i64::MAX,
    key_required: false,
    zstd_allowed: true,
    decompressed_bytes_max: 1 << 20,
    now: EPOCH,
};

/// Group `g` on the only partition of a topic.
struct ShareFixture {
    partitions: Fixture,
    host: Addr<ShareHost>,
    state: ShareStateClient,
    metrics: ShareMetrics,
    image: Arc<Image>,
}

/// A fetch that waits for records.
struct Waiter(mpsc::Receiver<(PartitionKey, FetchResult)>);

impl Waiter {
    async fn result(&mut self) -> FetchResult {
        let received = tokio::time::timeout(Duration::from_secs(45), self.0.recv());
        received.await.unwrap().unwrap().1
    }

    /// Returns the first offset, the end offset and the delivery count of each acquired range.
    async fn ranges(&mut self) -> Vec<(i64, i64, i16)> {
        let acquired = self.result().await.unwrap().confirm();
        acquired
            .iter()
            .map(|it| (it.first_offset.0, it.end_offset.0, it.delivery_count))
            .collect()
    }
}

fn group_config(key: &str, value: &str) -> MetadataRecord {
    MetadataRecord::Config {
        resource: ConfigResource {
            kind: ResourceKind::Group,
            name: "g".to_owned(),
        },
        key: key.to_owned(),
        value: Some(value.to_owned()),
    }
}

fn new_leader(broker: BrokerId) -> MetadataRecord {
    MetadataRecord::PartitionChange {
        topic_id: topic_id(JOBS),
        partition: 0,
        isr: None,
        leader: Some(broker),
        replicas: None,
    }
}

impl ShareFixture {
    /// Starts with one batch for each value, and a group at offset 0.
    async fn start(values: &[&str]) -> ShareFixture {
        tokio::time::pause();
        let partitions = Fixture::start(Arc::new(MemoryDisk::new()), &[]).await;
        let parts = ShareParts {
            time: Default::default(),
            broker: NODE,
            clock: partitions.clock,
            tables: ConfigTables {
                topic: Arc::new(keys::topic_table()),
                broker: Arc::new(keys::broker_table()),
                group: Arc::new(keys::group_table()),
                ..ConfigTables::default()
            },
            partitions: partitions.router.clone(),
            state: ShareStateClient::in_memory(),
            controller: Arc::default(),
            peers: PeerSettings {
                cluster_id: "cluster".to_owned(),
                network: Arc::new(SystemNetwork),
                random: Arc::new(|| [7; 16]),
                listener: Arc::from("PLAINTEXT"),
                timeout: Duration::from_secs(30),
            },
            produce_rules: Arc::new(|settings| ProduceRules {
                key_required: settings.compacts,
                ..RULES
            }),
            metrics: ShareMetrics::default(),
            problems: Default::default(),
            on_panic: Arc::new(|_| {}),
        };
        let mut fixture = ShareFixture {
            partitions,
            state: parts.state.clone(),
            metrics: parts.metrics.clone(),
            host: ShareHost::new(parts).start(),
            image: Arc::default(),
        };
        let feature = MetadataRecord::FeatureLevel {
            name: SHARE_VERSION.to_owned(),
            level: 2,
        };
        fixture
            .change(&[vec![feature], topic("jobs", JOBS, &[])].concat())
            .await;
        fixture.initialize(1, 0).await;
        for value in values {
            fixture.partitions.write(JOBS, value).await.unwrap();
        }
        fixture
    }

    async fn change(&mut self, records: &[MetadataRecord]) {
        self.partitions.change(records).await;
        let mut image = Image::clone(&self.image);
        records.iter().for_each(|record| image.replay(record));
        let image = Arc::new(image);
        let delta = Arc::new(Delta::between(&self.image, &image));
        self.image = Arc::clone(&image);
        let (changed, _) = MetadataChanged::new(image, delta, unfinished().0);
        self.host.send(changed).await.unwrap();
        self.partitions.settle().await;
    }

    fn key(&self) -> SharePartitionKey {
        SharePartitionKey {
            group: "g".into(),
            topic_id: topic_id(JOBS),
            partition: 0,
        }
    }

    async fn initialize(&self, state_epoch: i32, start: i64) {
        let start = Some(Offset(start));
        let initialized = self.state.initialize(self.key(), state_epoch, start, None);
        initialized.await.unwrap();
    }

    async fn stored_start(&self) -> Option<Offset> {
        self.partitions.settle().await;
        let summary = self.state.read_summary(self.key()).await;
        summary.unwrap().start_offset
    }

    fn send(&self, request: ShareRequest) {
        let router = ShareRouter::new(vec![self.host.clone()]);
        router.send(&"g".into(), [((topic_id(JOBS), 0), request)]);
    }

    fn fetch_at_least(&self, member: &str, bytes_min: usize) -> Waiter {
        let (sender, receiver) = mpsc::channel(1);
        self.send(ShareRequest::Fetch(Fetch {
            request: AcquireRequest {
                member: member.into(),
                mode: AcquireMode::RecordLimit,
                records_max: 10,
                range_size: 10,
            },
            bytes_min,
            bytes_max: 1 << 20,
            whole_first_batch: true,
            reply: FetchReply::Later((topic_id(JOBS), 0), sender),
        }));
        Waiter(receiver)
    }

    fn fetch(&self, member: &str) -> Waiter {
        self.fetch_at_least(member, 1)
    }

    /// Acknowledges the offsets from 0 on, with one type each.
    async fn acknowledge(&self, member: &str, types: &[i8]) -> Result<(), ShareFailure> {
        let (mut slots, gathered) = gather(1);
        let batch = (0, types.len() as i64 - 1, types);
        self.send(ShareRequest::Acknowledge(Acknowledge {
            member: member.into(),
            acknowledgements: Acknowledgements::parse([batch], false).unwrap(),
            slot: slots.pop().unwrap(),
        }));
        gathered.all().await.pop().flatten().unwrap()
    }
}

#[actix::test]
async fn waiting_members_are_served_in_order_after_an_append_a_release_and_an_expiry() {
    let fixture = ShareFixture::start(&[]).await;
    let [mut a, mut b, mut c] = ["a", "b", "c"].map(|member| fixture.fetch(member));
    fixture.partitions.settle().await;
    fixture.partitions.write(JOBS, "one").await.unwrap();
    assert_eq!(a.ranges().await, [(0, 1, 1)]);
    fixture.acknowledge("a", &[RELEASE]).await.unwrap();
    assert_eq!(b.ranges().await, [(0, 1, 2)]);
    assert_eq!(c.ranges().await, [(0, 1, 3)]);
    assert_eq!(fixture.metrics.expired.get(), 1);
}

#[actix::test]
async fn records_of_an_abandoned_fetch_go_to_another_member_as_a_first_delivery() {
    let fixture = ShareFixture::start(&["one"]).await;
    let abandoned = fixture.fetch("a");
    let mut other = fixture.fetch("b");
    fixture.partitions.settle().await;
    assert_eq!(abandoned.0.len(), 1);
    drop(abandoned);
    assert_eq!(other.ranges().await, [(0, 1, 1)]);
}

#[actix::test]
async fn a_fetch_waits_for_its_minimum_size_without_blocking_others() {
    let fixture = ShareFixture::start(&["one"]).await;
    let mut large = fixture.fetch_at_least("a", 120);
    assert_eq!(fixture.fetch("b").ranges().await, [(0, 1, 1)]);
    for value in ["two", "three"] {
        fixture.partitions.write(JOBS, value).await.unwrap();
        fixture.partitions.settle().await;
    }
    assert_eq!(large.ranges().await, [(1, 3, 1)]);
}

#[actix::test]
async fn a_redelivery_leaves_out_the_large_batches_between_its_records() {
    let fixture = ShareFixture::start(&["one", &"x".repeat(10_000), "three"]).await;
    fixture.fetch("a").ranges().await;
    let types = [RELEASE, ACCEPT, RELEASE];
    fixture.acknowledge("a", &types).await.unwrap();
    let delivery = fixture.fetch("b").result().await.unwrap();
    let firsts = delivery.batches.iter().flat_map(|plan| plan.headers());
    let firsts: Vec<_> = firsts.map(|it| it.unwrap().1.base_offset.0).collect();
    assert_eq!(firsts, [0, 2]);
}

#[actix::test]
async fn a_new_session_sees_an_altered_offset() {
    let fixture = ShareFixture::start(&["one", "two"]).await;
    fixture.fetch("a").ranges().await;
    fixture.acknowledge("a", &[ACCEPT; 2]).await.unwrap();
    fixture.initialize(2, 1).await;
    fixture.send(ShareRequest::Attach);
    assert_eq!(fixture.fetch("b").ranges().await, [(1, 2, 1)]);
    // An unchanged state keeps its locks.
    fixture.send(ShareRequest::Attach);
    fixture.partitions.write(JOBS, "three").await.unwrap();
    assert_eq!(fixture.fetch("c").ranges().await, [(2, 3, 1)]);
}

#[actix::test]
async fn a_recreated_group_does_not_inherit_acceptances() {
    let fixture = ShareFixture::start(&["one", "two"]).await;
    fixture.fetch("a").ranges().await;
    fixture.acknowledge("a", &[RELEASE, ACCEPT]).await.unwrap();
    fixture.state.delete(fixture.key(), 2).await.unwrap();
    fixture.initialize(3, 0).await;
    fixture.send(ShareRequest::Attach);
    assert_eq!(fixture.fetch("b").ranges().await, [(0, 2, 1)]);
}

#[actix::test]
async fn an_acknowledgement_for_a_replaced_state_fails() {
    let fixture = ShareFixture::start(&["one"]).await;
    fixture.fetch("a").ranges().await;
    let mut waiting = fixture.fetch("b");
    fixture.initialize(2, 0).await;
    let result = fixture.acknowledge("a", &[ACCEPT]).await;
    assert!(matches!(result, Err(ShareFailure::NotLeader)), "{result:?}");
    assert_eq!(waiting.ranges().await, [(0, 1, 1)]);
}

#[actix::test]
async fn locks_survive_a_new_epoch_of_the_same_leader() {
    let mut fixture = ShareFixture::start(&["one"]).await;
    fixture.fetch("a").ranges().await;
    let mut waiting = fixture.fetch("b");
    fixture.change(&[new_leader(NODE)]).await;
    fixture.partitions.write(JOBS, "two").await.unwrap();
    assert_eq!(waiting.ranges().await, [(1, 2, 1)]);
    fixture.acknowledge("a", &[ACCEPT]).await.unwrap();
    assert_eq!(fixture.stored_start().await, Some(Offset(1)));
}

#[actix::test]
async fn delivery_continues_at_the_end_of_a_log_that_has_become_shorter() {
    let mut fixture = ShareFixture::start(&["one"]).await;
    let (start, log_epoch) = (Some(Offset(3)), Some(LeaderEpoch(0)));
    let initialized = fixture.state.initialize(fixture.key(), 2, start, log_epoch);
    initialized.await.unwrap();
    fixture.change(&[new_leader(NODE)]).await;
    // The new records grow the log beyond the start offset before the group returns.
    for value in ["two", "three", "four"] {
        fixture.partitions.write(JOBS, value).await.unwrap();
    }
    assert_eq!(fixture.fetch("a").ranges().await, [(1, 4, 1)]);
}

#[actix::test]
async fn locks_end_with_the_leadership_and_acceptances_remain() {
    let mut fixture = ShareFixture::start(&["one", "two"]).await;
    fixture.fetch("a").ranges().await;
    fixture.acknowledge("a", &[ACCEPT]).await.unwrap();
    fixture
        .change(&[new_leader(BrokerId(2)), new_leader(NODE)])
        .await;
    assert_eq!(fixture.fetch("b").ranges().await, [(1, 2, 1)]);
    let mut waiting = fixture.fetch("c");
    fixture.change(&[new_leader(BrokerId::NONE)]).await;
    assert!(matches!(
        waiting.result().await,
        Err(ShareFailure::NotLeader)
    ));
    assert_eq!(fixture.metrics.partitions.get(), 0);
}

#[actix::test]
async fn an_unused_share_partition_is_dropped_and_loaded_again() {
    let fixture = ShareFixture::start(&["one"]).await;
    fixture.fetch("a").ranges().await;
    assert_eq!(fixture.metrics.partitions.get(), 1);
    tokio::time::sleep(Duration::from_secs(300)).await;
    assert_eq!(fixture.metrics.partitions.get(), 0);
    assert_eq!(fixture.fetch("a").ranges().await, [(0, 1, 2)]);
}

#[actix::test]
async fn dead_letters_are_split_into_batches_and_omit_an_oversized_record() {
    let medium = "m".repeat(600);
    let mut fixture = ShareFixture::start(&[&medium, &"x".repeat(2_000), &medium]).await;
    let enabled = [("errors.deadletterqueue.group.enable", "true")];
    let configs = vec![
        group_config("errors.deadletterqueue.topic.name", "dlq.jobs"),
        group_config("errors.deadletterqueue.copy.record.enable", "true"),
    ];
    fixture.fetch("a").ranges().await;
    fixture
        .change(&[topic("dlq.jobs", LETTERS, &enabled), configs].concat())
        .await;
    fixture.acknowledge("a", &[REJECT; 3]).await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    let expected = [(0, medium.clone()), (1, String::new()), (2, medium)];
    assert_eq!(fixture.partitions.read_all(LETTERS).await, expected);
    assert_eq!(fixture.stored_start().await, Some(Offset(3)));
}

#[actix::test]
async fn a_topic_that_does_not_permit_dead_letters_receives_none() {
    let mut fixture = ShareFixture::start(&["one"]).await;
    let configs = vec![group_config(
        "errors.deadletterqueue.topic.name",
        "dlq.jobs",
    )];
    fixture
        .change(&[topic("dlq.jobs", LETTERS, &[]), configs].concat())
        .await;
    fixture.fetch("a").ranges().await;
    fixture.acknowledge("a", &[REJECT]).await.unwrap();
    assert_eq!(fixture.stored_start().await, Some(Offset(1)));
    assert_eq!(fixture.partitions.read_all(LETTERS).await, []);
    assert_eq!(fixture.metrics.dead_letters_dropped.get(), 1);
}

#[actix::test]
async fn a_dead_letter_that_the_topic_rejects_does_not_drop_the_others() {
    let mut fixture = ShareFixture::start(&[]).await;
    let mut builder = BatchBuilder::new();
    for key in [Some("a"), None, Some("c")] {
        let key = key.map(str::as_bytes);
        builder.append(EPOCH, key, key, &[]);
    }
    let batch = ValidBatch::from_builder(builder.build().unwrap(), &mut Scratch::new()).unwrap();
    fixture.partitions.append(JOBS, batch).all().await;
    let compacted = [
        ("errors.deadletterqueue.group.enable", "true"),
        ("cleanup.policy", "compact"),
    ];
    let configs = vec![
        group_config("errors.deadletterqueue.topic.name", "dlq.jobs"),
        group_config("errors.deadletterqueue.copy.record.enable", "true"),
    ];
    fixture
        .change(&[topic("dlq.jobs", LETTERS, &compacted), configs].concat())
        .await;
    fixture.fetch("a").ranges().await;
    fixture.acknowledge("a", &[REJECT; 3]).await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    let expected = [(0, "a".to_owned()), (1, "c".to_owned())];
    assert_eq!(fixture.partitions.read_all(LETTERS).await, expected);
    assert_eq!(fixture.metrics.dead_letters_dropped.get(), 1);
    assert_eq!(fixture.stored_start().await, Some(Offset(3)));
}

#[actix::test]
async fn a_backoff_outlasts_the_idle_time_and_is_not_repeated_by_a_later_load() {
    let mut fixture = ShareFixture::start(&["one"]).await;
    fixture
        .change(&[group_config("milena.share.retry.backoff.ms", "200000")])
        .await;
    fixture.fetch("a").ranges().await;
    fixture.acknowledge("a", &[RELEASE]).await.unwrap();
    tokio::time::sleep(Duration::from_secs(190)).await;
    let waiting = fixture.metrics.waiting.of_group("g");
    assert_eq!(
        Vec::from_iter(waiting.values().map(|waiting| waiting.in_backoff)),
        [1]
    );
    tokio::time::sleep(Duration::from_secs(100)).await;
    assert_eq!(fixture.metrics.partitions.get(), 0);
    assert!(fixture.metrics.waiting.of_group("g").is_empty());
    assert_eq!(fixture.fetch("a").ranges().await, [(0, 1, 2)]);
}

#[actix::test]
async fn each_record_of_a_batch_is_delivered_at_its_own_time() {
    let mut fixture = ShareFixture::start(&[]).await;
    let scheduled = MetadataRecord::Config {
        resource: ConfigResource {
            kind: ResourceKind::Topic,
            name: "jobs".to_owned(),
        },
        key: "milena.share.scheduled".to_owned(),
        value: Some("true".to_owned()),
    };
    fixture.change(&[scheduled]).await;
    let clock = fixture.partitions.clock;
    let times = [40_000, 0, 3_000].map(|delay_ms| Timestamp(clock.wall().0 + delay_ms));
    let mut builder = BatchBuilder::new();
    for time in times {
        builder.append(time, None, None, &[]);
    }
    let batch = ValidBatch::from_builder(builder.build().unwrap(), &mut Scratch::new()).unwrap();
    fixture.partitions.append(JOBS, batch).all().await;
    fixture
        .change(&[group_config("share.record.lock.duration.ms", "60000")])
        .await;
    for offset in [1, 2, 0] {
        assert_eq!(fixture.fetch("a").ranges().await, [(offset, offset + 1, 1)]);
        assert!(clock.wall() >= times[offset as usize]);
    }
}
