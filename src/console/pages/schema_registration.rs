//! Checking and registering a new version of a subject.

use maud::{Html, html};

use super::schemas::{version_url, warnings};
use crate::context::Context;
use crate::error::{PageError, Result};
use crate::layout::Page;
use crate::params::link;
use crate::registry::client;
use crate::widgets::{self, field, name};
use milena_registry::client::{Reference, Schema, SchemaType, optional};
use milena_wire::model::shown;

const FORMATS: [(&str, SchemaType); 3] = [
    ("avro", SchemaType::Avro),
    ("protobuf", SchemaType::Protobuf),
    ("json", SchemaType::Json),
];

/// Whether the form was submitted only for a check, which changes nothing.
pub(crate) fn is_check(cx: &Context) -> bool {
    cx.path == "/schema/register" && cx.params.has("check")
}

fn submitted(cx: &Context) -> Result<(&str, Schema)> {
    let lines = cx.params.get("references").lines().map(str::trim);
    let references = lines
        .filter(|it| !it.is_empty())
        .map(str::parse::<Reference>);
    let references = references.collect::<std::result::Result<_, _>>();
    let format = FORMATS.iter().find(|it| it.0 == cx.params.get("format"));
    let schema = Schema {
        schema: Some(cx.params.required("schema")?.replace("\r\n", "\n")),
        schema_type: Some(
            format
                .ok_or_else(|| PageError::invalid("Choose a format."))?
                .1,
        ),
        references: Some(
            references
                .map_err(|it| PageError::invalid(format!("A reference is invalid: {it}.")))?,
        ),
        ..Schema::default()
    };
    Ok((cx.params.required("target")?.trim(), schema))
}

async fn verdict(cx: &Context) -> Result<Html> {
    let (subject, schema) = submitted(cx)?;
    let verdict = client(cx)?.verdict(subject, &schema).await?;
    Ok(html! {
        div.notice.good[verdict.is_compatible].bad[!verdict.is_compatible] role="status" {
            "The schema " (verdict.predicate()) " " (name(subject)) " (" (name(&verdict.level)) ")."
            @if !verdict.reasons.is_empty() { ul { @for reason in &verdict.reasons { li { (shown(reason).up_to(2_000)) } } } }
        }
        (warnings(cx, subject, &schema).await?)
    })
}

/// The form starts with the latest version of the parameter `subject`, if that is given.
pub(crate) async fn form(cx: &Context) -> Result<Page> {
    let _permit = cx.state.scans.acquire().await;
    let registry = client(cx)?;
    let subject = cx.params.get("subject");
    let mut latest = Schema::default();
    if !subject.is_empty() && !cx.params.is_submitted() {
        latest = optional(registry.version(subject, None).await)?.unwrap_or_default();
    }
    let references = String::from_iter(
        latest
            .references
            .iter()
            .flatten()
            .map(|it| format!("{it}\n")),
    );
    let format = FORMATS
        .iter()
        .find(|it| it.1 == latest.kind())
        .map_or("", |it| it.0);
    let fields = html! {
        @if is_check(cx) && cx.params.is_submitted() { (verdict(cx).await.unwrap_or_else(|error| widgets::error_notice(&error))) }
        div.row.uneven {
            (field(cx, "target", "Subject").initial(subject).example("orders-value").required().input("text"))
            (field(cx, "format", "Format").initial(format).select(FORMATS.map(|(value, kind)| (value, kind.name()))))
        }
        (field(cx, "schema", "Schema").initial(latest.text().trim_end()).text_area(18))
        (field(cx, "references", "References").initial(&references).hint("Optional. One NAME=SUBJECT:VERSION per line.").text_area(2))
    };
    let back = if subject.is_empty() {
        link("/schemas", &[])
    } else {
        link("/schema", &[("subject", subject)])
    };
    let form = html! { form.card.form method="post" {
        (fields)
        div.actions {
            button name="check" value="true" { "Check" }
            @if cx.is_writable() { button.primary { "Register" } }
            a.button href=(back) { "Cancel" }
        }
    } };
    let page = Page::new(
        if subject.is_empty() {
            "New schema"
        } else {
            "New version"
        },
        form,
    );
    Ok(if subject.is_empty() {
        page
    } else {
        page.parent(subject, back)
    })
}

pub(crate) async fn register(cx: &Context) -> Result<String> {
    let (subject, schema) = submitted(cx)?;
    cx.audit("subject", subject);
    let response = client(cx)?.register(subject, &schema).await?;
    let version = response["version"]
        .as_i64()
        .and_then(|it| it.try_into().ok());
    cx.audit("id", &response["id"]);
    Ok(version_url("/schema", subject, version.unwrap_or(1)) + "&done=registered")
}
