//! The proposals that wait for their entry.
//!
//! Owned by [`super::QuorumActor`]. Invariant: at most one entry is on its way; the proposals in an
//! entry are next to one another in the order in which they came, none is divided.

use std::collections::VecDeque;
use std::sync::Arc;

use tokio::sync::oneshot;

use super::messages::ProposeError;
use super::stored::write_records;
use super::stored_records::StoredRecord;
use milena_metadata::MetadataRecord;
use milena_storage::quorum_log::codec::encode;

/// Bytes of proposals that are put together into one entry; a single one may be longer.
const ENTRY_BYTES_MAX: usize = 1 << 20;
/// Bytes of one proposal: what a follower must be able to receive, and a frame to hold.
const PROPOSAL_BYTES_MAX: usize = 64 << 20;
/// Proposals that may wait; the controller's own queue is shorter.
const PROPOSALS_MAX: usize = 100_000;

/// Where a proposal's answer goes.
pub(super) type Reply = oneshot::Sender<Result<u64, ProposeError>>;

/// Records that become part of one entry.
#[derive(Debug)]
pub(super) struct Proposal {
    pub(super) records: Vec<MetadataRecord>,
    pub(super) reply: Reply,
}

/// One that waits.
#[derive(Debug)]
struct Waiting {
    proposal: Proposal,
    bytes: usize,
    /// The level the cluster must be at, see [`StoredRecord::level`].
    level: i16,
}

/// The queue.
#[derive(Debug, Default)]
pub(super) struct Proposals {
    waiting: VecDeque<Waiting>,
    on_its_way: bool,
}

/// The bytes of records, and the level they need. The error is a sentence.
fn measure(records: &[MetadataRecord]) -> Result<(usize, i16), String> {
    let stored = write_records(records).map_err(|error| error.to_string())?;
    let levels = stored.iter().map(StoredRecord::level);
    let levels = levels.collect::<Option<Vec<i16>>>();
    let levels = levels.ok_or("no level says who reads them")?;
    let bytes = encode(&stored).map_err(|error| error.to_string())?.len();
    match bytes <= PROPOSAL_BYTES_MAX {
        true => Ok((bytes, levels.into_iter().max().unwrap_or_default())),
        false => Err(format!("{bytes} bytes are too many")),
    }
}

impl Proposals {
    /// Queues a proposal. One that is far too long, or one too many, is not written; who proposed it
    /// finds that out by proposing something behind it.
    pub(super) fn push(&mut self, proposal: Proposal) {
        match measure(&proposal.records) {
            Ok((bytes, level)) if self.waiting.len() < PROPOSALS_MAX => {
                self.waiting.push_back(Waiting {
                    proposal,
                    bytes,
                    level,
                });
            }
            Ok(_) => refuse(proposal, "too many others wait"),
            Err(reason) => refuse(proposal, &reason),
        }
    }

    /// The records of the next entry and who waits for it; `None` while one is on its way. `level` is
    /// that of the cluster: what some node does not read yet is not written.
    pub(super) fn take_next(&mut self, level: i16) -> Option<(Arc<[MetadataRecord]>, Vec<Reply>)> {
        if self.on_its_way {
            return None;
        }
        let (mut records, mut replies, mut bytes) = (Vec::new(), Vec::new(), 0_usize);
        while let Some(next) = self.waiting.front() {
            bytes = bytes.saturating_add(next.bytes);
            // What is in front of it may raise the level, once it is applied.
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
                refuse(proposal, "a node of this cluster may not know them yet");
                continue;
            }
            records.extend(proposal.records);
            replies.push(proposal.reply);
        }
        self.on_its_way = !replies.is_empty();
        self.on_its_way.then(|| (records.into(), replies))
    }

    /// The entry on its way has arrived or not.
    pub(super) fn answer(&mut self, replies: Vec<Reply>, answer: &Result<u64, ProposeError>) {
        self.on_its_way = false;
        for reply in replies {
            send(reply, answer.clone());
        }
    }

    /// Nothing is written any more.
    pub(super) fn drop_all(&mut self) {
        for waiting in self.waiting.drain(..) {
            send(waiting.proposal.reply, Err(ProposeError::Undecided));
        }
    }
}

fn send(reply: Reply, answer: Result<u64, ProposeError>) {
    // Who asked may have stopped listening; that is its right.
    let _ = reply.send(answer);
}

fn refuse(proposal: Proposal, reason: &str) {
    let records = proposal.records.len();
    log::error!("a change of the metadata with {records} records is not written: {reason}");
    send(proposal.reply, Err(ProposeError::Undecided));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_that_a_node_may_not_know_are_not_written() {
        let (mut proposals, mut answers) = (Proposals::default(), Vec::new());
        for level in [0, 2, 1] {
            let (reply, answer) = oneshot::channel();
            let records = vec![MetadataRecord::ProducerIds { next: level.into() }];
            proposals.push(Proposal { records, reply });
            proposals.waiting.back_mut().unwrap().level = level;
            answers.push(answer);
        }
        for next in [0, 1] {
            let (records, replies) = proposals.take_next(1).unwrap();
            assert_eq!(*records, [MetadataRecord::ProducerIds { next }]);
            proposals.answer(replies, &Ok(7));
        }
        let answers = answers.iter_mut().map(|answer| answer.try_recv().unwrap());
        let refused = Err(ProposeError::Undecided);
        assert_eq!(answers.collect::<Vec<_>>(), [Ok(7), refused, Ok(7)]);
    }
}
