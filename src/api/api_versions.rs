//! ApiVersions: lists the supported requests, their versions and the broker's features.
//!
//! It is the first request on nearly every connection.

use super::gateway::{Gateway, StaticConfig};
use super::request_context::RequestContext;
use super::table;
use crate::connection::ClientSoftware;
use milena_metadata::Image;
use milena_metadata::controller::FEATURES;
use milena_wire::message;
use milena_wire::model::ErrorCode;
use milena_wire::protocol::api_key;
use milena_wire::protocol::messages::api_versions_response::{
    ApiVersion, FinalizedFeatureKey, SupportedFeatureKey,
};
use milena_wire::protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};

/// The first version that carries features and the client's name (KIP-511, KIP-584).
const FIRST_WITH_FEATURES: i16 = 3;
/// The first version whose clients can read a feature with minimum 0 (KAFKA-17492).
const FIRST_WITH_MINIMUM_ZERO: i16 = 4;

/// The advertised minimum version of Produce, although the real minimum is 3. With a minimum above
/// 0, librdkafka assumes that the broker does not support compression (KAFKA-18659).
const PRODUCE_ADVERTISED_MIN: i16 = 0;

/// The node id of a request that expects no particular node.
const NO_NODE: i32 = -1;

/// Handles ApiVersions, and records the client's software name and version on the connection.
pub(super) async fn handle(
    gateway: &Gateway,
    request: ApiVersionsRequest,
    version: i16,
    context: &RequestContext,
) -> ApiVersionsResponse {
    if let Err(error) = validate(&gateway.config, &request, version) {
        return message!(ApiVersionsResponse {
            error_code: error.code()
        });
    }
    if version >= FIRST_WITH_FEATURES {
        // Copy them, because slices would keep the request frame alive as long as the connection.
        context.connection.set_software(ClientSoftware {
            name: request.client_software_name.as_str().into(),
            version: request.client_software_version.as_str().into(),
        });
    }
    let image = gateway.image.load();
    let offer = &context.connection.version_offer;
    let mut response = message!(ApiVersionsResponse {
        api_keys: table::API_TABLE
            .iter()
            .map(|row| {
                let mut api = advertised(row);
                let supported = row.max_with(gateway.config.has_two_phase_commit);
                api.max_version = offer.limit(&image, row.key, supported);
                api
            })
            .collect(),
    });
    add_features(&image, version, &mut response);
    response
}

/// Rejects an invalid software name or version. Also rejects a client that expects another cluster
/// or node, which means that its metadata is stale, for example after an address was reassigned
/// (KIP-1242). In older versions those fields have their defaults.
fn validate(
    static_config: &StaticConfig,
    request: &ApiVersionsRequest,
    version: i16,
) -> Result<(), ErrorCode> {
    let names = [
        &request.client_software_name,
        &request.client_software_version,
    ];
    if version >= FIRST_WITH_FEATURES && !names.iter().all(|name| is_software_name(name)) {
        return Err(ErrorCode::InvalidRequest);
    }
    match (&request.cluster_id, request.node_id) {
        (None, NO_NODE) => Ok(()),
        (None, _) | (Some(_), NO_NODE) => Err(ErrorCode::InvalidRequest),
        (Some(cluster), node)
            if **cluster == *static_config.cluster_id && node == static_config.broker_id.0 =>
        {
            Ok(())
        }
        (Some(_), _) => Err(ErrorCode::RebootstrapRequired),
    }
}

/// The response to an unsupported version of ApiVersions: UNSUPPORTED_VERSION and the version range
/// of ApiVersions itself. It must be encoded as version 0 (KIP-511).
pub(super) fn unsupported_version() -> ApiVersionsResponse {
    message!(ApiVersionsResponse {
        error_code: ErrorCode::UnsupportedVersion.code(),
        api_keys: table::find(api_key::API_VERSIONS)
            .map(advertised)
            .into_iter()
            .collect(),
    })
}

/// Returns the ApiVersions entry for a row of the table.
pub(super) fn advertised(row: &table::Row) -> ApiVersion {
    message!(ApiVersion {
        api_key: row.key,
        min_version: match row.key {
            api_key::PRODUCE => PRODUCE_ADVERTISED_MIN,
            _ => row.min,
        },
        max_version: row.max,
    })
}

/// Adds the supported and the finalized features, if the version has them.
pub(super) fn add_features(image: &Image, version: i16, response: &mut ApiVersionsResponse) {
    if version < FIRST_WITH_FEATURES {
        return;
    }
    response.supported_features = FEATURES
        .iter()
        .filter(|(_, min, _)| version >= FIRST_WITH_MINIMUM_ZERO || *min > 0)
        .map(|(name, min, max)| {
            message!(SupportedFeatureKey {
                name: (*name).into(),
                min_version: *min,
                max_version: *max,
            })
        })
        .collect();
    response.finalized_features_epoch = i64::try_from(image.version).unwrap_or(i64::MAX);
    response.finalized_features = image
        .features
        .iter()
        .map(|(name, level)| {
            message!(FinalizedFeatureKey {
                name: name.as_str().into(),
                max_version_level: *level,
                min_version_level: *level,
            })
        })
        .collect();
}

/// Whether `name` consists of letters, digits, dots and dashes, and starts and ends with a letter
/// or digit (`ApiVersionsRequest.SOFTWARE_NAME_VERSION_PATTERN`).
fn is_software_name(name: &str) -> bool {
    let bytes = name.as_bytes();
    let (Some(first), Some(last)) = (bytes.first(), bytes.last()) else {
        return false;
    };
    first.is_ascii_alphanumeric()
        && last.is_ascii_alphanumeric()
        && bytes
            .iter()
            .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-'))
}

#[cfg(test)]
mod tests;
