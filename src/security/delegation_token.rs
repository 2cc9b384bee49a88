//! Delegation tokens (KIP-48): time-limited credentials that authenticate as their owner.

use std::fmt;

use ring::hmac;
use serde::{Deserialize, Serialize};

use super::sasl::encode_base64;

/// The metadata of a delegation token. Its HMAC is not stored, but derived from the id and
/// `delegation.token.secret.key`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DelegationToken {
    /// The token id, which is also the user name for SCRAM.
    pub id: String,
    /// The principal that the token authenticates as, such as `User:alice`.
    pub owner: String,
    /// The principal that created the token.
    pub requester: String,
    /// The principals other than the owner that may renew the token.
    pub renewers: Vec<String>,
    /// The issue time, in milliseconds since the Unix epoch.
    pub issued_ms: i64,
    /// The expiry time, which a renewal extends.
    pub expires_ms: i64,
    /// The end of the maximum lifetime, beyond which the token cannot be renewed.
    pub ends_ms: i64,
}

/// The `delegation.token.secret.key` that all brokers share. `Debug` does not show it.
#[derive(Clone)]
pub struct TokenSecret(hmac::Key);

impl TokenSecret {
    /// Creates the secret from the configured value.
    pub fn new(key: &str) -> TokenSecret {
        TokenSecret(hmac::Key::new(hmac::HMAC_SHA512, key.as_bytes()))
    }

    /// Returns the HMAC of the token with this id, which proves possession of the token.
    pub fn hmac(&self, id: &str) -> Vec<u8> {
        hmac::sign(&self.0, id.as_bytes()).as_ref().to_vec()
    }

    /// Verifies a token's HMAC in constant time.
    pub fn is_hmac_of(&self, id: &str, hmac: &[u8]) -> bool {
        hmac::verify(&self.0, id.as_bytes(), hmac).is_ok()
    }

    /// Returns the token's SCRAM password: its HMAC in Base64.
    pub fn password(&self, id: &str) -> String {
        encode_base64(&self.hmac(id))
    }
}

impl fmt::Debug for TokenSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenSecret")
    }
}
