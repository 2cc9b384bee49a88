//! Changes ACLs, SCRAM credentials, client quotas and delegation tokens.

use std::collections::{BTreeSet, HashSet};

use super::Planner;
use super::features::{RECORDS_VERSION, SECURITY_LEVEL, records_level};
use super::requests::{QuotaChange, ScramChange};
use crate::access_rules;
use crate::records::MetadataRecord;
use crate::refusal::Refusal;
use crate::security_image::SecurityImage;
use milena_security::{Acl, AclFilter, DelegationToken};

/// How many ACLs one request creates or deletes at most (Kafka's `MAX_RECORDS_PER_USER_OP`).
pub const ACLS_PER_REQUEST_MAX: usize = 10_000;

/// How many times one request may compare a filter with an ACL.
const ACL_COMPARISONS_MAX: usize = 10_000_000;

impl Planner<'_, '_> {
    /// Checks that every node can read security records.
    fn require_security_records(&self) -> Result<(), Refusal> {
        if records_level(self.image()) >= SECURITY_LEVEL {
            return Ok(());
        }
        Err(Refusal::UnsupportedVersion(format!(
            "{RECORDS_VERSION} is below {SECURITY_LEVEL}. When every node runs this release or a later one, raise it: \
             kafka-features upgrade --feature {RECORDS_VERSION}={SECURITY_LEVEL}"
        )))
    }

    /// Whether the image has security records, which nodes below [`SECURITY_LEVEL`] cannot read.
    pub(super) fn has_security_records(&self) -> bool {
        self.image().security != SecurityImage::default()
    }

    fn write_if_room(&mut self, record: MetadataRecord) -> Result<(), Refusal> {
        self.require_room_for(std::slice::from_ref(&record))?;
        self.write(record);
        Ok(())
    }

    /// Creates ACLs. Creating an existing ACL succeeds without a record.
    pub(super) fn create_acls(&mut self, acls: Vec<Acl>) -> Vec<Result<(), Refusal>> {
        let mut create = |acl| {
            self.require_security_records()?;
            access_rules::admit_acl(self.image(), &acl)?;
            if !self.image().security.acls.contains(&acl) {
                self.write_if_room(MetadataRecord::Acl { acl })?;
            }
            Ok(())
        };
        acls.into_iter().map(&mut create).collect()
    }

    /// Deletes the matching ACLs. An ACL that matches several filters is reported for each of them.
    pub(super) fn delete_acls(&mut self, filters: &[AclFilter]) -> Vec<Result<Vec<Acl>, Refusal>> {
        let mut deleted = BTreeSet::new();
        let mut reported = 0;
        let acls = &self.image().security.acls;
        let filters_max = (ACL_COMPARISONS_MAX / acls.size().max(1)).max(1);
        let mut find = |(index, filter): (usize, &AclFilter)| {
            if index >= filters_max {
                return Err(Refusal::PolicyViolation(format!(
                    "With {} ACLs, one request may have at most {filters_max} filters; send the others in another request.",
                    acls.size()
                )));
            }
            let found: Vec<Acl> = acls
                .iter()
                .filter(|acl| filter.matches(acl))
                .take(ACLS_PER_REQUEST_MAX + 1)
                .cloned()
                .collect();
            if reported + found.len() > ACLS_PER_REQUEST_MAX {
                return Err(Refusal::PolicyViolation(format!(
                    "One request deletes at most {ACLS_PER_REQUEST_MAX} ACLs; use narrower filters in several requests."
                )));
            }
            reported += found.len();
            deleted.extend(found.iter().cloned());
            Ok(found)
        };
        let found = filters.iter().enumerate().map(&mut find).collect();
        for acl in deleted {
            self.write(MetadataRecord::RemoveAcl { acl });
        }
        found
    }

    pub(super) fn alter_scram_credentials(
        &mut self,
        changes: Vec<ScramChange>,
    ) -> Vec<Result<(), Refusal>> {
        let mut alter = |change: ScramChange| {
            self.require_security_records()?;
            let ScramChange {
                user,
                mechanism,
                credential,
            } = change;
            let known = &self.image().security.scram;
            let record = match credential {
                Some(credential) => MetadataRecord::ScramCredential {
                    user,
                    mechanism,
                    credential,
                },
                None if known.contains_key(&(user.clone(), mechanism)) => {
                    MetadataRecord::RemoveScramCredential { user, mechanism }
                }
                None => {
                    return Err(Refusal::ResourceNotFound(
                        "Attempt to delete a user credential that does not exist".to_owned(),
                    ));
                }
            };
            self.write_if_room(record)
        };
        changes.into_iter().map(&mut alter).collect()
    }

    /// Sets and deletes quotas. As in Kafka, deleting a missing quota is a no-op.
    pub(super) fn alter_client_quotas(
        &mut self,
        changes: Vec<QuotaChange>,
        validate_only: bool,
    ) -> Vec<Result<(), Refusal>> {
        let mut alter = |change: QuotaChange| {
            self.require_security_records()?;
            let known = self.image().security.quotas.get(&change.entity);
            let changed = change
                .values
                .into_iter()
                .filter(|(key, value)| known.and_then(|values| values.get(key)).copied() != *value);
            let records = changed.map(|(key, value)| {
                let entity = change.entity.clone();
                MetadataRecord::ClientQuota { entity, key, value }
            });
            let records: Vec<_> = records.collect();
            self.require_room_for(&records)?;
            if !validate_only {
                records.into_iter().for_each(|record| self.write(record));
            }
            Ok(())
        };
        changes.into_iter().map(&mut alter).collect()
    }

    pub(super) fn put_delegation_token(
        &mut self,
        token: DelegationToken,
        renews: bool,
    ) -> Result<(), Refusal> {
        self.require_security_records()?;
        if renews && !self.image().security.tokens.contains_key(&token.id) {
            return Err(Refusal::DelegationTokenNotFound);
        }
        self.write_if_room(MetadataRecord::DelegationToken { token })
    }

    /// Removes tokens, ignoring ids that do not exist.
    pub(super) fn remove_delegation_tokens(&mut self, ids: Vec<String>) -> Result<(), Refusal> {
        let ids: HashSet<String> = ids.into_iter().collect();
        let mut known: Vec<String> = ids.into_iter().collect();
        known.retain(|id| self.image().security.tokens.contains_key(id));
        known.sort();
        for id in known {
            self.write(MetadataRecord::RemoveDelegationToken { id });
        }
        Ok(())
    }
}
