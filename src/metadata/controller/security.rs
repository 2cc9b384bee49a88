//! ACLs, credentials, quotas of clients and delegation tokens: what is known of users, and changed.

use std::collections::{BTreeSet, HashSet};

use super::Planner;
use super::features::{RECORDS_VERSION, records_level};
use super::requests::{QuotaChange, ScramChange};
use crate::records::MetadataRecord;
use crate::refusal::Refusal;
use crate::security_image::SecurityImage;
use milena_security::{Acl, AclFilter, DelegationToken};

/// The level of [`RECORDS_VERSION`] at which every node reads what is written here.
const LEVEL: i16 = 2;

/// How many ACLs one request creates or deletes at most (Kafka's `MAX_RECORDS_PER_USER_OP`).
pub const ACLS_PER_REQUEST_MAX: usize = 10_000;

/// How many times one request may compare a filter with an ACL.
const ACL_COMPARISONS_MAX: usize = 10_000_000;

impl Planner<'_, '_> {
    /// Whether every node reads records about users.
    fn judge_level(&self) -> Result<(), Refusal> {
        if records_level(self.image()) >= LEVEL {
            return Ok(());
        }
        Err(Refusal::UnsupportedVersion(format!(
            "{RECORDS_VERSION} is below {LEVEL}. When every node runs this release or a later one, raise it: \
             kafka-features upgrade --feature {RECORDS_VERSION}={LEVEL}"
        )))
    }

    /// Whether there is anything that nodes below that level cannot read.
    pub(super) fn knows_users(&self) -> bool {
        self.image().security != SecurityImage::default()
    }

    /// An ACL that is there already is created, too.
    pub(super) fn create_acls(&mut self, acls: Vec<Acl>) -> Vec<Result<(), Refusal>> {
        let mut create = |acl| {
            self.judge_level()?;
            if !self.image().security.acls.contains(&acl) {
                self.write(MetadataRecord::Acl { acl });
            }
            Ok(())
        };
        acls.into_iter().map(&mut create).collect()
    }

    /// What several filters match is told for each of them.
    pub(super) fn delete_acls(&mut self, filters: &[AclFilter]) -> Vec<Result<Vec<Acl>, Refusal>> {
        let (mut gone, mut told) = (BTreeSet::new(), 0);
        let acls = &self.image().security.acls;
        let filters_max = (ACL_COMPARISONS_MAX / acls.size().max(1)).max(1);
        let mut find = |(index, filter): (usize, &AclFilter)| {
            if index >= filters_max {
                return Err(Refusal::PolicyViolation(format!(
                    "With {} ACLs, one request may have at most {filters_max} filters; send the others in another request.",
                    acls.size()
                )));
            }
            let found = acls.iter().filter(|acl| filter.matches(acl));
            let found: Vec<Acl> = found.take(ACLS_PER_REQUEST_MAX + 1).cloned().collect();
            if told + found.len() > ACLS_PER_REQUEST_MAX {
                return Err(Refusal::PolicyViolation(format!(
                    "One request deletes at most {ACLS_PER_REQUEST_MAX} ACLs; name fewer, and ask several times."
                )));
            }
            told += found.len();
            gone.extend(found.iter().cloned());
            Ok(found)
        };
        let found = filters.iter().enumerate().map(&mut find).collect();
        for acl in gone {
            self.write(MetadataRecord::RemoveAcl { acl });
        }
        found
    }

    pub(super) fn alter_scram_credentials(
        &mut self,
        changes: Vec<ScramChange>,
    ) -> Vec<Result<(), Refusal>> {
        let mut alter = |change: ScramChange| {
            self.judge_level()?;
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
            self.write(record);
            Ok(())
        };
        changes.into_iter().map(&mut alter).collect()
    }

    /// Deleting a quota that is not there changes nothing, as in Kafka.
    pub(super) fn alter_client_quotas(
        &mut self,
        changes: Vec<QuotaChange>,
        validate_only: bool,
    ) -> Vec<Result<(), Refusal>> {
        let mut alter = |change: QuotaChange| {
            self.judge_level()?;
            for (key, value) in change.values.into_iter().filter(|_| !validate_only) {
                let values = self.image().security.quotas.get(&change.entity);
                let known = values.and_then(|values| values.get(&key)).copied();
                if known != value {
                    let entity = change.entity.clone();
                    self.write(MetadataRecord::ClientQuota { entity, key, value });
                }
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
        self.judge_level()?;
        if renews && !self.image().security.tokens.contains_key(&token.id) {
            return Err(Refusal::DelegationTokenNotFound);
        }
        self.write(MetadataRecord::DelegationToken { token });
        Ok(())
    }

    /// One that is gone already is as it shall be.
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
