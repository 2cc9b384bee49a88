//! Finds the records that a replica has lost with a whole segment, or with the end of one.
//!
//! Such a loss looks like a gap that compaction or retention has left. Invariants: it counts as
//! damage only if another in-sync replica has a record in the gap. It is accepted only if another
//! one serves reads without those records, or if no replica can have them.

use std::ops::Range;

use super::error::FollowError;
use super::parts::RepairerParts;
use super::requests;
use crate::log_dir::LogDir;
use crate::log_dir::open_logs::OpenLog;
use crate::partition::messages::PartitionKey;
use milena_metadata::PartitionImage;
use milena_net::connector::Connector;
use milena_storage::{LogReader, StorageError};
use milena_wire::model::{BrokerId, ErrorCode, Offset, TopicPartition};
use milena_wire::record::batches;

/// The size of a read from a gap, which may begin with batches that compaction has emptied.
const READ_BYTES: u64 = 64 << 10;

/// The result of comparing a log with its other replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Comparison {
    Complete,
    /// Another replica has records that this one lacks.
    Lost,
    /// This replica leads, and only that broker, which is not in sync, may have the records.
    Awaits(BrokerId),
    Unknown,
}

/// What replicas have in a gap, ordered by the weight of that evidence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Content {
    /// They are damaged there, or withhold the same gap.
    Withheld,
    Nothing,
    Records,
}

/// Compares the gaps of a log with the other members of the ISR.
pub(super) async fn compare(
    dir: &LogDir,
    parts: &RepairerParts,
    name: &TopicPartition,
    log: &OpenLog,
) -> Comparison {
    let Some((key, partition)) = parts.partition(name).filter(|it| it.1.replicas.len() > 1) else {
        return Comparison::Complete;
    };
    let Ok(mut gaps) = gaps_between_segments(dir, &log.reader).await else {
        return Comparison::Unknown;
    };
    let lost_start = log.confirmed_start()..log.reader.log_start_offset();
    if !lost_start.is_empty() && partition.remote().is_none() {
        gaps.insert(0, lost_start);
    }
    let members = partition.isr.iter().filter(|_| !gaps.is_empty());
    let sources = Vec::from_iter(members.filter_map(|id| parts.connect(*id)));
    let mut undecided = None;
    for gap in &gaps {
        let mut most = Content::Withheld;
        for source in &sources {
            match content(source, parts, (key, name), gap.clone()).await {
                Ok(Content::Records) => return Comparison::Lost,
                Ok(content) => most = most.max(content),
                Err(_) => return Comparison::Unknown,
            }
        }
        if undecided.is_none() && most == Content::Withheld {
            let (reader, asked) = (log.reader.clone(), gap.clone());
            let is_accepted = dir
                .device
                .run(move || Ok::<_, StorageError>(reader.is_accepted_gap(&asked)));
            undecided = (!is_accepted.await.unwrap_or(false)).then(|| gap.clone());
        }
    }
    let comparison = undecided.map_or(Comparison::Complete, |gap| {
        decide_alone(parts, name, log, &partition, gap)
    });
    if comparison == Comparison::Complete && log.gauges.gaps().is_pending() && !gaps.is_empty() {
        let reader = log.reader.clone();
        // A gap without its mark is only compared again after the next crash.
        let _ = dir
            .device
            .run(move || gaps.iter().try_for_each(|it| reader.accept_gap(it)))
            .await;
    }
    comparison
}

/// Decides on a gap for which no member of the ISR has evidence. Only the leader does that, because
/// it knows which of the other replicas lack those offsets too.
fn decide_alone(
    parts: &RepairerParts,
    name: &TopicPartition,
    log: &OpenLog,
    partition: &PartitionImage,
    gap: Range<Offset>,
) -> Comparison {
    let gaps = log.gauges.gaps();
    if !gaps.is_pending() {
        return Comparison::Complete;
    }
    // A member that had the records may be repairing them.
    if partition.leader != parts.broker || gaps.is_lost() && partition.isr.len() > 1 {
        return Comparison::Unknown;
    }
    let image = parts.image.load();
    let is_given_up = |id: &BrokerId| {
        let is_removed = partition.special().removing.contains(id);
        let broker = image.brokers.get(id);
        broker.is_none_or(|it| it.fenced && is_removed)
    };
    let absent = partition
        .replicas
        .iter()
        .filter(|id| !partition.isr.contains(id) && !is_given_up(id));
    let ends = absent.map(|id| (gaps.blocked_at(*id, partition.leader_epoch), *id));
    match (ends.clone().min(), ends.max()) {
        (Some((None, id)), _) => return Comparison::Awaits(id),
        // It has a part of the gap, which can be copied from it once it is in sync.
        (_, Some((Some(end), id))) if end > gap.start => {
            gaps.let_pass(id);
            return Comparison::Awaits(id);
        }
        _ => {}
    }
    log::warn!(
        "{name}: no replica has the offsets {} to {}, so reads skip them; unless retention or compaction has removed those records, they are lost",
        gap.start,
        gap.end + -1
    );
    Comparison::Complete
}

/// Reads a gap from another replica. Fails if its high watermark hides a part.
async fn content(
    source: &Connector,
    parts: &RepairerParts,
    (key, name): (PartitionKey, &TopicPartition),
    gap: Range<Offset>,
) -> Result<Content, FollowError> {
    let start = requests::local_start(source, (&name.topic, name.partition)).await?;
    let mut offset = start.clamp(gap.start, gap.end + -1);
    while offset < gap.end {
        let request = requests::read(key, offset, READ_BYTES);
        let response = source.send_encoded(request, parts.timeout).await;
        let (found, high_watermark) = match requests::batches_and_high_watermark(response) {
            Err(FollowError::Rejected(ErrorCode::OffsetOutOfRange)) if offset < start => break,
            Err(FollowError::Rejected(
                ErrorCode::KafkaStorageError | ErrorCode::CorruptMessage,
            )) => return Ok(Content::Withheld),
            result => result?,
        };
        let mut headers = batches(&found).map_while(Result::ok).map(|it| it.0);
        if headers.any(|it| it.base_offset < gap.end && it.records_count > 0) {
            return Ok(Content::Records);
        }
        match requests::offsets(&found) {
            Some((_, next)) => offset = next.max(offset + 1),
            None if high_watermark >= gap.end => break,
            None => return Err(FollowError::Rejected(ErrorCode::OffsetNotAvailable)),
        }
    }
    Ok(Content::Nothing)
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
