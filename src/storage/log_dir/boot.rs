//! Whether the machine runs since a broker used a log directory: then what that one wrote is there,
//! flushed or not, however it ended.
//!
//! A broker of a cluster leaves the machine's boot id and its epoch once the controller knows of its start, and
//! takes them away when something in the directory fails. The file is never flushed: what a loss of power
//! leaves of it names an earlier boot. A copy of the directory that is put back later names an earlier epoch.

use std::io::IoSlice;
use std::path::Path;

use super::LENGTH_MAX;
use crate::StorageError;
use crate::disk::{Disk, OpenMode};

/// The file's name.
pub(super) const BOOT_ID_FILE: &str = "milena-boot-id";

/// The epoch of the broker that wrote the file, if the machine runs since.
#[doc(hidden)]
pub fn epoch_of_this_boot(disk: &dyn Disk, directory: &Path) -> Option<i64> {
    let written = disk.read_file(&directory.join(BOOT_ID_FILE), LENGTH_MAX);
    let written = String::from_utf8(written.ok()?).ok()?;
    let (boot, epoch) = written.trim_end().split_once('\n')?;
    let epoch = epoch.parse().ok()?;
    (disk.boot_id()? == boot).then_some(epoch)
}

/// Writes the file, where the machine tells its boots apart.
///
/// # Errors
/// When it cannot be written; then the next start is taken for one after a loss of power.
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

/// Removes the file, if it is there.
#[doc(hidden)]
pub fn forget_boot(disk: &dyn Disk, directory: &Path) {
    // On a disk that takes no changes nothing can be done.
    let _ = disk.remove_file(&directory.join(BOOT_ID_FILE));
}
