//! The last transactions of a source's transactional ids, for jobs that repeat a commit here.
//!
//! A Flink job does so when it is restored. The ids do not enter the transaction coordinator, so a
//! producer that initializes one gets a producer id of this cluster.
//!
//! Invariant: a commit is confirmed only if a planned promotion has copied its records.

use serde::{Deserialize, Serialize};

use super::MirrorsImage;
use milena_wire::model::{ProducerEpoch, ProducerId};
use milena_wire::record::crc32c;

/// A transactional id of a source that had no open transaction at a promotion.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransactionOutcome {
    /// The CRC-32C of the transactional id. It separates equal producer ids of different clusters.
    pub id_checksum: u32,
    pub producer_id: i64,
    /// The epoch in the source's coordinator.
    pub producer_epoch: i16,
    /// The epoch of the records of the last transaction, if that was committed.
    pub committed_epoch: Option<i16>,
}

/// The response to a commit of a source's producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RepeatedCommit {
    /// The transaction was committed. This is the producer's epoch after it.
    Confirmed(ProducerEpoch),
    /// The id had a later epoch.
    Fenced,
    /// The id had no committed transaction in this epoch.
    NotCommitted,
}

impl TransactionOutcome {
    /// The number of ids that a cluster remembers. They are one metadata record.
    pub const COUNT_MAX: usize = 20_000;

    pub fn checksum_of(transactional_id: &str) -> u32 {
        crc32c(transactional_id.as_bytes())
    }

    /// Returns what identifies the transactional id.
    pub(crate) fn key(&self) -> (u32, i64) {
        (self.id_checksum, self.producer_id)
    }
}

impl MirrorsImage {
    /// Decides on a commit whose producer the coordinator does not know. Returns `None` if no
    /// promotion knew it either.
    pub fn repeat_commit(
        &self,
        transactional_id: &str,
        (producer_id, epoch): (ProducerId, ProducerEpoch),
    ) -> Option<RepeatedCommit> {
        let key = (
            TransactionOutcome::checksum_of(transactional_id),
            producer_id.0,
        );
        let outcome = self.outcomes.iter().find(|outcome| outcome.key() == key)?;
        Some(if outcome.committed_epoch == Some(epoch.0) {
            RepeatedCommit::Confirmed(ProducerEpoch(outcome.producer_epoch))
        } else if epoch.0 < outcome.producer_epoch {
            RepeatedCommit::Fenced
        } else {
            RepeatedCommit::NotCommitted
        })
    }
}
