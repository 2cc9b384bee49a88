//! The `Consumer` methods for seeking, pausing, committing and looking up offsets.

use std::collections::BTreeMap;

use tokio::time::Instant;

use super::Consumer;
use super::partitions::Start;
use super::progress::Position;
use crate::cluster::{FoundOffsets, OffsetSpec, list_offsets};
use crate::{ClientError, OffsetAndMetadata};
use milena_wire::CollectTree as _;
use milena_wire::model::{LeaderEpoch, Offset, Timestamp, TopicPartition};

/// The first record at or after a timestamp, as returned by [`Consumer::offsets_for_times`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct OffsetAndTimestamp {
    /// The record's offset.
    pub offset: Offset,
    /// The record's timestamp.
    pub timestamp: Timestamp,
    /// The record's leader epoch, or [`LeaderEpoch::NONE`] if unknown.
    pub leader_epoch: LeaderEpoch,
}

impl Consumer {
    /// Sets the offset of the next record to read from `partition`.
    ///
    /// # Errors
    /// Returns [`ClientError::Invalid`] if the partition is not assigned to this consumer.
    pub async fn seek(
        &self,
        partition: &TopicPartition,
        offset: Offset,
    ) -> Result<(), ClientError> {
        let start = Start::At(Position::at(offset));
        self.start(std::slice::from_ref(partition), start).await
    }

    /// Like [`seek`](Consumer::seek), with the leader epoch of the previous record. The consumer then
    /// detects a truncation of the log before `offset`.
    ///
    /// # Errors
    /// The same as for [`seek`](Consumer::seek).
    #[doc(hidden)]
    pub async fn seek_with_epoch(
        &self,
        partition: &TopicPartition,
        offset: Offset,
        leader_epoch: LeaderEpoch,
    ) -> Result<(), ClientError> {
        let start = Start::At(Position {
            offset,
            leader_epoch,
        });
        self.start(std::slice::from_ref(partition), start).await
    }

    /// Returns the arguments of [`seek_with_epoch`](Consumer::seek_with_epoch) that continue after the
    /// records returned so far. A partition without a position yet is omitted.
    ///
    /// # Errors
    /// Returns [`ClientError::Closed`] if the consumer is closed.
    #[doc(hidden)]
    pub async fn positions(
        &self,
    ) -> Result<BTreeMap<TopicPartition, (Offset, LeaderEpoch)>, ClientError> {
        self.execute(|actor, _, reply| drop(reply.send(Ok(actor.positions()))))
            .await
    }

    /// Returns how many connections the consumer has made. While the number stays the same, all its
    /// records are from broker processes that it was already connected to.
    ///
    /// # Errors
    /// Returns [`ClientError::Closed`] if the consumer is closed.
    #[doc(hidden)]
    pub async fn connections_made(&self) -> Result<u64, ClientError> {
        self.execute(|actor, _, reply| drop(reply.send(Ok(actor.cluster().0.connections_made()))))
            .await
    }

    /// Seeks to the log start offset of each partition.
    ///
    /// # Errors
    /// The same as for [`seek`](Consumer::seek).
    pub async fn seek_to_beginning(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<(), ClientError> {
        let start = Start::Search(OffsetSpec::Earliest);
        self.start(partitions, start).await
    }

    /// Seeks to the end of each partition, so that only new records are read.
    ///
    /// # Errors
    /// The same as for [`seek`](Consumer::seek).
    pub async fn seek_to_end(&self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        let start = Start::Search(OffsetSpec::Latest);
        self.start(partitions, start).await
    }

    async fn start(&self, partitions: &[TopicPartition], start: Start) -> Result<(), ClientError> {
        let partitions = partitions.to_vec();
        self.execute(move |actor, _, reply| drop(reply.send(actor.seek(&partitions, start))))
            .await
    }

    /// Stops returning records from `partitions` until [`resume`](Consumer::resume) is called. The
    /// partitions stay assigned.
    ///
    /// # Errors
    /// The same as for [`seek`](Consumer::seek).
    pub async fn pause(&self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        self.set_paused(partitions, true).await
    }

    /// Resumes paused partitions.
    ///
    /// # Errors
    /// The same as for [`seek`](Consumer::seek).
    pub async fn resume(&self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        self.set_paused(partitions, false).await
    }

    async fn set_paused(
        &self,
        partitions: &[TopicPartition],
        is_paused: bool,
    ) -> Result<(), ClientError> {
        let partitions = partitions.to_vec();
        self.execute(move |actor, _, reply| drop(reply.send(actor.pause(&partitions, is_paused))))
            .await
    }

    /// Returns the currently assigned partitions, sorted.
    ///
    /// # Errors
    /// Returns [`ClientError::Closed`] if the consumer is closed.
    pub async fn assignment(&self) -> Result<Vec<TopicPartition>, ClientError> {
        self.execute(|actor, _, reply| drop(reply.send(Ok(actor.assignment()))))
            .await
    }

    /// Returns the offset of the next record that will be returned from `partition`.
    ///
    /// # Errors
    /// The same as for [`seek`](Consumer::seek). Also fails if the position is not determined
    /// within `default.api.timeout.ms`.
    pub async fn position(&self, partition: &TopicPartition) -> Result<Offset, ClientError> {
        let partition = partition.clone();
        self.execute(move |actor, _, reply| actor.position(partition, reply))
            .await
    }

    /// Commits the offsets of all records returned so far.
    ///
    /// # Errors
    /// Fails if the partitions have been reassigned to other members, or the coordinator does not
    /// respond within `default.api.timeout.ms`.
    pub async fn commit(&self) -> Result<(), ClientError> {
        self.execute(|actor, ctx, reply| actor.commit(None, reply, ctx))
            .await
    }

    /// Commits the given offsets. Each is the offset of the next record to read.
    ///
    /// # Errors
    /// The same as for [`commit`](Consumer::commit).
    pub async fn commit_offsets(
        &self,
        offsets: impl IntoIterator<Item = (TopicPartition, OffsetAndMetadata)>,
    ) -> Result<(), ClientError> {
        let offsets: BTreeMap<_, _> = offsets.into_iter().collect_tree();
        let offsets = Some(offsets.into_iter().collect());
        self.execute(|actor, ctx, reply| actor.commit(offsets, reply, ctx))
            .await
    }

    /// Like [`commit`](Consumer::commit), but returns immediately and passes the result to `then`.
    /// The callback runs on the client thread and must not block. Commits reach the coordinator in
    /// the order of the calls.
    pub fn commit_async(&self, then: impl FnOnce(Result<(), ClientError>) + Send + 'static) {
        let (reply, receiver) = tokio::sync::oneshot::channel();
        self.command(move |actor, ctx| {
            actor.commit(None, reply, ctx);
            milena_net::spawn(
                async move { then(receiver.await.unwrap_or(Err(ClientError::Closed))) },
            );
        });
    }

    /// Returns the group's committed offset for each partition, or `None` if it has none.
    ///
    /// # Errors
    /// Fails if `group.id` is not set, or the coordinator does not respond within
    /// `default.api.timeout.ms`.
    pub async fn committed(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, Option<OffsetAndMetadata>>, ClientError> {
        let partitions = sorted(partitions);
        self.execute(move |actor, _, reply| actor.fetch_committed(partitions, reply))
            .await
    }

    /// Returns the first record at or after the given timestamp in each partition, or `None` if
    /// there is no such record.
    ///
    /// # Errors
    /// Fails if a leader rejects the request or does not respond within `default.api.timeout.ms`.
    pub async fn offsets_for_times(
        &self,
        times: impl IntoIterator<Item = (TopicPartition, Timestamp)>,
    ) -> Result<BTreeMap<TopicPartition, Option<OffsetAndTimestamp>>, ClientError> {
        let lookups = times
            .into_iter()
            .map(|(partition, time)| (partition, OffsetSpec::At(time)));
        let found = self.list(lookups.collect()).await?;
        let found = found.into_iter().map(|(partition, found)| {
            let found = found.map(|found| OffsetAndTimestamp {
                offset: found.offset,
                timestamp: found.timestamp,
                leader_epoch: found.leader_epoch,
            });
            (partition, found)
        });
        Ok(found.collect_tree())
    }

    /// Returns the log start offset of each partition.
    ///
    /// # Errors
    /// The same as for [`offsets_for_times`](Consumer::offsets_for_times).
    pub async fn beginning_offsets(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, Offset>, ClientError> {
        self.bounds(partitions, OffsetSpec::Earliest).await
    }

    /// Returns the end offset of each partition: the high watermark, or the last stable offset with
    /// `isolation.level=read_committed`.
    ///
    /// # Errors
    /// The same as for [`offsets_for_times`](Consumer::offsets_for_times).
    pub async fn end_offsets(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, Offset>, ClientError> {
        self.bounds(partitions, OffsetSpec::Latest).await
    }

    async fn bounds(
        &self,
        partitions: &[TopicPartition],
        spec: OffsetSpec,
    ) -> Result<BTreeMap<TopicPartition, Offset>, ClientError> {
        let lookups = partitions.iter().map(|partition| (partition.clone(), spec));
        let found = self.list(lookups.collect()).await?.into_iter();
        Ok(found
            .filter_map(|(partition, found)| Some((partition, found?.offset)))
            .collect_tree())
    }

    async fn list(
        &self,
        lookups: Vec<(TopicPartition, OffsetSpec)>,
    ) -> Result<FoundOffsets, ClientError> {
        self.execute(move |actor, _, reply| {
            let (cluster, committed_only) = actor.cluster();
            let deadline = Instant::now() + cluster.settings().api_timeout;
            milena_net::spawn(async move {
                let found = list_offsets(&cluster, lookups, committed_only, deadline).await;
                // The caller may have stopped waiting.
                let _ = reply.send(found);
            });
        })
        .await
    }
}

fn sorted(partitions: &[TopicPartition]) -> Vec<TopicPartition> {
    let mut partitions = partitions.to_vec();
    partitions.sort_unstable();
    partitions.dedup();
    partitions
}
