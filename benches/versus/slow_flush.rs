//! A library for `LD_PRELOAD` that counts the calls of fsync(2) and fdatasync(2), and delays each.
//!
//! `flushed.py` builds it. `FLUSH_COUNT` names a file of eight bytes for the count, and
//! `FLUSH_DELAY_US` is the delay. Concurrent flushes wait in parallel, as on a network volume.

use std::ffi::{c_char, c_int, c_void};
use std::os::fd::AsRawFd;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const READ_AND_WRITE: c_int = 3;
const MAP_SHARED: c_int = 1;
const RTLD_NEXT: isize = -1;

type Flush = unsafe extern "C" fn(c_int) -> c_int;

unsafe extern "C" {
    fn mmap(at: usize, length: usize, access: c_int, flags: c_int, file: c_int, position: i64) -> *mut c_void;
    fn dlsym(handle: isize, name: *const c_char) -> Flush;
}

static COUNT: LazyLock<&AtomicU64> = LazyLock::new(|| {
    let path = std::env::var("FLUSH_COUNT").expect("FLUSH_COUNT is set");
    let file = std::fs::File::options().read(true).write(true).open(path);
    let file = file.expect("the file exists");
    // SAFETY: the mapping is aligned, is never removed, and all processes change it atomically.
    unsafe { &*mmap(0, 8, READ_AND_WRITE, MAP_SHARED, file.as_raw_fd(), 0).cast() }
});
static DELAY: LazyLock<Duration> = LazyLock::new(|| {
    let delay = std::env::var("FLUSH_DELAY_US").expect("FLUSH_DELAY_US is set");
    Duration::from_micros(delay.parse().expect("a number"))
});
// SAFETY: the C library has both functions, with this signature.
static FSYNC: LazyLock<Flush> = LazyLock::new(|| unsafe { dlsym(RTLD_NEXT, c"fsync".as_ptr()) });
static FDATASYNC: LazyLock<Flush> = LazyLock::new(|| unsafe { dlsym(RTLD_NEXT, c"fdatasync".as_ptr()) });

fn flush(original: Flush, file: c_int) -> c_int {
    COUNT.fetch_add(1, Ordering::Relaxed);
    std::thread::sleep(*DELAY);
    // SAFETY: the call accepts any descriptor.
    unsafe { original(file) }
}

#[unsafe(no_mangle)]
extern "C" fn fsync(file: c_int) -> c_int {
    flush(*FSYNC, file)
}

#[unsafe(no_mangle)]
extern "C" fn fdatasync(file: c_int) -> c_int {
    flush(*FDATASYNC, file)
}
