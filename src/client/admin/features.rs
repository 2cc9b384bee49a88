//! Admin operations on feature versions (KIP-584).

use std::collections::BTreeMap;

use super::brokers::api_versions;
use super::call::Call;
use super::{Admin, Each};
use crate::ClientError;
use milena_wire::CollectTree as _;
use milena_wire::message;
use milena_wire::protocol::messages::update_features_request::FeatureUpdateKey;
use milena_wire::protocol::messages::{UpdateFeaturesRequest, UpdateFeaturesResponse};

/// The result of [`Admin::describe_features`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct FeatureMetadata {
    /// The finalized version of each feature, which applies to the whole cluster.
    pub finalized: BTreeMap<String, VersionLevels>,
    /// The epoch of the finalized features, or `None` if the broker does not report it.
    pub finalized_epoch: Option<i64>,
    /// The version ranges that the responding broker supports.
    pub supported: BTreeMap<String, VersionLevels>,
}

/// A range of feature versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VersionLevels {
    /// The lowest version.
    pub min: i16,
    /// The highest version. For a finalized feature, this is the version in effect.
    pub max: i16,
}

/// The direction in which a [`FeatureUpdate`] may change a version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UpgradeType {
    /// Allows only a higher version.
    Upgrade = 1,
    /// Allows a lower version if no metadata is lost.
    SafeDowngrade = 2,
    /// Allows a lower version even if metadata is lost.
    UnsafeDowngrade = 3,
}

/// A requested change to one feature's version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FeatureUpdate {
    /// The new version. 0 disables the feature.
    pub max_version_level: i16,
    /// The permitted direction of the change.
    pub upgrade_type: UpgradeType,
}

impl Admin {
    /// Returns the finalized and the supported feature versions.
    ///
    /// # Errors
    /// Fails if no broker responds.
    pub fn describe_features(&self) -> impl Future<Output = Result<FeatureMetadata, ClientError>> {
        self.call(async |call: Call| {
            let response = call.query(api_versions).await?;
            ClientError::check_response(response.error_code, None)?;
            let supported = response.supported_features.into_iter().map(|feature| {
                let levels = VersionLevels {
                    min: feature.min_version,
                    max: feature.max_version,
                };
                (feature.name.to_string(), levels)
            });
            let finalized = response.finalized_features.into_iter().map(|feature| {
                let levels = VersionLevels {
                    min: feature.min_version_level,
                    max: feature.max_version_level,
                };
                (feature.name.to_string(), levels)
            });
            let epoch = response.finalized_features_epoch;
            Ok(FeatureMetadata {
                finalized: finalized.collect_tree(),
                finalized_epoch: (epoch >= 0).then_some(epoch),
                supported: supported.collect_tree(),
            })
        })
    }

    /// Updates finalized feature versions atomically. With `validate_only` the updates are checked
    /// but not applied.
    ///
    /// # Errors
    /// The call fails if no broker is reachable. A feature fails if the version is not allowed.
    pub fn update_features(
        &self,
        updates: BTreeMap<String, FeatureUpdate>,
        validate_only: bool,
    ) -> impl Future<Output = Result<Each<String, ()>, ClientError>> {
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
            let error = |response: &UpdateFeaturesResponse| Some(response.error_code);
            let response = call.mutate(build, error).await?;
            // Newer brokers return only a top-level error, which applies to every feature.
            let all =
                ClientError::check_mutation(response.error_code, response.error_message.as_deref());
            let mut results: Each<_, _> = names
                .into_iter()
                .map(|name| (name, all.clone()))
                .collect_tree();
            results.extend(response.results.into_iter().map(|item| {
                let result =
                    ClientError::check_mutation(item.error_code, item.error_message.as_deref());
                (item.feature.to_string(), result)
            }));
            Ok(results)
        })
    }
}
