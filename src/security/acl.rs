//! ACL bindings, the filters that select them, and the actions that are authorized against them.

use serde::{Deserialize, Serialize};

use super::principal::Principal;

/// The type of a protected resource. The discriminants are those of Kafka's `ResourceType`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[repr(u8)]
pub enum ResourceType {
    /// A topic.
    Topic = 2,
    /// A group.
    Group = 3,
    /// The cluster as a whole.
    Cluster = 4,
    /// A transactional id.
    TransactionalId = 5,
    /// A delegation token.
    DelegationToken = 6,
    /// A user, as the owner of delegation tokens.
    User = 7,
}

/// An operation on a resource. The discriminants are those of Kafka's `AclOperation`, and also the
/// bit positions in authorized operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[repr(u8)]
pub enum AclOperation {
    /// Any operation. Used only in ACLs.
    All = 2,
    /// Read records, or a group's offsets.
    Read = 3,
    /// Write records.
    Write = 4,
    /// Create the resource.
    Create = 5,
    /// Delete the resource or its records.
    Delete = 6,
    /// Alter the resource.
    Alter = 7,
    /// Describe the resource.
    Describe = 8,
    /// Send inter-broker requests.
    ClusterAction = 9,
    /// Read the resource's configuration.
    DescribeConfigs = 10,
    /// Change the resource's configuration.
    AlterConfigs = 11,
    /// Get a producer id.
    IdempotentWrite = 12,
    /// Create delegation tokens for a user.
    CreateTokens = 13,
    /// Describe a user's delegation tokens.
    DescribeTokens = 14,
    /// Take part in a two-phase commit (KIP-939).
    TwoPhaseCommit = 15,
}

impl ResourceType {
    /// All resource types, with their names in Kafka's tools and logs.
    pub const ALL: [(ResourceType, &str); 6] = [
        (ResourceType::Topic, "Topic"),
        (ResourceType::Group, "Group"),
        (ResourceType::Cluster, "Cluster"),
        (ResourceType::TransactionalId, "TransactionalId"),
        (ResourceType::DelegationToken, "DelegationToken"),
        (ResourceType::User, "User"),
    ];

    /// Returns the resource type with this wire code.
    pub fn of_code(code: i8) -> Option<ResourceType> {
        ResourceType::ALL
            .into_iter()
            .map(|(kind, _)| kind)
            .find(|kind| *kind as i8 == code)
    }

    /// Returns Kafka's name for the resource type.
    pub fn name(self) -> &'static str {
        ResourceType::ALL
            .into_iter()
            .find(|(kind, _)| *kind == self)
            .map_or("", |(_, name)| name)
    }
}

impl AclOperation {
    /// All operations, with their names in Kafka.
    pub const ALL: [(AclOperation, &str); 14] = [
        (AclOperation::All, "ALL"),
        (AclOperation::Read, "READ"),
        (AclOperation::Write, "WRITE"),
        (AclOperation::Create, "CREATE"),
        (AclOperation::Delete, "DELETE"),
        (AclOperation::Alter, "ALTER"),
        (AclOperation::Describe, "DESCRIBE"),
        (AclOperation::ClusterAction, "CLUSTER_ACTION"),
        (AclOperation::DescribeConfigs, "DESCRIBE_CONFIGS"),
        (AclOperation::AlterConfigs, "ALTER_CONFIGS"),
        (AclOperation::IdempotentWrite, "IDEMPOTENT_WRITE"),
        (AclOperation::CreateTokens, "CREATE_TOKENS"),
        (AclOperation::DescribeTokens, "DESCRIBE_TOKENS"),
        (AclOperation::TwoPhaseCommit, "TWO_PHASE_COMMIT"),
    ];

    /// Returns the operation with this wire code.
    pub fn of_code(code: i8) -> Option<AclOperation> {
        AclOperation::ALL
            .into_iter()
            .map(|(operation, _)| operation)
            .find(|operation| *operation as i8 == code)
    }

    /// Returns Kafka's name for the operation.
    pub fn name(self) -> &'static str {
        AclOperation::ALL
            .into_iter()
            .find(|(operation, _)| *operation == self)
            .map_or("", |(_, name)| name)
    }
}

/// The name of the single [`ResourceType::Cluster`] resource.
pub const CLUSTER_NAME: &str = "kafka-cluster";

/// An action to authorize (Kafka's `AuthorizableRequestContext` and `Action`).
#[derive(Debug, Clone, Copy)]
pub struct Action<'a> {
    /// The principal of the connection.
    pub principal: &'a Principal,
    /// The client's IP address.
    pub host: &'a str,
    /// The requested operation.
    pub operation: AclOperation,
    /// The resource type.
    pub resource: ResourceType,
    /// The resource name; [`CLUSTER_NAME`] for the cluster.
    pub name: &'a str,
}

/// The resource names to which an ACL applies.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum AclPattern {
    /// Exactly this name; `*` matches all names.
    Literal(String),
    /// All names with this prefix.
    Prefixed(String),
}

/// Whether an ACL allows or denies its operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[repr(u8)]
pub enum Permission {
    /// Denies the operation, overriding any ACL that allows it.
    Deny = 2,
    /// Allows the operation.
    Allow = 3,
}

/// An ACL binding (Kafka's `AclBinding`). It has no id, so equal bindings are the same ACL.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Acl {
    /// The resource type.
    pub resource: ResourceType,
    /// The resource names.
    pub pattern: AclPattern,
    /// The principal, such as `User:alice`; `User:*` matches all principals.
    pub principal: String,
    /// The client's IP address; `*` matches all addresses.
    pub host: String,
    /// The operation.
    pub operation: AclOperation,
    /// Whether the operation is allowed or denied.
    pub permission: Permission,
}

/// The resource pattern part of an ACL filter (Kafka's `PatternType` and a name).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum NameFilter {
    /// Every ACL.
    Any,
    /// ACLs with exactly this pattern.
    Is(AclPattern),
    /// Literal and prefixed ACLs with this name.
    Named(String),
    /// ACLs that apply to the resource with this name (`PatternType.MATCH`).
    Concerns(String),
    /// All literal ACLs.
    AnyLiteral,
    /// All prefixed ACLs.
    AnyPrefixed,
}

/// A filter for ACLs (Kafka's `AclBindingFilter`). A field that is `None` matches any value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclFilter {
    /// The resource type.
    pub resource: Option<ResourceType>,
    /// The resource pattern.
    pub name: NameFilter,
    /// The principal, compared exactly.
    pub principal: Option<String>,
    /// The host, compared exactly.
    pub host: Option<String>,
    /// The operation. `All` matches only ACLs for `All`.
    pub operation: Option<AclOperation>,
    /// The permission type.
    pub permission: Option<Permission>,
}

impl Permission {
    /// Returns the permission with this wire code.
    pub fn of_code(code: i8) -> Option<Permission> {
        [Permission::Deny, Permission::Allow]
            .into_iter()
            .find(|permission| *permission as i8 == code)
    }
}

impl AclPattern {
    /// Creates a pattern from a `PatternType` code and a name.
    pub fn of_code(code: i8, name: String) -> Option<AclPattern> {
        match code {
            LITERAL => Some(AclPattern::Literal(name)),
            PREFIXED => Some(AclPattern::Prefixed(name)),
            _ => None,
        }
    }

    /// Returns the `PatternType` code.
    pub fn code(&self) -> i8 {
        match self {
            AclPattern::Literal(_) => LITERAL,
            AclPattern::Prefixed(_) => PREFIXED,
        }
    }

    /// Returns the name or prefix.
    pub fn name(&self) -> &str {
        match self {
            AclPattern::Literal(name) | AclPattern::Prefixed(name) => name,
        }
    }

    /// Whether the pattern matches the resource with this name.
    pub fn concerns(&self, resource: &str) -> bool {
        match self {
            AclPattern::Literal(name) => name == WILDCARD || name == resource,
            AclPattern::Prefixed(prefix) => resource.starts_with(prefix),
        }
    }
}

/// The wildcard for resource names, hosts and principal names.
pub const WILDCARD: &str = "*";

/// The codes of Kafka's `PatternType`.
const ANY: i8 = 1;
const MATCH: i8 = 2;
const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;

impl NameFilter {
    /// Creates a filter from a `PatternType` code and an optional name.
    pub fn of_code(code: i8, name: Option<String>) -> Option<NameFilter> {
        Some(match (code, name) {
            (ANY | MATCH, None) => NameFilter::Any,
            (ANY, Some(name)) => NameFilter::Named(name),
            (MATCH, Some(name)) => NameFilter::Concerns(name),
            (LITERAL, None) => NameFilter::AnyLiteral,
            (PREFIXED, None) => NameFilter::AnyPrefixed,
            (code, Some(name)) => NameFilter::Is(AclPattern::of_code(code, name)?),
            _ => return None,
        })
    }

    /// Returns the `PatternType` code and the name.
    pub fn code(&self) -> (i8, Option<&str>) {
        match self {
            NameFilter::Any => (ANY, None),
            NameFilter::Is(pattern) => (pattern.code(), Some(pattern.name())),
            NameFilter::Named(name) => (ANY, Some(name)),
            NameFilter::Concerns(name) => (MATCH, Some(name)),
            NameFilter::AnyLiteral => (LITERAL, None),
            NameFilter::AnyPrefixed => (PREFIXED, None),
        }
    }

    fn matches(&self, pattern: &AclPattern) -> bool {
        match self {
            NameFilter::Any => true,
            NameFilter::Is(wanted) => wanted == pattern,
            NameFilter::Named(name) => pattern.name() == name,
            NameFilter::Concerns(resource) => pattern.concerns(resource),
            NameFilter::AnyLiteral => matches!(pattern, AclPattern::Literal(_)),
            NameFilter::AnyPrefixed => matches!(pattern, AclPattern::Prefixed(_)),
        }
    }
}

impl AclFilter {
    /// The filter that matches every ACL.
    pub const ANY: AclFilter = AclFilter {
        resource: None,
        name: NameFilter::Any,
        principal: None,
        host: None,
        operation: None,
        permission: None,
    };

    /// Whether the filter matches this ACL.
    pub fn matches(&self, acl: &Acl) -> bool {
        fn is<T: PartialEq>(wanted: Option<&T>, found: &T) -> bool {
            wanted.is_none_or(|wanted| wanted == found)
        }
        is(self.resource.as_ref(), &acl.resource)
            && self.name.matches(&acl.pattern)
            && is(self.principal.as_ref(), &acl.principal)
            && is(self.host.as_ref(), &acl.host)
            && is(self.operation.as_ref(), &acl.operation)
            && is(self.permission.as_ref(), &acl.permission)
    }
}
