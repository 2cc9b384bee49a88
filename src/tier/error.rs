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
    /// The store has no owner marker, although this cluster has used it.
    #[error(
        "{store} has lost its owner marker, so nothing is written to it or deleted from it; mount \
         the directory, or correct the bucket and key prefix. If this is the right store, start \
         one broker with milena.tier.claim=true"
    )]
    MarkerLost {
        /// The location of the store.
        store: String,
    },
    /// A broker that has this cluster's id, but is not one of its members, is using the store.
    #[error(
        "a broker with node.id={node} that belongs to a copy of this cluster is using {store}; stop \
         the copy, or start it with milena.tier.read.only=true. This broker may then \
         need a restart before it changes the store"
    )]
    OtherWriter {
        /// The location of the store.
        store: String,
        /// The id of the other broker.
        node: i32,
    },
    /// The broker does not know yet whether a copy of its cluster is using the store.
    #[error("the broker is checking that no copy of its cluster uses the store")]
    CheckingWriters,
    /// `milena.tier.read.only` is set.
    #[error("milena.tier.read.only is set")]
    ReadOnly,
    /// `milena.deletion.hold` is set.
    #[error("deletion is on hold")]
    DeletionHeld,
    /// The store rejected the credentials, or they lack a permission, or the store is read-only.
    #[error("access to {store} was denied ({detail}); check the credentials and their permissions")]
    Denied {
        /// The location of the store.
        store: String,
        /// The store's explanation.
        detail: String,
    },
    /// The bucket or directory does not exist.
    #[error(
        "the bucket or directory of {store} does not exist; mount or create it, or correct its name"
    )]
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
    /// The store has none of a partition's segments.
    #[error(
        "no segment is left in {prefix}; put the objects back, or give up the offsets below {end} \
         with `milena delete-records`. If the partition has no leader, set \
         remote.storage.enable=false and remote.log.delete.on.disable=true for the topic instead"
    )]
    SegmentsLost {
        /// The location of the segments.
        prefix: String,
        /// The committed end of the tier.
        end: i64,
    },
    /// The tier lacks offsets that have not been deleted.
    #[error("offsets {start} to {last} are retained, but no segment has them")]
    Gap {
        /// The first missing offset.
        start: i64,
        /// The last missing offset.
        last: i64,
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

    /// Returns whether the object is missing or damaged, so that a retry would not help.
    pub fn is_lost(&self) -> bool {
        self.is_not_found() || self.is_corrupt()
    }

    /// Returns whether the object is damaged.
    pub fn is_corrupt(&self) -> bool {
        matches!(self, TierError::Corrupt { .. })
    }
}

/// Turns the error for a missing or damaged object into `None`.
pub fn unless_lost<T>(result: Result<T, TierError>) -> Result<Option<T>, TierError> {
    match result {
        Err(error) if error.is_lost() => Ok(None),
        result => result.map(Some),
    }
}
