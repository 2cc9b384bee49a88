//! Finalized features: `metadata.version`, `group.version` and `transaction.version` (KIP-584, KIP-778,
//! KIP-848, KIP-890).
//!
//! The ranges and levels are those of a Kafka 4.4 cluster, so that tools recognise one. A new cluster
//! begins at the highest levels; one that was begun by an earlier release keeps its own until
//! somebody raises them. The level of `metadata.version` changes nothing here: our records carry
//! their own schema. That of `group.version` lets members speak the consumer protocol,
//! that of `transaction.version` tells clients by which rules they may go; the coordinator takes both.

use super::Planner;
use super::requests::{FeatureUpdate, UpgradeType};
use crate::image::Image;
use crate::records::MetadataRecord;
use crate::refusal::Refusal;

/// The feature's name.
pub const METADATA_VERSION: &str = "metadata.version";
/// The lowest level accepted (Kafka's 3.3-IV3).
pub const METADATA_VERSION_MIN: i16 = 7;
/// The highest level, at which a cluster begins (Kafka's 4.4-IV2).
pub const METADATA_VERSION_MAX: i16 = 33;

/// The feature that lets members speak the consumer protocol, at level 1.
pub const GROUP_VERSION: &str = "group.version";

/// The feature that lets producers have a new epoch after each transaction, at level 2.
pub const TRANSACTION_VERSION: &str = "transaction.version";

/// Eligible leader replicas (KIP-966). The controller tracks them at every level, so the feature can be
/// enabled but not disabled.
const ELR_VERSION: &str = "eligible.leader.replicas.version";

/// Our own feature: its level says which metadata records every node of the cluster reads. Below level
/// 1, where nobody set it, those are the records of stored format 2. Level 1 has reassignments and
/// eligible leader replicas, too, and level 2 what is known of users.
pub const RECORDS_VERSION: &str = "milena.metadata.version";
/// The highest level of it.
pub const RECORDS_VERSION_MAX: i16 = 2;

/// The level of [`RECORDS_VERSION`]. Ask it of the planned image before planning a record that needs
/// one above 1: what the level does not allow is never written. Every cluster with a broker is at 1.
pub fn records_level(image: &Image) -> i16 {
    let level = image.features.get(RECORDS_VERSION);
    level.copied().unwrap_or_default()
}

/// The features there are: the lowest and the highest level accepted. A cluster begins at the
/// highest.
pub const FEATURES: &[(&str, i16, i16)] = &[
    (ELR_VERSION, 0, 1),
    (GROUP_VERSION, 0, 1),
    (METADATA_VERSION, METADATA_VERSION_MIN, METADATA_VERSION_MAX),
    (RECORDS_VERSION, 1, RECORDS_VERSION_MAX),
    (TRANSACTION_VERSION, 0, 2),
];

impl Planner<'_, '_> {
    /// A broker registers. The first one of a cluster finalizes the highest levels. A cluster of an
    /// earlier release keeps its own until somebody raises them, but for that of the metadata records: a
    /// node without others reads whatever it writes. Releases below level 1 could have no others.
    pub(super) fn finalize_features(&mut self) {
        let is_new = !self.image().features.contains_key(METADATA_VERSION);
        let is_alone = self.config().is_alone && self.image().brokers.len() == 1;
        let readable = if is_alone { RECORDS_VERSION_MAX } else { 1 };
        let records = records_level(self.image()) < readable;
        let records = records.then_some((RECORDS_VERSION, readable));
        let highest = FEATURES.iter().map(|(name, _, highest)| (*name, *highest));
        let levels = highest.filter(|_| is_new);
        let levels = levels.chain(records.filter(|_| !is_new));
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
            self.judge_feature(update).map_err(|sentence| {
                Refusal::InvalidUpdateVersion(format!(
                    "The update failed for all features since the following feature had an \
                     error: {sentence}"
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

    fn judge_feature(&self, update: &FeatureUpdate) -> Result<(), String> {
        let FeatureUpdate { feature, level, .. } = update;
        let invalid = |why: String| {
            Err(format!(
                "Invalid update version {level} for feature {feature}. {why}"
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
        let refused = |why: &str| {
            Err(format!(
                "Unsupported metadata.version downgrade from {current} to {level}. {why}"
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
            _ if *name == RECORDS_VERSION && *level < current && self.knows_users() => invalid(
                "Nodes of that level could not read the ACLs, credentials, quotas and delegation tokens there are."
                    .to_owned(),
            ),
            UpgradeType::SafeDowngrade if is_metadata && *level < current => refused(
                "Refusing to perform the requested downgrade because it might delete metadata \
                 information.",
            ),
            UpgradeType::UnsafeDowngrade if is_metadata && *level < current => {
                refused("Unsafe metadata downgrade is not supported in this version.")
            }
            _ => Ok(()),
        }
    }
}
