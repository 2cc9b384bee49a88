//! DescribeUserScramCredentials and AlterUserScramCredentials: the users of SCRAM (KIP-554).
//!
//! Clients salt and hash a new password themselves, so it never comes here. Kafka 4.4 refuses a user of whom both
//! mechanisms are changed in one request, as its own tool asks for; here each mechanism is changed once.

use std::collections::{BTreeMap, BTreeSet};

use super::errors::ApiError;
use super::gateway::Gateway;
use super::request_context::{Operation, RequestContext, Resource, authorize};
use super::{REQUEST_TIMEOUT, repeated};
use milena_metadata::controller::{Reply, Request, ScramChange};
use milena_security::sasl::{ITERATIONS_MAX, ITERATIONS_MIN};
use milena_security::{ScramCredential, ScramMechanism};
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

/// By which mechanisms users log in, and how often their passwords were hashed.
pub(super) async fn describe(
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
    let asked = request.users.unwrap_or_default();
    let repeated = repeated(asked.iter().map(|user| &user.name));
    let repeated: BTreeSet<&str> = repeated.iter().map(|user| &**user).collect();
    let users: BTreeSet<&str> = match asked.is_empty() {
        true => known.keys().map(|(user, _)| &**user).collect(),
        false => asked.iter().map(|user| &*user.name).collect(),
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
                format!("User {user} is asked for twice"),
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
            user: user.into(),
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

/// What is to happen to each user: changes, or an error for which none of them is made.
type Users = BTreeMap<String, Result<Vec<ScramChange>, ApiError>>;

/// Sets and deletes passwords.
pub(super) async fn alter(
    gateway: &Gateway,
    request: AlterUserScramCredentialsRequest,
    _version: i16,
    context: &RequestContext,
) -> AlterUserScramCredentialsResponse {
    let mut users = judge(gateway, request);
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

fn judge(gateway: &Gateway, request: AlterUserScramCredentialsRequest) -> Users {
    let deletions = request.deletions.into_iter();
    let deletions = deletions.map(|one| (one.name, one.mechanism, None));
    let upsertions = request.upsertions.into_iter();
    let upsertions = upsertions.map(|one| (one.name.clone(), one.mechanism, Some(one)));
    let mut users = Users::new();
    for (user, mechanism, upsertion) in deletions.chain(upsertions) {
        let entry = users.entry(user.to_string()).or_insert(Ok(Vec::new()));
        let Ok(changes) = entry else {
            continue;
        };
        match judge_change(gateway, &user, mechanism, upsertion) {
            Ok(change) if changes.iter().any(|one| one.mechanism == change.mechanism) => {
                let sentence = "A user's credential is changed once in a request, not twice";
                *entry = Err(ApiError::new(ErrorCode::DuplicateResource, sentence));
            }
            Ok(change) => changes.push(change),
            Err(error) => *entry = Err(error),
        }
    }
    users
}

fn judge_change(
    gateway: &Gateway,
    user: &str,
    mechanism: i8,
    upsertion: Option<ScramCredentialUpsertion>,
) -> Result<ScramChange, ApiError> {
    let unacceptable =
        |sentence: String| ApiError::new(ErrorCode::UnacceptableCredential, sentence);
    if user.is_empty() {
        return Err(unacceptable("A user's name is not empty".to_owned()));
    }
    let mut known = ScramMechanism::ALL.into_iter();
    let mechanism = known.find(|known| *known as i8 == mechanism);
    let mechanism = mechanism.ok_or(ErrorCode::UnsupportedSaslMechanism)?;
    let key = (user.to_owned(), mechanism);
    let Some(upsertion) = upsertion else {
        if !gateway.image.load().security.scram.contains_key(&key) {
            let sentence = format!(
                "User {user} has no {} credential to delete",
                mechanism.name()
            );
            return Err(ApiError::new(ErrorCode::ResourceNotFound, sentence));
        }
        return Ok(ScramChange {
            user: key.0,
            mechanism,
            credential: None,
        });
    };
    let (salted, iterations) = (&upsertion.salted_password, upsertion.iterations);
    if !(ITERATIONS_MIN..=ITERATIONS_MAX).contains(&iterations) {
        return Err(unacceptable(format!(
            "{iterations} iterations are not between {ITERATIONS_MIN} and {ITERATIONS_MAX}"
        )));
    }
    if upsertion.salt.is_empty() || salted.len() != mechanism.hash_bytes() {
        return Err(unacceptable(format!(
            "The salted password is not one of {}",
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

/// Has the controller make the changes, and gives what came of each user.
async fn change(gateway: &Gateway, users: Users) -> BTreeMap<String, ApiError> {
    let (mut outcomes, mut changes) = (BTreeMap::new(), Vec::new());
    for (user, judged) in users {
        let error = match judged {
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
    let results: Vec<ApiError> = match gateway.controller.ask(request, REQUEST_TIMEOUT).await {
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
#[path = "scram_credentials_tests.rs"]
mod tests;
