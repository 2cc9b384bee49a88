//! `milena configs`, the equivalent of `kafka-configs.sh`. Client quotas are handled by `quotas`
//! and SCRAM credentials by `users`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{ArgAction, Args, ValueEnum};
use serde_json::{Value, json};

use super::quotas::{self, Named, QuotaArguments, QuotaKind};
use super::selection::missing;
use super::session::{self, Done, Failure, Session, SessionArguments};
use super::users;
use crate::client_properties::read_file;
use milena_client::{
    AlterConfigOp, ConfigEntry, ConfigResource, ConfigResourceType, ConfigSource, GroupFilter,
};
use milena_config::properties;
use milena_security::QuotaName;
use milena_wire::model::{ErrorCode, shell_word};

/// The arguments of `milena configs`.
#[derive(Debug, Args)]
pub(super) struct ConfigsArguments {
    /// Show the values that are set for the entity (default)
    #[arg(long, group = "action")]
    describe: bool,
    /// Set or delete values
    #[arg(long, group = "action")]
    alter: bool,
    /// Show all keys, including those with default values
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    entity: EntityArguments,
    /// Values to set, as k1=v1,k2=[v2,v3] (repeatable)
    #[arg(long, value_name = "KEY=VALUE")]
    add_config: Vec<String>,
    /// Properties file with values to set
    #[arg(long, value_name = "FILE")]
    add_config_file: Option<PathBuf>,
    /// Comma-separated keys to reset to their defaults
    #[arg(long, value_name = "KEYS", value_delimiter = ',', value_parser = crate::typed_values::list_entry::<String>)]
    delete_config: Vec<String>,
    #[command(flatten)]
    session: SessionArguments,
}

/// Selects the entity to describe or alter.
#[derive(Debug, Args)]
struct EntityArguments {
    /// Entity type; without a name, all entities of the type. Users and clients can be combined
    #[arg(long, value_enum, value_name = "TYPE")]
    entity_type: Vec<EntityType>,
    /// Entity name, or the ID of a broker
    #[arg(long, value_name = "NAME", requires = "entity_type")]
    entity_name: Vec<String>,
    /// Select the defaults for the entity type
    #[arg(long, requires = "entity_type", action = ArgAction::Count)]
    entity_default: u8,
    /// Shorthand for --entity-type topics --entity-name NAME
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,
    /// Shorthand for --entity-type brokers --entity-name ID
    #[arg(long, value_name = "ID")]
    broker: Option<String>,
    /// Shorthand for --entity-type brokers --entity-default
    #[arg(long)]
    broker_defaults: bool,
    /// Shorthand for --entity-type broker-loggers --entity-name ID
    #[arg(long, value_name = "ID")]
    broker_logger: Option<String>,
    /// Shorthand for --entity-type groups --entity-name ID
    #[arg(long, value_name = "ID")]
    group: Option<String>,
    /// Shorthand for --entity-type client-metrics --entity-name NAME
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

/// Whether an entity type has a configuration or client quotas.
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

/// Runs `milena configs`.
pub(super) fn run(arguments: &ConfigsArguments) -> ExitCode {
    session::run(&arguments.session, &[], async |session| {
        let is_change = arguments.alter
            || !arguments.add_config.is_empty()
            || !arguments.delete_config.is_empty()
            || arguments.add_config_file.is_some();
        let quotas = arguments.entity.quotas(std::env::args())?;
        if is_change {
            session.name_cluster();
        }
        match (quotas, is_change && !arguments.describe) {
            (Some(named), true) => match (&named[..], arguments.alters_credentials()) {
                (_, true) if arguments.add_config_file.is_some() => Err(
                    "--add-config-file cannot be combined with a change of SCRAM credentials"
                        .into(),
                ),
                ([(QuotaKind::Users, Some(QuotaName::Named(user)))], true) => {
                    users::alter(
                        session,
                        user,
                        &arguments.add_config,
                        &arguments.delete_config,
                    )
                    .await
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
    /// Returns whether the arguments change SCRAM credentials rather than quotas.
    fn alters_credentials(&self) -> bool {
        self.add_config
            .iter()
            .chain(&self.delete_config)
            .any(|text| text.trim_start().starts_with("SCRAM-"))
    }
}

const MULTIPLE_ENTITIES: &str = "more than one entity specified; select one topic, broker, group or IP address, or one user and one client";

impl EntityArguments {
    /// Returns the quota entity, if the arguments select one. As in Kafka's tool, names and
    /// defaults are paired with entity types in command-line order.
    fn quotas(&self, line: impl Iterator<Item = String>) -> Result<Option<Named>, Failure> {
        if self.entity_name.len() + usize::from(self.entity_default) > self.entity_type.len() {
            return Err("each --entity-type takes one --entity-name or --entity-default; nothing was changed".into());
        }
        let mut names = self.entity_name.iter().cloned().map(QuotaName::Named);
        // Options may be abbreviated.
        let mut given = line.filter_map(|argument| match argument.get(.."--entity-n".len()) {
            Some("--entity-n") => names.next(),
            Some("--entity-d") => Some(QuotaName::Default),
            _ => None,
        });
        let mut named = self.quotas.named();
        let mut resources = self.named_resources().len() + usize::from(self.broker_defaults);
        for entity in &self.entity_type {
            match entity.has() {
                Has::Quotas(kind) if named.iter().any(|(known, _)| *known == kind) => {
                    return Err(MULTIPLE_ENTITIES.into());
                }
                Has::Quotas(kind) => named.push((kind, given.next())),
                Has::Configs(_) => resources += 1,
            }
        }
        if resources + usize::from(!named.is_empty()) > 1 {
            return Err(MULTIPLE_ENTITIES.into());
        }
        Ok(Some(named).filter(|named| !named.is_empty()))
    }

    /// Returns the resources that the shorthand options name.
    fn named_resources(&self) -> Vec<(ConfigResourceType, Option<&str>)> {
        let named = [
            (ConfigResourceType::Topic, &self.topic),
            (ConfigResourceType::Broker, &self.broker),
            (ConfigResourceType::BrokerLogger, &self.broker_logger),
            (ConfigResourceType::Group, &self.group),
            (ConfigResourceType::ClientMetrics, &self.client_metrics),
        ];
        named
            .into_iter()
            .filter_map(|(kind, name)| Some((kind, Some(name.as_deref()?))))
            .collect()
    }

    /// Returns the selected resource type and name. `None` selects all resources of the type.
    /// [`Self::quotas`] has checked that there is at most one.
    fn find(&self) -> Result<(ConfigResourceType, Option<&str>), Failure> {
        let named = self.named_resources();
        let mut names = named
            .iter()
            .filter_map(|(_, name)| *name)
            .chain(self.entity_name.iter().map(String::as_str));
        if names.any(str::is_empty) {
            return Err(
                "the entity name is empty; use --broker-defaults for the defaults of all brokers"
                    .into(),
            );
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
        named.first().copied().or(defaults).or(by_type).ok_or_else(|| {
            "no entity specified; add --topic NAME, --broker ID, --broker-defaults or --group ID".into()
        })
    }
}

/// Returns the name that Kafka's tool prints for a resource.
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

/// Lists all resources of a type.
async fn all_resources(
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
            let running = groups
                .into_values()
                .flatten()
                .flatten()
                .map(|group| group.group_id);
            let configured = admin
                .list_config_resources(vec![ConfigResourceType::Group])
                .await?;
            let configured = configured.into_iter().map(|item| item.name);
            let mut names: Vec<String> = running.chain(configured).collect();
            names.sort();
            names.dedup();
            names
        }
        ConfigResourceType::ClientMetrics => {
            let types = vec![ConfigResourceType::ClientMetrics];
            let found = admin.list_config_resources(types).await?;
            found.into_iter().map(|item| item.name).collect()
        }
    };
    let resource = |name| ConfigResource::new(kind, name);
    Ok(names.into_iter().map(resource).collect())
}

/// Returns whether a value is set on this resource itself, rather than inherited.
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
        None => all_resources(session, kind).await?,
    };
    if let (ConfigResourceType::Topic, Some(name)) = (kind, name)
        && !session.is_to_controllers()
    {
        let topics = session.admin.list_topics().await?;
        let names: Vec<String> = topics.into_iter().map(|topic| topic.name).collect();
        if !names.iter().any(|item| item == name) {
            return Err(missing("topic", name, &names).into());
        }
    }
    let mut described = session.admin.describe_configs(resources.clone()).await?;
    let mut text = String::new();
    let mut json = Vec::new();
    for resource in resources {
        let entries = match described.remove(&resource) {
            Some(Ok(entries)) => entries,
            Some(Err(error)) => {
                session.failed(title(&resource), &error);
                continue;
            }
            None => Vec::new(),
        };
        let shown: Vec<ConfigEntry> = entries
            .into_iter()
            .filter(|entry| arguments.all || is_own(&resource, entry.source))
            .collect();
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
    // Sensitive entries have no value.
    let value = |value: &Option<String>| value.clone().unwrap_or_else(|| "null".to_owned());
    let mut lines = format!("{which} configs for {} are:\n", title(resource));
    for entry in entries {
        let synonyms: Vec<String> = entry
            .synonyms
            .iter()
            .map(|item| format!("{}:{}={}", item.source, item.name, value(&item.value)))
            .collect();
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

/// Collects the requested operation for each key.
fn changes(arguments: &ConfigsArguments) -> Result<BTreeMap<String, AlterConfigOp>, Failure> {
    let mut changes = BTreeMap::new();
    if let Some(path) = &arguments.add_config_file {
        let name = path.display().to_string();
        let found = properties::parse(&name, &read_file(path)?);
        for item in found.map_err(|error| error.to_string())? {
            changes.insert(item.name, AlterConfigOp::Set(item.value));
        }
    }
    for text in &arguments.add_config {
        for (key, value) in assignments(text)? {
            let value = milena_toolkit::units::in_base_unit(&key, &value)
                .map_err(|error| error.to_string())?;
            changes.insert(key, AlterConfigOp::Set(value));
        }
    }
    for key in &arguments.delete_config {
        let key = key.trim();
        if let Some(AlterConfigOp::Set(_)) = changes.insert(key.to_owned(), AlterConfigOp::Delete) {
            return Err(format!("{key} is both set and deleted; nothing was changed").into());
        }
    }
    if changes.is_empty() {
        return Err("nothing to change; add --add-config KEY=VALUE or --delete-config KEY".into());
    }
    Ok(changes)
}

async fn alter(session: &Session, arguments: &ConfigsArguments) -> Done {
    let (kind, name) = arguments.entity.find()?;
    let name = name.ok_or(
        "no entity name specified; add --entity-name NAME, or --entity-default for all brokers",
    )?;
    let resource = ConfigResource::new(kind, name);
    let changes = changes(arguments)?;
    let dead_letter_topic = changes.iter().find_map(|(key, change)| match change {
        AlterConfigOp::Set(topic) if key == "errors.deadletterqueue.topic.name" => {
            Some(topic.clone()).filter(|topic| !topic.is_empty())
        }
        _ => None,
    });
    let changes = BTreeMap::from([(resource, changes)]);
    let altered = session.admin.incremental_alter_configs(changes, false);
    for (resource, altered) in altered.await? {
        altered?;
        let default = if resource.name.is_empty() {
            "default "
        } else {
            ""
        };
        let title = title(&resource);
        let line = format!("Completed updating {default}config for {title}.");
        session.print_result(&line, &json!({"updated": title}));
    }
    if let Some(topic) = dead_letter_topic {
        warn_about_dead_letter_topic(session, &topic).await;
    }
    Ok(())
}

/// Kafka accepts any name, and then drops the letters.
async fn warn_about_dead_letter_topic(session: &Session, topic: &str) {
    const ENABLE: &str = "errors.deadletterqueue.group.enable";
    let describe = async |kind, name: &str| {
        let described = session
            .admin
            .describe_configs(vec![ConfigResource::new(kind, name)])
            .await;
        Some(described.ok()?.pop_first()?.1)
    };
    let value = |entries: &[ConfigEntry], key: &str| {
        entries
            .iter()
            .find(|entry| entry.name == key)?
            .value
            .clone()
    };
    let cluster = session.admin.describe_cluster(false).await.ok();
    let broker = cluster
        .and_then(|cluster| Some(cluster.nodes.first()?.id.to_string()))
        .unwrap_or_default();
    let of_broker = describe(ConfigResourceType::Broker, &broker)
        .await
        .and_then(Result::ok)
        .unwrap_or_default();
    let prefix = value(&of_broker, "errors.deadletterqueue.topic.name.prefix").unwrap_or_default();
    let is_true =
        |value: Option<String>| value.is_some_and(|value| value.eq_ignore_ascii_case("true"));
    let is_created = is_true(value(
        &of_broker,
        "errors.deadletterqueue.auto.create.topics.enable",
    ));
    let name = shell_word(topic);
    let problem = match describe(ConfigResourceType::Topic, topic).await {
        _ if !topic.starts_with(&prefix) => format!("its name does not start with {prefix}"),
        Some(Err(error))
            if error.code() == Some(ErrorCode::UnknownTopicOrPartition) && !is_created =>
        {
            format!("it does not exist; run: milena topics create {name} --config {ENABLE}=true")
        }
        Some(Ok(entries)) if !is_true(value(&entries, ENABLE)) => {
            format!(
                "it does not permit them; run: milena configs --topic {name} --add-config {ENABLE}=true"
            )
        }
        _ => return,
    };
    crate::warn(&format!(
        "the dead letters for {name} will be dropped, because {problem}"
    ));
}

/// Parses `k1=v1,k2=[v2,v3]`. Commas inside brackets belong to the value.
fn assignments(text: &str) -> Result<Vec<(String, String)>, String> {
    let mut parts = Vec::new();
    let mut part = String::new();
    let mut depth = 0usize;
    for character in text.chars() {
        depth = nesting(depth, character);
        match character {
            ',' if depth == 0 => parts.push(std::mem::take(&mut part)),
            _ => part.push(character),
        }
    }
    parts.push(part);
    let pair = |part: String| {
        // The error does not quote the part, which may be the rest of a password with a comma.
        let message = "an entry of --add-config is not key=value; put a value that contains commas in brackets, as in cleanup.policy=[compact,delete]";
        let (key, value) = part.split_once('=').ok_or(message)?;
        Ok((key.trim().to_owned(), unbracketed(value.trim()).to_owned()))
    };
    parts
        .into_iter()
        .filter(|part| !part.trim().is_empty())
        .map(pair)
        .collect()
}

fn nesting(depth: usize, character: char) -> usize {
    match character {
        '[' => depth + 1,
        ']' => depth.saturating_sub(1),
        _ => depth,
    }
}

/// Removes one pair of brackets around a whole value. Others belong to it, as in a pattern.
fn unbracketed(value: &str) -> &str {
    let inner = value.strip_prefix('[').and_then(|it| it.strip_suffix(']'));
    let stays_open = |text: &&str| {
        let depths = |depth, it| Some(nesting(depth, it)).filter(|depth| *depth > 0);
        text.chars().try_fold(1, depths).is_some()
    };
    inner.filter(stays_open).map_or(value, str::trim)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entity_names_pair_with_quota_types_in_order() {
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
        let users = QuotaKind::Users;
        let clients = QuotaKind::Clients;
        let default = Some(QuotaName::Default);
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
    fn bracketed_values_may_contain_commas() {
        let found = assignments("retention.ms=5, cleanup.policy=[delete,compact],a=").unwrap();
        let expected = [
            ("retention.ms", "5"),
            ("cleanup.policy", "delete,compact"),
            ("a", ""),
        ];
        assert_eq!(found, expected.map(|(k, v)| (k.to_owned(), v.to_owned())));
        assert!(assignments("retention.ms").is_err());
        let found = assignments("a=[a-z]+-[0-9],b=[[a-z]{1,9}]").unwrap();
        assert_eq!([&found[0].1, &found[1].1], ["[a-z]+-[0-9]", "[a-z]{1,9}"]);
    }
}
