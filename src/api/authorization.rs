//! The broker's authorizer and its log.
//!
//! One [`Authorization`] is shared by all connections, and handlers use it only through
//! `request_context`. The log has Kafka's format and its own logger (`kafka.authorizer.logger`):
//! denials at INFO and grants at DEBUG, both rate-limited. Invariant: an ACL takes effect as soon
//! as the metadata image that contains it is published.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use log::Level;

use crate::connection::IN_PROCESS;
use milena_metadata::Image;
use milena_security::authorizer::Rule;
use milena_security::identity::Groups;
use milena_security::{
    AclOperation, Action, Authorizer, Principal, ResourceType, StandardAuthorizer,
};
use milena_telemetry::warnings::RateLimitedWarnings;

const LOGGER: &str = module_path!();

/// The type and name of the principal with which mirrors write to their own cluster.
const MIRROR: (&str, &str) = ("Milena", "mirror");
const TABLES: (&str, &str) = ("Milena", "tables");

/// Returns the principal of mirrors. It may do everything, but only through in-process connections.
pub fn mirror_principal() -> Principal {
    Principal {
        kind: MIRROR.0.into(),
        name: MIRROR.1.into(),
    }
}

pub(crate) fn is_mirror(principal: &Principal, host: &str) -> bool {
    (&*principal.kind, &*principal.name) == MIRROR && host == IN_PROCESS
}

/// Returns the principal that writes Iceberg tables. It may read every topic with its configuration,
/// and every schema, but only through in-process connections.
pub fn tables_principal() -> Principal {
    Principal {
        kind: TABLES.0.into(),
        name: TABLES.1.into(),
    }
}

fn is_read_for_tables(action: &Action<'_>) -> bool {
    (&*action.principal.kind, &*action.principal.name) == TABLES
        && action.host == IN_PROCESS
        && matches!(
            (action.operation, action.resource),
            (AclOperation::Read | AclOperation::Describe, _)
                | (AclOperation::DescribeConfigs, ResourceType::Topic)
        )
}

/// Makes and logs authorization decisions.
pub struct Authorization {
    backend: Backend,
    refusals: RateLimitedWarnings,
    grants: RateLimitedWarnings,
}

enum Backend {
    /// The cluster's ACLs.
    Acls(StandardAuthorizer, Arc<ArcSwap<Image>>),
    /// The authorizer of the host program.
    Host(Arc<dyn Authorizer>),
}

/// Whether a denial is logged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DenialLogging {
    /// The client explicitly requested the operation.
    Logged,
    /// The check only filters a listing.
    Silent,
}

impl fmt::Debug for Authorization {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authorization").finish_non_exhaustive()
    }
}

impl Authorization {
    fn new(backend: Backend) -> Authorization {
        let lines = || RateLimitedWarnings::new(LOGGER, Duration::from_secs(1));
        Authorization {
            backend,
            refusals: lines(),
            grants: lines(),
        }
    }

    /// Authorizes by the ACLs in the metadata image.
    pub fn of_acls(authorizer: StandardAuthorizer, image: Arc<ArcSwap<Image>>) -> Authorization {
        Authorization::new(Backend::Acls(authorizer, image))
    }

    /// Delegates to the authorizer of a host program.
    pub fn of_host(authorizer: Arc<dyn Authorizer>) -> Authorization {
        Authorization::new(Backend::Host(authorizer))
    }

    /// Whether ACLs are in effect.
    pub(super) fn has_acls(&self) -> bool {
        matches!(self.backend, Backend::Acls(..))
    }

    /// A number that changes whenever the ACLs may have changed. `None` for the authorizer of a
    /// host program.
    pub(super) fn version(&self) -> Option<u64> {
        match &self.backend {
            Backend::Acls(_, image) => Some(image.load().version),
            Backend::Host(_) => None,
        }
    }

    /// Returns the authorizer and the current ACLs, unless the host program decides.
    pub(super) fn acls(&self) -> Option<(&StandardAuthorizer, Arc<Image>)> {
        match &self.backend {
            Backend::Acls(authorizer, image) => Some((authorizer, image.load_full())),
            Backend::Host(_) => None,
        }
    }

    /// Whether the action is allowed. `groups` are those of the principal's token, and `request` is
    /// the request name for the log.
    pub fn allows(
        &self,
        action: &Action<'_>,
        groups: &Groups,
        request: &str,
        logging: DenialLogging,
    ) -> bool {
        let (allowed, rule) = match &self.backend {
            _ if is_mirror(action.principal, action.host) || is_read_for_tables(action) => {
                (true, Rule::SuperUser)
            }
            Backend::Acls(authorizer, image) => {
                let security = &image.load().security;
                let groups = [groups, security.members.groups_of(action.principal)];
                authorizer.judge_member(&security.acl_index, action, groups)
            }
            Backend::Host(authorizer) => (authorizer.authorize(action), Rule::Default),
        };
        self.log_decision(action, request, logging, allowed, rule);
        allowed
    }

    /// Whether the action is allowed on at least one resource of its type.
    pub(super) fn allows_for_any(
        &self,
        action: &Action<'_>,
        groups: &Groups,
        request: &str,
    ) -> bool {
        let (allowed, rule) = match &self.backend {
            Backend::Acls(authorizer, image) => {
                let security = &image.load().security;
                let groups = [groups, security.members.groups_of(action.principal)];
                authorizer.judge_member_by_resource_type(&security.acl_index, action, groups)
            }
            Backend::Host(host) => (host.authorize_by_resource_type(action), Rule::Default),
        };
        self.log_decision(action, request, DenialLogging::Logged, allowed, rule);
        allowed
    }

    fn log_decision(
        &self,
        action: &Action<'_>,
        request: &str,
        logging: DenialLogging,
        allowed: bool,
        rule: Rule,
    ) {
        let (lines, level, verdict) = if allowed {
            (&self.grants, Level::Debug, "Allowed")
        } else if logging == DenialLogging::Logged {
            (&self.refusals, Level::Info, "Denied")
        } else {
            return;
        };
        if !log::log_enabled!(target: LOGGER, level) {
            return;
        }
        let rule = match rule {
            Rule::SuperUser => "SuperUser",
            Rule::MatchingAcl => "MatchingAcl",
            Rule::Default if allowed => "DefaultAllow",
            Rule::Default => "DefaultDeny",
        };
        let Action {
            principal,
            host,
            operation,
            resource,
            name,
        } = action;
        let operation = operation.name();
        let resource = resource.name();
        let request = request.trim_end_matches("Request");
        lines.log(
            level,
            format_args!(
                "Principal = {principal} is {verdict} operation = {operation} from host = {host} on resource = \
                 {resource}:LITERAL:{name} for request = {request} based on rule {rule}"
            ),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_may_read_only_the_configuration_of_topics_and_only_in_process() {
        let may_read = |host, resource| {
            is_read_for_tables(&Action {
                principal: &tables_principal(),
                host,
                operation: AclOperation::DescribeConfigs,
                resource,
                name: "name",
            })
        };
        assert!(may_read(IN_PROCESS, ResourceType::Topic));
        assert!(!may_read(IN_PROCESS, ResourceType::Cluster));
        assert!(!may_read("127.0.0.1", ResourceType::Topic));
    }
}
