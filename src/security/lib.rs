//! Who somebody is and what he may do, deciding only.
//!
//! The cluster's metadata holds the types in here, so they are stored as they are: a change of one is a new
//! version of the records that have it. Listeners, request handlers and clients ask the rest. Invariant:
//! secrets are compared in constant time and never shown, whatever prints them.

#![warn(missing_docs)]

pub mod acl;
pub mod acl_index;
pub mod authorizer;
pub(crate) mod ber;
pub mod certificate;
pub mod delegation_token;
pub mod der;
pub mod distinguished_name;
pub mod keystore;
#[cfg(any(test, feature = "test-support"))]
#[doc(hidden)]
pub mod parser_checks;
pub mod principal;
pub mod principal_mapping;
#[doc(hidden)]
pub mod public_key;
pub mod quota;
#[doc(hidden)]
pub mod redaction;
#[doc(hidden)]
pub mod revocation;
pub mod sasl;
pub mod scram_credential;
#[cfg(test)]
mod tests;

pub use acl::{
    Acl, AclFilter, AclOperation, AclPattern, Action, NameFilter, Permission, ResourceType,
};
pub use acl_index::AclIndex;
pub use authorizer::{Authorizer, StandardAuthorizer};
pub use delegation_token::{DelegationToken, TokenSecret};
pub use principal::Principal;
pub use quota::{QuotaEntity, QuotaKey, QuotaName, QuotaShare, QuotaValue, TokenBucket};
pub use scram_credential::{ScramCredential, ScramMechanism};
