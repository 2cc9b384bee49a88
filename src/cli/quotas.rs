//! Quotas in `milena configs`: what `kafka-configs` does for users, clients and addresses.

use std::collections::BTreeMap;

use clap::Args;
use serde_json::{Value, json};

use super::session::{Done, Failure, Session};
use super::users;
use milena_client::{AlterConfigOp, QuotaFilter};
use milena_security::{QuotaEntity, QuotaName};

/// Whose quotas. Users and clients may be named together.
#[derive(Debug, Args)]
pub(super) struct QuotaArguments {
    /// The same as --entity-type users --entity-name
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// What holds for all users that have no quota of their own
    #[arg(long, conflicts_with = "user")]
    user_defaults: bool,
    /// The same as --entity-type clients --entity-name
    #[arg(long, value_name = "CLIENT-ID")]
    client: Option<String>,
    /// What holds for all client ids that have no quota of their own
    #[arg(long, conflicts_with = "client")]
    client_defaults: bool,
    /// The same as --entity-type ips --entity-name
    #[arg(long, value_name = "ADDRESS", conflicts_with_all = ["user", "client"])]
    ip: Option<String>,
    /// What holds for all addresses that have no quota of their own
    #[arg(long, conflicts_with = "ip")]
    ip_defaults: bool,
}

/// A kind of thing that has quotas.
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

/// Kinds, each with the one that is meant, or with all.
pub(super) type Named = Vec<(QuotaKind, Option<QuotaName>)>;

impl QuotaArguments {
    /// What is named by options of its own.
    pub(super) fn named(&self) -> Named {
        let name = |name: &Option<String>, default: bool| {
            let named = name.clone().map(QuotaName::Named);
            named.or(default.then_some(QuotaName::Default))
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
            "which one? Add --entity-name NAME, or --entity-default for all without quotas of their own",
        )?;
        match kind {
            QuotaKind::Users => entity.user = Some(name),
            QuotaKind::Clients => entity.client_id = Some(name),
            QuotaKind::Ips => entity.ip = Some(name),
        }
    }
    Ok(entity)
}

/// Shows the quotas of entities that have these parts and no others, and by what mechanisms users log in.
pub(super) async fn describe(session: &Session, named: Named) -> Done {
    let users = match &named[..] {
        [(QuotaKind::Users, None)] => Some(None),
        [(QuotaKind::Users, Some(QuotaName::Named(name)))] => Some(Some(name.clone())),
        _ => None,
    };
    let filters = named.into_iter().map(|(kind, name)| match kind {
        QuotaKind::Users => QuotaFilter::User(name),
        QuotaKind::Clients => QuotaFilter::ClientId(name),
        QuotaKind::Ips => QuotaFilter::Ip(name),
    });
    let filters = filters.collect();
    let found = session.admin.describe_client_quotas(filters, true).await?;
    let (mut text, mut all) = (String::new(), Vec::new());
    for (entity, values) in &found {
        let entity = title(entity);
        let written = values.iter().map(|(key, value)| format!("{key}={value:?}"));
        let written: Vec<String> = written.collect();
        text += &format!("Quota configs for {entity} are {}\n", written.join(", "));
        all.push(json!({"entity": entity, "quotas": values}));
    }
    if let Some(name) = users {
        // Who has quotas need not have a password.
        let (lines, json) = users::describe(session, name.as_deref(), !found.is_empty()).await?;
        text += &lines;
        all.extend(json);
    }
    match session.is_json() {
        true => session.print_json(&Value::Array(all)),
        false => session.print(&text),
    }
    Ok(())
}

/// An entity in the words of Kafka's tool.
fn title(entity: &QuotaEntity) -> String {
    let parts = [
        ("user-principal", &entity.user),
        ("client-id", &entity.client_id),
        ("ip", &entity.ip),
    ];
    let parts = parts.into_iter().filter_map(|(kind, name)| {
        Some(match name.as_ref()? {
            QuotaName::Named(name) => format!("{kind} '{name}'"),
            QuotaName::Default => format!("the default {kind}"),
        })
    });
    parts.collect::<Vec<_>>().join(", ")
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
            AlterConfigOp::Set(value) => {
                let number = value.parse();
                Some(number.map_err(|_| format!("{key}={value} is no number"))?)
            }
            _ => None,
        };
        values.insert(key, value);
    }
    session.admin.alter_client_quotas(entity, values).await?;
    let words = match named.first() {
        Some((kind, Some(QuotaName::Named(name)))) => format!("config for {} {name}", kind.title()),
        Some((kind, _)) => format!("default config for {}s in the cluster", kind.title()),
        None => String::new(),
    };
    session.print(&format!("Completed updating {words}.\n"));
    Ok(())
}
