//! Delegation tokens: a user lends his name for a while (KIP-48, KIP-373).

use std::fmt;
use std::time::Duration;

use bytes::Bytes;

use super::Admin;
use super::asking::Call;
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

/// A token. Its id and its HMAC are user name and password for SCRAM, with `tokenauth="true"`.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct DelegationToken {
    /// Its id.
    pub id: String,
    /// Its secret, in Base64.
    pub hmac: String,
    /// For whom it speaks.
    pub owner: Principal,
    /// Who asked for it.
    pub requester: Principal,
    /// Who may renew it, besides its owner.
    pub renewers: Vec<Principal>,
    /// When it was made.
    pub issued: Timestamp,
    /// When it ends unless somebody renews it.
    pub expires: Timestamp,
    /// When it ends whatever anybody does.
    pub ends: Timestamp,
}

/// Without the secret.
impl fmt::Debug for DelegationToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "token {} of {}", self.id, self.owner)
    }
}

impl Admin {
    /// Makes a token for `owner`, or for who asks. Without a lifetime it has the longest that brokers allow.
    ///
    /// # Errors
    /// When no broker is reached, or it refuses: who asks must have logged in, and not by a token.
    pub async fn create_delegation_token(
        &self,
        owner: Option<Principal>,
        renewers: Vec<Principal>,
        lifetime: Option<Duration>,
    ) -> Result<DelegationToken, ClientError> {
        let named = renewers.iter().map(|one| {
            message!(CreatableRenewers {
                principal_type: (&*one.kind).into(),
                principal_name: (&*one.name).into(),
            })
        });
        let mut request = message!(CreateDelegationTokenRequest {
            renewers: named.collect(),
            max_lifetime_ms: milliseconds(lifetime),
        });
        if let Some(owner) = owner {
            request.owner_principal_type = Some((&*owner.kind).into());
            request.owner_principal_name = Some((&*owner.name).into());
        }
        self.call(async move |call: Call| {
            let made = call
                .change(move |_| request, |made| Some(made.error_code))
                .await?;
            ClientError::of_change(made.error_code, None)?;
            Ok(DelegationToken {
                id: made.token_id.to_string(),
                hmac: encode_base64(&made.hmac),
                owner: principal(&made.principal_type, &made.principal_name),
                requester: principal(
                    &made.token_requester_principal_type,
                    &made.token_requester_principal_name,
                ),
                renewers,
                issued: Timestamp(made.issue_timestamp_ms),
                expires: Timestamp(made.expiry_timestamp_ms),
                ends: Timestamp(made.max_timestamp_ms),
            })
        })
        .await
    }

    /// Has a token hold so long from now on, or as long as brokers allow; gives when it ends.
    ///
    /// # Errors
    /// When no broker is reached, or the token is unknown, has ended or is somebody else's.
    pub async fn renew_delegation_token(
        &self,
        hmac: &str,
        period: Option<Duration>,
    ) -> Result<Timestamp, ClientError> {
        let request = message!(RenewDelegationTokenRequest {
            hmac: secret(hmac)?,
            renew_period_ms: milliseconds(period),
        });
        self.call(async move |call: Call| {
            let told = call
                .change(move |_| request, |told| Some(told.error_code))
                .await?;
            ClientError::of_change(told.error_code, None)?;
            Ok(Timestamp(told.expiry_timestamp_ms))
        })
        .await
    }

    /// Ends a token after this time, or at once; gives when that is.
    ///
    /// # Errors
    /// As [`Admin::renew_delegation_token`].
    pub async fn expire_delegation_token(
        &self,
        hmac: &str,
        after: Option<Duration>,
    ) -> Result<Timestamp, ClientError> {
        let request = message!(ExpireDelegationTokenRequest {
            hmac: secret(hmac)?,
            expiry_time_period_ms: milliseconds(after),
        });
        self.call(async move |call: Call| {
            let told = call
                .change(move |_| request, |told| Some(told.error_code))
                .await?;
            ClientError::of_change(told.error_code, None)?;
            Ok(Timestamp(told.expiry_timestamp_ms))
        })
        .await
    }

    /// The tokens of these owners, or of all, as far as who asks may see them.
    ///
    /// # Errors
    /// When no broker answers, or it refuses.
    pub async fn describe_delegation_tokens(
        &self,
        owners: Vec<Principal>,
    ) -> Result<Vec<DelegationToken>, ClientError> {
        let named = owners.iter().map(|one| {
            message!(DescribeDelegationTokenOwner {
                principal_type: (&*one.kind).into(),
                principal_name: (&*one.name).into(),
            })
        });
        let request = message!(DescribeDelegationTokenRequest {
            owners: (!owners.is_empty()).then(|| named.collect()),
        });
        self.call(async move |call: Call| {
            let told = call.ask(move |_| request).await?;
            ClientError::of_answer(told.error_code, None)?;
            Ok(told.tokens.iter().map(described).collect())
        })
        .await
    }
}

fn described(token: &DescribedDelegationToken) -> DelegationToken {
    let renewers = token.renewers.iter();
    let renewers = renewers.map(|one| principal(&one.principal_type, &one.principal_name));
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
    let (kind, name) = (kind.into(), name.into());
    Principal { kind, name }
}

fn milliseconds(time: Option<Duration>) -> i64 {
    time.map_or(-1, |time| time.as_millis().try_into().unwrap_or(i64::MAX))
}

fn secret(hmac: &str) -> Result<Bytes, ClientError> {
    let bytes = decode_base64(hmac.as_bytes()).map(Bytes::from);
    bytes.ok_or_else(|| ClientError::Invalid("the HMAC of a token is written in Base64".to_owned()))
}
