//! `milena broker-api-versions`, the equivalent of `kafka-broker-api-versions.sh`.
//!
//! Like that tool, it succeeds if any broker responds. Containers use it as a health check, and often
//! cannot reach the addresses that their peers advertise.

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use serde_json::{Value, json};

use super::session::{self, SessionArguments};
use super::warn;
use milena_client::{ApiVersion, Node};

/// Health checks allow about ten seconds.
const TIMEOUT_MS: &str = "4000";

/// The arguments of `milena broker-api-versions`.
#[derive(Debug, Args)]
pub(super) struct ApiVersionsArguments {
    #[command(flatten)]
    session: SessionArguments,
}

/// Runs `milena broker-api-versions`.
pub(super) fn run(arguments: &ApiVersionsArguments) -> ExitCode {
    // Health checks use Kafka's script because it fails at once.
    session::run_waiting(&arguments.session, &[], Duration::ZERO, async |session| {
        let nodes = session.admin.describe_cluster(false).await?.nodes;
        let client = session.client_with_default("default.api.timeout.ms", TIMEOUT_MS)?;
        let mut known = client.admin()?.api_versions().await?;
        let has_response = known.values().any(Result::is_ok);
        let mut text = String::new();
        let mut json = Vec::new();
        for node in nodes {
            match known.remove(&node.id) {
                Some(Ok(known)) => {
                    text.push_str(&lines(&node, &known));
                    json.push(to_json(&node, &known));
                }
                Some(Err(error)) if has_response => warn(&format!("broker {}: {error}", node.id)),
                Some(Err(error)) => session.failed(format!("broker {}", node.id), &error),
                None => {}
            }
        }
        if session.is_json() {
            session.print_json(&Value::Array(json));
        } else {
            session.print(&text);
        }
        Ok(())
    })
}

fn lines(node: &Node, known: &[ApiVersion]) -> String {
    let rack = node.rack.as_deref().unwrap_or("null");
    let host = &node.host;
    let port = node.port;
    let id = node.id;
    let fenced = node.is_fenced;
    let known = known
        .iter()
        .map(|api| {
            let name = api.name.unwrap_or("UNKNOWN");
            let versions = if api.min == api.max {
                api.min.to_string()
            } else {
                format!("{} to {}", api.min, api.max)
            };
            let usable = match api.usable {
                Some(usable) => format!("usable: {usable}"),
                None => "unusable: node too new or too old".to_owned(),
            };
            format!("\t{name}({}): {versions} [{usable}]", api.api_key)
        })
        .collect::<Vec<_>>()
        .join(",\n");
    format!("{host}:{port} (id: {id} rack: {rack} isFenced: {fenced}) -> (\n{known}\n)\n")
}

fn to_json(node: &Node, known: &[ApiVersion]) -> Value {
    let apis = known.iter().map(|api| {
        json!({
            "key": api.api_key,
            "name": api.name,
            "min": api.min,
            "max": api.max,
            "usable": api.usable,
        })
    });
    json!({
        "broker": node.id.0,
        "address": format!("{}:{}", node.host, node.port),
        "apis": apis.collect::<Vec<_>>(),
    })
}
