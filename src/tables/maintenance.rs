//! Keeps a table fast: joins small files and manifests, expires snapshots and removes orphans.
//!
//! A step that conflicts with another commit is dropped, and tried again later. Invariant: only files
//! that workers have written for this table are rewritten or removed.

use std::collections::{BTreeMap, HashSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use crate::columns::Layout;
use crate::data_file::{DataFileReader, concatenate};
use crate::error::Result;
use crate::manifest::{DELETED, DataFile, Manifest};
use crate::metadata::{MAIN, Snapshot, Update};
use crate::progress::Progress;
use crate::table::{Table, added};

/// The age from which a file that no snapshot has is removed.
pub(crate) const ORPHAN_AGE_MS: i64 = 3 * 86_400_000;
const SNAPSHOT_AGE_MS: i64 = 3_600_000;
const SNAPSHOTS_MIN: i64 = 20;
/// Each commit rewrites the list of snapshots. An explicit age lifts this limit.
const SNAPSHOTS_MAX: usize = 100;
/// This many small files of one day, or small manifests, are joined.
const JOINED_MIN: usize = 16;
/// Files up to this size are always joined.
const SMALL_BYTES: u64 = 256 << 10;
const JOINED_FILES_MAX: usize = 256;
/// The number of entries from which a manifest is not merged.
const MANIFEST_ENTRIES: u64 = 250;
const ORPHANS_MAX: usize = 20_000;

fn file_name(url: &str) -> &str {
    url.rsplit('/').next().unwrap_or(url)
}

/// A collision keeps an orphan, and is harmless.
fn hash(url: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    file_name(url).hash(&mut hasher);
    hasher.finish()
}

/// Removes the files that are larger than all smaller ones together. A row is then rewritten only when
/// its file at least doubles.
fn leave_out_largest(indexes: &mut Vec<usize>, size: &dyn Fn(usize) -> u64) {
    let mut total: u64 = indexes.iter().map(|index| size(*index)).sum();
    while let Some(position) = indexes
        .iter()
        .position(|index| size(*index) > SMALL_BYTES.max(total / 2))
    {
        total -= size(indexes.remove(position));
    }
}

impl Table<'_> {
    /// Returns when a worker has written a file of this table.
    pub(crate) fn written_at(&self, url: &str) -> Option<i64> {
        file_name(url)
            .strip_prefix(&self.own_prefix())?
            .split_once('-')?
            .0
            .parse()
            .ok()
    }

    /// Whether the manifest can be rewritten. Full ones are left alone, which bounds the work.
    fn is_small(&self, manifest: &Manifest) -> bool {
        manifest.content == 0
            && manifest.partition_spec_id == self.spec.0
            && manifest.key_metadata.is_none()
            && manifest.live_files() < MANIFEST_ENTRIES
    }

    fn may_delete(&self) -> bool {
        self.metadata()
            .properties
            .get("gc.enabled")
            .is_none_or(|value| !value.eq_ignore_ascii_case("false"))
    }

    /// Merges the small manifests once there are enough, and joins their small files into ones of up to
    /// `bytes_max`.
    pub(crate) async fn compact(&mut self, bytes_max: u64) -> Result<()> {
        let mut draft = self.draft().await?;
        // A delete file names the data files that it applies to.
        let has_deletes = draft.manifests.iter().any(|manifest| manifest.content != 0);
        let small = Vec::from_iter(
            draft
                .manifests
                .extract_if(.., |manifest| self.is_small(manifest))
                .take(4 * JOINED_MIN),
        );
        if small.len() < JOINED_MIN {
            return Ok(());
        }
        let mut entries = Vec::new();
        for manifest in &small {
            self.read_manifest(manifest, |entry| entries.push(entry))
                .await?;
        }
        entries.sort_by_key(|entry| entry.sequence_number);
        let mut days: BTreeMap<Option<i32>, Vec<usize>> = BTreeMap::new();
        for (index, entry) in entries.iter().enumerate().filter(|_| !has_deletes) {
            let file = &entry.data_file;
            if file.file_size_in_bytes < bytes_max / 2 && self.written_at(&file.file_path).is_some()
            {
                days.entry(file.day()).or_default().push(index);
            }
        }
        for (day, mut indexes) in days {
            leave_out_largest(&mut indexes, &|index| {
                entries[index].data_file.file_size_in_bytes
            });
            while indexes.len() > 1 {
                let files = indexes.iter().map(|index| &entries[*index].data_file);
                let (count, joined) = self.join(day, files, bytes_max).await?;
                for index in indexes.drain(..count).filter(|_| joined.is_some()) {
                    entries[index].status = DELETED;
                }
                entries.extend(joined.map(added));
            }
        }
        self.add_manifest(&mut draft, entries).await?;
        let progress = Progress::of(self.metadata())?;
        self.commit_draft(draft, "replace", &progress)
            .await
            .map(drop)
    }

    /// Joins the first files, as far as they have the same schema. Returns their number, and the new
    /// file if there are several.
    async fn join(
        &self,
        day: Option<i32>,
        files: impl Iterator<Item = &DataFile>,
        bytes_max: u64,
    ) -> Result<(usize, Option<DataFile>)> {
        let mut readers = Vec::new();
        let mut layout = None;
        let mut bytes = 0;
        let mut plain_bytes = 0;
        for file in files.take(JOINED_FILES_MAX) {
            bytes += file.file_size_in_bytes;
            if bytes > bytes_max {
                break;
            }
            let reader = DataFileReader::new(
                &file.file_path,
                self.lake.warehouse.get(&file.file_path).await?,
            )?;
            // Values that fit the dictionaries of small files may not fit that of a large one.
            plain_bytes += reader.plain_bytes();
            if plain_bytes > 3 * bytes_max {
                break;
            }
            if readers.is_empty() {
                let mut layouts = self
                    .metadata()
                    .schemas
                    .iter()
                    .rev()
                    .filter_map(|schema| Layout::new(&schema.fields).ok());
                layout = layouts.find(|layout| reader.has_layout(layout));
            }
            if !layout
                .as_ref()
                .is_some_and(|layout| reader.has_layout(layout))
            {
                break;
            }
            readers.push(reader);
        }
        let Some(layout) = layout.filter(|_| readers.len() > 1) else {
            return Ok((1, None));
        };
        Ok((
            readers.len(),
            Some(
                self.write_data(day, concatenate(&layout, &readers)?)
                    .await?,
            ),
        ))
    }

    /// Returns the snapshots to expire, by the properties that Iceberg defines for that, once there are
    /// enough for a commit.
    pub(crate) fn expired(&self) -> Vec<i64> {
        let metadata = self.metadata();
        // The history of another branch has its own rules.
        if !self.may_delete()
            || metadata
                .refs
                .iter()
                .any(|(name, reference)| name != MAIN && reference.kind == "branch")
        {
            return Vec::new();
        }
        let count = metadata
            .number("history.expire.min-snapshots-to-keep")
            .unwrap_or(SNAPSHOTS_MIN)
            .max(1);
        let age_ms = metadata.number("history.expire.max-snapshot-age-ms");
        let recent = metadata
            .ancestors()
            .take(count as usize)
            .map(|snapshot| snapshot.snapshot_id);
        let kept = HashSet::<i64>::from_iter(
            recent.chain(
                metadata
                    .refs
                    .values()
                    .map(|reference| reference.snapshot_id),
            ),
        );
        let is_old = |snapshot: &&Snapshot| {
            self.now_ms().saturating_sub(snapshot.timestamp_ms) > age_ms.unwrap_or(SNAPSHOT_AGE_MS)
                || age_ms.is_none()
                    && metadata.last_sequence_number - snapshot.sequence_number
                        >= SNAPSHOTS_MAX as i64
        };
        let old = metadata
            .snapshots
            .iter()
            .filter(is_old)
            .map(|snapshot| snapshot.snapshot_id);
        let ids = Vec::from_iter(old.filter(|id| !kept.contains(id)));
        if ids.len() < JOINED_MIN {
            Vec::new()
        } else {
            ids
        }
    }

    pub(crate) async fn expire(&mut self) -> Result<()> {
        let snapshot_ids = self.expired();
        if snapshot_ids.is_empty() {
            return Ok(());
        }
        self.commit(vec![Update::RemoveSnapshots { snapshot_ids }])
            .await
            .map(drop)
    }

    /// Removes old files that no snapshot has, and returns their number.
    pub(crate) async fn remove_orphans(&mut self) -> Result<usize> {
        // The clock of a worker that has committed is a second opinion on the time.
        let horizon = self.now_ms() - ORPHAN_AGE_MS;
        self.reload().await?;
        let horizon = horizon.min(self.metadata().last_updated_ms - ORPHAN_AGE_MS);
        if !self.may_delete() {
            return Ok(0);
        }
        let mut used = HashSet::new();
        let mut read = HashSet::new();
        for snapshot in &self.metadata().snapshots {
            used.insert(hash(&snapshot.manifest_list));
            for manifest in self.manifests_of(Some(snapshot)).await? {
                if read.insert(manifest.manifest_path.clone()) {
                    used.insert(hash(&manifest.manifest_path));
                    self.read_manifest(&manifest, |entry| {
                        used.extend([hash(&entry.data_file.file_path)])
                    })
                    .await?;
                }
            }
        }
        let mut orphans = Vec::new();
        let visit = |url: String| {
            if orphans.len() < ORPHANS_MAX
                && self.written_at(&url).is_some_and(|at| at < horizon)
                && !used.contains(&hash(&url))
            {
                orphans.push(url);
            }
        };
        self.lake
            .warehouse
            .list(&self.metadata().location, "a", visit)
            .await?;
        self.lake.warehouse.delete(&orphans).await?;
        Ok(orphans.len())
    }
}
