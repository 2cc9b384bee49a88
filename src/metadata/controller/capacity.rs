//! Limits the partitions per broker, and the memory of configurations, ACLs and other settings.
//!
//! Metadata is persistent, so a node that ran out of memory for it would fail at every restart.
//! Requests that add nothing are never refused. Reassignments are exempt, because they relieve a
//! broker that is above its limit. Invariant: [`Usage`] matches the planned image.

mod report;

use std::cell::Cell;
use std::collections::BTreeMap;

pub use self::report::Capacity;
use super::partitions::Replicas;
use super::{Controller, Planner};
use crate::effective_config::EffectiveConfig;
use crate::image::{ConfigValues, Image, PartitionImage};
use crate::records::{ConfigResource, MetadataRecord, ResourceKind};
use crate::refusal::Refusal;
use milena_security::{Acl, AclPattern, DelegationToken, QuotaEntity, QuotaName, ScramCredential};
use milena_settings::key;
use milena_wire::model::ledger::{Level, generated_prefix};
use milena_wire::model::{BrokerId, is_internal};

/// The key that limits the replicas of a broker.
pub const PARTITIONS_MAX: &str = "milena.broker.partitions.max";
/// The key that limits the memory of settings.
pub const SETTINGS_BYTES_MAX: &str = "milena.settings.bytes.max";
/// The length of the longest number.
const NUMBER_BYTES_MAX: usize = 20;
/// The memory of a map entry or an ACL, without its text.
const ENTRY_BYTES: usize = 768;
/// The memory of a configuration value, without its text.
const VALUE_BYTES: usize = 128;
/// A node that is also a controller holds up to this many images, which share no memory.
const IMAGES: usize = 3;
/// An internal topic of up to this many partitions can always be created, because no group or
/// transaction works without it.
const INTERNAL_PARTITIONS_MAX: usize = 200;

/// The number of requests that each limit has refused.
#[derive(Debug, Default, Clone)]
pub(super) struct Refusals {
    partitions: Cell<u64>,
    settings: Cell<u64>,
}

/// The number of replicas of each broker that has any.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
struct ReplicaCounts(BTreeMap<BrokerId, usize>);

impl ReplicaCounts {
    fn of(&self, broker: BrokerId) -> usize {
        self.0.get(&broker).copied().unwrap_or(0)
    }

    fn add(&mut self, replicas: &[BrokerId]) {
        for broker in replicas {
            *self.0.entry(*broker).or_default() += 1;
        }
    }

    fn remove(&mut self, replicas: &[BrokerId]) {
        for broker in replicas {
            match self.0.get_mut(broker) {
                Some(count @ 2..) => *count -= 1,
                _ => drop(self.0.remove(broker)),
            }
        }
    }
}

/// The replica counts and the settings memory of an image.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(super) struct Usage {
    replicas: ReplicaCounts,
    /// The replicas of the topics with generated names, by their prefix.
    families: BTreeMap<String, ReplicaCounts>,
    settings_bytes: usize,
}

impl Usage {
    pub(super) fn of(image: &Image) -> Usage {
        let mut usage = Usage::default();
        for topic in image.topics.values() {
            usage.count(&topic.name, &topic.partitions, ReplicaCounts::add);
        }
        let configs = image.configs.iter();
        let configs = configs.map(|(resource, values)| config_bytes(resource, values));
        let security = image.security.to_records().map(|it| stored_bytes(&it));
        usage.settings_bytes = configs.chain(security).sum();
        usage
    }

    /// Replays a record into `image`, and counts the difference.
    pub(super) fn replay(&mut self, image: &mut Image, record: &MetadataRecord) {
        if let Some((topic, partitions)) = affected_partitions(image, record) {
            self.count(topic, partitions, ReplicaCounts::remove);
        }
        let before = affected_bytes(image, record);
        image.replay(record);
        if let Some((topic, partitions)) = affected_partitions(image, record) {
            self.count(topic, partitions, ReplicaCounts::add);
        }
        let grown = self.settings_bytes + affected_bytes(image, record);
        self.settings_bytes = grown.saturating_sub(before);
    }

    /// Applies the replicas of a topic's partitions to the totals and to its family.
    fn count(
        &mut self,
        topic: &str,
        partitions: &[PartitionImage],
        change: fn(&mut ReplicaCounts, &[BrokerId]),
    ) {
        let apply = |counts: &mut ReplicaCounts| {
            partitions
                .iter()
                .for_each(|it| change(counts, &it.replicas));
        };
        apply(&mut self.replicas);
        if let Some(prefix) = generated_prefix(topic) {
            let family = self.families.entry(prefix.to_owned()).or_default();
            apply(family);
            if family.0.is_empty() {
                self.families.remove(prefix);
            }
        }
    }
}

/// Returns the topic and the partitions in `image` whose replicas a record can change.
fn affected_partitions<'a>(
    image: &'a Image,
    record: &MetadataRecord,
) -> Option<(&'a str, &'a [PartitionImage])> {
    match record {
        MetadataRecord::RemoveTopic { id } => {
            let topic = image.topic_by_id(id)?;
            Some((&topic.name, &topic.partitions))
        }
        MetadataRecord::Partition {
            topic_id,
            partition,
            ..
        }
        | MetadataRecord::PartitionChange {
            topic_id,
            partition,
            replicas: Some(_),
            ..
        } => {
            let topic = image.topic_by_id(topic_id)?;
            Some((
                &topic.name,
                std::slice::from_ref(topic.partition(*partition)?),
            ))
        }
        _ => None,
    }
}

/// Returns the memory of the settings in `image` that a record can change.
fn affected_bytes(image: &Image, record: &MetadataRecord) -> usize {
    let security = &image.security;
    let of_resource = |resource: &ConfigResource| {
        let values = image.configs.get(resource)?;
        Some(config_bytes(resource, values))
    };
    let bytes = match record {
        MetadataRecord::Config { resource, .. } => of_resource(resource),
        MetadataRecord::RemoveTopic { id } => image
            .topic_by_id(id)
            .and_then(|topic| of_resource(&ConfigResource::topic(&topic.name))),
        MetadataRecord::Acl { acl } | MetadataRecord::RemoveAcl { acl } => {
            security.acls.contains(acl).then(|| acl_bytes(acl))
        }
        MetadataRecord::ScramCredential {
            user, mechanism, ..
        }
        | MetadataRecord::RemoveScramCredential { user, mechanism } => {
            let credential = security.scram.get(&(user.clone(), *mechanism));
            credential.map(|credential| credential_bytes(user, credential))
        }
        MetadataRecord::ClientQuota { entity, key, .. } => {
            let values = security.quotas.get(entity);
            let is_set = values.is_some_and(|values| values.contains_key(key));
            is_set.then(|| quota_bytes(entity))
        }
        MetadataRecord::DelegationToken {
            token: DelegationToken { id, .. },
        }
        | MetadataRecord::RemoveDelegationToken { id } => {
            security.tokens.get(id).map(|token| token_bytes(token))
        }
        _ => None,
    };
    bytes.unwrap_or(0)
}

/// Returns the memory of the entry that a security record adds.
fn stored_bytes(record: &MetadataRecord) -> usize {
    match record {
        MetadataRecord::Acl { acl } => acl_bytes(acl),
        MetadataRecord::ScramCredential {
            user, credential, ..
        } => credential_bytes(user, credential),
        MetadataRecord::ClientQuota {
            entity,
            value: Some(_),
            ..
        } => quota_bytes(entity),
        MetadataRecord::DelegationToken { token } => token_bytes(token),
        _ => 0,
    }
}

fn config_bytes(resource: &ConfigResource, values: &ConfigValues) -> usize {
    if values.is_empty() {
        return 0;
    }
    let values = values.iter();
    let values = values.map(|(key, value)| VALUE_BYTES + key.len() + value.len());
    ENTRY_BYTES + resource.name.len() + values.sum::<usize>()
}

/// The index of the ACLs holds a second copy of the text.
fn acl_bytes(acl: &Acl) -> usize {
    let (AclPattern::Literal(name) | AclPattern::Prefixed(name)) = &acl.pattern;
    ENTRY_BYTES + 2 * (name.len() + acl.principal.len() + acl.host.len())
}

fn credential_bytes(user: &str, credential: &ScramCredential) -> usize {
    ENTRY_BYTES + user.len() + credential.salt.len()
}

fn quota_bytes(entity: &QuotaEntity) -> usize {
    let names = [&entity.user, &entity.client_id, &entity.ip].map(|name| match name {
        Some(QuotaName::Named(name)) => name.len(),
        _ => 0,
    });
    ENTRY_BYTES + names.iter().sum::<usize>()
}

fn token_bytes(token: &DelegationToken) -> usize {
    let renewers = token.renewers.iter();
    let renewers = renewers.map(|name| size_of::<String>() + name.len());
    ENTRY_BYTES + token.owner.len() + token.requester.len() + renewers.sum::<usize>()
}

impl Planner<'_, '_> {
    /// Checks that the brokers have room for the replicas of a new topic.
    pub(super) fn require_room_for_topic(
        &self,
        name: &str,
        values: &ConfigValues,
        placed: &[Replicas],
    ) -> Result<(), Refusal> {
        let resource = ConfigResource::topic(name);
        let is_small = config_bytes(&resource, values) <= 8 * ENTRY_BYTES;
        if is_internal(name) && is_small && placed.len() <= INTERNAL_PARTITIONS_MAX {
            return Ok(());
        }
        self.require_replicas(placed, generated_prefix(name))?;
        self.require_room_for_values(&resource, values)
    }

    /// Checks that the brokers have room for the replicas of new partitions.
    pub(super) fn require_room_for_partitions(&self, placed: &[Replicas]) -> Result<(), Refusal> {
        self.require_replicas(placed, None)
    }

    /// Checks the limit of each broker, and the share of the topics with a generated `prefix`.
    fn require_replicas(&self, placed: &[Replicas], prefix: Option<&str>) -> Result<(), Refusal> {
        let Controller {
            usage, refusals, ..
        } = &*self.controller;
        let family = prefix.and_then(|prefix| usage.families.get_key_value(prefix));
        let mut added = ReplicaCounts::default();
        placed.iter().for_each(|it| added.add(it));
        for (broker, added) in added.0 {
            let max = self.controller.partitions_max(broker);
            let level = Level::new(usage.replicas.of(broker), max);
            let total = level.used + added;
            let reason = match family {
                _ if total > max => format!("would hold {total} partitions, more than"),
                Some((prefix, held)) if level.is_reserved_from(held.of(broker)) => format!(
                    "holds {} partitions of topics named {prefix}*, which is their share of",
                    held.of(broker)
                ),
                _ => continue,
            };
            // A request for more than the broker has so far does not show a shortage.
            refusals
                .partitions
                .set(refusals.partitions.get() + u64::from(added <= level.used));
            return Err(Refusal::PolicyViolation(format!(
                "Broker {broker} {reason} {PARTITIONS_MAX}={max}. \
                 Delete topics, add brokers, or raise the limit."
            )));
        }
        Ok(())
    }

    /// Checks that there is room to replace the configuration of a resource with `values`.
    pub(super) fn require_room_for_values(
        &self,
        resource: &ConfigResource,
        values: &ConfigValues,
    ) -> Result<(), Refusal> {
        let before = self.image().configs.get(resource);
        // An operator must be able to raise the limits. The known keys bound this exemption.
        let is_exempt = |(key, value): (&String, &String)| {
            before.is_some_and(|before| before.get(key) == Some(value))
                || (value.len() <= NUMBER_BYTES_MAX
                    && self.config().tables.broker_key(key).is_some())
        };
        let is_cluster_default = resource.kind == ResourceKind::Broker && resource.name.is_empty();
        if is_cluster_default && values.iter().all(is_exempt) {
            return Ok(());
        }
        let before = before.map_or(0, |before| config_bytes(resource, before));
        self.require_bytes(config_bytes(resource, values).saturating_sub(before))
    }

    /// Checks that there is room for all of these security records.
    pub(super) fn require_room_for(&self, records: &[MetadataRecord]) -> Result<(), Refusal> {
        let growth = |it| stored_bytes(it).saturating_sub(affected_bytes(self.image(), it));
        self.require_bytes(records.iter().map(growth).sum())
    }

    fn require_bytes(&self, bytes: usize) -> Result<(), Refusal> {
        let max = self.controller.settings_bytes_max();
        if bytes == 0 || IMAGES * (self.controller.usage.settings_bytes + bytes) <= max {
            return Ok(());
        }
        let refusals = &self.controller.refusals.settings;
        refusals.set(refusals.get() + 1);
        Err(Refusal::PolicyViolation(format!(
            "Configurations, ACLs, credentials, quotas and tokens would exceed {SETTINGS_BYTES_MAX}={max}. \
             Delete some, or raise the limit."
        )))
    }
}

impl Controller {
    fn partitions_max(&self, broker: BrokerId) -> usize {
        EffectiveConfig::of_broker(self.planned(), &self.config.tables, broker)
            .read(key!(PARTITIONS_MAX))
    }

    fn settings_bytes_max(&self) -> usize {
        EffectiveConfig::of_broker(self.planned(), &self.config.tables, self.config.node)
            .read(key!(SETTINGS_BYTES_MAX))
    }
}
