//! AlterConfigs and IncrementalAlterConfigs.
//!
//! The legacy request replaces a configuration, so omitted keys revert to their defaults. The
//! incremental one sets, deletes, appends to and subtracts from single keys (KIP-339).

use super::config_changes::{Options, RequestedConfig, RequestedResource, alter};
use crate::gateway::Gateway;
use crate::request_context::RequestContext;
use milena_wire::message;
use milena_wire::protocol::messages::{
    AlterConfigsRequest, AlterConfigsResponse, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse, alter_configs_response, incremental_alter_configs_response,
};

/// The operation code that the legacy request applies to every key.
const SET: i8 = 0;

/// Defines a handler. The messages of the two requests have the same fields but no common trait.
macro_rules! handler {
    (
        fn $name:ident($request:ty) -> $response:ty,
        result: $result:ty,
        replace: $replace:expr,
        operation: |$config:pat_param| $operation:expr,
    ) => {
        pub(crate) async fn $name(
            gateway: &Gateway,
            request: $request,
            _version: i16,
            context: &RequestContext,
        ) -> $response {
            let options = Options {
                replace: $replace,
                validate_only: request.validate_only,
            };
            let resources = request.resources.iter().map(|resource| {
                let configs = resource.configs.iter().map(|config| {
                    let $config = config;
                    RequestedConfig {
                        name: config.name.clone(),
                        operation: $operation,
                        value: config.value.clone(),
                    }
                });
                RequestedResource {
                    resource_type: resource.resource_type,
                    name: resource.resource_name.clone(),
                    configs: configs.collect(),
                }
            });
            let results = alter(gateway, resources.collect(), options, context).await;
            let responses = request.resources.into_iter().zip(results);
            let responses = responses.map(|(resource, result)| {
                message!($result {
                    error_code: result.code.code(),
                    error_message: result.message,
                    resource_type: resource.resource_type,
                    resource_name: resource.resource_name,
                })
            });
            message!($response {
                responses: responses.collect()
            })
        }
    };
}

handler! {
    fn handle(AlterConfigsRequest) -> AlterConfigsResponse,
    result: alter_configs_response::AlterConfigsResourceResponse,
    replace: true,
    operation: |_| SET,
}

handler! {
    fn handle_incremental(IncrementalAlterConfigsRequest) -> IncrementalAlterConfigsResponse,
    result: incremental_alter_configs_response::AlterConfigsResourceResponse,
    replace: false,
    operation: |config| config.config_operation,
}

#[cfg(test)]
mod tests;
