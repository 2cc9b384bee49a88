//! The rebalance listener: callbacks for assigned, revoked and lost partitions.

use std::future::Future;
use std::pin::Pin;

use super::Consumer;
use milena_wire::model::TopicPartition;

/// Callbacks for changes to a subscribed consumer's assignment, equivalent to Kafka's
/// `ConsumerRebalanceListener`.
///
/// The callbacks run one at a time inside [`Consumer::poll`], and the rebalance waits for them.
/// They may commit, seek and query positions, but must not poll. If the poll is cancelled before a
/// callback completes, the next poll calls it again.
///
/// ```
/// use milena::client::{Consumer, ConsumerRebalanceListener};
/// use milena::model::TopicPartition;
///
/// struct CommitOnRevoke;
///
/// impl ConsumerRebalanceListener for CommitOnRevoke {
///     async fn revoked(&mut self, consumer: &Consumer, partitions: &[TopicPartition]) {
///         if let Err(error) = consumer.commit().await {
///             eprintln!("records of {partitions:?} may be redelivered: {error}");
///         }
///     }
/// }
/// ```
pub trait ConsumerRebalanceListener: Send + 'static {
    /// Called before `partitions` are reassigned to other members. This is the last chance to
    /// commit their offsets.
    fn revoked(
        &mut self,
        consumer: &Consumer,
        partitions: &[TopicPartition],
    ) -> impl Future<Output = ()> + Send {
        let _ = (consumer, partitions);
        async {}
    }

    /// Called with the partitions that were added to the assignment.
    fn assigned(
        &mut self,
        consumer: &Consumer,
        partitions: &[TopicPartition],
    ) -> impl Future<Output = ()> + Send {
        let _ = (consumer, partitions);
        async {}
    }

    /// Called when `partitions` may already belong to other members, for example after a session
    /// timeout. Their offsets can no longer be committed. The default implementation calls
    /// [`revoked`](Self::revoked).
    fn lost(
        &mut self,
        consumer: &Consumer,
        partitions: &[TopicPartition],
    ) -> impl Future<Output = ()> + Send {
        self.revoked(consumer, partitions)
    }
}

/// The kind of an assignment change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    Revoked,
    Assigned,
    Lost,
}

/// An object-safe form of [`ConsumerRebalanceListener`].
pub(super) trait AnyListener: Send {
    fn notify<'a>(
        &'a mut self,
        change: Change,
        consumer: &'a Consumer,
        partitions: &'a [TopicPartition],
    ) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>>;
}

impl<L: ConsumerRebalanceListener> AnyListener for L {
    fn notify<'a>(
        &'a mut self,
        change: Change,
        consumer: &'a Consumer,
        partitions: &'a [TopicPartition],
    ) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>> {
        match change {
            Change::Revoked => Box::pin(self.revoked(consumer, partitions)),
            Change::Assigned => Box::pin(self.assigned(consumer, partitions)),
            Change::Lost => Box::pin(self.lost(consumer, partitions)),
        }
    }
}
