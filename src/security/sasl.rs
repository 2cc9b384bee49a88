//! SASL authentication (RFC 4422): state machines for both sides of PLAIN, SCRAM, OAUTHBEARER and
//! GSSAPI.
//!
//! [`Exchange`] is the broker side and [`ClientExchange`] the client side; `api::sasl` and
//! `net::login` carry their messages. Invariants: secrets are compared in constant time, no
//! response reveals whether a user exists, and no input causes a panic.

mod aws_iam;
mod base64;
mod bearer;
mod claims;
mod client;
mod client_credentials;
mod credential_spec;
mod jaas;
mod jwks;
#[doc(hidden)]
pub mod kerberos;
#[doc(hidden)]
pub mod openid;
mod plain;
mod scram;
mod server;

use std::fmt;

use super::principal::Principal;
use super::scram_credential::{ScramCredential, ScramMechanism};

#[doc(hidden)]
pub use aws_iam::AwsKeys;
#[doc(hidden)]
pub use base64::decode as decode_base64;
pub use base64::encode as encode_base64;
pub use bearer::{BearerRules, Denied};
#[doc(hidden)]
pub use claims::{ClaimRules, Requirement};
#[doc(hidden)]
pub use client::Credentials;
pub use client::{ClientExchange, ClientLogin};
#[doc(hidden)]
pub use client_credentials::{AccessToken, ClientCredentials, token_error_code};
pub use credential_spec::WrittenCredential;
pub use jaas::{InvalidJaas, InvalidJaasFile, Jaas, JaasFile};
pub use jwks::Jwks;
pub use plain::PlainUsers;
pub use scram::{ITERATIONS_MAX, ITERATIONS_MIN, decoy_credential, new_salt};
pub use server::{Exchange, Rules, Step, Users};

/// A supported SASL mechanism.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Mechanism {
    /// PLAIN, which sends the password (RFC 4616).
    Plain,
    /// SCRAM, which proves knowledge of the password (RFC 5802).
    Scram(ScramMechanism),
    /// OAUTHBEARER, which presents a signed token (RFC 7628).
    OauthBearer,
}

impl Mechanism {
    /// All supported mechanisms.
    pub const ALL: [Mechanism; 4] = [
        Mechanism::Plain,
        Mechanism::Scram(ScramMechanism::Sha256),
        Mechanism::Scram(ScramMechanism::Sha512),
        Mechanism::OauthBearer,
    ];

    /// The mechanisms that authenticate with a user name and a password.
    pub const WITH_PASSWORD: [Mechanism; 3] = [
        Mechanism::Plain,
        Mechanism::Scram(ScramMechanism::Sha256),
        Mechanism::Scram(ScramMechanism::Sha512),
    ];

    /// Returns the mechanism's SASL name.
    pub const fn name(self) -> &'static str {
        match self {
            Mechanism::Plain => "PLAIN",
            Mechanism::Scram(scram) => scram.name(),
            Mechanism::OauthBearer => "OAUTHBEARER",
        }
    }

    /// Returns the class name of its JAAS login module, without the package.
    #[doc(hidden)]
    pub const fn login_module(self) -> &'static str {
        match self {
            Mechanism::Plain => "PlainLoginModule",
            Mechanism::Scram(_) => "ScramLoginModule",
            Mechanism::OauthBearer => "OAuthBearerLoginModule",
        }
    }

    /// Returns the mechanism with this name. The comparison is case-sensitive.
    pub fn of(name: &str) -> Option<Mechanism> {
        Mechanism::ALL
            .into_iter()
            .find(|mechanism| mechanism.name() == name)
    }
}

/// Returns the name and the JAAS login module of every mechanism, including GSSAPI.
#[doc(hidden)]
pub fn login_modules() -> impl Iterator<Item = (&'static str, &'static str)> {
    let others = Mechanism::ALL.map(|mechanism| (mechanism.name(), mechanism.login_module()));
    others
        .into_iter()
        .chain([(kerberos::GSSAPI, kerberos::LOGIN_MODULE)])
}

/// Lists the names of all mechanisms, for a message.
#[doc(hidden)]
pub fn mechanism_names() -> String {
    Vec::from_iter(login_modules().map(|(name, _)| name)).join(", ")
}

impl fmt::Display for Mechanism {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The result of a successful authentication.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Login {
    /// The authenticated principal.
    pub principal: Principal,
    /// Whether the client used a delegation token, which does not permit creating further tokens.
    pub by_token: bool,
    /// The expiry time of the credential, in milliseconds since the Unix epoch.
    pub expires_ms: Option<i64>,
}

/// A SCRAM user's account, or a decoy for an unknown user.
#[derive(Debug, Clone)]
pub struct Account {
    /// The credential against which the client's proof is verified.
    pub credential: ScramCredential,
    /// The login granted on success; `None` makes every attempt fail.
    pub login: Option<Login>,
}

/// The reason why authentication failed. The message is safe to send to the client.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    /// The user name or the password is wrong. The client does not learn which.
    #[error("invalid user name or password")]
    Credentials,
    /// Any other failure, such as a malformed message or an invalid token.
    #[error("{0}")]
    Message(&'static str),
}

// The names of earlier releases.
#[doc(hidden)]
pub use self::decoy_credential as made_up;

#[cfg(test)]
mod tests;
