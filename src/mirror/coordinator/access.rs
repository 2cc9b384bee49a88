//! Copies ACLs and quotas, if the mirror's properties request that.
//!
//! Invariant: nothing is removed. Revoking the producers' permissions in the source, which a
//! promotion needs, therefore does not revoke them here.

use std::collections::{BTreeMap, BTreeSet};

use super::{Coordinator, Notes};
use crate::status::Note;
use crate::{MirrorError, Source};
use milena_client::ClientError;
use milena_security::acl::AclFilter;
use milena_security::{Acl, QuotaEntity};
use milena_wire::CollectTree as _;
use milena_wire::model::{ErrorCode, shown};

const ACLS_PER_REQUEST_MAX: usize = 1_000;
const NOTES_MAX: usize = 3;

impl Source {
    pub(crate) async fn acls(&self) -> Result<Vec<Acl>, ClientError> {
        match self.admin.describe_acls(AclFilter::ANY).await {
            Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => Ok(Vec::new()),
            acls => acls,
        }
    }

    pub(crate) async fn quotas(
        &self,
    ) -> Result<BTreeMap<QuotaEntity, BTreeMap<String, f64>>, ClientError> {
        self.admin.describe_client_quotas(Vec::new(), false).await
    }
}

impl Coordinator {
    pub(super) async fn follow_access(&self) -> Notes {
        let settings = &self.source.settings;
        let image = self.node.image();
        let mut notes = Vec::new();
        if self.followed(&image).next().is_none()
            || !settings.copies_acls && !settings.copies_quotas
        {
            return Ok(notes);
        }
        // This fails if the address leads to another cluster.
        self.source.view(Some(Vec::new())).await?;
        let admin = &self.node.admin;
        if settings.copies_acls {
            let local: BTreeSet<&Acl> = image.security.acls.iter().collect_tree();
            let mut acls = self.source.acls().await.map_err(MirrorError::Source)?;
            acls.retain(|acl| !local.contains(acl));
            for acls in acls.chunks(ACLS_PER_REQUEST_MAX) {
                let created = admin
                    .create_acls(acls.to_vec())
                    .await
                    .map_err(MirrorError::Local)?;
                notes.extend(acls.iter().zip(created).filter_map(|(acl, result)| {
                    let principal = shown(&acl.principal);
                    Some(Note::problem(format!(
                        "an ACL of {principal} is not copied: {}",
                        result.err()?
                    )))
                }));
            }
        }
        if settings.copies_quotas {
            for (entity, values) in self.source.quotas().await.map_err(MirrorError::Source)? {
                let local = image.security.quotas.get(&entity);
                let is_new = |(key, value): &(String, f64)| {
                    local
                        .and_then(|it| it.get(key))
                        .is_none_or(|it| it.0 != *value)
                };
                let changes = values
                    .into_iter()
                    .filter(is_new)
                    .map(|(key, value)| (key, Some(value)));
                let changes: BTreeMap<_, _> = changes.collect_tree();
                if !changes.is_empty()
                    && let Err(error) = admin.alter_client_quotas(entity, changes).await
                {
                    notes.push(Note::problem(format!(
                        "a quota is not copied: {}",
                        shown(error)
                    )));
                }
            }
        }
        notes.truncate(NOTES_MAX);
        Ok(notes)
    }
}
