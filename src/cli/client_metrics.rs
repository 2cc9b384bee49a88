//! `milena client-metrics`, the equivalent of `kafka-client-metrics.sh`.

use std::collections::BTreeMap;
use std::process::ExitCode;

use clap::{ArgGroup, Args};
use serde_json::{Map, Value, json};

use super::session::{self, Done, Failure, Session, SessionArguments};
use milena_client::{AlterConfigOp, ConfigResource, ConfigResourceType};
use milena_server::broker::Environment;
use milena_wire::CollectTree as _;
use milena_wire::model::Uuid;

/// The keys of a subscription.
const KEYS: [&str; 3] = ["interval.ms", "match", "metrics"];

/// The arguments of `milena client-metrics`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("subscription").args(["name", "generate_name"])))]
pub(super) struct ClientMetricsArguments {
    /// List the names of the subscriptions
    #[arg(long, group = "action")]
    list: bool,
    /// Show one subscription, or all (default)
    #[arg(long, group = "action")]
    describe: bool,
    /// Create or change a subscription
    #[arg(long, group = "action", requires = "subscription")]
    alter: bool,
    /// Delete a subscription
    #[arg(long, group = "action", requires = "name")]
    delete: bool,
    /// Name of the subscription
    #[arg(long)]
    name: Option<String>,
    /// Create a subscription with a random name
    #[arg(long)]
    generate_name: bool,
    /// Push interval in milliseconds; an empty value restores the default of five minutes
    #[arg(long, value_name = "MS", value_parser = crate::typed_values::milliseconds::<String>)]
    interval: Option<String>,
    /// Selectors that a client must all match, such as client_id=billing.* (repeatable). The
    /// properties are client_id, client_instance_id, client_software_name, client_software_version,
    /// client_source_address and client_source_port
    #[arg(long = "match", value_name = "PROPERTY=PATTERN")]
    selectors: Vec<String>,
    /// Comma-separated prefixes of metric names, such as org.apache.kafka.producer., or * for all
    /// (repeatable)
    #[arg(long, value_name = "PREFIXES")]
    metrics: Vec<String>,
    #[command(flatten)]
    session: SessionArguments,
}

impl ClientMetricsArguments {
    /// Returns the requested operation for each key. An empty value deletes the key.
    fn changes(&self) -> BTreeMap<String, AlterConfigOp> {
        let values = [self.interval.as_slice(), &self.selectors, &self.metrics];
        let given = KEYS.into_iter().zip(values);
        given
            .filter(|(_, values)| !values.is_empty())
            .map(|(key, values)| match values.join(",") {
                value if value.is_empty() => (key.to_owned(), AlterConfigOp::Delete),
                value => (key.to_owned(), AlterConfigOp::Set(value)),
            })
            .collect_tree()
    }
}

/// Runs `milena client-metrics`.
pub(super) fn run(arguments: &ClientMetricsArguments) -> ExitCode {
    let changes = arguments.changes();
    session::run(&arguments.session, &[], async |session| {
        match &arguments.name {
            name if arguments.alter => {
                let random = || Uuid::from_random((Environment::system().random)()).to_string();
                let name = name.clone().unwrap_or_else(random);
                alter(session, &name, changes, "Altered").await
            }
            Some(name) if arguments.delete => {
                session.name_cluster();
                let changes = KEYS.map(|key| (key.to_owned(), AlterConfigOp::Delete));
                alter(session, name, changes.into(), "Deleted").await
            }
            _ if arguments.list => {
                let names = names(session).await?;
                session.print_result(&names.join("\n"), &json!(names));
                Ok(())
            }
            name => describe(session, name.as_deref()).await,
        }
    })
}

fn resource(name: &str) -> ConfigResource {
    ConfigResource::new(ConfigResourceType::ClientMetrics, name)
}

async fn names(session: &Session) -> Result<Vec<String>, Failure> {
    let types = vec![ConfigResourceType::ClientMetrics];
    let found = session.admin.list_config_resources(types).await?;
    Ok(found.into_iter().map(|resource| resource.name).collect())
}

async fn alter(
    session: &Session,
    name: &str,
    changes: BTreeMap<String, AlterConfigOp>,
    verb: &str,
) -> Done {
    let changes = BTreeMap::from([(resource(name), changes)]);
    let altered = session.admin.incremental_alter_configs(changes, false);
    for result in altered.await?.into_values() {
        result?;
    }
    let line = format!("{verb} client metrics config for {name}.");
    session.print_result(&line, &json!({ "name": name }));
    Ok(())
}

async fn describe(session: &Session, name: Option<&str>) -> Done {
    let mut names = names(session).await?;
    names.retain(|known| name.is_none_or(|name| name == known));
    let mut text = match name {
        Some(name) if names.is_empty() => format!(
            "The client metric resource {name} doesn't exist and doesn't have dynamic config.\n"
        ),
        _ => String::new(),
    };
    let mut json = Vec::new();
    let resources = names.iter().map(|name| resource(name)).collect();
    for (resource, entries) in session.admin.describe_configs(resources).await? {
        text += &format!("Client metrics configs for {} are:\n", resource.name);
        let mut configs = Map::new();
        for entry in entries? {
            let value = entry.value.unwrap_or_default();
            text += &format!("  {}={value}\n", entry.name);
            configs.insert(entry.name, value.into());
        }
        json.push(json!({ "name": resource.name, "configs": configs }));
    }
    if session.is_json() {
        session.print_json(&Value::Array(json));
    } else {
        session.print(&text);
    }
    Ok(())
}
