//! Finds the records that a replica has lost with a whole segment, or with the end of one.
//!
//! It only collects what the other replicas have in each gap. The partition decides, by
//! [`milena_replication::missing_segments`].

use std::ops::Range;

use super::error::FollowError;
use super::parts::RepairerParts;
use super::requests;
use crate::log_dir::LogDir;
use crate::log_dir::open_logs::OpenLog;
use crate::partition::messages::PartitionKey;
use crate::partition::missing_segments::GapsCompared;
use milena_metadata::{Image, PartitionImage};
use milena_net::connector::Connector;
use milena_replication::missing_segments::{Comparison, Evidence, Verdict};
use milena_storage::{LogReader, StorageError};
use milena_wire::model::{BrokerId, ErrorCode, Offset, TopicPartition};
use milena_wire::record::batches;

/// The size of a read from a gap, which may begin with batches that compaction has emptied.
const READ_BYTES: u64 = 64 << 10;

/// Compares the gaps of a log with the other members of the ISR, and returns the partition's verdict.
pub(super) async fn check(
    dir: &LogDir,
    parts: &RepairerParts,
    name: &TopicPartition,
    log: &OpenLog,
) -> Verdict {
    let Ok(comparison) = compare(dir, parts, name, log).await else {
        return Verdict::Unknown;
    };
    let was_pending = log.gauges.gaps().is_pending();
    let gaps = Vec::from_iter(comparison.gaps.iter().map(|(gap, _)| gap.clone()));
    let request = |slot| GapsCompared {
        comparison,
        log: log.actor.clone(),
        slot,
    };
    let verdict = parts.router.call((log.topic_id, name.partition), request);
    let verdict = verdict.await.unwrap_or(Verdict::Unknown);
    if let Verdict::GivenUp(gap) = &verdict {
        log::warn!(
            "{name}: no replica has the offsets {} to {}, so reads skip them; unless retention or compaction has removed those records, they are lost",
            gap.start,
            gap.end + -1
        );
    }
    if matches!(verdict, Verdict::Complete | Verdict::GivenUp(_)) && was_pending && !gaps.is_empty()
    {
        let reader = log.reader.clone();
        let mark = move || gaps.iter().try_for_each(|gap| reader.accept_gap(gap));
        // A gap without its mark is only compared again after the next crash.
        let _ = dir.device.run(mark).await;
    }
    verdict
}

async fn compare(
    dir: &LogDir,
    parts: &RepairerParts,
    name: &TopicPartition,
    log: &OpenLog,
) -> Result<Comparison, StorageError> {
    let replicated = parts
        .partition(name)
        .filter(|found| found.1.replicas.len() > 1);
    let Some((key, partition)) = replicated else {
        return Ok(Comparison::default());
    };
    let mut gaps = gaps_between_segments(dir, &log.reader).await?;
    let lost_start = log.confirmed_start()..log.reader.log_start_offset();
    if !lost_start.is_empty() && partition.remote().is_none() {
        gaps.insert(0, lost_start);
    }
    let members = partition.isr.iter().filter(|_| !gaps.is_empty());
    let sources = Vec::from_iter(members.filter_map(|id| parts.connect(*id)));
    let mut compared = Vec::new();
    for gap in gaps {
        let mut evidence = Evidence::None;
        for source in &sources {
            if evidence < Evidence::Unknown {
                let content = content(source, parts, (key, name), gap.clone()).await;
                evidence = evidence.max(content.unwrap_or(Evidence::Unknown));
            }
        }
        if evidence == Evidence::None && is_accepted(dir, log, gap.clone()).await {
            evidence = Evidence::Absent;
        }
        compared.push((gap, evidence));
        // Further requests could not make the log complete.
        if evidence >= Evidence::Unknown {
            break;
        }
    }
    Ok(Comparison {
        gaps: compared,
        leads_in: (partition.leader == parts.broker).then_some(partition.leader_epoch),
        has_others_in_sync: partition.isr.len() > 1,
        out_of_sync: out_of_sync(&parts.image.load(), &partition),
    })
}

/// Whether an earlier comparison has accepted the gap.
async fn is_accepted(dir: &LogDir, log: &OpenLog, gap: Range<Offset>) -> bool {
    let reader = log.reader.clone();
    let is_accepted = dir.device.run(move || Ok(reader.is_accepted_gap(&gap)));
    is_accepted.await.unwrap_or(false)
}

fn out_of_sync(image: &Image, partition: &PartitionImage) -> Vec<BrokerId> {
    let is_given_up = |id: &BrokerId| {
        let is_removed = partition.special().removing.contains(id);
        let broker = image.brokers.get(id);
        broker.is_none_or(|broker| broker.fenced && is_removed)
    };
    let replicas = partition.replicas.iter().copied();
    replicas
        .filter(|id| !partition.isr.contains(id) && !is_given_up(id))
        .collect()
}

/// Reads a gap from another replica. Fails if its high watermark hides a part.
async fn content(
    source: &Connector,
    parts: &RepairerParts,
    (key, name): (PartitionKey, &TopicPartition),
    gap: Range<Offset>,
) -> Result<Evidence, FollowError> {
    let start = requests::local_start(source, (&name.topic, name.partition)).await?;
    let mut offset = start.clamp(gap.start, gap.end + -1);
    while offset < gap.end {
        let request = requests::read(key, offset, READ_BYTES);
        let response = source.send_encoded(request, parts.timeout).await;
        let (found, high_watermark) = match requests::batches_and_high_watermark(response) {
            Err(FollowError::Rejected(ErrorCode::OffsetOutOfRange)) if offset < start => break,
            Err(FollowError::Rejected(
                ErrorCode::KafkaStorageError | ErrorCode::CorruptMessage,
            )) => return Ok(Evidence::None),
            result => result?,
        };
        let mut headers = batches(&found).map_while(Result::ok).map(|it| it.0);
        if headers.any(|it| it.base_offset < gap.end && it.records_count > 0) {
            return Ok(Evidence::Records);
        }
        match requests::offsets(&found) {
            Some((_, next)) => offset = next.max(offset + 1),
            None if high_watermark >= gap.end => break,
            None => return Err(FollowError::Rejected(ErrorCode::OffsetNotAvailable)),
        }
    }
    Ok(Evidence::Absent)
}

/// Checks the end of each closed segment, with one disk job each.
async fn gaps_between_segments(
    dir: &LogDir,
    log: &LogReader,
) -> Result<Vec<Range<Offset>>, StorageError> {
    let [active] = log.segments_of([log.log_end_offset()]);
    let bases = std::iter::successors(log.segment_behind(None), |it| log.segment_behind(Some(*it)));
    let mut gaps = Vec::new();
    for next in bases.take_while(|it| *it < active).chain([active]) {
        if next <= log.log_start_offset() {
            continue;
        }
        let reader = log.clone();
        match dir.device.run(move || reader.end_before(next)).await {
            Ok(end) => gaps.push(end..next),
            Err(StorageError::NotFound { .. }) => gaps.push(next + -1..next),
            // An inspection finds the extent of that damage.
            Err(StorageError::Corrupt { .. }) => log.suspect(next + -1),
            Err(error) => return Err(error),
        }
    }
    let start = log.log_start_offset();
    let retained = gaps.into_iter().map(|it| it.start.max(start)..it.end);
    Ok(retained.filter(|it| !it.is_empty()).collect())
}
