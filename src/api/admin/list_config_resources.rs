//! ListConfigResources: which resources have, or can have, configurations (KIP-714, KIP-1142).
//!
//! Version 0 lists only client metrics subscriptions. Later versions list the requested types.

use std::collections::BTreeSet;

use super::config_resource::ResourceType;
use crate::gateway::Gateway;
use crate::handler::stored_text;
use crate::request_context::{Operation, RequestContext, Resource, authorize};
use milena_metadata::{Image, ResourceKind};
use milena_wire::CollectTree as _;
use milena_wire::message;
use milena_wire::model::ErrorCode;
use milena_wire::protocol::messages::list_config_resources_response::ConfigResource;
use milena_wire::protocol::messages::{
    ListConfigResourcesRequest, ListConfigResourcesResponse, StrBytes,
};

/// The first version with resource types.
const FIRST_WITH_TYPES: i16 = 1;

pub(crate) async fn handle(
    gateway: &Gateway,
    request: ListConfigResourcesRequest,
    version: i16,
    context: &RequestContext,
) -> ListConfigResourcesResponse {
    let refuse = |code: ErrorCode| {
        message!(ListConfigResourcesResponse {
            error_code: code.code()
        })
    };
    if !authorize(context, Operation::DescribeConfigs, Resource::Cluster) {
        return refuse(ErrorCode::ClusterAuthorizationFailed);
    }
    let requested: Vec<Option<ResourceType>> = match request.resource_types {
        _ if version < FIRST_WITH_TYPES => vec![Some(ResourceType::ClientMetrics)],
        types if types.is_empty() => ResourceType::ALL.map(Some).to_vec(),
        types => types.into_iter().map(ResourceType::parse).collect(),
    };
    let Some(requested) = requested.into_iter().collect::<Option<Vec<_>>>() else {
        return refuse(ErrorCode::UnsupportedVersion);
    };
    let image = gateway.image.load();
    let listed = ResourceType::ALL
        .into_iter()
        .filter(|kind| requested.contains(kind))
        .flat_map(|kind| {
            names(&image, kind)
                .into_iter()
                .map(move |name| (kind, name))
        });
    message!(ListConfigResourcesResponse {
        config_resources: listed
            .map(|(kind, name)| {
                let mut resource = message!(ConfigResource {
                    resource_name: name
                });
                if version >= FIRST_WITH_TYPES {
                    resource.resource_type = kind.wire();
                }
                resource
            })
            .collect(),
    })
}

/// Returns the sorted names of the resources of one type.
fn names(image: &Image, kind: ResourceType) -> BTreeSet<StrBytes> {
    let configured = |kind: ResourceKind| -> BTreeSet<StrBytes> {
        image
            .configs
            .keys()
            .filter(|resource| resource.kind == kind)
            .map(|resource| stored_text(&resource.name))
            .collect_tree()
    };
    match kind {
        ResourceType::Topic => image
            .topic_ids
            .keys()
            .map(|name| (&**name).into())
            .collect_tree(),
        ResourceType::Broker | ResourceType::BrokerLogger => image
            .brokers
            .keys()
            .map(|id| id.to_string().into())
            .collect_tree(),
        ResourceType::ClientMetrics => configured(ResourceKind::ClientMetrics),
        ResourceType::Group => configured(ResourceKind::Group),
    }
}
