//! The error of a mirror's operations and background work.

use milena_client::ClientError;
use milena_metadata::Refusal;
use milena_wire::model::shown;

/// Why a step has failed. No message contains a credential.
#[derive(Debug, Clone, thiserror::Error)]
pub enum MirrorError {
    /// The properties or the request must be corrected.
    #[error("{0}")]
    Invalid(String),
    #[error("the source failed: {}", shown(.0).up_to(500))]
    Source(ClientError),
    #[error(
        "bootstrap.servers now leads to the cluster {}, not to the source {}; correct it with --alter",
        shown(found),
        shown(expected)
    )]
    OtherCluster { found: String, expected: String },
    #[error("this cluster failed: {0}")]
    Local(ClientError),
    #[error("a schema registry failed: {}", shown(.0).up_to(500))]
    Schemas(String),
    /// Some items have failed.
    #[error("{0}")]
    Incomplete(String),
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The change may or may not take effect.
    #[error("the controller did not respond")]
    Undecided,
    /// Nothing was changed.
    #[error("{0}")]
    Unavailable(&'static str),
}

impl MirrorError {
    /// Whether the source or a schema registry does not serve the mirror.
    pub(crate) fn is_outage(&self) -> bool {
        matches!(
            self,
            MirrorError::Source(_) | MirrorError::OtherCluster { .. } | MirrorError::Schemas(_)
        )
    }
}
