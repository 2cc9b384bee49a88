//! What a Kafka cluster knows of its users: ACLs, credentials and quotas.
//!
//! Part of `kafka_cluster`. Invariant: what would mean something else here does not come along, and is named.

use std::collections::BTreeMap;

use milena_metadata::MetadataRecord;
use milena_security::{
    Acl, AclOperation, AclPattern, Permission, QuotaEntity, QuotaName, QuotaValue, ResourceType,
    ScramCredential, ScramMechanism,
};
use milena_wire::model::{Uuid, shown};
use milena_wire::protocol::kafka_metadata::{KafkaAcl, KafkaRecord};

type Entity = Vec<(String, Option<String>)>;

/// What a later record takes the place of.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Acl(Uuid),
    Credential(String, i8),
    Quota(Entity, String),
}

/// Each as a record of ours, or its name if it can be none.
#[derive(Debug, Default)]
pub(super) struct KafkaUsers(BTreeMap<Subject, Result<MetadataRecord, String>>);

impl KafkaUsers {
    /// Takes the next record; those of other kinds change nothing.
    pub(super) fn replay(&mut self, record: KafkaRecord) {
        let (ours, subject) = match record {
            KafkaRecord::Acl { id, acl } => {
                let ours = acl.map(|acl| {
                    let [who, host, name] = [&acl.principal, &acl.host, &acl.name].map(shown);
                    of_acl(&acl).ok_or_else(|| format!("the ACL for {who} from {host} on {name}"))
                });
                (ours, Subject::Acl(id))
            }
            KafkaRecord::ScramCredential {
                user,
                mechanism,
                credential,
            } => {
                let name = || format!("a password of {}", shown(&user));
                let ours =
                    credential.map(|it| of_credential(&user, mechanism, it).ok_or_else(name));
                (ours, Subject::Credential(user, mechanism))
            }
            KafkaRecord::ClientQuota {
                mut entity,
                key,
                value,
            } => {
                entity.sort();
                let name = || format!("the quota {} of {entity:?}", shown(&key));
                let ours = value
                    .map(|bits| of_quota(&entity, &key, f64::from_bits(bits)).ok_or_else(name));
                (ours, Subject::Quota(entity, key))
            }
            _ => return,
        };
        match ours {
            Some(ours) => self.0.insert(subject, ours),
            None => self.0.remove(&subject),
        };
    }

    /// What is left in the end.
    pub(super) fn into_records(self) -> impl Iterator<Item = Result<MetadataRecord, String>> {
        self.0.into_values()
    }
}

fn of_acl(acl: &KafkaAcl) -> Option<MetadataRecord> {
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

fn of_credential(
    user: &str,
    mechanism: i8,
    ([salt, stored_key, server_key], iterations): ([Vec<u8>; 3], i32),
) -> Option<MetadataRecord> {
    let mut known = ScramMechanism::ALL.into_iter();
    Some(MetadataRecord::ScramCredential {
        user: user.to_owned(),
        mechanism: known.find(|known| *known as i8 == mechanism)?,
        credential: ScramCredential {
            salt,
            stored_key,
            server_key,
            iterations,
        },
    })
}

fn of_quota(parts: &Entity, key: &str, value: f64) -> Option<MetadataRecord> {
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
    // Kafka takes the name of a host as well, and an address in any spelling.
    if let Some(QuotaName::Named(address)) = &mut entity.ip {
        *address = address.parse::<std::net::IpAddr>().ok()?.to_string();
    }
    entity.judge(key, value).ok()?;
    let (key, value) = (key.to_owned(), Some(QuotaValue(value)));
    Some(MetadataRecord::ClientQuota { entity, key, value })
}
