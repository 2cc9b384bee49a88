//! Admin operations on brokers: describe the cluster, list API versions, unregister a broker.

use std::time::Duration;

use super::call::{Call, Intent};
use super::{Admin, Each};
use crate::{ClientError, cluster};
use milena_wire::message;
use milena_wire::model::BrokerId;
use milena_wire::protocol::messages::{
    ApiVersionsRequest, UnregisterBrokerRequest, UnregisterBrokerResponse,
    UnregisterControllerRequest, UnregisterControllerResponse,
};
use milena_wire::protocol::{api_name, supported_versions};

/// A broker and its advertised address.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Node {
    /// The broker's `node.id`.
    pub id: BrokerId,
    /// The advertised host, or empty if unknown.
    pub host: String,
    /// The advertised port.
    pub port: u16,
    /// The broker's `broker.rack`, if set.
    pub rack: Option<String>,
    /// Whether the broker is fenced: it is starting, stopping or missing heartbeats, and leads no
    /// partitions.
    pub is_fenced: bool,
}

impl Node {
    /// Describes broker `id` from its cached metadata, or with an empty address if there is none.
    pub(super) fn of(id: BrokerId, found: Option<&cluster::Node>) -> Node {
        let host = found.map(|node| node.host.clone());
        Node {
            id,
            host: host.unwrap_or_default(),
            port: found.map_or(0, |node| node.port),
            rack: found.and_then(|node| node.rack.clone()),
            is_fenced: false,
        }
    }
}

/// The result of [`Admin::describe_cluster`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClusterDescription {
    /// The cluster id.
    pub cluster_id: String,
    /// A broker that accepts admin requests.
    pub controller: Option<BrokerId>,
    /// The brokers, sorted by id.
    pub nodes: Vec<Node>,
}

/// The range of versions that a broker supports for one API.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ApiVersion {
    /// The API key.
    pub api_key: i16,
    /// Kafka's name for the API, or `None` if this client does not know it.
    pub name: Option<&'static str>,
    /// The lowest version that the broker supports.
    pub min: i16,
    /// The highest version that the broker supports.
    pub max: i16,
    /// The highest version that both the broker and this client support, if any.
    pub usable: Option<i16>,
}

impl Admin {
    /// Waits until a broker responds, and fetches the list of brokers.
    ///
    /// # Errors
    /// Returns [`ClientError::Unreachable`], with the addresses tried, if no broker responds within
    /// the given time.
    pub fn connect(&self, within: Duration) -> impl Future<Output = Result<(), ClientError>> {
        self.call(async move |call: Call| call.within(within).brokers().await.map(|_| ()))
    }

    /// Returns the cluster id and the brokers, optionally including fenced brokers. With
    /// `bootstrap.controllers`, the nodes are the controllers.
    ///
    /// # Errors
    /// Fails if no broker responds or the request is rejected.
    pub fn describe_cluster(
        &self,
        include_fenced_brokers: bool,
    ) -> impl Future<Output = Result<ClusterDescription, ClientError>> {
        self.call(async move |call: Call| {
            let mut request = call.cluster().describe_cluster_request();
            request.include_fenced_brokers = include_fenced_brokers;
            let response = call.query(|_| request).await?;
            ClientError::check_response(response.error_code, response.error_message.as_deref())?;
            let mut nodes: Vec<Node> = response
                .brokers
                .into_iter()
                .map(|broker| Node {
                    id: BrokerId(broker.broker_id),
                    host: broker.host.to_string(),
                    port: u16::try_from(broker.port).unwrap_or_default(),
                    rack: broker.rack.map(|rack| rack.to_string()),
                    is_fenced: broker.is_fenced,
                })
                .collect();
            nodes.sort_by_key(|node| node.id);
            let controller = response.controller_id;
            Ok(ClusterDescription {
                cluster_id: response.cluster_id.to_string(),
                controller: (controller >= 0).then_some(BrokerId(controller)),
                nodes,
            })
        })
    }

    /// Returns the API versions that each broker supports, sorted by API key.
    ///
    /// # Errors
    /// The call fails if no broker responds. A broker's entry fails if that broker does not
    /// respond.
    pub fn api_versions(
        &self,
    ) -> impl Future<Output = Result<Each<BrokerId, Vec<ApiVersion>>, ClientError>> {
        self.call(async |call: Call| call.for_each_broker(None, api_versions_of).await)
    }

    /// Unregisters a broker that has been permanently removed from the cluster.
    ///
    /// # Errors
    /// Fails if no broker is reachable or the request is rejected.
    pub fn unregister_broker(
        &self,
        broker: BrokerId,
    ) -> impl Future<Output = Result<(), ClientError>> {
        self.call(async move |call: Call| {
            let build = move |_| {
                message!(UnregisterBrokerRequest {
                    broker_id: broker.0
                })
            };
            let error = |response: &UnregisterBrokerResponse| Some(response.error_code);
            let response = call.mutate(build, error).await?;
            ClientError::check_mutation(response.error_code, response.error_message.as_deref())
        })
    }

    /// Unregisters a stopped controller that is no longer a voter.
    ///
    /// # Errors
    /// Fails if no node is reachable or the request is rejected.
    pub fn unregister_controller(
        &self,
        controller: BrokerId,
    ) -> impl Future<Output = Result<(), ClientError>> {
        self.call(async move |call: Call| {
            let build = move |_| {
                message!(UnregisterControllerRequest {
                    controller_id: controller.0
                })
            };
            let error = |response: &UnregisterControllerResponse| Some(response.error_code);
            let response = call.mutate(build, error).await?;
            ClientError::check_mutation(response.error_code, response.error_message.as_deref())
        })
    }
}

async fn api_versions_of(call: Call, broker: BrokerId) -> Result<Vec<ApiVersion>, ClientError> {
    let response = call
        .send_to_broker(broker, Intent::ReadOnly, api_versions)
        .await?;
    ClientError::check_response(response.error_code, None)?;
    let mut known: Vec<ApiVersion> = response
        .api_keys
        .into_iter()
        .map(|item| ApiVersion {
            api_key: item.api_key,
            name: api_name(item.api_key),
            min: item.min_version,
            max: item.max_version,
            usable: usable(item.api_key, (item.min_version, item.max_version)),
        })
        .collect();
    known.sort();
    Ok(known)
}

/// Returns the highest version that both sides support.
fn usable(api_key: i16, theirs: (i16, i16)) -> Option<i16> {
    let ours = supported_versions(api_key)?;
    let highest = ours.1.min(theirs.1);
    (highest >= ours.0.max(theirs.0)).then_some(highest)
}

/// Builds an ApiVersions request. From version 3 it carries the client's software name and version
/// (KIP-511).
pub(super) fn api_versions(version: i16) -> ApiVersionsRequest {
    match version {
        ..=2 => ApiVersionsRequest::default(),
        _ => message!(ApiVersionsRequest {
            client_software_name: "milena".into(),
            client_software_version: env!("CARGO_PKG_VERSION").into(),
        }),
    }
}
