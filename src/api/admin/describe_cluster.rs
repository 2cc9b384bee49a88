//! DescribeCluster: returns the cluster id, a controller id and the brokers (KIP-700).

use crate::cluster_view::ClusterView;
use crate::gateway::Gateway;
use crate::request_context::{OPERATIONS_OMITTED, RequestContext, Resource, authorized_operations};
use milena_metadata::{BrokerImage, Endpoint};
use milena_quorum::raft::QuorumDescription;
use milena_wire::message;
use milena_wire::model::{BrokerId, ErrorCode};
use milena_wire::protocol::messages::describe_cluster_response::DescribeClusterBroker;
use milena_wire::protocol::messages::{DescribeClusterRequest, DescribeClusterResponse, StrBytes};

/// The endpoint types (KIP-919).
const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;

pub(crate) async fn handle(
    gateway: &Gateway,
    request: DescribeClusterRequest,
    _version: i16,
    context: &RequestContext,
) -> DescribeClusterResponse {
    match request.endpoint_type {
        BROKERS => {}
        CONTROLLERS => {
            return refuse(
                ErrorCode::MismatchedEndpointType,
                "The request was sent to an endpoint of type BROKER, but we wanted an endpoint of type CONTROLLER".into(),
            );
        }
        other => {
            return refuse(
                ErrorCode::UnsupportedEndpointType,
                format!("Unsupported endpoint type {other}"),
            );
        }
    }
    let image = gateway.image.load();
    let view = ClusterView::new(&image, &context.connection.listener);
    let mut brokers: Vec<DescribeClusterBroker> = view.brokers().map(describe).collect();
    if request.include_fenced_brokers {
        brokers.extend(view.fenced_brokers().map(describe));
        brokers.sort_by_key(|broker| broker.broker_id);
    }
    message!(DescribeClusterResponse {
        endpoint_type: BROKERS,
        cluster_id: gateway.config.cluster_id.as_str().into(),
        controller_id: view.controller(gateway.config.broker_id),
        brokers: brokers,
        cluster_authorized_operations: if request.include_cluster_authorized_operations {
            authorized_operations(context, Resource::Cluster)
        } else {
            OPERATIONS_OMITTED
        },
    })
}

/// The response on a controller listener: the members of the quorum that have such a listener, and
/// their leader.
pub(crate) fn controllers(
    request: &DescribeClusterRequest,
    cluster_id: &str,
    status: &QuorumDescription,
) -> DescribeClusterResponse {
    if request.endpoint_type != CONTROLLERS {
        return refuse(
            ErrorCode::MismatchedEndpointType,
            "The request was sent to an endpoint of type CONTROLLER, but we wanted an endpoint of type BROKER".into(),
        );
    }
    let controller = |id: &BrokerId| {
        let (host, port) = status.address(*id)?;
        Some(message!(DescribeClusterBroker {
            broker_id: id.0,
            host: host.into(),
            port: i32::from(port),
        }))
    };
    message!(DescribeClusterResponse {
        endpoint_type: CONTROLLERS,
        cluster_id: cluster_id.into(),
        controller_id: status.leader.unwrap_or(BrokerId::NONE).0,
        brokers: status.addresses.keys().filter_map(controller).collect(),
        cluster_authorized_operations: OPERATIONS_OMITTED,
    })
}

fn describe(
    (broker, endpoint): (&std::sync::Arc<BrokerImage>, &Endpoint),
) -> DescribeClusterBroker {
    message!(DescribeClusterBroker {
        broker_id: broker.id.0,
        host: endpoint.host.as_str().into(),
        port: i32::from(endpoint.port),
        rack: broker.rack.as_deref().map(StrBytes::from),
        is_fenced: broker.fenced,
    })
}

/// The response on a controller listener to an unauthorized client.
pub(crate) fn refused() -> DescribeClusterResponse {
    let error = ErrorCode::ClusterAuthorizationFailed;
    refuse(error, error.message().to_owned())
}

fn refuse(code: ErrorCode, message: String) -> DescribeClusterResponse {
    message!(DescribeClusterResponse {
        error_code: code.code(),
        error_message: Some(message.into()),
        controller_id: BrokerId::NONE.0,
        cluster_authorized_operations: OPERATIONS_OMITTED,
    })
}
