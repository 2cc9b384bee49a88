//! `milena acls`: what `kafka-acls` does.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::process::ExitCode;

use clap::{Args, ValueEnum};
use serde_json::json;

use super::session::{self, Done, Failure, Session, SessionArguments};
use milena_security::acl::{CLUSTER_NAME, WILDCARD};
use milena_security::{
    Acl, AclFilter, AclOperation, AclPattern, NameFilter, Permission, Principal, ResourceType,
};

/// Who may do what. Without an action ACLs are listed.
#[derive(Debug, Args)]
pub(super) struct AclsArguments {
    /// List ACLs, all or those of the resources that are named
    #[arg(long, group = "action")]
    list: bool,
    /// Add ACLs
    #[arg(long, group = "action")]
    add: bool,
    /// Remove ACLs: those that are described, or all of the resources that are named
    #[arg(long, group = "action")]
    remove: bool,
    #[command(flatten)]
    resources: ResourceArguments,
    /// What is allowed or denied: Read, Write, Create, Delete, Alter, Describe, ClusterAction, DescribeConfigs,
    /// AlterConfigs, IdempotentWrite, CreateTokens, DescribeTokens, TwoPhaseCommit or All
    #[arg(long, value_name = "OPERATION", value_parser = operation)]
    operation: Vec<AclOperation>,
    /// Who may: User:alice, or User:* for everybody
    #[arg(long, value_name = "PRINCIPAL")]
    allow_principal: Vec<Principal>,
    /// Who may not, whatever else is allowed
    #[arg(long, value_name = "PRINCIPAL")]
    deny_principal: Vec<Principal>,
    /// From where they may; everywhere without it
    #[arg(long, value_name = "ADDRESS", requires = "allow_principal", value_parser = address)]
    allow_host: Vec<String>,
    /// From where they may not; everywhere without it
    #[arg(long, value_name = "ADDRESS", requires = "deny_principal", value_parser = address)]
    deny_host: Vec<String>,
    /// What a producer needs of the topics and transactional ids
    #[arg(long, requires = "topic", conflicts_with_all = ["operation", "deny_principal", "deny_host", "list"])]
    producer: bool,
    /// What a consumer needs of the topics and groups
    #[arg(long, requires = "topic", requires = "group", conflicts_with_all = ["operation", "deny_principal", "deny_host", "list"])]
    consumer: bool,
    /// With --producer: also to produce idempotently where no topic can be named yet
    #[arg(long, requires = "producer")]
    idempotent: bool,
    /// With --list: only the ACLs of these
    #[arg(long, value_name = "PRINCIPAL", conflicts_with_all = ["add", "remove"])]
    principal: Vec<Principal>,
    /// Removes without a question; this command never asks one
    #[arg(long, hide = true)]
    force: bool,
    #[command(flatten)]
    session: SessionArguments,
}

/// What ACLs are about.
#[derive(Debug, Args)]
struct ResourceArguments {
    /// A topic; * for all of them
    #[arg(long, value_name = "NAME")]
    topic: Vec<String>,
    /// A group
    #[arg(long, value_name = "ID")]
    group: Vec<String>,
    /// The cluster
    #[arg(long)]
    cluster: bool,
    /// A transactional id
    #[arg(long, value_name = "ID")]
    transactional_id: Vec<String>,
    /// A delegation token
    #[arg(long, value_name = "ID")]
    delegation_token: Vec<String>,
    /// A user for whom tokens are made or shown: User:alice
    #[arg(long, value_name = "PRINCIPAL")]
    user_principal: Vec<String>,
    /// How the names are meant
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
    /// These names
    #[default]
    Literal,
    /// Names that begin so
    Prefixed,
    /// ACLs with these names, of either kind; not for --add
    Any,
    /// ACLs that concern resources of these names; not for --add
    Match,
}

/// An operation in any of Kafka's spellings: `ClusterAction`, `CLUSTER_ACTION`.
fn operation(text: &str) -> Result<AclOperation, String> {
    let letters = |text: &str| text.replace(['_', '-'], "").to_ascii_lowercase();
    let mut all = AclOperation::ALL.into_iter();
    let found = all.find(|(_, name)| letters(name) == letters(text.trim()));
    let unknown = || "there is no such operation; --help lists them".to_owned();
    found.map(|(operation, _)| operation).ok_or_else(unknown)
}

/// What can be allowed of a kind of resource, beside everything (`AclEntry.supportedOperations`).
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
        let named = named.into_iter().flat_map(|(kind, names)| {
            let names = names.iter();
            names.map(move |name| (kind, name.trim().to_owned()))
        });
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

/// Connections are known by their addresses alone: a name or a network would never fit one.
fn address(text: &str) -> Result<String, String> {
    let text = text.trim();
    match text == WILDCARD || text.parse::<IpAddr>().is_ok() {
        true => Ok(text.to_owned()),
        false => Err("write an address, for example 10.0.0.9, or * for all".to_owned()),
    }
}

impl AclsArguments {
    /// What is allowed or denied of each resource.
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
                _ => {}
            }
        }
        if self.idempotent {
            let cluster = (ResourceType::Cluster, CLUSTER_NAME.to_owned());
            want(&cluster, &[IdempotentWrite]);
        }
        for ((kind, _), operations) in &wanted {
            let possible = |one: &&AclOperation| **one != All && !supported(*kind).contains(*one);
            if let Some(odd) = operations.iter().find(possible) {
                let names = supported(*kind).iter().map(|one| one.name());
                let (kind, names) = (kind.name(), names.collect::<Vec<_>>().join(", "));
                return Err(format!(
                    "{} means nothing for a {kind}; it has ALL, {names}",
                    odd.name()
                )
                .into());
            }
        }
        Ok(wanted)
    }

    /// Who may, or may not, and from where.
    fn who(&self) -> Vec<(Permission, &Principal, &str)> {
        let sides = [
            (Permission::Allow, &self.allow_principal, &self.allow_host),
            (Permission::Deny, &self.deny_principal, &self.deny_host),
        ];
        let mut who = Vec::new();
        for (permission, principals, hosts) in sides {
            for principal in principals {
                match &hosts[..] {
                    [] => who.push((permission, principal, WILDCARD)),
                    hosts => who.extend(
                        hosts
                            .iter()
                            .map(|host| (permission, principal, host.trim())),
                    ),
                }
            }
        }
        who
    }
}

/// Runs the command.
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
    "which resources? Add --topic NAME, --group ID, --cluster or --transactional-id ID".into()
}

async fn add(session: &Session, arguments: &AclsArguments) -> Done {
    let pattern: fn(String) -> AclPattern = match arguments.resources.resource_pattern_type {
        PatternType::Literal => AclPattern::Literal,
        PatternType::Prefixed => AclPattern::Prefixed,
        PatternType::Any | PatternType::Match => {
            return Err("an ACL is for names that are literal or prefixed".into());
        }
    };
    let (wanted, who) = (arguments.operations()?, arguments.who());
    if wanted.is_empty() {
        return Err(resources_missing());
    }
    if who.is_empty() {
        return Err(
            "for whom? Add --allow-principal User:NAME or --deny-principal User:NAME".into(),
        );
    }
    let mut acls = Vec::new();
    for ((resource, name), operations) in wanted {
        let pattern = match resource {
            ResourceType::Cluster => AclPattern::Literal(name),
            _ => pattern(name),
        };
        for operation in operations {
            acls.extend(who.iter().map(|(permission, principal, host)| Acl {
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
    let who = arguments.who();
    let filters: Vec<AclFilter> = match who.is_empty() {
        true => {
            let resources = arguments.resources.all().into_iter();
            resources
                .map(|one| arguments.resources.filter(one))
                .collect()
        }
        false => {
            let wanted = arguments.operations()?.into_iter();
            let filters = wanted.flat_map(|(resource, operations)| {
                let filter = arguments.resources.filter(resource);
                let who = &who;
                operations.into_iter().flat_map(move |operation| {
                    let filter = filter.clone();
                    who.iter()
                        .map(move |(permission, principal, host)| AclFilter {
                            principal: Some(principal.to_string()),
                            host: Some((*host).to_owned()),
                            operation: Some(operation),
                            permission: Some(*permission),
                            ..filter.clone()
                        })
                })
            });
            filters.collect()
        }
    };
    if filters.is_empty() {
        return Err(resources_missing());
    }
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
        let of_one = found.iter().filter(|acl| acl.principal == principal);
        let of_one: Vec<Acl> = of_one.cloned().collect();
        if !session.is_json() {
            session.print(&format!("ACLs for principal `{principal}`\n"));
        }
        show(session, "Current ACLs", &of_one);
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
    let (operation, permission) = (acl.operation.name(), permission(acl));
    format!(
        "(principal={principal}, host={host}, operation={operation}, permissionType={permission})"
    )
}

/// ACLs in the words of Kafka's tool, by resource.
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
        let (name, pattern_type) = (acls[0].pattern.name(), pattern_type(&acls[0]));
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
        let wanted = line.acls.operations().unwrap().into_iter();
        let told = wanted.map(|((kind, name), operations)| {
            let operations: Vec<_> = operations.iter().map(|one| one.name()).collect();
            format!("{}:{name} {}", kind.name(), operations.join(","))
        });
        told.collect()
    }

    #[test]
    fn a_producer_and_a_consumer_get_what_kafkas_tool_gives_them() {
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
    fn an_operation_that_means_nothing_for_a_resource_is_refused() {
        let line = "acls --add --topic t --operation ClusterAction";
        let line = Line::try_parse_from(line.split(' ')).unwrap();
        let error = line.acls.operations().unwrap_err().to_string();
        assert!(
            error.starts_with("CLUSTER_ACTION means nothing for a Topic"),
            "{error}"
        );
    }
}
