//! The roles of a node, on which its listeners and its part in the quorum depend.

use super::values::StaticValues;
use milena_settings::key;

/// `process.roles`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[doc(hidden)]
pub struct Roles {
    /// The node stores partitions and serves clients.
    #[doc(hidden)]
    pub broker: bool,
    /// The node may vote in the metadata quorum.
    #[doc(hidden)]
    pub controller: bool,
}

impl Roles {
    pub(super) fn of(values: &StaticValues) -> Roles {
        let roles = values.list(key!("process.roles"));
        let has = |role: &str| roles.iter().any(|given| given == role);
        Roles {
            broker: has("broker"),
            controller: has("controller"),
        }
    }
}
