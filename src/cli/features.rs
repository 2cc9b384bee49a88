//! `milena features`, the equivalent of `kafka-features.sh`.

use std::collections::BTreeMap;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::session::{self, Done, Failure, Session, SessionArguments};
use milena_client::{FeatureUpdate, UpgradeType};
use milena_wire::CollectTree as _;

/// The only feature whose levels have names.
const METADATA_VERSION: &str = "metadata.version";
/// The level of the first entry in [`METADATA_VERSIONS`].
const FIRST_LEVEL: i16 = 7;
/// Kafka's names for the levels of `metadata.version` (`MetadataVersion`).
const METADATA_VERSIONS: &[&str] = &[
    "3.3-IV3", "3.4-IV0", "3.5-IV0", "3.5-IV1", "3.5-IV2", "3.6-IV0", "3.6-IV1", "3.6-IV2",
    "3.7-IV0", "3.7-IV1", "3.7-IV2", "3.7-IV3", "3.7-IV4", "3.8-IV0", "3.9-IV0", "4.0-IV0",
    "4.0-IV1", "4.0-IV2", "4.0-IV3", "4.1-IV0", "4.1-IV1", "4.2-IV0", "4.2-IV1", "4.3-IV0",
    "4.4-IV0", "4.4-IV1", "4.4-IV2",
];
/// For each other feature, pairs of a `metadata.version` level and the feature level that releases
/// use from then on.
const OTHERS: &[(&str, &[(i16, i16)])] = &[
    ("kraft.version", &[(21, 1)]),
    ("group.version", &[(22, 1)]),
    ("transaction.version", &[(24, 2)]),
    ("eligible.leader.replicas.version", &[(26, 1)]),
    ("share.version", &[(28, 1), (31, 2)]),
    ("streams.version", &[(29, 1)]),
];

/// The arguments of `milena features`.
#[derive(Debug, Args)]
pub(super) struct FeaturesArguments {
    #[command(subcommand)]
    action: Option<Action>,
    #[command(flatten)]
    session: SessionArguments,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Show the supported and finalized version of each feature (default).
    Describe,
    /// Upgrade features to higher levels.
    Upgrade(Versions),
    /// Downgrade features to lower levels.
    Downgrade(Versions),
    /// Disable features by downgrading them to level 0.
    Disable {
        /// Feature to disable (repeatable)
        #[arg(long, value_name = "NAME", required = true)]
        feature: Vec<String>,
        #[command(flatten)]
        options: UpdateOptions,
    },
}

#[derive(Debug, Args)]
struct Versions {
    /// Feature and target level, such as transaction.version=2 (repeatable)
    #[arg(long, value_name = "NAME=LEVEL")]
    feature: Vec<String>,
    /// Set all features to their levels in this Kafka release, such as 4.4
    #[arg(long, value_name = "RELEASE", conflicts_with = "feature")]
    release_version: Option<String>,
    #[command(flatten)]
    options: UpdateOptions,
}

#[derive(Debug, Args)]
struct UpdateOptions {
    /// Validate the change without applying it
    #[arg(long)]
    dry_run: bool,
    /// Allow a downgrade even if it loses metadata
    #[arg(long = "unsafe")]
    is_unsafe: bool,
}

/// Runs `milena features`.
pub(super) fn run(arguments: &FeaturesArguments) -> ExitCode {
    session::run(&arguments.session, &[], async |session| {
        let down = |options: &UpdateOptions| {
            if options.is_unsafe {
                UpgradeType::UnsafeDowngrade
            } else {
                UpgradeType::SafeDowngrade
            }
        };
        match &arguments.action {
            None | Some(Action::Describe) => describe(session).await,
            Some(Action::Upgrade(versions)) => {
                let supported = session.admin.describe_features().await?.supported;
                let mut levels = versions.levels()?;
                // The release may include features that this cluster does not support.
                if versions.release_version.is_some() {
                    levels.retain(|name, level| *level > 0 && supported.contains_key(name));
                }
                update(
                    session,
                    levels,
                    UpgradeType::Upgrade,
                    versions.options.dry_run,
                )
                .await
            }
            Some(Action::Downgrade(versions)) => {
                let options = &versions.options;
                update(session, versions.levels()?, down(options), options.dry_run).await
            }
            Some(Action::Disable { feature, options }) => {
                let levels = feature.iter().map(|name| (name.clone(), 0)).collect_tree();
                update(session, levels, down(options), options.dry_run).await
            }
        }
    })
}

impl Versions {
    fn levels(&self) -> Result<BTreeMap<String, i16>, Failure> {
        if let Some(release) = &self.release_version {
            return Ok(of_release(release)?);
        }
        if self.feature.is_empty() {
            return Err(
                "no features specified; add --feature NAME=LEVEL or --release-version 4.4".into(),
            );
        }
        Ok(self
            .feature
            .iter()
            .map(|text| parse_level(text))
            .collect::<Result<_, _>>()?)
    }
}

/// Parses the value of `--feature`.
pub(super) fn parse_level(text: &str) -> Result<(String, i16), String> {
    text.split_once('=')
        .and_then(|(name, level)| Some((name.trim().to_owned(), level.trim().parse().ok()?)))
        .ok_or_else(|| {
            format!("invalid --feature {text}: expected NAME=LEVEL, such as transaction.version=2")
        })
}

/// Returns the levels of all features in the newest known release.
pub(super) fn of_latest_release() -> BTreeMap<String, i16> {
    let latest = METADATA_VERSIONS.last().copied().unwrap_or_default();
    of_release(latest).unwrap_or_default()
}

/// Returns the levels of all features in a Kafka release.
pub(super) fn of_release(release: &str) -> Result<BTreeMap<String, i16>, String> {
    let named = (FIRST_LEVEL..).zip(METADATA_VERSIONS);
    // A release ships with the last of its levels.
    let is_selected = |name: &str| name == release || name.starts_with(&format!("{release}-"));
    let found = named.filter(|(_, name)| is_selected(name)).last();
    let (level, _) = found.ok_or_else(|| {
        let last = METADATA_VERSIONS.last().copied().unwrap_or_default();
        format!("unknown release {release}: expected 3.3 to {last}")
    })?;
    let others = OTHERS.iter().map(|(name, steps)| {
        let step = steps.iter().rev().find(|(from, _)| level >= *from);
        ((*name).to_owned(), step.map_or(0, |(_, version)| *version))
    });
    let metadata = [(METADATA_VERSION.to_owned(), level)];
    Ok(others.chain(metadata).collect_tree())
}

/// Formats a level as Kafka's tool does.
fn shown_level(feature: &str, level: i16) -> String {
    if feature != METADATA_VERSION {
        return level.to_string();
    }
    let index = usize::try_from(level - FIRST_LEVEL).ok();
    let name = index.and_then(|index| METADATA_VERSIONS.get(index));
    name.map_or_else(|| format!("UNKNOWN {level}"), ToString::to_string)
}

async fn describe(session: &Session) -> Done {
    let features = session.admin.describe_features().await?;
    let epoch = features
        .finalized_epoch
        .map_or("-".to_owned(), |epoch| epoch.to_string());
    let mut text = String::new();
    let mut json = Vec::new();
    for (name, range) in &features.supported {
        let level = features.finalized.get(name).map_or(0, |levels| levels.max);
        let shown = |level| shown_level(name, level);
        text.push_str(&format!(
            "Feature: {name:<42}SupportedMinVersion: {:<17}SupportedMaxVersion: {:<17}FinalizedVersionLevel: {:<17}Epoch: {epoch}\n",
            shown(range.min),
            shown(range.max),
            shown(level),
        ));
        json.push(json!({
            "feature": name,
            "supportedMinVersion": range.min,
            "supportedMaxVersion": range.max,
            "finalizedVersionLevel": level,
            "epoch": features.finalized_epoch,
        }));
    }
    if session.is_json() {
        session.print_json(&Value::Array(json));
    } else {
        session.print(&text);
    }
    Ok(())
}

async fn update(
    session: &Session,
    levels: BTreeMap<String, i16>,
    upgrade_type: UpgradeType,
    is_dry_run: bool,
) -> Done {
    if !is_dry_run {
        session.name_cluster();
    }
    let updates = levels.iter().map(|(name, level)| {
        let update = FeatureUpdate {
            max_version_level: *level,
            upgrade_type,
        };
        (name.clone(), update)
    });
    let updated = session
        .admin
        .update_features(updates.collect_tree(), is_dry_run);
    let (done, would) = match upgrade_type {
        UpgradeType::Upgrade => ("was upgraded", "can be upgraded"),
        _ => ("was downgraded", "can be downgraded"),
    };
    let done = if is_dry_run { would } else { done };
    for (name, result) in updated.await? {
        let level = levels.get(&name).copied().unwrap_or_default();
        match result {
            Ok(()) => session.print_result(
                &format!("{name} {done} to {level}."),
                &json!({"feature": name, "level": level, "dryRun": is_dry_run}),
            ),
            Err(error) => session.failed(name, &error),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn release_maps_to_its_last_metadata_version_and_feature_levels() {
        let levels = of_release("4.4").unwrap();
        assert_eq!(levels[METADATA_VERSION], 33);
        assert_eq!(
            (levels["transaction.version"], levels["share.version"]),
            (2, 2)
        );
        assert_eq!(of_release("3.8-IV0").unwrap()["group.version"], 0);
        assert!(of_release("1.0").is_err());
    }

    #[test]
    fn metadata_version_levels_are_shown_by_name() {
        assert_eq!(shown_level(METADATA_VERSION, 33), "4.4-IV2");
        assert_eq!(shown_level(METADATA_VERSION, 99), "UNKNOWN 99");
        assert_eq!(shown_level("group.version", 1), "1");
    }
}
