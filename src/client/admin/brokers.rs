//! The brokers of a cluster: who is there, what each of them can do, and forgetting one that is gone.

use std::time::Duration;

use super::asking::{Call, Intent};
use super::{Admin, Each};
use crate::{ClientError, cluster};
use milena_wire::message;
use milena_wire::model::BrokerId;
use milena_wire::protocol::messages::{
    ApiVersionsRequest, DescribeClusterRequest, UnregisterBrokerRequest, UnregisterBrokerResponse,
};
use milena_wire::protocol::{api_name, supported_versions};

/// A broker, and where it listens.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Node {
    /// `node.id`.
    pub id: BrokerId,
    /// The host that clients connect to; empty if it is not known.
    pub host: String,
    /// Its port.
    pub port: u16,
    /// `broker.rack`, if it has one.
    pub rack: Option<String>,
    /// Whether it leads nothing for now, because it is starting, stopping or silent.
    pub is_fenced: bool,
}

impl Node {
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

/// A cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClusterDescription {
    /// Its id.
    pub cluster_id: String,
    /// A broker that takes administrative requests.
    pub controller: Option<BrokerId>,
    /// Its brokers, in order of their ids.
    pub nodes: Vec<Node>,
}

/// A request that a broker knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ApiVersion {
    /// Its number.
    pub api_key: i16,
    /// Its name, as Kafka has it; `None` for one that is not known here.
    pub name: Option<&'static str>,
    /// The lowest version.
    pub min: i16,
    /// The highest.
    pub max: i16,
    /// The highest that is known here as well, if there is one.
    pub usable: Option<i16>,
}

impl Admin {
    /// Waits until a broker answers, and learns who the others are.
    ///
    /// # Errors
    /// [`ClientError::Unreachable`] when none does within this time: it says who was asked.
    pub async fn connect(&self, within: Duration) -> Result<(), ClientError> {
        self.call(async move |call: Call| call.within(within).brokers().await.map(|_| ()))
            .await
    }

    /// The cluster's id and its brokers; with those that are fenced, if they are asked for.
    ///
    /// # Errors
    /// When no broker answers, or it refuses.
    pub async fn describe_cluster(
        &self,
        include_fenced_brokers: bool,
    ) -> Result<ClusterDescription, ClientError> {
        self.call(async move |call: Call| {
            let build = move |_| {
                message!(DescribeClusterRequest {
                    include_fenced_brokers: include_fenced_brokers
                })
            };
            let answer = call.ask(build).await?;
            ClientError::of_answer(answer.error_code, answer.error_message.as_deref())?;
            let nodes = answer.brokers.into_iter().map(|broker| Node {
                id: BrokerId(broker.broker_id),
                host: broker.host.to_string(),
                port: u16::try_from(broker.port).unwrap_or_default(),
                rack: broker.rack.map(|rack| rack.to_string()),
                is_fenced: broker.is_fenced,
            });
            let mut nodes: Vec<Node> = nodes.collect();
            nodes.sort_by_key(|node| node.id);
            let controller = answer.controller_id;
            Ok(ClusterDescription {
                cluster_id: answer.cluster_id.to_string(),
                controller: (controller >= 0).then_some(BrokerId(controller)),
                nodes,
            })
        })
        .await
    }

    /// The requests that each broker knows, in order of their numbers.
    ///
    /// # Errors
    /// When no broker answers; of a broker, when that one does not.
    pub async fn api_versions(&self) -> Result<Each<BrokerId, Vec<ApiVersion>>, ClientError> {
        self.call(async |call: Call| call.ask_brokers(None, known_by).await)
            .await
    }

    /// Has the cluster forget a broker that will not come back.
    ///
    /// # Errors
    /// When no broker is reached, or the cluster refuses.
    pub async fn unregister_broker(&self, broker: BrokerId) -> Result<(), ClientError> {
        self.call(async move |call: Call| {
            let build = move |_| {
                message!(UnregisterBrokerRequest {
                    broker_id: broker.0
                })
            };
            let error = |answer: &UnregisterBrokerResponse| Some(answer.error_code);
            let answer = call.change(build, error).await?;
            ClientError::of_change(answer.error_code, answer.error_message.as_deref())
        })
        .await
    }
}

async fn known_by(call: Call, broker: BrokerId) -> Result<Vec<ApiVersion>, ClientError> {
    let answer = call.ask_broker(broker, Intent::Ask, api_versions).await?;
    ClientError::of_answer(answer.error_code, None)?;
    let known = answer.api_keys.into_iter().map(|one| ApiVersion {
        api_key: one.api_key,
        name: api_name(one.api_key),
        min: one.min_version,
        max: one.max_version,
        usable: usable(one.api_key, (one.min_version, one.max_version)),
    });
    let mut known: Vec<ApiVersion> = known.collect();
    known.sort();
    Ok(known)
}

/// The highest version that both ends know.
fn usable(api_key: i16, theirs: (i16, i16)) -> Option<i16> {
    let ours = supported_versions(api_key)?;
    let highest = ours.1.min(theirs.1);
    (highest >= ours.0.max(theirs.0)).then_some(highest)
}

/// Asks what a broker can do. It wants to know who asks (KIP-511).
pub(super) fn api_versions(version: i16) -> ApiVersionsRequest {
    match version {
        ..=2 => ApiVersionsRequest::default(),
        _ => message!(ApiVersionsRequest {
            client_software_name: "milena".into(),
            client_software_version: env!("CARGO_PKG_VERSION").into(),
        }),
    }
}
