//! Offline verification of a stopped broker's log directory.
//!
//! Called by `milena storage verify`, which checks one partition per thread. Files are opened
//! read-only. Each finding is reported immediately with its file and position, and none stops the
//! verification.

mod batches;
mod directory;
mod indexes;
mod partition;
#[cfg(test)]
mod tests;

use std::fmt;
use std::path::{Path, PathBuf};

use crate::StorageError;
use milena_wire::model::Offset;

pub use directory::{Contents, Ends, check_checkpoints, list_directory, with_journal};
pub use partition::{Checked, verify_partition};

/// The severity of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Weight {
    /// Informational only.
    Note,
    /// Data is missing or corrupt.
    Damage,
}

/// A problem or irregularity found by verification.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// The severity.
    pub weight: Weight,
    /// The file or directory.
    pub path: PathBuf,
    /// The affected byte range, with an exclusive end.
    pub bytes: Option<(u64, u64)>,
    /// The offsets that may be affected, with an exclusive end.
    pub offsets: Option<(Offset, Offset)>,
    /// A description of the finding.
    pub what: String,
}

impl Finding {
    fn damage(path: &Path, what: impl Into<String>) -> Finding {
        Finding {
            weight: Weight::Damage,
            path: path.to_owned(),
            bytes: None,
            offsets: None,
            what: what.into(),
        }
    }

    fn note(path: &Path, what: impl Into<String>) -> Finding {
        Finding {
            weight: Weight::Note,
            ..Finding::damage(path, what)
        }
    }

    fn at(self, from: u64, to: u64) -> Finding {
        Finding {
            bytes: Some((from, to)),
            ..self
        }
    }

    fn of_offsets(self, from: Offset, to: Offset) -> Finding {
        Finding {
            offsets: Some((from, to)),
            ..self
        }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let weight = match self.weight {
            Weight::Damage => "damaged",
            Weight::Note => "note",
        };
        write!(f, "{weight}: {}", self.path.display())?;
        if let Some((from, to)) = self.bytes {
            write!(f, ", bytes {from} to {to}")?;
        }
        if let Some((from, to)) = self.offsets {
            write!(f, ", offsets {from} to {to}")?;
        }
        write!(f, ": {}", self.what)
    }
}

/// Reports a corrupt or unsupported file as a finding and returns `None`. Other errors propagate.
fn unless_corrupt<T>(
    read: Result<T, StorageError>,
    report: FindingSink<'_>,
) -> Result<Option<T>, StorageError> {
    match read {
        Err(error) => {
            let (path, detail) = error.wrong_file()?;
            report(Finding::damage(&path, detail));
            Ok(None)
        }
        read => read.map(Some),
    }
}

/// The callback that receives each finding.
pub type FindingSink<'a> = &'a mut dyn FnMut(Finding);

// The names of earlier releases.
#[doc(hidden)]
pub use self::FindingSink as Tell;
