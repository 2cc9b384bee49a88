//! The events of the requests that change ACLs, credentials, quotas and delegation tokens.
//!
//! Invariant: no event has a salt, a salted password or the HMAC of a token.

use std::collections::HashMap;

use serde_json::{Value, json};

use super::{Answer, Audited, CLUSTER, Recorder, answer, resource_name};
use milena_security::{AclOperation, Permission, ResourceType};
use milena_wire::protocol::messages::*;

/// Returns the resource and the details of an ACL. Two messages have its fields.
macro_rules! acl {
    ($it:expr, $pattern:ident) => {{
        let resource = ResourceType::of_code($it.resource_type).map(|it| resource_name(it, &$it.resource_name));
        let details = json!({
            "pattern": if $it.$pattern == PREFIXED { "prefixed" } else { "literal" },
            "permission": Permission::of_code($it.permission_type).map(|it| format!("{it:?}")),
            "principal": &*$it.principal,
            "operation": AclOperation::of_code($it.operation).map(|it| format!("{it:?}")),
            "host": &*$it.host,
        });
        (resource.unwrap_or_default(), details)
    }};
}

/// The wire code of that pattern type.
const PREFIXED: i8 = 4;

impl Audited for CreateAclsRequest {
    fn describe(&self, response: &CreateAclsResponse, to: &mut Recorder<'_>) {
        for (index, creation) in self.creations.iter().enumerate() {
            let (resource, details) = acl!(creation, resource_pattern_type);
            to.add(
                resource,
                details,
                response
                    .results
                    .get(index)
                    .map(|it| answer(it.error_code, &it.error_message)),
            );
        }
    }
}

impl Audited for DeleteAclsRequest {
    /// Records each deleted ACL, or else the filter.
    fn describe(&self, response: &DeleteAclsResponse, to: &mut Recorder<'_>) {
        for (index, filter) in self.filters.iter().enumerate() {
            let result = response.filter_results.get(index);
            let deleted = result.map_or(&[][..], |it| &it.matching_acls);
            for it in deleted {
                let (resource, details) = acl!(it, pattern_type);
                to.add(
                    resource,
                    details,
                    Some(answer(it.error_code, &it.error_message)),
                );
            }
            if deleted.is_empty() {
                let filter = json!({
                    "resource": ResourceType::of_code(filter.resource_type_filter).map(|it| format!("{it:?}")),
                    "name": filter.resource_name_filter.as_deref(),
                    "principal": filter.principal_filter.as_deref(),
                    "host": filter.host_filter.as_deref(),
                });
                to.add(
                    CLUSTER,
                    json!({ "filter": filter }),
                    result.map(|it| answer(it.error_code, &it.error_message)),
                );
            }
        }
    }
}

impl Audited for AlterUserScramCredentialsRequest {
    fn describe(&self, response: &AlterUserScramCredentialsResponse, to: &mut Recorder<'_>) {
        let answers: HashMap<_, _> = response
            .results
            .iter()
            .map(|it| (&it.user, answer(it.error_code, &it.error_message)))
            .collect();
        let deleted = self
            .deletions
            .iter()
            .map(|it| (&it.name, it.mechanism, "deleted"));
        let set = self
            .upsertions
            .iter()
            .map(|it| (&it.name, it.mechanism, "set"));
        for (user, mechanism, change) in deleted.chain(set) {
            let mechanism = match mechanism {
                1 => "SCRAM-SHA-256",
                2 => "SCRAM-SHA-512",
                _ => "unknown",
            };
            to.add(
                format!("User:{user}"),
                json!({ "mechanism": mechanism, "password": change }),
                answers.get(user).copied(),
            );
        }
    }
}

impl Audited for AlterClientQuotasRequest {
    fn describe(&self, response: &AlterClientQuotasResponse, to: &mut Recorder<'_>) {
        to.event.validate_only = self.validate_only;
        // The two messages have distinct types for an entity.
        macro_rules! entity {
            ($entry:expr) => {{
                let parts = $entry.entity.iter().map(|it| {
                    format!(
                        "{}={}",
                        it.entity_type,
                        it.entity_name.as_deref().unwrap_or("<default>")
                    )
                });
                let mut parts = Vec::from_iter(parts);
                parts.sort();
                format!("Quota:{}", parts.join(","))
            }};
        }
        let answers: HashMap<_, _> = response
            .entries
            .iter()
            .map(|it| (entity!(it), answer(it.error_code, &it.error_message)))
            .collect();
        for entry in &self.entries {
            let resource = entity!(entry);
            let answer = answers.get(&resource).copied();
            let quotas = entry.ops.iter().map(|it| {
                (
                    it.key.to_string(),
                    json!((!it.remove).then_some(it.value)),
                    answer,
                )
            });
            to.add_elements(&resource, &json!({}), "quotas", quotas);
        }
    }
}

impl Audited for CreateDelegationTokenRequest {
    fn describe(&self, response: &CreateDelegationTokenResponse, to: &mut Recorder<'_>) {
        let owner = format!("{}:{}", response.principal_type, response.principal_name);
        let details = json!({ "owner": owner, "expiresMs": response.expiry_timestamp_ms });
        to.add(
            format!("DelegationToken:{}", response.token_id),
            details,
            Some((response.error_code, None)),
        );
    }
}

/// Adds a new expiry time of the token with this HMAC.
fn add_expiry(to: &mut Recorder<'_>, hmac: &[u8], expires_ms: i64, answer: Answer<'_>) {
    // The search is as costly as the request itself, which a denied client must not cause.
    let before = to.before.as_ref().filter(|_| expires_ms > 0);
    let token = before.and_then(|(image, config)| {
        let secret = &config.tokens.as_ref()?.secret;
        image
            .security
            .tokens
            .keys()
            .find(|id| secret.is_hmac_of(id, hmac))
    });
    let resource = format!("DelegationToken:{}", token.map_or("", String::as_str));
    let details = token.map_or(Value::Null, |_| json!({ "expiresMs": expires_ms }));
    to.add(resource, details, answer);
}

impl Audited for RenewDelegationTokenRequest {
    fn describe(&self, response: &RenewDelegationTokenResponse, to: &mut Recorder<'_>) {
        add_expiry(
            to,
            &self.hmac,
            response.expiry_timestamp_ms,
            Some((response.error_code, None)),
        );
    }
}

impl Audited for ExpireDelegationTokenRequest {
    fn describe(&self, response: &ExpireDelegationTokenResponse, to: &mut Recorder<'_>) {
        add_expiry(
            to,
            &self.hmac,
            response.expiry_timestamp_ms,
            Some((response.error_code, None)),
        );
    }
}
