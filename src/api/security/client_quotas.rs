//! DescribeClientQuotas and AlterClientQuotas (KIP-546; `ClientQuotasImage`,
//! `ClientQuotaControlManager`).

use std::collections::HashSet;
use std::net::IpAddr;

use crate::errors::ApiError;
use crate::gateway::Gateway;
use crate::handler::{REQUEST_TIMEOUT, stored_text};
use crate::request_context::{Operation, RequestContext, Resource, authorize};
use milena_metadata::controller::{QuotaChange, Reply, Request};
use milena_security::{QuotaEntity, QuotaName, QuotaValue};
use milena_wire::message;
use milena_wire::model::ErrorCode;
use milena_wire::protocol::messages::alter_client_quotas_request::{EntityData, EntryData};
use milena_wire::protocol::messages::describe_client_quotas_request::ComponentData;
use milena_wire::protocol::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, DescribeClientQuotasRequest,
    DescribeClientQuotasResponse, StrBytes, alter_client_quotas_response as altered,
    describe_client_quotas_response as described,
};

const USER: &str = "user";
const CLIENT_ID: &str = "client-id";
const IP: &str = "ip";

/// The maximum number of values per request, because they are stored in a single metadata log
/// entry.
const VALUES_MAX: usize = 10_000;

/// Handles DescribeClientQuotas.
pub(crate) async fn describe(
    gateway: &Gateway,
    request: DescribeClientQuotasRequest,
    _version: i16,
    context: &RequestContext,
) -> DescribeClientQuotasResponse {
    let permitted = if authorize(context, Operation::DescribeConfigs, Resource::Cluster) {
        validate_filter(&request.components)
    } else {
        Err(ErrorCode::ClusterAuthorizationFailed.into())
    };
    if let Err(error) = permitted {
        return message!(DescribeClientQuotasResponse {
            error_code: error.code.code(),
            error_message: error.message,
            entries: None,
        });
    }
    let image = gateway.image.load_full();
    let quotas = image.security.quotas.iter();
    let matches = |entity: &QuotaEntity| {
        let is_whole = || parts(entity).count() == request.components.len();
        let components = &request.components;
        components.iter().all(|component| is_met(component, entity))
            && (!request.strict || is_whole())
    };
    let entries = quotas
        .filter(|(entity, _)| matches(entity))
        .map(|(entity, values)| {
            let entity = parts(entity).map(|(kind, name)| {
                message!(described::EntityData {
                    entity_type: kind.into(),
                    entity_name: name_of(name),
                })
            });
            let values = values.iter().map(|(key, value)| {
                message!(described::ValueData {
                    key: key.as_str().into(),
                    value: value.0,
                })
            });
            message!(described::EntryData {
                entity: entity.collect(),
                values: values.collect(),
            })
        });
    message!(DescribeClientQuotasResponse {
        entries: Some(entries.collect())
    })
}

/// Returns the components of an entity, in Kafka's order.
fn parts(entity: &QuotaEntity) -> impl Iterator<Item = (&'static str, &QuotaName)> {
    let parts = [
        (CLIENT_ID, &entity.client_id),
        (IP, &entity.ip),
        (USER, &entity.user),
    ];
    parts
        .into_iter()
        .filter_map(|(kind, name)| Some((kind, name.as_ref()?)))
}

fn name_of(name: &QuotaName) -> Option<StrBytes> {
    match name {
        QuotaName::Named(name) => Some(stored_text(name)),
        QuotaName::Default => None,
    }
}

fn is_met(component: &ComponentData, entity: &QuotaEntity) -> bool {
    let mut parts = parts(entity);
    let Some((kind, name)) = parts.find(|(kind, _)| *kind == &*component.entity_type) else {
        return false;
    };
    match component.match_type {
        0 => {
            Some(name)
                == component
                    .match_
                    .as_deref()
                    .map(|name| named(kind, name))
                    .as_ref()
        }
        1 => *name == QuotaName::Default,
        _ => true,
    }
}

/// Returns the stored form of a name. IP addresses are canonicalized.
fn named(kind: &str, name: &str) -> QuotaName {
    let address = name.parse::<IpAddr>().ok().filter(|_| kind == IP);
    QuotaName::Named(address.map_or_else(
        || name.to_owned(),
        |address| address.to_canonical().to_string(),
    ))
}

/// Validates a filter as Kafka does (`ClientQuotasImage.describe`).
fn validate_filter(components: &[ComponentData]) -> Result<(), ApiError> {
    let invalid = |message: String| Err(ApiError::invalid_request(message));
    for component in components {
        let why = match (component.match_type, &component.match_) {
            (0, Some(_)) | (1 | 2, None) => continue,
            (0, None) => "Request specified MATCH_TYPE_EXACT, but set match string to null.",
            (1, _) => "Request specified MATCH_TYPE_DEFAULT, but also specified a match string.",
            (2, _) => "Request specified MATCH_TYPE_SPECIFIED, but also specified a match string.",
            (other, _) => return invalid(format!("Unknown match type {other}")),
        };
        return invalid(why.to_owned());
    }
    let mut types = HashSet::new();
    for component in components {
        let entity = component.entity_type.as_str();
        match entity {
            USER | CLIENT_ID | IP => {}
            "" => return invalid("Invalid empty entity type.".to_owned()),
            _ => {
                let message = format!("Unsupported entity type {entity}");
                return Err(ApiError::new(ErrorCode::UnsupportedVersion, message));
            }
        }
        if !types.insert(entity) {
            return invalid(format!(
                "Entity type {entity} cannot appear more than once in the filter."
            ));
        }
    }
    if types.contains(IP) && types.len() > 1 {
        return invalid("An ip cannot be combined with a user or client-id.".to_owned());
    }
    Ok(())
}

/// Handles AlterClientQuotas. The changes to each entity are atomic.
pub(crate) async fn alter(
    gateway: &Gateway,
    request: AlterClientQuotasRequest,
    _version: i16,
    context: &RequestContext,
) -> AlterClientQuotasResponse {
    let values: usize = request.entries.iter().map(|entry| entry.ops.len()).sum();
    let refusal = if !authorize(context, Operation::AlterConfigs, Resource::Cluster) {
        Some(ErrorCode::ClusterAuthorizationFailed.into())
    } else if values.max(request.entries.len()) > VALUES_MAX {
        Some(ApiError::new(
            ErrorCode::PolicyViolation,
            format!("A request may change at most {VALUES_MAX} quotas; split it."),
        ))
    } else {
        None
    };
    let mut changes = Vec::new();
    let validate = |entry: &EntryData| match &refusal {
        Some(refusal) => Err(refusal.clone()),
        None => change(entry).map(|change| changes.push(change)),
    };
    let mut validated: Vec<Result<(), ApiError>> = request.entries.iter().map(validate).collect();
    reject_duplicates(&mut validated, &mut changes);
    let mut results = submit(gateway, changes, request.validate_only)
        .await
        .into_iter();
    let entries = request
        .entries
        .into_iter()
        .zip(validated)
        .map(|(entry, validated)| {
            let missing = || ErrorCode::UnknownServerError.into();
            let error = match validated {
                Ok(()) => results.next().unwrap_or_else(missing),
                Err(error) => error,
            };
            let entity = entry.entity.into_iter().map(|part| {
                message!(altered::EntityData {
                    entity_type: part.entity_type,
                    entity_name: part.entity_name,
                })
            });
            message!(altered::EntryData {
                error_code: error.code.code(),
                error_message: error.message,
                entity: entity.collect(),
            })
        });
    message!(AlterClientQuotasResponse {
        entries: entries.collect()
    })
}

/// Rejects all entries of an entity that occurs more than once, because they are ambiguous.
fn reject_duplicates(validated: &mut [Result<(), ApiError>], changes: &mut Vec<QuotaChange>) {
    let repeated = crate::handler::repeated(changes.iter().map(|change| &change.entity));
    if repeated.is_empty() {
        return;
    }
    let good = validated.iter_mut().filter(|validated| validated.is_ok());
    for (validated, change) in good.zip(&*changes) {
        if repeated.contains(&change.entity) {
            let message = "The entity occurs more than once in the request and was not changed.";
            *validated = Err(ApiError::invalid_request(message));
        }
    }
    changes.retain(|change| !repeated.contains(&change.entity));
}

/// Validates an entry and converts it to a change.
fn change(entry: &EntryData) -> Result<QuotaChange, ApiError> {
    let entity = entity(&entry.entity)?;
    let mut values = Vec::with_capacity(entry.ops.len());
    let mut keys = HashSet::new();
    for operation in &entry.ops {
        let key = &*operation.key;
        if !keys.insert(key) {
            return Err(ApiError::invalid_request(format!(
                "Duplicate quota key {key}"
            )));
        }
        let value = if operation.remove {
            None
        } else {
            let validated = entity.judge(key, operation.value);
            validated.map_err(ApiError::invalid_request)?;
            Some(QuotaValue(operation.value))
        };
        values.push((key.to_owned(), value));
    }
    Ok(QuotaChange { entity, values })
}

fn entity(parts: &[EntityData]) -> Result<QuotaEntity, ApiError> {
    let invalid = |message: String| Err(ApiError::invalid_request(message));
    let mut entity = QuotaEntity::default();
    for part in parts {
        let kind = part.entity_type.as_str();
        let place = match kind {
            USER => &mut entity.user,
            CLIENT_ID => &mut entity.client_id,
            IP => &mut entity.ip,
            _ => return invalid(format!("Unhandled client quota entity type: {kind}")),
        };
        *place = Some(match part.entity_name.as_deref() {
            None => QuotaName::Default,
            Some("") => return invalid(format!("Empty {kind} not supported")),
            Some(name) if kind == IP && name.parse::<IpAddr>().is_err() => {
                return invalid(format!("{name} is not a valid IP."));
            }
            Some(name) => named(kind, name),
        });
    }
    match (&entity.ip, entity.user.is_some() || entity.client_id.is_some()) {
        (None, false) => invalid("Invalid empty client quota entity".to_owned()),
        (Some(_), true) => invalid(
            "Invalid quota entity combination, IP entity should not be combined with User or ClientId"
                .to_owned(),
        ),
        _ => Ok(entity),
    }
}

/// Sends the changes to the controller. Returns one result per change, in order.
async fn submit(
    gateway: &Gateway,
    changes: Vec<QuotaChange>,
    validate_only: bool,
) -> Vec<ApiError> {
    let count = changes.len();
    if count == 0 {
        return Vec::new();
    }
    let request = Request::AlterClientQuotas {
        changes,
        validate_only,
    };
    match gateway.controller.send(request, REQUEST_TIMEOUT).await {
        Ok(Reply::AlterClientQuotas(results)) => results.into_iter().map(ApiError::from).collect(),
        Ok(_) => vec![ErrorCode::UnknownServerError.into(); count],
        Err(unavailable) => vec![unavailable.into(); count],
    }
}

#[cfg(test)]
mod tests;
