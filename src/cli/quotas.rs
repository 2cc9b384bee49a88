//! The client quota part of `milena configs`, for users, client ids and IP addresses.

use std::collections::BTreeMap;

use clap::Args;
use serde_json::{Value, json};

use super::session::{Done, Failure, Session};
use super::users;
use milena_client::{AlterConfigOp, QuotaFilter};
use milena_security::{QuotaEntity, QuotaName};
use milena_wire::CollectTree as _;

/// Shorthand options that select a quota entity. A user and a client id can be combined.
#[derive(Debug, Args)]
pub(super) struct QuotaArguments {
    /// Shorthand for --entity-type users --entity-name NAME
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Select the default quotas for users
    #[arg(long, conflicts_with = "user")]
    user_defaults: bool,
    /// Shorthand for --entity-type clients --entity-name CLIENT-ID
    #[arg(long, value_name = "CLIENT-ID")]
    client: Option<String>,
    /// Select the default quotas for client IDs
    #[arg(long, conflicts_with = "client")]
    client_defaults: bool,
    /// Shorthand for --entity-type ips --entity-name ADDRESS
    #[arg(long, value_name = "ADDRESS", conflicts_with_all = ["user", "client"])]
    ip: Option<String>,
    /// Select the default quotas for IP addresses
    #[arg(long, conflicts_with = "ip")]
    ip_defaults: bool,
}

/// The type of a quota entity component.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum QuotaKind {
    Users,
    Clients,
    Ips,
}

impl QuotaKind {
    fn title(self) -> &'static str {
        match self {
            QuotaKind::Users => "user",
            QuotaKind::Clients => "client",
            QuotaKind::Ips => "ip",
        }
    }
}

/// The selected entity components. A name of `None` matches all entities of that type.
pub(super) type Named = Vec<(QuotaKind, Option<QuotaName>)>;

impl QuotaArguments {
    /// Returns the components selected by the shorthand options.
    pub(super) fn named(&self) -> Named {
        let name = |name: &Option<String>, default: bool| {
            name.clone()
                .map(QuotaName::Named)
                .or(default.then_some(QuotaName::Default))
        };
        let all = [
            (QuotaKind::Users, name(&self.user, self.user_defaults)),
            (QuotaKind::Clients, name(&self.client, self.client_defaults)),
            (QuotaKind::Ips, name(&self.ip, self.ip_defaults)),
        ];
        all.into_iter().filter(|(_, name)| name.is_some()).collect()
    }
}

fn entity(named: &Named) -> Result<QuotaEntity, Failure> {
    let mut entity = QuotaEntity::default();
    for (kind, name) in named {
        let name = name.clone().ok_or(
            "no entity name specified; add --entity-name NAME, or --entity-default for the default quotas",
        )?;
        match kind {
            QuotaKind::Users => entity.user = Some(name),
            QuotaKind::Clients => entity.client_id = Some(name),
            QuotaKind::Ips => entity.ip = Some(name),
        }
    }
    Ok(entity)
}

/// Prints the quotas of the entities with exactly these components and, for users, their SCRAM
/// credentials.
pub(super) async fn describe(session: &Session, named: Named) -> Done {
    let users = match &named[..] {
        [(QuotaKind::Users, None)] => Some(None),
        [(QuotaKind::Users, Some(QuotaName::Named(name)))] => Some(Some(name.clone())),
        _ => None,
    };
    let filters = named
        .into_iter()
        .map(|(kind, name)| match kind {
            QuotaKind::Users => QuotaFilter::User(name),
            QuotaKind::Clients => QuotaFilter::ClientId(name),
            QuotaKind::Ips => QuotaFilter::Ip(name),
        })
        .collect();
    let found = session.admin.describe_client_quotas(filters, true).await?;
    let mut text = String::new();
    let mut all = Vec::new();
    for (entity, values) in &found {
        let entity = title(entity);
        let written: Vec<String> = values
            .iter()
            .map(|(key, value)| format!("{key}={value:?}"))
            .collect();
        text += &format!("Quota configs for {entity} are {}\n", written.join(", "));
        let values: BTreeMap<_, _> = values
            .iter()
            .map(|(k, v)| (k, quota_json(*v)))
            .collect_tree();
        all.push(json!({"entity": entity, "quotas": values}));
    }
    if let Some(name) = users {
        // A user with quotas does not need to have credentials.
        let (lines, json) = users::describe(session, name.as_deref(), !found.is_empty()).await?;
        text += &lines;
        all.extend(json);
    }
    if session.is_json() {
        session.print_json(&Value::Array(all))
    } else {
        session.print(&text)
    }
    Ok(())
}

/// JSON has no infinity, and `null` would look like an unset quota.
fn quota_json(value: f64) -> Value {
    if value.is_finite() {
        value.into()
    } else {
        "Infinity".into()
    }
}

/// Formats an entity as Kafka's tool does.
fn title(entity: &QuotaEntity) -> String {
    let parts = [
        ("user-principal", &entity.user),
        ("client-id", &entity.client_id),
        ("ip", &entity.ip),
    ];
    parts
        .into_iter()
        .filter_map(|(kind, name)| {
            Some(match name.as_ref()? {
                QuotaName::Named(name) => format!("{kind} '{name}'"),
                QuotaName::Default => format!("the default {kind}"),
            })
        })
        .collect::<Vec<_>>()
        .join(", ")
}

/// Sets and removes quotas.
pub(super) async fn alter(
    session: &Session,
    named: &Named,
    changes: BTreeMap<String, AlterConfigOp>,
) -> Done {
    let entity = entity(named)?;
    let mut values: BTreeMap<String, Option<f64>> = BTreeMap::new();
    for (key, change) in changes {
        let value = match change {
            AlterConfigOp::Set(value) => Some(
                value
                    .parse()
                    .map_err(|_| format!("{key}={value} is not a number"))?,
            ),
            _ => None,
        };
        values.insert(key, value);
    }
    let updated = json!({"updated": title(&entity)});
    session.admin.alter_client_quotas(entity, values).await?;
    let words = match named.first() {
        Some((kind, Some(QuotaName::Named(name)))) => format!("config for {} {name}", kind.title()),
        Some((kind, _)) => format!("default config for {}s in the cluster", kind.title()),
        None => String::new(),
    };
    session.print_result(&format!("Completed updating {words}."), &updated);
    Ok(())
}
