//! Authentication and authorization logic, without I/O: principals, SASL mechanisms, certificates
//! and keystores, ACLs, quotas and delegation tokens.
//!
//! Used by listeners, request handlers and clients. The serializable types are stored in the
//! metadata log, so changing one requires a new version of the records that contain it. Invariant:
//! secrets are compared in constant time and never appear in errors or `Debug` output.

#![warn(missing_docs)]

pub mod acl;
#[doc(hidden)]
pub mod acl_host;
pub mod acl_index;
pub mod authorizer;
pub(crate) mod ber;
pub mod certificate;
pub mod delegation_token;
pub mod der;
pub mod distinguished_name;
#[doc(hidden)]
pub mod identity;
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
mod substitution;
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
