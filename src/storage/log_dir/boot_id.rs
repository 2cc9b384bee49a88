//! The `milena-boot-id` file, which shows whether the machine has rebooted since a broker last used
//! a log directory. If it has not, even that broker's unflushed writes are intact, however it
//! exited.
//!
//! A clustered broker writes the boot id and its broker epoch once the controller has registered
//! it, and deletes the file when the directory fails. The file needs no flush: after a power loss,
//! any surviving content names an earlier boot. A restored backup names an earlier epoch.

use std::io::IoSlice;
use std::path::Path;

use super::LENGTH_MAX;
use crate::StorageError;
use crate::disk::{Disk, OpenMode};

pub(super) const BOOT_ID_FILE: &str = "milena-boot-id";

/// Returns the broker epoch in the file if it was written during the current boot.
#[doc(hidden)]
pub fn epoch_of_this_boot(disk: &dyn Disk, directory: &Path) -> Option<i64> {
    let written = disk.read_file(&directory.join(BOOT_ID_FILE), LENGTH_MAX);
    let written = String::from_utf8(written.ok()?).ok()?;
    let (boot, epoch) = written.trim_end().split_once('\n')?;
    let epoch = epoch.parse().ok()?;
    (disk.boot_id()? == boot).then_some(epoch)
}

/// Writes the file, if the disk has a boot id.
///
/// # Errors
/// Fails if the file cannot be written. The next startup then assumes a power loss.
#[doc(hidden)]
pub fn note_boot(disk: &dyn Disk, directory: &Path, broker_epoch: i64) -> Result<(), StorageError> {
    let Some(now) = disk.boot_id() else {
        return Ok(());
    };
    let file = disk.open(&directory.join(BOOT_ID_FILE), OpenMode::Truncate)?;
    let written = format!("{now}\n{broker_epoch}\n");
    file.write_at(&[IoSlice::new(written.as_bytes())], 0)?;
    Ok(())
}

/// Deletes the file if it exists.
#[doc(hidden)]
pub fn forget_boot(disk: &dyn Disk, directory: &Path) {
    // Nothing more can be done if the disk rejects the deletion.
    let _ = disk.remove_file(&directory.join(BOOT_ID_FILE));
}
