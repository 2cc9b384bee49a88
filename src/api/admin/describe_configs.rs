//! DescribeConfigs: returns the values of a resource's keys with their sources and documentation.
//!
//! Follows Kafka's `ConfigHelper`, including its quirks: a broker key that is set only through an
//! alias (`log.retention.hours` for `log.retention.ms`) is shown as a default, without synonyms.

mod resource;

use std::collections::HashSet;

use self::resource::{Described, describe_resource};
use crate::gateway::Gateway;
use crate::handler::stored_text;
use crate::request_context::RequestContext;
use milena_net::in_turns;
use milena_security::redaction::redact_url;
use milena_wire::message;
use milena_wire::model::ErrorCode;
use milena_wire::protocol::messages::describe_configs_request::DescribeConfigsResource;
use milena_wire::protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use milena_wire::protocol::messages::{DescribeConfigsRequest, DescribeConfigsResponse, StrBytes};

/// The first version with types and documentation (KIP-569).
const FIRST_WITH_TYPES: i16 = 3;

/// The approximate memory limit of one response. A resource takes a few hundred bytes in the
/// request but tens of thousands in the response, and a request may repeat it without limit. The
/// limit fits all keys of 5,000 topics with synonyms.
const DESCRIBED_BYTES_MAX: usize = 128 * 1024 * 1024;
/// The error message for the resources beyond that limit.
const TOO_MUCH: &str =
    "The response would be too large; request fewer resources, or only some of their keys.";
/// The estimated size of an entry or synonym, excluding its strings.
const ENTRY_BYTES: usize = 256;

/// The optional parts of the response.
#[derive(Clone, Copy)]
struct Options {
    synonyms: bool,
    types: bool,
    documentation: bool,
}

pub(crate) async fn handle(
    gateway: &Gateway,
    request: DescribeConfigsRequest,
    version: i16,
    context: &RequestContext,
) -> DescribeConfigsResponse {
    let types = version >= FIRST_WITH_TYPES;
    let options = Options {
        synonyms: request.include_synonyms,
        types,
        documentation: types && request.include_documentation,
    };
    let mut bytes = 0usize;
    let results = request.resources.into_iter().map(|resource| {
        if bytes > DESCRIBED_BYTES_MAX.min(gateway.data.limits.buffer_bytes_max) {
            return too_much(resource);
        }
        let result = describe(gateway, resource, options, context);
        bytes = bytes.saturating_add(result.configs.iter().map(weight).sum());
        result
    });
    message!(DescribeConfigsResponse {
        results: in_turns(results).await,
    })
}

fn too_much(resource: DescribeConfigsResource) -> DescribeConfigsResult {
    message!(DescribeConfigsResult {
        resource_type: resource.resource_type,
        resource_name: resource.resource_name,
        error_code: ErrorCode::PolicyViolation.code(),
        error_message: Some(TOO_MUCH.into()),
    })
}

/// Estimates the memory of an entry.
fn weight(entry: &DescribeConfigsResourceResult) -> usize {
    let text = |value: &Option<StrBytes>| value.as_ref().map_or(0, |value| value.len());
    let synonyms = entry
        .synonyms
        .iter()
        .map(|synonym| ENTRY_BYTES + synonym.name.len() + text(&synonym.value));
    let own = entry.name.len() + text(&entry.value) + text(&entry.documentation);
    ENTRY_BYTES + own + synonyms.sum::<usize>()
}

fn describe(
    gateway: &Gateway,
    resource: DescribeConfigsResource,
    options: Options,
    context: &RequestContext,
) -> DescribeConfigsResult {
    let requested: Option<HashSet<StrBytes>> = resource
        .configuration_keys
        .filter(|keys| !keys.is_empty())
        .map(|keys| keys.into_iter().collect());
    let is_requested = |entry: &Described| {
        let name = || StrBytes::from(entry.name.as_str());
        requested
            .as_ref()
            .is_none_or(|requested| requested.contains(&name()))
    };
    let described = describe_resource(
        gateway,
        resource.resource_type,
        &resource.resource_name,
        context,
    );
    let mut result = message!(DescribeConfigsResult {
        resource_type: resource.resource_type,
        resource_name: resource.resource_name,
        error_message: Some("".into()),
    });
    match described {
        Ok(entries) => {
            result.configs = entries
                .into_iter()
                .filter(is_requested)
                .map(|entry| show(entry, options))
                .collect();
        }
        Err(error) => {
            result.error_code = error.code.code();
            result.error_message = error.message.or_else(|| default_message(error.code));
        }
    }
    result
}

/// Returns the message for an error code. As in Kafka, it is empty for an unknown topic.
fn default_message(code: ErrorCode) -> Option<StrBytes> {
    Some(match code {
        ErrorCode::UnknownTopicOrPartition => "".into(),
        code => code.message().into(),
    })
}

fn show(entry: Described, options: Options) -> DescribeConfigsResourceResult {
    let shown = |value: Option<String>| {
        let value = value.filter(|_| !entry.sensitive)?;
        let is_url = entry.name.ends_with(".url");
        Some(StrBytes::from(if is_url {
            redact_url(&value)
        } else {
            value
        }))
    };
    let synonyms = entry.synonyms.into_iter().filter(|_| options.synonyms);
    let mut result = message!(DescribeConfigsResourceResult {
        name: stored_text(&entry.name),
        read_only: entry.read_only,
        config_source: entry.source,
        is_sensitive: entry.sensitive,
        synonyms: synonyms
            .map(|synonym| {
                message!(DescribeConfigsSynonym {
                    name: stored_text(&synonym.name),
                    value: shown(Some(synonym.value)),
                    source: synonym.source.wire(),
                })
            })
            .collect(),
    });
    result.value = shown(entry.value);
    result.documentation = None;
    if options.types {
        result.config_type = entry.config_type;
    }
    if options.documentation {
        result.documentation = Some(entry.documentation.into());
    }
    result
}

#[cfg(test)]
mod tests;
