//! Completes the realignment or the promotion of each partition that this broker leads.
//!
//! Invariant: a step can be repeated, by this leader or by the next, until its report is committed.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;

use super::{LINGER, Leader};
use crate::node::{Task, changed, some_of};
use milena_actors::log::requests::WriteError;
use milena_actors::partition::messages::{GetView, ListProducers, View};
use milena_actors::partition::mirror::{AppendSeal, CheckSeal, ListFollowersBehind};
use milena_metadata::controller::PartitionReport;
use milena_metadata::mirrors::is_seamless;
use milena_replication::PartitionKey;
use milena_wire::CollectTree as _;
use milena_wire::model::mirror::{PartitionState, Promotion, Realignment, TopicMode};
use milena_wire::model::{BrokerId, LeaderEpoch, Offset, TopicPartition};
use milena_wire::record::{BuildError, EndTransactionMarker, ProducerReset, Scratch, ValidBatch};

const RETRY_MIN: Duration = Duration::from_millis(20);
const RETRY_MAX: Duration = Duration::from_secs(2);
/// How long the followers may take to replicate the records of a promotion.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(30);

/// Why a step has not completed yet.
#[derive(Debug, thiserror::Error)]
enum Waiting {
    #[error("its log is not ready")]
    NotReady,
    #[error("it waits until the brokers {} have truncated their replicas too", some_of(.0))]
    Followers(Vec<BrokerId>),
    #[error("it waits until enough in-sync replicas have flushed the copy")]
    Flush,
    #[error("the end of the copy cannot be written: {0}")]
    Write(#[from] WriteError),
}

/// The state of one partition in one leader epoch.
#[derive(Clone, PartialEq)]
struct Transition {
    key: PartitionKey,
    name: TopicPartition,
    epoch: LeaderEpoch,
    state: PartitionState,
}

pub(super) async fn run(leader: &Rc<Leader>) {
    let mut images = leader.node.parts.images.clone();
    let mut running: BTreeMap<PartitionKey, (Transition, Task)> = BTreeMap::new();
    loop {
        let image = Arc::clone(&images.borrow_and_update());
        let mut before = std::mem::take(&mut running);
        let mut led = Vec::new();
        for partition in leader.partitions(&image) {
            let state = &partition.mirror.state;
            let is_active = partition.origin.mode != TopicMode::Paused
                && !matches!(state, PartitionState::Failed(_));
            led.push((partition.key, is_active));
            if is_active && *state != PartitionState::Copying {
                let wanted = Transition {
                    key: partition.key,
                    name: TopicPartition::new(Arc::clone(&partition.topic.name), partition.key.1),
                    epoch: partition.epoch,
                    state: state.clone(),
                };
                let task = before
                    .remove(&partition.key)
                    .filter(|(it, _)| *it == wanted);
                let start = || {
                    (
                        wanted.clone(),
                        Task::spawn(wanted.complete(Rc::clone(leader))),
                    )
                };
                running.insert(partition.key, task.unwrap_or_else(start));
            }
        }
        drop(before);
        leader.board.lead(&led.into_iter().collect_tree());
        changed(&mut images).await;
        tokio::time::sleep(LINGER).await;
    }
}

impl Transition {
    /// Repeats the step until it succeeds, and then its report until the task is dropped.
    async fn complete(self, leader: Rc<Leader>) {
        let mut backoff = RETRY_MIN;
        let state = loop {
            let next = match self.state {
                PartitionState::Sealing { epoch, source_end } => {
                    self.seal(&leader, epoch, source_end).await
                }
                _ => self.realign(&leader).await,
            };
            match next {
                Ok(state) => break state,
                Err(reason) => leader.board.note_error(self.key, reason.to_string()),
            }
            tokio::time::sleep(backoff).await;
            backoff = RETRY_MAX.min(backoff * 2);
        };
        let report = PartitionReport {
            key: self.key,
            leader_epoch: self.epoch,
            state,
        };
        while leader.reports.send(report.clone()).is_ok() {
            tokio::time::sleep(RETRY_MAX).await;
        }
    }

    /// Waits for the partition, which has realigned its log before leading. The offsets of removed
    /// records are used again, so no replica may keep one, even if it is down.
    async fn realign(&self, leader: &Leader) -> Result<PartitionState, Waiting> {
        let epoch = self.epoch;
        let router = &leader.node.parts.router;
        let behind = router
            .call(self.key, |slot| ListFollowersBehind { epoch, slot })
            .await;
        let behind = behind.ok_or(Waiting::NotReady)?;
        let is_truncation = matches!(
            self.state,
            PartitionState::Realigning(Realignment::TruncateTo(_))
        );
        if is_truncation && !behind.is_empty() {
            return Err(Waiting::Followers(behind));
        }
        Ok(PartitionState::Copying)
    }

    /// Ends the copy, and describes its end. `first_epoch` is above the epochs of the source.
    async fn seal(
        &self,
        leader: &Leader,
        first_epoch: LeaderEpoch,
        source_end: Option<Offset>,
    ) -> Result<PartitionState, Waiting> {
        let router = &leader.node.parts.router;
        let get_view = |slot| GetView {
            current_epoch: Some(self.epoch),
            any_replica: false,
            slot,
        };
        let view = router.call(self.key, get_view).await.and_then(Result::ok);
        let view = view.ok_or(Waiting::NotReady)?;
        let copied = view
            .log
            .end_offset_for_epoch(LeaderEpoch(first_epoch.0 - 1));
        let (_, end) = copied.ok_or(Waiting::NotReady)?;
        if source_end.is_some_and(|source_end| end < source_end) {
            return Ok(PartitionState::Copying);
        }
        self.end_producers(leader).await?;
        let clock = leader.node.parts.outside.clock;
        let mut aborted = aborted_since(view, end).await.ok_or(Waiting::NotReady)?;
        for (producer, first) in &aborted {
            log::warn!(
                "the promotion of {} has aborted the open transaction of producer {producer}, which began at offset {first}",
                self.name
            );
        }
        let aborted_count = aborted.len();
        aborted.truncate(Promotion::ABORTED_MAX);
        Ok(PartitionState::Promoted(Promotion {
            end,
            is_planned: source_end.is_some(),
            source_end: source_end
                .map(|it| (it, clock.wall()))
                .or(leader.board.last_contact(self.key)),
            aborted_count,
            aborted,
        }))
    }

    /// Aborts the open transactions, and requires that the in-sync replicas have flushed the log. Below
    /// the level at which the metadata marks the end of the copy, a record marks it.
    async fn end_producers(&self, leader: &Leader) -> Result<(), Waiting> {
        let router = &leader.node.parts.router;
        let clock = leader.node.parts.outside.clock;
        let append = async |batch: Result<Bytes, BuildError>| {
            let batch = batch
                .ok()
                .and_then(|batch| ValidBatch::from_builder(batch, &mut Scratch::new()).ok());
            let batch = batch.ok_or(Waiting::NotReady)?;
            let append = |slot| AppendSeal {
                batch,
                epoch: self.epoch,
                deadline: clock.now() + COMMIT_TIMEOUT,
                slot,
            };
            let appended = router.call(self.key, append).await;
            Ok::<_, Waiting>(appended.ok_or(Waiting::NotReady)??)
        };
        let producers = router.call(self.key, |slot| ListProducers { slot }).await;
        let mut open = producers.and_then(Result::ok).ok_or(Waiting::NotReady)?;
        open.retain(|producer| producer.transaction_start.is_some());
        open.sort_unstable_by_key(|producer| producer.transaction_start);
        let markers = open.iter().map(|producer| {
            let marker = EndTransactionMarker {
                committed: false,
                coordinator_epoch: producer.coordinator_epoch.max(0),
            };
            marker.batch(producer.producer_id, producer.producer_epoch, clock.wall())
        });
        try_join_all(markers.map(append)).await?;
        let image = leader.node.image();
        if !is_seamless(&image) {
            // It follows the markers, because it keeps the producer of an open transaction.
            let kept = image.mirrors.skipped_producer_ids.clone();
            append(ProducerReset { kept }.batch(clock.wall())).await?;
            return Ok(());
        }
        let epoch = self.epoch;
        let is_flushed = router
            .call(self.key, |slot| CheckSeal { epoch, slot })
            .await;
        let is_flushed = is_flushed.ok_or(Waiting::NotReady)?;
        is_flushed.then_some(()).ok_or(Waiting::Flush)
    }
}

/// Returns the producer and the first offset of each transaction that was aborted at or after `end`,
/// also by an earlier leader.
async fn aborted_since(view: View, end: Offset) -> Option<Vec<(i64, Offset)>> {
    let log = view.log;
    let aborted = view
        .threads
        .run(move || log.aborted_transactions(end, log.log_end_offset()));
    let aborted = aborted
        .await
        .ok()?
        .ok()?
        .into_iter()
        .filter(|it| it.last_offset >= end);
    Some(
        aborted
            .map(|it| (it.producer_id.0, it.first_offset))
            .collect(),
    )
}
