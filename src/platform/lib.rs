//! The system calls that only Linux has, each with a fallback for other Unix systems, and the
//! system's GSSAPI library.
//!
//! Invariant: outside tests, no other crate contains code that is conditional on the operating
//! system. In a debug build, the environment variable `MILENA_TEST_PORTABLE` selects the fallbacks
//! on Linux too, so that the tests can run against them.

/// Returns the value of the block from the enclosing function, unless the fallbacks are in use.
macro_rules! on_linux {
    ($body:block) => {
        #[cfg(target_os = "linux")]
        if crate::is_linux() {
            return $body;
        }
    };
}

// The fallbacks ignore some of their arguments.
#[cfg_attr(not(target_os = "linux"), allow(unused_variables, unused_mut))]
pub mod file;
pub mod gssapi;
pub mod memory;
pub mod process;
#[cfg_attr(not(target_os = "linux"), allow(unused_variables))]
pub mod socket;

use std::sync::LazyLock;

/// Returns whether Linux's system calls are in use, instead of the fallbacks.
pub fn is_linux() -> bool {
    static IS_PORTABLE: LazyLock<bool> =
        LazyLock::new(|| std::env::var_os("MILENA_TEST_PORTABLE").is_some());
    cfg!(target_os = "linux") && !(cfg!(debug_assertions) && *IS_PORTABLE)
}

/// Like [`is_linux`], for a feature that needs at least this kernel version.
fn is_linux_from(major: u32, minor: u32) -> bool {
    static VERSION: LazyLock<Option<(u32, u32)>> = LazyLock::new(|| {
        let uname = rustix::system::uname();
        let release = uname.release().to_string_lossy();
        let mut numbers = release.split('.').map(|number| number.parse().ok());
        Some((numbers.next()??, numbers.next()??))
    });
    is_linux() && VERSION.is_some_and(|version| version >= (major, minor))
}
