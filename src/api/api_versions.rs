//! ApiVersions: which requests this broker serves, in which versions, and which features it has.
//!
//! Called by the dispatcher for the first request of nearly every connection.

use super::gateway::{BrokerFacts, Gateway};
use super::request_context::{ClientSoftware, RequestContext};
use super::table;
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

/// The lowest version of Produce that is told, though 3 is the lowest that is served: librdkafka takes
/// a minimum above 0 for a broker that cannot compress (KAFKA-18659).
const PRODUCE_ADVERTISED_MIN: i16 = 0;

/// "Any node", in the node id of a request.
const NO_NODE: i32 = -1;

/// Answers, and remembers how the client calls itself.
pub(super) async fn handle(
    gateway: &Gateway,
    request: ApiVersionsRequest,
    version: i16,
    context: &RequestContext,
) -> ApiVersionsResponse {
    if let Err(error) = judge(&gateway.facts, &request, version) {
        return message!(ApiVersionsResponse {
            error_code: error.code()
        });
    }
    if version >= FIRST_WITH_FEATURES {
        // Copies: slices of the request would keep its frame for as long as the connection lives.
        context.connection.introduce(ClientSoftware {
            name: request.client_software_name.as_str().into(),
            version: request.client_software_version.as_str().into(),
        });
    }
    let mut response = message!(ApiVersionsResponse {
        api_keys: table::API_TABLE
            .iter()
            .map(|row| {
                let mut told = advertised(row);
                told.max_version = row.max_with(gateway.facts.has_two_phase_commit);
                told
            })
            .collect(),
    });
    if version >= FIRST_WITH_FEATURES {
        add_features(gateway, version, &mut response);
    }
    response
}

/// Refuses a client that misnames itself, or that looks for another cluster or node than it has
/// reached: its metadata is stale, as after an address has changed hands (KIP-1242). Versions before
/// the field leave it at its default.
fn judge(facts: &BrokerFacts, request: &ApiVersionsRequest, version: i16) -> Result<(), ErrorCode> {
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
        (Some(cluster), node) if **cluster == *facts.cluster_id && node == facts.broker_id.0 => {
            Ok(())
        }
        (Some(_), _) => Err(ErrorCode::RebootstrapRequired),
    }
}

/// The answer to a version of ApiVersions that is not served: error 35 and the range of
/// ApiVersions alone, to be encoded as version 0 (KIP-511).
pub(super) fn unsupported_version() -> ApiVersionsResponse {
    message!(ApiVersionsResponse {
        error_code: ErrorCode::UnsupportedVersion.code(),
        api_keys: table::find(api_key::API_VERSIONS)
            .map(advertised)
            .into_iter()
            .collect(),
    })
}

/// A request as ApiVersions lists it.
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

fn add_features(gateway: &Gateway, version: i16, response: &mut ApiVersionsResponse) {
    let image = gateway.image.load();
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

/// Letters, digits, dots and dashes, neither of the latter first or last
/// (`ApiVersionsRequest.SOFTWARE_NAME_VERSION_PATTERN`).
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
#[path = "api_versions_tests.rs"]
mod tests;
