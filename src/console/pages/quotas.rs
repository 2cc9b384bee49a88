//! The quotas of users, client ids and IP addresses.

use std::collections::BTreeMap;

use maud::{Html, html};

use crate::context::Context;
use crate::error::{PageError, Result};
use crate::format;
use crate::layout::Page;
use crate::params::link;
use crate::widgets::{self, field, name, table};
use milena_security::acl::AclOperation;
use milena_security::{QuotaEntity, QuotaKey, QuotaName};
use milena_toolkit::units;

/// The name that stands for the default entity, as in Kafka's tools.
const DEFAULT: &str = "<default>";

fn text(name: &Option<QuotaName>) -> &str {
    match name {
        None => "",
        Some(QuotaName::Default) => DEFAULT,
        Some(QuotaName::Named(name)) => name,
    }
}

fn describe(entity: &QuotaEntity) -> Html {
    let parts = [
        ("User", &entity.user),
        ("Client ID", &entity.client_id),
        ("IP address", &entity.ip),
    ];
    html! { @for (label, part) in parts { @if part.is_some() { div { (label) " " code { (name(text(part))) } } } } }
}

fn parse_entity(cx: &Context) -> Result<QuotaEntity> {
    let part = |key| match cx.params.get(key) {
        "" => None,
        DEFAULT => Some(QuotaName::Default),
        name => Some(QuotaName::Named(name.to_owned())),
    };
    let entity = QuotaEntity {
        user: part("user"),
        client_id: part("client"),
        ip: part("ip"),
    };
    if entity == QuotaEntity::default() {
        return Err(PageError::invalid(
            "Enter a user, a client ID or an IP address.",
        ));
    }
    Ok(entity)
}

pub(crate) async fn list(cx: &Context) -> Result<Page> {
    let entities = cx
        .admin()?
        .describe_client_quotas(Vec::new(), false)
        .await?;
    let quotas: Vec<_> = entities
        .iter()
        .flat_map(|(entity, values)| values.iter().map(move |(key, value)| (entity, key, *value)))
        .collect();
    let may_alter = cx.offers_on_cluster(AclOperation::AlterConfigs);
    let (page, pager) = widgets::paginate(cx, &quotas);
    let rows = html! { @for (entity, key, value) in page {
        @let to = |path| link(path, &[
            ("user", text(&entity.user)), ("client", text(&entity.client_id)), ("ip", text(&entity.ip)),
            ("quota", key), ("limit", &value.to_string()),
        ]);
        tr {
            td.wrap { (describe(entity)) }
            td { code { (key) } }
            td.number { @if key.ends_with("byte_rate") { (format::byte_rate(*value)) } @else { (value) } }
            td.links { @if may_alter { a href=(to("/quotas/set")) { "Edit" } a.destructive href=(to("/quotas/delete")) { "Delete" } } }
        }
    } };
    let body = html! { section.card { @if quotas.is_empty() {
        (widgets::empty("No quotas", &html! { "A quota limits the bandwidth or request rate of a user, client ID or IP address on each broker." }))
    } @else { (table(&["Applies to", "Quota", "#Limit per broker", ""], &rows)) (pager) } } };
    Ok(Page::new("Quotas", body)
        .actions(html! { @if may_alter { a.button.primary href="/quotas/set" { "Set quota" } } }))
}

pub(crate) fn set_form(cx: &Context) -> Page {
    let fields = html! {
        p { "Enter a user, a client ID or both, or else an IP address. The name " code { (DEFAULT) } " matches all that have no quota of their own." }
        div.row {
            (field(cx, "user", "User").input("text"))
            (field(cx, "client", "Client ID").input("text"))
            (field(cx, "ip", "IP address").input("text"))
        }
        div.row {
            (field(cx, "quota", "Quota").select(QuotaKey::ALL.map(|key| (key.name(), key.name()))))
            (field(cx, "limit", "Limit").hint("Per broker. Rates are per second, such as 10 MiB.").required().input("text"))
        }
    };
    Page::new("Set quota", widgets::form(&fields, "Save", "/quotas"))
}

pub(crate) async fn set(cx: &Context) -> Result<String> {
    let limit = units::parse(cx.params.get("quota"), cx.params.required("limit")?)?;
    let limit = limit.parse().or_else(|_| cx.params.number("limit"))?;
    alter(cx, Some(limit)).await?;
    Ok("/quotas?done=saved".to_owned())
}

pub(crate) fn delete_form(cx: &Context) -> Result<Page> {
    let text = html! {
        p { "This removes the " code { (name(cx.params.required("quota")?)) } " quota of:" }
        div { (describe(&parse_entity(cx)?)) }
    };
    Ok(Page::new(
        "Delete quota",
        widgets::confirmation(&text, "Delete quota", "/quotas"),
    ))
}

pub(crate) async fn delete(cx: &Context) -> Result<String> {
    alter(cx, None).await?;
    Ok("/quotas?done=deleted".to_owned())
}

async fn alter(cx: &Context, limit: Option<f64>) -> Result<()> {
    let values = BTreeMap::from([(cx.params.required("quota")?.to_owned(), limit)]);
    Ok(cx
        .admin()?
        .alter_client_quotas(parse_entity(cx)?, values)
        .await?)
}
