//! Serves the fetches of a share-partition, in arrival order and with one read at a time.
//!
//! Except for scheduled records, only batch headers are read here; the connection sends the records
//! from their file. Invariant: a waiting fetch is served as soon as an append, a release, an expired
//! lock or the end of a wait provides records.

use std::cell::Cell;
use std::collections::VecDeque;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use actix::prelude::*;

use super::SharePartitionActor;
use super::schedule::Schedule;
use crate::share_partition::log_reads::{self, Batches, Found, LogRead};
use crate::share_partition::messages::{Delivery, Fetch, ShareFailure};
use milena_coordination::share_partition::LogBatch;
use milena_net::LocalBoxFuture;
use milena_storage::{ReadPlan, StorageError};
use milena_wire::model::Offset;
use milena_wire::protocol::share_fetch::AcquiredRange;
use milena_wire::record::{AbortedTransactions, BatchHeader};

/// The smallest read, unless the request has a lower limit.
const READ_BYTES_MIN: usize = 64 << 10;
/// The record size that is assumed before the first read.
const INITIAL_RECORD_BYTES: usize = 1 << 10;
/// Unneeded batches of up to this size are sent along, so that the records remain one file range.
const BRIDGED_BYTES_MAX: usize = 4 << 10;

/// The fetches that have no result yet.
pub(super) struct Fetches {
    pub(super) queue: VecDeque<Fetch>,
    is_reading: bool,
    stall: Option<Stall>,
    /// The mean record size in the latest read. It sizes the next read, so that a cold read loads
    /// little more than the fetch needs.
    record_bytes: usize,
}

/// A read that is not worth repeating until its future completes.
struct Stall {
    read: LogRead,
    until: SpawnHandle,
}

impl Default for Fetches {
    fn default() -> Fetches {
        Fetches {
            queue: VecDeque::new(),
            is_reading: false,
            stall: None,
            record_bytes: INITIAL_RECORD_BYTES,
        }
    }
}

impl SharePartitionActor {
    /// Returns the read for a fetch with this minimum size, unless it is known to find nothing.
    /// `from` is the next offset of the share-partition.
    pub(super) fn useful_read(&self, from: Offset, bytes_min: usize) -> Option<LogRead> {
        let is_redelivery = from < self.partition.as_ref()?.end_offset();
        let read = LogRead {
            from,
            bytes_min: if is_redelivery { 1 } else { bytes_min },
            bytes_max: READ_BYTES_MIN,
            committed_only: self.settings.committed_only,
        };
        let is_stalled = self.fetches.stall.as_ref().is_some_and(|stall| {
            stall.read.from == from
                && stall.read.bytes_min <= read.bytes_min
                && stall.read.committed_only == read.committed_only
        });
        (!is_stalled).then_some(read)
    }

    /// Starts the read for the first fetch that may find records. If there is none, completes the
    /// fetches that do not wait.
    pub(super) fn serve_fetches(&mut self, ctx: &mut Context<Self>) {
        if self.fetches.is_reading || self.fetches.queue.is_empty() {
            return;
        }
        let next = self.next_offset().and_then(|from| {
            let fetches = self.fetches.queue.iter().enumerate();
            fetches
                .filter(|(_, fetch)| fetch.reply.is_wanted())
                .find_map(|(index, fetch)| Some((index, self.useful_read(from, fetch.bytes_min)?)))
        });
        let Some((index, mut read)) = next else {
            return self.fetches.queue.retain(|fetch| fetch.reply.is_waiting());
        };
        // The fetch moves to the front, where it stays during the read.
        let Some(fetch) = self.fetches.queue.remove(index) else {
            return;
        };
        let records = usize::try_from(fetch.request.records_max).unwrap_or(0);
        let expected = records.saturating_mul(self.fetches.record_bytes.saturating_mul(2));
        read.bytes_max = expected.max(read.bytes_max).min(fetch.bytes_max);
        read.bytes_max = read.bytes_max.max(read.bytes_min);
        self.fetches.queue.retain(|other| other.reply.is_wanted());
        self.fetches.queue.push_front(fetch);
        self.fetches.is_reading = true;
        let context = Rc::clone(&self.context);
        let identity = Rc::clone(&self.identity);
        let reading = async move { log_reads::read(&context, &identity, read).await };
        ctx.spawn(reading.into_actor(self).map(move |found, actor, ctx| {
            actor.fetches.is_reading = false;
            actor.handle_read(read, found, ctx);
            actor.advance(ctx);
        }));
    }

    /// Archives the records below the log start offset, and reports those that were not finished.
    fn skip_deleted(&mut self, from: Offset, log_start: Offset) {
        let lost = self.partition.as_mut().map(|it| it.skip(from..log_start));
        if let Some(lost @ 1..) = lost {
            self.context
                .parts
                .metrics
                .deleted
                .inc_by(lost.unsigned_abs());
            self.context.warnings.warn(format_args!(
                "{}: {lost} unfinished records before offset {log_start} were deleted, and are not delivered",
                self.identity
            ));
        }
    }

    /// Applies the result of a read to the fetch at the front of the queue.
    fn handle_read(
        &mut self,
        read: LogRead,
        found: Result<Found, ShareFailure>,
        ctx: &mut Context<Self>,
    ) {
        let result = match found {
            Ok(Found::Batches(batches)) => self.acquire(read.from, batches, ctx),
            Ok(Found::RemovedUpTo(end)) => {
                self.skip_deleted(read.from, end);
                Ok(None)
            }
            Ok(Found::NothingUntil(until)) => return self.stall(read, until, ctx),
            Err(failure) => Err(failure),
        };
        if let Some(result) = result.transpose()
            && let Some(fetch) = self.fetches.queue.pop_front()
        {
            fetch.reply.send(result);
        }
    }

    fn stall(
        &mut self,
        read: LogRead,
        until: LocalBoxFuture<'static, ()>,
        ctx: &mut Context<Self>,
    ) {
        let until = ctx.spawn(until.into_actor(self).map(|(), actor, ctx| {
            actor.fetches.stall = None;
            actor.advance(ctx);
        }));
        if let Some(previous) = self.fetches.stall.replace(Stall { read, until }) {
            ctx.cancel_future(previous.until);
        }
    }

    /// Acquires records from the batches for the fetch at the front of the queue.
    fn acquire(
        &mut self,
        from: Offset,
        batches: Batches,
        ctx: &mut Context<Self>,
    ) -> Result<Option<Delivery>, ShareFailure> {
        let may_deliver = self.next_offset().is_some();
        let (Some(fetch), Some(partition)) = (self.fetches.queue.front(), &mut self.partition)
        else {
            return Ok(None);
        };
        let is_too_large =
            batches.plan.first_batch_length() > fetch.bytes_max && !fetch.whole_first_batch;
        if is_too_large || !fetch.reply.is_wanted() {
            self.fetches.queue.pop_front();
            return Ok(None);
        }
        if !may_deliver {
            return Ok(None);
        }
        let mut scan = Scan::default();
        let clock = self.context.parts.clock;
        let now = clock.now();
        let schedule = self.settings.delivery.is_scheduled.then(|| Schedule {
            name: &self.identity.name,
            from,
            wall: self.context.parts.time.now(clock),
            now,
            decoded_bytes: Cell::new(0),
        });
        let found = scan.batches(&batches, schedule.as_ref());
        let acquired = partition.acquire(&fetch.request, from, found, now);
        self.fetches.record_bytes = scan.record_bytes().unwrap_or(self.fetches.record_bytes);
        if !acquired.is_empty() {
            return Ok(Some(Delivery {
                batches: scan.containing(&acquired, &batches.plan),
                acquired,
                counters: batches.counters,
                member: Arc::clone(&fetch.request.member),
                owner: Some(ctx.address().recipient()),
            }));
        }
        match scan.error {
            Some(error) => Err(ShareFailure::Read(error.into())),
            // Reading again would find the same: the plan has no valid batch at the offset.
            None if partition.next_offset() == Some(from) => Err(ShareFailure::Offline),
            None => Ok(None),
        }
    }
}

/// The batch headers that an acquisition has examined.
#[derive(Default)]
struct Scan {
    /// The headers, with their positions in the plan.
    headers: Vec<(usize, BatchHeader)>,
    /// The error that ended the scan.
    error: Option<StorageError>,
}

impl Scan {
    /// Iterates over the batches, reading their headers on demand.
    fn batches(
        &mut self,
        batches: &Batches,
        schedule: Option<&Schedule<'_>>,
    ) -> impl Iterator<Item = LogBatch> {
        let aborted = batches.aborted.iter();
        let aborted =
            aborted.map(|transaction| (transaction.producer_id, transaction.first_offset));
        let mut aborted = AbortedTransactions::new(aborted.collect());
        let mut headers = batches.plan.headers();
        let mut runs = None;
        std::iter::from_fn(move || {
            if let Some(run) = runs.as_mut().and_then(Iterator::next) {
                return Some(run);
            }
            let found = headers
                .next()
                .filter(|_| !schedule.is_some_and(Schedule::is_exhausted))?;
            let (position, header) = found.map_err(|error| self.error = Some(error)).ok()?;
            self.headers.push((position, header));
            let is_aborted = aborted.is_aborted(&header);
            let whole = LogBatch {
                offsets: header.base_offset..header.next_offset(),
                is_deliverable: !is_aborted && !header.is_control() && header.records_count > 0,
                due: schedule.and_then(|schedule| schedule.due(header.max_timestamp)),
            };
            let is_mixed = whole.is_deliverable && whole.due.is_some() && header.records_count > 1;
            runs = schedule.filter(|_| is_mixed).map(|schedule| {
                schedule.runs(
                    header,
                    &batches.plan.slice(position..position + header.size()),
                )
            });
            runs.as_mut().and_then(Iterator::next).or(Some(whole))
        })
    }

    /// Returns the mean size of the examined records.
    fn record_bytes(&self) -> Option<usize> {
        let (position, last) = self.headers.last()?;
        let records = |(_, header): &(usize, BatchHeader)| header.records_count.max(1) as usize;
        Some((position + last.size()).div_ceil(self.headers.iter().map(records).sum()))
    }

    /// Returns the parts of the plan that contain the acquired records.
    fn containing(&self, acquired: &[AcquiredRange], plan: &ReadPlan) -> Vec<ReadPlan> {
        let mut parts: Vec<Range<usize>> = Vec::new();
        for (position, header) in &self.headers {
            let next = acquired.partition_point(|range| range.end_offset <= header.base_offset);
            let next = acquired.get(next);
            if next.is_none_or(|range| range.first_offset > header.last_offset()) {
                continue;
            }
            let end = position + header.size();
            match parts.last_mut() {
                Some(last) if position - last.end <= BRIDGED_BYTES_MAX => last.end = end,
                _ => parts.push(*position..end),
            }
        }
        parts.into_iter().map(|part| plan.slice(part)).collect()
    }
}
