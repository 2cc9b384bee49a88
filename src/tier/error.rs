//! The error type of the remote tier.

/// An error from an object store or from the objects in it. It never contains credentials.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TierError {
    /// The object does not exist.
    #[error("{key} does not exist")]
    NotFound {
        /// The location of the object.
        key: String,
    },
    /// The object is truncated or does not match its checksum.
    #[error("{key} is damaged: {detail}")]
    Corrupt {
        /// The location of the object.
        key: String,
        /// A description of the damage.
        detail: String,
    },
    /// The object was written by a newer release.
    #[error("{key} has format version {version}, which requires a newer release of Milena")]
    UnknownVersion {
        /// The location of the object.
        key: String,
        /// The version that the object declares.
        version: u8,
    },
    /// The local segment is unreadable or damaged, so it is not uploaded.
    #[error("the local segment cannot be uploaded: {0}")]
    DamagedSource(String),
    /// The store's owner marker names another cluster.
    #[error(
        "{store} belongs to cluster {owner}, not to this cluster ({cluster}), so nothing is written \
         to it or deleted from it; configure another bucket or key prefix, or recover that \
         cluster with `milena storage restore`"
    )]
    ForeignBucket {
        /// The location of the store.
        store: String,
        /// The cluster id in the marker.
        owner: String,
        /// The id of this cluster.
        cluster: String,
    },
    /// The store rejected the credentials, or they lack a permission, or the store is read-only.
    #[error("access to {store} was denied ({detail}); check the credentials and their permissions")]
    Denied {
        /// The location of the store.
        store: String,
        /// The store's explanation.
        detail: String,
    },
    /// The bucket or directory does not exist.
    #[error("the bucket or directory of {store} does not exist; create it or correct its name")]
    NoBucket {
        /// The location of the store.
        store: String,
    },
    /// The store has no space left.
    #[error("{store} is full")]
    Full {
        /// The location of the store.
        store: String,
    },
    /// The request failed or timed out. A write or deletion may still have taken effect.
    #[error("{store} is unavailable: {detail}")]
    Unavailable {
        /// The location of the store.
        store: String,
        /// The cause.
        detail: String,
    },
    /// A segment does not continue the manifest that it is meant for.
    #[error(
        "the segment at offset {offset} does not continue the remote tier, which ends at {end}"
    )]
    Overlap {
        /// The first offset of the segment.
        offset: i64,
        /// The end offset of the manifest.
        end: i64,
    },
    /// The broker is stopping, or a job panicked.
    #[error("the threads of the remote tier have stopped")]
    Stopped,
}

impl TierError {
    /// Returns whether the object does not exist.
    pub fn is_not_found(&self) -> bool {
        matches!(self, TierError::NotFound { .. })
    }

    /// Returns whether the object is damaged.
    pub fn is_corrupt(&self) -> bool {
        matches!(self, TierError::Corrupt { .. })
    }
}
