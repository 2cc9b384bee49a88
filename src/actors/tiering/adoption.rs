//! Brings the committed state of a partition's tier in line with what the object store has.
//!
//! The two differ after the metadata was rolled back, or when a manifest is lost. The leader then
//! adopts the newest manifest, or rebuilds one from the segments. An intact manifest may have had
//! successors that are lost, so the leader also looks for segments after it. Every uploaded record
//! was once committed, so adopting it is always allowed.
//!
//! Invariant: an adoption never replaces a record of the leader's log. Segments that contradict it
//! are left out of the manifest, and stay in the store until they expire.

use std::ops::Range;

use super::replica::{Phase, Replica};
use super::{TieringError, manifest_ref, remote_log_of};
use milena_tier::{Manifest, ManifestChange, ObjectId, unless_lost};
use milena_wire::model::{
    BrokerId, CopiedSegment, LeaderEpoch, Offset, RemoteLog, RemoteLogChange,
};

/// The manifest that replaces the committed one.
struct Source {
    manifest: Manifest,
    /// Whether it is in the store under its own reference, and can be committed as it is.
    is_stored: bool,
}

impl Source {
    fn unstored(manifest: Manifest) -> Source {
        Source {
            manifest,
            is_stored: false,
        }
    }
}

impl Replica {
    /// Reads the committed manifest from the store. Returns `None` if it is missing or damaged.
    pub(super) async fn check_manifest(
        &self,
        remote: &RemoteLog,
    ) -> Result<Option<Manifest>, TieringError> {
        let Some(reference) = remote.manifest.map(manifest_ref) else {
            return Ok(Some(Manifest::default()));
        };
        let store = self.store()?;
        let checked = store.check_manifest(reference.id, Some(reference.checksum));
        Ok(unless_lost(checked.await)?)
    }

    /// Compares the store with the committed state, and commits a new manifest if they differ.
    ///
    /// # Errors
    /// [`TieringError::StoreIsAhead`] if the survey must be repeated in [`Phase::Blocked`].
    pub(super) async fn survey(
        &self,
        leadership: (BrokerId, LeaderEpoch),
        phase: Phase,
    ) -> Result<(), TieringError> {
        let remote = self.remote();
        let newest = self.store()?.newest_manifest_id().await?;
        let Some(source) = self.find_source(&remote, newest, phase).await? else {
            return Ok(());
        };
        let is_read_only = self.tiering.is_read_only();
        let (local_start, local_end) = self.reader.bounds();
        let source_end = source.manifest.end_offset();
        let mut end = self
            .adoptable_end(&source.manifest, &remote, local_start..local_end)
            .await?;
        if phase == Phase::Leading && end > local_end {
            if !is_read_only {
                return Err(TieringError::StoreIsAhead);
            }
            end = local_end;
        }
        if is_read_only && end == Offset::ZERO {
            // Committing no records of a manifest would mark all of them as discarded.
            return Ok(());
        }
        // An upload from before tiering was disabled may no longer connect to the log.
        let is_leftover =
            remote.generation > 0 && !remote.has_records() && source_end < local_start;
        let is_usable = source.is_stored && (end == source_end && !is_leftover || is_read_only);
        let mut manifest = source.manifest;
        if !is_usable {
            let change = ManifestChange {
                unlist_from: (end < source_end).then_some(end),
                log_start_offset: is_leftover.then_some(local_start),
                ..ManifestChange::default()
            };
            let committed = remote.manifest.map(|id| manifest_ref(id).id);
            let base = newest
                .into_iter()
                .chain(committed)
                .fold(manifest, |it, id| it.after(id));
            manifest = self
                .store()?
                .write_manifest(&base, leadership.1, change)
                .await?;
            end = end.min(manifest.end_offset());
        }
        if !is_read_only {
            self.log_adoption(source.is_stored, end, source_end);
        }
        // Without the epoch, no replica loads the tier's producer state. After a rollback, the
        // producer ids in it are issued again, and their batches would count as duplicates.
        let last_epoch = manifest.leader_epochs().epoch_for(end + -1);
        let last_epoch = last_epoch.filter(|_| end <= local_end);
        self.adopt(leadership, &remote, manifest, (end, last_epoch))
            .await
    }

    fn log_adoption(&self, is_stored: bool, end: Offset, source_end: Offset) {
        let name = &self.name;
        let action = if is_stored { "adopting" } else { "rebuilding" };
        log::warn!(
            "{name}: the committed manifest is outdated or lost; {action} it from remote storage, up to offset {end}"
        );
        if end < source_end {
            log::error!(
                "{name}: remote storage differs from the log at offsets {end} to {}; consumers get the records of the log, and the objects stay until they expire",
                source_end + -1
            );
        }
    }

    /// Returns `None` if the committed manifest is intact and the newest, and the log has all
    /// records that were uploaded after it.
    async fn find_source(
        &self,
        remote: &RemoteLog,
        newest: Option<ObjectId>,
        phase: Phase,
    ) -> Result<Option<Source>, TieringError> {
        let store = self.store()?;
        let committed = remote.manifest.map(|id| manifest_ref(id).id);
        let is_newer = newest.is_some_and(|id| committed.is_none_or(|own| id.is_after(own)));
        let mut own = self.check_manifest(remote).await?;
        if committed.is_none() && newest.is_none() && store.had_manifest().await? {
            own = None;
        }
        let last = newest.max(committed);
        if let Some(own) = &own {
            let has_more = own.end_offset() > remote.end;
            if has_more && remote.end == Offset::ZERO {
                // Tiering was disabled, and the manifest is about to be emptied.
                return Ok(None);
            }
            // A broker that was read-only has adopted only a part of it.
            let is_partial = has_more && !self.tiering.is_read_only();
            if !is_partial && !is_newer {
                return self.extend(own, last, phase).await;
            }
        }
        let found = match newest {
            Some(id) => unless_lost(store.check_manifest(id, None).await)?,
            None => None,
        };
        let (manifest, is_stored) = match (found, own) {
            (Some(found), _) if !remote.has_records() || found.end_offset() >= remote.end => {
                (found, is_newer)
            }
            (Some(_), Some(own)) => (own, false),
            _ if phase == Phase::Starting => {
                if self.has_upload_beyond_log(remote.end, committed).await? {
                    return Err(TieringError::StoreIsAhead);
                }
                return Ok(None);
            }
            _ => {
                // A rebuild reads every index, which is pointless if its result cannot be written.
                let tier = self.tiering.tier().ok_or(TieringError::Disabled)?;
                tier.check_owner().await?;
                let rebuilt =
                    store.rebuild_manifest(remote.log_start..remote.end, self.tiering.clock.wall());
                return Ok(Some(Source::unstored(rebuilt.await?)));
            }
        };
        let extended = self.extend(&manifest, last, phase).await?;
        Ok(extended.or(Some(Source {
            manifest,
            is_stored,
        })))
    }

    /// Adds the segments that were uploaded after the manifest `last` to `base`. Returns `None` if
    /// the log reaches their end, because the leader then uploads its own records.
    async fn extend(
        &self,
        base: &Manifest,
        last: Option<ObjectId>,
        phase: Phase,
    ) -> Result<Option<Source>, TieringError> {
        if !self.has_upload_beyond_log(base.end_offset(), last).await? {
            return Ok(None);
        }
        if phase == Phase::Starting {
            return Err(TieringError::StoreIsAhead);
        }
        let tier = self.tiering.tier().ok_or(TieringError::Disabled)?;
        tier.check_owner().await?;
        let now = self.tiering.clock.wall();
        let extended = self.store()?.extend_manifest(base, last, now).await?;
        Ok(Some(Source::unstored(extended)))
    }

    /// Returns whether a segment at or after `from`, uploaded after the manifest `after`, ends beyond
    /// the log. A read-only broker ignores it, because it cannot write the manifest to adopt it.
    async fn has_upload_beyond_log(
        &self,
        from: Offset,
        after: Option<ObjectId>,
    ) -> Result<bool, TieringError> {
        if self.tiering.is_read_only() {
            return Ok(false);
        }
        let end = self.store()?.newest_segment_end(from, after).await?;
        Ok(end.is_some_and(|end| end > self.reader.log_end_offset()))
    }

    /// Returns the offset up to which the tier may take the segments of `source`.
    async fn adoptable_end(
        &self,
        source: &Manifest,
        remote: &RemoteLog,
        local: Range<Offset>,
    ) -> Result<Offset, TieringError> {
        let store = self.store()?;
        let mut end = source.end_offset();
        if let Some(first) = source.first_segment()
            && local.end > remote.end
            && local.end <= source.log_start_offset()
        {
            // Nothing is left to compare. The log's own records have expired, unless they are newer.
            let last = self
                .read_log(move |log| log.batch_header(local.end + -1))
                .await?;
            if last.is_some_and(|last| last.max_timestamp > first.retention_timestamp) {
                end = remote.end;
            }
        }
        let mut shared_end = end.min(local.end);
        while shared_end > remote.end.max(local.start).max(source.log_start_offset()) {
            let offset = shared_end + -1;
            let Some(segment) = store.segment_for_offset(source, offset).await? else {
                break;
            };
            // Leader epochs are used again after a rollback, so whole headers are compared.
            let uploaded = unless_lost(store.batch_at(&segment, offset).await)?;
            let local = self.read_log(move |log| log.batch_header(offset)).await?;
            // The local copy also replaces an upload that cannot be read.
            if uploaded.is_some_and(|it| it.zip(local).is_none_or(|(a, b)| a == b)) {
                break;
            }
            shared_end = segment.base_offset;
            end = shared_end;
        }
        Ok(end.max(remote.end).min(source.end_offset()))
    }

    /// Commits the records of a stored manifest below `end`.
    async fn adopt(
        &self,
        leadership: (BrokerId, LeaderEpoch),
        remote: &RemoteLog,
        manifest: Manifest,
        (end, last_epoch): (Offset, Option<LeaderEpoch>),
    ) -> Result<(), TieringError> {
        let adopted = remote_log_of(&manifest);
        let start = RemoteLogChange::AdvanceStart(adopted.log_start.min(end));
        self.commit(leadership, remote.generation, start).await?;
        let change = RemoteLogChange::Manifest {
            previous: remote.manifest,
            next: adopted.manifest.ok_or(TieringError::Stopped)?,
            size_bytes: adopted.size_bytes,
            segments: adopted.segments,
            copied: Some(CopiedSegment {
                end,
                last_epoch,
                timestamp: adopted.newest,
            }),
        };
        self.manifest.replace(manifest);
        self.commit(leadership, remote.generation, change).await
    }
}
