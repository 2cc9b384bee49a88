//! Quotas of clients.

use std::collections::BTreeMap;

use super::Admin;
use super::asking::Call;
use crate::ClientError;
use milena_security::{QuotaEntity, QuotaName};
use milena_wire::message;
use milena_wire::protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use milena_wire::protocol::messages::describe_client_quotas_request::ComponentData;
use milena_wire::protocol::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, DescribeClientQuotasRequest, StrBytes,
};

const USER: &str = "user";
const CLIENT_ID: &str = "client-id";
const IP: &str = "ip";

/// Which part of an entity a filter is about.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum QuotaFilter {
    /// Users, all of them or one.
    User(Option<QuotaName>),
    /// Client ids, all of them or one.
    ClientId(Option<QuotaName>),
    /// Addresses, all of them or one.
    Ip(Option<QuotaName>),
}

impl Admin {
    /// The quotas of entities that all filters match, by entity and key; with `strict` only of those that have no
    /// other parts.
    ///
    /// # Errors
    /// When no broker answers, or it refuses.
    pub async fn describe_client_quotas(
        &self,
        filters: Vec<QuotaFilter>,
        strict: bool,
    ) -> Result<BTreeMap<QuotaEntity, BTreeMap<String, f64>>, ClientError> {
        self.call(async move |call: Call| {
            let build = move |_| {
                message!(DescribeClientQuotasRequest {
                    components: filters.iter().map(component).collect(),
                    strict: strict,
                })
            };
            let answer = call.ask(build).await?;
            ClientError::of_answer(answer.error_code, answer.error_message.as_deref())?;
            let entries = answer.entries.unwrap_or_default().into_iter();
            let entries = entries.map(|entry| {
                let mut entity = QuotaEntity::default();
                for part in entry.entity {
                    let name = part.entity_name.map(StrBytes::into_string);
                    let name = Some(name.map_or(QuotaName::Default, QuotaName::Named));
                    match &*part.entity_type {
                        USER => entity.user = name,
                        CLIENT_ID => entity.client_id = name,
                        IP => entity.ip = name,
                        // Newer than this client.
                        _ => {}
                    }
                }
                let values = entry.values.into_iter();
                let values = values.map(|value| (value.key.into_string(), value.value));
                (entity, values.collect())
            });
            Ok(entries.collect())
        })
        .await
    }

    /// Sets quotas of an entity, and removes those without a value.
    ///
    /// # Errors
    /// When no broker is reached, or a value cannot be: then none has changed.
    pub async fn alter_client_quotas(
        &self,
        entity: QuotaEntity,
        values: BTreeMap<String, Option<f64>>,
    ) -> Result<(), ClientError> {
        self.call(async move |call: Call| {
            let build = move |_| {
                let parts = [
                    (USER, entity.user),
                    (CLIENT_ID, entity.client_id),
                    (IP, entity.ip),
                ];
                let parts = parts
                    .into_iter()
                    .filter_map(|(kind, name)| Some((kind, name?)));
                let parts = parts.map(|(kind, name)| {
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
            let error = |answer: &AlterClientQuotasResponse| {
                answer.entries.first().map(|one| one.error_code)
            };
            let answer = call.change(build, error).await?;
            let told = answer.entries.iter();
            let mut told = told
                .map(|one| ClientError::of_change(one.error_code, one.error_message.as_deref()));
            told.find(Result::is_err).unwrap_or(Ok(()))
        })
        .await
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
