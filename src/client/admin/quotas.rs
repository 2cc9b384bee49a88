//! Admin operations on client quotas.

use std::collections::BTreeMap;

use super::Admin;
use super::call::Call;
use crate::ClientError;
use milena_security::{QuotaEntity, QuotaName};
use milena_wire::CollectTree as _;
use milena_wire::message;
use milena_wire::protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use milena_wire::protocol::messages::describe_client_quotas_request::ComponentData;
use milena_wire::protocol::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, DescribeClientQuotasRequest, StrBytes,
};

const USER: &str = "user";
const CLIENT_ID: &str = "client-id";
const IP: &str = "ip";

/// Matches one component of a quota entity. `None` matches any name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum QuotaFilter {
    /// Matches the user component.
    User(Option<QuotaName>),
    /// Matches the client id component.
    ClientId(Option<QuotaName>),
    /// Matches the IP address component.
    Ip(Option<QuotaName>),
}

impl Admin {
    /// Returns the quotas of the entities that match all `filters`. With `strict`, entities that
    /// have components not named by a filter are excluded.
    ///
    /// # Errors
    /// Fails if no broker responds or the request is rejected.
    pub fn describe_client_quotas(
        &self,
        filters: Vec<QuotaFilter>,
        strict: bool,
    ) -> impl Future<Output = Result<BTreeMap<QuotaEntity, BTreeMap<String, f64>>, ClientError>>
    {
        self.call(async move |call: Call| {
            let build = move |_| {
                message!(DescribeClientQuotasRequest {
                    components: filters.iter().map(component).collect(),
                    strict: strict,
                })
            };
            let response = call.query(build).await?;
            ClientError::check_response(response.error_code, response.error_message.as_deref())?;
            let entries = response
                .entries
                .unwrap_or_default()
                .into_iter()
                .map(|entry| {
                    let mut entity = QuotaEntity::default();
                    for part in entry.entity {
                        let name = part.entity_name.map(StrBytes::into_string);
                        let name = Some(name.map_or(QuotaName::Default, QuotaName::Named));
                        match &*part.entity_type {
                            USER => entity.user = name,
                            CLIENT_ID => entity.client_id = name,
                            IP => entity.ip = name,
                            // Ignore entity types that this client does not know.
                            _ => {}
                        }
                    }
                    let values = entry
                        .values
                        .into_iter()
                        .map(|value| (value.key.into_string(), value.value));
                    (entity, values.collect_tree())
                });
            Ok(entries.collect_tree())
        })
    }

    /// Sets the quotas of an entity. A value of `None` removes that quota.
    ///
    /// # Errors
    /// Fails if no broker is reachable, or if a value is invalid, in which case no quota is
    /// changed.
    pub fn alter_client_quotas(
        &self,
        entity: QuotaEntity,
        values: BTreeMap<String, Option<f64>>,
    ) -> impl Future<Output = Result<(), ClientError>> {
        self.call(async move |call: Call| {
            let build = move |_| {
                let parts = [
                    (USER, entity.user),
                    (CLIENT_ID, entity.client_id),
                    (IP, entity.ip),
                ];
                let parts = parts
                    .into_iter()
                    .filter_map(|(kind, name)| Some((kind, name?)))
                    .map(|(kind, name)| {
                        message!(EntityData {
                            entity_type: kind.into(),
                            entity_name: wire(&name),
                        })
                    });
                let operations = values.into_iter().map(|(key, value)| {
                    message!(OpData {
                        key: key.into(),
                        value: value.unwrap_or_default(),
                        remove: value.is_none(),
                    })
                });
                let entry = message!(EntryData {
                    entity: parts.collect(),
                    ops: operations.collect(),
                });
                message!(AlterClientQuotasRequest {
                    entries: vec![entry]
                })
            };
            let error = |response: &AlterClientQuotasResponse| {
                response.entries.first().map(|item| item.error_code)
            };
            let response = call.mutate(build, error).await?;
            response.entries.iter().try_for_each(|entry| {
                ClientError::check_mutation(entry.error_code, entry.error_message.as_deref())
            })
        })
    }
}

fn wire(name: &QuotaName) -> Option<StrBytes> {
    match name {
        QuotaName::Named(name) => Some(name.as_str().into()),
        QuotaName::Default => None,
    }
}

fn component(filter: &QuotaFilter) -> ComponentData {
    let (kind, name) = match filter {
        QuotaFilter::User(name) => (USER, name),
        QuotaFilter::ClientId(name) => (CLIENT_ID, name),
        QuotaFilter::Ip(name) => (IP, name),
    };
    message!(ComponentData {
        entity_type: kind.into(),
        match_type: match name {
            Some(QuotaName::Named(_)) => 0,
            Some(QuotaName::Default) => 1,
            None => 2,
        },
        match_: name.as_ref().and_then(wire),
    })
}
