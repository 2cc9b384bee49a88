//! The SASL mechanism GSSAPI (RFC 4752), without a security layer.
//!
//! This module has the settings and the messages. The cryptography is behind [`SecurityContext`],
//! which `net::kerberos` implements with the system's library. The mechanism is not a
//! [`Mechanism`](super::Mechanism), because that released enum cannot gain a variant.

mod exchange;
mod name_rules;
mod settings;

pub use exchange::{AcceptedTicket, KerberosClient, KerberosServer, SecurityContext};
pub use name_rules::NameRules;
pub use settings::{KerberosLogin, KerberosService, TicketSource};

/// The mechanism's SASL name.
pub const GSSAPI: &str = "GSSAPI";
/// The class name of its JAAS login module, without the package.
pub const LOGIN_MODULE: &str = "Krb5LoginModule";

/// Why a Kerberos login did not succeed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KerberosError {
    /// The credentials or the messages are wrong. A retry would fail too.
    #[error("{0}")]
    Rejected(String),
    /// A retry may succeed, for example because the KDC was unreachable.
    #[error("{0}")]
    Unavailable(String),
}

impl KerberosError {
    fn rejected<T>(message: impl Into<String>) -> Result<T, KerberosError> {
        Err(KerberosError::Rejected(message.into()))
    }
}
