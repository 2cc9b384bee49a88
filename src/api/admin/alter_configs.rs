//! AlterConfigs, the legacy request that replaces a configuration: omitted keys revert to their
//! defaults.

use super::config_changes::{Options, RequestedConfig, RequestedResource, alter};
use crate::gateway::Gateway;
use crate::request_context::RequestContext;
use milena_wire::message;
use milena_wire::protocol::messages::alter_configs_response::AlterConfigsResourceResponse;
use milena_wire::protocol::messages::{AlterConfigsRequest, AlterConfigsResponse};

/// The operation code applied to every key.
const SET: i8 = 0;

pub(crate) async fn handle(
    gateway: &Gateway,
    request: AlterConfigsRequest,
    _version: i16,
    context: &RequestContext,
) -> AlterConfigsResponse {
    let options = Options {
        replace: true,
        validate_only: request.validate_only,
    };
    let mut identities = Vec::with_capacity(request.resources.len());
    let mut resources = Vec::with_capacity(request.resources.len());
    for resource in request.resources {
        identities.push((resource.resource_type, resource.resource_name.clone()));
        resources.push(RequestedResource {
            resource_type: resource.resource_type,
            name: resource.resource_name,
            configs: resource
                .configs
                .into_iter()
                .map(|config| RequestedConfig {
                    name: config.name,
                    operation: SET,
                    value: config.value,
                })
                .collect(),
        });
    }
    let results = alter(gateway, resources, options, context).await;
    message!(AlterConfigsResponse {
        responses: identities
            .into_iter()
            .zip(results)
            .map(|((resource_type, resource_name), result)| {
                message!(AlterConfigsResourceResponse {
                    error_code: result.code.code(),
                    error_message: result.message,
                    resource_type: resource_type,
                    resource_name: resource_name,
                })
            })
            .collect(),
    })
}
