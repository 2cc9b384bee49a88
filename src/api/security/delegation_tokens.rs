//! Creates, renews, expires and describes delegation tokens (KIP-48, KIP-373).
//!
//! These requests require a client that has authenticated by other means than a token. Invariant:
//! the HMAC of a token is returned only to its requester, its owner, its renewers, and principals
//! that the authorizer allows to describe it.

use crate::errors;
use crate::errors::ApiError;
use crate::gateway::{Gateway, TokenRules};
use crate::handler::{REQUEST_TIMEOUT, stored_text};
use crate::request_context::{
    Operation, RequestContext, Resource, authorize, authorize_quietly, may_use_own_tokens,
};
use milena_metadata::controller::{Reply, Request};
use milena_security::principal::USER;
use milena_security::{DelegationToken, Principal};
use milena_wire::message;
use milena_wire::model::{ErrorCode, Uuid};
use milena_wire::protocol::messages::describe_delegation_token_response::{
    DescribedDelegationToken, DescribedDelegationTokenRenewer,
};
use milena_wire::protocol::messages::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse, DescribeDelegationTokenRequest,
    DescribeDelegationTokenResponse, ExpireDelegationTokenRequest, ExpireDelegationTokenResponse,
    RenewDelegationTokenRequest, RenewDelegationTokenResponse,
};

/// The first version that returns the requester in addition to the owner.
const FIRST_WITH_REQUESTER: i16 = 3;
const NEVER: i64 = -1;

/// Checks that the connection may use token requests. Returns its principal and the token settings.
fn admit<'a>(
    gateway: &'a Gateway,
    context: &RequestContext,
) -> Result<(Principal, &'a TokenRules), ErrorCode> {
    let connection = &context.connection;
    let principal = connection.principal().clone();
    if principal == Principal::anonymous()
        || connection.is_by_token()
        || !may_use_own_tokens(context)
    {
        return Err(ErrorCode::DelegationTokenRequestNotAllowed);
    }
    let rules = gateway
        .config
        .tokens
        .as_ref()
        .ok_or(ErrorCode::DelegationTokenAuthDisabled)?;
    Ok((principal, rules))
}

fn is_owner_or_renewer(token: &DelegationToken, principal: &Principal) -> bool {
    let name = principal.to_string();
    token.owner == name || token.renewers.contains(&name)
}

/// Whether the client may create tokens for another user. This is denied without an authorizer,
/// because it would bypass that user's password.
fn may_create_for(context: &RequestContext, owner: &str) -> bool {
    let user = Resource::User(owner);
    context.authorization.is_some() && authorize(context, Operation::CreateTokens, user)
}

/// Whether the client may describe another user's token, including the HMAC, which is equivalent to
/// the owner's password.
fn may_see_token(context: &RequestContext, token: &DelegationToken) -> bool {
    context.authorization.is_some()
        && (authorize_quietly(
            context,
            Operation::Describe,
            Resource::DelegationToken(&token.id),
        ) || authorize_quietly(
            context,
            Operation::DescribeTokens,
            Resource::User(&token.owner),
        ))
}

/// Stores a new or renewed token through the controller.
async fn put(gateway: &Gateway, token: DelegationToken, renews: bool) -> Result<(), ErrorCode> {
    let request = Request::PutDelegationToken { token, renews };
    match gateway.controller.send(request, REQUEST_TIMEOUT).await {
        Ok(Reply::PutDelegationToken(Ok(()))) => Ok(()),
        Ok(Reply::PutDelegationToken(Err(refusal))) => Err(errors::refusal_code(&refusal)),
        Ok(_) => Err(ErrorCode::UnknownServerError),
        Err(unavailable) => Err(ApiError::from(unavailable).code),
    }
}

/// Handles CreateDelegationToken, for the requester or for another owner (KIP-373).
pub(crate) async fn create(
    gateway: &Gateway,
    request: CreateDelegationTokenRequest,
    version: i16,
    context: &RequestContext,
) -> CreateDelegationTokenResponse {
    let requester = context.connection.principal().clone();
    let named = |text: &Option<_>| {
        text.as_deref()
            .filter(|text: &&str| !text.is_empty())
            .map(str::to_owned)
    };
    let owner = match (
        named(&request.owner_principal_type),
        named(&request.owner_principal_name),
    ) {
        (kind, Some(name)) => Principal {
            kind: kind.unwrap_or_else(|| USER.to_owned()).into(),
            name: name.into(),
        },
        _ => requester.clone(),
    };
    let made = make(gateway, &request, &owner, context).await;
    let mut response = message!(CreateDelegationTokenResponse {
        principal_type: (&*owner.kind).into(),
        principal_name: (&*owner.name).into(),
        issue_timestamp_ms: NEVER,
        expiry_timestamp_ms: NEVER,
        max_timestamp_ms: NEVER,
    });
    if version >= FIRST_WITH_REQUESTER {
        response.token_requester_principal_type = (&*requester.kind).into();
        response.token_requester_principal_name = (&*requester.name).into();
    }
    match made {
        Ok((token, hmac)) => {
            response.issue_timestamp_ms = token.issued_ms;
            response.expiry_timestamp_ms = token.expires_ms;
            response.max_timestamp_ms = token.ends_ms;
            response.token_id = token.id.into();
            response.hmac = hmac.into();
        }
        Err(code) => response.error_code = code.code(),
    }
    response
}

async fn make(
    gateway: &Gateway,
    request: &CreateDelegationTokenRequest,
    owner: &Principal,
    context: &RequestContext,
) -> Result<(DelegationToken, Vec<u8>), ErrorCode> {
    let (requester, rules) = admit(gateway, context)?;
    // A delegation token has no claims, so it would escape a deny for one of these groups.
    if *owner == requester && !context.connection.identity().groups.is_empty() {
        return Err(ErrorCode::DelegationTokenRequestNotAllowed);
    }
    if *owner != requester && !may_create_for(context, &owner.to_string()) {
        return Err(ErrorCode::DelegationTokenAuthorizationFailed);
    }
    if *owner.kind != *USER
        || request
            .renewers
            .iter()
            .any(|one| *one.principal_type != *USER)
    {
        return Err(ErrorCode::InvalidPrincipalType);
    }
    let now = gateway.data.clock.wall().0;
    let lifetime = Some(request.max_lifetime_ms)
        .filter(|ms| *ms > 0)
        .unwrap_or(i64::MAX)
        .min(rules.lifetime_ms);
    let ends_ms = now.saturating_add(lifetime);
    let random = std::array::from_fn(|_| gateway.data.random_u32() as u8);
    let renewers = request.renewers.iter();
    let token = DelegationToken {
        id: Uuid::from_random(random).to_string(),
        owner: owner.to_string(),
        requester: requester.to_string(),
        renewers: renewers
            .map(|one| Principal::user(&*one.principal_name).to_string())
            .collect(),
        issued_ms: now,
        expires_ms: ends_ms.min(now.saturating_add(rules.expiry_ms)),
        ends_ms,
    };
    put(gateway, token.clone(), false).await?;
    let hmac = rules.secret.hmac(&token.id);
    Ok((token, hmac))
}

/// Returns the token with this HMAC, if it is unexpired and the client is its owner or a renewer.
fn find(
    gateway: &Gateway,
    hmac: &[u8],
    context: &RequestContext,
) -> Result<DelegationToken, ErrorCode> {
    let (principal, rules) = admit(gateway, context)?;
    let image = gateway.image.load();
    let token = image
        .security
        .tokens
        .values()
        .find(|token| rules.secret.is_hmac_of(&token.id, hmac))
        .ok_or(ErrorCode::DelegationTokenNotFound)?;
    if token.ends_ms.min(token.expires_ms) < gateway.data.clock.wall().0 {
        return Err(ErrorCode::DelegationTokenExpired);
    }
    if is_owner_or_renewer(token, &principal) {
        Ok((**token).clone())
    } else {
        Err(ErrorCode::DelegationTokenOwnerMismatch)
    }
}

/// Sets the expiry to `period_ms` from now, capped at the maximum lifetime. Returns the new expiry.
async fn set_expiry(
    gateway: &Gateway,
    mut token: DelegationToken,
    period_ms: i64,
) -> Result<i64, ErrorCode> {
    let expires_ms = gateway.data.clock.wall().0.saturating_add(period_ms);
    token.expires_ms = expires_ms.min(token.ends_ms);
    let expires_ms = token.expires_ms;
    put(gateway, token, true).await.map(|()| expires_ms)
}

/// Handles RenewDelegationToken.
pub(crate) async fn renew(
    gateway: &Gateway,
    request: RenewDelegationTokenRequest,
    _version: i16,
    context: &RequestContext,
) -> RenewDelegationTokenResponse {
    let renewed = async {
        let token = find(gateway, &request.hmac, context)?;
        let (_, rules) = admit(gateway, context)?;
        let period = Some(request.renew_period_ms)
            .filter(|ms| *ms > 0)
            .unwrap_or(i64::MAX)
            .min(rules.expiry_ms);
        set_expiry(gateway, token, period).await
    };
    let (code, expires_ms) = outcome(renewed.await);
    message!(RenewDelegationTokenResponse {
        error_code: code,
        expiry_timestamp_ms: expires_ms,
    })
}

/// Handles ExpireDelegationToken. A negative period deletes the token immediately.
pub(crate) async fn expire(
    gateway: &Gateway,
    request: ExpireDelegationTokenRequest,
    _version: i16,
    context: &RequestContext,
) -> ExpireDelegationTokenResponse {
    let period_ms = request.expiry_time_period_ms;
    let expired = async {
        let token = find(gateway, &request.hmac, context)?;
        if period_ms >= 0 {
            return set_expiry(gateway, token, period_ms).await;
        }
        let request = Request::RemoveDelegationTokens {
            ids: vec![token.id],
        };
        match gateway.controller.send(request, REQUEST_TIMEOUT).await {
            Ok(Reply::RemoveDelegationTokens(Ok(()))) => Ok(gateway.data.clock.wall().0),
            Ok(Reply::RemoveDelegationTokens(Err(refusal))) => Err(errors::refusal_code(&refusal)),
            Ok(_) => Err(ErrorCode::UnknownServerError),
            Err(unavailable) => Err(ApiError::from(unavailable).code),
        }
    };
    let (code, expires_ms) = outcome(expired.await);
    message!(ExpireDelegationTokenResponse {
        error_code: code,
        expiry_timestamp_ms: expires_ms,
    })
}

fn outcome(expires_ms: Result<i64, ErrorCode>) -> (i16, i64) {
    match expires_ms {
        Ok(expires_ms) => (0, expires_ms),
        Err(code) => (code.code(), NEVER),
    }
}

/// Handles DescribeDelegationToken. Returns the tokens that the client owns, may renew or may
/// describe.
pub(crate) async fn describe(
    gateway: &Gateway,
    request: DescribeDelegationTokenRequest,
    version: i16,
    context: &RequestContext,
) -> DescribeDelegationTokenResponse {
    let (principal, rules) = match admit(gateway, context) {
        Ok(admitted) => admitted,
        Err(code) => {
            return message!(DescribeDelegationTokenResponse {
                error_code: code.code()
            });
        }
    };
    // An empty list means no filter. Kafka's tool sends one for the caller's own tokens, although
    // Kafka then returns none.
    let owners = request
        .owners
        .filter(|owners| !owners.is_empty())
        .map(|owners| {
            owners
                .iter()
                .map(|owner| format!("{}:{}", owner.principal_type, owner.principal_name))
                .collect::<Vec<String>>()
        });
    let image = gateway.image.load();
    let tokens = image
        .security
        .tokens
        .values()
        .filter(|token| {
            let is_requested = owners
                .as_ref()
                .is_none_or(|owners| owners.contains(&token.owner));
            is_requested
                && (is_owner_or_renewer(token, &principal) || may_see_token(context, token))
        })
        .map(|token| describe_token(token, rules.secret.hmac(&token.id), version));
    message!(DescribeDelegationTokenResponse {
        tokens: tokens.collect()
    })
}

/// Splits a stored principal into its type and name.
fn parts(principal: &str) -> (&str, &str) {
    principal.split_once(':').unwrap_or((USER, principal))
}

fn describe_token(
    token: &DelegationToken,
    hmac: Vec<u8>,
    version: i16,
) -> DescribedDelegationToken {
    let (kind, name) = parts(&token.owner);
    let requester = parts(&token.requester);
    let renewers = token.renewers.iter().map(|renewer| {
        let (kind, name) = parts(renewer);
        message!(DescribedDelegationTokenRenewer {
            principal_type: stored_text(kind),
            principal_name: stored_text(name),
        })
    });
    let mut described = message!(DescribedDelegationToken {
        principal_type: stored_text(kind),
        principal_name: stored_text(name),
        issue_timestamp: token.issued_ms,
        expiry_timestamp: token.expires_ms,
        max_timestamp: token.ends_ms,
        token_id: token.id.as_str().into(),
        hmac: hmac.into(),
        renewers: renewers.collect(),
    });
    if version >= FIRST_WITH_REQUESTER {
        described.token_requester_principal_type = stored_text(requester.0);
        described.token_requester_principal_name = stored_text(requester.1);
    }
    described
}

#[cfg(test)]
mod tests;
