//! Uploads a local segment.
//!
//! The upload verifies every batch and builds its own index, so neither damaged batches nor damaged
//! index files reach the store. It holds at most [`PARTS_IN_FLIGHT`] parts in memory. After a
//! failure, an [`Upload`] continues with the parts that are not in the store yet.

use std::collections::BTreeSet;
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;

use milena_storage::StorageError;
use milena_storage::disk::DiskFile;
use milena_storage::leader_epochs::LeaderEpochs;
use milena_storage::transaction_index::AbortedTransaction;
use milena_wire::model::{LeaderEpoch, Offset, Timestamp};
use milena_wire::record::{BatchHeader, HEADER_SIZE, verify_crc};

use crate::codec::{self, Kind};
use crate::{
    ChunkInfo, Manifest, ObjectId, PartitionTier, SegmentInfo, SegmentMetadata, TierError,
};

/// The maximum size of a chunk, unless a single batch is larger.
const CHUNK_BYTES: usize = 4 << 20;
/// The maximum size of a part object, unless a single batch is larger.
const PART_BYTES: usize = 2 * CHUNK_BYTES;
const PARTS_IN_FLIGHT: usize = 3;

/// A closed local segment.
#[derive(Debug, Clone)]
pub struct SegmentSource {
    /// The `.log` file.
    pub file: Arc<dyn DiskFile>,
    /// The positions of the batches in the file.
    pub range: Range<u64>,
    /// The base offset of the segment.
    pub base_offset: Offset,
    /// The offset after the segment.
    pub end_offset: Offset,
    /// The time that retention uses if no record has a timestamp.
    pub modified: Timestamp,
    /// The aborted transactions that overlap the segment.
    pub aborted: Vec<AbortedTransaction>,
    /// The producer state at the end offset.
    pub producer_snapshot: Vec<u8>,
    /// The leader epochs of the log.
    pub leader_epochs: LeaderEpochs,
}

/// A segment whose objects are in the store, ready to be added to a manifest.
#[derive(Debug, Clone)]
pub struct UploadedSegment {
    /// The entry for the manifest.
    pub info: SegmentInfo,
    pub(crate) leader_epochs: LeaderEpochs,
}

/// The upload of one segment, across its attempts.
#[derive(Debug)]
pub struct Upload {
    id: ObjectId,
    source: SegmentSource,
    /// The offsets that the tier lacks.
    offsets: Range<Offset>,
    finished_parts: BTreeSet<u32>,
}

impl Upload {
    /// Returns whether this upload can still add the segment that ends at `end_offset` to `base`.
    pub fn continues(&self, base: &Manifest, end_offset: Offset) -> bool {
        self.offsets == (self.source.base_offset.max(base.end_offset())..end_offset)
            && self.id.sequence > base.root.truncation_sequence
    }
}

/// Limits the rate of uploads.
pub trait Throttle: Send + Sync {
    /// Waits until `bytes` may be sent.
    fn acquire(&self, bytes: u64) -> BoxFuture<'_, ()>;
}

/// A [`Throttle`] that never waits.
#[derive(Debug, Clone, Copy)]
pub struct Unthrottled;

impl Throttle for Unthrottled {
    fn acquire(&self, _bytes: u64) -> BoxFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }
}

impl PartitionTier {
    /// Prepares the upload of the batches of a segment that are not in `base` yet.
    pub fn begin_upload(
        &self,
        base: &Manifest,
        leader_epoch: LeaderEpoch,
        source: SegmentSource,
    ) -> Result<Upload, TierError> {
        let offsets = source.base_offset.max(base.end_offset())..source.end_offset;
        if offsets.is_empty() {
            return Err(TierError::Overlap {
                offset: source.base_offset.0,
                end: base.end_offset().0,
            });
        }
        Ok(Upload {
            id: self.new_id(base, leader_epoch),
            source,
            offsets,
            finished_parts: BTreeSet::new(),
        })
    }

    /// Uploads what earlier attempts have not. [`PartitionTier::collect_garbage`] deletes the
    /// objects of an upload that is abandoned.
    pub async fn upload(
        &self,
        upload: &mut Upload,
        throttle: &dyn Throttle,
    ) -> Result<UploadedSegment, TierError> {
        self.tier.check_owner().await?;
        let chunks = self.upload_parts(upload, throttle).await?;
        let Upload {
            id,
            source,
            offsets,
            ..
        } = &*upload;
        let (producers, producers_checksum) =
            codec::encode(Kind::Producers, &source.producer_snapshot);
        let metadata = SegmentMetadata {
            chunks,
            aborted: source.aborted.clone(),
            producers_checksum,
        };
        let key = self.keys.producers(offsets.start, *id);
        self.tier.store().put(&key, producers).await?;
        // The index comes last, because a rebuild takes it as proof that the segment is complete.
        let key = self.keys.segment_metadata(offsets.start, *id);
        let checksum = self
            .tier
            .write(&key, Kind::SegmentMetadata, &metadata)
            .await?;
        let mut leader_epochs = source.leader_epochs.clone();
        leader_epochs.truncate_from_end(offsets.end);
        leader_epochs.truncate_from_start(offsets.start);
        Ok(UploadedSegment {
            info: SegmentInfo::new(*id, offsets.clone(), (&metadata, checksum), source.modified),
            leader_epochs,
        })
    }

    /// Uploads the batches, reading the next part while earlier ones are being sent.
    async fn upload_parts(
        &self,
        upload: &mut Upload,
        throttle: &dyn Throttle,
    ) -> Result<Vec<ChunkInfo>, TierError> {
        let mut reader = PartReader {
            file: Arc::clone(&upload.source.file),
            range: upload.source.range.clone(),
            wanted: upload.offsets.clone(),
            next_offset: upload.source.base_offset,
            part: 0,
        };
        let finished = &mut upload.finished_parts;
        let mut chunks = Vec::new();
        let mut puts = FuturesUnordered::new();
        while !reader.range.is_empty() {
            let number = reader.part;
            let is_finished = finished.contains(&number);
            let throttle = if is_finished { &Unthrottled } else { throttle };
            let mut reading = pin!(self.read_part(reader, throttle));
            let (advanced, part) = loop {
                tokio::select! {
                    biased;
                    Some(result) = puts.next() => finished.insert(result?),
                    part = &mut reading, if puts.len() < PARTS_IN_FLIGHT => break part?,
                };
            };
            reader = advanced;
            if !is_finished && !part.chunks.is_empty() {
                let key = self.keys.part(upload.offsets.start, upload.id, number);
                puts.push(self.put_part(key, number, part.bytes));
            }
            chunks.extend(part.chunks);
        }
        while let Some(result) = puts.next().await {
            finished.insert(result?);
        }
        Ok(chunks)
    }

    async fn read_part(
        &self,
        mut reader: PartReader,
        throttle: &dyn Throttle,
    ) -> Result<(PartReader, Part), TierError> {
        let job = move || reader.next_part().map(|part| (reader, part));
        let read = self.tier.blocking().run(job).await?;
        let (reader, part) = read.map_err(|error| TierError::DamagedSource(error.to_string()))?;
        throttle.acquire(part.bytes.len() as u64).await;
        Ok((reader, part))
    }

    /// Writes a part, and returns its number.
    async fn put_part(&self, key: String, number: u32, bytes: Bytes) -> Result<u32, TierError> {
        let put = self.tier.store().put(&key, bytes);
        self.tier.part_window().run(put).await.map(|()| number)
    }
}

/// The content of a part object. It is empty if all of its batches were skipped.
struct Part {
    bytes: Bytes,
    chunks: Vec<ChunkInfo>,
}

/// Splits a segment file into parts.
struct PartReader {
    file: Arc<dyn DiskFile>,
    /// The positions that have not been read yet.
    range: Range<u64>,
    /// The offsets to upload. Batches below them are skipped.
    wanted: Range<Offset>,
    /// The lowest offset that the next batch may have.
    next_offset: Offset,
    part: u32,
}

impl PartReader {
    fn next_part(&mut self) -> Result<Part, StorageError> {
        let window = self.read_window()?;
        let mut chunks: Vec<ChunkInfo> = Vec::new();
        let mut start = 0;
        let mut position = 0;
        while window.len() - position >= HEADER_SIZE {
            let header = self.parse_header(&window[position..], position)?;
            let Some(batch) = window[position..].get(..header.size()) else {
                break;
            };
            self.check_batch(&header, batch, position)?;
            if header.next_offset() <= self.wanted.start {
                start += batch.len();
            } else {
                self.add_to_chunks(&mut chunks, &header);
            }
            position += batch.len();
        }
        let bytes = Bytes::from(window).slice(start..position);
        for chunk in &mut chunks {
            let content = &bytes[chunk.position as usize..][..chunk.length as usize];
            chunk.checksum = codec::checksum(content);
        }
        self.range.start += position as u64;
        self.part += u32::from(!chunks.is_empty());
        Ok(Part { bytes, chunks })
    }

    /// Reads the next bytes of the file, which contain at least one whole batch.
    fn read_window(&self) -> Result<Vec<u8>, StorageError> {
        let remaining = usize::try_from(self.range.end - self.range.start).unwrap_or(usize::MAX);
        let mut window = vec![0; remaining.min(PART_BYTES)];
        self.file.read_exact_at(&mut window, self.range.start)?;
        let size = self.parse_header(&window, 0)?.size();
        if size > remaining {
            return Err(self.damaged(0, "the batch is truncated"));
        }
        if size > window.len() {
            window.resize(size, 0);
            self.file.read_exact_at(&mut window, self.range.start)?;
        }
        Ok(window)
    }

    fn parse_header(&self, bytes: &[u8], position: usize) -> Result<BatchHeader, StorageError> {
        BatchHeader::parse(bytes).map_err(|error| self.damaged(position, &error.to_string()))
    }

    fn check_batch(
        &mut self,
        header: &BatchHeader,
        batch: &[u8],
        position: usize,
    ) -> Result<(), StorageError> {
        if !verify_crc(batch) {
            return Err(self.damaged(position, "the batch does not match its checksum"));
        }
        // The checksum does not cover the base offset.
        if header.base_offset < self.next_offset
            || header.last_offset_delta < 0
            || header.next_offset() > self.wanted.end
        {
            return Err(self.damaged(position, "the offsets of the batch are out of order"));
        }
        self.next_offset = header.next_offset();
        Ok(())
    }

    fn add_to_chunks(&self, chunks: &mut Vec<ChunkInfo>, header: &BatchHeader) {
        let length = u32::try_from(header.size()).unwrap_or(u32::MAX);
        let position = chunks.last().map_or(0, |last| last.position + last.length);
        match chunks.last_mut() {
            Some(last) if last.length as usize + header.size() <= CHUNK_BYTES => {
                last.length += length;
                last.end_offset = header.next_offset();
                last.max_timestamp = last.max_timestamp.max(header.max_timestamp);
            }
            _ => chunks.push(ChunkInfo {
                base_offset: header.base_offset,
                end_offset: header.next_offset(),
                max_timestamp: header.max_timestamp,
                length,
                part: self.part,
                position,
                checksum: 0,
            }),
        }
    }

    fn damaged(&self, position: usize, detail: &str) -> StorageError {
        let position = self.range.start + position as u64;
        let detail = format!("at position {position}, {detail}");
        StorageError::corrupt(self.file.path(), detail)
    }
}
