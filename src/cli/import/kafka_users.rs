//! Converts a Kafka cluster's ACLs, SCRAM credentials and client quotas.
//!
//! Used by `kafka_cluster`. Invariant: an item that would have a different meaning in Milena is
//! reported instead of imported.

use std::collections::BTreeMap;

use milena_metadata::MetadataRecord;
use milena_security::{
    Acl, AclOperation, AclPattern, Permission, QuotaEntity, QuotaName, QuotaValue, ResourceType,
    ScramCredential, ScramMechanism,
};
use milena_wire::model::{Uuid, shown};
use milena_wire::protocol::kafka_metadata::{KafkaAcl, KafkaRecord};

type Entity = Vec<(String, Option<String>)>;

/// The key under which a later record replaces an earlier one.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Acl(Uuid),
    Credential(String, i8),
    Quota(Entity, String),
}

/// Each item as a Milena record, or its description if it cannot be converted.
#[derive(Debug, Default)]
pub(super) struct KafkaUsers(BTreeMap<Subject, Result<MetadataRecord, String>>);

impl KafkaUsers {
    /// Replays the next record, ignoring records of other kinds.
    pub(super) fn replay(&mut self, record: KafkaRecord) {
        let (converted, subject) = match record {
            KafkaRecord::Acl { id, acl } => {
                let converted = acl.map(|acl| {
                    let [principal, host, name] = [&acl.principal, &acl.host, &acl.name].map(shown);
                    convert_acl(&acl)
                        .ok_or_else(|| format!("the ACL for {principal} from {host} on {name}"))
                });
                (converted, Subject::Acl(id))
            }
            KafkaRecord::ScramCredential {
                user,
                mechanism,
                credential,
            } => {
                let name = || format!("a password of {}", shown(&user));
                let converted =
                    credential.map(|it| convert_credential(&user, mechanism, it).ok_or_else(name));
                (converted, Subject::Credential(user, mechanism))
            }
            KafkaRecord::ClientQuota {
                mut entity,
                key,
                value,
            } => {
                entity.sort();
                let name = || format!("the quota {} of {entity:?}", shown(&key));
                let converted = value.map(|bits| {
                    convert_quota(&entity, &key, f64::from_bits(bits)).ok_or_else(name)
                });
                (converted, Subject::Quota(entity, key))
            }
            _ => return,
        };
        match converted {
            Some(converted) => self.0.insert(subject, converted),
            None => self.0.remove(&subject),
        };
    }

    /// Returns the items that exist at the end of the log.
    pub(super) fn into_records(self) -> impl Iterator<Item = Result<MetadataRecord, String>> {
        self.0.into_values()
    }
}

fn convert_acl(acl: &KafkaAcl) -> Option<MetadataRecord> {
    let acl = Acl {
        resource: ResourceType::of_code(acl.resource_type)?,
        pattern: AclPattern::of_code(acl.pattern_type, acl.name.clone())?,
        principal: acl.principal.clone(),
        host: acl.host.clone(),
        operation: AclOperation::of_code(acl.operation)?,
        permission: Permission::of_code(acl.permission)?,
    };
    Some(MetadataRecord::Acl { acl })
}

fn convert_credential(
    user: &str,
    mechanism: i8,
    ([salt, stored_key, server_key], iterations): ([Vec<u8>; 3], i32),
) -> Option<MetadataRecord> {
    Some(MetadataRecord::ScramCredential {
        user: user.to_owned(),
        mechanism: ScramMechanism::ALL
            .into_iter()
            .find(|known| *known as i8 == mechanism)?,
        credential: ScramCredential {
            salt,
            stored_key,
            server_key,
            iterations,
        },
    })
}

fn convert_quota(parts: &Entity, key: &str, value: f64) -> Option<MetadataRecord> {
    let mut entity = QuotaEntity::default();
    for (kind, name) in parts {
        let part = match kind.as_str() {
            "user" => &mut entity.user,
            "client-id" => &mut entity.client_id,
            "ip" => &mut entity.ip,
            _ => return None,
        };
        *part = Some(name.clone().map_or(QuotaName::Default, QuotaName::Named));
    }
    // Kafka also accepts host names and non-canonical addresses.
    if let Some(QuotaName::Named(address)) = &mut entity.ip {
        *address = address.parse::<std::net::IpAddr>().ok()?.to_string();
    }
    entity.judge(key, value).ok()?;
    Some(MetadataRecord::ClientQuota {
        entity,
        key: key.to_owned(),
        value: Some(QuotaValue(value)),
    })
}
