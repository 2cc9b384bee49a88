//! Locates the batches of a partition for a share-partition, in the local log or in the remote tier.

use std::sync::Arc;
use std::time::Duration;

use super::context::{Identity, RETRY_BACKOFF, ShareContext};
use super::messages::ShareFailure;
use crate::partition::cold_read::{LoadError, PlannedRead};
use crate::partition::delayed_fetch::DelayedFetch;
use crate::partition::messages::{Read, ReadFailure};
use crate::runtime::gather::gather;
use milena_net::LocalBoxFuture;
use milena_replication::FetchRefusal;
use milena_storage::{ReadError, ReadPlan};
use milena_telemetry::topic_metrics::TopicCounters;
use milena_tier::TierError;
use milena_tier::reader::{TieredRead, TieredRecords};
use milena_wire::model::Offset;
use milena_wire::protocol::fetch::AbortedTransaction;

/// How long a share-partition waits for a download before it reads again.
const DOWNLOAD_WAIT: Duration = Duration::from_secs(10);
/// How long a share-partition waits for appends before it reads again. The partition's byte count
/// is an estimate, and a wait outlives the requests, whose timeouts would otherwise end it.
const APPEND_WAIT: Duration = Duration::from_secs(5);

/// The parameters of a read.
#[derive(Debug, Clone, Copy)]
pub(super) struct LogRead {
    pub(super) from: Offset,
    /// The read waits if it finds fewer bytes and appends can add more. At least 1.
    pub(super) bytes_min: usize,
    /// The size limit, which the first batch may exceed.
    pub(super) bytes_max: usize,
    pub(super) committed_only: bool,
}

/// Batches that are in the page cache.
pub(super) struct Batches {
    pub(super) plan: ReadPlan,
    pub(super) aborted: Vec<AbortedTransaction>,
    pub(super) counters: Arc<TopicCounters>,
}

/// The result of a read.
pub(super) enum Found {
    Batches(Batches),
    /// The partition has no records between the requested offset and this one.
    RemovedUpTo(Offset),
    /// Another read is useless until this future completes.
    NothingUntil(LocalBoxFuture<'static, ()>),
}

impl Found {
    fn nothing_for_now() -> Found {
        Found::NothingUntil(Box::pin(tokio::time::sleep(RETRY_BACKOFF)))
    }
}

pub(super) async fn read(
    context: &ShareContext,
    identity: &Identity,
    read: LogRead,
) -> Result<Found, ShareFailure> {
    let appends = DelayedFetch::new(read.bytes_min);
    let mut planned = match plan(context, identity, read, &appends).await {
        Err(ShareFailure::Read(ReadFailure::Log(ReadError::OffsetOutOfRange {
            log_start_offset,
            ..
        }))) => {
            return Ok(if read.from < log_start_offset {
                Found::RemovedUpTo(log_start_offset)
            } else {
                // The group's offset was set beyond the end of the log.
                Found::nothing_for_now()
            });
        }
        // The host is about to pass on the new epoch, or to stop the actor.
        Err(ShareFailure::Read(ReadFailure::Refused(_))) => return Ok(Found::nothing_for_now()),
        result => result?,
    };
    if let Some(tiered) = planned.tiered.take() {
        return read_tier(context, *tiered, planned).await;
    }
    let plan = &planned.plan;
    let is_empty = plan.is_empty() && planned.cold.is_none();
    if is_empty || plan.available() < read.bytes_min && !plan.is_complete() {
        let appended = async move {
            let _ = tokio::time::timeout(APPEND_WAIT, appends.woken()).await;
        };
        return Ok(Found::NothingUntil(Box::pin(appended)));
    }
    warm_up(planned).await
}

/// Requests a read plan from the partition, and registers `appends` with it.
async fn plan(
    context: &ShareContext,
    identity: &Identity,
    read: LogRead,
    appends: &DelayedFetch,
) -> Result<PlannedRead, ShareFailure> {
    let (slots, gathered) = gather(1);
    let requests = slots.into_iter().map(|slot| {
        let request = Read {
            offset: read.from,
            bytes_max: read.bytes_max,
            whole_first_batch: true,
            committed_only: read.committed_only,
            any_replica: false,
            nearer: Vec::new(),
            replica: None,
            replica_log_start: Offset::NONE,
            watch: None,
            current_epoch: Some(identity.leader_epoch.get()),
            last_fetched_epoch: None,
            waker: Some(appends.waker()),
            slot,
        };
        (identity.partition(), request)
    });
    context.parts.partitions.send(requests.collect());
    match gathered.all().await.pop().flatten() {
        Some(Ok(planned)) => Ok(planned),
        Some(Err(ReadFailure::Refused(FetchRefusal::NotLeader))) => Err(ShareFailure::NotLeader),
        Some(Err(failure)) => Err(ShareFailure::Read(failure)),
        None => Err(ShareFailure::Offline),
    }
}

async fn read_tier(
    context: &ShareContext,
    read: TieredRead,
    planned: PlannedRead,
) -> Result<Found, ShareFailure> {
    let tier = context.parts.partitions.tier_reader();
    let tier = tier.ok_or(ShareFailure::Tier(TierError::Stopped))?.clone();
    match tier.try_read(&read) {
        Some(Ok(TieredRecords::Batches { plan, aborted })) => {
            let planned = PlannedRead {
                plan,
                aborted,
                ..planned
            };
            warm_up(planned).await
        }
        Some(Ok(TieredRecords::Gap)) => Ok(Found::RemovedUpTo(read.log.local_start_offset)),
        Some(Err(error)) if error.is_corrupt() => Err(ShareFailure::Tier(error)),
        // The tier reader has logged the failure. An error would make consumers retry in a loop.
        Some(Ok(TieredRecords::NotVisible) | Err(_)) => Ok(Found::nothing_for_now()),
        None => Ok(Found::NothingUntil(Box::pin(async move {
            // The next read finds the result in the cache.
            let _ = tokio::time::timeout(DOWNLOAD_WAIT, tier.read(&read)).await;
        }))),
    }
}

/// Loads the batches into the page cache on a disk thread, unless they are there.
async fn warm_up(planned: PlannedRead) -> Result<Found, ShareFailure> {
    let planned = match planned.load().await {
        Ok(Some(planned)) if !planned.plan.is_empty() => planned,
        Ok(_) => return Ok(Found::nothing_for_now()),
        Err(LoadError::Log(error)) => return Err(ShareFailure::Read(error.into())),
        Err(LoadError::Job(_)) => return Err(ShareFailure::Offline),
    };
    Ok(Found::Batches(Batches {
        plan: planned.plan,
        aborted: planned.aborted,
        counters: planned.counters,
    }))
}
