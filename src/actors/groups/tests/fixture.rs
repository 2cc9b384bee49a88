//! A group host and a partition host on one arbiter, without a broker.

use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;

use crate::control_plane::MetadataChanged;
use crate::groups::context::{CoordinatorSettings, GroupQuota};
use crate::groups::host::GroupHost;
use crate::groups::memory::GroupMemory;
use crate::groups::messages::{GroupCall, ListGroups};
use crate::groups::router::GroupRouter;
use crate::partition::host::HostIndex;
use crate::partition::host::tests::fixture::{EPOCH, Fixture, NODE, topic};
use crate::runtime::gather::{Gathered, gather};
use crate::runtime::unfinished::{Finished, unfinished};
use milena_coordination::config::GroupConfig;
use milena_coordination::messages::{
    Client, CommitOffset, CommitOffsets, FetchOffsets, GroupError, Identity, Join, Reply, Request,
    Sync,
};
use milena_metadata::{ConfigTables, Delta, Image, MetadataRecord, TopicSettings};
use milena_storage::disk::Disk;
use milena_telemetry::metrics::Metrics;
use milena_wire::model::{CONSUMER_OFFSETS, LeaderEpoch, Offset, TopicId, Uuid};
use milena_wire::record::Codec;

/// The topic id byte of `__consumer_offsets`, which has one partition here.
pub(super) const OFFSETS: u8 = 1;
/// The topic of the committed offsets. It must exist, or a load would remove them.
pub(super) const ORDERS: &str = "orders";
pub(super) const ORDERS_ID: u8 = 9;
pub(super) const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);
pub(super) const EXPIRY_INTERVAL: Duration = Duration::from_secs(600);

/// The incarnation id of the fixture's broker.
pub(super) const RUN: Uuid = Uuid([77; 16]);

/// One run of an arbiter with a group coordinator.
pub(super) struct GroupFixture {
    pub(super) partitions: Fixture,
    pub(super) router: GroupRouter,
    pub(super) quota: GroupQuota,
    pub(super) memory: GroupMemory,
    pub(super) metrics: Metrics,
    host: Addr<GroupHost>,
    image: Arc<Image>,
}

/// The coordinator settings that tests can override.
#[derive(Clone, Copy)]
pub(super) struct Overrides {
    pub(super) groups_max: usize,
    pub(super) codec: Codec,
    pub(super) load_bytes: usize,
}

impl Default for Overrides {
    fn default() -> Overrides {
        Overrides {
            groups_max: 1_000,
            codec: Codec::None,
            load_bytes: 5 << 20,
        }
    }
}

impl GroupFixture {
    /// Starts with a disk that never blocks. `configs` apply to the offsets topic.
    pub(super) async fn start(disk: Arc<dyn Disk>, configs: &[(&str, &str)]) -> GroupFixture {
        GroupFixture::with(disk, configs, Overrides::default()).await
    }

    pub(super) async fn with(
        disk: Arc<dyn Disk>,
        configs: &[(&str, &str)],
        overrides: Overrides,
    ) -> GroupFixture {
        let records = offsets_topic(configs);
        let fixture = Fixture::start(disk, &records).await;
        GroupFixture::over(fixture, &records, overrides).await
    }

    /// Starts with a disk whose jobs run only when the test triggers them.
    pub(super) async fn by_hand(disk: Arc<dyn Disk>, configs: &[(&str, &str)]) -> GroupFixture {
        let records = offsets_topic(configs);
        let fixture = Fixture::by_hand(disk, &records).await;
        GroupFixture::over(fixture, &records, Overrides::default()).await
    }

    async fn over(
        fixture: Fixture,
        records: &[MetadataRecord],
        overrides: Overrides,
    ) -> GroupFixture {
        let quota = GroupQuota::new(overrides.groups_max);
        let memory = GroupMemory::new(usize::MAX);
        let metrics = Metrics::default();
        let tables = ConfigTables {
            topic: Arc::new(milena_settings::keys::topic_table()),
            ..ConfigTables::default()
        };
        let config = Arc::new(GroupConfig {
            initial_rebalance_delay: Duration::ZERO,
            ..GroupConfig::default()
        });
        let settings = CoordinatorSettings {
            hold: Default::default(),
            broker: NODE,
            incarnation: RUN,
            groups: Arc::new(move |_, _| Arc::clone(&config)),
            topics: Arc::new(move |image, topic| {
                TopicSettings::resolve(image, &tables, NODE, topic)
            }),
            codec: overrides.codec,
            commit_timeout: COMMIT_TIMEOUT,
            load_bytes: overrides.load_bytes,
            expiry_interval: EXPIRY_INTERVAL,
            decompressed_bytes_max: 1 << 24,
            quota: quota.clone(),
            share_state: crate::share_state::ShareStateClient::in_memory(),
            memory: memory.clone(),
            verifier: None,
            on_panic: Arc::new(|name| panic!("{name} panicked")),
            metrics: metrics.clone(),
        };
        let router = GroupRouter::default();
        let partitions = fixture.router.clone();
        let host_index = HostIndex { index: 0, count: 1 };
        let host = GroupHost::new(
            host_index,
            fixture.clock,
            partitions,
            settings,
            router.clone(),
        );
        let mut groups = GroupFixture {
            partitions: fixture,
            router,
            quota,
            memory,
            metrics,
            host: host.start(),
            image: Arc::default(),
        };
        let orders = topic(ORDERS, ORDERS_ID, &[]);
        groups
            .notify_host(&[records, &orders, &[registration(RUN)]].concat())
            .await;
        groups.partitions.settle().await;
        groups
    }

    /// Applies metadata records to both hosts.
    pub(super) async fn change(&mut self, records: &[MetadataRecord]) {
        self.partitions.change(records).await;
        self.notify_host(records).await;
        self.partitions.settle().await;
    }

    async fn notify_host(&mut self, records: &[MetadataRecord]) {
        self.send_change(records).wait().await;
    }

    /// Sends metadata records to the group host only.
    pub(super) fn send_change(&mut self, records: &[MetadataRecord]) -> Finished {
        let mut image = Image::clone(&self.image);
        records.iter().for_each(|record| image.replay(record));
        image.version += 1;
        let image = Arc::new(image);
        let delta = Arc::new(Delta::between(&self.image, &image));
        self.image = Arc::clone(&image);
        let (unfinished, finished) = unfinished();
        let (changed, _) = MetadataChanged::new(image, delta, unfinished);
        self.host.do_send(changed);
        finished
    }

    /// Sends a request and runs the actors until they are idle.
    pub(super) async fn send(&self, group: &str, request: Request) -> Gathered<Reply> {
        let (mut slots, gathered) = gather(1);
        self.router.send(
            0,
            GroupCall {
                group: Arc::from(group),
                request,
                slot: slots.pop().unwrap(),
            },
        );
        self.partitions.settle().await;
        gathered
    }

    /// Sends a request and waits for the reply. `None` means that this broker is not the
    /// coordinator.
    pub(super) async fn call(&self, group: &str, request: Request) -> Option<Reply> {
        answer(self.send(group, request).await).await
    }

    pub(super) async fn commit(&self, group: &str, offset: i64) -> Option<Reply> {
        self.call(group, commit(offset)).await
    }

    /// Returns the committed offset of partition `t-0`, or -1.
    pub(super) async fn committed(&self, group: &str) -> i64 {
        match self.call(group, fetch_all()).await {
            Some(Reply::FetchOffsets(Ok(offsets))) => {
                offsets.first().map_or(-1, |found| found.offset.0)
            }
            other => panic!("{other:?}"),
        }
    }

    /// Returns the ids and states of the groups, in reply order.
    pub(super) async fn list(&self) -> Result<Vec<String>, GroupError> {
        let (mut slots, gathered) = gather(1);
        let shards = self.router.shards();
        let slot = slots.pop().unwrap();
        shards[0].do_send(ListGroups { slot });
        let list = gathered.all().await.pop().flatten().unwrap()?;
        Ok(list
            .iter()
            .map(|group| format!("{} {}", group.group_id, group.state))
            .collect())
    }
}

/// Registers this broker with an incarnation id.
pub(super) fn registration(incarnation: Uuid) -> MetadataRecord {
    MetadataRecord::RegisterBroker {
        id: NODE,
        incarnation,
        broker_epoch: 1,
        endpoints: Vec::new(),
        rack: None,
        directories: Vec::new(),
    }
}

pub(super) fn offsets_topic(configs: &[(&str, &str)]) -> Vec<MetadataRecord> {
    topic(CONSUMER_OFFSETS, OFFSETS, configs)
}

pub(super) async fn answer(gathered: Gathered<Reply>) -> Option<Reply> {
    gathered.all().await.pop().flatten()
}

pub(super) fn stored() -> Option<Reply> {
    Some(Reply::CommitOffsets(Ok(vec![Ok(())])))
}

pub(super) fn failed(error: GroupError) -> Option<Reply> {
    Some(Reply::Failed(error))
}

/// An offset commit from a client that is not a group member.
pub(super) fn commit(offset: i64) -> Request {
    commit_with(offset, "")
}

pub(super) fn commit_with(offset: i64, metadata: &str) -> Request {
    Request::CommitOffsets(CommitOffsets {
        identity: identity("", -1),
        retention_ms: None,
        version: 8,
        transaction: None,
        transactional_id: None,
        offsets: vec![CommitOffset {
            topic: Arc::from(ORDERS),
            topic_id: TopicId::ZERO,
            partition: 0,
            offset: Offset(offset),
            leader_epoch: LeaderEpoch::NONE,
            metadata: Arc::from(metadata),
        }],
    })
}

pub(super) fn identity(member: &str, generation: i32) -> Identity {
    Identity {
        member_id: Arc::from(member),
        instance_id: None,
        generation,
    }
}

/// A join. A new member's id is derived from the session timeout, so that members can be
/// distinguished.
pub(super) fn join(member: &str, session_timeout_ms: i32) -> Request {
    Request::Join(Join {
        client: Client {
            id: Arc::from("client"),
            host: Arc::from("/127.0.0.1"),
        },
        member_id: Arc::from(member),
        instance_id: None,
        protocol_type: Arc::from("consumer"),
        protocols: vec![(Arc::from("range"), bytes::Bytes::new())],
        session_timeout_ms,
        rebalance_timeout_ms: 60_000,
        reason: None,
        requires_known_member_id: false,
        supports_skipping_assignment: true,
        fresh: Uuid([session_timeout_ms.to_le_bytes()[0]; 16]),
    })
}

pub(super) fn sync(member: &str, generation: i32) -> Request {
    Request::Sync(Sync {
        identity: identity(member, generation),
        protocol_type: None,
        protocol_name: None,
        assignments: vec![(Arc::from(member), bytes::Bytes::from_static(b"all"))],
    })
}

/// The wall-clock time at the start of a test, for records that tests build.
pub(super) const START: milena_wire::model::Timestamp = EPOCH;

pub(super) fn fetch_all() -> Request {
    Request::FetchOffsets(FetchOffsets {
        member: None,
        require_stable: false,
        wanted: None,
    })
}
