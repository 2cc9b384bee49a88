//! Brings the committed state of a partition's tier in line with what the object store has.
//!
//! The two differ after the metadata was rolled back, or when a manifest is lost. The leader then
//! adopts the newest manifest, or rebuilds one from the segments. Every uploaded record was once
//! committed, so adopting it is always allowed.
//!
//! Invariant: an adoption never replaces a record of the leader's log. Segments that contradict it
//! are left out of the manifest, and stay in the store until they expire.

use super::replica::Replica;
use super::{TieringError, manifest_ref, remote_log_of};
use milena_tier::{Manifest, ManifestChange, ObjectId, TierError, unless_lost};
use milena_wire::model::{
    BrokerId, CopiedSegment, LeaderEpoch, Offset, RemoteLog, RemoteLogChange,
};

/// The state of the leadership in which a survey runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// Clients wait for the survey, so it rebuilds nothing.
    Starting,
    /// The replica cannot lead without an intact manifest.
    Blocked,
    /// The replica accepts writes, so the tier must not extend beyond its log.
    Leading,
}

/// The manifest that replaces the committed one.
struct Source {
    manifest: Manifest,
    /// Whether it is in the store under its own reference, and can be committed as it is.
    is_stored: bool,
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
    pub(super) async fn survey(
        &self,
        leadership: (BrokerId, LeaderEpoch),
        phase: Phase,
    ) -> Result<(), TieringError> {
        let remote = self.remote();
        let newest = self.store()?.newest_manifest_id().await?;
        let Some(Source {
            mut manifest,
            is_stored,
        }) = self.find_source(&remote, newest, phase).await?
        else {
            return Ok(());
        };
        let (local_start, local_end) = self.reader.bounds();
        let end = self.adoptable_end(&manifest, &remote, phase).await?;
        let source_end = manifest.end_offset();
        if self.tiering.is_read_only() && end == Offset::ZERO {
            // Committing no records of a manifest would mark all of them as discarded.
            return Ok(());
        }
        // An upload from before tiering was disabled may no longer connect to the log.
        let is_leftover =
            remote.generation > 0 && !remote.has_records() && source_end < local_start;
        let is_usable =
            is_stored && (end == source_end && !is_leftover || self.tiering.is_read_only());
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
        }
        let end = end.min(manifest.end_offset());
        if end < source_end {
            log::warn!(
                "{}: remote storage differs from the log at offsets {end} to {}; consumers get the records of the log, and the objects stay until they expire",
                self.name,
                source_end + -1
            );
        }
        if end > local_end {
            self.distrusts_producers.set(true);
        }
        let action = if is_stored { "adopting" } else { "rebuilding" };
        log::warn!(
            "{}: the committed manifest is outdated or lost; {action} it from remote storage, up to offset {end}",
            self.name
        );
        self.adopt(leadership, &remote, manifest, end).await
    }

    /// Returns `None` if the committed manifest is intact and the newest.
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
        let is_current = |own: &Manifest| {
            let has_more = own.end_offset() > remote.end;
            // Tiering was disabled, and the manifest is about to be emptied.
            let is_discarded = has_more && remote.end == Offset::ZERO;
            // A broker that was read-only has adopted only a part of it.
            let is_partial = has_more && !self.tiering.is_read_only();
            is_discarded || !is_partial && !is_newer
        };
        if own.as_ref().is_some_and(is_current) {
            return Ok(None);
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
            _ if phase == Phase::Starting => return Ok(None),
            _ => {
                // A rebuild reads every index, which is pointless if its result cannot be written.
                self.tiering
                    .tier()
                    .ok_or(TierError::Stopped)?
                    .check_owner()
                    .await?;
                let now = self.tiering.clock.wall();
                (
                    store
                        .rebuild_manifest(remote.log_start..remote.end, now)
                        .await?,
                    false,
                )
            }
        };
        Ok(Some(Source {
            manifest,
            is_stored,
        }))
    }

    /// Returns the offset up to which the tier may take the segments of `source`.
    async fn adoptable_end(
        &self,
        source: &Manifest,
        remote: &RemoteLog,
        phase: Phase,
    ) -> Result<Offset, TieringError> {
        let store = self.store()?;
        let (local_start, local_end) = self.reader.bounds();
        let mut shared_end = source.end_offset().min(local_end);
        let mut end = if phase == Phase::Leading {
            shared_end
        } else {
            source.end_offset()
        };
        while shared_end > remote.end.max(local_start).max(source.log_start_offset()) {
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
        end: Offset,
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
                last_epoch: manifest.leader_epochs().epoch_for(end + -1),
                timestamp: adopted.newest,
            }),
        };
        self.manifest.replace(manifest);
        self.commit(leadership, remote.generation, change).await
    }
}
