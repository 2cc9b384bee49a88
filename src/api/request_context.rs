//! The context of one request, which the dispatcher creates, and the authorization checks that
//! handlers make with it.

use std::rc::Rc;
use std::sync::Arc;

use super::audit;
use super::authorization::{Authorization, DenialLogging};
use super::quotas::Quotas;
use crate::connection::Connection;
use milena_coordination::topic_access::{TopicAccess, TopicAuthorizer};
use milena_security::acl::CLUSTER_NAME;
use milena_security::identity::{Groups, Identity};
pub use milena_security::{AclOperation as Operation, Principal};
use milena_security::{Action, ResourceType};
use milena_wire::protocol::messages::StrBytes;

/// The sender of one request, with its authorizer and quotas.
#[derive(Debug, Clone)]
pub struct RequestContext {
    pub connection: Rc<Connection>,
    /// The client id in the request's header.
    pub client_id: Option<StrBytes>,
    /// The request name, for the authorizer log.
    pub request: &'static str,
    /// The authorizer. Without one, everything is allowed.
    pub authorization: Option<Arc<Authorization>>,
    /// The client's quotas, if it has any.
    pub quotas: Option<Arc<Quotas>>,
}

/// The resource of an authorization check (`ResourcePattern`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resource<'a> {
    Cluster,
    Topic(&'a str),
    Group(&'a str),
    TransactionalId(&'a str),
    /// A delegation token, by its id.
    DelegationToken(&'a str),
    /// A user, as `User:alice`.
    User(&'a str),
}

impl<'a> Resource<'a> {
    pub(super) fn named(self) -> (ResourceType, &'a str) {
        match self {
            Resource::Cluster => (ResourceType::Cluster, CLUSTER_NAME),
            Resource::Topic(name) => (ResourceType::Topic, name),
            Resource::Group(name) => (ResourceType::Group, name),
            Resource::TransactionalId(name) => (ResourceType::TransactionalId, name),
            Resource::DelegationToken(name) => (ResourceType::DelegationToken, name),
            Resource::User(name) => (ResourceType::User, name),
        }
    }
}

/// The operations that apply to a topic (`AclEntry.supportedOperations`).
const TOPIC_OPERATIONS: &[Operation] = &[
    Operation::Read,
    Operation::Write,
    Operation::Create,
    Operation::Delete,
    Operation::Alter,
    Operation::Describe,
    Operation::DescribeConfigs,
    Operation::AlterConfigs,
];

/// The operations that apply to a group.
const GROUP_OPERATIONS: &[Operation] = &[
    Operation::Read,
    Operation::Describe,
    Operation::Delete,
    Operation::DescribeConfigs,
    Operation::AlterConfigs,
];

/// The operations that apply to the cluster.
const CLUSTER_OPERATIONS: &[Operation] = &[
    Operation::Create,
    Operation::Alter,
    Operation::Describe,
    Operation::ClusterAction,
    Operation::DescribeConfigs,
    Operation::AlterConfigs,
    Operation::IdempotentWrite,
];

/// The value of an authorized operations field that the client did not request.
pub const OPERATIONS_OMITTED: i32 = i32::MIN;

/// Whether the client may perform `operation` on `resource`. A denial is logged.
pub fn authorize(context: &RequestContext, operation: Operation, resource: Resource<'_>) -> bool {
    let allowed = check(context, operation, resource, DenialLogging::Logged);
    match resource {
        _ if !allowed => audit::denial(context, operation, resource.named()),
        Resource::Topic(topic) => audit::access(context, operation, topic),
        _ => {}
    }
    allowed
}

/// Like [`authorize`], but a denial is not logged. Used for filtering and for alternative
/// permissions.
pub fn authorize_quietly(
    context: &RequestContext,
    operation: Operation,
    resource: Resource<'_>,
) -> bool {
    check(context, operation, resource, DenialLogging::Silent)
}

fn check(
    context: &RequestContext,
    operation: Operation,
    resource: Resource<'_>,
    logging: DenialLogging,
) -> bool {
    let Some(authorization) = &context.authorization else {
        return true;
    };
    let (resource, name) = resource.named();
    let action = Action {
        principal: &context.connection.principal(),
        host: &context.connection.client_host,
        operation,
        resource,
        name,
    };
    let allows = |action: &Action<'_>, groups: &Groups| {
        authorization.allows(action, groups, context.request, logging)
    };
    context.connection.is_allowed(&action, allows)
}

/// Whether the connection may use its principal's own delegation tokens. No ACL guards those, so an
/// impersonator needs CreateTokens on that user.
pub(super) fn may_use_own_tokens(context: &RequestContext) -> bool {
    let Some(node) = context.connection.impersonator() else {
        return true;
    };
    let user = context.connection.principal().to_string();
    let action = node.action(Operation::CreateTokens, ResourceType::User, &user);
    let authorization = context.authorization.as_ref();
    authorization.is_some_and(|it| {
        it.allows(
            &action,
            &node.groups,
            context.request,
            DenialLogging::Logged,
        )
    })
}

/// Whether the client may perform `operation` on at least one resource of this type.
pub fn authorize_for_any(
    context: &RequestContext,
    operation: Operation,
    resource: ResourceType,
) -> bool {
    let Some(authorization) = &context.authorization else {
        return true;
    };
    let action = Action {
        principal: &context.connection.principal(),
        host: &context.connection.client_host,
        operation,
        resource,
        name: "",
    };
    let allows = |action: &Action<'_>, groups: &Groups| {
        authorization.allows_for_any(action, groups, context.request)
    };
    let allowed = context.connection.is_allowed(&action, allows);
    if !allowed {
        audit::denial(context, operation, (resource, "*"));
    }
    allowed
}

/// The Describe permissions of this connection, for a group to check after the request has ended.
/// `None` without an authorizer.
pub(super) fn topic_access(context: &RequestContext) -> Option<TopicAccess> {
    let authorization = Arc::clone(context.authorization.as_ref()?);
    let connection = &context.connection;
    let own = connection.identity();
    let node = connection.impersonator().cloned();
    Some(TopicAccess(Arc::new(DescribePermissions {
        authorization,
        identities: std::iter::once(own).chain(node).collect(),
    })))
}

#[derive(Debug)]
struct DescribePermissions {
    authorization: Arc<Authorization>,
    /// All of them must be authorized.
    identities: Vec<Identity>,
}

impl TopicAuthorizer for DescribePermissions {
    fn may_describe(&self, topic: &str) -> bool {
        self.identities.iter().all(|it| {
            let action = it.action(Operation::Describe, ResourceType::Topic, topic);
            let request = "ConsumerGroupHeartbeat";
            self.authorization
                .allows(&action, &it.groups, request, DenialLogging::Silent)
        })
    }

    /// A new token can change the groups while the ACLs stay the same.
    fn version(&self) -> Option<u64> {
        let groups = self.identities.iter().map(|it| it.groups.fingerprint());
        Some(groups.fold(self.authorization.version()?, u64::wrapping_add))
    }
}

/// Returns the bit set of the client's permitted operations on `resource`. For the cluster it is
/// empty without Describe permission.
pub fn authorized_operations(context: &RequestContext, resource: Resource<'_>) -> i32 {
    let operations = match resource {
        Resource::Cluster if !authorize(context, Operation::Describe, resource) => &[],
        Resource::Cluster => CLUSTER_OPERATIONS,
        Resource::Topic(_) => TOPIC_OPERATIONS,
        Resource::Group(_) => GROUP_OPERATIONS,
        Resource::TransactionalId(_) => &[Operation::Describe, Operation::Write],
        Resource::DelegationToken(_) => &[Operation::Describe],
        Resource::User(_) => &[Operation::CreateTokens, Operation::DescribeTokens],
    };
    operations
        .iter()
        .filter(|operation| authorize_quietly(context, **operation, resource))
        .fold(0, |bits, operation| bits | 1 << (*operation as u8))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn authorized_operation_bits_match_kafka() {
        let context = RequestContext {
            connection: Rc::new(Connection::anonymous("PLAINTEXT", "127.0.0.1")),
            client_id: None,
            request: "",
            authorization: None,
            quotas: None,
        };
        assert_eq!(authorized_operations(&context, Resource::Topic("t")), 3576);
        assert_eq!(authorized_operations(&context, Resource::Cluster), 8096);
        assert_eq!(authorized_operations(&context, Resource::Group("g")), 3400);
        assert_eq!(context.connection.principal().to_string(), "User:ANONYMOUS");
    }
}
