//! `milena configs`: what `kafka-configs` does for topics, brokers, loggers, groups and client metrics, and
//! with `quotas` and `users` for users, client ids and addresses.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{ArgAction, Args, ValueEnum};
use serde_json::{Value, json};

use super::quotas::{self, Named, QuotaArguments, QuotaKind};
use super::selection::missing;
use super::session::{self, Done, Failure, Session, SessionArguments, read_file};
use super::users;
use crate::config::properties;
use milena_client::{
    AlterConfigOp, ConfigEntry, ConfigResource, ConfigResourceType, ConfigSource, GroupFilter,
};
use milena_security::QuotaName;

/// Whose configuration is shown or changed. Without an action it is shown.
#[derive(Debug, Args)]
pub(super) struct ConfigsArguments {
    /// Show the values that were set
    #[arg(long, group = "action")]
    describe: bool,
    /// Change values
    #[arg(long, group = "action")]
    alter: bool,
    /// Show every key, also those with their defaults
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    entity: EntityArguments,
    /// Values to be set: k1=v1,k2=[v2,v3]
    #[arg(long, value_name = "KEY=VALUE")]
    add_config: Vec<String>,
    /// A properties file with values to be set
    #[arg(long, value_name = "FILE")]
    add_config_file: Option<PathBuf>,
    /// Keys that get their defaults again, with commas in between
    #[arg(long, value_name = "KEYS", value_delimiter = ',')]
    delete_config: Vec<String>,
    #[command(flatten)]
    session: SessionArguments,
}

/// Whose configuration.
#[derive(Debug, Args)]
struct EntityArguments {
    /// What kind of thing, all of them without a name; users and clients may stand together
    #[arg(long, value_enum, value_name = "TYPE")]
    entity_type: Vec<EntityType>,
    /// Its name, or a broker's id
    #[arg(long, value_name = "NAME", requires = "entity_type")]
    entity_name: Vec<String>,
    /// What holds for all that have nothing of their own
    #[arg(long, requires = "entity_type", action = ArgAction::Count)]
    entity_default: u8,
    /// The same as --entity-type topics --entity-name
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,
    /// The same as --entity-type brokers --entity-name
    #[arg(long, value_name = "ID")]
    broker: Option<String>,
    /// The same as --entity-type brokers --entity-default
    #[arg(long)]
    broker_defaults: bool,
    /// The same as --entity-type broker-loggers --entity-name
    #[arg(long, value_name = "ID")]
    broker_logger: Option<String>,
    /// The same as --entity-type groups --entity-name
    #[arg(long, value_name = "ID")]
    group: Option<String>,
    /// The same as --entity-type client-metrics --entity-name
    #[arg(long, value_name = "NAME")]
    client_metrics: Option<String>,
    #[command(flatten)]
    quotas: QuotaArguments,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum EntityType {
    Topics,
    Brokers,
    BrokerLoggers,
    Groups,
    ClientMetrics,
    Users,
    Clients,
    Ips,
}

/// What things of a type have.
enum Has {
    Configs(ConfigResourceType),
    Quotas(QuotaKind),
}

impl EntityType {
    fn has(self) -> Has {
        match self {
            EntityType::Topics => Has::Configs(ConfigResourceType::Topic),
            EntityType::Brokers => Has::Configs(ConfigResourceType::Broker),
            EntityType::BrokerLoggers => Has::Configs(ConfigResourceType::BrokerLogger),
            EntityType::Groups => Has::Configs(ConfigResourceType::Group),
            EntityType::ClientMetrics => Has::Configs(ConfigResourceType::ClientMetrics),
            EntityType::Users => Has::Quotas(QuotaKind::Users),
            EntityType::Clients => Has::Quotas(QuotaKind::Clients),
            EntityType::Ips => Has::Quotas(QuotaKind::Ips),
        }
    }
}

/// Runs the command.
pub(super) fn run(arguments: &ConfigsArguments) -> ExitCode {
    session::run(&arguments.session, &[], async |session| {
        let is_change = arguments.alter
            || !arguments.add_config.is_empty()
            || !arguments.delete_config.is_empty()
            || arguments.add_config_file.is_some();
        let quotas = arguments.entity.quotas(std::env::args())?;
        match (quotas, is_change && !arguments.describe) {
            (Some(named), true) => match (&named[..], arguments.is_about_passwords()) {
                ([(QuotaKind::Users, Some(QuotaName::Named(user)))], true) => {
                    let (added, deleted) = (&arguments.add_config, &arguments.delete_config);
                    users::alter(session, user, added, deleted).await
                }
                _ => quotas::alter(session, &named, changes(arguments)?).await,
            },
            (Some(named), false) => quotas::describe(session, named).await,
            (None, true) => alter(session, arguments).await,
            (None, false) => describe(session, arguments).await,
        }
    })
}

impl ConfigsArguments {
    /// Whether it is about what users log in with, not about quotas.
    fn is_about_passwords(&self) -> bool {
        let mut given = self.add_config.iter().chain(&self.delete_config);
        given.any(|text| text.trim_start().starts_with("SCRAM-"))
    }
}

const ONE_AT_A_TIME: &str =
    "one thing at a time: leave out all but one of --topic, --broker, --group and --entity-type";

impl EntityArguments {
    /// Whose quotas, if it is about quotas. Names and defaults belong to the types in the order of the command
    /// line, as in Kafka's tool.
    fn quotas(&self, line: impl Iterator<Item = String>) -> Result<Option<Named>, Failure> {
        let mut names = self.entity_name.iter().cloned().map(QuotaName::Named);
        let mut given = line.filter_map(|argument| match argument.split('=').next() {
            Some("--entity-name") => names.next(),
            Some("--entity-default") => Some(QuotaName::Default),
            _ => None,
        });
        let mut named = self.quotas.named();
        for entity in &self.entity_type {
            match entity.has() {
                Has::Quotas(kind) => named.push((kind, given.next())),
                Has::Configs(_) if self.entity_type.len() > 1 => return Err(ONE_AT_A_TIME.into()),
                Has::Configs(_) => {}
            }
        }
        Ok(Some(named).filter(|named| !named.is_empty()))
    }

    /// What kind of thing, and which of them; `None` is all.
    fn find(&self) -> Result<(ConfigResourceType, Option<&str>), Failure> {
        let named = [
            (ConfigResourceType::Topic, &self.topic),
            (ConfigResourceType::Broker, &self.broker),
            (ConfigResourceType::BrokerLogger, &self.broker_logger),
            (ConfigResourceType::Group, &self.group),
            (ConfigResourceType::ClientMetrics, &self.client_metrics),
        ];
        let named = named.into_iter();
        let named = named.filter_map(|(kind, name)| Some((kind, Some(name.as_deref()?))));
        let named: Vec<_> = named.collect();
        let mut names = named
            .iter()
            .filter_map(|(_, name)| *name)
            .chain(self.entity_name.iter().map(String::as_str));
        if names.any(str::is_empty) {
            return Err("an empty name means nothing; --broker-defaults is for all brokers".into());
        }
        let defaults = (ConfigResourceType::Broker, Some(""));
        let by_type = self.entity_type.first().and_then(|entity| {
            let default = (self.entity_default > 0).then_some("");
            let name = default.or(self.entity_name.first().map(String::as_str));
            match entity.has() {
                Has::Configs(kind) => Some((kind, name)),
                Has::Quotas(_) => None,
            }
        });
        let defaults = self.broker_defaults.then_some(defaults);
        let mut all = named.into_iter().chain(defaults).chain(by_type);
        match (all.next(), all.next()) {
            (Some(found), None) => Ok(found),
            (None, _) => Err("whose configuration? Add --topic NAME, --broker ID, --broker-defaults or --group ID".into()),
            (Some(_), Some(_)) => Err(ONE_AT_A_TIME.into()),
        }
    }
}

/// How Kafka's tool calls a thing.
fn title(resource: &ConfigResource) -> String {
    let kind = match resource.resource_type {
        ConfigResourceType::Topic => "topic",
        ConfigResourceType::Broker if resource.name.is_empty() => {
            return "brokers in the cluster".to_owned();
        }
        ConfigResourceType::Broker => "broker",
        ConfigResourceType::BrokerLogger => "broker-logger",
        ConfigResourceType::ClientMetrics => "client-metric",
        ConfigResourceType::Group => "group",
    };
    format!("{kind} {}", resource.name)
}

/// All things of a kind.
async fn everything(
    session: &Session,
    kind: ConfigResourceType,
) -> Result<Vec<ConfigResource>, Failure> {
    let admin = &session.admin;
    let names: Vec<String> = match kind {
        ConfigResourceType::Topic => {
            let topics = admin.list_topics().await?;
            topics.into_iter().map(|topic| topic.name).collect()
        }
        ConfigResourceType::Broker | ConfigResourceType::BrokerLogger => {
            let nodes = admin.describe_cluster(false).await?.nodes;
            let ids = nodes.into_iter().map(|node| node.id.to_string());
            let default = (kind == ConfigResourceType::Broker).then(String::new);
            ids.chain(default).collect()
        }
        ConfigResourceType::Group => {
            let groups = admin.list_groups(GroupFilter::default()).await?;
            let groups = groups.into_values().flatten().flatten();
            let running = groups.map(|group| group.group_id);
            let configured = admin.list_config_resources(vec![ConfigResourceType::Group]);
            let configured = configured.await?.into_iter().map(|one| one.name);
            let mut names: Vec<String> = running.chain(configured).collect();
            names.sort();
            names.dedup();
            names
        }
        ConfigResourceType::ClientMetrics => {
            let types = vec![ConfigResourceType::ClientMetrics];
            let found = admin.list_config_resources(types).await?;
            found.into_iter().map(|one| one.name).collect()
        }
    };
    let resource = |name| ConfigResource::new(kind, name);
    Ok(names.into_iter().map(resource).collect())
}

/// Whether a value was set for this thing, not for all or by nobody.
fn is_own(resource: &ConfigResource, source: ConfigSource) -> bool {
    match resource.resource_type {
        ConfigResourceType::Topic => source == ConfigSource::DynamicTopicConfig,
        ConfigResourceType::Broker if resource.name.is_empty() => {
            source == ConfigSource::DynamicDefaultBrokerConfig
        }
        ConfigResourceType::Broker => source == ConfigSource::DynamicBrokerConfig,
        ConfigResourceType::BrokerLogger => true,
        ConfigResourceType::ClientMetrics => source == ConfigSource::DynamicClientMetricsConfig,
        ConfigResourceType::Group => source == ConfigSource::DynamicGroupConfig,
    }
}

async fn describe(session: &Session, arguments: &ConfigsArguments) -> Done {
    let (kind, name) = arguments.entity.find()?;
    let resources = match name {
        Some(name) => vec![ConfigResource::new(kind, name)],
        None => everything(session, kind).await?,
    };
    if let (ConfigResourceType::Topic, Some(name)) = (kind, name) {
        let topics = session.admin.list_topics().await?;
        let names: Vec<String> = topics.into_iter().map(|topic| topic.name).collect();
        if !names.iter().any(|one| one == name) {
            return Err(missing("topic", name, &names).into());
        }
    }
    let mut described = session.admin.describe_configs(resources.clone()).await?;
    let (mut text, mut json) = (String::new(), Vec::new());
    for resource in resources {
        let entries = match described.remove(&resource) {
            Some(Ok(entries)) => entries,
            Some(Err(error)) => {
                session.failed(title(&resource), &error);
                continue;
            }
            None => Vec::new(),
        };
        let shown = entries.into_iter();
        let shown = shown.filter(|entry| arguments.all || is_own(&resource, entry.source));
        let shown: Vec<ConfigEntry> = shown.collect();
        text.push_str(&lines(&resource, arguments.all, &shown));
        json.push(to_json(&resource, &shown));
    }
    if session.is_json() {
        session.print_json(&Value::Array(json));
    } else {
        session.print(&text);
    }
    Ok(())
}

fn lines(resource: &ConfigResource, is_all: bool, entries: &[ConfigEntry]) -> String {
    let which = match (is_all, resource.name.is_empty()) {
        (true, _) => "All",
        (false, true) => "Default",
        (false, false) => "Dynamic",
    };
    // A secret has no value.
    let value = |value: &Option<String>| value.clone().unwrap_or_else(|| "null".to_owned());
    let mut lines = format!("{which} configs for {} are:\n", title(resource));
    for entry in entries {
        let synonyms = entry.synonyms.iter();
        let synonyms =
            synonyms.map(|one| format!("{}:{}={}", one.source, one.name, value(&one.value)));
        let synonyms: Vec<String> = synonyms.collect();
        lines.push_str(&format!(
            "  {}={} sensitive={} synonyms={{{}}}\n",
            entry.name,
            value(&entry.value),
            entry.is_sensitive,
            synonyms.join(", ")
        ));
    }
    lines
}

fn to_json(resource: &ConfigResource, entries: &[ConfigEntry]) -> Value {
    let entries = entries.iter().map(|entry| {
        json!({
            "name": entry.name,
            "value": entry.value,
            "source": entry.source.to_string(),
            "isSensitive": entry.is_sensitive,
            "isReadOnly": entry.is_read_only,
        })
    });
    json!({
        "entity": title(resource),
        "configs": entries.collect::<Vec<_>>(),
    })
}

/// What is to become of each key.
fn changes(arguments: &ConfigsArguments) -> Result<BTreeMap<String, AlterConfigOp>, Failure> {
    let mut changes = BTreeMap::new();
    if let Some(path) = &arguments.add_config_file {
        let name = path.display().to_string();
        let found = properties::parse(&name, &read_file(path)?);
        for one in found.map_err(|error| error.to_string())? {
            changes.insert(one.name, AlterConfigOp::Set(one.value));
        }
    }
    for text in &arguments.add_config {
        for (key, value) in assignments(text)? {
            changes.insert(key, AlterConfigOp::Set(value));
        }
    }
    for key in &arguments.delete_config {
        changes.insert(key.trim().to_owned(), AlterConfigOp::Delete);
    }
    if changes.is_empty() {
        return Err("what is to change? Add --add-config KEY=VALUE or --delete-config KEY".into());
    }
    Ok(changes)
}

async fn alter(session: &Session, arguments: &ConfigsArguments) -> Done {
    let (kind, name) = arguments.entity.find()?;
    let name =
        name.ok_or("which one? Add --entity-name NAME, or --entity-default for all brokers")?;
    let resource = ConfigResource::new(kind, name);
    let changes = BTreeMap::from([(resource, changes(arguments)?)]);
    let altered = session.admin.incremental_alter_configs(changes, false);
    for (resource, altered) in altered.await? {
        altered?;
        let default = match resource.name.is_empty() {
            true => "default ",
            false => "",
        };
        let title = title(&resource);
        session.print(&format!(
            "Completed updating {default}config for {title}.\n"
        ));
    }
    Ok(())
}

/// `k1=v1,k2=[v2,v3]`: commas in brackets belong to the value. The error is a sentence.
fn assignments(text: &str) -> Result<Vec<(String, String)>, String> {
    let (mut parts, mut part, mut is_list) = (Vec::new(), String::new(), false);
    for letter in text.chars() {
        match letter {
            '[' => is_list = true,
            ']' => is_list = false,
            ',' if !is_list => parts.push(std::mem::take(&mut part)),
            _ => part.push(letter),
        }
    }
    parts.push(part);
    let pair = |part: String| {
        // The error does not quote the part, which may be the rest of a password with a comma.
        let sentence = "an entry of --add-config is not key=value; put a value that contains commas in brackets, as in cleanup.policy=[compact,delete]";
        let (key, value) = part.split_once('=').ok_or(sentence)?;
        Ok((key.trim().to_owned(), value.trim().to_owned()))
    };
    let parts = parts.into_iter().filter(|part| !part.trim().is_empty());
    parts.map(pair).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_belong_to_the_types_of_quotas_in_their_order() {
        #[derive(clap::Parser)]
        struct Line {
            #[command(flatten)]
            entity: EntityArguments,
        }
        let find = |line: &str| {
            let line = line.split(' ').map(str::to_owned);
            let parsed = <Line as clap::Parser>::parse_from(line.clone());
            parsed.entity.quotas(line).unwrap_or_default()
        };
        let name = |name: &str| Some(QuotaName::Named(name.to_owned()));
        let (users, clients, default) = (
            QuotaKind::Users,
            QuotaKind::Clients,
            Some(QuotaName::Default),
        );
        assert_eq!(
            find("x --entity-type users --entity-default --entity-type clients --entity-name=c"),
            Some(vec![(users, default.clone()), (clients, name("c"))])
        );
        assert_eq!(
            find("x --entity-type users --entity-name a --entity-type clients"),
            Some(vec![(users, name("a")), (clients, None)])
        );
        assert_eq!(
            find("x --user a --client-defaults"),
            Some(vec![(users, name("a")), (clients, default)])
        );
        assert_eq!(find("x --entity-type brokers --entity-name 1"), None);
    }

    #[test]
    fn lists_stand_in_brackets() {
        let found = assignments("retention.ms=5, cleanup.policy=[delete,compact],a=").unwrap();
        let expected = [
            ("retention.ms", "5"),
            ("cleanup.policy", "delete,compact"),
            ("a", ""),
        ];
        assert_eq!(found, expected.map(|(k, v)| (k.to_owned(), v.to_owned())));
        assert!(assignments("retention.ms").is_err());
    }
}
