//! An object store in a directory, with one file per object.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;

use milena_storage::StorageError;
use milena_storage::disk::{Disk, OpenMode};

use super::{LIST_KEYS_MAX, ObjectInfo, ObjectStore, StoreFuture};
use crate::keys::OWNER;
use crate::{Blocking, TierError};

/// The size above which a file is not read into memory. No object is larger than a batch.
const OBJECT_BYTES_MAX: u64 = 1 << 31;

/// A store in a local or network directory. All brokers of a cluster must see the same directory.
/// The store never creates its root, so a directory that disappears is reported as an error. So is
/// one whose owner marker disappears, as when its file system is unmounted.
#[derive(Debug)]
pub struct DirectoryStore {
    files: Arc<Files>,
    blocking: Blocking,
}

#[derive(Debug)]
struct Files {
    disk: Arc<dyn Disk>,
    root: PathBuf,
    location: String,
    had_marker: AtomicBool,
}

impl DirectoryStore {
    /// Creates a store in the directory `root`.
    pub fn new(disk: Arc<dyn Disk>, root: PathBuf, blocking: Blocking) -> DirectoryStore {
        let location = root.display().to_string().trim_end_matches('/').to_owned();
        DirectoryStore {
            files: Arc::new(Files {
                disk,
                root,
                location,
                had_marker: AtomicBool::new(false),
            }),
            blocking,
        }
    }

    fn run<T: Send + 'static>(
        &self,
        operation: impl FnOnce(&Files) -> Result<T, StorageError> + Send + 'static,
    ) -> StoreFuture<'_, T> {
        let files = Arc::clone(&self.files);
        let job = move || {
            files.check_root()?;
            let result = operation(&files).map_err(|error| files.classify(error));
            // The directory may have been unmounted during the operation.
            files.check_root().and(result)
        };
        Box::pin(async move { self.blocking.run(job).await? })
    }
}

impl ObjectStore for DirectoryStore {
    fn location(&self) -> &str {
        &self.files.location
    }

    fn put<'a>(&'a self, key: &'a str, bytes: Bytes) -> StoreFuture<'a, ()> {
        let path = self.files.root.join(key);
        self.run(move |files| files.write(&path, &bytes))
    }

    fn put_if_absent<'a>(&'a self, key: &'a str, bytes: Bytes) -> StoreFuture<'a, bool> {
        let path = self.files.root.join(key);
        self.run(move |files| files.create(&path, &bytes))
    }

    fn get<'a>(&'a self, key: &'a str, range: Option<Range<u64>>) -> StoreFuture<'a, Bytes> {
        let path = self.files.root.join(key);
        self.run(move |files| files.read(&path, range.unwrap_or(0..u64::MAX)))
    }

    fn list<'a>(
        &'a self,
        prefix: &'a str,
        after: Option<&'a str>,
    ) -> StoreFuture<'a, Vec<ObjectInfo>> {
        let prefix = prefix.to_owned();
        let after = after.unwrap_or_default().to_owned();
        self.run(move |files| {
            let mut objects = Vec::new();
            files.list(&prefix, &after, &mut objects)?;
            Ok(objects)
        })
    }

    fn delete(&self, keys: Vec<String>) -> StoreFuture<'_, ()> {
        self.run(move |files| files.delete(&keys))
    }

    fn remove_empty_prefix<'a>(&'a self, prefix: &'a str) -> StoreFuture<'a, ()> {
        let path = self.files.root.join(prefix.trim_end_matches('/'));
        self.run(move |files| ignore_missing(files.disk.remove_dir_all(&path)))
    }
}

impl Files {
    fn check_root(&self) -> Result<(), TierError> {
        let exists = |path: &Path| self.disk.exists(path).map_err(|error| self.classify(error));
        let store = || self.location.clone();
        if exists(&self.root.join(OWNER.trim_end_matches('/')))? {
            self.had_marker.store(true, Ordering::Relaxed);
            Ok(())
        } else if !exists(&self.root)? {
            Err(TierError::NoBucket { store: store() })
        } else if self.had_marker.load(Ordering::Relaxed) {
            Err(TierError::MarkerLost { store: store() })
        } else {
            Ok(())
        }
    }

    fn write(&self, path: &Path, bytes: &[u8]) -> Result<(), StorageError> {
        let directory = path.parent().unwrap_or(&self.root);
        self.disk.create_dir_all(directory)?;
        if let Err(error) = self.disk.write_file_atomically(path, bytes) {
            // A retry can have another name, so nothing would replace this file.
            let _ = self.disk.remove_file(&path.with_added_extension("tmp"));
            return Err(error);
        }
        // A concurrent write may have created a directory without having flushed its entry yet.
        directory
            .ancestors()
            .skip(1)
            .take_while(|ancestor| ancestor.starts_with(&self.root))
            .try_for_each(|ancestor| self.disk.sync_dir(ancestor))
    }

    fn create(&self, path: &Path, bytes: &[u8]) -> Result<bool, StorageError> {
        // Concurrent writers must not share the temporary file.
        let checksum = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Nvme, bytes);
        let temporary = path.with_file_name(format!(".{checksum:016x}-{}", std::process::id()));
        self.write(&temporary, bytes)?;
        let is_created = self.disk.rename_if_absent(&temporary, path)?;
        self.disk.remove_file_if_present(&temporary)?;
        self.disk.sync_dir(path.parent().unwrap_or(&self.root))?;
        Ok(is_created)
    }

    fn read(&self, path: &Path, range: Range<u64>) -> Result<Bytes, StorageError> {
        let file = self.disk.open(path, OpenMode::Read)?;
        let length = range.end.min(file.length()?).saturating_sub(range.start);
        if length > OBJECT_BYTES_MAX {
            return Err(StorageError::corrupt(path, "it is larger than any object"));
        }
        let mut bytes = vec![0; usize::try_from(length).unwrap_or_default()];
        let read = file.read_at(&mut bytes, range.start)?;
        bytes.truncate(read);
        Ok(bytes.into())
    }

    fn list(
        &self,
        prefix: &str,
        after: &str,
        objects: &mut Vec<ObjectInfo>,
    ) -> Result<(), StorageError> {
        let mut last = String::new();
        loop {
            // A page of keys may give fewer objects, because of deletions and empty directories.
            let keys = self.next_keys(prefix, |key| {
                key > last.as_str() && (key > after || key.ends_with('/') && after.starts_with(key))
            })?;
            let is_finished = keys.len() < LIST_KEYS_MAX;
            for key in keys {
                last.clone_from(&key);
                if key.ends_with('/') {
                    self.list(&key, after, objects)?;
                } else if let Some(file) = self.disk.look(&self.root.join(&key))? {
                    let size = file.length;
                    objects.push(ObjectInfo { key, size });
                }
                if objects.len() == LIST_KEYS_MAX {
                    return Ok(());
                }
            }
            if is_finished {
                return Ok(());
            }
        }
    }

    /// Returns the first page of the wanted keys in one directory. Subdirectories end in a slash.
    fn next_keys(
        &self,
        prefix: &str,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<BTreeSet<String>, StorageError> {
        let directory = self.root.join(prefix.trim_end_matches('/'));
        let mut keys = BTreeSet::new();
        ignore_missing(self.disk.visit(&directory, &mut |name, is_directory| {
            let key = [prefix, name, if is_directory { "/" } else { "" }].concat();
            if is_wanted(&key) && keys.insert(key) && keys.len() > LIST_KEYS_MAX {
                keys.pop_last();
            }
        }))?;
        Ok(keys)
    }

    fn delete(&self, keys: &[String]) -> Result<(), StorageError> {
        let paths: Vec<PathBuf> = keys.iter().map(|key| self.root.join(key)).collect();
        for siblings in paths.chunk_by(|a, b| a.parent() == b.parent()) {
            for path in siblings {
                ignore_missing(self.disk.remove_file(path))?;
            }
            if let Some(directory) = siblings.first().and_then(|path| path.parent()) {
                ignore_missing(self.disk.sync_dir(directory))?;
            }
        }
        Ok(())
    }

    fn classify(&self, error: StorageError) -> TierError {
        let store = self.location.clone();
        let detail = error.to_string();
        match error {
            StorageError::NotFound { path } => TierError::NotFound {
                key: path.display().to_string(),
            },
            StorageError::Corrupt { path, detail } => TierError::Corrupt {
                key: path.display().to_string(),
                detail,
            },
            StorageError::OutOfSpace { .. } => TierError::Full { store },
            StorageError::Failed { source, .. }
                if matches!(
                    source.kind(),
                    ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem
                ) =>
            {
                TierError::Denied { store, detail }
            }
            _ => TierError::Unavailable { store, detail },
        }
    }
}

fn ignore_missing<T: Default>(result: Result<T, StorageError>) -> Result<T, StorageError> {
    match result {
        Err(error) if error.is_not_found() => Ok(T::default()),
        result => result,
    }
}
