//! Admin operations on delegation tokens (KIP-48, KIP-373).

use std::fmt;
use std::time::Duration;

use bytes::Bytes;

use super::Admin;
use super::call::Call;
use crate::ClientError;
use milena_security::Principal;
use milena_security::sasl::{decode_base64, encode_base64};
use milena_wire::message;
use milena_wire::model::Timestamp;
use milena_wire::protocol::messages::create_delegation_token_request::CreatableRenewers;
use milena_wire::protocol::messages::describe_delegation_token_request::DescribeDelegationTokenOwner;
use milena_wire::protocol::messages::describe_delegation_token_response::DescribedDelegationToken;
use milena_wire::protocol::messages::{
    CreateDelegationTokenRequest, DescribeDelegationTokenRequest, ExpireDelegationTokenRequest,
    RenewDelegationTokenRequest,
};

/// A delegation token. To authenticate with it, use SCRAM with `tokenauth="true"`, the id as the
/// user name and the HMAC as the password.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct DelegationToken {
    /// The token id.
    pub id: String,
    /// The token's secret, Base64-encoded.
    pub hmac: String,
    /// The principal that the token authenticates as.
    pub owner: Principal,
    /// The principal that requested the token.
    pub requester: Principal,
    /// The principals that may renew the token, in addition to the owner.
    pub renewers: Vec<Principal>,
    /// The time at which the token was issued.
    pub issued: Timestamp,
    /// The time at which the token expires unless it is renewed.
    pub expires: Timestamp,
    /// The end of the token's maximum lifetime. It cannot be renewed beyond this time.
    pub ends: Timestamp,
}

/// Omits the HMAC.
impl fmt::Debug for DelegationToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "token {} of {}", self.id, self.owner)
    }
}

impl Admin {
    /// Creates a token for `owner`, or for the authenticated principal if `None`. Without
    /// `lifetime` the token gets the maximum lifetime that the brokers allow.
    ///
    /// # Errors
    /// Fails if no broker is reachable or the request is rejected. The client must be
    /// authenticated, and not with a delegation token.
    pub fn create_delegation_token(
        &self,
        owner: Option<Principal>,
        renewers: Vec<Principal>,
        lifetime: Option<Duration>,
    ) -> impl Future<Output = Result<DelegationToken, ClientError>> {
        let principals = renewers.iter().map(|item| {
            message!(CreatableRenewers {
                principal_type: (&*item.kind).into(),
                principal_name: (&*item.name).into(),
            })
        });
        let mut request = message!(CreateDelegationTokenRequest {
            renewers: principals.collect(),
            max_lifetime_ms: milliseconds(lifetime),
        });
        if let Some(owner) = owner {
            request.owner_principal_type = Some((&*owner.kind).into());
            request.owner_principal_name = Some((&*owner.name).into());
        }
        self.call(async move |call: Call| {
            let response = call
                .mutate(move |_| request, |response| Some(response.error_code))
                .await?;
            ClientError::check_mutation(response.error_code, None)?;
            Ok(DelegationToken {
                id: response.token_id.to_string(),
                hmac: encode_base64(&response.hmac),
                owner: principal(&response.principal_type, &response.principal_name),
                requester: principal(
                    &response.token_requester_principal_type,
                    &response.token_requester_principal_name,
                ),
                renewers,
                issued: Timestamp(response.issue_timestamp_ms),
                expires: Timestamp(response.expiry_timestamp_ms),
                ends: Timestamp(response.max_timestamp_ms),
            })
        })
    }

    /// Renews a token for `period` from now, or for the longest period that the brokers allow.
    /// Returns the new expiry time.
    ///
    /// # Errors
    /// Fails if no broker is reachable, the token is unknown or expired, or the caller is neither
    /// its owner nor a renewer.
    pub fn renew_delegation_token(
        &self,
        hmac: &str,
        period: Option<Duration>,
    ) -> impl Future<Output = Result<Timestamp, ClientError>> {
        let hmac = decode_hmac(hmac);
        self.call(async move |call: Call| {
            let request = message!(RenewDelegationTokenRequest {
                hmac: hmac?,
                renew_period_ms: milliseconds(period),
            });
            let response = call
                .mutate(move |_| request, |response| Some(response.error_code))
                .await?;
            ClientError::check_mutation(response.error_code, None)?;
            Ok(Timestamp(response.expiry_timestamp_ms))
        })
    }

    /// Expires a token after `after`, or immediately if `None`. Returns the new expiry time.
    ///
    /// # Errors
    /// The same as for [`Admin::renew_delegation_token`].
    pub fn expire_delegation_token(
        &self,
        hmac: &str,
        after: Option<Duration>,
    ) -> impl Future<Output = Result<Timestamp, ClientError>> {
        let hmac = decode_hmac(hmac);
        self.call(async move |call: Call| {
            let request = message!(ExpireDelegationTokenRequest {
                hmac: hmac?,
                expiry_time_period_ms: milliseconds(after),
            });
            let response = call
                .mutate(move |_| request, |response| Some(response.error_code))
                .await?;
            ClientError::check_mutation(response.error_code, None)?;
            Ok(Timestamp(response.expiry_timestamp_ms))
        })
    }

    /// Returns the tokens of `owners`, or of all owners if it is empty. Only tokens that the caller
    /// may describe are included.
    ///
    /// # Errors
    /// Fails if no broker responds or the request is rejected.
    pub fn describe_delegation_tokens(
        &self,
        owners: Vec<Principal>,
    ) -> impl Future<Output = Result<Vec<DelegationToken>, ClientError>> {
        let principals = owners.iter().map(|item| {
            message!(DescribeDelegationTokenOwner {
                principal_type: (&*item.kind).into(),
                principal_name: (&*item.name).into(),
            })
        });
        let request = message!(DescribeDelegationTokenRequest {
            owners: (!owners.is_empty()).then(|| principals.collect()),
        });
        self.call(async move |call: Call| {
            let response = call.query(move |_| request).await?;
            ClientError::check_response(response.error_code, None)?;
            Ok(response.tokens.iter().map(described).collect())
        })
    }
}

fn described(token: &DescribedDelegationToken) -> DelegationToken {
    let renewers = token
        .renewers
        .iter()
        .map(|item| principal(&item.principal_type, &item.principal_name));
    DelegationToken {
        id: token.token_id.to_string(),
        hmac: encode_base64(&token.hmac),
        owner: principal(&token.principal_type, &token.principal_name),
        requester: principal(
            &token.token_requester_principal_type,
            &token.token_requester_principal_name,
        ),
        renewers: renewers.collect(),
        issued: Timestamp(token.issue_timestamp),
        expires: Timestamp(token.expiry_timestamp),
        ends: Timestamp(token.max_timestamp),
    }
}

fn principal(kind: &str, name: &str) -> Principal {
    let kind = kind.into();
    let name = name.into();
    Principal { kind, name }
}

fn milliseconds(time: Option<Duration>) -> i64 {
    time.map_or(-1, |time| time.as_millis().try_into().unwrap_or(i64::MAX))
}

fn decode_hmac(hmac: &str) -> Result<Bytes, ClientError> {
    decode_base64(hmac.as_bytes())
        .map(Bytes::from)
        .ok_or_else(|| ClientError::Invalid("invalid token HMAC: expected Base64".to_owned()))
}
