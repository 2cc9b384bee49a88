//! A transaction host and a partition host on one arbiter.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use actix::{Actor, Addr};

use crate::control_plane::MetadataChanged;
use crate::coordinator::host::Resign;
use crate::coordinator::peers::PeerSettings;
use crate::coordinator::quota::EntryQuota;
use crate::partition::host::HostIndex;
use crate::partition::host::tests::fixture::{Fixture, NODE, outcome, topic};
use crate::runtime::gather::{Gathered, gather};
use crate::runtime::unfinished::unfinished;
use crate::transactions::context::TransactionSettings;
use crate::transactions::host::TransactionHost;
use crate::transactions::markers::MarkerParts;
use crate::transactions::messages::TransactionCall;
use crate::transactions::router::TransactionRouter;
use milena_coordination::transaction::messages::*;
use milena_metadata::{ConfigTables, Delta, Image, MetadataRecord, TopicSettings};
use milena_net::SystemNetwork;
use milena_storage::disk::Disk;
use milena_telemetry::warnings::RateLimitedWarnings;
use milena_wire::model::{BrokerId, ProducerEpoch, ProducerId, TRANSACTION_STATE, Uuid};
use milena_wire::protocol::transaction_state::{
    Record, TransactionState, TransactionValue, encode,
};
use milena_wire::record::{BatchBuilder, Scratch, ValidBatch, batches};

/// Topic id bytes: `__transaction_state`, a data topic, and a topic without a leader.
pub(super) const STATE: u8 = 1;
const DATA: u8 = 2;
const LEADERLESS: u8 = 3;
/// The transaction timeout.
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);
pub(super) const TIME_OUT_INTERVAL: Duration = Duration::from_secs(10);
pub(super) const EXPIRATION: Duration = Duration::from_secs(604_800);
pub(super) const EXPIRATION_MIN: Duration = Duration::from_secs(600);
pub(super) const EXPIRY_INTERVAL: Duration = Duration::from_secs(3_600);
/// How long requests wait for the previous transaction to complete.
pub(super) const WAIT: Duration = Duration::from_millis(500);
pub(super) const IDS_MAX: usize = 5;

const INCARNATION: Uuid = Uuid([77; 16]);

pub(super) type Producer = (ProducerId, ProducerEpoch);

pub(super) struct TransactionFixture {
    pub(super) partitions: Fixture,
    pub(super) quota: EntryQuota,
    router: TransactionRouter,
    host: Addr<TransactionHost>,
    image: Arc<Image>,
    next_id: AtomicI64,
}

/// Creates `__transaction_state` with `configs`, a local data topic, and a topic without a leader.
fn topics(configs: &[(&str, &str)]) -> Vec<MetadataRecord> {
    let no_leader = MetadataRecord::PartitionChange {
        topic_id: Uuid([LEADERLESS; 16]),
        partition: 0,
        isr: None,
        leader: Some(BrokerId::NONE),
        replicas: None,
    };
    let topics = [
        topic(TRANSACTION_STATE, STATE, configs),
        topic("t", DATA, &[]),
        topic("without-leader", LEADERLESS, &[]),
        vec![no_leader],
    ];
    topics.concat()
}

impl TransactionFixture {
    /// Starts with a disk that never blocks.
    pub(super) async fn start(disk: Arc<dyn Disk>, configs: &[(&str, &str)]) -> TransactionFixture {
        let records = topics(configs);
        let partitions = Fixture::start(disk, &records).await;
        TransactionFixture::over(partitions, &records).await
    }

    /// Starts with a disk whose jobs run only when the test triggers them.
    pub(super) async fn by_hand(
        disk: Arc<dyn Disk>,
        configs: &[(&str, &str)],
    ) -> TransactionFixture {
        let records = topics(configs);
        let partitions = Fixture::by_hand(disk, &records).await;
        TransactionFixture::over(partitions, &records).await
    }

    async fn over(partitions: Fixture, records: &[MetadataRecord]) -> TransactionFixture {
        let tables = ConfigTables {
            topic: Arc::new(milena_settings::keys::topic_table()),
            ..ConfigTables::default()
        };
        let quota = EntryQuota::new(IDS_MAX);
        let settings = TransactionSettings {
            hold: Default::default(),
            broker: NODE,
            incarnation: INCARNATION,
            topics: Arc::new(move |image, topic| {
                TopicSettings::resolve(image, &tables, NODE, topic)
            }),
            load_bytes: 1 << 20,
            time_out_interval: TIME_OUT_INTERVAL,
            expiry_interval: EXPIRY_INTERVAL,
            expiration: EXPIRATION,
            expiration_min: EXPIRATION_MIN,
            commit_timeout: Duration::from_secs(30),
            decompressed_bytes_max: 1 << 24,
            quota: quota.clone(),
            on_panic: Arc::new(|name| panic!("{name} panicked")),
        };
        let markers = MarkerParts {
            broker: NODE,
            partitions: partitions.router.clone(),
            clock: partitions.clock,
            peers: PeerSettings {
                cluster_id: "cluster".to_owned(),
                network: Arc::new(SystemNetwork),
                random: Arc::new(|| [7; 16]),
                listener: Arc::from("PLAINTEXT"),
                timeout: Duration::from_secs(30),
            },
            warnings: Arc::new(RateLimitedWarnings::new("test", Duration::from_secs(1))),
        };
        let router = TransactionRouter::default();
        let host_index = HostIndex { index: 0, count: 1 };
        let host = TransactionHost::new(host_index, settings, markers, router.clone());
        let mut fixture = TransactionFixture {
            partitions,
            quota,
            router,
            host: host.start(),
            image: Arc::default(),
            next_id: AtomicI64::new(1),
        };
        let registration = MetadataRecord::RegisterBroker {
            id: NODE,
            incarnation: INCARNATION,
            broker_epoch: 1,
            endpoints: Vec::new(),
            rack: None,
            directories: Vec::new(),
        };
        fixture
            .notify_host(&[records, &[registration]].concat())
            .await;
        fixture.partitions.settle().await;
        fixture
    }

    /// Applies metadata records to both hosts.
    pub(super) async fn change(&mut self, records: &[MetadataRecord]) {
        self.partitions.change(records).await;
        self.notify_host(records).await;
        self.partitions.settle().await;
    }

    async fn notify_host(&mut self, records: &[MetadataRecord]) {
        let mut image = Image::clone(&self.image);
        records.iter().for_each(|record| image.replay(record));
        image.version += 1;
        let image = Arc::new(image);
        let delta = Arc::new(Delta::between(&self.image, &image));
        self.image = Arc::clone(&image);
        let (unfinished, finished) = unfinished();
        let (changed, _) = MetadataChanged::new(image, delta, unfinished);
        self.host.do_send(changed);
        finished.wait().await;
    }

    /// Stops the shard behind the host's back, as a panic would.
    pub(super) async fn lose_shard(&self) {
        self.router.send(0, Resign);
        self.partitions.settle().await;
    }

    /// Sends a request and runs the actors until they are idle.
    pub(super) async fn send(&self, id: &str, request: Request) -> Gathered<Reply> {
        self.send_with(id, request, None).await
    }

    async fn send_with(
        &self,
        id: &str,
        request: Request,
        fresh: Option<ProducerId>,
    ) -> Gathered<Reply> {
        let (mut slots, gathered) = gather(1);
        let call = TransactionCall {
            id: Arc::from(id),
            request,
            until: self.partitions.clock.now() + WAIT,
            fresh,
            slot: slots.pop().unwrap(),
        };
        self.router.send(0, call);
        self.partitions.settle().await;
        gathered
    }

    /// Sends a request and waits for the reply. `None` means that this broker is not the
    /// coordinator.
    pub(super) async fn call(&self, id: &str, request: Request) -> Option<Reply> {
        self.call_with(id, request, None).await
    }

    pub(super) async fn call_with(
        &self,
        id: &str,
        request: Request,
        fresh: Option<ProducerId>,
    ) -> Option<Reply> {
        answer(self.send_with(id, request, fresh).await).await
    }

    /// Initializes a new producer.
    pub(super) async fn begin(&self, id: &str) -> Producer {
        let mut reply = self.call(id, begin()).await;
        if reply == Some(Reply::NeedsProducerId) {
            let fresh = ProducerId(self.next_id.fetch_add(1, Ordering::Relaxed));
            reply = self.call_with(id, begin(), Some(fresh)).await;
        }
        match reply {
            Some(Reply::InitProducerId(id, epoch)) => (id, epoch),
            other => panic!("{other:?}"),
        }
    }

    pub(super) async fn add(&self, id: &str, producer: Producer) -> Option<Reply> {
        self.call(id, add(producer)).await
    }

    pub(super) async fn end(&self, id: &str, producer: Producer, committed: bool) -> Option<Reply> {
        self.call(id, end(producer, committed)).await
    }

    pub(super) async fn state(&self, id: &str) -> TransactionState {
        match self.call(id, Request::Describe).await {
            Some(Reply::Describe(description)) => description.state,
            other => panic!("{other:?}"),
        }
    }

    /// Counts the markers in the data topic.
    pub(super) async fn markers(&self) -> usize {
        self.partitions.settle().await;
        let read = self.partitions.read(DATA, 0, None).await.unwrap();
        let mut bytes = bytes::BytesMut::new();
        read.plan.read(&mut bytes).unwrap();
        batches(&bytes)
            .filter(|batch| batch.as_ref().unwrap().0.is_control())
            .count()
    }

    /// Appends a transactional batch to the data topic.
    pub(super) async fn write_in_transaction(&self, producer: Producer) {
        let mut builder = BatchBuilder::new()
            .producer(producer.0, producer.1, 0)
            .transactional();
        builder.append(self.partitions.clock.wall(), None, Some(b"x"), &[]);
        let bytes = builder.build().unwrap();
        let batch = ValidBatch::from_builder(bytes, &mut Scratch::new()).unwrap();
        outcome(self.partitions.append(DATA, batch)).await.unwrap();
    }

    /// Appends a PrepareCommit record as if another coordinator had written it and sent no markers.
    pub(super) async fn store_as_another_coordinator(&self, id: &str, producer: Producer) {
        let record = Record {
            id: Arc::from(id),
            value: Some(TransactionValue {
                producer_id: producer.0,
                previous_producer_id: producer.0,
                next_producer_id: ProducerId::NONE,
                next_producer_epoch: ProducerEpoch::NONE,
                producer_epoch: ProducerEpoch(producer.1.0 + 1),
                last_producer_epoch: producer.1,
                timeout_ms: 60_000,
                state: TransactionState::PrepareCommit,
                partitions: [(Arc::from("t"), [0].into())].into(),
                updated: self.partitions.clock.wall(),
                started: self.partitions.clock.wall(),
                client_version: ClientVersion::V2,
            }),
        };
        let record = encode(&record).unwrap();
        let mut builder = BatchBuilder::new();
        let wall = self.partitions.clock.wall();
        builder.append(wall, Some(&record.key), record.value.as_deref(), &[]);
        let bytes = builder.build().unwrap();
        let batch = ValidBatch::from_builder(bytes, &mut Scratch::new()).unwrap();
        let appended = self.partitions.append(STATE, batch);
        outcome(appended).await.unwrap();
    }
}

pub(super) async fn answer(gathered: Gathered<Reply>) -> Option<Reply> {
    gathered.all().await.pop().flatten()
}

pub(super) fn begin() -> Request {
    Request::InitProducerId(InitProducerId {
        timeout_ms: i32::try_from(TIMEOUT.as_millis()).unwrap(),
        keeps_open: false,
        producer: None,
    })
}

pub(super) fn add(producer: Producer) -> Request {
    add_to(producer, "t")
}

pub(super) fn add_to(producer: Producer, topic: &str) -> Request {
    Request::AddPartitions(AddPartitions {
        producer_id: producer.0,
        producer_epoch: producer.1,
        partitions: vec![(Arc::from(topic), 0)],
        verify_only: false,
        version: ClientVersion::V2,
    })
}

pub(super) fn added() -> Option<Reply> {
    Some(Reply::AddPartitions(vec![Ok(())]))
}

pub(super) fn end(producer: Producer, committed: bool) -> Request {
    Request::End(End {
        producer_id: producer.0,
        producer_epoch: producer.1,
        committed,
        version: ClientVersion::V2,
    })
}
