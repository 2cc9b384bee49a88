//! Limits the partitions per broker, and the memory of configurations, ACLs and other settings.
//!
//! Metadata is persistent, so a node that ran out of memory for it would fail at every restart.
//! Requests that add nothing are never refused. Reassignments are exempt, because they relieve a
//! broker that is above its limit. Invariant: [`Usage`] matches the planned image.

use std::collections::BTreeMap;

use super::Planner;
use super::partitions::Replicas;
use crate::effective_config::EffectiveConfig;
use crate::image::{ConfigValues, Image};
use crate::records::{ConfigResource, MetadataRecord, ResourceKind};
use crate::refusal::Refusal;
use milena_security::{Acl, AclPattern, DelegationToken, QuotaEntity, QuotaName, ScramCredential};
use milena_settings::key;
use milena_settings::keys::KeyName;
use milena_wire::model::{BrokerId, is_internal};

const PARTITIONS_MAX: &str = "milena.broker.partitions.max";
const SETTINGS_BYTES_MAX: &str = "milena.settings.bytes.max";
/// The memory of a map entry or an ACL, without its text.
const ENTRY_BYTES: usize = 768;
/// The memory of a configuration value, without its text.
const VALUE_BYTES: usize = 128;
/// A node that is also a controller holds up to this many images, which share no memory.
const IMAGES: usize = 3;
/// An internal topic of up to this many partitions can always be created, because no group or
/// transaction works without it.
const INTERNAL_PARTITIONS_MAX: usize = 200;

/// The replica counts and the settings memory of an image.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Usage {
    /// The number of replicas of each broker that has any.
    replicas: BTreeMap<BrokerId, usize>,
    settings_bytes: usize,
}

impl Usage {
    pub(super) fn of(image: &Image) -> Usage {
        let mut usage = Usage::default();
        for partition in image.topics.values().flat_map(|topic| &topic.partitions) {
            usage.add_replicas(&partition.replicas);
        }
        let configs = image.configs.iter();
        let configs = configs.map(|(resource, values)| config_bytes(resource, values));
        let security = image.security.to_records().map(|it| stored_bytes(&it));
        usage.settings_bytes = configs.chain(security).sum();
        usage
    }

    /// Replays a record into `image`, and counts the difference.
    pub(super) fn replay(&mut self, image: &mut Image, record: &MetadataRecord) {
        for replicas in affected_replicas(image, record) {
            self.remove_replicas(replicas);
        }
        let before = affected_bytes(image, record);
        image.replay(record);
        for replicas in affected_replicas(image, record) {
            self.add_replicas(replicas);
        }
        let grown = self.settings_bytes + affected_bytes(image, record);
        self.settings_bytes = grown.saturating_sub(before);
    }

    fn add_replicas(&mut self, replicas: &[BrokerId]) {
        for broker in replicas {
            *self.replicas.entry(*broker).or_default() += 1;
        }
    }

    fn remove_replicas(&mut self, replicas: &[BrokerId]) {
        for broker in replicas {
            match self.replicas.get_mut(broker) {
                Some(count @ 2..) => *count -= 1,
                _ => drop(self.replicas.remove(broker)),
            }
        }
    }
}

/// Returns the replica lists in `image` that a record can change.
fn affected_replicas<'a>(
    image: &'a Image,
    record: &MetadataRecord,
) -> impl Iterator<Item = &'a [BrokerId]> + use<'a> {
    let partitions = match record {
        MetadataRecord::RemoveTopic { id } => image.topic_by_id(id).map(|it| &it.partitions[..]),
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
        } => image
            .topic_by_id(topic_id)
            .and_then(|topic| topic.partition(*partition))
            .map(std::slice::from_ref),
        _ => None,
    };
    partitions.into_iter().flatten().map(|it| &*it.replicas)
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
            .and_then(|topic| of_resource(&topic_resource(&topic.name))),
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

pub(super) fn topic_resource(name: &str) -> ConfigResource {
    ConfigResource {
        kind: ResourceKind::Topic,
        name: name.to_owned(),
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
        let resource = topic_resource(name);
        let is_small = config_bytes(&resource, values) <= 8 * ENTRY_BYTES;
        if is_internal(name) && is_small && placed.len() <= INTERNAL_PARTITIONS_MAX {
            return Ok(());
        }
        self.require_room_for_partitions(placed)?;
        self.require_room_for_values(&resource, values)
    }

    /// Checks that the brokers have room for the replicas of new partitions.
    pub(super) fn require_room_for_partitions(&self, placed: &[Replicas]) -> Result<(), Refusal> {
        let max = self.limit(key!(PARTITIONS_MAX));
        let mut added = Usage::default();
        placed.iter().for_each(|it| added.add_replicas(it));
        for (broker, added) in added.replicas {
            let held = self.controller.usage.replicas.get(&broker);
            let total = held.copied().unwrap_or(0) + added;
            if total > max {
                return Err(Refusal::PolicyViolation(format!(
                    "Broker {broker} would hold {total} partitions, more than {PARTITIONS_MAX}={max}. \
                     Delete topics, add brokers, or give the nodes more memory."
                )));
            }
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
        let before = before.map_or(0, |before| config_bytes(resource, before));
        self.require_bytes(config_bytes(resource, values).saturating_sub(before))
    }

    /// Checks that there is room for all of these security records.
    pub(super) fn require_room_for(&self, records: &[MetadataRecord]) -> Result<(), Refusal> {
        let growth = |it| stored_bytes(it).saturating_sub(affected_bytes(self.image(), it));
        self.require_bytes(records.iter().map(growth).sum())
    }

    fn require_bytes(&self, bytes: usize) -> Result<(), Refusal> {
        let max = self.limit(key!(SETTINGS_BYTES_MAX));
        if bytes == 0 || IMAGES * (self.controller.usage.settings_bytes + bytes) <= max {
            return Ok(());
        }
        Err(Refusal::PolicyViolation(format!(
            "Configurations, ACLs, credentials, quotas and tokens would exceed {SETTINGS_BYTES_MAX}={max}. \
             Delete some, or give the nodes more memory."
        )))
    }

    fn limit(&self, key: KeyName) -> usize {
        EffectiveConfig::of_file(&self.config().tables).read(key)
    }
}
