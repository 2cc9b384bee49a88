//! Queues proposals and batches them into log entries.
//!
//! Owned by [`super::QuorumActor`]. Invariants: at most one entry is in flight. Proposals are
//! written in arrival order, and never split across entries.

use std::collections::VecDeque;
use std::sync::Arc;

use tokio::sync::oneshot;

use super::stored::write_records;
use super::stored_records::StoredRecord;
use crate::messages::ProposeError;
use milena_metadata::MetadataRecord;
use milena_wire::codec::encode;

/// The size up to which proposals are batched into one entry. A single proposal can be larger.
const ENTRY_BYTES_MAX: usize = 1 << 20;
/// The maximum size of one proposal, which must fit into a frame that a follower can receive.
const PROPOSAL_BYTES_MAX: usize = 64 << 20;
/// The maximum number of queued proposals. The controller's own limit is lower.
const PROPOSALS_MAX: usize = 100_000;

/// The channel for a proposal's result.
pub(super) type Reply = oneshot::Sender<Result<u64, ProposeError>>;

/// Records that become part of one entry.
#[derive(Debug)]
pub(super) struct Proposal {
    pub(super) records: Vec<MetadataRecord>,
    pub(super) reply: Reply,
}

/// A queued proposal.
#[derive(Debug)]
struct Waiting {
    proposal: Proposal,
    bytes: usize,
    /// The feature level that its records require; see [`StoredRecord::level`].
    level: i16,
}

#[derive(Debug, Default)]
pub(super) struct Proposals {
    waiting: VecDeque<Waiting>,
    in_flight: bool,
}

/// Returns the encoded size of the records, and the feature level that they require.
fn measure(records: &[MetadataRecord]) -> Result<(usize, i16), String> {
    let stored = write_records(records).map_err(|error| error.to_string())?;
    let levels = stored
        .iter()
        .map(StoredRecord::level)
        .collect::<Option<Vec<i16>>>()
        .ok_or("a record has no milena.metadata.version level")?;
    let bytes = encode(&stored).map_err(|error| error.to_string())?.len();
    if bytes > PROPOSAL_BYTES_MAX {
        return Err(format!(
            "{bytes} bytes exceed the limit of {PROPOSAL_BYTES_MAX}"
        ));
    }
    Ok((bytes, levels.into_iter().max().unwrap_or_default()))
}

impl Proposals {
    /// Queues a proposal. If it is too large or the queue is full, it fails with `Undecided`, which
    /// the controller resolves by proposing an empty entry.
    pub(super) fn push(&mut self, proposal: Proposal) {
        match measure(&proposal.records) {
            Ok((bytes, level)) if self.waiting.len() < PROPOSALS_MAX => {
                self.waiting.push_back(Waiting {
                    proposal,
                    bytes,
                    level,
                });
            }
            Ok(_) => reject(proposal, "the proposal queue is full"),
            Err(reason) => reject(proposal, &reason),
        }
    }

    /// Returns the records of the next entry and their reply channels, or `None` while an entry is
    /// in flight. Proposals that need more than the cluster's feature `level` are rejected.
    pub(super) fn take_next(&mut self, level: i16) -> Option<(Arc<[MetadataRecord]>, Vec<Reply>)> {
        if self.in_flight {
            return None;
        }
        let mut records = Vec::new();
        let mut replies = Vec::new();
        let mut bytes = 0_usize;
        while let Some(next) = self.waiting.front() {
            bytes = bytes.saturating_add(next.bytes);
            // An earlier proposal in this batch may raise the level once it is applied.
            if !replies.is_empty() && (bytes > ENTRY_BYTES_MAX || next.level > level) {
                break;
            }
            let Some(Waiting {
                proposal,
                level: needed,
                ..
            }) = self.waiting.pop_front()
            else {
                break;
            };
            if needed > level {
                reject(proposal, "the cluster's milena.metadata.version is too low");
                continue;
            }
            records.extend(proposal.records);
            replies.push(proposal.reply);
        }
        self.in_flight = !replies.is_empty();
        self.in_flight.then(|| (records.into(), replies))
    }

    /// Completes the proposals of the entry in flight.
    pub(super) fn answer(&mut self, replies: Vec<Reply>, answer: &Result<u64, ProposeError>) {
        self.in_flight = false;
        for reply in replies {
            send(reply, answer.clone());
        }
    }

    /// Fails all queued proposals.
    pub(super) fn drop_all(&mut self) {
        for waiting in self.waiting.drain(..) {
            send(waiting.proposal.reply, Err(ProposeError::Undecided));
        }
    }
}

fn send(reply: Reply, answer: Result<u64, ProposeError>) {
    // The proposer may have timed out.
    let _ = reply.send(answer);
}

fn reject(proposal: Proposal, reason: &str) {
    let records = proposal.records.len();
    log::error!("rejected a metadata change with {records} records: {reason}");
    send(proposal.reply, Err(ProposeError::Undecided));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_above_the_clusters_level_are_rejected() {
        let mut proposals = Proposals::default();
        let mut results = Vec::new();
        for level in [0, 2, 1] {
            let (reply, answer) = oneshot::channel();
            let records = vec![MetadataRecord::ProducerIds { next: level.into() }];
            proposals.push(Proposal { records, reply });
            proposals.waiting.back_mut().unwrap().level = level;
            results.push(answer);
        }
        for next in [0, 1] {
            let (records, replies) = proposals.take_next(1).unwrap();
            assert_eq!(*records, [MetadataRecord::ProducerIds { next }]);
            proposals.answer(replies, &Ok(7));
        }
        let results = results.iter_mut().map(|answer| answer.try_recv().unwrap());
        let refused = Err(ProposeError::Undecided);
        assert_eq!(results.collect::<Vec<_>>(), [Ok(7), refused, Ok(7)]);
    }
}
