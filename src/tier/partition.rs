//! Reads the manifests and segments of one partition.

use std::sync::Arc;

use bytes::Bytes;

use milena_wire::model::{LeaderEpoch, Offset, Timestamp, TopicId};
use milena_wire::record::{BatchHeader, batches};

use crate::codec::{self, Kind};
use crate::keys::{PartitionKeys, parse_offset_and_id};
use crate::manifest::{PageInfo, Root};
use crate::store::Listing;
use crate::tier::{Page, retry_damaged};
use crate::{
    ChunkInfo, Manifest, ManifestRef, ObjectId, SegmentInfo, SegmentMetadata, Tier, TierError,
};

/// The remote tier of one partition. It is cheap to clone.
#[derive(Debug, Clone)]
pub struct PartitionTier {
    pub(crate) tier: Tier,
    pub(crate) keys: PartitionKeys,
}

impl PartitionTier {
    /// Returns the id of the topic.
    pub fn topic_id(&self) -> TopicId {
        self.keys.topic_id
    }

    /// Returns the index of the partition.
    pub fn partition(&self) -> i32 {
        self.keys.partition
    }

    /// Reads a manifest.
    pub async fn load_manifest(&self, reference: ManifestRef) -> Result<Manifest, TierError> {
        self.read_manifest(reference.id, Some(reference.checksum))
            .await
    }

    /// Reads a manifest and all of its pages from the store, to find out whether they are intact.
    /// `checksum` is that of its reference, if the caller has one.
    pub async fn check_manifest(
        &self,
        id: ObjectId,
        checksum: Option<u32>,
    ) -> Result<Manifest, TierError> {
        let manifest = self.read_manifest(id, checksum).await?;
        for page in &manifest.root.pages {
            self.read_page(page).await?;
        }
        Ok(manifest)
    }

    /// Returns the highest id of a manifest in the store.
    pub async fn newest_manifest_id(&self) -> Result<Option<ObjectId>, TierError> {
        let prefix = self.keys.manifests();
        let objects = Listing::new(self.tier.store(), &prefix).all().await?;
        let names = objects.iter().filter_map(|it| it.key.strip_prefix(&prefix));
        Ok(names.filter_map(ObjectId::parse).max())
    }

    /// Reads the manifest with the highest id, for use without a metadata quorum. It may not have
    /// been committed, but all objects that it names were written before it.
    pub async fn load_newest_manifest(&self) -> Result<Option<Manifest>, TierError> {
        match self.newest_manifest_id().await? {
            Some(id) => self.read_manifest(id, None).await.map(Some),
            None => Ok(None),
        }
    }

    /// Returns whether the store has a segment that was uploaded on the basis of a manifest. If it
    /// has no manifest then, the manifests are lost or the topic is being deleted.
    pub async fn had_manifest(&self) -> Result<bool, TierError> {
        let prefix = self.keys.segments();
        let mut listing = Listing::new(self.tier.store(), &prefix);
        while let Some(objects) = listing.next_page().await? {
            let mut segments = objects.iter().filter_map(|it| parse_offset_and_id(&it.key));
            if segments.any(|(_, id)| id.sequence > 1) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the highest id among the uploads that start at or after `offset`.
    pub async fn newest_upload_from(&self, offset: Offset) -> Result<Option<ObjectId>, TierError> {
        let prefix = self.keys.segments();
        let start = self.keys.before_segments(offset);
        let mut listing = Listing::new(self.tier.store(), &prefix).after(start);
        let mut newest = None;
        while let Some(objects) = listing.next_page().await? {
            let uploads = objects.iter().filter_map(|it| parse_offset_and_id(&it.key));
            newest = newest.max(uploads.map(|(_, id)| id).max());
        }
        Ok(newest)
    }

    async fn read_manifest(
        &self,
        id: ObjectId,
        expected: Option<u32>,
    ) -> Result<Manifest, TierError> {
        let key = self.keys.manifest(id);
        let (root, checksum) = self.tier.read(&key, Kind::Manifest, expected).await?;
        Ok(Manifest {
            reference: Some(ManifestRef { id, checksum }),
            root: Arc::new(root),
        })
    }

    /// Returns the first segment that ends after `offset`.
    pub async fn segment_for_offset(
        &self,
        manifest: &Manifest,
        offset: Offset,
    ) -> Result<Option<SegmentInfo>, TierError> {
        self.segment_for_timestamp(manifest, Timestamp(i64::MIN), offset)
            .await
    }

    /// Returns the first segment that ends after `from` and has a timestamp at or above
    /// `timestamp`.
    pub async fn segment_for_timestamp(
        &self,
        manifest: &Manifest,
        timestamp: Timestamp,
        from: Offset,
    ) -> Result<Option<SegmentInfo>, TierError> {
        self.find(&manifest.root, timestamp, from).await
    }

    /// Returns the first segment that ends after `offset`.
    pub(crate) async fn next_segment(
        &self,
        root: &Root,
        offset: Offset,
    ) -> Result<Option<SegmentInfo>, TierError> {
        self.find(root, Timestamp(i64::MIN), offset).await
    }

    async fn find(
        &self,
        root: &Root,
        timestamp: Timestamp,
        from: Offset,
    ) -> Result<Option<SegmentInfo>, TierError> {
        let from = from.max(root.log_start_offset);
        let find_in = |segments: &[SegmentInfo]| {
            let skipped = segments.partition_point(|segment| segment.end_offset <= from);
            segments[skipped..]
                .iter()
                .find(|segment| segment.max_timestamp >= timestamp)
                .copied()
        };
        if let Some(first) = find_in(root.first.as_slice()) {
            return Ok(Some(first));
        }
        let skipped = root.pages.partition_point(|page| page.end_offset <= from);
        for page in &root.pages[skipped..] {
            if page.max_timestamp >= timestamp
                && let Some(segment) = find_in(&self.load_page(page).await?)
            {
                return Ok(Some(segment));
            }
        }
        Ok(find_in(&root.tail))
    }

    pub(crate) async fn load_page(&self, info: &PageInfo) -> Result<Page, TierError> {
        let key = self.keys.page(info.base_offset, info.id);
        if let Some(page) = self.tier.cached_page(&key) {
            return Ok(page);
        }
        let page = Page::from(self.read_page(info).await?);
        self.tier.cache_page(key, Arc::clone(&page));
        Ok(page)
    }

    async fn read_page(&self, info: &PageInfo) -> Result<Vec<SegmentInfo>, TierError> {
        let key = self.keys.page(info.base_offset, info.id);
        let (segments, _) = self
            .tier
            .read(&key, Kind::Page, Some(info.checksum))
            .await?;
        Ok(segments)
    }

    /// Returns the log start offset after removing the leading segments that either expired before
    /// `expired_before` or fit into `excess_bytes`.
    pub async fn retention_start(
        &self,
        manifest: &Manifest,
        expired_before: Option<Timestamp>,
        mut excess_bytes: u64,
    ) -> Result<Offset, TierError> {
        let mut start = manifest.log_start_offset();
        while let Some(segment) = self.next_segment(&manifest.root, start).await? {
            let is_expired = expired_before.is_some_and(|time| segment.retention_timestamp < time);
            if !is_expired && (excess_bytes == 0 || segment.size > excess_bytes) {
                break;
            }
            excess_bytes = excess_bytes.saturating_sub(segment.size);
            start = segment.end_offset;
        }
        Ok(start)
    }

    /// Reads the index of a segment.
    pub async fn load_segment(&self, segment: &SegmentInfo) -> Result<SegmentMetadata, TierError> {
        let key = self.keys.segment_metadata(segment.base_offset, segment.id);
        let expected = (!segment.is_placeholder()).then_some(segment.metadata_checksum);
        let (metadata, _) = self
            .tier
            .read(&key, Kind::SegmentMetadata, expected)
            .await?;
        Ok(metadata)
    }

    /// Reads the batches of a chunk and verifies their checksum.
    pub async fn read_chunk(
        &self,
        segment: &SegmentInfo,
        chunk: &ChunkInfo,
    ) -> Result<Bytes, TierError> {
        let key = self.keys.part(segment.base_offset, segment.id, chunk.part);
        let start = u64::from(chunk.position);
        let end = start + u64::from(chunk.length);
        let bytes = self.tier.store().get(&key, Some(start..end)).await?;
        let shared = bytes.clone();
        let checksum = move || codec::checksum(&shared);
        let detail = if bytes.len() as u64 != end - start {
            format!("it is truncated and ends before byte {end}")
        } else if self.tier.blocking().run(checksum).await? != chunk.checksum {
            format!("bytes {start} to {end} do not match their checksum")
        } else {
            return Ok(bytes);
        };
        let key = self.tier.store().location_of(&key);
        Err(TierError::Corrupt { key, detail })
    }

    /// Returns the batch headers of the first chunk of a segment that ends after `offset`.
    pub(crate) async fn headers_from(
        &self,
        segment: &SegmentInfo,
        offset: Offset,
    ) -> Result<Vec<BatchHeader>, TierError> {
        let metadata = self.load_segment(segment).await?;
        let Some(index) = metadata.chunk_for_offset(offset) else {
            return Ok(Vec::new());
        };
        let chunk = &metadata.chunks[index];
        let bytes = retry_damaged(|| self.read_chunk(segment, chunk)).await?;
        let headers = batches(&bytes).map_while(Result::ok);
        Ok(headers.map(|(header, _)| header).collect())
    }

    /// Returns the header of the batch in a segment that contains `offset`, if there is one.
    pub async fn batch_at(
        &self,
        segment: &SegmentInfo,
        offset: Offset,
    ) -> Result<Option<BatchHeader>, TierError> {
        let mut headers = self.headers_from(segment, offset).await?.into_iter();
        Ok(headers.find(|it| (it.base_offset..it.next_offset()).contains(&offset)))
    }

    /// Reads the producer snapshot at the end offset of a segment.
    pub async fn load_producer_snapshot(
        &self,
        segment: &SegmentInfo,
    ) -> Result<Vec<u8>, TierError> {
        let expected = Some(self.load_segment(segment).await?.producers_checksum);
        let key = self.keys.producers(segment.base_offset, segment.id);
        let (snapshot, _) = self.tier.read(&key, Kind::Producers, expected).await?;
        Ok(snapshot)
    }

    /// Deletes all objects of the partition, the manifests first.
    pub async fn delete_all(&self) -> Result<(), TierError> {
        self.tier.delete_prefix(&self.keys.prefix()).await
    }

    /// Returns a new id for an object that a successor of `base` will name.
    pub(crate) fn new_id(&self, base: &Manifest, leader_epoch: LeaderEpoch) -> ObjectId {
        // After the metadata was rolled back, the base can be from a later epoch.
        let base_epoch = base.reference.map(|reference| reference.id.leader_epoch);
        ObjectId {
            leader_epoch: leader_epoch.max(base_epoch.unwrap_or(leader_epoch)),
            sequence: base.next_sequence(),
            nonce: self.tier.nonce(),
        }
    }
}
