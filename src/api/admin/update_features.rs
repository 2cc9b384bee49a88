//! UpdateFeatures: finalizes feature levels (KIP-584, KIP-778).
//!
//! `kafka-features upgrade --release-version` updates all features of a release in one atomic
//! request. Features that Milena lacks are dropped from a request that also updates
//! `metadata.version`; otherwise that command could never succeed. In any other request they are
//! rejected.

use crate::errors::ApiError;
use crate::gateway::Gateway;
use crate::handler::timeout;
use crate::request_context::{Operation, RequestContext, Resource, authorize};
use milena_metadata::controller::{FeatureUpdate, METADATA_VERSION, Reply, Request, UpgradeType};
use milena_wire::message;
use milena_wire::model::ErrorCode;
use milena_wire::protocol::messages::update_features_request::FeatureUpdateKey;
use milena_wire::protocol::messages::update_features_response::UpdatableFeatureResult;
use milena_wire::protocol::messages::{StrBytes, UpdateFeaturesRequest, UpdateFeaturesResponse};

/// The first version with `upgrade_type`, which replaces `allow_downgrade`, and `validate_only`.
const FIRST_WITH_UPGRADE_TYPE: i16 = 1;
/// The last version with per-feature results.
const LAST_WITH_RESULTS: i16 = 1;

/// The features of Kafka 4.4 that Milena lacks.
const UNSUPPORTED: &[&str] = &["kraft.version"];

pub(crate) async fn handle(
    gateway: &Gateway,
    request: UpdateFeaturesRequest,
    version: i16,
    context: &RequestContext,
) -> UpdateFeaturesResponse {
    let features: Vec<StrBytes> = request
        .feature_updates
        .iter()
        .map(|update| update.feature.clone())
        .collect();
    let error = if authorize(context, Operation::Alter, Resource::Cluster) {
        submit(gateway, request, version).await
    } else {
        ErrorCode::ClusterAuthorizationFailed.into()
    };
    let mut response = message!(UpdateFeaturesResponse {
        error_code: error.code.code(),
        error_message: error.message,
    });
    if version <= LAST_WITH_RESULTS && error.code == ErrorCode::None {
        response.results = features
            .into_iter()
            .map(|feature| {
                message!(UpdatableFeatureResult {
                    feature: feature,
                    error_message: None,
                })
            })
            .collect();
    }
    response
}

async fn submit(gateway: &Gateway, mut request: UpdateFeaturesRequest, version: i16) -> ApiError {
    leave_out_unsupported(&mut request.feature_updates);
    let timeout_ms = request.timeout_ms;
    let request = Request::UpdateFeatures {
        updates: request
            .feature_updates
            .into_iter()
            .map(|update| feature_update(update, version))
            .collect(),
        validate_only: request.validate_only,
    };
    match gateway.controller.send(request, timeout(timeout_ms)).await {
        Ok(Reply::UpdateFeatures(Ok(()))) => ApiError::NONE,
        Ok(Reply::UpdateFeatures(Err(refusal))) => (&refusal).into(),
        Ok(_) => ErrorCode::UnknownServerError.into(),
        Err(unavailable) => unavailable.into(),
    }
}

/// Removes unsupported features from a request that updates `metadata.version`.
fn leave_out_unsupported(updates: &mut Vec<FeatureUpdateKey>) {
    let of_release = updates.iter().any(|one| &*one.feature == METADATA_VERSION);
    if !of_release {
        return;
    }
    let is_unsupported = |update: &FeatureUpdateKey| UNSUPPORTED.contains(&&*update.feature);
    let left_out: Vec<FeatureUpdateKey> =
        updates.extract_if(.., |one| is_unsupported(one)).collect();
    if !left_out.is_empty() {
        let names: Vec<&str> = left_out.iter().map(|update| &*update.feature).collect();
        log::info!(
            "UpdateFeatures skipped features that this broker does not support: {}",
            names.join(", ")
        );
    }
}

fn feature_update(update: FeatureUpdateKey, version: i16) -> FeatureUpdate {
    let upgrade_type = match (version >= FIRST_WITH_UPGRADE_TYPE, update.upgrade_type) {
        (true, 1) => UpgradeType::Upgrade,
        (true, 2) => UpgradeType::SafeDowngrade,
        (true, 3) => UpgradeType::UnsafeDowngrade,
        (true, _) => UpgradeType::Unknown,
        (false, _) if update.allow_downgrade => UpgradeType::SafeDowngrade,
        (false, _) => UpgradeType::Upgrade,
    };
    FeatureUpdate {
        feature: update.feature.into_string(),
        level: update.max_version_level,
        upgrade_type,
    }
}
