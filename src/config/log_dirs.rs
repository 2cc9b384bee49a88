//! The directories of a node, and the names by which requests refer to them.

use std::path::PathBuf;

/// The data directories, which need not exist yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogDirsConfig {
    /// `log.dirs`: not empty, and without duplicates.
    pub directories: Vec<PathBuf>,
    /// `metadata.log.dir`, or else the first log directory.
    pub metadata: PathBuf,
}

impl LogDirsConfig {
    /// Returns the log directories as absolute paths, as Kafka reports them.
    pub fn absolute(&self) -> Vec<PathBuf> {
        let absolute = |path: &PathBuf| std::path::absolute(path).unwrap_or_else(|_| path.clone());
        self.directories.iter().map(absolute).collect()
    }

    /// Returns the metadata directory as an absolute path.
    pub fn absolute_metadata(&self) -> PathBuf {
        std::path::absolute(&self.metadata).unwrap_or_else(|_| self.metadata.clone())
    }

    /// Returns all names by which a request may refer to the log directories: as configured, and
    /// absolute.
    pub fn names(&self) -> Vec<String> {
        self.directories
            .iter()
            .cloned()
            .chain(self.absolute())
            .map(|path| path.display().to_string())
            .collect()
    }
}
