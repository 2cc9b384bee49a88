//! Features: which versions a cluster has agreed on (KIP-584).

use std::collections::BTreeMap;

use super::asking::Call;
use super::brokers::api_versions;
use super::{Admin, Each};
use crate::ClientError;
use milena_wire::message;
use milena_wire::protocol::messages::update_features_request::FeatureUpdateKey;
use milena_wire::protocol::messages::{UpdateFeaturesRequest, UpdateFeaturesResponse};

/// The features of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct FeatureMetadata {
    /// What the cluster has agreed on.
    pub finalized: BTreeMap<String, VersionLevels>,
    /// How often that has changed; `None` where the broker does not say.
    pub finalized_epoch: Option<i64>,
    /// What the broker that answered could do.
    pub supported: BTreeMap<String, VersionLevels>,
}

/// The lowest and the highest version of a feature.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VersionLevels {
    /// The lowest.
    pub min: i16,
    /// The highest; of what the cluster agreed on, the one that counts.
    pub max: i16,
}

/// Which way a feature may change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UpgradeType {
    /// To a higher version.
    Upgrade = 1,
    /// To a lower one that loses nothing.
    SafeDowngrade = 2,
    /// To a lower one, whatever is lost.
    UnsafeDowngrade = 3,
}

/// The version a feature is to have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FeatureUpdate {
    /// The version; 0 disables the feature.
    pub max_version_level: i16,
    /// Which way it may go.
    pub upgrade_type: UpgradeType,
}

impl Admin {
    /// What the cluster has agreed on, and what it could do.
    ///
    /// # Errors
    /// When no broker answers.
    pub async fn describe_features(&self) -> Result<FeatureMetadata, ClientError> {
        self.call(async |call: Call| {
            let answer = call.ask(api_versions).await?;
            ClientError::of_answer(answer.error_code, None)?;
            let supported = answer.supported_features.into_iter().map(|one| {
                let (min, max) = (one.min_version, one.max_version);
                (one.name.to_string(), VersionLevels { min, max })
            });
            let finalized = answer.finalized_features.into_iter().map(|one| {
                let (min, max) = (one.min_version_level, one.max_version_level);
                (one.name.to_string(), VersionLevels { min, max })
            });
            let epoch = answer.finalized_features_epoch;
            Ok(FeatureMetadata {
                finalized: finalized.collect(),
                finalized_epoch: (epoch >= 0).then_some(epoch),
                supported: supported.collect(),
            })
        })
        .await
    }

    /// Has the cluster agree on other versions: on all that are named, or on none.
    ///
    /// # Errors
    /// When no broker is reached; of a feature, when it cannot have the version.
    pub async fn update_features(
        &self,
        updates: BTreeMap<String, FeatureUpdate>,
        validate_only: bool,
    ) -> Result<Each<String, ()>, ClientError> {
        self.call(async move |call: Call| {
            let timeout_ms = call.timeout_ms();
            let names: Vec<String> = updates.keys().cloned().collect();
            let build = move |_| {
                let update = |(name, update): (String, FeatureUpdate)| {
                    message!(FeatureUpdateKey {
                        feature: name.into(),
                        max_version_level: update.max_version_level,
                        upgrade_type: update.upgrade_type as i8,
                    })
                };
                message!(UpdateFeaturesRequest {
                    timeout_ms: timeout_ms,
                    feature_updates: updates.into_iter().map(update).collect(),
                    validate_only: validate_only,
                })
            };
            let error = |answer: &UpdateFeaturesResponse| Some(answer.error_code);
            let answer = call.change(build, error).await?;
            // Newer brokers say it once for all.
            let all = ClientError::of_change(answer.error_code, answer.error_message.as_deref());
            let mut told: Each<_, _> = names.into_iter().map(|name| (name, all.clone())).collect();
            told.extend(answer.results.into_iter().map(|one| {
                let one_told = ClientError::of_change(one.error_code, one.error_message.as_deref());
                (one.feature.to_string(), one_told)
            }));
            Ok(told)
        })
        .await
    }
}
