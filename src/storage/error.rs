//! The storage error type. Each variant calls for a different reaction from the caller.

use std::io;
use std::path::{Path, PathBuf};

use rustix::io::Errno;

use milena_wire::model::shown_path;

/// An error from a storage operation.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    /// ENOSPC or EDQUOT. Nothing was changed, and a retry can succeed once space is freed.
    #[error("no space left for {}", shown_path(.path))]
    OutOfSpace {
        /// The file that could not grow.
        path: PathBuf,
    },
    /// EMFILE or ENFILE. Nothing was changed, and a retry can succeed once other files or
    /// connections are closed.
    #[error("too many open files to open {}", shown_path(.path))]
    TooManyFiles {
        /// The file that could not be opened.
        path: PathBuf,
    },
    /// The file or directory does not exist.
    #[error("{} does not exist", shown_path(.path))]
    NotFound {
        /// The missing path.
        path: PathBuf,
    },
    /// Any other I/O error. The on-disk state is unknown, so the affected log stays offline until a
    /// restart recovers it.
    #[error("cannot {operation} {}: {source}", shown_path(.path))]
    Failed {
        /// The failed operation, as a verb.
        operation: &'static str,
        /// The file or directory that the operation was applied to.
        path: PathBuf,
        /// The error from the operating system.
        source: io::Error,
    },
    /// An earlier write or flush of this log failed, so it rejects writes until a restart.
    #[error("{} is offline because an earlier write failed", shown_path(.path))]
    Poisoned {
        /// The directory of the log.
        path: PathBuf,
    },
    /// The file has a format version that this release does not support. It must not be modified.
    #[error("{} has unsupported version {version}; the file was not modified", shown_path(.path))]
    UnknownVersion {
        /// The file.
        path: PathBuf,
        /// The version that the file declares.
        version: String,
    },
    /// The file's content is invalid.
    #[error("{} is damaged: {detail}", shown_path(.path))]
    Corrupt {
        /// The damaged file.
        path: PathBuf,
        /// A description of the corruption.
        detail: String,
    },
}

impl StorageError {
    /// Classifies an I/O error from `operation` on `path`.
    pub fn from_io(operation: &'static str, path: &Path, source: io::Error) -> StorageError {
        let path = path.to_owned();
        let exhausted = [Errno::MFILE, Errno::NFILE].map(Errno::raw_os_error);
        if source
            .raw_os_error()
            .is_some_and(|code| exhausted.contains(&code))
        {
            return StorageError::TooManyFiles { path };
        }
        match source.kind() {
            io::ErrorKind::NotFound => StorageError::NotFound { path },
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                StorageError::OutOfSpace { path }
            }
            _ => StorageError::Failed {
                operation,
                path,
                source,
            },
        }
    }

    /// Creates a [`StorageError::Corrupt`].
    pub fn corrupt(path: &Path, detail: impl Into<String>) -> StorageError {
        StorageError::Corrupt {
            path: path.to_owned(),
            detail: detail.into(),
        }
    }

    /// Returns the path and a description if the error is about a corrupt file or an unsupported
    /// version.
    ///
    /// # Errors
    /// Returns any other error unchanged.
    pub fn wrong_file(self) -> Result<(PathBuf, String), StorageError> {
        match self {
            StorageError::Corrupt { path, detail } => Ok((path, detail)),
            StorageError::UnknownVersion { path, version } => {
                Ok((path, format!("unsupported version {version}")))
            }
            error => Err(error),
        }
    }

    /// Returns whether the file or directory does not exist, which many callers treat as empty.
    pub fn is_not_found(&self) -> bool {
        matches!(self, StorageError::NotFound { .. })
    }

    /// Returns whether the error is transient (no space, or too many open files). Nothing was
    /// changed, and the operation can be retried.
    pub fn is_passing(&self) -> bool {
        matches!(
            self,
            StorageError::OutOfSpace { .. } | StorageError::TooManyFiles { .. }
        )
    }

    /// Returns whether the device reported an I/O error, after which its data cannot be trusted.
    pub fn is_of_device(&self) -> bool {
        matches!(self, StorageError::Failed { .. })
    }

    /// Returns whether the disk is full. The operation can be retried later.
    pub fn is_out_of_space(&self) -> bool {
        matches!(self, StorageError::OutOfSpace { .. })
    }
}
