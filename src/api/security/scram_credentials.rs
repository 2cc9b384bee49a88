//! DescribeUserScramCredentials and AlterUserScramCredentials (KIP-554).
//!
//! Clients salt and hash passwords themselves, so the broker never sees them. Kafka 4.4 rejects a
//! request that changes both mechanisms of a user, although its own tool sends such requests.
//! Milena allows one change per user and mechanism.

use std::collections::{BTreeMap, BTreeSet};

use crate::errors::ApiError;
use crate::gateway::Gateway;
use crate::handler::{REQUEST_TIMEOUT, repeated, stored_text};
use crate::request_context::{Operation, RequestContext, Resource, authorize};
use milena_metadata::controller::{Reply, Request, ScramChange};
use milena_security::sasl::{ITERATIONS_MAX, ITERATIONS_MIN};
use milena_security::{ScramCredential, ScramMechanism};
use milena_wire::CollectTree as _;
use milena_wire::message;
use milena_wire::model::ErrorCode;
use milena_wire::protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use milena_wire::protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use milena_wire::protocol::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use milena_wire::protocol::messages::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
};

/// Returns the mechanisms and iteration counts of users.
pub(crate) async fn describe(
    gateway: &Gateway,
    request: DescribeUserScramCredentialsRequest,
    _version: i16,
    context: &RequestContext,
) -> DescribeUserScramCredentialsResponse {
    if !authorize(context, Operation::Describe, Resource::Cluster) {
        return message!(DescribeUserScramCredentialsResponse {
            error_code: ErrorCode::ClusterAuthorizationFailed.code(),
        });
    }
    let image = gateway.image.load();
    let known = &image.security.scram;
    let requested = request.users.unwrap_or_default();
    let repeated = repeated(requested.iter().map(|user| &user.name));
    let repeated: BTreeSet<&str> = repeated.iter().map(|user| &**user).collect_tree();
    let users: BTreeSet<&str> = if requested.is_empty() {
        known.keys().map(|(user, _)| &**user).collect_tree()
    } else {
        requested.iter().map(|user| &*user.name).collect_tree()
    };
    let results = users.into_iter().map(|user| {
        let credential = |mechanism: ScramMechanism| {
            let credential = known.get(&(user.to_owned(), mechanism))?;
            Some(message!(CredentialInfo {
                mechanism: mechanism as i8,
                iterations: credential.iterations,
            }))
        };
        let found: Vec<_> = ScramMechanism::ALL
            .into_iter()
            .filter_map(credential)
            .collect();
        let error = if repeated.contains(user) {
            ApiError::new(
                ErrorCode::DuplicateResource,
                format!("User {user} occurs more than once in the request"),
            )
        } else if found.is_empty() {
            ApiError::new(
                ErrorCode::ResourceNotFound,
                format!("User {user} has no SCRAM credentials"),
            )
        } else {
            ApiError::NONE
        };
        message!(DescribeUserScramCredentialsResult {
            user: stored_text(user),
            credential_infos: match error.code {
                ErrorCode::None => found,
                _ => Vec::new(),
            },
            error_code: error.code.code(),
            error_message: error.message,
        })
    });
    message!(DescribeUserScramCredentialsResponse {
        results: results.collect()
    })
}

/// For each user, the validated changes or the error that rejects all of them.
type Users = BTreeMap<String, Result<Vec<ScramChange>, ApiError>>;

/// Sets and deletes credentials.
pub(crate) async fn alter(
    gateway: &Gateway,
    request: AlterUserScramCredentialsRequest,
    _version: i16,
    context: &RequestContext,
) -> AlterUserScramCredentialsResponse {
    let mut users = validate(gateway, request);
    if !authorize(context, Operation::Alter, Resource::Cluster) {
        let refused = || Err(ErrorCode::ClusterAuthorizationFailed.into());
        users.values_mut().for_each(|user| *user = refused());
    }
    let outcomes = change(gateway, users).await;
    let results = outcomes.into_iter().map(|(user, error)| {
        message!(AlterUserScramCredentialsResult {
            user: user.into(),
            error_code: error.code.code(),
            error_message: error.message,
        })
    });
    message!(AlterUserScramCredentialsResponse {
        results: results.collect()
    })
}

fn validate(gateway: &Gateway, request: AlterUserScramCredentialsRequest) -> Users {
    let deletions = request
        .deletions
        .into_iter()
        .map(|one| (one.name, one.mechanism, None));
    let upsertions = request
        .upsertions
        .into_iter()
        .map(|one| (one.name.clone(), one.mechanism, Some(one)));
    let mut users = Users::new();
    for (user, mechanism, upsertion) in deletions.chain(upsertions) {
        let entry = users.entry(user.to_string()).or_insert(Ok(Vec::new()));
        let Ok(changes) = entry else {
            continue;
        };
        match validate_change(gateway, &user, mechanism, upsertion) {
            Ok(change) if changes.iter().any(|one| one.mechanism == change.mechanism) => {
                let message = "A user credential cannot be altered twice in the same request";
                *entry = Err(ApiError::new(ErrorCode::DuplicateResource, message));
            }
            Ok(change) => changes.push(change),
            Err(error) => *entry = Err(error),
        }
    }
    users
}

fn validate_change(
    gateway: &Gateway,
    user: &str,
    mechanism: i8,
    upsertion: Option<ScramCredentialUpsertion>,
) -> Result<ScramChange, ApiError> {
    let unacceptable = |message: String| ApiError::new(ErrorCode::UnacceptableCredential, message);
    if user.is_empty() {
        return Err(unacceptable("Username must not be empty".to_owned()));
    }
    let mut known = ScramMechanism::ALL.into_iter();
    let mechanism = known
        .find(|known| *known as i8 == mechanism)
        .ok_or(ErrorCode::UnsupportedSaslMechanism)?;
    let key = (user.to_owned(), mechanism);
    let Some(upsertion) = upsertion else {
        if !gateway.image.load().security.scram.contains_key(&key) {
            let message = format!(
                "User {user} has no {} credential to delete",
                mechanism.name()
            );
            return Err(ApiError::new(ErrorCode::ResourceNotFound, message));
        }
        return Ok(ScramChange {
            user: key.0,
            mechanism,
            credential: None,
        });
    };
    let salted = &upsertion.salted_password;
    let iterations = upsertion.iterations;
    if !(ITERATIONS_MIN..=ITERATIONS_MAX).contains(&iterations) {
        return Err(unacceptable(format!(
            "The iteration count {iterations} is not between {ITERATIONS_MIN} and {ITERATIONS_MAX}"
        )));
    }
    if upsertion.salt.is_empty() || salted.len() != mechanism.hash_bytes() {
        return Err(unacceptable(format!(
            "The salt is empty, or the salted password has the wrong length for {}",
            mechanism.name()
        )));
    }
    let salt = upsertion.salt.to_vec();
    let credential = ScramCredential::of_salted(mechanism, salted, salt, iterations);
    Ok(ScramChange {
        user: key.0,
        mechanism,
        credential: Some(credential),
    })
}

/// Sends the valid changes to the controller. Returns the result for each user.
async fn change(gateway: &Gateway, users: Users) -> BTreeMap<String, ApiError> {
    let mut outcomes = BTreeMap::new();
    let mut changes = Vec::new();
    for (user, validated) in users {
        let error = match validated {
            Ok(wanted) => {
                changes.extend(wanted);
                ApiError::NONE
            }
            Err(error) => error,
        };
        outcomes.insert(user, error);
    }
    if changes.is_empty() {
        return outcomes;
    }
    let names: Vec<String> = changes.iter().map(|change| change.user.clone()).collect();
    let request = Request::AlterScramCredentials { changes };
    let results: Vec<ApiError> = match gateway.controller.send(request, REQUEST_TIMEOUT).await {
        Ok(Reply::AlterScramCredentials(results)) => {
            results.into_iter().map(ApiError::from).collect()
        }
        Ok(_) => vec![ErrorCode::UnknownServerError.into(); names.len()],
        Err(unavailable) => vec![unavailable.into(); names.len()],
    };
    for (user, error) in names.into_iter().zip(results) {
        if error.code != ErrorCode::None {
            outcomes.insert(user, error);
        }
    }
    outcomes
}

#[cfg(test)]
mod tests;
