//! `milena acls`, the equivalent of `kafka-acls.sh`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::process::ExitCode;

use clap::{Args, ValueEnum};
use serde_json::json;

use super::session::{self, Done, Failure, Session, SessionArguments};
use milena_security::acl::{CLUSTER_NAME, WILDCARD};
use milena_security::acl_host;
use milena_security::{
    Acl, AclFilter, AclOperation, AclPattern, NameFilter, Permission, Principal, ResourceType,
};

/// The arguments of `milena acls`.
#[derive(Debug, Args)]
pub(super) struct AclsArguments {
    /// List all ACLs, or those of the given resources (default)
    #[arg(long, group = "action")]
    list: bool,
    /// Add ACLs
    #[arg(long, group = "action")]
    add: bool,
    /// Remove the matching ACLs, or all ACLs of the given resources if no principal is given
    #[arg(long, group = "action")]
    remove: bool,
    #[command(flatten)]
    resources: ResourceArguments,
    /// Operation to allow or deny: Read, Write, Create, Delete, Alter, Describe, ClusterAction,
    /// DescribeConfigs, AlterConfigs, IdempotentWrite, CreateTokens, DescribeTokens, TwoPhaseCommit
    /// or All (repeatable)
    #[arg(long, value_name = "OPERATION", value_parser = operation)]
    operation: Vec<AclOperation>,
    /// Principal to allow, such as User:alice, Group:ops, or User:* for all users (repeatable)
    #[arg(long, value_name = "PRINCIPAL")]
    allow_principal: Vec<Principal>,
    /// Principal to deny; a denial overrides any permission (repeatable)
    #[arg(long, value_name = "PRINCIPAL")]
    deny_principal: Vec<Principal>,
    /// IP address or CIDR range from which the allowed principals may connect [default: any]
    #[arg(long, value_name = "ADDRESS", requires = "allow_principal", value_parser = address)]
    allow_host: Vec<String>,
    /// IP address or CIDR range from which the denied principals are denied [default: any]
    #[arg(long, value_name = "ADDRESS", requires = "deny_principal", value_parser = address)]
    deny_host: Vec<String>,
    /// Use the operations that a producer needs on the given topics and transactional IDs
    #[arg(long, requires = "topic", conflicts_with_all = ["operation", "deny_principal", "deny_host"])]
    producer: bool,
    /// Use the operations that a consumer needs on the given topics and groups
    #[arg(long, requires = "topic", requires = "group", conflicts_with_all = ["operation", "deny_principal", "deny_host"])]
    consumer: bool,
    /// With --producer, also include IdempotentWrite on the cluster
    #[arg(long)]
    idempotent: bool,
    /// With --list, show only the ACLs of this principal (repeatable)
    #[arg(long, value_name = "PRINCIPAL")]
    principal: Vec<Principal>,
    /// Accepted for compatibility with kafka-acls.sh; this command never prompts
    #[arg(long, hide = true)]
    force: bool,
    #[command(flatten)]
    session: SessionArguments,
}

/// The resources that the ACLs apply to.
#[derive(Debug, Args)]
struct ResourceArguments {
    /// Topic name, or * for all topics (repeatable)
    #[arg(long, value_name = "NAME")]
    topic: Vec<String>,
    /// Consumer group ID (repeatable)
    #[arg(long, value_name = "ID")]
    group: Vec<String>,
    /// Select the cluster resource
    #[arg(long)]
    cluster: bool,
    /// Transactional ID (repeatable)
    #[arg(long, value_name = "ID")]
    transactional_id: Vec<String>,
    /// Delegation token ID (repeatable)
    #[arg(long, value_name = "ID")]
    delegation_token: Vec<String>,
    /// User on whose behalf tokens are created or described, such as User:alice (repeatable)
    #[arg(long, value_name = "PRINCIPAL")]
    user_principal: Vec<String>,
    /// How resource names are matched
    #[arg(
        long,
        value_enum,
        default_value_t,
        ignore_case = true,
        value_name = "TYPE"
    )]
    resource_pattern_type: PatternType,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
enum PatternType {
    /// The exact name
    #[default]
    Literal,
    /// All names with this prefix
    Prefixed,
    /// Literal and prefixed ACLs with this name (not with --add)
    Any,
    /// All ACLs that apply to the named resource (not with --add)
    Match,
}

/// Parses an operation in any of Kafka's spellings, such as `ClusterAction` or `CLUSTER_ACTION`.
pub(super) fn operation(text: &str) -> Result<AclOperation, String> {
    let normalized = |text: &str| text.replace(['_', '-'], "").to_ascii_lowercase();
    let found = AclOperation::ALL
        .into_iter()
        .find(|(_, name)| normalized(name) == normalized(text.trim()));
    let unknown = || "unknown operation; see --help for the list".to_owned();
    found.map(|(operation, _)| operation).ok_or_else(unknown)
}

/// Returns the operations other than `All` that apply to a resource type
/// (`AclEntry.supportedOperations`).
fn supported(resource: ResourceType) -> &'static [AclOperation] {
    use AclOperation::*;
    match resource {
        ResourceType::Topic => &[
            Read,
            Write,
            Create,
            Delete,
            Alter,
            Describe,
            DescribeConfigs,
            AlterConfigs,
        ],
        ResourceType::Group => &[Read, Describe, Delete, DescribeConfigs, AlterConfigs],
        ResourceType::Cluster => &[
            Create,
            Alter,
            Describe,
            ClusterAction,
            DescribeConfigs,
            AlterConfigs,
            IdempotentWrite,
        ],
        ResourceType::TransactionalId => &[Describe, Write, TwoPhaseCommit],
        ResourceType::DelegationToken => &[Describe],
        ResourceType::User => &[CreateTokens, DescribeTokens],
    }
}

type Resource = (ResourceType, String);

impl ResourceArguments {
    fn all(&self) -> Vec<Resource> {
        let named = [
            (ResourceType::Topic, &self.topic),
            (ResourceType::Group, &self.group),
            (ResourceType::TransactionalId, &self.transactional_id),
            (ResourceType::DelegationToken, &self.delegation_token),
            (ResourceType::User, &self.user_principal),
        ];
        let named = named
            .into_iter()
            .flat_map(|(kind, names)| names.iter().map(move |name| (kind, name.trim().to_owned())));
        let cluster = || (ResourceType::Cluster, CLUSTER_NAME.to_owned());
        named.chain(self.cluster.then(cluster)).collect()
    }

    fn filter(&self, (kind, name): Resource) -> AclFilter {
        let name = match self.resource_pattern_type {
            _ if kind == ResourceType::Cluster => NameFilter::Is(AclPattern::Literal(name)),
            PatternType::Literal => NameFilter::Is(AclPattern::Literal(name)),
            PatternType::Prefixed => NameFilter::Is(AclPattern::Prefixed(name)),
            PatternType::Any => NameFilter::Named(name),
            PatternType::Match => NameFilter::Concerns(name),
        };
        AclFilter {
            resource: Some(kind),
            name,
            ..AclFilter::ANY
        }
    }
}

/// Parses an ACL host. Connections are matched by IP address only, so a host name would never match.
fn address(text: &str) -> Result<String, String> {
    let text = text.trim();
    if acl_host::is_range(text) {
        acl_host::parse_range(text).map_err(|error| error.to_string())?;
        Ok(text.to_owned())
    } else if text == WILDCARD || text.parse::<IpAddr>().is_ok() {
        Ok(text.to_owned())
    } else {
        Err("expected an IP address such as 10.0.0.9, a range such as 10.0.0.0/8, or * for any host".to_owned())
    }
}

impl AclsArguments {
    /// Returns the operations to allow or deny on each resource.
    fn operations(&self) -> Result<BTreeMap<Resource, BTreeSet<AclOperation>>, Failure> {
        use AclOperation::{All, Create, Describe, IdempotentWrite, Read, Write};
        let mut wanted: BTreeMap<Resource, BTreeSet<AclOperation>> = BTreeMap::new();
        let resources = self.resources.all();
        let mut want = |resource: &Resource, operations: &[AclOperation]| {
            let wanted = wanted.entry(resource.clone()).or_default();
            wanted.extend(operations);
        };
        for resource in &resources {
            match resource.0 {
                _ if !self.producer && !self.consumer => match &self.operation[..] {
                    [] => want(resource, &[All]),
                    operations => want(resource, operations),
                },
                ResourceType::Topic => {
                    if self.producer {
                        want(resource, &[Write, Describe, Create]);
                    }
                    if self.consumer {
                        want(resource, &[Read, Describe]);
                    }
                }
                ResourceType::Group if self.consumer => want(resource, &[Read]),
                ResourceType::TransactionalId if self.producer => {
                    want(resource, &[Write, Describe]);
                }
                ResourceType::Cluster if self.idempotent => {}
                kind => {
                    let kind = kind.name();
                    return Err(format!(
                        "the given --producer or --consumer needs no operation on a {kind}; use --operation for it"
                    )
                    .into());
                }
            }
        }
        if self.idempotent {
            let cluster = (ResourceType::Cluster, CLUSTER_NAME.to_owned());
            want(&cluster, &[IdempotentWrite]);
        }
        for ((kind, _), operations) in &wanted {
            let is_unsupported =
                |item: &&AclOperation| **item != All && !supported(*kind).contains(*item);
            if let Some(unsupported) = operations.iter().find(is_unsupported) {
                let names = supported(*kind).iter().map(|item| item.name());
                let kind = kind.name();
                let names = names.collect::<Vec<_>>().join(", ");
                return Err(format!(
                    "{} is not a valid operation for a {kind}; valid operations are ALL, {names}",
                    unsupported.name()
                )
                .into());
            }
        }
        Ok(wanted)
    }

    /// Returns every combination of permission, principal and host in the arguments.
    fn subjects(&self) -> Vec<(Permission, &Principal, &str)> {
        let sides = [
            (Permission::Allow, &self.allow_principal, &self.allow_host),
            (Permission::Deny, &self.deny_principal, &self.deny_host),
        ];
        let mut subjects = Vec::new();
        for (permission, principals, hosts) in sides {
            for principal in principals {
                match &hosts[..] {
                    [] => subjects.push((permission, principal, WILDCARD)),
                    hosts => subjects.extend(
                        hosts
                            .iter()
                            .map(|host| (permission, principal, host.trim())),
                    ),
                }
            }
        }
        subjects
    }
}

/// Runs `milena acls`.
pub(super) fn run(arguments: &AclsArguments) -> ExitCode {
    session::run(&arguments.session, &[], async |session| {
        match (arguments.add, arguments.remove) {
            (true, _) => add(session, arguments).await,
            (_, true) => remove(session, arguments).await,
            _ => list(session, arguments).await,
        }
    })
}

fn resources_missing() -> Failure {
    "no resource specified; add --topic NAME, --group ID, --cluster or --transactional-id ID".into()
}

async fn add(session: &Session, arguments: &AclsArguments) -> Done {
    let pattern: fn(String) -> AclPattern = match arguments.resources.resource_pattern_type {
        PatternType::Literal => AclPattern::Literal,
        PatternType::Prefixed => AclPattern::Prefixed,
        PatternType::Any | PatternType::Match => {
            return Err("--add requires --resource-pattern-type literal or prefixed".into());
        }
    };
    let wanted = arguments.operations()?;
    let subjects = arguments.subjects();
    if wanted.is_empty() {
        return Err(resources_missing());
    }
    if subjects.is_empty() {
        return Err(
            "no principal specified; add --allow-principal User:NAME or --deny-principal User:NAME"
                .into(),
        );
    }
    let mut acls = Vec::new();
    for ((resource, name), operations) in wanted {
        let pattern = match resource {
            ResourceType::Cluster => AclPattern::Literal(name),
            _ => pattern(name),
        };
        for operation in operations {
            acls.extend(subjects.iter().map(|(permission, principal, host)| Acl {
                resource,
                pattern: pattern.clone(),
                principal: principal.to_string(),
                host: (*host).to_owned(),
                operation,
                permission: *permission,
            }));
        }
    }
    acls.sort();
    if !session.is_json() {
        session.print(&lines("Adding ACLs", &acls));
    }
    let created = session.admin.create_acls(acls.clone()).await?;
    for (acl, created) in acls.iter().zip(created) {
        if let Err(error) = created {
            session.failed(entry(acl), &error);
        }
    }
    Ok(())
}

async fn remove(session: &Session, arguments: &AclsArguments) -> Done {
    let subjects = arguments.subjects();
    let filters: Vec<AclFilter> = if subjects.is_empty() {
        arguments
            .resources
            .all()
            .into_iter()
            .map(|item| arguments.resources.filter(item))
            .collect()
    } else {
        arguments
            .operations()?
            .into_iter()
            .flat_map(|(resource, operations)| {
                let filter = arguments.resources.filter(resource);
                let subjects = &subjects;
                operations.into_iter().flat_map(move |operation| {
                    let filter = filter.clone();
                    subjects
                        .iter()
                        .map(move |(permission, principal, host)| AclFilter {
                            principal: Some(principal.to_string()),
                            host: Some((*host).to_owned()),
                            operation: Some(operation),
                            permission: Some(*permission),
                            ..filter.clone()
                        })
                })
            })
            .collect()
    };
    if filters.is_empty() {
        return Err(resources_missing());
    }
    session.name_cluster();
    let mut removed = BTreeSet::new();
    for deleted in session.admin.delete_acls(filters).await? {
        removed.extend(deleted?);
    }
    show(
        session,
        "Removed ACLs",
        &removed.into_iter().collect::<Vec<_>>(),
    );
    Ok(())
}

async fn list(session: &Session, arguments: &AclsArguments) -> Done {
    let resources = arguments.resources.all();
    let mut filters: Vec<AclFilter> = resources
        .into_iter()
        .map(|resource| arguments.resources.filter(resource))
        .collect();
    if filters.is_empty() {
        filters.push(AclFilter::ANY);
    }
    let mut found = BTreeSet::new();
    for filter in filters {
        found.extend(session.admin.describe_acls(filter).await?);
    }
    let found: Vec<Acl> = found.into_iter().collect();
    if arguments.principal.is_empty() {
        show(session, "Current ACLs", &found);
        return Ok(());
    }
    for principal in &arguments.principal {
        let principal = principal.to_string();
        let of_principal: Vec<Acl> = found
            .iter()
            .filter(|acl| acl.principal == principal)
            .cloned()
            .collect();
        if !session.is_json() {
            session.print(&format!("ACLs for principal `{principal}`\n"));
        }
        show(session, "Current ACLs", &of_principal);
    }
    Ok(())
}

fn show(session: &Session, title: &str, acls: &[Acl]) {
    if !session.is_json() {
        return session.print(&lines(title, acls));
    }
    let acls = acls.iter().map(|acl| {
        json!({
            "resourceType": acl.resource.name(),
            "resourceName": acl.pattern.name(),
            "patternType": pattern_type(acl),
            "principal": acl.principal,
            "host": acl.host,
            "operation": acl.operation.name(),
            "permissionType": permission(acl),
        })
    });
    session.print_json(&acls.collect());
}

fn pattern_type(acl: &Acl) -> &'static str {
    match acl.pattern {
        AclPattern::Literal(_) => "LITERAL",
        AclPattern::Prefixed(_) => "PREFIXED",
    }
}

fn permission(acl: &Acl) -> &'static str {
    match acl.permission {
        Permission::Allow => "ALLOW",
        Permission::Deny => "DENY",
    }
}

fn entry(acl: &Acl) -> String {
    let Acl {
        principal, host, ..
    } = acl;
    let operation = acl.operation.name();
    let permission = permission(acl);
    format!(
        "(principal={principal}, host={host}, operation={operation}, permissionType={permission})"
    )
}

/// Formats ACLs by resource, as Kafka's tool does.
fn lines(title: &str, acls: &[Acl]) -> String {
    let same = |a: &Acl, b: &Acl| (a.resource, &a.pattern) == (b.resource, &b.pattern);
    let mut lines = String::new();
    for acls in acls.chunk_by(same) {
        let kind = match acls[0].resource {
            ResourceType::Topic => "TOPIC",
            ResourceType::Group => "GROUP",
            ResourceType::Cluster => "CLUSTER",
            ResourceType::TransactionalId => "TRANSACTIONAL_ID",
            ResourceType::DelegationToken => "DELEGATION_TOKEN",
            ResourceType::User => "USER",
        };
        let name = acls[0].pattern.name();
        let pattern_type = pattern_type(&acls[0]);
        lines.push_str(&format!(
            "{title} for resource `ResourcePattern(resourceType={kind}, name={name}, patternType={pattern_type})`:\n"
        ));
        for acl in acls {
            lines.push_str(&format!("\t{}\n", entry(acl)));
        }
        lines.push('\n');
    }
    lines
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        acls: AclsArguments,
    }

    fn wanted(line: &str) -> Vec<String> {
        let line = Line::try_parse_from(format!("acls {line}").split(' ')).unwrap();
        line.acls
            .operations()
            .unwrap()
            .into_iter()
            .map(|((kind, name), operations)| {
                let operations: Vec<_> = operations.iter().map(|item| item.name()).collect();
                format!("{}:{name} {}", kind.name(), operations.join(","))
            })
            .collect()
    }

    #[test]
    fn producer_and_consumer_shortcuts_match_kafka_acls() {
        let line = "--add --allow-principal User:a --producer --consumer --topic t --group g --transactional-id x --idempotent";
        let expected = [
            "Topic:t READ,WRITE,CREATE,DESCRIBE",
            "Group:g READ",
            "Cluster:kafka-cluster IDEMPOTENT_WRITE",
            "TransactionalId:x WRITE,DESCRIBE",
        ];
        assert_eq!(wanted(line), expected);
        assert_eq!(wanted("--add --topic t"), ["Topic:t ALL"]);
        let line = "--cluster --operation ClusterAction --operation describe_configs";
        let expected = ["Cluster:kafka-cluster CLUSTER_ACTION,DESCRIBE_CONFIGS"];
        assert_eq!(wanted(line), expected);
    }

    #[test]
    fn unsupported_operation_for_a_resource_is_rejected() {
        let line = "acls --add --topic t --operation ClusterAction";
        let line = Line::try_parse_from(line.split(' ')).unwrap();
        let error = line.acls.operations().unwrap_err().to_string();
        assert!(
            error.starts_with("CLUSTER_ACTION is not a valid operation for a Topic"),
            "{error}"
        );
    }
}
