//! The security part of the metadata [`Image`](super::Image): ACLs, SCRAM credentials, client
//! quotas and delegation tokens.

use core::net::IpAddr;
use std::collections::BTreeMap;
use std::sync::Arc;

use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};

use super::records::MetadataRecord;
use crate::access_rules::Members;
use milena_security::{
    Acl, AclIndex, DelegationToken, QuotaEntity, QuotaKey, QuotaName, QuotaShare, QuotaValue,
    ScramCredential, ScramMechanism,
};

/// The quotas of one entity, by key.
pub type QuotaValues = BTreeMap<String, QuotaValue>;

/// The state built from the security records of the metadata log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SecurityImage {
    pub acls: RedBlackTreeSetSync<Acl>,
    /// The same ACLs, indexed for authorization.
    pub acl_index: AclIndex,
    /// The groups that the cluster-wide configuration defines.
    pub members: Members,
    /// SCRAM credentials by user and mechanism.
    pub scram: RedBlackTreeMapSync<(String, ScramMechanism), Arc<ScramCredential>>,
    /// The quotas, by entity.
    pub quotas: RedBlackTreeMapSync<QuotaEntity, Arc<QuotaValues>>,
    /// The delegation tokens, by id.
    pub tokens: RedBlackTreeMapSync<String, Arc<DelegationToken>>,
}

impl SecurityImage {
    /// Applies one record, ignoring records that are not about security.
    pub(super) fn replay(&mut self, record: &MetadataRecord) {
        match record {
            MetadataRecord::Acl { acl } => {
                self.acls.insert_mut(acl.clone());
                self.acl_index.insert(acl);
            }
            MetadataRecord::RemoveAcl { acl } => {
                self.acls.remove_mut(acl);
                self.acl_index.remove(acl);
            }
            MetadataRecord::ScramCredential {
                user,
                mechanism,
                credential,
            } => {
                let credential = Arc::new(credential.clone());
                self.scram
                    .insert_mut((user.clone(), *mechanism), credential);
            }
            MetadataRecord::RemoveScramCredential { user, mechanism } => {
                self.scram.remove_mut(&(user.clone(), *mechanism));
            }
            MetadataRecord::ClientQuota { entity, key, value } => {
                self.replay_quota(entity, key, *value);
            }
            MetadataRecord::DelegationToken { token } => {
                let token = Arc::new(token.clone());
                self.tokens.insert_mut(token.id.clone(), token);
            }
            MetadataRecord::RemoveDelegationToken { id } => {
                self.tokens.remove_mut(id);
            }
            _ => {}
        }
    }

    fn replay_quota(&mut self, entity: &QuotaEntity, key: &str, value: Option<QuotaValue>) {
        let mut values = self.quotas.get(entity).map(|known| (**known).clone());
        let values = values.get_or_insert_default();
        match value {
            Some(value) => values.insert(key.to_owned(), value),
            None => values.remove(key),
        };
        if values.is_empty() {
            self.quotas.remove_mut(entity);
        } else {
            let values = Arc::new(std::mem::take(values));
            self.quotas.insert_mut(entity.clone(), values);
        }
    }

    /// Returns a client's quota per second, and the set of clients that share it. The most specific
    /// entity with such a quota applies, and the user takes precedence over the client id
    /// (`ClientQuotaManager`).
    pub fn client_quota(
        &self,
        user: &str,
        client_id: &str,
        key: QuotaKey,
    ) -> Option<(f64, QuotaShare)> {
        let candidates = |name: &str| {
            let named = QuotaName::Named(name.to_owned());
            [Some(named), Some(QuotaName::Default), None]
        };
        let clients = candidates(client_id);
        for of_user in candidates(user) {
            for of_client in &clients {
                let entity = QuotaEntity {
                    user: of_user.clone(),
                    client_id: of_client.clone(),
                    ip: None,
                };
                if let Some(per_second) = self.quota(&entity, key) {
                    let share = QuotaShare {
                        key,
                        user: entity.user.map(|_| user.to_owned()),
                        client_id: entity.client_id.map(|_| client_id.to_owned()),
                        ip: None,
                    };
                    return Some((per_second, share));
                }
            }
        }
        None
    }

    /// Returns the connection creation rate allowed for an address, per second.
    pub fn connection_quota(&self, address: IpAddr) -> Option<(f64, QuotaShare)> {
        let key = QuotaKey::ConnectionCreationRate;
        let of = |name| QuotaEntity {
            ip: Some(name),
            ..QuotaEntity::default()
        };
        let own = self.quota(&of(QuotaName::Named(address.to_string())), key);
        let per_second = own.or_else(|| self.quota(&of(QuotaName::Default), key))?;
        let share = QuotaShare {
            key,
            user: None,
            client_id: None,
            ip: Some(address),
        };
        Some((per_second, share))
    }

    fn quota(&self, entity: &QuotaEntity, key: QuotaKey) -> Option<f64> {
        let values = self.quotas.get(entity)?;
        values.get(key.name()).map(|value| value.0)
    }

    /// Returns records that rebuild this image.
    pub(super) fn to_records(&self) -> impl Iterator<Item = MetadataRecord> {
        let acls = self
            .acls
            .iter()
            .cloned()
            .map(|acl| MetadataRecord::Acl { acl });
        let scram = self.scram.iter().map(|((user, mechanism), credential)| {
            MetadataRecord::ScramCredential {
                user: user.clone(),
                mechanism: *mechanism,
                credential: (**credential).clone(),
            }
        });
        let quotas = self.quotas.iter().flat_map(|(entity, values)| {
            values
                .iter()
                .map(|(key, value)| MetadataRecord::ClientQuota {
                    entity: entity.clone(),
                    key: key.clone(),
                    value: Some(*value),
                })
        });
        let tokens = self
            .tokens
            .values()
            .map(|token| MetadataRecord::DelegationToken {
                token: (**token).clone(),
            });
        acls.chain(scram).chain(quotas).chain(tokens)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(name: &str) -> Option<QuotaName> {
        Some(QuotaName::Named(name.to_owned()))
    }

    fn image(quotas: &[(Option<QuotaName>, Option<QuotaName>, f64)]) -> SecurityImage {
        let mut image = SecurityImage::default();
        for (user, client_id, value) in quotas.iter().cloned() {
            image.replay(&MetadataRecord::ClientQuota {
                entity: QuotaEntity {
                    user,
                    client_id,
                    ip: None,
                },
                key: "producer_byte_rate".to_owned(),
                value: Some(QuotaValue(value)),
            });
        }
        image
    }

    #[test]
    fn the_most_specific_quota_applies_and_is_shared_per_entity() {
        let default = Some(QuotaName::Default);
        let all = [
            (named("ann"), named("app"), 1.0),
            (named("ann"), default.clone(), 2.0),
            (named("ann"), None, 3.0),
            (default.clone(), named("app"), 4.0),
            (default.clone(), default.clone(), 5.0),
            (default.clone(), None, 6.0),
            (None, named("app"), 7.0),
            (None, default.clone(), 8.0),
        ];
        let shares = [
            (true, true),
            (true, true),
            (true, false),
            (true, true),
            (true, true),
            (true, false),
            (false, true),
            (false, true),
        ];
        let find = |image: &SecurityImage, key| image.client_quota("ann", "app", key);
        for (removed, (by_user, by_client)) in shares.into_iter().enumerate() {
            let image = image(&all[removed..]);
            let (value, share) = find(&image, QuotaKey::ProducerByteRate).unwrap();
            assert_eq!(value, (removed + 1) as f64);
            assert_eq!(share.user.is_some(), by_user, "{removed}");
            assert_eq!(share.client_id.is_some(), by_client, "{removed}");
            assert_eq!(find(&image, QuotaKey::ConsumerByteRate), None);
        }
        assert_eq!(find(&image(&[]), QuotaKey::ProducerByteRate), None);
    }
}
