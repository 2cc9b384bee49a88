//! Listing, creating and deleting ACLs.

use maud::{Html, html};

use crate::context::Context;
use crate::error::{PageError, Result};
use crate::layout::Page;
use crate::params::link;
use crate::widgets::{self, Tone, badge, field, name, table};
use milena_security::Principal;
use milena_security::acl::{
    Acl, AclFilter, AclOperation, AclPattern, CLUSTER_NAME, NameFilter, Permission, ResourceType,
};
use milena_security::identity::{GROUP, Groups};
use milena_security::principal::USER;
use milena_wire::model::ErrorCode;

pub(crate) async fn list(cx: &Context) -> Result<Page> {
    let mut acls = match cx.admin()?.describe_acls(AclFilter::ANY).await {
        Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => {
            let help = html! { "Every client may do everything. To enforce ACLs, set " code { "authorizer.class.name" } " on all nodes." };
            return Ok(Page::new(
                "ACLs",
                html! { section.card { (widgets::empty("Authorization is disabled", &help)) } },
            ));
        }
        result => result?,
    };
    let matches = widgets::search_filter(cx);
    acls.retain(|acl| matches(&acl.principal) || matches(acl.pattern.name()));
    let user = cx.params.get("user");
    let groups = cx.state.host.groups_of(&Principal::user(user));
    acls.retain(|acl| user.is_empty() || applies_to(acl, user, &groups));
    acls.sort_by(|a, b| (&a.principal, a).cmp(&(&b.principal, b)));
    let may_alter = cx.offers_on_cluster(AclOperation::Alter);
    let (page, pager) = widgets::paginate(cx, &acls);
    let rows = html! { @for acl in page { tr {
        td.wrap { (name(&acl.principal)) }
        td { (permission(acl)) }
        td { (format!("{:?}", acl.operation)) }
        td.wrap { (resource(acl)) }
        td { (name(&acl.host)) }
        td.links { @if may_alter { a.destructive href=(delete_link(acl)) { "Delete" } } }
    } } };
    let body = html! { section.card {
        (widgets::search(cx, "Search principals and resources", &["user"], &html! {}))
        @if !user.is_empty() { p.notice.plain {
            "These ACLs apply to " strong { (name(user)) } ": directly, as one of all users, or through a configured group. "
            "Groups that a token names are known only at a login. " a href="/acls" { "Show all" }
        } }
        @if !acls.is_empty() { (table(&["Principal", "Permission", "Operation", "Resource", "Host", ""], &rows)) (pager) }
        @else if !user.is_empty() && !cx.params.has("q") { (widgets::empty("No ACLs apply to this user", &html! { "Create one for the user or for a group." })) }
        @else if cx.params.has("q") { (widgets::no_match()) }
        @else { (widgets::empty("No ACLs", &html! { "Only super users have access, unless " code { "allow.everyone.if.no.acl.found" } " is set." })) }
    } };
    Ok(Page::new("ACLs", body)
        .actions(html! { @if may_alter { a.button.primary href="/acls/create" { "Create ACL" } } }))
}

fn applies_to(acl: &Acl, user: &str, groups: &Groups) -> bool {
    match acl.principal.split_once(':') {
        Some((USER, name)) => name == user || name == "*",
        Some((GROUP, "*")) => !groups.is_empty(),
        Some((GROUP, name)) => groups.contains(name),
        _ => false,
    }
}

fn permission(acl: &Acl) -> Html {
    match acl.permission {
        Permission::Allow => badge(Tone::Good, "Allow"),
        Permission::Deny => badge(Tone::Bad, "Deny"),
    }
}

fn resource(acl: &Acl) -> Html {
    html! {
        (format!("{:?} ", acl.resource))
        @if matches!(acl.pattern, AclPattern::Prefixed(_)) { "with prefix " }
        code { (name(acl.pattern.name())) }
    }
}

fn delete_link(acl: &Acl) -> String {
    let is_prefix = matches!(acl.pattern, AclPattern::Prefixed(_));
    link(
        "/acls/delete",
        &[
            ("principal", &acl.principal),
            ("permission", &format!("{:?}", acl.permission)),
            ("operation", acl.operation.name()),
            ("resource", acl.resource.name()),
            ("pattern", if is_prefix { "prefixed" } else { "literal" }),
            ("name", acl.pattern.name()),
            ("host", &acl.host),
        ],
    )
}

fn parse(cx: &Context) -> Result<Acl> {
    let invalid = |what| PageError::invalid(format!("Choose the {what}."));
    let resource = ResourceType::ALL
        .into_iter()
        .find(|(_, name)| *name == cx.params.get("resource"));
    let (resource, _) = resource.ok_or_else(|| invalid("resource type"))?;
    let operation = AclOperation::ALL
        .into_iter()
        .find(|(_, name)| *name == cx.params.get("operation"));
    let (operation, _) = operation.ok_or_else(|| invalid("operation"))?;
    let name = match cx.params.get("name") {
        "" if resource == ResourceType::Cluster => CLUSTER_NAME.to_owned(),
        _ => cx.params.required("name")?.to_owned(),
    };
    Ok(Acl {
        resource,
        pattern: if cx.params.get("pattern") == "prefixed" {
            AclPattern::Prefixed(name)
        } else {
            AclPattern::Literal(name)
        },
        principal: cx.params.required("principal")?.to_owned(),
        host: cx.params.required("host")?.to_owned(),
        operation,
        permission: match cx.params.get("permission") {
            "Allow" => Permission::Allow,
            "Deny" => Permission::Deny,
            _ => return Err(invalid("permission")),
        },
    })
}

pub(crate) fn create_form(cx: &Context) -> Page {
    let operations =
        AclOperation::ALL.map(|(operation, name)| (name.to_owned(), format!("{operation:?}")));
    let resources =
        ResourceType::ALL.map(|(resource, name)| (name.to_owned(), format!("{resource:?}")));
    let fields = html! {
        (field(cx, "principal", "Principal").hint("Such as User:alice, or User:* for everyone.").required().input("text"))
        div.row {
            (field(cx, "permission", "Permission").select([("Allow", "Allow"), ("Deny", "Deny")]))
            (field(cx, "operation", "Operation").initial(AclOperation::Read.name()).select(operations))
        }
        div.row {
            (field(cx, "resource", "Resource type").select(resources))
            (field(cx, "pattern", "Match").select([("literal", "Exact name"), ("prefixed", "Prefix")]))
        }
        (field(cx, "name", "Resource name").hint("Use * for all. Leave empty for the cluster.").input("text"))
        (field(cx, "host", "Client address").initial("*").hint("An IP address, a range such as 10.0.0.0/8, or * for any.").required().input("text"))
    };
    Page::new("Create ACL", widgets::form(&fields, "Create ACL", "/acls"))
}

pub(crate) async fn create(cx: &Context) -> Result<String> {
    for result in cx.admin()?.create_acls(vec![parse(cx)?]).await? {
        result?;
    }
    Ok("/acls?done=saved".to_owned())
}

pub(crate) fn delete_form(cx: &Context) -> Result<Page> {
    let acl = parse(cx)?;
    let text = html! {
        p { "This deletes the following ACL. The change applies to connected clients immediately." }
        p { (permission(&acl)) " " strong { (name(&acl.principal)) } (format!(" to {:?} ", acl.operation)) (resource(&acl)) " from host " code { (name(&acl.host)) } }
    };
    Ok(Page::new(
        "Delete ACL",
        widgets::confirmation(&text, "Delete ACL", "/acls"),
    ))
}

pub(crate) async fn delete(cx: &Context) -> Result<String> {
    let acl = parse(cx)?;
    let filter = AclFilter {
        resource: Some(acl.resource),
        name: NameFilter::Is(acl.pattern),
        principal: Some(acl.principal),
        host: Some(acl.host),
        operation: Some(acl.operation),
        permission: Some(acl.permission),
    };
    for deleted in cx.admin()?.delete_acls(vec![filter]).await? {
        if deleted?.is_empty() {
            return Err(PageError::NotFound("The ACL no longer exists.".to_owned()));
        }
    }
    Ok("/acls?done=deleted".to_owned())
}
