//! Offsets as a program asks for them, sets them and commits them.

use std::collections::BTreeMap;

use tokio::time::Instant;

use super::Consumer;
use super::partitions::Start;
use super::progress::Position;
use crate::cluster::{FoundOffsets, OffsetSpec, list_offsets};
use crate::{ClientError, OffsetAndMetadata};
use milena_wire::model::{LeaderEpoch, Offset, Timestamp, TopicPartition};

/// The first record of a partition from a time on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct OffsetAndTimestamp {
    /// Its offset.
    pub offset: Offset,
    /// Its timestamp.
    pub timestamp: Timestamp,
    /// The epoch of the leader that took it; [`LeaderEpoch::NONE`] if it is not known.
    pub leader_epoch: LeaderEpoch,
}

impl Consumer {
    /// Reads a partition from this offset on.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if it is not assigned to this consumer.
    pub async fn seek(
        &self,
        partition: &TopicPartition,
        offset: Offset,
    ) -> Result<(), ClientError> {
        let start = Start::At(Position::at(offset));
        self.start(std::slice::from_ref(partition), start).await
    }

    /// Reads partitions from their first records on.
    ///
    /// # Errors
    /// As [`seek`](Consumer::seek).
    pub async fn seek_to_beginning(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<(), ClientError> {
        let start = Start::Search(OffsetSpec::Earliest);
        self.start(partitions, start).await
    }

    /// Reads of partitions what comes from now on.
    ///
    /// # Errors
    /// As [`seek`](Consumer::seek).
    pub async fn seek_to_end(&self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        let start = Start::Search(OffsetSpec::Latest);
        self.start(partitions, start).await
    }

    async fn start(&self, partitions: &[TopicPartition], start: Start) -> Result<(), ClientError> {
        let partitions = partitions.to_vec();
        self.ask(move |actor, _, told| drop(told.send(actor.seek(&partitions, start))))
            .await
    }

    /// Gives no records of these partitions until [`resume`](Consumer::resume). They stay its own.
    ///
    /// # Errors
    /// As [`seek`](Consumer::seek).
    pub async fn pause(&self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        self.set_paused(partitions, true).await
    }

    /// Goes on with these partitions.
    ///
    /// # Errors
    /// As [`seek`](Consumer::seek).
    pub async fn resume(&self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        self.set_paused(partitions, false).await
    }

    async fn set_paused(
        &self,
        partitions: &[TopicPartition],
        is_paused: bool,
    ) -> Result<(), ClientError> {
        let partitions = partitions.to_vec();
        self.ask(move |actor, _, told| drop(told.send(actor.pause(&partitions, is_paused))))
            .await
    }

    /// The partitions it reads now, in order.
    ///
    /// # Errors
    /// [`ClientError::Closed`].
    pub async fn assignment(&self) -> Result<Vec<TopicPartition>, ClientError> {
        self.ask(|actor, _, told| drop(told.send(Ok(actor.assignment()))))
            .await
    }

    /// The offset of the next record that it will give of a partition.
    ///
    /// # Errors
    /// As [`seek`](Consumer::seek), and when it is not found within `default.api.timeout.ms`.
    pub async fn position(&self, partition: &TopicPartition) -> Result<Offset, ClientError> {
        let partition = partition.clone();
        self.ask(move |actor, _, told| actor.position(partition, told))
            .await
    }

    /// Commits for the group everything that this consumer has given so far.
    ///
    /// # Errors
    /// When others have the partitions now, or the group does not answer within `default.api.timeout.ms`.
    pub async fn commit(&self) -> Result<(), ClientError> {
        self.ask(|actor, ctx, told| actor.commit(None, told, ctx))
            .await
    }

    /// Commits these offsets for the group: for each partition the next one to be read.
    ///
    /// # Errors
    /// As [`commit`](Consumer::commit).
    pub async fn commit_offsets(
        &self,
        offsets: impl IntoIterator<Item = (TopicPartition, OffsetAndMetadata)>,
    ) -> Result<(), ClientError> {
        let offsets: BTreeMap<_, _> = offsets.into_iter().collect();
        let offsets = Some(offsets.into_iter().collect());
        self.ask(|actor, ctx, told| actor.commit(offsets, told, ctx))
            .await
    }

    /// Commits as [`commit`](Consumer::commit) does and does not wait: `then` is called with what came of it,
    /// on a thread on which it must not wait either. Commits reach the group in their order.
    pub fn commit_async(&self, then: impl FnOnce(Result<(), ClientError>) + Send + 'static) {
        let (told, answer) = tokio::sync::oneshot::channel();
        self.order(move |actor, ctx| {
            actor.commit(None, told, ctx);
            actix_rt::spawn(async move { then(answer.await.unwrap_or(Err(ClientError::Closed))) });
        });
    }

    /// What the group has committed of these partitions; `None` where nothing.
    ///
    /// # Errors
    /// Without a `group.id`, or when the group does not answer within `default.api.timeout.ms`.
    pub async fn committed(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, Option<OffsetAndMetadata>>, ClientError> {
        let partitions = sorted(partitions);
        self.ask(move |actor, _, told| actor.tell_committed(partitions, told))
            .await
    }

    /// The first record of each partition with this timestamp or a later one; `None` where there is none.
    ///
    /// # Errors
    /// When a leader does not answer within `default.api.timeout.ms`, or refuses.
    pub async fn offsets_for_times(
        &self,
        times: impl IntoIterator<Item = (TopicPartition, Timestamp)>,
    ) -> Result<BTreeMap<TopicPartition, Option<OffsetAndTimestamp>>, ClientError> {
        let times = times.into_iter();
        let asked = times.map(|(partition, time)| (partition, OffsetSpec::At(time)));
        let found = self.list(asked.collect()).await?;
        let found = found.into_iter().map(|(partition, found)| {
            let found = found.map(|found| OffsetAndTimestamp {
                offset: found.offset,
                timestamp: found.timestamp,
                leader_epoch: found.leader_epoch,
            });
            (partition, found)
        });
        Ok(found.collect())
    }

    /// The first offset of each partition.
    ///
    /// # Errors
    /// As [`offsets_for_times`](Consumer::offsets_for_times).
    pub async fn beginning_offsets(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, Offset>, ClientError> {
        self.bounds(partitions, OffsetSpec::Earliest).await
    }

    /// The offset behind the last record of each partition that this consumer can read: with
    /// `isolation.level=read_committed` the last one that is decided.
    ///
    /// # Errors
    /// As [`offsets_for_times`](Consumer::offsets_for_times).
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
        let asked = partitions.iter().map(|partition| (partition.clone(), spec));
        let found = self.list(asked.collect()).await?.into_iter();
        let found = found.filter_map(|(partition, found)| Some((partition, found?.offset)));
        Ok(found.collect())
    }

    async fn list(
        &self,
        asked: Vec<(TopicPartition, OffsetSpec)>,
    ) -> Result<FoundOffsets, ClientError> {
        self.ask(move |actor, _, told| {
            let (cluster, committed_only) = actor.cluster();
            let deadline = Instant::now() + cluster.settings().api_timeout;
            actix_rt::spawn(async move {
                let found = list_offsets(&cluster, asked, committed_only, deadline).await;
                // Who asked may not wait any more.
                let _ = told.send(found);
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
