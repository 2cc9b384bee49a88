//! The `milena-boot-id` file, which shows whether the machine has rebooted since a broker last used
//! a log directory. If it has not, even that broker's unflushed writes are intact, however it
//! exited.
//!
//! A clustered broker writes the boot id and its broker epoch once the controller has registered
//! it, and deletes the file when the directory fails. After a power loss, the file names an earlier
//! boot. A restored backup names an earlier epoch.

use std::path::Path;

use crate::StorageError;
use crate::disk::Disk;
use crate::own_file::OwnFile;

/// Returns the broker epoch in the file if it was written during the current boot.
#[doc(hidden)]
pub fn epoch_of_this_boot(disk: &dyn Disk, directory: &Path) -> Option<i64> {
    let written = String::from_utf8(OwnFile::BootId.read(disk, directory).ok()??).ok()?;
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
    OwnFile::BootId.write(
        disk,
        directory,
        format!("{now}\n{broker_epoch}\n").as_bytes(),
    )
}

/// Deletes the file if it exists.
#[doc(hidden)]
pub fn forget_boot(disk: &dyn Disk, directory: &Path) {
    // Nothing more can be done if the disk rejects the deletion.
    let _ = disk.remove_file(&OwnFile::BootId.path(directory));
}
