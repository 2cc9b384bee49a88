//! The part of an inventory that covers ACLs, quotas and users. A source need not show them.

use std::collections::BTreeSet;

use super::Stocktake;
use crate::node::some_of;
use crate::settings::{COPIES_ACLS, COPIES_QUOTAS};
use milena_client::ClientError;
use milena_security::acl::{AclFilter, AclPattern};
use milena_security::{Acl, QuotaEntity, QuotaName};
use milena_wire::CollectTree as _;
use milena_wire::model::ErrorCode;

const ACL: &str = "ACL";
const QUOTA: &str = "quota";

/// A kind of item, the property that requests its copy, and the value of that property.
type Switch = (&'static str, &'static str, bool);

impl Stocktake<'_> {
    pub(super) async fn acls(&mut self) {
        let is_requested = self.source.settings.copies_acls;
        let switch = (ACL, COPIES_ACLS, is_requested);
        let acls = match self.source.acls().await {
            Ok(acls) => acls,
            Err(error) => return self.note_hidden(switch, &error),
        };
        let is_impossible = is_requested && !acls.is_empty() && !self.has_authorizer().await;
        let image = self.node.image();
        let local: BTreeSet<&Acl> = image.security.acls.iter().collect_tree();
        for acl in &acls {
            let name = acl_name(acl);
            if is_impossible {
                self.items
                    .fail(ACL, &name, "this cluster has no authorizer");
            } else {
                self.add_optional(switch, &name, local.contains(acl));
            }
        }
        let principals = acls.iter().map(|acl| &acl.principal);
        let groups: BTreeSet<_> = principals
            .filter(|principal| image.security.members.is_unlisted_group(principal))
            .collect_tree();
        if is_requested && !groups.is_empty() {
            self.warnings.push(format!(
                "the ACLs of {} are copied, but not the members of these groups; set milena.acl.group.NAME, unless the groups come from OAuth tokens",
                some_of(groups)
            ));
        }
    }

    pub(super) async fn quotas(&mut self) {
        let switch = (QUOTA, COPIES_QUOTAS, self.source.settings.copies_quotas);
        let quotas = match self.source.quotas().await {
            Ok(quotas) => quotas,
            Err(error) => return self.note_hidden(switch, &error),
        };
        let image = self.node.image();
        for (entity, values) in quotas {
            let local = image.security.quotas.get(&entity);
            for key in values.keys() {
                let exists = local.is_some_and(|local| local.get(key).is_some());
                let name = format!("{key} of {}", entity_name(&entity));
                self.add_optional(switch, &name, exists);
            }
        }
    }

    /// Names the SCRAM users that do not exist here. They are only a warning, because the source's
    /// brokers and the mirror itself have users that need not move.
    pub(super) async fn users(&mut self) {
        let users = self
            .source
            .admin
            .describe_user_scram_credentials(Vec::new());
        let Ok(mut missing) = users.await else { return };
        if !missing.is_empty() {
            let local = self.node.admin.describe_user_scram_credentials(Vec::new());
            let local = local.await.unwrap_or_default();
            missing.retain(|user, _| !local.contains_key(user));
        }
        if !missing.is_empty() {
            self.warnings.push(format!(
                "passwords cannot be copied, so create the SCRAM users that applications need: {}",
                some_of(missing.keys())
            ));
        }
    }

    /// Adds an item that is copied only on request. It may have been created here by hand.
    fn add_optional(&mut self, (kind, key, is_requested): Switch, name: &str, exists: bool) {
        if is_requested || exists {
            self.items.copy(kind, name);
        } else if self.source.properties.get(key).is_some() {
            self.items.exclude(kind, name, format!("by {key}"));
        } else {
            let reason = format!("set {key} to true to copy them, or to false to accept that");
            self.items.leave(kind, name, reason);
        }
    }

    fn note_hidden(&mut self, (kind, key, is_requested): Switch, error: &ClientError) {
        if is_requested {
            self.note_unknown(&format!("the source's {kind}s cannot be read"), error);
        } else if self.source.properties.get(key).is_none() {
            self.warnings.push(format!(
                "the source does not show its {kind}s, so any that it has are not copied"
            ));
        }
    }

    async fn has_authorizer(&self) -> bool {
        let error = self.node.admin.describe_acls(AclFilter::ANY).await.err();
        error.is_none_or(|error| error.code() != Some(ErrorCode::SecurityDisabled))
    }
}

fn acl_name(acl: &Acl) -> String {
    let suffix = match acl.pattern {
        AclPattern::Literal(_) => "",
        AclPattern::Prefixed(_) => "*",
    };
    format!(
        "{:?} {}@{} {:?} on {:?} {}{suffix}",
        acl.permission,
        acl.principal,
        acl.host,
        acl.operation,
        acl.resource,
        acl.pattern.name()
    )
}

fn entity_name(entity: &QuotaEntity) -> String {
    let parts = [
        ("user", &entity.user),
        ("client", &entity.client_id),
        ("address", &entity.ip),
    ];
    let parts = parts.into_iter().filter_map(|(kind, name)| {
        Some(match name.as_ref()? {
            QuotaName::Named(name) => format!("the {kind} {name}"),
            QuotaName::Default => format!("the default {kind}"),
        })
    });
    parts.collect::<Vec<_>>().join(" and ")
}
