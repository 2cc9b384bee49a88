//! API version negotiation. The connector sends ApiVersions once per connection, before any call.

use std::collections::BTreeMap;

use super::super::round_trip::round_trip;
use super::super::transport::Transport;
use milena_wire::message;
use milena_wire::model::{BrokerId, ErrorCode, mirror, operations};
use milena_wire::protocol::messages::{ApiVersionsRequest, ApiVersionsResponse, StrBytes};
use milena_wire::protocol::{
    api_key, decode_body, encode_request, explanation, split_response, supported_versions,
};

/// Kafka's error code. A response with it is encoded in version 0 and lists the supported versions
/// of ApiVersions itself (KIP-511).
const UNSUPPORTED_VERSION: i16 = 35;
/// The first version of ApiVersions that can name the expected cluster and node (KIP-1242).
const FIRST_WITH_IDENTITY: i16 = 5;
/// The `client_software_name`. Kafka allows letters, digits, dots and hyphens.
const SOFTWARE: &str = "milena";

/// The feature and minimum level that imply support for [`api_key::EXPLAIN`].
const OWN_FEATURE: (&str, i16) = ("milena.metadata.version", 2);

/// The API key and version with which one broker requests the monitoring report of another.
pub const NODE_REPORT: (i16, i16) = (20_000, 1001);
/// The API key and version of a client's status request, such as a health check.
pub const NODE_STATUS: (i16, i16) = (20_000, 1002);
/// The API key and version with which a broker reads or appends to the log of the schema registry.
pub const SCHEMA_LOG: (i16, i16) = (20_000, 1003);
/// The API key and version with which a client sends a REST request to the schema registry.
pub const SCHEMA_REGISTRY: (i16, i16) = (20_000, 1004);

/// The version range that the peer supports, by API key.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Versions(BTreeMap<i16, (i16, i16)>);

impl Versions {
    /// Returns the highest version that both sides support.
    pub(super) fn highest_common(&self, api_key: i16, ours: (i16, i16)) -> Option<i16> {
        let theirs = self.0.get(&api_key)?;
        let highest = ours.1.min(theirs.1);
        (highest >= ours.0.max(theirs.0)).then_some(highest)
    }
}

impl From<ApiVersionsResponse> for Versions {
    fn from(response: ApiVersionsResponse) -> Versions {
        let apis = response
            .api_keys
            .iter()
            .map(|api| (api.api_key, (api.min_version, api.max_version)));
        // ApiVersions lists only Kafka's APIs, so support for Explain is inferred from a feature.
        let (name, level) = OWN_FEATURE;
        let supports = |level| {
            let mut features = response.supported_features.iter();
            features.any(|feature| &*feature.name == name && feature.max_version >= level)
        };
        let is_ours = supports(level);
        let operations =
            supports(operations::LEVEL).then_some((api_key::OPERATIONS, operations::VERSIONS));
        let mirrors = supports(mirror::LEVEL).then_some((api_key::MIRRORS, mirror::VERSIONS));
        let ours = is_ours.then_some((api_key::EXPLAIN, explanation::VERSIONS));
        // A broker that does not know a report or status request rejects it and keeps the connection.
        let (key, version) = NODE_REPORT;
        let is_listed = response.api_keys.iter().any(|api| api.api_key == key);
        let report = (is_ours && !is_listed).then_some((key, (version, SCHEMA_REGISTRY.1)));
        let own = [ours, report, operations, mirrors].into_iter().flatten();
        Versions(apis.chain(own).collect())
    }
}

/// Why a new connection cannot be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum ConnectError {
    /// The peer is not the expected broker.
    #[error("the address does not lead to broker {node_id} of cluster {cluster_id}")]
    WrongNode {
        cluster_id: String,
        node_id: BrokerId,
    },
    #[error("{0}")]
    Failed(String),
}

/// Sends ApiVersions on a new connection: in our newest version first, and once more in the peer's
/// if it does not know that one. `expected` is the cluster id and the node id that the peer must
/// have.
pub(super) async fn negotiate(
    transport: &mut Transport,
    client_id: &str,
    expected: Option<(&str, BrokerId)>,
) -> Result<Versions, ConnectError> {
    let ours = supported_versions(api_key::API_VERSIONS).unwrap_or_default();
    let mut send = async |version| {
        exchange(transport, client_id, expected, version)
            .await
            .map_err(ConnectError::Failed)
    };
    let mut response = send(ours.1).await?;
    if response.error_code == UNSUPPORTED_VERSION {
        let older = Versions::from(response).highest_common(api_key::API_VERSIONS, ours);
        response = send(older.unwrap_or(0)).await?;
    }
    match (response.error_code, expected) {
        (0, _) => Ok(Versions::from(response)),
        (code, Some((cluster_id, node_id))) if code == ErrorCode::RebootstrapRequired.code() => {
            Err(ConnectError::WrongNode {
                cluster_id: cluster_id.to_owned(),
                node_id,
            })
        }
        (code, _) => Err(ConnectError::Failed(format!(
            "ApiVersions failed with error code {code}"
        ))),
    }
}

async fn exchange(
    transport: &mut Transport,
    client_id: &str,
    expected: Option<(&str, BrokerId)>,
    version: i16,
) -> Result<ApiVersionsResponse, String> {
    let mut request = message!(ApiVersionsRequest {
        client_software_name: StrBytes::from(SOFTWARE),
        client_software_version: StrBytes::from(env!("CARGO_PKG_VERSION")),
    });
    if let Some((cluster_id, node_id)) = expected.filter(|_| version >= FIRST_WITH_IDENTITY) {
        request.cluster_id = Some(cluster_id.into());
        request.node_id = node_id.0;
    }
    let request =
        encode_request(0, version, Some(client_id), &request).map_err(|error| error.to_string())?;
    let frame = round_trip(transport, request).await?;
    let (_, body) =
        split_response(frame, api_key::API_VERSIONS, version).map_err(|error| error.to_string())?;
    let is_refused = body.starts_with(&UNSUPPORTED_VERSION.to_be_bytes());
    decode_body(body, if is_refused { 0 } else { version }).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use milena_wire::protocol::messages::api_versions_response::SupportedFeatureKey;

    #[test]
    fn explain_is_sent_only_to_brokers_with_the_required_feature_level() {
        let supports = |name: &str, level| {
            let feature = message!(SupportedFeatureKey {
                name: name.into(),
                max_version: level,
            });
            let response = message!(ApiVersionsResponse {
                supported_features: vec![feature]
            });
            let agreed =
                Versions::from(response).highest_common(api_key::EXPLAIN, explanation::VERSIONS);
            agreed.is_some()
        };
        assert!(supports("milena.metadata.version", 2));
        assert!(!supports("milena.metadata.version", 1));
        assert!(!supports("metadata.version", 33));
    }

    #[test]
    fn the_highest_common_version_is_chosen_if_the_ranges_overlap() {
        let theirs = Versions(BTreeMap::from([(1, (4, 16)), (2, (1, 3)), (3, (9, 9))]));
        assert_eq!(theirs.highest_common(1, (4, 18)), Some(16));
        assert_eq!(theirs.highest_common(1, (4, 12)), Some(12));
        assert_eq!(theirs.highest_common(2, (4, 7)), None);
        assert_eq!(theirs.highest_common(3, (0, 9)), Some(9));
        assert_eq!(theirs.highest_common(4, (0, 9)), None);
    }
}
