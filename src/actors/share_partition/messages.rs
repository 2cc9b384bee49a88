//! The requests that a share-partition handles, and their replies.

use std::sync::Arc;

use actix::{Message, Recipient};
use tokio::sync::mpsc;

use crate::partition::messages::{PartitionKey, ReadFailure};
use crate::runtime::gather::Slot;
use milena_coordination::share_partition::{AcknowledgeError, Acknowledgements, AcquireRequest};
use milena_storage::ReadPlan;
use milena_telemetry::topic_metrics::TopicCounters;
use milena_tier::TierError;
use milena_wire::model::share::SharePartitionKey;
use milena_wire::protocol::share_fetch::AcquiredRange;

/// A share-partition's actor has stopped.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct ActorStopped {
    pub(super) key: SharePartitionKey,
    /// The requests that its successor should handle.
    pub(super) pending: Vec<ShareRequest>,
}

/// A request to one share-partition.
#[derive(Message)]
#[rtype(result = "()")]
pub enum ShareRequest {
    /// A share session has added the partition. The share-partition delivers nothing until it has
    /// verified that the group's offsets were not altered or deleted since it was loaded. Both
    /// require an empty group, so every later member causes this check.
    Attach,
    /// Asks whether a fetch may find records now.
    Probe(Slot<bool>),
    Fetch(Fetch),
    Acknowledge(Acknowledge),
    /// Releases the records of this member, whose session has ended.
    Release(Arc<str>),
}

impl ShareRequest {
    /// Replies with an error, without any effect.
    pub(super) fn fail(self, failure: ShareFailure) {
        match self {
            // The fetch that follows receives the error.
            ShareRequest::Probe(slot) => slot.reply(true),
            ShareRequest::Fetch(fetch) => fetch.reply.send(Err(failure)),
            ShareRequest::Acknowledge(acknowledge) => acknowledge.slot.reply(Err(failure)),
            ShareRequest::Attach | ShareRequest::Release(_) => {}
        }
    }
}

/// Acquires records for a member.
pub struct Fetch {
    pub request: AcquireRequest,
    /// New records are delivered only if there are this many bytes of them. At least 1.
    pub bytes_min: usize,
    /// The size limit, which the first batch may exceed if `whole_first_batch` is set.
    pub bytes_max: usize,
    pub whole_first_batch: bool,
    pub reply: FetchReply,
}

/// The result of a [`Fetch`].
pub type FetchResult = Result<Delivery, ShareFailure>;

/// Receives the result of a [`Fetch`].
pub enum FetchReply {
    /// The fetch does not wait. The slot is dropped if there are no records.
    Now(Slot<FetchResult>),
    /// The fetch waits for records until the channel is closed or full. All partitions of a request
    /// share one channel with room for one result, so an append wakes only one of the members.
    Later(PartitionKey, mpsc::Sender<(PartitionKey, FetchResult)>),
}

impl FetchReply {
    /// Whether the caller still needs a result.
    pub(super) fn is_wanted(&self) -> bool {
        match self {
            FetchReply::Now(_) => true,
            FetchReply::Later(_, sender) => !sender.is_closed() && sender.capacity() > 0,
        }
    }

    pub(super) fn is_waiting(&self) -> bool {
        matches!(self, FetchReply::Later(..)) && self.is_wanted()
    }

    pub(super) fn send(self, result: FetchResult) {
        match self {
            FetchReply::Now(slot) => slot.reply(result),
            // If another partition was faster, the delivery is dropped and thereby undone.
            FetchReply::Later(key, sender) => drop(sender.try_send((key, result))),
        }
    }
}

/// Records that a member has acquired. Dropping the delivery before [`Delivery::confirm`] makes
/// them available again, and does not count as a delivery attempt.
pub struct Delivery {
    /// The acquired offsets, in order.
    pub acquired: Vec<AcquiredRange>,
    /// The batches that contain them. They are in the page cache.
    pub batches: Vec<ReadPlan>,
    /// The topic's counters, for the bytes that the caller sends.
    pub counters: Arc<TopicCounters>,
    pub(super) member: Arc<str>,
    pub(super) owner: Option<Recipient<UndoDelivery>>,
}

impl Delivery {
    /// Returns the number of acquired records.
    pub fn records(&self) -> i64 {
        self.acquired.iter().map(AcquiredRange::count).sum()
    }

    /// Returns the size of the batches.
    pub fn bytes(&self) -> usize {
        self.batches.iter().map(ReadPlan::length).sum()
    }

    /// Declares that the records are in a response, and returns their offsets.
    pub fn confirm(mut self) -> Vec<AcquiredRange> {
        self.owner = None;
        std::mem::take(&mut self.acquired)
    }
}

impl Drop for Delivery {
    fn drop(&mut self) {
        if let Some(owner) = &self.owner {
            owner.do_send(UndoDelivery {
                member: Arc::clone(&self.member),
                acquired: std::mem::take(&mut self.acquired),
            });
        }
    }
}

/// Returns records that were acquired but not sent.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct UndoDelivery {
    pub(super) member: Arc<str>,
    pub(super) acquired: Vec<AcquiredRange>,
}

/// Applies a member's acknowledgements, and replies when they are stored. If the slot is dropped,
/// the outcome is unknown.
pub struct Acknowledge {
    pub member: Arc<str>,
    pub acknowledgements: Acknowledgements,
    pub slot: Slot<Result<(), ShareFailure>>,
}

/// The reason why a request to a share-partition had no effect.
#[derive(Debug)]
pub enum ShareFailure {
    /// This broker does not lead the partition, or the stored state has a newer owner.
    NotLeader,
    /// The share-partition is not in memory, so the member has acquired nothing from it.
    NotLoaded,
    /// The partition's log is offline or deleted.
    Offline,
    Read(ReadFailure),
    Tier(TierError),
    /// The share coordinator has no state for the share-partition.
    NoState,
    Acknowledge(AcknowledgeError),
}
