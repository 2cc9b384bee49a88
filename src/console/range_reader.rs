//! Reads given ranges of a topic, with the transaction status of each record.
//!
//! Only a `read_committed` fetch lists the aborted transactions, and it stops at the last stable
//! offset. The offsets beyond it are read in a second pass. Invariant: a record is reported as
//! committed only if a `read_committed` consumer receives it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use crate::context::Context;
use crate::error::Result;
use milena_client::{Consumer, IsolationLevel, OffsetSpec};
use milena_wire::CollectTree as _;
use milena_wire::model::{Offset, TopicPartition};
use milena_wire::record::ConsumerRecord;

const POLL_TIME: Duration = Duration::from_millis(50);

/// A range of offsets for each partition.
pub(crate) type Ranges = BTreeMap<i32, Range<i64>>;

/// Whether `read_committed` consumers receive a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Status {
    /// Its transaction was committed, or it has none.
    Committed,
    Aborted,
    /// Its transaction is open.
    Uncommitted,
    /// An earlier transaction is open. The outcome of its own, if it has one, is unknown.
    HeldBack,
}

impl Status {
    pub(crate) fn is_final(self) -> bool {
        matches!(self, Status::Committed | Status::Aborted)
    }
}

/// Looks up an offset in each partition. Partitions that fail or have no such offset are omitted.
async fn offsets(
    cx: &Context,
    topic: &str,
    partitions: &[i32],
    spec: OffsetSpec,
    isolation: IsolationLevel,
) -> Result<BTreeMap<i32, i64>> {
    if partitions.is_empty() {
        return Ok(BTreeMap::new());
    }
    let request = partitions
        .iter()
        .map(|index| (TopicPartition::new(topic, *index), spec));
    let listed = cx
        .admin()?
        .list_offsets(request.collect_tree(), isolation)
        .await?;
    let found = listed
        .into_iter()
        .filter_map(|(name, listed)| Some((name.partition, listed.ok()?.offset?.0)));
    Ok(found.collect_tree())
}

/// Returns the offsets that each available partition holds.
pub(crate) async fn log_ranges(
    cx: &Context,
    topic: &str,
    partitions: &[i32],
    isolation: IsolationLevel,
) -> Result<Ranges> {
    let (starts, ends) = tokio::try_join!(
        offsets(cx, topic, partitions, OffsetSpec::Earliest, isolation),
        offsets(cx, topic, partitions, OffsetSpec::Latest, isolation)
    )?;
    let ranges = ends
        .into_iter()
        .filter_map(|(index, end)| Some((index, end.min(*starts.get(&index)?)..end)));
    Ok(ranges.collect_tree())
}

/// Reads ranges of one topic. The records of each partition are in offset order.
pub(crate) struct RangeReader {
    stable: Pass,
    /// Created when a range first extends beyond the last stable offset.
    unstable: Option<Pass>,
    /// The first offset of each open transaction, by partition and producer id.
    open: BTreeMap<(i32, i64), Offset>,
}

impl RangeReader {
    pub(crate) fn new(cx: &Context, topic: &str) -> Result<RangeReader> {
        Ok(RangeReader {
            stable: Pass::new(cx, topic, "read_committed")?,
            unstable: None,
            open: BTreeMap::new(),
        })
    }

    pub(crate) async fn start(&mut self, cx: &Context, mut ranges: Ranges) -> Result<()> {
        ranges.retain(|_, range| !range.is_empty());
        let topic = &self.stable.topic;
        let partitions = Vec::from_iter(ranges.keys().copied());
        let committed = IsolationLevel::ReadCommitted;
        let stable_ends = offsets(cx, topic, &partitions, OffsetSpec::Latest, committed).await?;
        let mut beyond = Ranges::new();
        for (index, range) in &mut ranges {
            if let Some(stable_end) = stable_ends.get(index).filter(|end| **end < range.end) {
                beyond.insert(*index, range.start.max(*stable_end)..range.end);
                range.end = *stable_end;
            }
        }
        if !beyond.is_empty() {
            self.open = open_transactions(cx, topic, &beyond).await?;
            if self.unstable.is_none() {
                self.unstable = Some(Pass::new(cx, topic, "read_uncommitted")?);
            }
        }
        if let Some(unstable) = &mut self.unstable {
            unstable.start(beyond).await?;
        }
        self.stable.start(ranges).await
    }

    fn passes(&self) -> impl Iterator<Item = &Pass> {
        self.unstable.iter().chain([&self.stable])
    }

    /// Returns the partitions that are not yet read to the end of their range.
    pub(crate) fn pending(&self) -> BTreeSet<i32> {
        self.passes()
            .flat_map(|pass| pass.pending.keys().copied())
            .collect_tree()
    }

    pub(crate) fn is_done(&self) -> bool {
        self.passes().all(|pass| pass.pending.is_empty())
    }

    /// Passes each record to `visit`, until all ranges are read or the deadline is reached. Returns
    /// the partitions that are incomplete.
    pub(crate) async fn read_until(
        &mut self,
        deadline: Instant,
        mut visit: impl AsyncFnMut(&ConsumerRecord, Status) -> Result<()>,
    ) -> Result<BTreeSet<i32>> {
        let mut unvisited = BTreeSet::new();
        while !self.is_done() && Instant::now() < deadline {
            // A cancelled poll may lose records, but it leaves their partitions pending.
            let Ok(records) = timeout_at(deadline, self.poll()).await else {
                break;
            };
            for (record, status) in records? {
                if Instant::now() < deadline {
                    visit(&record, status).await?;
                } else {
                    unvisited.insert(record.partition);
                }
            }
            tokio::task::yield_now().await;
        }
        Ok(&unvisited | &self.pending())
    }

    /// Returns the next records within the ranges. The result is empty if none arrived in time.
    pub(crate) async fn poll(&mut self) -> Result<Vec<(ConsumerRecord, Status)>> {
        let unstable = self
            .unstable
            .as_mut()
            .filter(|_| self.stable.pending.is_empty());
        let is_stable = unstable.is_none();
        let records = unstable.unwrap_or(&mut self.stable).poll().await?;
        let with_status = |record: ConsumerRecord| {
            let status = match self.open.get(&(record.partition, record.producer_id.0)) {
                _ if record.is_aborted => Status::Aborted,
                _ if is_stable => Status::Committed,
                Some(start) if *start <= record.offset => Status::Uncommitted,
                _ => Status::HeldBack,
            };
            (record, status)
        };
        Ok(records.into_iter().map(with_status).collect())
    }
}

async fn open_transactions(
    cx: &Context,
    topic: &str,
    ranges: &Ranges,
) -> Result<BTreeMap<(i32, i64), Offset>> {
    let partitions = ranges
        .keys()
        .map(|index| TopicPartition::new(topic, *index));
    let described = cx
        .admin()?
        .describe_producers(partitions.collect_tree(), None)
        .await?;
    let open = described.into_iter().flat_map(|(name, producers)| {
        producers.into_iter().flatten().filter_map(move |producer| {
            Some((
                (name.partition, producer.producer_id),
                producer.transaction_start_offset?,
            ))
        })
    });
    Ok(open.collect_tree())
}

/// A consumer without a group that reads ranges at one isolation level.
struct Pass {
    consumer: Consumer,
    topic: String,
    /// The ranges that are not yet read to their end.
    pending: Ranges,
}

impl Pass {
    fn new(cx: &Context, topic: &str, isolation: &str) -> Result<Pass> {
        let consumer = cx.client()?.consumer_marking_aborted(&[
            ("allow.auto.create.topics", "false"),
            ("auto.offset.reset", "earliest"),
            ("fetch.max.bytes", "1048576"),
            ("fetch.max.wait.ms", "100"),
            ("isolation.level", isolation),
            ("max.partition.fetch.bytes", "262144"),
        ])?;
        Ok(Pass {
            consumer,
            topic: topic.to_owned(),
            pending: Ranges::new(),
        })
    }

    fn partition(&self, index: i32) -> TopicPartition {
        TopicPartition::new(self.topic.as_str(), index)
    }

    async fn start(&mut self, mut ranges: Ranges) -> Result<()> {
        ranges.retain(|_, range| !range.is_empty());
        let partitions: Vec<_> = ranges.keys().map(|index| self.partition(*index)).collect();
        if !partitions.is_empty() {
            self.consumer.assign(partitions.clone()).await?;
            for (partition, range) in partitions.iter().zip(ranges.values()) {
                self.consumer.seek(partition, Offset(range.start)).await?;
            }
            self.consumer.resume(&partitions).await?;
        }
        self.pending = ranges;
        Ok(())
    }

    async fn poll(&mut self) -> Result<Vec<ConsumerRecord>> {
        let mut records = self.consumer.poll(POLL_TIME).await?;
        let is_idle = records.is_empty();
        records.retain(|record| {
            self.pending
                .get_mut(&record.partition)
                .is_some_and(|range| {
                    let is_inside = range.contains(&record.offset.0);
                    range.start = range.start.max(record.offset.0.saturating_add(1));
                    is_inside
                })
        });
        let mut finished = Vec::new();
        for (index, range) in &self.pending {
            let partition = self.partition(*index);
            // A range can end in transaction markers or compacted records, which are not returned.
            if range.is_empty()
                || (is_idle && self.consumer.position(&partition).await?.0 >= range.end)
            {
                finished.push(partition);
            }
        }
        if !finished.is_empty() {
            self.consumer.pause(&finished).await?;
        }
        for partition in finished {
            self.pending.remove(&partition.partition);
        }
        Ok(records)
    }
}
