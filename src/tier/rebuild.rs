//! Rebuilds or extends a partition's manifest from the objects of its segments.
//!
//! The id of an upload has the sequence of the manifest on which it was based, so the segments of
//! one history have increasing ids. The rebuild follows them backwards from the newest, which skips
//! abandoned uploads. Invariant: offsets without an intact segment get a placeholder, so that
//! consumers fail instead of skipping them.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use futures_util::future::try_join_all;

use milena_storage::leader_epochs::LeaderEpochs;
use milena_wire::model::{LeaderEpoch, Offset, Timestamp};

use crate::codec::Kind;
use crate::error::unless_lost;
use crate::keys::parse_offset_and_id;
use crate::manifest::Root;
use crate::store::Listing;
use crate::{Manifest, ObjectId, PartitionTier, SegmentInfo, SegmentMetadata, TierError};

/// The number of segment indexes that are read at the same time.
const READS_IN_FLIGHT: usize = 16;

/// The uploads that have any object, oldest first.
type Uploads = BTreeSet<(ObjectId, Offset)>;

/// The offsets around a chunk, and the leader epoch and base offset of its batches.
struct ChunkEpochs {
    offsets: Range<Offset>,
    batches: Vec<(LeaderEpoch, Offset)>,
}

impl ChunkEpochs {
    fn last_epoch(&self) -> Option<LeaderEpoch> {
        self.batches.last().map(|(epoch, _)| *epoch)
    }
}

impl PartitionTier {
    /// Returns a manifest of the segments in the store. It is not stored: only its successor is.
    ///
    /// The offsets below `known.start` are deleted, and those in `known` were once uploaded. Segments
    /// without timestamps expire from `now`.
    pub async fn rebuild_manifest(
        &self,
        known: Range<Offset>,
        now: Timestamp,
    ) -> Result<Manifest, TierError> {
        let uploads = self.list_uploads(Offset::ZERO, None).await?;
        let complete = self.describe_all(&uploads, now).await?;
        let tail = chain(complete, &uploads, &known, now);
        if !tail.is_empty() && tail.iter().all(SegmentInfo::is_placeholder) {
            // This may be the wrong store. A manifest would let replicas delete their own copies.
            let prefix = self.tier.store().location_of(&self.keys.segments());
            return Err(TierError::SegmentsLost {
                prefix,
                end: known.end.0,
            });
        }
        let first = tail.first().copied();
        let root = Root {
            log_start_offset: first.map_or(known.start, |it| it.base_offset.max(known.start)),
            end_offset: tail.last().map_or(known.end, |last| last.end_offset),
            size_bytes: tail.iter().map(|segment| segment.size).sum(),
            segment_count: tail.len() as u64,
            first,
            leader_epochs: self.read_epochs(&tail).await?,
            tail,
            ..Root::default()
        };
        let manifest = Manifest {
            reference: None,
            root: Arc::new(root),
        };
        Ok(uploads.iter().fold(manifest, |it, (id, _)| it.after(*id)))
    }

    /// Returns `base` with the segments that follow it and were uploaded after the object `after`.
    /// Their manifests are lost, or were never written. The result is not stored: only its
    /// successor is.
    pub async fn extend_manifest(
        &self,
        base: &Manifest,
        after: Option<ObjectId>,
        now: Timestamp,
    ) -> Result<Manifest, TierError> {
        let uploads = self.list_uploads(base.end_offset(), after).await?;
        let complete = self.describe_all(&uploads, now).await?;
        let start = base.end_offset().max(base.log_start_offset());
        let mut added = chain(complete, &uploads, &(start..start), now);
        // Without a manifest, the log may have started anywhere.
        if let Some(first) = added.first().copied().filter(|_| base.reference.is_some()) {
            let gap = placeholder(start..first.base_offset, Some(first), &uploads, now);
            added.splice(..0, gap);
        }
        let mut root = Root::clone(&base.root);
        for entry in self.read_epochs(&added).await?.entries() {
            root.leader_epochs.assign(entry.epoch, entry.start_offset);
        }
        for segment in added {
            root.push(segment);
        }
        let manifest = Manifest {
            reference: base.reference,
            root: Arc::new(root),
        };
        Ok(uploads.iter().fold(manifest, |it, (id, _)| it.after(*id)))
    }

    /// Returns the end offset of the newest complete segment that starts at or after `from` and was
    /// uploaded after the object `after`.
    pub async fn newest_segment_end(
        &self,
        from: Offset,
        after: Option<ObjectId>,
    ) -> Result<Option<Offset>, TierError> {
        for (id, base_offset) in self.list_uploads(from, after).await?.into_iter().rev() {
            if let Some(segment) = self.describe(base_offset, id, Timestamp::NONE).await? {
                return Ok(Some(segment.end_offset));
            }
        }
        Ok(None)
    }

    /// Lists the uploads that start at or after `from` and came after the object `after`.
    async fn list_uploads(
        &self,
        from: Offset,
        after: Option<ObjectId>,
    ) -> Result<Uploads, TierError> {
        let prefix = self.keys.segments();
        let start = self.keys.before_segments(from);
        let mut listing = Listing::new(self.tier.store(), &prefix).after(start);
        let mut uploads = Uploads::new();
        while let Some(objects) = listing.next_page().await? {
            let parsed = objects.iter().filter_map(|it| parse_offset_and_id(&it.key));
            uploads.extend(parsed.map(|(base_offset, id)| (id, base_offset)));
        }
        uploads.retain(|(id, _)| after.is_none_or(|after| id.is_after(after)));
        Ok(uploads)
    }

    /// Returns the manifest entries of the complete uploads, oldest first.
    async fn describe_all(
        &self,
        uploads: &Uploads,
        now: Timestamp,
    ) -> Result<Vec<SegmentInfo>, TierError> {
        let mut complete = Vec::new();
        let all: Vec<_> = uploads.iter().copied().collect();
        for some in all.chunks(READS_IN_FLIGHT) {
            let reads = some.iter().map(|(id, base)| self.describe(*base, *id, now));
            complete.extend(try_join_all(reads).await?.into_iter().flatten());
        }
        Ok(complete)
    }

    /// Returns the manifest entry of an upload, or `None` if its index is missing or damaged.
    async fn describe(
        &self,
        base_offset: Offset,
        id: ObjectId,
        now: Timestamp,
    ) -> Result<Option<SegmentInfo>, TierError> {
        unless_lost(self.read_entry(base_offset, id, now).await)
    }

    /// Derives the manifest entry of an upload from its index. It ends with its last batch.
    pub(crate) async fn read_entry(
        &self,
        base_offset: Offset,
        id: ObjectId,
        now: Timestamp,
    ) -> Result<SegmentInfo, TierError> {
        let key = self.keys.segment_metadata(base_offset, id);
        let (metadata, checksum): (SegmentMetadata, _) =
            self.tier.read(&key, Kind::SegmentMetadata, None).await?;
        let end = metadata
            .chunks
            .last()
            .map_or(base_offset + 1, |it| it.end_offset);
        Ok(SegmentInfo::new(
            id,
            base_offset..end,
            (&metadata, checksum),
            now,
        ))
    }

    /// Reads the leader epochs from the batches. A binary search finds each change of the epoch, so
    /// most chunks are not downloaded.
    async fn read_epochs(&self, segments: &[SegmentInfo]) -> Result<LeaderEpochs, TierError> {
        let mut epochs = LeaderEpochs::default();
        let (Some(first), Some(last)) = (segments.first(), segments.last()) else {
            return Ok(epochs);
        };
        let mut low = first.base_offset;
        while low < last.end_offset {
            let chunk = self.chunk_epochs(segments, low).await?;
            for (epoch, base_offset) in &chunk.batches {
                epochs.assign(*epoch, *base_offset);
            }
            low = chunk.offsets.end;
            let mut high = last.end_offset;
            while chunk.last_epoch().is_some() && low < high {
                let middle = self
                    .chunk_epochs(segments, low + (high.0 - low.0) / 2)
                    .await?;
                if middle.last_epoch() == chunk.last_epoch() {
                    low = middle.offsets.end;
                } else {
                    high = middle.offsets.start;
                }
            }
        }
        Ok(epochs)
    }

    /// Reads the chunk at `offset`. The result includes that offset, also if the chunk is lost.
    async fn chunk_epochs(
        &self,
        segments: &[SegmentInfo],
        offset: Offset,
    ) -> Result<ChunkEpochs, TierError> {
        let segment = &segments[segments.partition_point(|it| it.end_offset <= offset)];
        let headers = unless_lost(self.headers_from(segment, offset).await)?.unwrap_or_default();
        let start = headers
            .first()
            .map_or(segment.base_offset, |it| it.base_offset);
        let end = headers
            .last()
            .map_or(segment.end_offset, |it| it.next_offset());
        Ok(ChunkEpochs {
            offsets: start.min(offset)..end.max(offset + 1),
            batches: headers
                .iter()
                .map(|it| (it.partition_leader_epoch, it.base_offset))
                .collect(),
        })
    }
}

/// Selects the history that ends with the newest of the `complete` segments, which are ordered by
/// id, and fills its gaps.
fn chain(
    complete: Vec<SegmentInfo>,
    uploads: &Uploads,
    known: &Range<Offset>,
    now: Timestamp,
) -> Vec<SegmentInfo> {
    let mut chain: Vec<SegmentInfo> = Vec::new();
    // The offset at which the next segment of the walk is expected to end.
    let mut end = known.end;
    for mut segment in complete.into_iter().rev() {
        let next = chain.last().copied();
        if next.is_some_and(|it| segment.id.sequence >= it.id.sequence || segment.end_offset > end)
        {
            continue;
        }
        if segment.end_offset <= known.start {
            break;
        }
        if next.is_some_and(|next| next.id.sequence - segment.id.sequence == 1) {
            // Nothing was uploaded in between, so compaction has removed the last batches.
            segment.end_offset = end;
        }
        chain.extend(placeholder(segment.end_offset..end, next, uploads, now));
        chain.push(segment);
        end = segment.base_offset;
    }
    if !known.is_empty() {
        let next = chain.last().copied();
        chain.extend(placeholder(known.start..end, next, uploads, now));
    }
    chain.reverse();
    chain
}

/// Returns the entry for lost offsets before the segment `next`. It names the upload that started
/// there, if any of its objects is left.
fn placeholder(
    offsets: Range<Offset>,
    next: Option<SegmentInfo>,
    uploads: &Uploads,
    now: Timestamp,
) -> Option<SegmentInfo> {
    if offsets.is_empty() {
        return None;
    }
    let remains = uploads.iter().rfind(|(_, base)| *base == offsets.start);
    let unknown = ObjectId {
        leader_epoch: LeaderEpoch(0),
        sequence: 0,
        nonce: 0,
    };
    Some(SegmentInfo {
        id: remains.map_or(unknown, |(id, _)| *id),
        base_offset: offsets.start,
        end_offset: offsets.end,
        size: 0,
        max_timestamp: next.map_or(now, |next| next.max_timestamp),
        retention_timestamp: next.map_or(now, |next| next.retention_timestamp),
        metadata_checksum: 0,
    })
}
