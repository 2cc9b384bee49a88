//! The SCRAM credentials of users.

use maud::html;

use crate::context::Context;
use crate::error::{Result, single};
use crate::layout::Page;
use crate::params::link;
use crate::widgets::{self, field, name, table};
use milena_client::UserScramCredentialAlteration;
use milena_security::ScramMechanism;
use milena_security::acl::AclOperation;

/// The default of Kafka's tools.
const ITERATIONS: u32 = 4096;

pub(crate) async fn list(cx: &Context) -> Result<Page> {
    let matches = widgets::search_filter(cx);
    let mut credentials = Vec::new();
    for (user, result) in cx
        .admin()?
        .describe_user_scram_credentials(Vec::new())
        .await?
    {
        if matches(&user) {
            credentials.extend(
                result?
                    .into_iter()
                    .map(|credential| (user.clone(), credential)),
            );
        }
    }
    let may_alter = cx.offers_on_cluster(AclOperation::Alter);
    let (page, pager) = widgets::paginate(cx, &credentials);
    let rows = html! { @for (user, credential) in page {
        @let to = |path| link(path, &[("user", user), ("mechanism", credential.mechanism)]);
        tr {
            td.wrap { (name(user)) }
            td { (credential.mechanism) }
            td.number { (credential.iterations) }
            td.links {
                a href=(link("/acls", &[("user", user)])) { "ACLs" }
                @if may_alter { a href=(to("/users/set")) { "Change password" } a.destructive href=(to("/users/delete")) { "Delete" } }
            }
        }
    } };
    let body = html! { section.card {
        (widgets::search(cx, "Search users", &[], &html! {}))
        @if !credentials.is_empty() { (table(&["User", "Mechanism", "#Iterations", ""], &rows)) (pager) }
        @else if cx.params.has("q") { (widgets::no_match()) }
        @else { (widgets::empty("No SCRAM users", &html! { "Users of PLAIN, OAuth and TLS certificates are configured outside the cluster and are not listed here." })) }
    } };
    Ok(Page::new("Users", body)
        .actions(html! { @if may_alter { a.button.primary href="/users/set" { "Create user" } } }))
}

pub(crate) fn set_form(cx: &Context) -> Page {
    let mechanisms = [ScramMechanism::Sha256, ScramMechanism::Sha512]
        .map(|mechanism| (mechanism.name(), mechanism.name()));
    let fields = html! {
        (field(cx, "user", "User name").required().input("text"))
        (field(cx, "mechanism", "Mechanism").select(mechanisms))
        (field(cx, "password", "Password").hint("Replaces the user's current password for this mechanism, if any.").required().input("password"))
    };
    Page::new(
        "Set user credentials",
        widgets::form(&fields, "Save", "/users"),
    )
}

pub(crate) async fn set(cx: &Context) -> Result<String> {
    let alteration = UserScramCredentialAlteration::Upsertion {
        user: cx.params.required("user")?.to_owned(),
        mechanism: cx.params.required("mechanism")?.to_owned(),
        password: cx.params.required("password")?.to_owned(),
        iterations: ITERATIONS,
    };
    single(
        cx.admin()?
            .alter_user_scram_credentials(vec![alteration])
            .await?,
    )?;
    Ok("/users?done=saved".to_owned())
}

pub(crate) fn delete_form(cx: &Context) -> Result<Page> {
    let text = html! { p {
        strong { (name(cx.params.required("user")?)) } " will no longer be able to authenticate with "
        (name(cx.params.required("mechanism")?)) ". The user's ACLs and quotas are kept."
    } };
    Ok(Page::new(
        "Delete credential",
        widgets::confirmation(&text, "Delete credential", "/users"),
    ))
}

pub(crate) async fn delete(cx: &Context) -> Result<String> {
    let alteration = UserScramCredentialAlteration::Deletion {
        user: cx.params.required("user")?.to_owned(),
        mechanism: cx.params.required("mechanism")?.to_owned(),
    };
    single(
        cx.admin()?
            .alter_user_scram_credentials(vec![alteration])
            .await?,
    )?;
    Ok("/users?done=deleted".to_owned())
}
