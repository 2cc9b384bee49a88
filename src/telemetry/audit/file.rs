//! The file of the audit log, with its rotation.
//!
//! It is opened for each write, so that another program may rename or truncate it. Invariant: a
//! failed write leaves no partial line.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::PathBuf;

/// The location and the limits of the file.
#[derive(Debug, Clone)]
pub struct AuditFile {
    /// The current file. Rotated ones have the suffixes `.1`, `.2` and so on, newest first.
    pub path: PathBuf,
    /// The size at which it is rotated.
    pub bytes_max: u64,
    /// The number of rotated files that are kept.
    pub backups: u32,
}

impl AuditFile {
    /// Appends whole lines, and flushes them.
    pub(super) fn append(&self, lines: &str) -> io::Result<()> {
        let existing = fs::symlink_metadata(&self.path);
        if existing.is_ok_and(|it| it.is_file() && it.len() >= self.bytes_max) {
            self.rotate()?;
        }
        let mut file = OpenOptions::new()
            .append(true)
            .create(true)
            .mode(0o640)
            .open(&self.path)?;
        let before = file.metadata()?;
        let separator = if self.ends_within_line(&before) {
            "\n"
        } else {
            ""
        };
        let written = file.write_all([separator, lines].concat().as_bytes());
        // A pipe or a terminal can be neither flushed nor truncated.
        if !before.is_file() {
            return written;
        }
        written.and_then(|()| file.sync_data()).inspect_err(|_| {
            let _ = file.set_len(before.len());
        })
    }

    /// Whether a power loss has torn the last line, which must not spoil the next one.
    fn ends_within_line(&self, metadata: &fs::Metadata) -> bool {
        let mut last = [0];
        let mut read = |at| File::open(&self.path)?.read_exact_at(&mut last, at);
        metadata.is_file()
            && metadata.len() > 0
            && read(metadata.len() - 1).is_ok()
            && last != *b"\n"
    }

    /// Whether the file system has free space.
    pub(super) fn has_room(&self) -> bool {
        rustix::fs::statvfs(&self.path).is_ok_and(|it| it.f_bavail > 0)
    }

    fn rotate(&self) -> io::Result<()> {
        let numbered = |number: u32| match number {
            0 => self.path.clone(),
            _ => {
                let mut name = self.path.clone().into_os_string();
                name.push(format!(".{number}"));
                name.into()
            }
        };
        for number in (0..self.backups).rev() {
            match fs::rename(numbered(number), numbered(number + 1)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_torn_line_is_ended_before_the_next_one() {
        let directory = tempfile::tempdir().unwrap();
        let file = AuditFile {
            path: directory.path().join("audit.log"),
            bytes_max: 1000,
            backups: 1,
        };
        fs::write(&file.path, "{\"torn").unwrap();
        file.append("{}\n").unwrap();
        file.append("{}\n").unwrap();
        assert_eq!(fs::read_to_string(&file.path).unwrap(), "{\"torn\n{}\n{}\n");
    }
}
