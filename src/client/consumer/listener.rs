//! What a program may do when partitions come to its consumer, or go.

use std::future::Future;
use std::pin::Pin;

use super::Consumer;
use milena_wire::model::TopicPartition;

/// Told when partitions of a subscription come and go (Kafka's interface of that name).
///
/// Its methods are called within [`Consumer::poll`], one at a time, and the group waits for them. They may
/// commit, seek and ask for positions, but not poll. One whose poll was given up before it was done is
/// called again by the next.
///
/// ```
/// use milena::client::{Consumer, ConsumerRebalanceListener};
/// use milena::model::TopicPartition;
///
/// struct Committing;
///
/// impl ConsumerRebalanceListener for Committing {
///     async fn revoked(&mut self, consumer: &Consumer, partitions: &[TopicPartition]) {
///         if let Err(error) = consumer.commit().await {
///             eprintln!("{partitions:?} are read again: {error}");
///         }
///     }
/// }
/// ```
pub trait ConsumerRebalanceListener: Send + 'static {
    /// These partitions go to other members as soon as this returns: the last moment to commit them.
    fn revoked(
        &mut self,
        consumer: &Consumer,
        partitions: &[TopicPartition],
    ) -> impl Future<Output = ()> + Send {
        let _ = (consumer, partitions);
        async {}
    }

    /// These partitions came, beside those that are there already.
    fn assigned(
        &mut self,
        consumer: &Consumer,
        partitions: &[TopicPartition],
    ) -> impl Future<Output = ()> + Send {
        let _ = (consumer, partitions);
        async {}
    }

    /// These partitions were given to others before, because the group did not hear from this consumer.
    /// Their offsets cannot be committed any more. The same as [`revoked`](Self::revoked) unless
    /// something else is said.
    fn lost(
        &mut self,
        consumer: &Consumer,
        partitions: &[TopicPartition],
    ) -> impl Future<Output = ()> + Send {
        self.revoked(consumer, partitions)
    }
}

/// What has happened to partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    Revoked,
    Assigned,
    Lost,
}

/// A listener of whatever type.
pub(super) trait AnyListener: Send {
    fn tell<'a>(
        &'a mut self,
        change: Change,
        consumer: &'a Consumer,
        partitions: &'a [TopicPartition],
    ) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>>;
}

impl<L: ConsumerRebalanceListener> AnyListener for L {
    fn tell<'a>(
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
