//! Preallocation, page cache control and flushing of whole file systems.
//!
//! Flushing a single file needs nothing from this module: `File::sync_data` and `File::sync_all`
//! use `F_FULLFSYNC` on macOS, which also empties the drive's cache.

use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::os::fd::BorrowedFd;

/// Returns whether the byte at `position` is in the page cache, or `None` if the system cannot
/// tell. On Linux that depends on the file system: overlayfs, for example, lacks `RWF_NOWAIT`.
pub fn is_cached(file: &File, position: u64) -> Option<bool> {
    on_linux!({
        use rustix::io::{Errno, ReadWriteFlags, preadv2};
        let mut byte = [0u8];
        let buffers = &mut [io::IoSliceMut::new(&mut byte)];
        match preadv2(file, buffers, position, ReadWriteFlags::NOWAIT) {
            Ok(_) => Some(true),
            Err(Errno::AGAIN) => Some(false),
            Err(_) => None,
        }
    });
    None
}

/// Loads a range into the page cache without copying it, and waits until it is there. Returns
/// `false` if that failed or is unsupported, in which case the caller reads the range.
pub fn load(file: &File, mut position: u64, length: usize) -> bool {
    let end = position.saturating_add(length as u64);
    on_linux!({
        let Ok(sink) = File::options().write(true).open("/dev/null") else {
            return false;
        };
        while position < end {
            let left = usize::try_from(end - position).unwrap_or(usize::MAX);
            if rustix::fs::sendfile(&sink, file, Some(&mut position), left).unwrap_or(0) == 0 {
                return false;
            }
        }
        true
    });
    false
}

/// Advises the kernel not to read ahead in this file.
pub fn disable_read_ahead(file: &File) {
    on_linux!({
        let _ = rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::Random);
    });
}

/// Advises the kernel to drop a range from the page cache.
pub fn evict(file: &File, position: u64, length: NonZeroU64) {
    on_linux!({
        let _ = rustix::fs::fadvise(file, position, Some(length), rustix::fs::Advice::DontNeed);
    });
}

/// Reserves disk space for a range without changing the file's length.
///
/// # Errors
/// Fails if the file system is full, has failed, or cannot preallocate.
pub fn preallocate(file: &File, position: u64, length: u64) -> io::Result<()> {
    on_linux!({
        let flags = rustix::fs::FallocateFlags::KEEP_SIZE;
        rustix::fs::fallocate(file, flags, position, length).map_err(Into::into)
    });
    Err(io::ErrorKind::Unsupported.into())
}

/// Returns whether [`sync_file_system`] exists and reports write-back errors, as it does since
/// Linux 5.8.
pub fn can_sync_file_system() -> bool {
    crate::is_linux_from(5, 8)
}

/// Returns whether `file` is on a file system that is known to honour [`sync_file_system`].
///
/// Others can report a success without having flushed anything. Plain FUSE never receives the call,
/// older ZFS ignores a suspended pool, and overlayfs can be on top of either. Before Linux 5.17, the
/// errors of a file system's own log were dropped.
pub fn honours_sync_file_system(file: BorrowedFd<'_>) -> bool {
    on_linux!({
        const EXT4: u32 = 0xEF53;
        const XFS: u32 = 0x5846_5342;
        const BTRFS: u32 = 0x9123_683E;
        const TMPFS: u32 = 0x0102_1994;
        // The type of the field differs between architectures, and the numbers have 32 bits.
        let kind = rustix::fs::fstatfs(file).map(|stats| stats.f_type as u32);
        crate::is_linux_from(5, 17) && matches!(kind, Ok(EXT4 | XFS | BTRFS | TMPFS))
    });
    false
}

/// Flushes the whole file system that contains `file`.
///
/// # Errors
/// Fails if the flush fails or is unsupported.
pub fn sync_file_system(file: BorrowedFd<'_>) -> io::Result<()> {
    on_linux!({ rustix::fs::syncfs(file).map_err(Into::into) });
    Err(io::ErrorKind::Unsupported.into())
}

/// Returns an id that changes at every boot of the machine, if the system has one.
pub fn boot_id() -> Option<String> {
    on_linux!({
        let line = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok();
        line.map(|line| line.trim_end().to_owned())
    });
    None
}
