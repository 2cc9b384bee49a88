//! Finalized features, such as `metadata.version` and `group.version` (KIP-584, KIP-778).
//!
//! The ranges and levels match a Kafka 4.4 cluster, so that Kafka's tools recognise them. A new
//! cluster starts at the highest levels; a cluster created by an earlier release keeps its levels
//! until an operator raises them.
//!
//! `metadata.version` has no effect, because Milena's records carry their own schema version.
//! `group.version` enables the consumer group protocol. `transaction.version` advertises which
//! transaction protocol clients may use; the coordinator accepts both.

use serde::{Deserialize, Serialize};

use super::Planner;
use crate::access_rules::{self, RULES_LEVEL};
use crate::image::Image;
use crate::mirrors::MirrorsImage;
use crate::operations_image::OperationsImage;
use crate::records::MetadataRecord;
use crate::refusal::Refusal;
use crate::share_settings::{DELAYS_LEVEL, are_delays_in_use};
use crate::table_settings;
use milena_wire::model::{deleted_topics, mirror, operations};

pub const METADATA_VERSION: &str = "metadata.version";

/// The direction in which a feature's level may change (KIP-778).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpgradeType {
    Upgrade,
    /// A downgrade that loses no metadata.
    SafeDowngrade,
    /// A downgrade that may lose metadata.
    UnsafeDowngrade,
    /// An unknown value in the request.
    Unknown,
}

/// The requested level of one feature.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeatureUpdate {
    pub feature: String,
    /// The level; 0 removes the feature.
    pub level: i16,
    pub upgrade_type: UpgradeType,
}

/// The level of [`RECORDS_VERSION`] that ACLs, credentials, quotas and tokens require.
pub(super) const SECURITY_LEVEL: i16 = 2;

/// The level of [`RECORDS_VERSION`] that remote logs require.
pub(super) const REMOTE_LOGS_LEVEL: i16 = 3;

/// The lowest level accepted (Kafka's 3.3-IV3).
pub const METADATA_VERSION_MIN: i16 = 7;
/// The highest level, at which a new cluster starts (Kafka's 4.4-IV2).
pub const METADATA_VERSION_MAX: i16 = 33;

/// The feature that enables the consumer group protocol at level 1.
pub const GROUP_VERSION: &str = "group.version";

/// The feature that bumps the producer epoch after each transaction at level 2.
pub const TRANSACTION_VERSION: &str = "transaction.version";

/// The feature that enables share groups (KIP-932) at level 1, and their dead-letter topics
/// (KIP-1191) at level 2.
pub const SHARE_VERSION: &str = "share.version";
const SHARE_VERSION_MAX: i16 = 2;

/// The feature that enables streams groups (KIP-1071) at level 1.
pub const STREAMS_VERSION: &str = "streams.version";
const STREAMS_VERSION_MAX: i16 = 1;

/// The level of [`RECORDS_VERSION`] of the first release with share and streams groups.
const RECORDS_LEVEL_WITH_GROUP_TYPES: i16 = 4;

/// Returns the level of [`SHARE_VERSION`].
pub fn share_level(image: &Image) -> i16 {
    image
        .features
        .get(SHARE_VERSION)
        .copied()
        .unwrap_or_default()
}

/// Returns the level of [`STREAMS_VERSION`].
pub fn streams_level(image: &Image) -> i16 {
    image
        .features
        .get(STREAMS_VERSION)
        .copied()
        .unwrap_or_default()
}

/// Eligible leader replicas (KIP-966). The controller tracks them at every level, so the feature
/// can be enabled but not disabled.
const ELR_VERSION: &str = "eligible.leader.replicas.version";

/// Milena's own feature, whose level specifies the metadata records that every node can read.
/// Unset, it allows the records of stored format 2. Level 1 adds reassignments and eligible leader
/// replicas; level 2 adds ACLs, credentials, quotas and delegation tokens; level 3 adds tiered
/// storage; level 4 adds broker modes and rebalances; level 5 adds the [`access_rules`]; level 6
/// adds mirrors; level 7 adds their promotion without a control record, and retains deleted topics.
pub const RECORDS_VERSION: &str = "milena.metadata.version";
pub const RECORDS_VERSION_MAX: i16 = 7;
/// The level to which a single node raises itself. At the next one, the deletion of any topic would
/// prevent a rollback.
const RECORDS_LEVEL_ALONE: i16 = 6;

/// Returns the level of [`RECORDS_VERSION`]. Check it on the planned image before writing a record
/// that needs a level above 1. Every cluster with a registered broker is at level 1 or higher.
pub fn records_level(image: &Image) -> i16 {
    let level = image.features.get(RECORDS_VERSION);
    level.copied().unwrap_or_default()
}

/// Checks that [`RECORDS_VERSION`] has at least the level `needed`.
pub fn require_level(image: &Image, needed: i16) -> Result<(), Refusal> {
    let level = records_level(image);
    if level >= needed {
        return Ok(());
    }
    Err(Refusal::UnsupportedVersion(format!(
        "This operation needs {RECORDS_VERSION} {needed}, and the cluster is at {level}. When every \
         node runs this release or a later one, run: milena features upgrade --feature \
         {RECORDS_VERSION}={needed}"
    )))
}

/// The supported features, each with its lowest and highest level. A new cluster starts at the
/// highest.
pub const FEATURES: &[(&str, i16, i16)] = &[
    (ELR_VERSION, 0, 1),
    (GROUP_VERSION, 0, 1),
    (METADATA_VERSION, METADATA_VERSION_MIN, METADATA_VERSION_MAX),
    (RECORDS_VERSION, 1, RECORDS_VERSION_MAX),
    (SHARE_VERSION, 0, SHARE_VERSION_MAX),
    (STREAMS_VERSION, 0, STREAMS_VERSION_MAX),
    (TRANSACTION_VERSION, 0, 2),
];

impl Planner<'_, '_> {
    /// Finalizes feature levels when a broker registers.
    ///
    /// A new cluster gets the highest levels. An existing cluster keeps its levels, except that
    /// [`RECORDS_VERSION`] is raised where that is safe: to [`RECORDS_LEVEL_ALONE`] on a single node,
    /// and to 1 otherwise, because releases below level 1 supported only one node. A single node also
    /// enables share and streams groups, once, when it first runs a release that has them.
    pub(super) fn finalize_features(&mut self) {
        let is_new = !self.image().features.contains_key(METADATA_VERSION);
        let is_alone = self.config().is_alone && self.image().brokers.len() == 1;
        let readable = if is_alone { RECORDS_LEVEL_ALONE } else { 1 };
        let records = (!is_new && records_level(self.image()) < readable)
            .then_some((RECORDS_VERSION, readable));
        let gains_group_types = is_alone
            && records.is_some()
            && records_level(self.image()) < RECORDS_LEVEL_WITH_GROUP_TYPES;
        let levels = FEATURES
            .iter()
            .filter(|(name, ..)| {
                is_new || gains_group_types && [SHARE_VERSION, STREAMS_VERSION].contains(name)
            })
            .map(|(name, _, highest)| (*name, *highest))
            .chain(records);
        for (name, level) in levels {
            self.write(MetadataRecord::FeatureLevel {
                name: name.to_owned(),
                level,
            });
        }
    }

    pub(super) fn update_features(
        &mut self,
        updates: &[FeatureUpdate],
        validate_only: bool,
    ) -> Result<(), Refusal> {
        for update in updates {
            self.validate_feature_update(update).map_err(|message| {
                Refusal::InvalidUpdateVersion(format!(
                    "The update failed for all features since the following feature had an \
                     error: {message}"
                ))
            })?;
        }
        if validate_only {
            return Ok(());
        }
        for update in updates {
            let current = self.image().features.get(&update.feature).copied();
            if current.unwrap_or_default() != update.level {
                self.write(MetadataRecord::FeatureLevel {
                    name: update.feature.clone(),
                    level: update.level,
                });
            }
        }
        Ok(())
    }

    /// Returns why [`RECORDS_VERSION`] cannot be lowered. `loses` is whether it would fall below a
    /// level.
    fn downgrade_obstacle(&self, loses: impl Fn(i16) -> bool) -> Option<&'static str> {
        let loses_mirrors = loses(mirror::LEVEL) || loses(mirror::SEAMLESS_LEVEL);
        Some(
            if loses_mirrors && self.image().mirrors != MirrorsImage::default() {
                "The cluster has or has had a mirror, whose records nodes at that level cannot read."
            } else if loses(operations::LEVEL)
                && self.image().operations != OperationsImage::default()
            {
                "The cluster has records of a rebalance or of maintenance mode, which nodes at that level cannot read."
            } else if loses(REMOTE_LOGS_LEVEL) && self.uses_tiering() {
                "The cluster has topics that use or have used tiered storage, which nodes at that level cannot read."
            } else if loses(SECURITY_LEVEL) && self.has_security_records() {
                "The cluster has ACLs, credentials, quotas or delegation tokens, which nodes at that level cannot read."
            } else if loses(RULES_LEVEL) && access_rules::are_in_use(self.image()) {
                "The cluster has groups, ACLs for address ranges, a topic policy or protected topics, which nodes at that level ignore."
            } else if loses(DELAYS_LEVEL) && are_delays_in_use(self.image()) {
                "The cluster has share groups with a backoff or topics with a schedule, which nodes at that level ignore."
            } else if loses(table_settings::LEVEL) && table_settings::are_in_use(self.image()) {
                "The cluster has topics with keys for Iceberg tables, which nodes at that level ignore."
            } else if loses(deleted_topics::LEVEL)
                && crate::deleted_topics::are_in_use(self.image())
            {
                "The cluster retains deleted topics, has restored ones, or has keys for them, which nodes at that level cannot read. `milena topics --list --deleted` shows what to purge."
            } else {
                return None;
            },
        )
    }

    fn validate_feature_update(&self, update: &FeatureUpdate) -> Result<(), String> {
        let FeatureUpdate { feature, level, .. } = update;
        let invalid = |reason: String| {
            Err(format!(
                "Invalid update version {level} for feature {feature}. {reason}"
            ))
        };
        let node = self.config().node;
        if update.upgrade_type == UpgradeType::Unknown {
            return invalid("The controller does not support the given upgrade type.".to_owned());
        }
        if *level < 0 {
            return invalid("A feature version cannot be less than 0.".to_owned());
        }
        let Some((name, min, max)) = FEATURES.iter().find(|(name, ..)| name == feature) else {
            return invalid(format!(
                "Local controller {node} does not support this feature."
            ));
        };
        if !(*min..=*max).contains(level) {
            return invalid(format!(
                "Local controller {node} only supports versions {min}-{max}"
            ));
        }
        let is_metadata = *name == METADATA_VERSION;
        let current = self.image().features.get(*name).copied();
        let current = current.unwrap_or(if is_metadata { METADATA_VERSION_MAX } else { 0 });
        let unsupported_downgrade = |reason: &str| {
            Err(format!(
                "Unsupported metadata.version downgrade from {current} to {level}. {reason}"
            ))
        };
        match update.upgrade_type {
            UpgradeType::Upgrade if *level < current => invalid(
                "Can't downgrade the version of this feature without setting the upgrade type to \
                 either safe or unsafe downgrade."
                    .to_owned(),
            ),
            UpgradeType::SafeDowngrade | UpgradeType::UnsafeDowngrade if *level > current => {
                invalid("Can't downgrade to a newer version.".to_owned())
            }
            _ if *name == ELR_VERSION && *level < current => {
                invalid("Eligible leader replicas cannot be disabled.".to_owned())
            }
            _ if *name == RECORDS_VERSION => {
                let obstacle = self.downgrade_obstacle(|needed| *level < needed.min(current));
                obstacle.map_or(Ok(()), |reason| invalid(reason.to_owned()))
            }
            UpgradeType::SafeDowngrade if is_metadata && *level < current => unsupported_downgrade(
                "Refusing to perform the requested downgrade because it might delete metadata \
                 information.",
            ),
            UpgradeType::UnsafeDowngrade if is_metadata && *level < current => {
                unsupported_downgrade("Unsafe metadata downgrade is not supported in this version.")
            }
            _ => Ok(()),
        }
    }
}
