//! Writes the snapshots of compacted partitions into log directories, at their original offsets.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use super::{Contents, RestoreError};
use milena_actors::runtime::clock::Clock;
use milena_storage::checkpoint::{LOG_START_CHECKPOINT, write_offsets};
use milena_storage::disk::SystemDisk;
use milena_storage::log_dir::current_directory_name;
use milena_storage::{AppendError, Log, LogConfig, RecoveryInput};
use milena_tier::{PartitionTier, Snapshot, Tier};
use milena_wire::model::{LeaderEpoch, Offset, TopicPartition};
use milena_wire::record::{BatchHeader, batches, padding_batch};

/// Downloads all snapshots, each into the directory that has received the fewest bytes.
pub(super) async fn download(
    tier: &Tier,
    contents: &Contents,
    log_dirs: Vec<PathBuf>,
) -> Result<(), RestoreError> {
    let mut log_dirs: Vec<_> = log_dirs
        .into_iter()
        .map(|path| (0, path, BTreeMap::new()))
        .collect();
    for contents in &contents.topics {
        let topic = &contents.topic;
        for (index, snapshot) in contents
            .snapshots
            .iter()
            .filter(|it| it.1.end > Offset::ZERO)
        {
            let Some((bytes, log_dir, starts)) = log_dirs.iter_mut().min_by_key(|it| it.0) else {
                continue;
            };
            *bytes += snapshot.size_bytes();
            let partition = TopicPartition::new(topic.name.as_str(), *index);
            let name = current_directory_name(&partition);
            starts.insert(partition, snapshot.start);
            let input = RecoveryInput {
                topic_id: Some(topic.id),
                ..RecoveryInput::unknown()
            };
            let config = Arc::new(LogConfig::default());
            let now = Clock::system().wall();
            let (mut log, _) = Log::open(
                Arc::new(SystemDisk),
                log_dir.join(name),
                config,
                &input,
                now,
            )?;
            fill(&mut log, &tier.partition(topic.id, *index), snapshot).await?;
            log.close()?;
        }
    }
    // A log can start inside its first batch.
    for (_, log_dir, starts) in &log_dirs {
        write_offsets(&SystemDisk, &log_dir.join(LOG_START_CHECKPOINT), starts)?;
    }
    Ok(())
}

/// Appends the batches of a snapshot. Empty batches keep its start and end offsets, so that the
/// positions of consumers stay in range.
async fn fill(
    log: &mut Log,
    partition: &PartitionTier,
    snapshot: &Snapshot,
) -> Result<(), RestoreError> {
    let mut epoch = snapshot.last_epoch.max(LeaderEpoch(0));
    for part in &snapshot.parts {
        let bytes = partition.read_snapshot_part(part).await;
        let bytes = bytes.map_err(RestoreError::Snapshot)?;
        let headers = batches(&bytes).flatten().map(|(header, _)| header);
        let expired = headers.take_while(|header| header.next_offset() <= snapshot.start);
        let retained = &bytes[expired.map(|header| header.size()).sum::<usize>()..];
        let Ok(first) = BatchHeader::parse(retained) else {
            continue;
        };
        if log.segments() == 0 && first.base_offset > snapshot.start {
            pad(log, snapshot.start, first.partition_leader_epoch)?;
        }
        append(log, retained)?;
        epoch = epoch.max(log.reader().latest_epoch().unwrap_or(epoch));
    }
    if log.segments() == 0 && snapshot.start < snapshot.end {
        pad(log, snapshot.start, epoch)?;
    }
    if log.log_end_offset() < snapshot.end {
        pad(log, snapshot.end + -1, epoch)?;
    }
    Ok(())
}

fn pad(log: &mut Log, offset: Offset, epoch: LeaderEpoch) -> Result<(), RestoreError> {
    append(log, &padding_batch(offset, epoch))
}

fn append(log: &mut Log, mut batches: &[u8]) -> Result<(), RestoreError> {
    while !batches.is_empty() {
        let appended = log.append_run_as_follower(batches, Clock::system().wall())?;
        if appended.bytes == 0 {
            return Err(AppendError::Damaged("the last batch is incomplete".to_owned()).into());
        }
        batches = &batches[appended.bytes..];
    }
    Ok(())
}
