//! `milena why access`: prints the rules that allow or deny an operation.

use std::net::IpAddr;

use clap::{ArgGroup, Args};
use serde_json::json;

use crate::acls::operation;
use crate::session::{Done, Session};
use milena_security::acl::CLUSTER_NAME;
use milena_security::{AclOperation, Principal, ResourceType};
use milena_wire::model::health::AccessQuestion;

/// The arguments of `milena why access`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("resource").required(true))]
pub(super) struct AccessArguments {
    /// Operation, such as Read, Write, Create, Delete, Alter or Describe
    #[arg(long, value_name = "OPERATION", value_parser = operation)]
    operation: AclOperation,
    /// Topic name
    #[arg(long, value_name = "NAME", group = "resource")]
    topic: Option<String>,
    /// Consumer group ID
    #[arg(long, value_name = "ID", group = "resource")]
    group: Option<String>,
    /// Transactional ID
    #[arg(long, value_name = "ID", group = "resource")]
    transactional_id: Option<String>,
    /// Select the cluster resource
    #[arg(long, group = "resource")]
    cluster: bool,
    /// Principal, such as User:alice [default: yourself]
    #[arg(long, value_name = "PRINCIPAL")]
    principal: Option<Principal>,
    /// Group that the principal's token names (repeatable); configured groups are added anyway
    #[arg(long, value_name = "NAME")]
    member_of: Vec<String>,
    /// IP address from which the principal connects [default: yours]
    #[arg(long, value_name = "ADDRESS")]
    host: Option<IpAddr>,
}

pub(super) async fn explain(session: &Session, arguments: &AccessArguments) -> Done {
    let named = [
        (ResourceType::Topic, &arguments.topic),
        (ResourceType::Group, &arguments.group),
        (ResourceType::TransactionalId, &arguments.transactional_id),
    ];
    let named = named
        .into_iter()
        .find_map(|(kind, name)| Some((kind, name.as_deref()?)));
    let (resource, name) = named.unwrap_or((ResourceType::Cluster, CLUSTER_NAME));
    let operation = arguments.operation;
    let groups = arguments
        .member_of
        .iter()
        .map(|it| it.strip_prefix("Group:").unwrap_or(it));
    let question = AccessQuestion {
        principal: arguments.principal.as_ref().map(ToString::to_string),
        groups: groups.map(str::to_owned).collect(),
        host: arguments.host.map(|it| it.to_string()),
        operation: operation as i8,
        resource: resource as i8,
        name: name.to_owned(),
    };
    let answer = session.admin.explain_access(question).await?;
    if session.is_json() {
        session.print_json(&json!(answer));
        return Ok(());
    }
    let verdict = if answer.allowed { "allowed" } else { "denied" };
    let (principal, host, reason) = (&answer.principal, &answer.host, &answer.reason);
    let mut text = format!(
        "{verdict}: {operation:?} on {resource:?}:{name} for {principal} at {host}\nreason: {reason}\n"
    );
    if !answer.groups.is_empty() {
        text += &format!("groups: {}\n", answer.groups.join(", "));
    }
    text.extend(answer.rules.iter().map(|it| format!("rule: {it}\n")));
    text.extend(
        answer
            .rules_for_other_hosts
            .iter()
            .map(|it| format!("rule for other hosts: {it}\n")),
    );
    session.print(&text);
    if arguments.principal.is_some() && arguments.member_of.is_empty() {
        session.note("if this user signs in with a token, name its groups with --member-of");
    }
    Ok(())
}
