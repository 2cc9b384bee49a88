//! The question and the answer of `milena why access`.

use serde::{Deserialize, Serialize};

/// Asks whether a principal may perform an operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessQuestion {
    /// The principal, or `None` for the sender with its own groups.
    pub principal: Option<String>,
    /// Groups to add, as if the principal's token named them.
    pub groups: Vec<String>,
    /// The address, or `None` for the sender's.
    pub host: Option<String>,
    /// The wire code of the operation.
    pub operation: i8,
    /// The wire code of the resource type.
    pub resource: i8,
    /// The name of the resource.
    pub name: String,
}

/// A broker's decision, with its cause.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AccessAnswer {
    /// Whether the operation is allowed.
    pub allowed: bool,
    /// The principal that was evaluated.
    pub principal: String,
    /// Its groups, from the token and from the configured lists.
    pub groups: Vec<String>,
    /// The address that was evaluated.
    pub host: String,
    /// What has decided.
    pub reason: String,
    /// The ACLs that match, those that deny first.
    pub rules: Vec<String>,
    /// The ACLs that would match at another address.
    pub rules_for_other_hosts: Vec<String>,
}
