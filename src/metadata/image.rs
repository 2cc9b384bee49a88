//! An immutable, cheaply cloned view of the cluster metadata at one index of the metadata log.
//!
//! Readers hold an `Arc<Image>`, and `quorum::metadata` replays records into the next one.
//! Invariant: an image is exactly the result of replaying the records up to `version`.

mod partition;

use std::collections::BTreeMap;
use std::sync::Arc;

use rpds::{HashTrieMapSync, RedBlackTreeMapSync, RedBlackTreeSetSync};

pub use self::partition::PartitionImage;
use super::deleted_topics::DeletedTopicsImage;
use super::mirrors::MirrorsImage;
use super::operations_image::OperationsImage;
use super::records::{ConfigResource, EndpointRecord, MetadataRecord, ResourceKind};
use super::security_image::SecurityImage;
use crate::lost_directory;
use milena_wire::model::{BrokerId, DirectoryId, LeaderEpoch, TopicId, Uuid, is_internal};

/// An advertised listener of a broker.
pub type Endpoint = EndpointRecord;

/// One topic with its partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicImage {
    pub name: Arc<str>,
    pub id: TopicId,
    /// Its partitions; the index is the partition's number.
    pub partitions: Vec<PartitionImage>,
}

impl TopicImage {
    /// Returns the lowest replication factor of its partitions.
    pub fn replication_factor(&self) -> usize {
        let factors = self
            .partitions
            .iter()
            .map(PartitionImage::replication_factor);
        factors.min().unwrap_or(0)
    }

    /// Whether this is one of Kafka's internal topics.
    pub fn is_internal(&self) -> bool {
        is_internal(&self.name)
    }

    pub fn partition(&self, index: i32) -> Option<&PartitionImage> {
        usize::try_from(index)
            .ok()
            .and_then(|index| self.partitions.get(index))
    }

    pub(crate) fn to_records(&self) -> impl Iterator<Item = MetadataRecord> {
        let topic = MetadataRecord::Topic {
            name: self.name.to_string(),
            id: self.id,
        };
        let partitions = self.partitions.iter().zip(0..);
        let records =
            partitions.flat_map(|(partition, index)| partition.to_records(self.id, index));
        std::iter::once(topic).chain(records)
    }
}

/// The registration of one broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokerImage {
    pub id: BrokerId,
    /// Identifies one start of the broker's process.
    pub incarnation: Uuid,
    /// Increases with each new incarnation.
    pub broker_epoch: i64,
    /// The advertised listeners.
    pub endpoints: Vec<Endpoint>,
    pub rack: Option<String>,
    /// The online log directories.
    pub directories: Vec<DirectoryId>,
    /// The online directories that accept no new replicas (KIP-1066).
    pub cordoned: Vec<DirectoryId>,
    /// A fenced broker leads no partitions and is omitted from Metadata responses.
    pub fenced: bool,
}

/// The address of one process of a broker. A connection must be replaced when any part changes: a
/// broker can return under the same name, while its former IP address drops all packets.
#[derive(Debug, Clone, PartialEq, Eq)]
#[doc(hidden)]
pub struct BrokerRoute {
    pub host: String,
    pub port: u16,
    broker_epoch: i64,
}

impl BrokerImage {
    /// Returns the route to the broker's current process through a listener.
    #[doc(hidden)]
    pub fn route(&self, listener: &str) -> Option<BrokerRoute> {
        self.endpoint(listener).map(|endpoint| BrokerRoute {
            host: endpoint.host.clone(),
            port: endpoint.port,
            broker_epoch: self.broker_epoch,
        })
    }

    pub fn endpoint(&self, listener: &str) -> Option<&Endpoint> {
        self.endpoints
            .iter()
            .find(|endpoint| endpoint.listener == listener)
    }

    /// Whether a replica in this directory is online. An unassigned directory counts as online, and
    /// so does every directory of a broker that registered none.
    pub fn has_online(&self, directory: DirectoryId) -> bool {
        let known = self.directories.is_empty() || self.directories.contains(&directory);
        !lost_directory::is_lost(directory) && (directory.is_zero() || known)
    }

    /// Whether all of the broker's directories are cordoned.
    pub fn is_cordoned(&self) -> bool {
        !self.directories.is_empty() && self.directories.iter().all(|d| self.cordoned.contains(d))
    }

    fn to_records(&self) -> impl Iterator<Item = MetadataRecord> {
        let registration = MetadataRecord::RegisterBroker {
            id: self.id,
            incarnation: self.incarnation,
            broker_epoch: self.broker_epoch,
            endpoints: self.endpoints.clone(),
            rack: self.rack.clone(),
            directories: self.directories.clone(),
        };
        let fence = MetadataRecord::FenceBroker {
            id: self.id,
            fenced: true,
        };
        let directories = MetadataRecord::BrokerDirectories {
            id: self.id,
            online: self.directories.clone(),
            cordoned: self.cordoned.clone(),
        };
        let has_cordoned = !self.cordoned.is_empty();
        std::iter::once(registration)
            .chain(has_cordoned.then_some(directories))
            .chain(self.fenced.then_some(fence))
    }
}

/// The configuration values set on one resource, by key.
pub type ConfigValues = BTreeMap<String, String>;

/// The complete cluster metadata.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Image {
    /// The index of the last metadata log entry that this image includes.
    pub version: u64,
    pub topics: HashTrieMapSync<TopicId, Arc<TopicImage>>,
    /// Topic ids by name.
    pub topic_ids: RedBlackTreeMapSync<Arc<str>, TopicId>,
    /// The dynamic configuration of each resource.
    pub configs: RedBlackTreeMapSync<ConfigResource, Arc<ConfigValues>>,
    pub brokers: BTreeMap<BrokerId, Arc<BrokerImage>>,
    /// Finalized features and their levels.
    pub features: BTreeMap<String, i16>,
    /// The first producer id of the next block to allocate.
    pub next_producer_id: i64,
    /// ACLs, credentials, quotas and delegation tokens.
    pub security: SecurityImage,
    /// The deleted topics that may still have objects in the object store.
    pub remote_deletions: RedBlackTreeSetSync<TopicId>,
    /// Broker modes and the rebalance.
    pub operations: OperationsImage,
    pub mirrors: MirrorsImage,
    pub deleted: DeletedTopicsImage,
}

impl Image {
    pub fn topic(&self, name: &str) -> Option<&Arc<TopicImage>> {
        self.topic_ids.get(name).and_then(|id| self.topics.get(id))
    }

    pub fn topic_by_id(&self, id: &TopicId) -> Option<&Arc<TopicImage>> {
        self.topics.get(id)
    }

    /// Returns the dynamic configuration of a resource.
    pub fn config(&self, kind: ResourceKind, name: &str) -> Option<&Arc<ConfigValues>> {
        self.configs.get(&ConfigResource {
            kind,
            name: name.to_owned(),
        })
    }

    /// Brokers that are not fenced, in order of id.
    pub fn alive_brokers(&self) -> impl Iterator<Item = &Arc<BrokerImage>> {
        self.brokers.values().filter(|broker| !broker.fenced)
    }

    /// Whether the broker's replica of the partition is in an offline log directory.
    pub fn is_in_offline_directory(&self, partition: &PartitionImage, broker: BrokerId) -> bool {
        let directory = partition.directory_of(broker);
        self.brokers
            .get(&broker)
            .is_some_and(|known| !known.has_online(directory))
    }

    /// Returns records that rebuild this image, for a snapshot. They are sorted by name, so that
    /// equal images produce equal snapshots.
    pub fn to_records(&self) -> Vec<MetadataRecord> {
        let mut records = Vec::new();
        for (name, level) in &self.features {
            records.push(MetadataRecord::FeatureLevel {
                name: name.clone(),
                level: *level,
            });
        }
        records.push(MetadataRecord::ProducerIds {
            next: self.next_producer_id,
        });
        for broker in self.brokers.values() {
            records.extend(broker.to_records());
        }
        records.extend(self.deleted.to_records());
        for id in self.topic_ids.values() {
            if let Some(topic) = self.topics.get(id) {
                records.extend(topic.to_records());
            }
        }
        for (resource, values) in &self.configs {
            records.extend(values.iter().map(|(key, value)| MetadataRecord::Config {
                resource: resource.clone(),
                key: key.clone(),
                value: Some(value.clone()),
            }));
        }
        records.extend(self.security.to_records());
        records.extend(self.operations.to_records());
        records.extend(self.mirrors.to_records());
        for topic_id in &self.remote_deletions {
            records.push(MetadataRecord::RemoteDeletion {
                topic_id: *topic_id,
                is_pending: true,
            });
        }
        records
    }

    /// Builds an image by replaying records.
    pub fn of_records<'a>(records: impl IntoIterator<Item = &'a MetadataRecord>) -> Image {
        let mut image = Image::default();
        for record in records {
            image.replay(record);
        }
        image
    }

    /// Applies one record. A record that refers to a missing topic, partition or broker is ignored:
    /// the controller never writes one, and it must not prevent a broker from starting.
    #[expect(clippy::too_many_lines, reason = "an arm for each record")]
    pub fn replay(&mut self, record: &MetadataRecord) {
        match record {
            MetadataRecord::Topic { name, id } => self.replay_topic(name, *id),
            MetadataRecord::RemoveTopic { id } => {
                self.replay_remove_topic(id);
                self.mirrors.replay(record);
            }
            MetadataRecord::RetainTopic { id, retention } => self.replay_retention(id, retention),
            MetadataRecord::RestoredTopic { id, restoration } => {
                self.deleted.set_restoration(*id, Some(restoration));
            }
            MetadataRecord::RestoredPartition {
                topic_id,
                partition,
                restored,
            } => self.change_partition(topic_id, *partition, |image| {
                image.restored = Some(Arc::new(restored.clone()));
            }),
            MetadataRecord::Partition { .. } => self.replay_partition(record),
            MetadataRecord::PartitionChange { .. } => self.replay_partition_change(record),
            MetadataRecord::PartitionReassignment {
                topic_id,
                partition,
                ..
            }
            | MetadataRecord::EligibleLeaders {
                topic_id,
                partition,
                ..
            } => self.change_partition(topic_id, *partition, |it| it.replay_special(record)),
            MetadataRecord::MirrorPartition {
                topic_id,
                partition,
                ..
            }
            | MetadataRecord::FirstCopy {
                topic_id,
                partition,
                ..
            }
            | MetadataRecord::FirstOwnEpoch {
                topic_id,
                partition,
                ..
            } => self.change_partition(topic_id, *partition, |image| image.replay_mirror(record)),
            MetadataRecord::Mirror { .. }
            | MetadataRecord::MirrorTopic { .. }
            | MetadataRecord::TransactionOutcomes { .. }
            | MetadataRecord::SkippedProducerIds { .. } => self.mirrors.replay(record),
            MetadataRecord::Config {
                resource,
                key,
                value,
            } => {
                self.replay_config(resource, key, value.as_deref());
            }
            MetadataRecord::RegisterBroker { .. } => self.replay_register_broker(record),
            MetadataRecord::FenceBroker { id, fenced } => {
                if let Some(broker) = self.brokers.get_mut(id) {
                    Arc::make_mut(broker).fenced = *fenced;
                }
            }
            MetadataRecord::UnregisterBroker { id } => {
                self.brokers.remove(id);
                self.operations.replay(record);
            }
            MetadataRecord::ProducerIds { next } => self.next_producer_id = *next,
            MetadataRecord::FeatureLevel { name, level: 0 } => {
                self.features.remove(name);
            }
            MetadataRecord::FeatureLevel { name, level } => {
                self.features.insert(name.clone(), *level);
            }
            MetadataRecord::RaiseLeaderEpochs { broker } => self.replay_raise_epochs(*broker),
            MetadataRecord::BrokerDirectories {
                id,
                online,
                cordoned,
            } => self.replay_directories(*id, online, cordoned),
            MetadataRecord::AssignDirectory {
                broker,
                directory,
                partitions,
            } => {
                for (topic, partitions) in partitions {
                    self.replay_assign(*broker, *directory, topic, partitions);
                }
            }
            MetadataRecord::Acl { .. }
            | MetadataRecord::RemoveAcl { .. }
            | MetadataRecord::ScramCredential { .. }
            | MetadataRecord::RemoveScramCredential { .. }
            | MetadataRecord::ClientQuota { .. }
            | MetadataRecord::DelegationToken { .. }
            | MetadataRecord::RemoveDelegationToken { .. } => self.security.replay(record),
            MetadataRecord::BrokerMode { .. }
            | MetadataRecord::Rebalance { .. }
            | MetadataRecord::PartitionMove { .. } => self.operations.replay(record),
            MetadataRecord::FencingReason { .. } => {}
            MetadataRecord::RemoteLog { .. } | MetadataRecord::RemoteDeletion { .. } => {
                self.replay_remote(record);
            }
        }
    }

    fn replay_remote(&mut self, record: &MetadataRecord) {
        match *record {
            MetadataRecord::RemoteLog {
                topic_id,
                partition,
                log,
            } => self.change_partition(&topic_id, partition, |it| it.remote = Some(Arc::new(log))),
            MetadataRecord::RemoteDeletion {
                topic_id,
                is_pending: true,
            } => self.remote_deletions.insert_mut(topic_id),
            MetadataRecord::RemoteDeletion { topic_id, .. } => {
                self.remote_deletions.remove_mut(&topic_id);
            }
            _ => {}
        }
    }

    fn replay_topic(&mut self, name: &str, id: TopicId) {
        let name: Arc<str> = name.into();
        self.deleted.remove(&id);
        self.topic_ids.insert_mut(Arc::clone(&name), id);
        self.topics.insert_mut(
            id,
            Arc::new(TopicImage {
                name,
                id,
                partitions: Vec::new(),
            }),
        );
    }

    fn replay_remove_topic(&mut self, id: &TopicId) {
        let Some(topic) = self.topics.get(id).cloned() else {
            return self.deleted.remove(id);
        };
        self.topics.remove_mut(id);
        self.topic_ids.remove_mut(&topic.name);
        self.configs.remove_mut(&ConfigResource::topic(&topic.name));
        self.deleted.set_restoration(*id, None);
    }

    fn change_topic(&mut self, id: &TopicId, change: impl FnOnce(&mut TopicImage)) {
        if let Some(topic) = self.topics.get_mut(id) {
            change(Arc::make_mut(topic));
        }
    }

    fn change_partition(
        &mut self,
        id: &TopicId,
        index: i32,
        change: impl FnOnce(&mut PartitionImage),
    ) {
        self.change_topic(id, |topic| {
            let index = usize::try_from(index).unwrap_or(usize::MAX);
            if let Some(partition) = topic.partitions.get_mut(index) {
                change(partition);
            }
        });
    }

    fn replay_partition(&mut self, record: &MetadataRecord) {
        let MetadataRecord::Partition {
            topic_id,
            partition,
            replicas,
            directories,
            isr,
            leader,
            leader_epoch,
            partition_epoch,
        } = record
        else {
            return;
        };
        self.change_topic(topic_id, |topic| {
            let neighbour = topic.partitions.last();
            let replicas = shared(replicas, neighbour.map(|last| &last.replicas));
            let image = PartitionImage {
                directories: shared(directories, neighbour.map(|last| &last.directories)),
                isr: shared(isr, Some(&replicas)),
                replicas,
                leader: *leader,
                leader_epoch: LeaderEpoch(*leader_epoch),
                partition_epoch: *partition_epoch,
                special: None,
                remote: None,
                mirror: None,
                first_copy_restarts: None,
                first_own_epoch: None,
                restored: None,
            };
            let index = usize::try_from(*partition).unwrap_or(usize::MAX);
            if index == topic.partitions.len() {
                topic.partitions.push(image);
            } else if let Some(existing) = topic.partitions.get_mut(index) {
                *existing = image;
            }
        });
    }

    fn replay_partition_change(&mut self, record: &MetadataRecord) {
        let MetadataRecord::PartitionChange {
            topic_id,
            partition,
            isr,
            leader,
            replicas,
        } = record
        else {
            return;
        };
        self.change_partition(topic_id, *partition, |image| {
            if let Some(isr) = isr {
                image.isr = isr.as_slice().into();
            }
            if let Some((replicas, directories)) = replicas {
                image.replicas = replicas.as_slice().into();
                image.directories = directories.as_slice().into();
            }
            if let Some(leader) = leader {
                image.set_leader(*leader);
            }
            image.partition_epoch = image.partition_epoch.saturating_add(1);
        });
    }

    fn replay_config(&mut self, resource: &ConfigResource, key: &str, value: Option<&str>) {
        if let Some(group) = crate::access_rules::group_of_key(key)
            && (resource.kind, &*resource.name) == (ResourceKind::Broker, "")
        {
            self.security.members.set(group, value);
        }
        let Some(value) = value else {
            return self.remove_config(resource, key);
        };
        if let Some(values) = self.configs.get_mut(resource) {
            Arc::make_mut(values).insert(key.to_owned(), value.to_owned());
            return;
        }
        let values = ConfigValues::from([(key.to_owned(), value.to_owned())]);
        self.configs.insert_mut(resource.clone(), Arc::new(values));
    }

    fn remove_config(&mut self, resource: &ConfigResource, key: &str) {
        let Some(values) = self.configs.get_mut(resource) else {
            return;
        };
        Arc::make_mut(values).remove(key);
        if values.is_empty() {
            self.configs.remove_mut(resource);
        }
    }

    fn replay_register_broker(&mut self, record: &MetadataRecord) {
        let MetadataRecord::RegisterBroker {
            id,
            incarnation,
            broker_epoch,
            endpoints,
            rack,
            directories,
        } = record
        else {
            return;
        };
        let broker = BrokerImage {
            id: *id,
            incarnation: *incarnation,
            broker_epoch: *broker_epoch,
            endpoints: endpoints.clone(),
            rack: rack.clone(),
            directories: directories.clone(),
            cordoned: Vec::new(),
            fenced: false,
        };
        self.brokers.insert(*id, Arc::new(broker));
    }

    fn replay_directories(
        &mut self,
        id: BrokerId,
        online: &[DirectoryId],
        cordoned: &[DirectoryId],
    ) {
        if let Some(broker) = self.brokers.get_mut(&id) {
            let broker = Arc::make_mut(broker);
            broker.directories = online.to_vec();
            broker.cordoned = cordoned.to_vec();
        }
    }

    fn replay_assign(
        &mut self,
        broker: BrokerId,
        directory: DirectoryId,
        topic: &TopicId,
        partitions: &[i32],
    ) {
        self.change_topic(topic, |topic| {
            for index in partitions {
                let index = usize::try_from(*index).unwrap_or(usize::MAX);
                let neighbour = index.checked_sub(1).and_then(|at| topic.partitions.get(at));
                let neighbour = neighbour.map(|neighbour| Arc::clone(&neighbour.directories));
                let Some(image) = topic.partitions.get_mut(index) else {
                    continue;
                };
                let at = image.replicas.iter().position(|replica| *replica == broker);
                let mut directories = image.directories.to_vec();
                if let Some(place) = at.and_then(|at| directories.get_mut(at)) {
                    *place = directory;
                    image.directories = shared(&directories, neighbour.as_ref());
                    image.partition_epoch = image.partition_epoch.saturating_add(1);
                }
            }
        });
    }

    fn replay_raise_epochs(&mut self, broker: BrokerId) {
        let leads = |partition: &PartitionImage| partition.leader == broker;
        let ids: Vec<TopicId> = self
            .topics
            .values()
            .filter(|topic| topic.partitions.iter().any(leads))
            .map(|topic| topic.id)
            .collect();
        for id in ids {
            self.change_topic(&id, |topic| {
                for partition in topic.partitions.iter_mut().filter(|p| leads(p)) {
                    let epoch = partition.leader_epoch.0.saturating_add(1);
                    partition.leader_epoch = LeaderEpoch(epoch);
                    partition.partition_epoch = partition.partition_epoch.saturating_add(1);
                }
            });
        }
    }
}

/// Returns `list` as an `Arc`, reusing `neighbour` if it is equal. This saves memory in a large
/// cluster, where most adjacent partitions have equal lists and most ISRs equal their replicas.
fn shared<T: PartialEq + Clone>(list: &[T], neighbour: Option<&Arc<[T]>>) -> Arc<[T]> {
    match neighbour {
        Some(neighbour) if **neighbour == *list => Arc::clone(neighbour),
        _ => list.into(),
    }
}
