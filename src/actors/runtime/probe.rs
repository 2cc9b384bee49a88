//! Labelled points in the broker's code, at which the simulation injects faults and measures its
//! reach.
//!
//! Actors call [`reach`] at transitions where a crash, a pause or a network partition is most
//! likely to expose a bug. They also [`report`] the facts from which the simulation checks that
//! committed records survive. Outside tests the calls compile to nothing. Invariant: a probe can
//! delay a step, but never changes the broker's state.

use milena_wire::model::{Offset, TopicId, TopicPartition};

macro_rules! points {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// A transition that a node has just reached.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Point {
            $($(#[$doc])* $name,)*
        }

        #[cfg(any(test, feature = "test-support"))]
        impl Point {
            pub const ALL: &[Point] = &[$(Point::$name,)*];
        }
    };
}

points! {
    /// The quorum leader admitted this node, whose metadata log is empty.
    EmptyNodeAdmitted,
    /// This node stored metadata entries and is still behind the leader's commit index.
    MetadataCatchingUp,
    /// This node installed a metadata snapshot from the leader.
    MetadataSnapshotInstalled,
    /// This node discarded uncommitted metadata entries.
    MetadataTruncated,
    /// This node applied the joint configuration of a voter change.
    VotersChanging,
    /// This node became the active controller.
    ControllerElected,
    /// Several metadata entries reach the partitions as one image.
    MetadataCoalesced,
    /// The broker has registered and is still fenced.
    BrokerRegistered,
    /// The broker has handed over its leaderships and is about to close its logs.
    BrokerStopping,
    /// This broker became the leader of a partition.
    LeaderElected,
    /// This broker lost the leadership of a partition that has uncommitted records.
    DeposedWithUncommittedRecords,
    /// A leader appended records that are not committed yet.
    AppendedBeforeCommit,
    /// A leader requested an ISR change from the controller.
    IsrChangeRequested,
    /// A leader's ISR is smaller than `min.insync.replicas`.
    BelowMinIsr,
    /// A follower truncated its log.
    FollowerTruncated,
    /// A replica was opened in a log directory that the controller does not know yet.
    DirectoryUnassigned,
    /// Records were committed on a replica whose log directory the controller does not know yet.
    CommittedInUnassignedDirectory,
    /// A move between log directories is about to replace the log with its copy.
    DirectorySwitching,
    /// Appended records became durable in the journal, and their segment is not flushed.
    JournalWritten,
    /// The journal is about to overwrite a half whose segments it has flushed.
    JournalHalfFreed,
    /// A group or transaction coordinator is loading its partition.
    CoordinatorLoading,
    /// A partition is waiting for the coordinator to verify a transaction.
    TransactionVerifying,
    /// A transaction is decided and its markers are not written yet.
    TransactionDecided,
    /// The logs of a deleted topic are closed, and are not renamed to copies yet.
    DeletedLogsClosed,
    /// A starting broker found the log of a topic that was deleted while it was down.
    DeletionMissed,
    /// A copy has its log's name again, and is not open yet.
    CopyRestored,
    /// The copies of a deleted topic are about to be removed from a disk that is nearly full.
    CopiesRemovedForSpace,
    /// A leader aborts a transaction that was open when its topic was deleted.
    RestoredTransactionAborted,
}

/// An event that a node reports to the simulation.
#[derive(Debug, Clone, Copy)]
pub enum Event<'a> {
    Reached(Point),
    /// The high watermark of a replica advanced to this offset.
    Committed(Replica<'a>, Offset),
    /// A replica that is in the ISR, or is an eligible leader, was opened with this log end offset.
    OpenedElectable(Replica<'a>, Offset),
    /// A follower truncated below its high watermark, to this offset.
    TruncatedCommitted(Replica<'a>, Offset),
}

/// The id of a topic, and the name of one of its partitions.
pub type Replica<'a> = (TopicId, &'a TopicPartition);

/// Reports that this node reached `point`.
#[inline]
pub fn reach(point: Point) {
    reach_if(point, || true);
}

/// Reports `point` if `condition` holds. The condition is evaluated only while a simulation
/// observes the node.
#[inline]
pub fn reach_if(point: Point, condition: impl FnOnce() -> bool) {
    if is_observed() && condition() {
        report(Event::Reached(point));
    }
}

/// Lets the simulation delay the step that follows `point`, which widens a window that is usually
/// milliseconds long.
#[cfg(not(any(test, feature = "test-support")))]
pub async fn stall(_: Point) {}

#[cfg(not(any(test, feature = "test-support")))]
fn is_observed() -> bool {
    false
}

#[cfg(not(any(test, feature = "test-support")))]
pub fn report(_: Event<'_>) {}

#[cfg(any(test, feature = "test-support"))]
pub use observed::{is_observed, observe, report, set_stalls, stall};

#[cfg(any(test, feature = "test-support"))]
mod observed {
    use std::cell::RefCell;
    use std::time::Duration;

    use super::{Event, Point};

    type Observer = Box<dyn Fn(Event<'_>)>;
    type Stalls = Box<dyn Fn(Point) -> Option<Duration>>;

    thread_local! {
        static OBSERVER: RefCell<Option<Observer>> = const { RefCell::new(None) };
        static STALLS: RefCell<Option<Stalls>> = const { RefCell::new(None) };
    }

    /// Calls `observer` for every event on this thread, which runs all nodes of a simulation.
    pub fn observe(observer: impl Fn(Event<'_>) + 'static) {
        OBSERVER.set(Some(Box::new(observer)));
    }

    /// Lets `stalls` decide how long each call of [`stall`] on this thread takes.
    pub fn set_stalls(stalls: impl Fn(Point) -> Option<Duration> + 'static) {
        STALLS.set(Some(Box::new(stalls)));
    }

    pub async fn stall(point: Point) {
        if let Some(delay) = STALLS.with_borrow(|stalls| stalls.as_ref()?(point)) {
            tokio::time::sleep(delay).await;
        }
    }

    pub fn is_observed() -> bool {
        OBSERVER.with_borrow(Option::is_some)
    }

    pub fn report(event: Event<'_>) {
        OBSERVER.with_borrow(|observer| observer.iter().for_each(|observer| observer(event)));
    }
}
