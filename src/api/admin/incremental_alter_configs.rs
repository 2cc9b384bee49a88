//! IncrementalAlterConfigs: sets, deletes, appends to and subtracts from single keys (KIP-339).

use super::config_changes::{Options, RequestedConfig, RequestedResource, alter};
use crate::gateway::Gateway;
use crate::request_context::RequestContext;
use milena_wire::message;
use milena_wire::protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use milena_wire::protocol::messages::{
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};

pub(crate) async fn handle(
    gateway: &Gateway,
    request: IncrementalAlterConfigsRequest,
    _version: i16,
    context: &RequestContext,
) -> IncrementalAlterConfigsResponse {
    let options = Options {
        replace: false,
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
                    operation: config.config_operation,
                    value: config.value,
                })
                .collect(),
        });
    }
    let results = alter(gateway, resources, options, context).await;
    message!(IncrementalAlterConfigsResponse {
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

#[cfg(test)]
#[path = "config_changes_tests.rs"]
mod tests;
