//! The handlers that manage ACLs, SCRAM credentials, delegation tokens and client quotas, and
//! impersonation between nodes.
//!
//! Enforcement applies to all requests and is therefore outside this module: see `sasl`,
//! `authorization` and `throttling`.

pub(crate) mod access;
pub(crate) mod acls;
pub(crate) mod client_quotas;
pub(crate) mod delegation_tokens;
pub mod impersonation;
pub(crate) mod scram_credentials;
pub(crate) mod unexpected_sasl;
