//! How somebody shows who he is (SASL, RFC 4422): both sides of Kafka's mechanisms, as machines.
//!
//! The broker's side is an [`Exchange`], which is given what the client says and answers what to tell it; a client's
//! side is a [`ClientExchange`]. Requests and connections around them are `api::sasl` and `net::login`. Invariants:
//! secrets are compared in constant time, nobody is told whether a user exists, and no bytes make a machine
//! panic.

mod base64;
mod bearer;
mod client;
mod client_credentials;
mod exchange;
mod jaas;
mod jwks;
mod plain;
mod scram;
#[cfg(test)]
mod scram_tests;
mod written;

use std::fmt;

use super::principal::Principal;
use super::scram_credential::{ScramCredential, ScramMechanism};

#[doc(hidden)]
pub use base64::decode as decode_base64;
pub use base64::encode as encode_base64;
pub use bearer::{BearerRules, Denied};
pub use client::{ClientExchange, ClientLogin};
#[doc(hidden)]
pub use client_credentials::{AccessToken, ClientCredentials, token_error_code};
pub use exchange::{Exchange, Rules, Step, Users};
pub use jaas::{InvalidJaas, InvalidJaasFile, Jaas, JaasFile};
pub use jwks::Jwks;
pub use plain::PlainUsers;
pub use scram::{ITERATIONS_MAX, ITERATIONS_MIN, made_up, new_salt};
pub use written::WrittenCredential;

/// A mechanism that is there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Mechanism {
    /// The password itself (RFC 4616).
    Plain,
    /// Proof that one knows the password (RFC 5802).
    Scram(ScramMechanism),
    /// A token that somebody has signed (RFC 7628).
    OauthBearer,
}

impl Mechanism {
    /// All of them.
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

    /// Its name.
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

    /// The mechanism of this name, letter for letter.
    pub fn of(name: &str) -> Option<Mechanism> {
        let mut all = Mechanism::ALL.into_iter();
        all.find(|mechanism| mechanism.name() == name)
    }
}

impl fmt::Display for Mechanism {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Somebody who has shown who he is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Login {
    /// Who.
    pub principal: Principal,
    /// He did so by a delegation token, which gives no right to others.
    pub by_token: bool,
    /// When what he showed ends, in milliseconds since 1970.
    pub expires_ms: Option<i64>,
}

/// What is known of a user of SCRAM, or made up of one whom nobody knows.
#[derive(Debug, Clone)]
pub struct Account {
    /// With what his password is judged.
    pub credential: ScramCredential,
    /// As whom he is let in; `None` lets nobody in, whatever he shows.
    pub login: Option<Login>,
}

/// Why somebody is not let in, in words that he may hear.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    /// User and password do not belong together; which of them is wrong, nobody is told.
    #[error("user and password do not belong together")]
    Credentials,
    /// What he said is not what the mechanism says.
    #[error("{0}")]
    Message(&'static str),
}
